//! Shows people and programs how a cluster is: the report, the HTTP interface with its metrics, notifications,
//! and what an outage would do.

#![doc(hidden)]
#![expect(clippy::disallowed_methods, reason = "the command uses the real host")]

// Top-down: a module uses only those below it.
mod notify;

mod drill;
mod http;

mod outage;
mod report;
mod what_if;

#[cfg(test)]
mod testing;

use farshore_cli::__private::{args, exit, input, output};

/// What the command's other crates use. It is not offered to users, and may change in any release.
pub mod __private {
    pub mod drill {
        pub use crate::drill::{Drill, Loss, Request, SAMPLE_DEFAULT};
    }
    pub mod http {
        pub use crate::http::{is_loopback, json, services};
    }
    pub mod notify {
        pub use crate::notify::{
            Cluster, DEFAULT_HOLD, Jobs, Message, Notifier, STATE_FILE, Target, report_cluster, send,
            targets_in, undelivered, watch_cluster, watch_node,
        };
    }
    pub mod outage {
        pub use crate::outage::{asked, resolve};
    }
    pub mod report {
        pub use crate::report::{figures, json, migration, rendered, text};
    }
    pub mod what_if {
        pub use crate::what_if::{prediction, text};
    }
}
