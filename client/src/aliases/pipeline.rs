//! Released names of the pipeline modules.

pub(crate) mod backup {
    #[doc(hidden)]
    pub use crate::backup::{
        chunker as chunk, hardlinks as twins, prefetch as ahead, tracker as ledger, tree_cache as own_list,
    };

    #[doc(hidden)]
    pub mod base {
        pub use crate::backup::parent::*;
        pub use crate::backup::scan::kept_entry;
        pub use crate::backup::tracker::lookup;
        pub use crate::backup::unchanged::Keep;
    }
}

pub(crate) mod restore {
    #[doc(hidden)]
    pub use crate::restore::compare as against;
}

pub(crate) mod fetch {
    #[doc(hidden)]
    pub use crate::fetch::rate_limit as pace;
}
