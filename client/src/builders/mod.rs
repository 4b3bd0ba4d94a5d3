//! The `Backup` and `Restore` builders, with the same defaults as the `farshore` command. The work
//! is done in `backup` and `restore`.

mod backup;
mod restore;

pub use backup::Backup;
pub use restore::{Restore, RestorePlan, RestoreSource};
