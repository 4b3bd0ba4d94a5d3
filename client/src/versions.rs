//! Finds the versions of one path across snapshots.

use crate::error::{Error, Result};
use crate::files::RelPath;
use crate::format::nodes::encode;
use crate::format::tree::{is_same_node, lookup};
use crate::format::{ChunkSource, Entry, Node};
use crate::list::{ListedEntry, Snapshot, absolute};
use farshore_core::id::{ChunkId, SnapshotId};
use futures_util::{FutureExt as _, StreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Number of directories that are searched at the same time.
const LOOKUPS_IN_FLIGHT_MAX: usize = 16;

/// One content of a path, with the snapshots that have it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Version {
    /// The entry in the newest of these snapshots. Its attributes may differ in the others.
    pub entry: ListedEntry,
    /// The newest snapshot with this content.
    pub newest: Snapshot,
    /// The oldest snapshot with this content.
    pub oldest: Snapshot,
    /// All snapshots with this content, newest first.
    pub snapshots: Vec<SnapshotId>,
}

/// The versions of a path.
#[derive(Clone, Debug, Default)]
pub struct Versions {
    /// The distinct contents, the most recently backed up first. Empty if no snapshot has the path.
    pub versions: Vec<Version>,
    /// Snapshots in which a directory on the way is damaged. They may hold further versions.
    pub damaged: Vec<(SnapshotId, Arc<Error>)>,
}

/// The result of looking a name up in one directory.
type Found = std::result::Result<Option<Entry>, Arc<Error>>;

/// Looks `path` up in each snapshot, and folds equal contents into one version. Two directories are
/// equal if all entries below them are, attributes and bundles included. `snapshots` must be sorted
/// oldest first.
pub(crate) async fn versions(
    source: &dyn ChunkSource,
    snapshots: &[Snapshot],
    path: &[u8],
) -> Result<Versions> {
    let path = RelPath::from_path(path).map_err(|e| Error::Invalid(e.to_string()))?;
    let Some((parent, name)) = path.split() else {
        return Err(Error::Invalid("the root has no versions: name a file or directory below it".into()));
    };
    let mut result = Versions::default();
    // Descend one level at a time, so that a directory that many snapshots share is read once.
    let mut dirs: Vec<(&Snapshot, ChunkId)> = snapshots.iter().rev().map(|s| (s, s.info.root)).collect();
    for part in parent.parts() {
        let found = look_up_all(source, &dirs, part).await?;
        let below = |(snapshot, entry): (_, &Entry)| match entry.node {
            Node::Dir { root } => Some((snapshot, root)),
            _ => None,
        };
        dirs = entries(&dirs, &found, &mut result).into_iter().filter_map(below).collect();
    }
    let found = look_up_all(source, &dirs, name).await?;
    let mut by_content = BTreeMap::<Vec<u8>, usize>::new();
    let mut newer = None;
    for (snapshot, entry) in entries(&dirs, &found, &mut result) {
        // Two long lists may differ in their patches alone. If they cannot be read, both are listed.
        let mut at = result.versions.len();
        if let Some((its, node)) = newer
            && is_same_node((source, node), (source, &entry.node)).await.unwrap_or(false)
        {
            at = its;
        }
        let at = *by_content.entry(encode(&entry.node.unbundled())).or_insert(at);
        newer = Some((at, &entry.node));
        if let Some(version) = result.versions.get_mut(at) {
            version.oldest.clone_from(snapshot);
            version.snapshots.push(snapshot.id);
        } else {
            let entry = ListedEntry::new(absolute(&RelPath::root(), &path), entry.clone());
            let newest = snapshot.clone();
            let oldest = snapshot.clone();
            result.versions.push(Version { entry, newest, oldest, snapshots: vec![snapshot.id] });
        }
    }
    Ok(result)
}

/// Looks a name up in each distinct directory. Damage is recorded; any other error ends the search.
async fn look_up_all(
    source: &dyn ChunkSource,
    dirs: &[(&Snapshot, ChunkId)],
    name: &[u8],
) -> Result<BTreeMap<ChunkId, Found>> {
    let mut seen = BTreeSet::new();
    let distinct: Vec<ChunkId> =
        dirs.iter().map(|(_, root)| *root).filter(|root| seen.insert(*root)).collect();
    let look_up = |root| async move { (root, lookup(source, root, name).await) }.boxed();
    let mut lookups = stream::iter(distinct).map(look_up).buffer_unordered(LOOKUPS_IN_FLIGHT_MAX).boxed();
    let mut found = BTreeMap::new();
    while let Some((root, entry)) = lookups.next().await {
        match entry {
            Err(error) if !matches!(error, Error::Corrupt { .. } | Error::Unreadable { .. }) => {
                return Err(error);
            }
            entry => found.insert(root, entry.map_err(Arc::new)),
        };
    }
    Ok(found)
}

/// Pairs each snapshot with the entry that was found in its directory, and notes the damaged ones.
fn entries<'s, 'e>(
    dirs: &[(&'s Snapshot, ChunkId)],
    found: &'e BTreeMap<ChunkId, Found>,
    result: &mut Versions,
) -> Vec<(&'s Snapshot, &'e Entry)> {
    let mut entries = Vec::new();
    for (snapshot, root) in dirs {
        match &found[root] {
            Ok(entry) => entries.extend(entry.iter().map(|entry| (*snapshot, entry))),
            Err(error) => result.damaged.push((snapshot.id, error.clone())),
        }
    }
    entries
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::list::Filter;
    use crate::testing::{Planter, entry};
    use farshore_core::catalogue::PackKind;

    /// Snapshot `n` has `/d/f` with the n-th content, or lacks it.
    async fn planted(contents: &[Option<&str>]) -> Planter {
        let mut p = Planter::new(100_000).await;
        for (n, text) in (1..).zip(contents) {
            let mut inside = Vec::new();
            if let Some(text) = text {
                let content = p.content(text.as_bytes(), 5).await;
                inside.push(entry(b"f", Node::File { size: text.len() as u64, content }));
                inside[0].meta.mtime.secs = i64::from(n);
            }
            let dir = p.dir(inside).await;
            let root = p.dir(vec![entry(b"d", Node::Dir { root: dir })]).await;
            p.snapshot(n, "h", root).await;
        }
        p
    }

    fn numbers(found: &Versions) -> Vec<Vec<u8>> {
        found.versions.iter().map(|version| version.snapshots.iter().map(|id| id.0[0]).collect()).collect()
    }

    #[tokio::test]
    async fn equal_contents_are_folded_whatever_their_attributes() {
        let p = planted(&[Some("one"), Some("one"), Some("two"), None, Some("one"), Some("six")]).await;
        let repository = p.repository().await;
        let versions = async |path: &[u8]| repository.versions(path, &Filter::default()).await;
        let found = versions(b"/d//f").await.unwrap();
        assert_eq!(numbers(&found), [vec![6], vec![5, 2, 1], vec![3]]);
        let Version { entry, newest, oldest, .. } = &found.versions[1];
        assert_eq!((&*entry.path, entry.meta.mtime.secs), (&b"/d/f"[..], 5));
        assert_eq!((newest.id.0[0], oldest.id.0[0]), (5, 1));
        assert_eq!(versions(b"/d").await.unwrap().versions.len(), 6);
        assert!(versions(b"/d/f/below").await.unwrap().versions.is_empty());
        assert!(versions(b"/").await.is_err() && versions(b"/d/../d").await.is_err());
    }

    #[tokio::test]
    async fn a_damaged_snapshot_is_named_and_hides_no_other() {
        let mut p = planted(&[Some("one")]).await;
        let root = p.chunk(PackKind::Tree, b"not a directory").await;
        let damaged = p.snapshot(2, "h", root).await;
        let found = p.repository().await.versions(b"/d/f", &Filter::default()).await.unwrap();
        assert_eq!(numbers(&found), [[1]]);
        assert_eq!(found.damaged.iter().map(|(id, _)| *id).collect::<Vec<_>>(), [damaged]);
    }
}
