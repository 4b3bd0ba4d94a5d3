//! Linux.

pub mod files;
pub mod hosting;
pub mod machine;
pub mod paths;
pub mod process;
