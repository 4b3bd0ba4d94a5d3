//! The working directory of `demo`. It is removed on exit, including Ctrl-C.

use crate::exit::Exit;
use farshore_sdk::files;
use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Attempts to remove the directory. Interrupted tasks may still create files for a moment.
const REMOVALS: usize = 10;

const PAUSE: Duration = Duration::from_millis(50);

/// A private directory for one run.
pub(crate) struct Scratch {
    /// The canonical path.
    pub path: PathBuf,
    /// Whether the directory is removed on drop. One that the user named is kept.
    pub temporary: bool,
    kept: Cell<bool>,
}

impl Scratch {
    /// Creates the directory for the demo: `dir` if given, otherwise a temporary one.
    pub(crate) fn new(dir: Option<PathBuf>) -> Result<Self, Exit> {
        let temporary = dir.is_none();
        let path =
            dir.unwrap_or_else(|| std::env::temp_dir().join(format!("farshore-demo-{}", std::process::id())));
        if std::fs::read_dir(&path).is_ok_and(|mut entries| entries.next().is_some()) {
            return Err(Exit::failure(format!(
                "{} is not empty; farshore demo needs a directory of its own",
                path.display()
            )));
        }
        // Owner-only, because it will hold copies of files that other users may not read.
        files::make_dir(&path)?;
        files::own_dir(&path)?;
        let path = path.canonicalize().map_err(Exit::failure)?;
        Ok(Scratch { path, temporary, kept: Cell::new(false) })
    }

    /// Keeps a temporary directory, for debugging.
    pub(crate) fn keep(&self) -> &Path {
        self.kept.set(true);
        &self.path
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if self.temporary && !self.kept.get() {
            // If removal keeps failing, leave the directory to the system's cleanup.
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
    fn a_temporary_directory_is_private_and_removed() {
        let scratch = Scratch::new(None).unwrap();
        let path = scratch.path.clone();
        std::fs::write(path.join("file"), "").unwrap();
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o700);
        assert!(Scratch::new(Some(path.clone())).is_err(), "it is not empty");
        drop(scratch);
        assert!(!path.exists());
    }
}
