//! Released names of the maintain, rpc, run and bootstrap modules. Functions and constructors that
//! took `Shared` forward to those that take its parts.

pub(crate) mod export;
mod methods;
pub(crate) mod modules;
pub(crate) mod scrub;
mod services;

pub(crate) use services::{admin, auth, explain, rpc, topology};

pub(crate) mod run {
    #[doc(hidden)]
    pub use crate::run::SumIoWrapper as SumSeam;
}

pub(crate) mod bootstrap {
    use crate::config::Seed;
    use crate::maintain::Shared;
    use farshore_core::host::task::Owned;
    use std::sync::Arc;

    #[doc(hidden)]
    pub fn start(shared: Arc<Shared>, voters: Vec<Seed>, others: Vec<Seed>) -> Owned {
        crate::bootstrap::spawn(shared.context(), voters, others)
    }
}
