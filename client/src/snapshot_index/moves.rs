//! Puts trees where they belong: a home directory that a recovery has moved, and what restic has saved by a
//! relative path. Such snapshots are restored as if they had been made at that place, so later ones replace them
//! as usual. Nothing stored is changed.

use super::jobs::HomeMove;
use super::overlay::{build, list};
use super::state::{LastState, Wanted};
use super::{Saved, SnapshotIndex};
use crate::crypto::RepoKeys;
use crate::error::Result;
use crate::files::Meta;
use crate::files::source::join;
use crate::format::path_list::summary_root;
use crate::format::scope::SourceKind;
use crate::format::{ChunkSource, Entry, Node};
use crate::paths::{ancestors, is_within};
use crate::pattern::names;
use crate::walk::entry_at;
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
        let machines = BTreeSet::from_iter(machines.into_iter().map(String::from));
        let may_be_relative = |one: &&mut Saved| {
            one.scope.kind == SourceKind::Unknown && one.job().is_none() && machines.contains(&one.machine)
        };
        for one in self.saved.iter_mut().filter(may_be_relative) {
            match editor.place(one).await {
                Err(error) if !error.is_of_data() => return Err(error),
                // The plan names what cannot be read.
                _ => {}
            }
        }
        for moved in &moves {
            for one in self.saved.iter_mut().chain(&mut self.departures).filter(|one| moved.applies_to(one)) {
                match editor.rename(one.info().root, moved.from.as_bytes(), moved.to.as_bytes()).await {
                    Ok(Some(root)) => one.snapshot.info.root = root,
                    Ok(None) => continue,
                    Err(error) if error.is_of_data() => {
                        wanted.lost.entry(one.snapshot.id).or_default().push(b"/".into())
                    }
                    Err(error) => return Err(error),
                }
                moved.rename_paths(one);
                one.is_moved = true;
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
            .chain(&mut scope.evidence.unlisted)
            .chain(&mut scope.evidence.withheld)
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
    /// restic records `/home/me/photos` for `photos` or `.`, and saves that as `/photos` or as `/`.
    async fn place(&mut self, one: &mut Saved) -> Result<()> {
        let info = &one.snapshot.info;
        let mut places = Vec::new();
        for path in &info.paths {
            let is_gap = info.unreadable.iter().any(|gap| is_within(path, &gap.path));
            if is_gap || summary_root(path).is_some() {
                return Ok(());
            }
            let ends = (0..path.len()).filter(|at| path[*at] == b'/').map(|at| &path[at..]);
            let mut found = None;
            for end in Vec::from_iter(ends) {
                found = entry_at(&*self.stored, info.root, end).await?.map(|entry| (end, entry));
                if found.is_some() {
                    break;
                }
            }
            places.push((path, found));
        }
        if places.iter().all(|(path, found)| found.as_ref().is_some_and(|(end, _)| end == path)) {
            return Ok(());
        }
        let tops = self.list(Some(info.root)).await?;
        let first_names =
            BTreeSet::from_iter(places.iter().filter_map(|(_, found)| names(found.as_ref()?.0).next()));
        let is_explained = tops.keys().all(|name| first_names.contains(&name[..]));
        let Some(first) = tops.values().next() else { return Ok(()) };
        let above = Meta { mode: 0o755, xattrs: Vec::new(), ..first.meta.clone() };
        let entries = match &places[..] {
            _ if is_explained => {
                places.into_iter().filter_map(|(path, found)| Some((path, found?.1))).collect()
            }
            [(path, _)] => {
                let mut meta = above.clone();
                (self.local)(path, &mut meta);
                vec![(
                    *path,
                    Entry {
                        name: Vec::new(),
                        node: Node::Dir { root: info.root },
                        meta,
                        inconsistent: false,
                    },
                )]
            }
            // It then speaks for no path, and its files are listed.
            _ => {
                one.snapshot.info.paths.clear();
                return Ok(());
            }
        };
        let mut root = self.build(&BTreeMap::new())?;
        for (path, entry) in entries {
            root = self.set(root, path, Some(entry), &above).await?;
        }
        one.snapshot.info.root = root;
        one.is_moved = true;
        Ok(())
    }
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
        if path == b"/" {
            return Ok(None);
        }
        entry_at(&*self.made.trees(self.stored.clone()), root, path).await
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
        list(&self.made.trees(self.stored.clone()), dir).await
    }

    fn build(&mut self, entries: &BTreeMap<Vec<u8>, Entry>) -> Result<ChunkId> {
        build(self.keys, entries, Arc::make_mut(&mut self.made.nodes))
    }
}
