//! The commands for those who operate or try out a cluster. They need no jobs, and so compile beside them.

#![doc(hidden)]
#![expect(clippy::disallowed_methods, reason = "the command uses the real host")]

#[macro_use]
extern crate farshore_cli;

// Top-down: a module uses only those below it.
mod bench;
mod demo;
mod dev;

mod cluster;
mod node;
mod plan;
mod sandbox;

use farshore_cli::__private::{args, exit, input, output};
use farshore_install::__private as install;
use farshore_monitor::__private as monitor;

/// What the command's other crates use. It is not offered to users, and may change in any release.
pub mod __private {
    pub mod bench {
        pub use crate::bench::run;
    }
    pub mod cluster {
        pub use crate::cluster::{budget, run};
    }
    pub mod demo {
        pub use crate::demo::run;
    }
    pub mod dev {
        pub use crate::dev::run;
    }
    pub mod node {
        pub use crate::node::run;
    }
    pub mod plan {
        pub use crate::plan::{run, site};
    }
}
