//! Adds the files of departures to a tree, without changing what that has.
//!
//! A file gets its old place if that is free. Otherwise it goes to `.farshore-deleted/DATE-ID/` beside it, and so
//! does one that would harm a neighbour. One that the tree has under another name is left out.

use crate::crypto::RepoKeys;
use crate::error::{Error, Result};
use crate::files::Meta;
use crate::files::source::join;
use crate::format::{ChunkSource, DirBuilder, DirIter, Entry, Node};
use crate::list::Snapshot;
use crate::pattern::names;
use crate::walk::{Amount, Contents};
use bytes::Bytes;
use farshore_core::id::{ChunkId, SnapshotId};
use farshore_core::limits::TREE_DEPTH_MAX;
use farshore_core::units::rfc3339;
use futures_util::future::BoxFuture;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Each level takes a frame of the stack. Below it, one snapshot supplies a whole directory.
pub(super) const DEPTH_MAX: usize = 128;
const _: () = assert!(DEPTH_MAX < TREE_DEPTH_MAX);

/// The directory for the files that cannot have their old place.
const BESIDE: &[u8] = b".farshore-deleted";
/// A program applies a file with such an ending to the one without it, or takes it for a lock on that.
const COMPANIONS: [&[u8]; 8] =
    [b"-journal", b"-wal", b"-shm", b".journal", b".wal", b".lock", b".lck", b".pid"];

/// The entries of a directory by name.
type Entries = BTreeMap<Vec<u8>, Entry>;

/// One directory as some departures have it, newest first.
type Versions<'a> = Vec<(&'a Snapshot, Entry)>;

pub(crate) struct Overlay<'a> {
    trees: Arc<dyn ChunkSource>,
    keys: &'a RepoKeys,
    present: Option<ChunkId>,
    contents: Contents,
    /// Whether a file is wanted although another has its name now.
    with_overwritten: bool,
    /// The tree nodes that it has made.
    pub nodes: BTreeMap<ChunkId, Bytes>,
    /// The size of the added files.
    pub bytes: u64,
    files: u64,
    /// The directories of departures that cannot be read.
    pub unread: Vec<(SnapshotId, Vec<u8>, Error)>,
}

/// A directory while files are added to it.
#[derive(Default)]
struct Dir<'a> {
    present: Entries,
    added: Entries,
    /// The departure of each added name.
    origins: BTreeMap<Vec<u8>, SnapshotId>,
    inner: BTreeMap<Vec<u8>, Versions<'a>>,
    /// What goes beside its place, by the name of its departure's directory.
    beside: BTreeMap<Vec<u8>, Entries>,
}

impl<'a> Overlay<'a> {
    /// Starts from the tree at `present`, if there is one.
    pub async fn new(
        trees: Arc<dyn ChunkSource>,
        keys: &'a RepoKeys,
        present: Option<ChunkId>,
        with_overwritten: bool,
    ) -> Result<Self> {
        let contents = match present {
            Some(root) => Contents::of_readable(&trees, root).await?,
            None => Contents::default(),
        };
        let nodes = BTreeMap::new();
        Ok(Overlay {
            trees,
            keys,
            present,
            contents,
            with_overwritten,
            nodes,
            bytes: 0,
            files: 0,
            unread: Vec::new(),
        })
    }

    /// Takes departures, newest first. Returns the top nodes of the whole tree and of what was added, if any file was.
    pub async fn add(&mut self, departures: &[&Snapshot]) -> Result<Option<[ChunkId; 2]>> {
        let versions = departures.iter().map(|one| (*one, crate::walk::top_entry(one.info.root))).collect();
        let roots = self.dir(b"/", self.present, versions).await?;
        Ok((self.files > 0).then_some(roots))
    }

    fn dir<'s>(
        &'s mut self,
        path: &'s [u8],
        present: Option<ChunkId>,
        versions: Versions<'s>,
    ) -> BoxFuture<'s, Result<[ChunkId; 2]>> {
        Box::pin(async move {
            let mut dir = Dir { present: self.list(present).await?, ..Dir::default() };
            for (departure, version) in &versions {
                match self.list(version.node.dir()).await {
                    Err(error) if error.is_of_data() => self.unread.push((departure.id, path.into(), error)),
                    entries => {
                        entries?.into_values().for_each(|entry| self.place(&mut dir, path, departure, entry))
                    }
                }
            }
            let Dir { present: mut whole, mut added, inner, beside, .. } = dir;
            whole.extend(added.clone());
            for (name, versions) in inner {
                let entry = whole.get(&name).unwrap_or(&versions[0].1).clone();
                let files = self.files;
                let roots = self
                    .dir(&join(path, &name), whole.get(&name).and_then(|own| own.node.dir()), versions)
                    .await?;
                // An empty directory comes back only with the one above it.
                if self.files > files || present.is_none() {
                    for (entries, root) in [&mut whole, &mut added].into_iter().zip(roots) {
                        entries.insert(name.clone(), Entry { node: Node::Dir { root }, ..entry.clone() });
                    }
                }
            }
            if !beside.is_empty() {
                let meta = Meta { mode: 0o700, xattrs: Vec::new(), ..versions[0].1.meta.clone() };
                let folder = self.folder(beside, &meta, &whole)?;
                added.insert(folder.name.clone(), folder.clone());
                whole.insert(folder.name.clone(), folder);
            }
            Ok([self.build(&whole)?, self.build(&added)?])
        })
    }

    /// Decides where an entry of a departure goes.
    fn place<'s>(&mut self, dir: &mut Dir<'s>, path: &[u8], departure: &'s Snapshot, entry: Entry) {
        let name = entry.name.clone();
        let namesake = dir.present.get(&name).or(dir.added.get(&name));
        let is_dir = entry.node.dir().is_some();
        if is_dir
            && namesake.is_none_or(|other| other.node.dir().is_some())
            && names(path).count() < DEPTH_MAX
        {
            return dir.inner.entry(name).or_default().push((departure, entry));
        }
        let is_replaced = |other: &Entry| {
            let is_overwritten = matches!((&entry.node, &other.node), (Node::File { .. }, Node::File { .. }));
            other.node.unbundled() == entry.node.unbundled() || is_overwritten && !self.with_overwritten
        };
        if namesake.is_some_and(is_replaced) || !is_dir && self.contents.has_file(&entry) {
            return;
        }
        self.files += u64::from(is_dir).max(Amount::of(&entry.node).files);
        self.bytes = self.bytes.saturating_add(Amount::of(&entry.node).bytes);
        let is_foreign = |other: &[u8]| {
            dir.present.contains_key(other) || dir.origins.get(other).is_some_and(|id| *id != departure.id)
        };
        let is_harmful = |ending: &&[u8]| {
            name.strip_suffix(*ending).is_some_and(is_foreign) || is_foreign(&[&name, *ending].concat())
        };
        if namesake.is_some() || dir.inner.contains_key(&name) || COMPANIONS.iter().any(is_harmful) {
            let folder = format!("{:.10}-{}", rfc3339(departure.info.time_ms), departure.id.short());
            dir.beside.entry(folder.into()).or_default().insert(name, entry);
        } else {
            dir.origins.insert(name.clone(), departure.id);
            dir.added.insert(name, entry);
        }
    }

    /// The directory of what goes beside its place. An earlier restore may have left one among the `others`.
    fn folder(&mut self, beside: BTreeMap<Vec<u8>, Entries>, meta: &Meta, others: &Entries) -> Result<Entry> {
        let entry =
            |name, root| Entry { name, node: Node::Dir { root }, meta: meta.clone(), inconsistent: false };
        let mut folders = Entries::new();
        for (name, entries) in beside {
            folders.insert(name.clone(), entry(name, self.build(&entries)?));
        }
        let mut name = BESIDE.to_vec();
        while others.contains_key(&name) {
            name.push(b'+');
        }
        Ok(entry(name, self.build(&folders)?))
    }

    async fn list(&self, dir: Option<ChunkId>) -> Result<Entries> {
        list(&self.trees, dir).await
    }

    fn build(&mut self, entries: &Entries) -> Result<ChunkId> {
        build(self.keys, entries, &mut self.nodes)
    }
}

/// The entries of a directory, if there is one.
pub(super) async fn list(trees: &Arc<dyn ChunkSource>, dir: Option<ChunkId>) -> Result<Entries> {
    let mut entries = Entries::new();
    let Some(dir) = dir else { return Ok(entries) };
    let mut all = DirIter::new(trees.clone(), dir);
    while let Some(entry) = all.next().await? {
        entries.insert(entry.name.clone(), entry);
    }
    Ok(entries)
}

/// Makes a directory in memory, and returns its top node.
pub(super) fn build(
    keys: &RepoKeys,
    entries: &Entries,
    nodes: &mut BTreeMap<ChunkId, Bytes>,
) -> Result<ChunkId> {
    let mut builder = DirBuilder::new(keys.clone());
    let mut made = Vec::new();
    for entry in entries.values() {
        builder.push(entry, &mut made)?;
    }
    let root = builder.finish(&mut made).id;
    nodes.extend(made.into_iter().map(|node| (node.id, node.plain)));
    Ok(root)
}
