//! Scheduled backups. The `agent` runs them. The other modules save, show, control and recover a user's jobs,
//! for `schedule`, `status` and the console.

#![doc(hidden)]
#![expect(clippy::disallowed_methods, reason = "the command uses the real host")]

#[macro_use]
extern crate farshore_cli;

// Top-down: a module uses only those below it.
mod recovery;

mod identity;
mod save;
mod succession;

mod preview;

mod control;

mod record;

mod alias;
mod assessment;
mod credentials;
mod environment;
mod machines;

mod edit;
#[cfg_attr(windows, path = "windows/timer.rs")]
mod timer;
mod view;

mod file;
#[cfg(unix)]
mod systemd;
mod wakeups;

mod agent;

use farshore_cli::__private::{args, exit, input, output};
use farshore_install::__private as install;
use farshore_monitor::__private as monitor;

/// What the command's other crates use. It is not offered to users, and may change in any release.
pub mod __private {
    pub mod agent {
        pub use crate::agent::{
            Ended, Scope, check, config, config_source, due, lease, origin, publish, serve, state,
        };
    }
    pub mod assessment {
        pub use crate::assessment::Assessment;
    }
    pub mod control {
        pub use crate::control::{Notes, accept, cancel, drop_left_out, is_running, remove, set_paused};
    }
    pub mod credentials {
        pub use crate::credentials::{renew, retire_passphrase, revoke_lost};
    }
    pub mod edit {
        pub use crate::edit::{ACCEPT, EXCLUDE, KEEP, describe_keep};
    }
    pub mod environment {
        pub use crate::environment::unpinned;
    }
    pub mod file {
        pub use crate::file::JobsFile;
    }
    pub mod identity {
        pub use crate::identity::{adopt, rename};
    }
    pub mod machines {
        pub use crate::machines::{Filter, MachineBackup, MachineVersion, Totals, describe_setting};
    }
    pub mod preview {
        pub use crate::preview::of;
    }
    pub mod record {
        pub use crate::record::{Record, for_backup, has_saved};
    }
    pub mod recovery {
        pub use crate::recovery::{Choices, check_old_home, is_intact, lost_home, note, resume, run, source};
    }
    pub mod save {
        pub use crate::save::{draft, new_name, save, set_targets};
    }
    #[cfg(unix)]
    pub mod systemd {
        pub use crate::systemd::{Systemd, cron_variables, environment};
    }
    pub mod view {
        pub use crate::view::{JobView, findings, run_table, table};
    }
}
