//! Released names of the catalogue and planner modules.

pub(crate) mod plan {
    #[doc(hidden)]
    pub use crate::plan::scan as look;
}
