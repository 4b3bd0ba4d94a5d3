//! The layout of the virtual directories above the snapshots. No I/O.

use super::template::TimeTemplate;
use crate::files::RelPath;
use crate::list::Snapshot;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Name of the link to the newest snapshot.
const LATEST: &[u8] = b"latest";

/// An entry of a virtual directory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Place {
    /// A virtual subdirectory.
    VirtualDir(RelPath),
    /// A symlink to the newest snapshot in the same directory.
    Latest(Vec<u8>),
    /// A snapshot.
    Snapshot(Arc<Snapshot>),
}

/// A virtual directory's entries, by name.
pub type VirtualDir = BTreeMap<Vec<u8>, Place>;

/// All virtual directories, by path.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Layout(BTreeMap<RelPath, VirtualDir>);

impl Layout {
    /// Lays out snapshots, given oldest first, as `snapshots/TIME`, `ids/ID`, `hosts/HOST/TIME` and
    /// `tags/TAG/TIME`.
    pub fn new(snapshots: Vec<Snapshot>, template: &TimeTemplate) -> Self {
        let mut layout = Layout(BTreeMap::new());
        // These exist even when empty.
        for name in ["snapshots", "ids", "hosts", "tags"] {
            layout.make(&[name]);
        }
        for snapshot in snapshots {
            let info = &snapshot.info;
            let id = snapshot.id.short();
            // A time after the year 9999 cannot be formatted.
            let time = template.name(info.time_ms, info.utc_offset_min).unwrap_or_else(|| id.clone());
            let host = info.host.clone();
            let tags = info.tags.clone();
            let snapshot = Arc::new(snapshot);
            layout.put(&["snapshots"], &time, true, &snapshot);
            layout.put(&["ids"], &id, false, &snapshot);
            layout.put(&["hosts", &host], &time, true, &snapshot);
            for tag in tags {
                layout.put(&["tags", &tag], &time, true, &snapshot);
            }
        }
        layout
    }

    /// Returns the virtual directory at a path.
    pub fn dir(&self, path: &RelPath) -> Option<&VirtualDir> {
        self.0.get(path)
    }

    fn make(&mut self, path: &[&str]) -> RelPath {
        let mut at = RelPath::root();
        for part in path {
            let name = file_name(part);
            // After `file_name`, this can only fail for an overlong name.
            let below = at.join(&name).unwrap_or_else(|_| at.clone());
            self.0.entry(at).or_default().insert(name, Place::VirtualDir(below.clone()));
            at = below;
        }
        self.0.entry(at.clone()).or_default();
        at
    }

    /// Adds a snapshot under a unique name. The newest is added last, so `latest` ends up pointing
    /// to it.
    fn put(&mut self, path: &[&str], name: &str, linked: bool, snapshot: &Arc<Snapshot>) {
        let at = self.make(path);
        let dir = self.0.entry(at).or_default();
        let mut free = file_name(name);
        for number in 1.. {
            if !dir.contains_key(&free) {
                break;
            }
            free = file_name(&format!("{name}-{number}"));
        }
        dir.insert(free.clone(), Place::Snapshot(snapshot.clone()));
        if linked && !snapshot.has_failed() {
            dir.insert(LATEST.to_vec(), Place::Latest(free));
        }
    }
}

/// Turns a host or tag into a file name. As in restic, invalid characters become `_`.
fn file_name(text: &str) -> Vec<u8> {
    match text {
        "" | "." => b"_".to_vec(),
        ".." => b"__".to_vec(),
        _ => text.replace(['/', '\0'], "_").into_bytes(),
    }
}
