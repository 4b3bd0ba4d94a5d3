//! One backup's use of the indexes in the local cache. A failure is a notice, and costs only space in the stores.

use super::index::{Index, IndexBuilder, ROW_BYTES, SealedRecord};
use super::layers::History;
use crate::backup::parent::ParentChoice;
use crate::backup::{Context, Extras, Options};
use crate::cache::{IndexName, IndexStore};
use crate::crypto::BlockKeys;
use crate::progress::Event;
use farshore_core::catalogue::SnapshotKind;
use farshore_core::host::compute;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};

/// Bytes of an index that are written at a time.
const BATCH_BYTES: usize = 512 << 10;

pub(in crate::backup) struct IndexCache<'a> {
    ctx: &'a Context,
    store: Arc<dyn IndexStore>,
    pub(super) keys: Arc<BlockKeys>,
    host: &'a str,
    /// The job of a stream. Unrelated streams often have one name.
    job: Option<&'a str>,
    /// Whether every chunk is stored whole, and the indexes that exist are replaced.
    pub(super) renews: bool,
    /// When the last full backup began. An older index describes data which that one has replaced.
    full_ms: u64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// `None` until it is needed.
    free_bytes: Option<u64>,
    /// Cleared by a failure, and in a dry run.
    is_writing: bool,
    was_full: bool,
    begun: Vec<IndexName>,
    finished: Vec<IndexName>,
}

/// A new index that is being written.
pub(super) struct Draft {
    name: IndexName,
    builder: IndexBuilder,
}

impl<'a> IndexCache<'a> {
    /// `None` if the repository has no patches, the client has no cache, or this is a first backup of files.
    pub fn new(
        ctx: &'a Context,
        options: &'a Options,
        extras: Extras<'a>,
        parent: &ParentChoice,
    ) -> Option<Self> {
        let renews = extras.force || options.kind == SnapshotKind::Full && extras.disks.is_none();
        if !renews && extras.disks.is_none() && parent.base.is_none() {
            return None;
        }
        // A clock that was ahead must not prevent patches until that time comes.
        let full_ms = if parent.full_ms <= ctx.host.clock.now_ms() { parent.full_ms } else { 0 };
        let store = extras.indexes?.clone();
        let origin = if ctx.source.is_stream() { extras.origin } else { None };
        let job = origin.and_then(|origin| origin.job.as_ref()).map(|(id, _)| id.as_str());
        let state = Mutex::new(State { is_writing: !options.dry_run, ..State::default() });
        let keys = Arc::new(BlockKeys::of(&ctx.keys));
        Some(IndexCache { ctx, store, keys, host: &options.host_name, job, renews, full_ms, state })
    }

    pub(super) fn name_of(&self, path: Vec<u8>) -> IndexName {
        self.ctx.keys.group(self.host, &Vec::from_iter(self.job.map(Vec::from).into_iter().chain([path])))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("lock poisoned")
    }

    /// Returns the old index, if it is usable, and its length in any case.
    pub(super) async fn open(&self, name: IndexName) -> (Option<Index>, u64) {
        let store = self.store.clone();
        let keys = self.keys.clone();
        let open =
            move || store.open(&name).map_or((None, 0), |(file, len)| (Index::open(&keys, file, len), len));
        let (index, len) = compute(&*self.ctx.host.compute, open).await;
        (index.filter(|index| !self.renews && index.history.written_ms >= self.full_ms), len)
    }

    /// The new index may use the space of the old one, which has `old_bytes`.
    pub(super) async fn begin(&self, name: IndexName, old_bytes: u64) -> Draft {
        let known = self.state().free_bytes;
        let begin = move |store: &dyn IndexStore| {
            store.discard(&name);
            known.map_or_else(|| store.free_bytes(), Ok)
        };
        if let Some(free_bytes) = self.write(begin).await {
            let mut state = self.state();
            state.free_bytes = Some(free_bytes + old_bytes);
            state.begun.push(name);
        }
        Draft { name, builder: IndexBuilder::default() }
    }

    pub(super) async fn push(&self, draft: &mut Draft, record: SealedRecord) {
        if !self.reserve((record.bytes.len() + ROW_BYTES) as u64) {
            return;
        }
        draft.builder.push(record);
        if draft.builder.waiting.len() >= BATCH_BYTES {
            let name = draft.name;
            let bytes = std::mem::take(&mut draft.builder.waiting);
            self.write(move |store| store.append(&name, &bytes)).await;
        }
    }

    fn reserve(&self, bytes: u64) -> bool {
        let mut state = self.state();
        let Some(free_bytes) = state.free_bytes else { return false };
        state.free_bytes = Some(free_bytes.saturating_sub(bytes));
        if free_bytes < bytes && !std::mem::replace(&mut state.was_full, true) {
            self.notice("the cache is full; give it more space with --cache-size");
        }
        free_bytes >= bytes
    }

    pub(super) async fn finish(&self, Draft { name, builder }: Draft, mut history: History) {
        let keys = self.keys.clone();
        history.written_ms = self.ctx.host.clock.now_ms();
        if self.write(move |store| store.append(&name, &builder.finish(&keys, &history))).await.is_some() {
            self.state().finished.push(name);
        }
    }

    /// Call it once the snapshot is committed. Until then the old indexes stay, so a backup that is run again
    /// finds the patches that it has uploaded.
    pub(crate) async fn publish(&self) {
        let names = std::mem::take(&mut self.state().finished);
        if !names.is_empty() {
            self.state().is_writing = true;
            self.write(move |store| store.publish(&names)).await;
        }
    }

    async fn write<T: Send + 'static>(
        &self,
        write: impl FnOnce(&dyn IndexStore) -> io::Result<T> + Send + 'static,
    ) -> Option<T> {
        if !self.state().is_writing {
            return None;
        }
        let store = self.store.clone();
        let written = compute(&*self.ctx.host.compute, move || write(&*store)).await;
        if let Err(error) = &written {
            self.state().is_writing = false;
            self.notice(&format!("the cache cannot be written: {error}; give --cache-dir or --no-cache"));
        }
        written.ok()
    }

    fn notice(&self, cause: &str) {
        let text =
            &format!("the next backup may store more of large files than has changed, because {cause}");
        self.ctx.progress.event(Event::Notice { text });
    }
}

impl Drop for IndexCache<'_> {
    fn drop(&mut self) {
        self.state().begun.iter().for_each(|name| self.store.discard(name));
    }
}
