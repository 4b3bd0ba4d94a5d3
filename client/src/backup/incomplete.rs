//! The paths that make a snapshot incomplete, apart from those that the user has accepted.

use crate::pattern::{Pattern, PatternList, names};
use std::sync::{Mutex, MutexGuard};

/// Further paths are only counted.
const LISTED_MAX: usize = 1_000;

/// A path that a snapshot lacks, or holds in a state that it may never have had.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct IncompletePath {
    /// Absolute path.
    pub path: Vec<u8>,
    /// Why it could not be read; `None` if it changed while it was read.
    pub error: Option<String>,
    /// Whether an earlier backup has saved it, and this one has left it out. The error then says why.
    pub is_left_out: bool,
}

pub(crate) struct IncompletePaths {
    accepted: PatternList,
    found: Mutex<Found>,
}

#[derive(Default)]
pub(crate) struct Found {
    pub listed: Vec<IncompletePath>,
    pub accepted: u64,
}

impl IncompletePaths {
    pub(crate) fn accepting(patterns: &[Pattern]) -> Self {
        IncompletePaths { accepted: PatternList::new(patterns), found: Mutex::default() }
    }

    pub(crate) fn found(&self) -> MutexGuard<'_, Found> {
        self.found.lock().expect("lock poisoned")
    }

    pub(super) fn note(&self, path: &[u8], error: Option<&str>) {
        let mut found = self.found();
        if self.accepted.matches(&Vec::from_iter(names(path))) {
            found.accepted += 1;
        } else if found.listed.len() < LISTED_MAX {
            found.listed.push(IncompletePath {
                path: path.into(),
                error: error.map(String::from),
                is_left_out: false,
            });
        }
    }
}
