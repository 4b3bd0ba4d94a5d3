//! The `Backup` and `Restore` builders, through which the `farshore` command works too. The work is
//! done in `backup` and `restore`.

mod backup;
mod live_settings;
#[cfg_attr(windows, path = "../windows/live_system.rs")]
mod live_system;
mod machine;
mod open_restore;
pub mod preview;
mod rename;
mod restore;
mod source_kinds;
mod warnings;

pub use backup::{Backup, BackupReport};
pub use machine::{MachinePlan, MachineReport, MachineRestore, RestoreStep, saved_layout};
pub use open_restore::{NO_MATCH, OpenRestore};
pub use preview::{LeftOut, Portion, Preview, preview};
pub use restore::{Restore, RestorePlan, RestoreSource};
pub use source_kinds::{describe_gap, paths_without_data};
