//! Identifies a local path by what it is, whatever symbolic link or bind mount leads to it.

use farshore_core::os;
use std::path::{Component, Path, PathBuf};
use std::time::Duration;

/// How long a file system may take to answer.
const DEADLINE: Duration = Duration::from_secs(2);

/// A path that need not exist: the device and inode of each ancestor that does, the nearest first,
/// with the rest of the path from there.
pub(crate) struct Place(Vec<((u64, u64), PathBuf)>);

impl Place {
    /// Looks up an absolute path.
    pub(crate) fn of(path: &Path) -> Self {
        let mut real = PathBuf::new();
        for part in path.components() {
            match part {
                Component::ParentDir => _ = real.pop(),
                _ => real.push(part),
            }
            // A link may lead to a directory that is still to be created.
            let linked = || Some(real.parent()?.join(real.read_link().ok()?));
            real = real.canonicalize().ok().or_else(linked).unwrap_or(real);
        }
        let identified = |dir: &Path| Some((os::file_id(dir).ok()?, real.strip_prefix(dir).ok()?.to_owned()));
        Place(real.ancestors().filter_map(identified).collect())
    }

    /// The file system that it is on, or would be created on.
    pub(crate) fn device(&self) -> u64 {
        self.0.first().map_or(0, |((device, _), _)| *device)
    }

    /// Its path from `outer`, if it is that place or inside it.
    pub(crate) fn below(&self, outer: &Place) -> Option<PathBuf> {
        let (nearest, missing) = outer.0.first()?;
        let (_, rest) = self.0.iter().find(|(id, _)| id == nearest)?;
        rest.strip_prefix(missing).ok().map(Path::to_owned)
    }
}

/// Gives up on a lookup that hangs, as on a file server that is down.
pub(crate) fn with_deadline<T: Send + 'static>(look_up: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    let (send, receive) = std::sync::mpsc::channel();
    let thread = std::thread::spawn(move || send.send(look_up()).is_ok());
    // glibc can crash if a thread is detached while it exits.
    receive.recv_timeout(DEADLINE).ok().inspect(|_| drop(thread.join()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_and_dots_lead_to_one_place() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("a")).unwrap();
        std::os::unix::fs::symlink("a", dir.path().join("link")).unwrap();
        let below =
            |inner, outer| Place::of(&dir.path().join(inner)).below(&Place::of(&dir.path().join(outer)));
        assert_eq!(below("link/new/x", "none/../a/new"), Some("x".into()));
        assert_eq!(below("a", "link"), Some("".into()));
        assert_eq!((below("a/new", "a/other"), below("a", "a/new")), (None, None));
    }
}
