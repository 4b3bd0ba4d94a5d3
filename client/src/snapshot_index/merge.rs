//! Builds one tree from the layers of a machine, and for each snapshot the part of it that it supplies. It reads
//! only the directories in which snapshots meet, and keeps the nodes that it makes in memory.

use super::layer::{Layer, Role, View};
use super::overlay::{DEPTH_MAX, build, list};
use super::stack::{Choice, leaves_to_others, witnesses};
use crate::crypto::RepoKeys;
use crate::error::{Error, Result};
use crate::files::source::join;
use crate::format::tree::name_is_sound;
use crate::format::{ChunkSource, DirBuilder, Entry, Node};
use crate::pattern::names;
use crate::walk::{Step, Walk, entry_at};
use bytes::Bytes;
use farshore_core::id::{ChunkId, SnapshotId};
use futures_util::future::BoxFuture;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A path of a snapshot could not be read.
pub(super) struct Failure {
    pub at: Option<(SnapshotId, Vec<u8>)>,
    pub error: Error,
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Failure { at: None, error }
    }
}

pub(super) fn failure(layer: &Layer, path: &[u8], error: Error) -> Failure {
    Failure { at: error.is_of_data().then(|| (layer.id(), path.into())), error }
}

/// The node at an absolute path.
pub(super) async fn node_at(trees: &dyn ChunkSource, root: ChunkId, path: &[u8]) -> Result<Option<Node>> {
    Ok(entry_at(trees, root, path).await?.map(|entry| entry.node))
}

/// Whether there is a file at or below a path that is not empty.
pub(super) async fn has_data(trees: &Arc<dyn ChunkSource>, root: ChunkId, path: &[u8]) -> Result<bool> {
    let mut walk = match node_at(&**trees, root, path).await? {
        Some(Node::Dir { root }) => Walk::new(trees.clone(), root),
        node => return Ok(matches!(node, Some(Node::File { size: 1.., .. }))),
    };
    while let Some(step) = walk.next().await {
        match step {
            Step::Entry(_, Entry { node: Node::File { size: 1.., .. }, .. }) => return Ok(true),
            Step::Broken(_, error) => return Err(error),
            _ => {}
        }
    }
    Ok(false)
}

/// The top nodes of a merged directory. `None` has all of it, and the age of a layer has that layer's part.
pub(super) type Roots = BTreeMap<Option<usize>, ChunkId>;

/// One directory in the layers that were needed so far, by their age.
#[derive(Default)]
struct Listings {
    roots: BTreeMap<usize, ChunkId>,
    entries: BTreeMap<usize, BTreeMap<Vec<u8>, Entry>>,
}

pub(super) struct Merge<'a> {
    pub trees: &'a Arc<dyn ChunkSource>,
    pub keys: &'a RepoKeys,
    pub nodes: &'a mut BTreeMap<ChunkId, Bytes>,
    /// The symbolic links that became directories, because a job's path leads through them.
    pub replaced_links: Vec<(SnapshotId, Vec<u8>)>,
}

type Layers<'a> = &'a [&'a Layer<'a>];

impl Merge<'_> {
    pub async fn run(&mut self, layers: Layers<'_>) -> Result<Roots, Failure> {
        self.dir(layers, b"/", Listings::default()).await
    }

    fn dir<'a>(
        &'a mut self,
        layers: Layers<'a>,
        dir: &'a [u8],
        mut listings: Listings,
    ) -> BoxFuture<'a, Result<Roots, Failure>> {
        Box::pin(async move {
            let mut builders = BTreeMap::new();
            for name in self.names(layers, dir, &mut listings).await? {
                for (part, entry) in self.child(layers, dir, &name, &mut listings).await? {
                    let (builder, made) = builders
                        .entry(part)
                        .or_insert_with(|| (DirBuilder::new(self.keys.clone()), Vec::new()));
                    builder.push(&entry, made)?;
                }
            }
            let mut roots = Roots::new();
            for (part, (builder, mut made)) in builders {
                let root = builder.finish(&mut made).id;
                if !listings.roots.values().any(|stored| *stored == root) {
                    self.nodes.extend(made.into_iter().map(|node| (node.id, node.plain)));
                }
                roots.insert(part, root);
            }
            Ok(roots)
        })
    }

    async fn list<'l>(
        &self,
        layer: &Layer<'_>,
        dir: &[u8],
        listings: &'l mut Listings,
    ) -> Result<&'l BTreeMap<Vec<u8>, Entry>, Failure> {
        if !listings.entries.contains_key(&layer.age) && !layer.is_void(dir) {
            let failed = |error| failure(layer, dir, error);
            let node = match listings.roots.get(&layer.age) {
                Some(root) => Some(Node::Dir { root: *root }),
                None => node_at(&**self.trees, layer.saved.info().root, dir).await.map_err(failed)?,
            };
            if let Some(Node::Dir { root }) = node {
                listings.roots.insert(layer.age, root);
                listings.entries.insert(layer.age, list(self.trees, Some(root)).await.map_err(failed)?);
            }
        }
        Ok(listings.entries.entry(layer.age).or_default())
    }

    /// All names that the merged directory may have.
    async fn names(
        &self,
        layers: Layers<'_>,
        dir: &[u8],
        listings: &mut Listings,
    ) -> Result<BTreeSet<Vec<u8>>, Failure> {
        let Choice { heads, mut candidates, witness } = Choice::at(layers, dir);
        if witness.is_some_and(|witness| leaves_to_others(&heads, witness, dir)) {
            candidates.extend(witnesses(layers, dir));
        }
        let mut found = BTreeSet::new();
        for layer in heads.iter().chain(&candidates) {
            let paths = layer.sources.below(dir).chain(layer.gaps.below(dir));
            found.extend(paths.filter_map(|path| names(&path[dir.len()..]).next()).map(<[u8]>::to_vec));
        }
        found.retain(|name| name_is_sound(name));
        for layer in candidates {
            found.extend(self.list(layer, dir, listings).await?.keys().cloned());
        }
        Ok(found)
    }

    /// The entry of one name, as the whole tree and each part have it.
    async fn child(
        &mut self,
        layers: Layers<'_>,
        dir: &[u8],
        name: &[u8],
        listings: &mut Listings,
    ) -> Result<Vec<(Option<usize>, Entry)>, Failure> {
        let path = &join(dir, name);
        let choice = Choice::at(layers, path);
        let mut found = Vec::new();
        for layer in &choice.candidates {
            if !layer.is_void(path) {
                found.extend(
                    self.list(layer, dir, listings).await?.get(name).map(|entry| (*layer, entry.clone())),
                );
            }
        }
        let mut inner = layers.to_vec();
        match (found.first(), choice.witness) {
            (Some((top, Entry { node: Node::Symlink { .. }, .. })), _) if is_crossed(&choice, top, path) => {
                self.replaced_links.push((top.id(), path.clone()));
                inner.retain(|layer| layer.view(path) == View::Above);
                found.clear();
            }
            (Some((top, entry)), _) if entry.node.dir().is_none() || is_whole(&choice, &found, path) => {
                return Ok(vec![(None, entry.clone()), (Some(top.age), entry.clone())]);
            }
            // The directories that lead to a mount point may come and go with it.
            (_, Some(witness)) if witness.gaps.has_below(path) || witness.left_out.has_below(path) => {}
            (_, Some(witness)) if witness.unlisted.overlaps(path) => {}
            // All that older snapshots have below a deleted directory was deleted with it.
            (_, Some(witness)) if !found.iter().any(|(layer, _)| layer.age == witness.age) => {
                inner.retain(|layer| layer.age < witness.age)
            }
            _ => {}
        }
        inner.retain(|layer| layer.view(path) != View::Outside || layer.gaps.has_below(path));
        if found.is_empty()
            && (names(path).count() >= DEPTH_MAX
                || !inner.iter().any(|layer| layer.sources.has_below(path) || layer.gaps.has_below(path)))
        {
            return Ok(Vec::new());
        }
        let roots = found.iter().filter_map(|(layer, entry)| Some((layer.age, entry.node.dir()?))).collect();
        let mut roots = self.dir(&inner, path, Listings { roots, ..Listings::default() }).await?;
        // A directory that could not be read has the permissions that prevented it.
        found.retain(|(_, entry)| entry.node.dir().is_some());
        found.sort_by_key(|(layer, _)| layer.view(path) != View::Seen);
        if found.is_empty()
            && let Some(layer) = layers.iter().find(|layer| roots.contains_key(&Some(layer.age)))
        {
            found.extend(
                self.list(layer, dir, listings).await?.get(name).map(|entry| (*layer, entry.clone())),
            );
        }
        let Some((top, entry)) = found.first() else { return Ok(Vec::new()) };
        if roots.is_empty() {
            let empty = build(self.keys, &BTreeMap::new(), self.nodes)?;
            roots.extend([(None, empty), (Some(top.age), empty)]);
        }
        Ok(roots
            .into_iter()
            .map(|(part, root)| (part, Entry { node: Node::Dir { root }, ..entry.clone() }))
            .collect())
    }
}

/// Whether another job's path leads through this link.
fn is_crossed(choice: &Choice, top: &Layer, path: &[u8]) -> bool {
    choice.heads.iter().any(|head| {
        head.role == Role::Job
            && head.age != top.age
            && head.view(path) == View::Above
            && head.sources.has_below(path)
    })
}

/// Whether the first snapshot that has a directory supplies all of it.
fn is_whole(choice: &Choice, found: &[(&Layer, Entry)], dir: &[u8]) -> bool {
    let top = found[0].0;
    let is_alone = found.len() == 1 && top.view(dir) == View::Seen;
    is_alone && !top.gaps.has_below(dir) && !choice.has_other_rules(top, dir)
        || names(dir).count() >= DEPTH_MAX
}
