//! Random access to a snapshot: one entry, or one page of a directory.

use crate::error::{Error, Result};
use crate::files::RelPath;
use crate::format::ChunkSource;
use crate::format::tree::{DirIter, lookup};
use crate::list::{ListedEntry, Snapshot, Spot, absolute, find};
use std::sync::Arc;

/// Consecutive entries of a directory, in name order.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Page {
    /// The entries.
    pub entries: Vec<ListedEntry>,
    /// Number of entries in the whole directory.
    pub total: u64,
}

/// Returns the entry at a path, or `None` for the root, which has no entry.
pub async fn entry(
    source: &dyn ChunkSource,
    snapshot: &Snapshot,
    path: &[u8],
) -> Result<Option<ListedEntry>> {
    let parsed = parse(path)?;
    let Some((parent, name)) = parsed.split() else { return Ok(None) };
    let found = match find(source, snapshot, parent.as_bytes()).await {
        Ok(Spot::Dir(root)) => lookup(source, root, name).await?,
        Ok(Spot::Entry(_)) | Err(Error::PathMissing { .. }) => None,
        Err(error) => return Err(error),
    };
    let missing = || Error::PathMissing { snapshot: snapshot.id, path: String::from_utf8_lossy(path).into() };
    Ok(Some(ListedEntry::new(absolute(&RelPath::root(), &parsed), found.ok_or_else(missing)?)))
}

/// Returns up to `limit` entries of a directory after the first `skip`, which are not read.
pub(crate) async fn page(
    source: Arc<dyn ChunkSource>,
    snapshot: &Snapshot,
    path: &[u8],
    skip: u64,
    limit: usize,
) -> Result<Page> {
    let Spot::Dir(root) = find(source.as_ref(), snapshot, path).await? else {
        return Err(Error::Invalid(format!("{} is not a directory", String::from_utf8_lossy(path))));
    };
    let dir = parse(path)?;
    let (mut iter, total) = DirIter::at(source, root, skip).await?;
    let mut entries = Vec::new();
    while entries.len() < limit
        && let Some(entry) = iter.next().await?
    {
        let path = dir.join(&entry.name).map_err(|e| Error::corrupt("directory", e))?;
        entries.push(ListedEntry::new(absolute(&RelPath::root(), &path), entry));
    }
    Ok(Page { entries, total })
}

fn parse(path: &[u8]) -> Result<RelPath> {
    RelPath::from_path(path).map_err(|e| Error::Invalid(e.to_string()))
}

#[cfg(test)]
mod tests {
    use crate::format::Node;
    use crate::testing::{Planter, entry};

    #[tokio::test]
    async fn pages_of_a_directory_with_several_levels_are_its_slices() {
        let mut p = Planter::new(4_000_000).await;
        let name = |n: u64| format!("{n:060}");
        let dir = p.dir((0..40_000).map(|n| entry(name(n).as_bytes(), Node::Fifo)).collect()).await;
        let root = p.dir(vec![entry(b"d", Node::Dir { root: dir })]).await;
        p.snapshot(1, "h", root).await;
        let repository = p.repository().await;
        let snapshot = repository.latest().await.unwrap();
        for skip in (0..40_000).step_by(1_999).chain([39_999, 40_000, u64::MAX]) {
            let page = repository.page(&snapshot, b"/d", skip, 300).await.unwrap();
            let wanted: Vec<_> =
                (skip..40_000).take(300).map(|n| format!("/d/{}", name(n)).into_bytes()).collect();
            assert_eq!(page.entries.into_iter().map(|entry| entry.path).collect::<Vec<_>>(), wanted);
            assert_eq!(page.total, 40_000);
        }
        assert_eq!(repository.page(&snapshot, b"/", 0, 9).await.unwrap().total, 1);
        assert_eq!(repository.entry(&snapshot, b"/").await.unwrap(), None);
        assert_eq!(repository.entry(&snapshot, b"d/").await.unwrap().unwrap().path, b"/d");
        assert!(repository.entry(&snapshot, b"/e/f").await.unwrap_err().to_string().contains("/e/f"));
    }
}
