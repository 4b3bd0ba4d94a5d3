//! Keeps a restore away from the stores and clusters in its target. A snapshot lacks them or has an
//! old state of them, so restoring it would destroy the backups themselves.

use crate::error::{Error, Result};
use crate::files::own::Sightings;
use crate::files::{RelPath, Target};
use std::io;
use std::sync::Mutex;

/// Is asked before each entry is planned or deleted.
pub(crate) struct Guard<'a> {
    target: &'a dyn Target,
    spared: Mutex<Sightings>,
}

impl<'a> Guard<'a> {
    pub fn new(target: &'a dyn Target) -> Self {
        Guard { target, spared: Mutex::default() }
    }

    /// Fails if the target itself is protected. An empty one has nothing to lose.
    pub(crate) async fn check_root(&self) -> Result<()> {
        let failed = |error| Error::local("cannot examine the target", error);
        if self.target.is_protected(&RelPath::root()).await.map_err(failed)?
            && !self.target.is_empty().await.map_err(failed)?
        {
            return Err(Error::Invalid(
                "the target is part of Farshore's own stores or state, and was not changed; choose another directory".into(),
            ));
        }
        Ok(())
    }

    /// Whether an entry must stay as it is.
    pub(crate) async fn spares(&self, path: &RelPath) -> io::Result<bool> {
        let is_protected = self.target.is_protected(path).await?;
        if is_protected {
            self.spared.lock().expect("lock poisoned").add(path.as_bytes());
        }
        Ok(is_protected)
    }

    /// Says what was spared, if anything.
    pub(crate) fn notice(&self) -> Option<String> {
        Some(format!("{} are left as they are", self.spared.lock().expect("lock poisoned").describe()?))
    }
}
