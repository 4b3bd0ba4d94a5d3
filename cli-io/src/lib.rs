//! What all parts of the `farshore` command share: its flags, the inputs that they name, and its output.

#![doc(hidden)]
#![expect(clippy::disallowed_methods, reason = "the command uses the real host")]

#[macro_use]
mod macros;

// Top-down: a module uses only those below it.
mod input;

mod output;

mod args;
mod trace;

mod exit;
mod version;

/// What the command's other crates use. It is not offered to users, and may change in any release.
pub mod __private {
    pub mod args {
        pub use crate::args::*;
    }
    pub mod exit {
        pub use crate::exit::*;
    }
    pub mod input {
        pub use crate::input::*;
    }
    pub mod output {
        pub use crate::output::*;
    }
    pub mod trace {
        pub use crate::trace::*;
    }
    pub mod version {
        pub use crate::version::*;
    }
}
