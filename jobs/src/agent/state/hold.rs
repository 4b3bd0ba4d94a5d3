//! Keeps a recovered job from running. A hold is a file in the state directory, which no restore
//! overwrites, so an old copy of the file of jobs cannot lift it.

use crate::output::text::count;
use farshore_core::topology::Name;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

pub(super) const DIR: &str = "holds";

/// What a recovered job waits for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Hold {
    /// The user has not agreed to its commands, which any key holder could have written.
    Commands,
    /// Its source is not back, and an empty one must not become the newest backup.
    Source,
}

impl Hold {
    pub(crate) const ALL: [Hold; 2] = [Hold::Commands, Hold::Source];

    /// What the job waits for, and the next step. `restore` is the command that brings back its files. A dump, a
    /// bucket or a machine has none.
    pub(crate) fn describe(self, job: &Name, restore: Option<String>) -> (&'static str, String) {
        let resume = format!("farshore schedule resume {job}");
        match (self, restore) {
            (Hold::Commands, _) => {
                ("is paused until you agree to its commands", "read them: farshore schedule recover".into())
            }
            (Hold::Source, Some(restore)) => {
                ("is paused until its files are back", format!("{restore}; or, if they are back: {resume}"))
            }
            (Hold::Source, None) => (
                "is paused until its source is back",
                format!("load its last backup into the source, then: {resume}"),
            ),
        }
    }

    pub(super) fn path(self, state: &Path, job: &Name) -> PathBuf {
        state.join(DIR).join(format!("{}-{job}", ["commands", "source"][self as usize]))
    }
}

/// How the files that have outlived a machine differ from their last backup.
#[derive(Serialize, Deserialize, Default)]
pub(crate) struct Survivors {
    pub newer: u64,
    pub missing: u64,
}

impl Survivors {
    /// Like [`Hold::describe`].
    pub(super) fn describe(&self, job: &Name, restore: &str) -> (&'static str, String) {
        let [newer, missing] = [self.newer, self.missing].map(|files| count(files, "file"));
        let next = format!(
            "since its last backup, {newer} changed and {missing} went. To go on with them as they are: farshore \
             schedule resume {job}. To go back to the backup, which sets newer files aside: {restore}"
        );
        ("is paused, although its files have survived", next)
    }
}
