//! A restic snapshot as the source of a backup.

use super::blobs::Blobs;
use super::failure::Failure;
use super::format::{Hash, Node, Rejected, Tree};
use super::restic::PROCESSES_MAX;
use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use farshore_client::files::source::join;
use farshore_client::files::{
    FileKind, Fingerprint, Listed, Listing, Meta, Opened, Source, SourceFile, Stat,
};
use farshore_core::limits::PAGE_ROWS_MAX;
use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

/// Blobs of a large file whose packs are downloaded ahead. A blob has about 1 MiB.
const BLOBS_AHEAD: usize = 64;

/// The tree of a snapshot.
#[derive(Clone)]
pub struct ResticSource {
    blobs: Arc<Blobs>,
    root: Hash,
    failures: mpsc::Sender<Failure>,
    undated: Arc<Mutex<Option<Undated>>>,
}

/// The entries whose mtime is a substitute.
pub struct Undated {
    pub count: u64,
    pub first_path: Vec<u8>,
}

impl ResticSource {
    /// Returns the source and its failures. The caller must drop the backup at the first one.
    pub fn new(blobs: Arc<Blobs>, root: Hash) -> (Self, mpsc::Receiver<Failure>) {
        let (failures, received) = mpsc::channel(1);
        (ResticSource { blobs, root, failures, undated: Arc::default() }, received)
    }

    /// The undated entries of the directories that were listed.
    pub fn undated(&self) -> MutexGuard<'_, Option<Undated>> {
        self.undated.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reports an error and never returns from it. The backup would otherwise save a snapshot
    /// without the path.
    async fn require<T>(&self, path: &[u8], result: Result<T, Failure>) -> T {
        match result {
            Ok(value) => value,
            Err(why) => {
                // The first failure is enough.
                let _ = self.failures.try_send(why.at(path));
                std::future::pending().await
            }
        }
    }

    async fn find(&self, path: &[u8]) -> Result<Node, Failure> {
        let stat = Stat { kind: FileKind::Dir, meta: Meta { mode: 0o755, ..Meta::default() } };
        let mut node = Node { name: Vec::new(), stat, content: Arc::default(), subtree: Some(self.root) };
        for name in path.split(|byte| *byte == b'/').filter(|name| !name.is_empty()) {
            node = self
                .children(&node)
                .await?
                .find(name)
                .ok_or_else(|| Failure::Damaged("it is not in the snapshot".into()))?
                .clone();
        }
        Ok(node)
    }

    async fn children(&self, dir: &Node) -> Result<Arc<Tree>, Failure> {
        self.blobs
            .tree(dir.subtree.ok_or_else(|| Failure::Damaged("the directory has no tree".into()))?)
            .await
    }

    /// Describes an entry. A file's size is that of its blobs: old versions of restic recorded a
    /// wrong one for a file that changed while it was read.
    fn describe(&self, node: &Node) -> Result<Stat, Failure> {
        let mut stat = node.stat.clone();
        if let FileKind::File { size } = &mut stat.kind {
            let lengths = node.content.iter().map(|id| Ok(self.blobs.locate(*id)?.plain_length()));
            *size = lengths.sum::<Result<u64, Failure>>()?;
        }
        Ok(stat)
    }

    async fn begin(&self, path: &[u8]) -> Result<ResticFile, Failure> {
        let node = self.find(path).await?;
        Ok(ResticFile {
            source: self.clone(),
            path: path.to_vec(),
            seen: self
                .describe(&node)?
                .fingerprint()
                .ok_or_else(|| Failure::Damaged("it is not a regular file".into()))?,
            left: node.content.iter().copied().collect(),
            pending: BytesMut::new(),
            downloads: JoinSet::new(),
            requested: Vec::new(),
        })
    }
}

#[async_trait]
impl Source for ResticSource {
    fn is_snapshot(&self) -> bool {
        true
    }

    async fn stat(&self, path: &[u8]) -> io::Result<Stat> {
        let stat = self.find(path).await.and_then(|node| self.describe(&node));
        Ok(self.require(path, stat).await)
    }

    async fn list(&self, path: &[u8]) -> io::Result<Box<dyn Listing>> {
        let tree = async { self.children(&self.find(path).await?).await }.await;
        let tree = self.require(path, tree).await;
        for name in &tree.undated {
            self.undated().get_or_insert_with(|| Undated { count: 0, first_path: join(path, name) }).count +=
                1;
        }
        Ok(Box::new(ResticListing { source: self.clone(), path: path.to_vec(), tree, next: 0 }))
    }

    async fn open(&self, path: &[u8], want: usize) -> io::Result<Opened> {
        let mut file = self.require(path, self.begin(path).await).await;
        let head = file.take(want).await;
        let seen = file.seen;
        let rest = (head.len() == want).then(|| Box::new(file) as Box<dyn SourceFile>);
        Ok(Opened { head, seen, rest })
    }
}

struct ResticListing {
    source: ResticSource,
    path: Vec<u8>,
    tree: Arc<Tree>,
    next: usize,
}

#[async_trait]
impl Listing for ResticListing {
    async fn next(&mut self) -> io::Result<Vec<Listed>> {
        let listed =
            |node: &Node| Ok(Listed { name: node.name.clone(), stat: Ok(self.source.describe(node)?) });
        let failed = |Rejected { name, why }: &Rejected| {
            Ok(Listed { name: name.clone(), stat: Err(io::Error::other(why.clone())) })
        };
        // The backup only reports the rejected entries, so they need not be in name order.
        let Tree { nodes, rejected, .. } = &*self.tree;
        let page = match self.next.checked_sub(nodes.len()) {
            None => nodes[self.next..].iter().take(PAGE_ROWS_MAX).map(listed).collect(),
            Some(next) => rejected[next..].iter().take(PAGE_ROWS_MAX).map(failed).collect(),
        };
        let page: Vec<Listed> = self.source.require(&self.path, page).await;
        self.next += page.len();
        Ok(page)
    }
}

struct ResticFile {
    source: ResticSource,
    path: Vec<u8>,
    seen: Fingerprint,
    /// The blobs that are not read yet.
    left: VecDeque<Hash>,
    pending: BytesMut,
    /// Downloads of upcoming packs. Dropping the file ends them.
    downloads: JoinSet<()>,
    /// The upcoming packs at the last read.
    requested: Vec<Hash>,
}

impl ResticFile {
    async fn take(&mut self, want: usize) -> Bytes {
        while self.pending.len() < want {
            let Some(id) = self.left.pop_front() else { break };
            let plain = self.source.require(&self.path, self.source.blobs.read(id).await).await;
            self.pending.extend_from_slice(&plain);
        }
        self.pending.split_to(want.min(self.pending.len())).freeze()
    }

    /// Starts downloading the next packs.
    fn read_ahead(&mut self) {
        while self.downloads.try_join_next().is_some() {}
        let blobs = &self.source.blobs;
        let mut upcoming = Vec::new();
        for pack in self.left.iter().take(BLOBS_AHEAD).filter_map(|id| blobs.pack_to_fetch(*id)) {
            if upcoming.len() < PROCESSES_MAX && !upcoming.contains(&pack) {
                upcoming.push(pack);
            }
        }
        for &pack in upcoming.iter().filter(|pack| !self.requested.contains(pack)) {
            let source = self.source.clone();
            let path = self.path.clone();
            self.downloads.spawn(async move {
                source.require(&path, source.blobs.data.fetch(pack).await).await;
            });
        }
        self.requested = upcoming;
    }
}

#[async_trait]
impl SourceFile for ResticFile {
    async fn read(&mut self, want: usize) -> io::Result<Bytes> {
        self.read_ahead();
        Ok(self.take(want).await)
    }

    async fn fingerprint(&mut self) -> io::Result<Fingerprint> {
        Ok(self.seen)
    }
}
