//! Released names of the repository modules.

pub(crate) mod root {
    #[doc(hidden)]
    pub use crate::{hardlinks as links, transport as session};
}

pub(crate) mod format {
    #[doc(hidden)]
    pub use crate::format::pool as spare;
}

pub(crate) mod transport {
    #[doc(hidden)]
    pub use crate::transport::{failover as conversation, queries as ask};
}
