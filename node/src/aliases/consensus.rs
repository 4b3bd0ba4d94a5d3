//! Released names of the consensus modules.

pub(crate) mod root {
    #[doc(hidden)]
    pub use crate::{bootstrap as form, recovery as rescue, replica_reset as restore};

    #[doc(hidden)]
    pub mod recover {
        pub use crate::catalogue_rebuild::{retry as patience, *};
    }
}

pub(crate) mod raft {
    #[doc(hidden)]
    pub use crate::raft::{
        clock as timekeeper, force_new_cluster as reseat, peer_identity as passport, snapshot as image,
    };
}
