//! Works out what a job's changed rules leave out of its last snapshot, so that the change can say so.

use crate::backup::rules::{Inherited, Rules};
use crate::client::Repository;
use crate::error::Result;
use crate::files::source::join;
use crate::files::{FileKind, Source, Stat};
use crate::format::scope::Rule;
use crate::format::{ChunkSource, DirIter, Entry, Node};
use crate::list::Snapshot;
use crate::paths::PathMap;
use crate::snapshot_index::excludes_below;
use crate::walk::measure;
use std::sync::Arc;

/// A path that is no longer saved.
#[derive(Clone, Debug)]
pub struct Dropped {
    /// Its absolute path.
    pub path: Vec<u8>,
    /// The files that the snapshot has at or below it. Zero if the snapshot has a gap there.
    pub files: u64,
    /// Their size in bytes.
    pub bytes: u64,
}

/// The `new` rules that are stricter than before. What the others leave out is not given up by this change.
pub fn stricter_rules(old: &Rules, new: Rules) -> Rules {
    let [was, now] = [old, &new].map(|rules| rules.fingerprints(&[]));
    let is_stricter = |rule: Rule| rule.is_stricter(&now, &was);
    Rules {
        exclude: new.exclude.into_iter().filter(|pattern| !old.exclude.contains(pattern)).collect(),
        larger_than: if is_stricter(Rule::Size) { new.larger_than } else { None },
        markers: if is_stricter(Rule::Marker) { new.markers } else { Vec::new() },
        ignore_files: if is_stricter(Rule::IgnoreFile) { new.ignore_files } else { Vec::new() },
        one_file_system: is_stricter(Rule::Boundary),
    }
}

/// What a backup of `paths` with these rules would leave out of a snapshot. Markers and ignore files are read
/// from `source`.
pub async fn dropped_by(
    repository: &Repository,
    snapshot: &Snapshot,
    paths: &[Vec<u8>],
    rules: &Rules,
    source: &dyn Source,
) -> Result<Vec<Dropped>> {
    let trees: &Arc<dyn ChunkSource> = &(repository.trees() as _);
    let sources = PathMap::of(paths);
    let excludes = rules.excludes();
    let is_excluded =
        |path: &[u8]| sources.holder(path).is_some_and(|top| excludes_below(&excludes, top, path));
    let gaps = snapshot.info.unreadable.iter().filter(|gap| is_excluded(&gap.path));
    let mut dropped = Vec::from_iter(gaps.map(|gap| Dropped { path: gap.path.clone(), files: 0, bytes: 0 }));
    let mut open = vec![(b"/".to_vec(), snapshot.info.root, None, Inherited::default())];
    while let Some((dir, root, dev, mut inherited)) = open.pop() {
        let is_saved = sources.holder(&dir).is_some();
        let mut marker = None;
        if is_saved {
            marker = rules.marker(source, &dir).await;
            inherited = rules.inherit(source, &dir, &inherited).await.unwrap_or(inherited);
        }
        let mut entries = DirIter::new(trees.clone(), root);
        while let Some(Entry { name, node, meta, .. }) = entries.next().await? {
            let path = join(&dir, &name);
            let stat = Stat { kind: node.kind(), meta };
            let is_beyond = rules.one_file_system && stat.kind == FileKind::Dir && dev != Some(stat.meta.dev);
            let is_left_out = is_excluded(&path)
                || is_beyond
                || marker.as_ref().is_some_and(|marker| *marker != name)
                || rules.leave_out(&path, &stat, &inherited);
            let is_source = sources.0.contains_key(&path);
            if is_saved && is_left_out && !is_source && !sources.has_below(&path) {
                let amount = measure(trees, &node, u64::MAX).await?;
                dropped.extend((amount.files > 0).then_some(Dropped {
                    path,
                    files: amount.files,
                    bytes: amount.bytes,
                }));
            } else if let Node::Dir { root } = node
                && sources.overlaps(&path)
            {
                let inherited = if is_source { Inherited::default() } else { inherited.clone() };
                open.push((path, root, Some(stat.meta.dev), inherited));
            }
        }
    }
    dropped.sort_by_key(|one| std::cmp::Reverse(one.bytes));
    Ok(dropped)
}
