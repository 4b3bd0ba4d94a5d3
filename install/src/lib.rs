//! Installs clusters: on this machine (`local`), on others through SSH (`machines`), and one `node` at a time.

#![doc(hidden)]
#![cfg_attr(
    windows,
    allow(dead_code, unused_imports, reason = "only modules for Linux use some shared items")
)]
#![expect(clippy::disallowed_methods, reason = "the command uses the real host")]

#[macro_use]
extern crate farshore_cli;

// Top-down: a module uses only those below it.
#[cfg(unix)]
mod guide;
#[cfg(unix)]
mod machines;

mod local;
mod membership;

mod node;

mod cost;
mod identity;
mod ssh;

use farshore_cli::__private::{args, exit, input, output, trace, version};
use farshore_monitor::__private as monitor;

/// What the command's other crates use. It is not offered to users, and may change in any release.
pub mod __private {
    pub mod cost {
        pub use crate::cost::*;
    }
    #[cfg(unix)]
    pub mod guide {
        pub use crate::guide::{
            LOCK_OPTION, answers, find_member, given_stores, key_provider, looks_removable, offers_locks,
            parse_label, parse_new_label, providers, suggest_label, test, test_keys, with_away,
        };
    }
    pub mod identity {
        pub use crate::identity::{FILE, Identity};
    }
    pub mod local {
        pub use crate::local::*;
    }
    #[cfg(unix)]
    pub mod machines {
        pub use crate::machines::{clients, is_meant, list, lockout, remote, setup, trust};
    }
    pub mod membership {
        pub use crate::membership::{enrolments, grants, growth, invitation, joining, topology};
    }
    pub mod node {
        pub use crate::node::*;
    }
    pub mod ssh {
        pub use crate::ssh::{GivenNode, Login, is_valid_machine};
    }
}
