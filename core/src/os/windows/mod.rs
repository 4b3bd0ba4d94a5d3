//! Windows 10 and later.
#![expect(missing_docs, reason = "the items for Linux have the documentation")]
#![expect(unsafe_code, reason = "these calls have no safe interface")]

pub mod files;
pub mod hosting;
pub mod machine;
pub mod paths;
pub mod private;
pub mod process;
pub mod win32;
