//! Where `demo` and `bench` work: a directory that is gone when they end, also by Ctrl-C.

use crate::context::files;
use crate::exit::Exit;
use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// What was interrupted writes for a moment longer, and nothing is removed in which something has just been made.
const REMOVALS: usize = 10;

const PAUSE: Duration = Duration::from_millis(50);

/// A directory of its own for one run.
pub struct Scratch {
    /// Absolute, and without links.
    pub path: PathBuf,
    /// Whether it is removed, since nobody has named it.
    pub temporary: bool,
    kept: Cell<bool>,
}

impl Scratch {
    /// For this command; in `dir` if somebody has named one.
    pub fn new(verb: &str, dir: Option<PathBuf>) -> Result<Self, Exit> {
        let temporary = dir.is_none();
        let path = dir
            .unwrap_or_else(|| std::env::temp_dir().join(format!("farshore-{verb}-{}", std::process::id())));
        if std::fs::read_dir(&path).is_ok_and(|mut entries| entries.next().is_some()) {
            return Err(Exit::failure(format!(
                "{} is not empty; farshore {verb} needs a directory of its own",
                path.display()
            )));
        }
        // For its owner alone: copies of files come here that others may not be allowed to read.
        files::make_dir(&path)?;
        files::own_dir(&path)?;
        let path = path.canonicalize().map_err(Exit::failure)?;
        Ok(Scratch { path, temporary, kept: Cell::new(false) })
    }

    /// Leaves it there after all.
    pub fn keep(&self) -> &Path {
        self.kept.set(true);
        &self.path
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if self.temporary && !self.kept.get() {
            // A temporary directory that cannot be removed is the system's to clear.
            for _ in 0..REMOVALS {
                if std::fs::remove_dir_all(&self.path).is_ok() {
                    break;
                }
                std::thread::sleep(PAUSE);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn what_nobody_named_is_for_its_owner_and_goes() {
        let scratch = Scratch::new("test", None).unwrap();
        let path = scratch.path.clone();
        std::fs::write(path.join("file"), "").unwrap();
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o700);
        assert!(Scratch::new("test", Some(path.clone())).is_err(), "it is not empty");
        drop(scratch);
        assert!(!path.exists());
    }
}
