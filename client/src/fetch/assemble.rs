//! Reads data chunks of which some are patched. Their sources join the plan, and each chunk is put together once
//! its last source has arrived. So to its reader it is a chunk like any other.

use super::fallback::Fallback;
use super::{ChunkReader, FetchPlan, Fetched, Reading, Turn};
use crate::budget::Budget;
use crate::error::{Error, Result};
use crate::format::ContentIter;
use crate::format::content::Patched;
use bytes::Bytes;
use farshore_core::catalogue::PackKind;
use farshore_core::id::ChunkId;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};

/// The patched ones among some chunks of files.
#[derive(Clone, Default, Debug)]
pub(crate) struct Patches(BTreeMap<ChunkId, Patched>);

impl Patches {
    /// Notes the chunk that a list has returned last.
    pub(crate) fn note(&mut self, chunks: &ContentIter) {
        self.0.extend(chunks.patched().map(|patched| (patched.id, patched.clone())));
    }

    pub(crate) fn append(&mut self, other: &mut Patches) {
        self.0.append(&mut other.0);
    }
}

/// The reads for some chunks of files.
#[derive(Clone)]
pub(crate) struct DataPlan {
    /// A chunk counts as missing if one of its sources is.
    pub fetch: FetchPlan,
    patched: BTreeMap<ChunkId, Patched>,
    /// The wanted chunks that are stored whole, if any is not.
    whole: BTreeSet<ChunkId>,
}

impl ChunkReader {
    /// Like [`Self::plan`], for the chunks of files.
    pub(crate) async fn plan_data(&self, ids: &[ChunkId], patches: &Patches) -> Result<DataPlan> {
        if patches.0.is_empty() {
            return Ok(DataPlan {
                fetch: self.plan(ids).await?,
                patched: BTreeMap::new(),
                whole: BTreeSet::new(),
            });
        }
        let mut patched = BTreeMap::from_iter(ids.iter().filter_map(|id| patches.0.get_key_value(id)));
        let sources =
            BTreeSet::from_iter(patched.values().flat_map(|one| &one.sources).map(|source| source.id));
        patched.retain(|id, _| !sources.contains(id));
        // Packs are read in order of first use. The small patches wait for the large bases, and not the reverse.
        let mut first = Vec::new();
        let mut rest = Vec::new();
        for id in ids {
            let Some(one) = patched.get(id) else {
                rest.push(*id);
                continue;
            };
            one.sources
                .iter()
                .for_each(|source| if source.is_patch { &mut first } else { &mut rest }.push(source.id));
        }
        let mut fetch = self.plan(&[first, rest].concat()).await?;
        let whole = BTreeSet::from_iter(ids.iter().copied().filter(|id| !patched.contains_key(id)));
        let missing = BTreeSet::from_iter(std::mem::take(&mut fetch.missing));
        let patched = BTreeMap::from_iter(patched.into_values().map(|one| (one.id, one.clone())));
        let lost =
            patched.values().filter(|one| one.sources.iter().any(|source| missing.contains(&source.id)));
        fetch.missing = missing.intersection(&whole).copied().chain(lost.map(|one| one.id)).collect();
        Ok(DataPlan { fetch, patched, whole })
    }

    /// Like [`Self::start`], or like [`Self::start_after`] if there is an `earlier` fetch. A chunk that is missing
    /// or damaged is tried in its other forms, and is reported in any case.
    pub(crate) fn start_data(self: &Arc<Self>, plan: DataPlan, earlier: Option<Turn>) -> Reading {
        let DataPlan { fetch, patched, whole } = plan;
        let layouts = Vec::from_iter(patched.values().cloned());
        let fallback = Fallback::new(self.clone(), patched, &fetch.missing);
        let mut reading = match earlier {
            Some(earlier) => self.start_after(PackKind::Data, fetch, earlier),
            None => self.start(PackKind::Data, fetch),
        };
        *reading.assembler = (!layouts.is_empty()).then(|| Assembler::new(self.clone(), layouts, whole));
        *reading.fallback = Some(fallback);
        reading
    }

    /// Like [`Self::read`], for the chunks of files.
    pub(crate) async fn read_data(
        self: &Arc<Self>,
        ids: &[ChunkId],
        patches: &Patches,
    ) -> Result<Vec<Fetched>> {
        let plan = self.plan_data(ids, patches).await?;
        let mut all = Vec::new();
        let mut reading = self.start_data(plan, None);
        while let Some(mut fetched) = reading.next().await {
            all.append(&mut fetched);
        }
        Ok(all)
    }
}

/// A patched chunk, and its sources as far as they have arrived.
struct Waiting {
    chunk: Patched,
    sources: Vec<Option<Result<Bytes, Arc<Error>>>>,
}

pub(super) struct Assembler {
    reader: Arc<ChunkReader>,
    whole: BTreeSet<ChunkId>,
    waiting: Vec<Option<Waiting>>,
    /// For each source, the waiting chunks and its position among their sources.
    users: BTreeMap<ChunkId, Vec<(usize, usize)>>,
    ready: VecDeque<Waiting>,
    jobs: FuturesUnordered<oneshot::Receiver<Fetched>>,
}

impl Assembler {
    fn new(reader: Arc<ChunkReader>, patched: Vec<Patched>, whole: BTreeSet<ChunkId>) -> Self {
        let mut users = BTreeMap::<_, Vec<_>>::new();
        for (user, chunk) in patched.iter().enumerate() {
            for (at, source) in chunk.sources.iter().enumerate() {
                users.entry(source.id).or_default().push((user, at));
            }
        }
        let wait = |chunk: Patched| Some(Waiting { sources: vec![None; chunk.sources.len()], chunk });
        let waiting = patched.into_iter().map(wait).collect();
        Assembler { reader, whole, waiting, users, ready: VecDeque::new(), jobs: FuturesUnordered::new() }
    }

    /// The next wanted chunks. Cancel-safe.
    pub async fn next(&mut self, stored: &mut mpsc::Receiver<Vec<Fetched>>) -> Option<Vec<Fetched>> {
        loop {
            while self.jobs.len() < Budget::of(self.reader.processors()).jobs()
                && let Some(ready) = self.ready.pop_front()
            {
                self.start(ready);
            }
            tokio::select! {
                biased;
                Some(done) = self.jobs.next() => {
                    return Some(vec![done.expect("a compute job sends its value unless it panicked")]);
                }
                Some(mut fetched) = stored.recv(), if self.ready.is_empty() => {
                    fetched.iter().for_each(|source| self.take(source));
                    fetched.retain(|(id, _)| self.whole.contains(id));
                    if !fetched.is_empty() {
                        return Some(fetched);
                    }
                }
                else => return None,
            }
        }
    }

    fn take(&mut self, (id, bytes): &Fetched) {
        for (user, at) in self.users.remove(id).unwrap_or_default() {
            let waiting = &mut self.waiting[user];
            waiting.iter_mut().for_each(|waiting| waiting.sources[at] = Some(bytes.clone()));
            self.ready.extend(waiting.take_if(|waiting| waiting.sources.iter().all(Option::is_some)));
        }
    }

    fn start(&self, Waiting { chunk, sources }: Waiting) {
        let keys = self.reader.keys().clone();
        let (send, done) = oneshot::channel();
        self.reader.processors().submit(Box::new(move || {
            let sources: Result<Vec<Bytes>, _> = sources.into_iter().flatten().collect();
            let _ = send.send((chunk.id, sources.and_then(|all| Ok(chunk.assemble(&keys, &all)?))));
        }));
        self.jobs.push(done);
    }
}
