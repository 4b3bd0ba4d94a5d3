//! Searches snapshots for paths by pattern and modification time.

use crate::error::{Error, Result};
use crate::files::RelPath;
use crate::format::{ChunkSource, Entry, Node};
use crate::list::{ListedEntry, Snapshot, absolute};
use crate::select::{Select, Selector};
use crate::walk::{Step, Walk};
use farshore_core::id::ChunkId;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Maximum number of remembered directories without a match. Most recur unchanged in the next
/// snapshot and can be skipped.
const NO_MATCH_DIRS_MAX: usize = 65_536;

/// Search criteria.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Wanted {
    /// Path patterns. As in restic, a match includes everything below it.
    pub select: Select,
    /// Earliest modification time, Unix milliseconds.
    pub since_ms: Option<i64>,
    /// Latest modification time, Unix milliseconds.
    pub until_ms: Option<i64>,
}

impl Wanted {
    fn admits_time(&self, entry: &Entry) -> bool {
        let at = entry.meta.mtime.as_ms();
        self.since_ms.is_none_or(|since| at >= since) && self.until_ms.is_none_or(|until| at <= until)
    }
}

/// Searches one snapshot after another.
pub struct Finder {
    source: Arc<dyn ChunkSource>,
    wanted: Wanted,
    selector: Selector,
    /// The directory that is searched.
    top: RelPath,
    no_match: BTreeSet<(RelPath, ChunkId)>,
}

impl Finder {
    /// Creates a finder.
    pub fn new(source: Arc<dyn ChunkSource>, wanted: Wanted) -> Self {
        Finder {
            source,
            selector: wanted.select.compile(),
            wanted,
            top: RelPath::root(),
            no_match: BTreeSet::new(),
        }
    }

    /// Searches only below this directory. A snapshot that lacks it has no matches.
    pub fn below(self, dir: &[u8]) -> Result<Self> {
        let top = RelPath::from_path(dir).map_err(|e| Error::Invalid(e.to_string()))?;
        Ok(Finder { top, no_match: BTreeSet::new(), ..self })
    }

    /// Calls `each` for every matching entry, in path order. An unreadable directory does not stop
    /// the search; its error is returned at the end.
    pub async fn search(
        &mut self,
        snapshot: &Snapshot,
        each: &mut (dyn FnMut(ListedEntry) + Send),
    ) -> Result<()> {
        let mut walk = Walk::new(self.source.clone(), snapshot.info.root);
        // The open directories, and whether each has had a match.
        let mut inside: Vec<(RelPath, ChunkId, bool)> = Vec::new();
        let mut broken: Option<Error> = None;
        while let Some(step) = walk.next().await {
            match step {
                Step::Entry(path, entry) => {
                    let is_on_way = path.parts().zip(self.top.parts()).all(|(own, top)| own == top);
                    let is_below = is_on_way && path.as_bytes().len() > self.top.as_bytes().len();
                    let admitted = is_below && self.wanted.admits_time(&entry) && self.selector.admits(&path);
                    if let Node::Dir { root } = entry.node {
                        let no_match = self.no_match.contains(&(path.clone(), root));
                        if no_match || !is_on_way || !self.selector.may_contain(&path) {
                            walk.skip();
                        } else {
                            inside.push((path.clone(), root, false));
                        }
                    }
                    if admitted {
                        inside.iter_mut().for_each(|(.., found)| *found = true);
                        each(ListedEntry::new(absolute(&RelPath::root(), &path), entry));
                    }
                }
                Step::Leave => {
                    if let Some((path, root, false)) = inside.pop()
                        && self.no_match.len() < NO_MATCH_DIRS_MAX
                    {
                        self.no_match.insert((path, root));
                    }
                }
                Step::Broken(_, error) => {
                    inside.iter_mut().for_each(|(.., found)| *found = true);
                    inside.pop();
                    broken = broken.or(Some(error));
                }
            }
        }
        broken.map_or(Ok(()), Err)
    }
}
