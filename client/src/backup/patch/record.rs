//! What the cache knows of one chunk, and how the record of a new chunk follows from those of old ones.

use super::layers::Plan;
use super::matcher::{self, Hashes, Origin};
use crate::backup::encryption::HEAD_BYTES;
use crate::crypto::{BlockKeys, RepoKeys};
use crate::format::NewChunk;
use crate::format::content::{Patched, SOURCES_MAX, SourceChunk};
use crate::format::nodes::encode;
use crate::format::patch::{Extent, append_table, compress_table, decompress_table};
use farshore_core::catalogue::PackKind;
use farshore_core::id::ChunkId;
use farshore_core::limits::CHUNK_BYTES_MAX;
use serde::{Deserialize, Serialize};

/// A whole chunk is not read for less than one part in this many of it.
const USED_SHARE_MIN: u64 = 32;

/// A source, with what the planner needs to know of it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Stored {
    pub chunk: SourceChunk,
    pub weight: u32,
    /// The layer of a patch.
    generation: u32,
}

/// Where the bytes of a patched chunk are.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Layout {
    pub sources: Vec<Stored>,
    extents: Vec<Extent>,
    /// The bytes of its patches since it was last whole.
    pub spent: u64,
}

/// A record states only facts about ids, so it is true in any index, on any machine, at any time.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Record {
    pub id: ChunkId,
    pub len: u32,
    pub hashes: Vec<Hashes>,
    /// `None` if the chunk was stored whole.
    pub layout: Option<Layout>,
}

/// The id, the length, and of a patched chunk the sources, `spent` and the compressed table. The hashes follow.
type Head = (ChunkId, u32, Option<(Vec<Stored>, u64, Vec<u8>)>);

impl Record {
    pub(crate) fn weight(&self) -> u32 {
        matcher::weight(&self.hashes)
    }

    pub(crate) fn patched(&self) -> Option<Patched> {
        let sources = self.layout.as_ref()?.sources.iter().map(|source| source.chunk).collect();
        Some(Patched { id: self.id, len: self.len, sources })
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let layout =
            self.layout.as_ref().map(|own| (own.sources.clone(), own.spent, compress_table(&own.extents)));
        let mut bytes = encode::<Head>(&(self.id, self.len, layout));
        bytes.extend_from_slice(self.hashes.as_flattened());
        bytes
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Record> {
        let ((id, len, layout), hashes) = postcard::take_from_bytes::<Head>(bytes).ok()?;
        let (hashes, []) = hashes.as_chunks() else { return None };
        if len as usize > CHUNK_BYTES_MAX || hashes.len() != len as usize / matcher::BLOCK_BYTES {
            return None;
        }
        let mut record = Record { id, len, hashes: hashes.into(), layout: None };
        if let Some((sources, spent, table)) = layout {
            let lens = Vec::from_iter(sources.iter().map(|source| source.chunk.len));
            let extents = decompress_table(&table, &lens, len)?;
            if sources.len() > SOURCES_MAX || !sources.first()?.chunk.is_patch {
                return None;
            }
            record.layout = Some(Layout { sources, extents, spent });
        }
        Some(record)
    }

    /// Each extent with its source, or `None` for zeros, and with its end in the chunk.
    fn parts(&self) -> Vec<(Option<Stored>, Extent, u32)> {
        let Some(Layout { sources, extents, .. }) = &self.layout else {
            let chunk = SourceChunk { id: self.id, len: self.len, is_patch: false };
            let whole = Stored { chunk, weight: self.weight(), generation: 0 };
            return vec![(Some(whole), Extent { source: 1, offset: 0, len: self.len }, self.len)];
        };
        let place = |end: &mut u32, extent: &Extent| {
            *end += extent.len;
            Some((usize::from(extent.source).checked_sub(1).map(|at| sources[at]), *extent, *end))
        };
        extents.iter().scan(0, place).collect()
    }
}

/// How a chunk can be stored, if its sources still exist.
pub(super) struct Proposal {
    pub record: Record,
    /// The new patch, if it needs one.
    pub patch: Option<NewChunk>,
    /// The bytes that no old chunk has.
    pub changed: u64,
    /// Whether old chunks have at least half of the bytes by which ransomware is noticed.
    pub keeps_start: bool,
}

/// Compares a chunk with the `old` ones that it may share bytes with.
pub(super) fn propose(
    keys: &RepoKeys,
    block_keys: &BlockKeys,
    plan: &Plan,
    chunk: &NewChunk,
    old: &[Record],
) -> Proposal {
    let len = chunk.plain.len() as u32;
    let is_kept = |source: &Stored| !source.chunk.is_patch || plan.keeps(source.generation);
    let (hashes, runs) = match old.first().filter(|old| old.id == chunk.id) {
        Some(same) if same.layout.iter().flat_map(|layout| &layout.sources).all(is_kept) => {
            return Proposal { record: same.clone(), patch: None, changed: 0, keeps_start: true };
        }
        Some(same) => (same.hashes.clone(), vec![(Origin::Old(0, 0), len)]),
        None => {
            let hashes = matcher::hash_blocks(block_keys, &chunk.plain);
            let known = Vec::from_iter(old.iter().map(|old| &old.hashes[..]));
            let runs = if old.is_empty() {
                Vec::new()
            } else {
                matcher::find_runs(block_keys, &chunk.plain, &hashes, &known)
            };
            (hashes, runs)
        }
    };
    let changed =
        runs.iter().filter(|(origin, _)| *origin == Origin::New).map(|(_, len)| u64::from(*len)).sum();
    let mut record = Record { id: chunk.id, len, hashes, layout: None };
    let weight = u64::from(record.weight());
    let mut patch = None;
    if !runs.is_empty() && plan.allows(changed, 0, weight) {
        let mut draft = Draft::of(&runs, old);
        for (source, used) in &mut draft.sources {
            let is_worth_reading =
                source.chunk.is_patch || *used * USED_SHARE_MIN >= u64::from(source.weight);
            if !is_kept(source) || !is_worth_reading {
                *used = 0;
            }
        }
        (record.layout, patch) = draft.finish(keys, plan, &chunk.plain, weight).unzip();
    }
    Proposal { record, patch, changed, keeps_start: keeps_start(&runs) }
}

fn keeps_start(runs: &[(Origin, u32)]) -> bool {
    let head = *HEAD_BYTES.end() as u32;
    let mut left = head;
    let mut old = 0;
    for (origin, len) in runs {
        old += if matches!(origin, Origin::Old(..)) { left.min(*len) } else { 0 };
        left = left.saturating_sub(*len);
    }
    2 * old >= head
}

/// A chunk as ranges of stored chunks.
#[derive(Default)]
struct Draft {
    /// Each with the bytes that are taken from it. The patch gets those of a source that has 0 here.
    sources: Vec<(Stored, u64)>,
    /// `Origin::Old` is a position among the sources.
    runs: Vec<(Origin, u32)>,
    spent: u64,
}

impl Draft {
    /// Follows the runs of old chunks to their sources.
    fn of(runs: &[(Origin, u32)], old: &[Record]) -> Draft {
        let parts = Vec::from_iter(old.iter().map(Record::parts));
        let mut draft = Draft::default();
        for &(origin, len) in runs {
            let Origin::Old(chunk, start) = origin else {
                draft.runs.push((origin, len));
                continue;
            };
            let spent = old[chunk].layout.as_ref().map_or(0, |layout| layout.spent);
            draft.spent += spent * u64::from(len) / u64::from(old[chunk].len);
            let parts = &parts[chunk];
            let mut at = start;
            for (source, extent, end) in &parts[parts.partition_point(|(.., end)| *end <= start)..] {
                let taken = (*end).min(start + len) - at;
                draft.push(*source, extent.offset + extent.len - (end - at), taken);
                at += taken;
                if at == start + len {
                    break;
                }
            }
        }
        draft
    }

    fn push(&mut self, source: Option<Stored>, offset: u32, len: u32) {
        let Some(source) = source else { return self.runs.push((Origin::Zeros, len)) };
        let known = self.sources.iter().position(|(known, _)| known.chunk.id == source.chunk.id);
        let at = known.unwrap_or(self.sources.len());
        self.sources.extend(known.is_none().then_some((source, 0)));
        self.sources[at].1 += u64::from(len);
        self.runs.push((Origin::Old(at, offset), len));
    }

    /// `None` if the chunk is better stored whole.
    fn finish(self, keys: &RepoKeys, plan: &Plan, plain: &[u8], weight: u64) -> Option<(Layout, NewChunk)> {
        let used = Vec::from_iter((0..self.sources.len()).filter(|at| self.sources[*at].1 > 0));
        if used.is_empty() || used.len() >= SOURCES_MAX {
            return None;
        }
        let mut patch = Vec::new();
        let mut extents = Vec::<Extent>::new();
        let mut rest = plain;
        for (origin, len) in self.runs {
            let bytes = rest.split_off(..len as usize).expect("the runs add up to the chunk");
            let (source, offset) = match origin {
                Origin::Zeros => (0, 0),
                Origin::Old(at, offset) if let Ok(number) = used.binary_search(&at) => {
                    (number as u8 + 2, offset)
                }
                _ => {
                    patch.extend_from_slice(bytes);
                    (1, patch.len() as u32 - len)
                }
            };
            match extents.last_mut() {
                Some(last) if last.source == source && (source == 0 || last.offset + last.len == offset) => {
                    last.len += len
                }
                _ => extents.push(Extent { source, offset, len }),
            }
        }
        assert!(rest.is_empty(), "the runs add up to the chunk");
        append_table(&mut patch, &extents);
        let spent = self.spent + patch.len() as u64;
        if !plan.allows(patch.len() as u64, spent, weight) {
            return None;
        }
        let chunk = SourceChunk {
            id: keys.chunk_id(PackKind::Data, &patch),
            len: patch.len() as u32,
            is_patch: true,
        };
        let own = Stored { chunk, weight: chunk.len, generation: plan.generation };
        let sources = [own].into_iter().chain(used.into_iter().map(|at| self.sources[at].0)).collect();
        Some((
            Layout { sources, extents, spent },
            NewChunk { id: chunk.id, kind: PackKind::Data, plain: patch.into() },
        ))
    }
}
