//! Follows a home directory that a recovery has moved. The earlier snapshots of the machine are restored as if
//! they had been made at the new place, so later ones replace them as usual. Nothing stored is changed.

use super::jobs::HomeMove;
use super::state::{LastState, Wanted};
use super::{Saved, SnapshotIndex};
use crate::crypto::RepoKeys;
use crate::error::Result;
use crate::files::Meta;
use crate::files::source::join;
use crate::format::tree::lookup;
use crate::format::{ChunkSource, DirBuilder, DirIter, Entry, Node};
use crate::paths::{ancestors, is_within};
use crate::pattern::names;
use farshore_core::id::ChunkId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Completes the attributes of a directory at or above the new home from those that it has on this machine.
pub(crate) type LocalOwner = fn(&[u8], &mut Meta);

impl SnapshotIndex {
    /// Applies the moves that are `wanted` or recorded. The result reads the new trees.
    pub(crate) async fn follow_moves(
        &mut self,
        wanted: &mut Wanted,
        stored: Arc<dyn ChunkSource>,
        keys: &RepoKeys,
        local: LocalOwner,
    ) -> Result<LastState> {
        let recorded =
            self.saved.iter().filter_map(|one| one.record.as_ref()).flat_map(|record| &record.moves);
        let mut moves = BTreeSet::from_iter(recorded.chain(&wanted.moves).cloned());
        let machines = self.machines(&wanted.filter);
        moves.retain(|moved| moved.is_valid() && machines.contains(&*moved.machine));
        let mut editor = Editor { made: LastState::default(), stored, keys, local };
        for moved in &moves {
            for one in self.saved.iter_mut().filter(|one| moved.applies_to(one)) {
                match editor.rename(one.info().root, moved.from.as_bytes(), moved.to.as_bytes()).await {
                    Ok(Some(root)) => one.snapshot.info.root = root,
                    Ok(None) => continue,
                    Err(error) if error.is_of_data() => {
                        wanted.lost.entry(one.snapshot.id).or_default().push(b"/".into())
                    }
                    Err(error) => return Err(error),
                }
                moved.rename_paths(one);
            }
        }
        Ok(editor.made)
    }
}

impl HomeMove {
    fn applies_to(&self, one: &Saved) -> bool {
        one.machine == self.machine && one.began_ms() < self.at_ms && !one.is_dump()
    }

    fn rename_paths(&self, Saved { snapshot, scope, .. }: &mut Saved) {
        let from = self.from.as_bytes();
        let to = self.to.as_bytes();
        let info = &mut snapshot.info;
        let lies_above =
            |path: &[u8]| info.paths.iter().any(|source| source != from && is_within(path, source));
        if lies_above(from) && !lies_above(to) {
            info.paths.push(to.into());
        }
        let patterns = scope.exclusions.iter_mut().flat_map(|all| &mut all.patterns);
        patterns.chain(&mut scope.accepted).for_each(|pattern| pattern.rename_dir(from, to));
        let paths = info
            .paths
            .iter_mut()
            .chain(info.unreadable.iter_mut().map(|gap| &mut gap.path))
            .chain(scope.exclusions.iter_mut().flat_map(|all| &mut all.paths))
            .chain(scope.mounts.iter_mut().map(|mount| &mut mount.path))
            .chain(scope.empty_sources.iter_mut().flatten())
            .chain(scope.fillers.iter_mut().map(|(path, _)| path))
            .chain(&mut scope.origin.unrestored);
        paths
            .filter(|path| is_within(path, from))
            .for_each(|path| *path = [to, &path[from.len()..]].concat());
    }
}

/// Makes changed trees in memory.
struct Editor<'a> {
    made: LastState,
    stored: Arc<dyn ChunkSource>,
    keys: &'a RepoKeys,
    local: LocalOwner,
}

impl Editor<'_> {
    /// The new root, or `None` if the snapshot has something at the new place already.
    async fn rename(&mut self, root: ChunkId, from: &[u8], to: &[u8]) -> Result<Option<ChunkId>> {
        if self.entry(root, to).await?.is_some() {
            return Ok(None);
        }
        let Some(mut home) = self.entry(root, from).await? else { return Ok(Some(root)) };
        let above = Meta { mode: 0o755, xattrs: Vec::new(), ..home.meta.clone() };
        (self.local)(to, &mut home.meta);
        let root = self.set(root, from, None, &above).await?;
        self.set(root, to, Some(home), &above).await.map(Some)
    }

    async fn entry(&self, root: ChunkId, path: &[u8]) -> Result<Option<Entry>> {
        let trees = self.made.trees(self.stored.clone());
        let Some((dir, name)) = ancestors(path).nth(1).zip(names(path).last()) else { return Ok(None) };
        match super::merge::node_at(&*trees, root, dir).await? {
            Some(Node::Dir { root }) => lookup(&*trees, root, name).await,
            _ => Ok(None),
        }
    }

    /// Sets or removes the entry at a path, and returns the new root. Missing directories get `above`.
    async fn set(
        &mut self,
        root: ChunkId,
        path: &[u8],
        mut child: Option<Entry>,
        above: &Meta,
    ) -> Result<ChunkId> {
        let mut new = root;
        for (path, dir) in Vec::from_iter(ancestors(path).zip(ancestors(path).skip(1))) {
            let name = path[join(dir, b"").len()..].to_vec();
            let (old, meta) = match self.entry(root, dir).await? {
                Some(Entry { node: Node::Dir { root }, meta, .. }) => (Some(root), meta),
                _ => {
                    let mut meta = above.clone();
                    (self.local)(dir, &mut meta);
                    ((dir == b"/").then_some(root), meta)
                }
            };
            let mut entries = self.list(old).await?;
            entries.remove(&name);
            entries.extend(child.map(|child| (name.clone(), Entry { name, ..child })));
            new = self.build(&entries)?;
            child =
                Some(Entry { name: Vec::new(), node: Node::Dir { root: new }, meta, inconsistent: false });
        }
        Ok(new)
    }

    async fn list(&self, dir: Option<ChunkId>) -> Result<BTreeMap<Vec<u8>, Entry>> {
        let mut entries = BTreeMap::new();
        let Some(dir) = dir else { return Ok(entries) };
        let mut all = DirIter::new(self.made.trees(self.stored.clone()), dir);
        while let Some(entry) = all.next().await? {
            entries.insert(entry.name.clone(), entry);
        }
        Ok(entries)
    }

    fn build(&mut self, entries: &BTreeMap<Vec<u8>, Entry>) -> Result<ChunkId> {
        let mut builder = DirBuilder::new(self.keys.clone());
        let mut made = Vec::new();
        for entry in entries.values() {
            builder.push(entry, &mut made)?;
        }
        let root = builder.finish(&mut made).id;
        Arc::make_mut(&mut self.made.nodes).extend(made.into_iter().map(|node| (node.id, node.plain)));
        Ok(root)
    }
}
