//! Names that an earlier release offered, kept as hidden aliases so that programs still compile.
//! Each module re-exports its part of this one.

pub(crate) mod channel {
    #[doc(hidden)]
    pub use crate::channel::connect_tracked as connect_noting;
}

pub(crate) mod jobs {
    #[doc(hidden)]
    pub use crate::convert::jobs::from_report_request as asked;
}

pub(crate) mod status {
    #[doc(hidden)]
    pub use crate::status::{allows_stale as takes_stale, stale_request as as_found};
}

pub(crate) mod tls {
    #[doc(hidden)]
    pub use crate::tls::{connect_guest as visit, identify_pem as whose};
}

pub(crate) mod web {
    #[doc(hidden)]
    pub use crate::web::{Authentication as Door, InProcess as Inside};
}

impl crate::status::ApiError {
    #[doc(hidden)]
    pub fn word(&self) -> &'static str {
        self.as_str()
    }
}
