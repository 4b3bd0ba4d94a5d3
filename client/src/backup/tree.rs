//! Builds the snapshot's directory tree bottom-up, from the file chunks and finished entries that
//! arrive in tree order. Data chunks pass through to deduplication, and the new tree chunks join
//! them.

use super::bundle::Item;
use super::read::{BudgetedChunk, Piece, change};
use super::report::Report;
use super::scan::Reread;
use super::tree_cache::TreeCacheWriter;
use crate::crypto::RepoKeys;
use crate::error::{Error, Result};
use crate::files::Meta;
use crate::format::{Content, ContentBuilder, ContentChunk, DirBuilder, Entry, NewChunk, Node, Slice};
use crate::progress::{Change, Event};
use farshore_core::id::ChunkId;
use std::sync::Arc;
use tokio::sync::Semaphore;
use tokio::sync::mpsc::{Receiver, Sender};

/// The tree stage.
pub(crate) struct Tree<'a> {
    /// Keys that derive the ids of tree chunks.
    pub keys: RepoKeys,
    /// The memory budget for tree chunks in flight. It is separate, so that only later stages hold
    /// its permits.
    pub room: Arc<Semaphore>,
    /// The backup's statistics.
    pub report: &'a Report,
    /// The new tree cache, if the key is put-only.
    pub list: Option<&'a mut TreeCacheWriter>,
    /// Receives data and tree chunks.
    pub out: Sender<BudgetedChunk>,
}

struct Dir {
    name: Vec<u8>,
    meta: Meta,
    was: Option<Box<(Meta, ChunkId)>>,
    entries: DirBuilder,
}

impl Tree<'_> {
    /// Runs until the root directory ends, and returns its top tree node.
    pub async fn run(self, pieces: Receiver<Piece>) -> Result<ChunkId> {
        self.build(pieces).await
    }

    /// Like [`Self::run`], but also takes the output of the bundle stage.
    pub(super) async fn build(mut self, mut items: Receiver<impl Into<Item<Slice>>>) -> Result<ChunkId> {
        let mut dirs: Vec<Dir> = Vec::new();
        let mut content = ContentBuilder::new(self.keys.clone());
        let mut new = Vec::new();
        while let Some(item) = items.recv().await {
            let piece = match item.into() {
                Item::Piece(piece) => piece,
                Item::Small { path, file, inconsistent, contents } => {
                    let size = u64::from(contents.chunk.len);
                    Piece::Done(None, self.file(&path, file, size, contents.into_content(), inconsistent))
                }
            };
            match piece {
                Piece::Enter { name, meta, was } => {
                    dirs.push(Dir { name, meta, was, entries: DirBuilder::new(self.keys.clone()) });
                }
                Piece::Begin | Piece::Gone => content = ContentBuilder::new(self.keys.clone()),
                Piece::Chunk(held) => {
                    let len = held.chunk.plain.len() as u32;
                    content.push(ContentChunk { id: held.chunk.id, len }, &mut new);
                    self.send(held).await;
                }
                Piece::Known(chunks) => chunks.into_iter().for_each(|chunk| content.push(chunk, &mut new)),
                Piece::End { path, file, inconsistent } => {
                    let done = std::mem::replace(&mut content, ContentBuilder::new(self.keys.clone()));
                    let entry = self.file(&path, file, done.size(), done.finish(&mut new), inconsistent);
                    add(&mut dirs, &entry, &mut new)?;
                }
                Piece::Done(path, entry) => {
                    self.kept(path.as_deref(), &entry).await;
                    add(&mut dirs, &entry, &mut new)?;
                }
                Piece::Leave => {
                    let Some(dir) = dirs.pop() else { break };
                    let (root, entry) = self.leave(dir, &mut new);
                    self.send_new(&mut new).await;
                    if dirs.is_empty() {
                        return Ok(root);
                    }
                    add(&mut dirs, &entry, &mut new)?;
                }
            }
            self.send_new(&mut new).await;
        }
        Err(Error::Invalid("the scan ended before its root directory did".into()))
    }

    async fn send(&self, held: BudgetedChunk) {
        // A closed channel means that a later stage failed. Its error ends this stage too.
        let _ = self.out.send(held).await;
    }

    async fn send_new(&mut self, new: &mut Vec<NewChunk>) {
        for chunk in new.drain(..) {
            if let Some(list) = &mut self.list {
                list.add(&chunk).await;
            }
            self.send(BudgetedChunk::new(chunk, &self.room).await).await;
        }
    }

    fn file(&self, path: &[u8], file: Box<Reread>, size: u64, content: Content, inconsistent: bool) -> Entry {
        let node = Node::File { size, content };
        let entry = Entry { name: file.name, node, meta: file.stat.meta, inconsistent };
        if inconsistent {
            self.report.inconsistent(path);
        }
        self.report.file_done(path, size, change(file.was.as_ref(), &entry));
        entry
    }

    async fn kept(&mut self, path: Option<&[u8]>, entry: &Entry) {
        let (Some(path), Node::File { size, content }) = (path, &entry.node) else { return };
        self.report.event(Event::Bytes { bytes: *size });
        self.report.file_done(path, *size, Change::Unmodified);
        if let (Some(list), Content::List { .. }) = (&mut self.list, content) {
            list.keep(content).await;
        }
    }

    fn leave(&self, dir: Dir, new: &mut Vec<NewChunk>) -> (ChunkId, Entry) {
        let root = dir.entries.finish(new).id;
        self.report.count(|stats| match &dir.was {
            // The root is not counted: every snapshot has it, and it has no entry to compare.
            None if dir.name.is_empty() => {}
            None => stats.dirs_new += 1,
            Some(was) if **was == (dir.meta.clone(), root) => stats.dirs_unmodified += 1,
            Some(_) => stats.dirs_changed += 1,
        });
        (root, Entry { name: dir.name, node: Node::Dir { root }, meta: dir.meta, inconsistent: false })
    }
}

fn add(dirs: &mut [Dir], entry: &Entry, new: &mut Vec<NewChunk>) -> Result<()> {
    match dirs.last_mut() {
        Some(dir) => dir.entries.push(entry, new),
        None => Err(Error::Invalid("an entry came before the root directory".into())),
    }
}
