//! Read-only queries at one applied index. Listings are paged, so memory stays bounded for any
//! catalogue size.

use super::error::CatalogueError;
use super::grants;
use super::live::LiveSet;
use super::migrate::decode;
use super::migrate::decode_key;
use super::read::{Payload, Read, Stored, audit_head, clock_of};
use super::tables::*;
use crate::kv::record::{FrozenRecords, Row};
use farshore_core::catalogue::{
    Actor, AuditHead, ChunkRecord, Command, Condemned, ExportRecord, Grants, JobRecord, Migration,
    PackRecord, QuotaUse, Reach, Refusal, RepoRecord, RepoSettings, Right, SessionRecord, SnapshotMarks,
    SnapshotRecord, Subject, Upkeep, Verification, VerifiedStripe,
};
use farshore_core::host::kv::Table;
use farshore_core::id::{
    ChunkId, ClusterId, NodeId, Ordinal, PackId, PackNo, RepoId, SessionId, ShardId, SnapshotId, StripeId,
};
use farshore_core::limits::{
    EXPORT_ROWS_MAX, MIGRATIONS_MAX, NODES_MAX, PAGE_BYTES_MAX, PAGE_ROWS_MAX, STRIPE_SHARDS_MAX,
    VERIFICATIONS_MAX,
};
use farshore_core::policy::Policy;
use farshore_core::topology::{Intent, Name, NodeRecord};
use std::collections::BTreeMap;

/// An immutable view of the catalogue at one applied index. Cheap to create.
#[derive(Clone)]
pub struct View {
    pub(super) records: FrozenRecords,
    pub(super) generation: Generation,
    pub(super) head: Head,
    pub(super) state: State,
}

/// One page of a listing.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Page<T, K> {
    /// In key order.
    pub rows: Vec<T>,
    /// Where the next page begins; `None` at the end.
    pub next: Option<K>,
}

/// Exact row counts.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Counts {
    /// Nodes, in any state.
    pub nodes: u64,
    /// Repositories.
    pub repos: u64,
    /// Open sessions.
    pub sessions: u64,
    /// Packs.
    pub packs: u64,
    /// Bytes of all packs before coding.
    pub pack_bytes: u64,
    /// Distinct chunks.
    pub chunks: u64,
    /// Snapshots, excluding the trash.
    pub snapshots: u64,
    /// Snapshots in the trash.
    pub trash: u64,
    /// Packs condemned and not dropped yet.
    pub condemned_packs: u64,
    /// Packs listed as degraded. A lost node's packs are added as the repair planner scans them.
    pub under_target: u64,
    /// Copies still to be swept.
    pub condemned: u64,
}

impl View {
    pub(crate) fn new(records: FrozenRecords, generation: Generation, head: Head, state: State) -> Self {
        View { records, generation, head, state }
    }

    /// Log index of the last entry that is in this view; 0 before the first.
    pub fn applied(&self) -> u64 {
        self.head.applied
    }
    /// The state hash, equal on all replicas at the same applied index.
    pub fn state_hash(&self) -> StateHash {
        self.head.hash
    }
    /// The cluster's id, once it is bootstrapped.
    pub fn cluster(&self) -> Option<ClusterId> {
        self.state.cluster
    }
    /// Feature level that the cluster uses.
    pub fn level(&self) -> u32 {
        self.state.level
    }
    /// Catalogue time in Unix milliseconds.
    pub fn time_ms(&self) -> u64 {
        self.state.time_ms
    }
    /// The time by which locks, the trash and retention expire: catalogue time without its
    /// unconfirmed jumps. It never runs backwards.
    pub fn witnessed_ms(&self) -> Result<u64, CatalogueError> {
        Ok(self.time_ms().saturating_sub(self.unconfirmed_ms()?))
    }
    /// The sum of the clock's unconfirmed jumps, in milliseconds.
    pub(crate) fn unconfirmed_ms(&self) -> Result<u64, CatalogueError> {
        Ok(clock_of(self, &self.state)?.unconfirmed_ms())
    }
    /// The catalogue time at which `era` began, if it is recorded.
    pub(crate) fn recovered_ms(&self, era: u32) -> Result<Option<u64>, CatalogueError> {
        Ok(clock_of(self, &self.state)?.recovered.filter(|(known, _)| *known == era).map(|(_, at_ms)| at_ms))
    }
    /// Milliseconds of its grace period that each unreachable node has used.
    pub(crate) fn grace_used_ms(&self) -> Result<BTreeMap<NodeId, u64>, CatalogueError> {
        Ok(self.get::<Graces>(&IntentKey)?.unwrap_or_default())
    }
    /// Exact row counts.
    pub fn counts(&self) -> Counts {
        let rows = |table| self.state.rows_of(table);
        Counts {
            nodes: rows(Nodes::TABLE),
            repos: rows(Repos::TABLE),
            sessions: rows(Sessions::TABLE),
            packs: rows(Packs::TABLE),
            pack_bytes: self.state.pack_bytes,
            chunks: rows(Chunks::TABLE),
            snapshots: rows(Snapshots::TABLE),
            trash: rows(Trash::TABLE),
            condemned_packs: rows(CondemnedPacks::TABLE),
            under_target: rows(UnderTargets::TABLE),
            condemned: rows(Condemneds::TABLE),
        }
    }
    /// Reads the Raft metadata stored under `key`.
    pub fn note(&self, key: NoteKey) -> Result<Option<Vec<u8>>, CatalogueError> {
        self.get::<Notes>(&key)
    }

    /// Every node, by id.
    pub fn nodes(&self) -> Result<Vec<NodeRecord>, CatalogueError> {
        Ok(values(self.scan::<Nodes>(&Span::all(), NODES_MAX)?))
    }
    /// One node.
    pub fn node(&self, id: NodeId) -> Result<Option<NodeRecord>, CatalogueError> {
        self.get::<Nodes>(&id)
    }

    /// The topology that operators have requested.
    pub fn intent(&self) -> Result<Intent, CatalogueError> {
        Ok(self.get::<Intents>(&IntentKey)?.unwrap_or_default())
    }
    /// Region migrations in progress, ordered by source region.
    pub fn migrations(&self) -> Result<Vec<Migration>, CatalogueError> {
        Ok(values(self.scan::<Migrations>(&Span::all(), MIGRATIONS_MAX)?))
    }
    /// Maintenance settings and traffic limits.
    pub fn upkeep(&self) -> Result<Upkeep, CatalogueError> {
        Ok(self.get::<Upkeeps>(&IntentKey)?.unwrap_or_default())
    }
    /// Subjects with moved stripes that await verification, ascending.
    pub fn moved_subjects(&self) -> Result<Vec<Subject>, CatalogueError> {
        let mut subjects = Vec::new();
        let mut span = Span::all();
        while let Some(((subject, _), ())) = self.scan::<Moveds>(&span, 1)?.pop() {
            subjects.push(subject);
            span = Span::all().beyond(&(subject, PackNo(u64::MAX)));
        }
        Ok(subjects)
    }
    /// A subject's moved packs that await verification, starting after `after`.
    pub fn moved(
        &self,
        subject: Subject,
        after: Option<PackNo>,
        limit: usize,
    ) -> Result<Vec<PackNo>, CatalogueError> {
        let span = Span::within(&subject);
        let span = after.map_or(span.clone(), |after| span.beyond(&(subject, after)));
        Ok(self.scan::<Moveds>(&span, limit)?.into_iter().map(|((_, pack), ())| pack).collect())
    }
    /// Verification records, by number.
    pub fn verifications(&self) -> Result<Vec<(u64, Verification)>, CatalogueError> {
        let rows = self.scan::<Verifications>(&Span::all(), VERIFICATIONS_MAX + 1)?;
        Ok(rows.into_iter().map(|(key, row)| (key.0, row)).collect())
    }
    /// Stripes of one verification record, starting after `after`.
    pub fn verified_stripes(
        &self,
        number: u64,
        after: Option<PackNo>,
        limit: usize,
    ) -> Result<Vec<(PackNo, VerifiedStripe)>, CatalogueError> {
        let key = VerificationKey(number);
        let span = Span::within(&key);
        let span = after.map_or(span.clone(), |after| span.beyond(&(key, after)));
        Ok(self
            .scan::<VerifiedStripes>(&span, limit)?
            .into_iter()
            .map(|((_, pack), row)| (pack, row))
            .collect())
    }
    /// The incarnation of each node's data directory.
    pub(crate) fn incarnations(&self) -> Result<BTreeMap<NodeId, u64>, CatalogueError> {
        Ok(self.scan::<Incarnations>(&Span::all(), NODES_MAX)?.into_iter().collect())
    }
    /// Highest feature level that each node supports.
    pub(crate) fn node_levels(&self) -> Result<BTreeMap<NodeId, u32>, CatalogueError> {
        Ok(self.scan::<NodeLevels>(&Span::all(), NODES_MAX)?.into_iter().collect())
    }

    /// Repositories after `after`, by id.
    pub fn repos(
        &self,
        after: Option<RepoId>,
        limit: usize,
    ) -> Result<Page<RepoRecord, RepoId>, CatalogueError> {
        let rows = self.page::<Repos>(Span::after(after.as_ref()), limit)?;
        Ok(paged(rows, limit, |repo| repo.id))
    }
    /// The durability policy of every repository.
    pub fn policies(&self) -> Result<BTreeMap<RepoId, Policy>, CatalogueError> {
        let mut policies = BTreeMap::new();
        let mut after = None;
        loop {
            let page = self.repos(after, PAGE_ROWS_MAX)?;
            policies.extend(page.rows.into_iter().map(|repo| (repo.id, repo.policy)));
            after = page.next;
            if after.is_none() {
                return Ok(policies);
            }
        }
    }
    /// The distinct durability policies in use.
    pub fn distinct_policies(&self) -> Result<Vec<Policy>, CatalogueError> {
        let mut policies: Vec<Policy> = self.policies()?.into_values().collect();
        policies.sort_unstable();
        policies.dedup();
        Ok(policies)
    }
    /// One repository.
    pub fn repo(&self, id: RepoId) -> Result<Option<RepoRecord>, CatalogueError> {
        self.get::<Repos>(&id)
    }
    /// One repository by its name.
    pub fn repo_by_name(&self, name: &str) -> Result<Option<RepoRecord>, CatalogueError> {
        match self.get::<RepoNames>(&NameKey(name.into()))? {
            Some(id) => self.repo(id),
            None => Ok(None),
        }
    }

    /// Open sessions after `after`, by id.
    pub fn sessions(
        &self,
        after: Option<SessionId>,
        limit: usize,
    ) -> Result<Page<SessionRecord, SessionId>, CatalogueError> {
        let rows = self.page::<Sessions>(Span::after(after.as_ref()), limit)?;
        Ok(paged(rows, limit, |session| session.id))
    }
    /// One session, if it is open.
    pub(crate) fn session(&self, id: SessionId) -> Result<Option<SessionRecord>, CatalogueError> {
        self.get::<Sessions>(&id)
    }

    /// Looks up the first location of chunks. Returns one result per id, in order.
    pub(crate) fn lookup(
        &self,
        repo: RepoId,
        ids: &[ChunkId],
    ) -> Result<Vec<Option<ChunkRecord>>, CatalogueError> {
        let mut found = vec![None; ids.len()];
        for index in super::read::key_order(ids.iter()) {
            found[index] = self.get::<Chunks>(&(repo, ids[index]))?;
        }
        Ok(found)
    }

    /// One pack.
    pub fn pack(&self, no: PackNo) -> Result<Option<PackRecord>, CatalogueError> {
        self.get::<Packs>(&no)
    }
    /// Finds a pack by its content id.
    pub(crate) fn pack_by_id(&self, repo: RepoId, id: PackId) -> Result<Option<PackRecord>, CatalogueError> {
        self.pack_at(self.get::<PackIds>(&(repo, id))?)
    }
    /// Finds the pack that a stripe encodes.
    pub(crate) fn pack_of_stripe(&self, stripe: StripeId) -> Result<Option<PackRecord>, CatalogueError> {
        self.pack_at(self.get::<Stripes>(&stripe)?)
    }
    /// Whether a stripe holds a pack.
    pub(crate) fn has_pack_in(&self, stripe: StripeId) -> Result<bool, CatalogueError> {
        Ok(self.get::<Stripes>(&stripe)?.is_some())
    }
    /// Packs whose stripe id lies in `first..=last`.
    pub(crate) fn packs_of_stripes(
        &self,
        first: StripeId,
        last: StripeId,
        limit: usize,
    ) -> Result<Vec<PackNo>, CatalogueError> {
        Ok(values(self.scan::<Stripes>(&Span::from(&first).up_to(&last), limit)?))
    }
    /// A repository's packs whose content id lies in `first..=last`.
    pub(crate) fn packs_by_ids(
        &self,
        repo: RepoId,
        first: PackId,
        last: PackId,
        limit: usize,
    ) -> Result<Vec<PackNo>, CatalogueError> {
        Ok(values(self.scan::<PackIds>(&Span::from(&(repo, first)).up_to(&(repo, last)), limit)?))
    }
    /// Whether each table that should have rows has some. The engine takes a deleted table for an empty one.
    pub(crate) fn has_all_tables(&self) -> Result<bool, CatalogueError> {
        let mut filled = TABLES.into_iter().filter(|table| self.state.rows_of(*table) > 0);
        filled.try_fold(true, |all, table| Ok(all && !self.raw_scan(table, &Span::all(), 1)?.is_empty()))
    }
    /// Whether a pack is condemned.
    pub fn is_condemned_pack(&self, repo: RepoId, no: PackNo) -> Result<bool, CatalogueError> {
        self.has::<CondemnedPacks>(&(repo, no))
    }
    /// Packs of every repository from number `from` on.
    pub fn all_packs(&self, from: PackNo, limit: usize) -> Result<Page<PackRecord, PackNo>, CatalogueError> {
        let rows = self.page::<Packs>(Span::from(&from), limit)?;
        Ok(paged(rows, limit, |pack| PackNo(pack.no.0 + 1)))
    }
    /// Packs of one repository from number `from` on.
    pub fn packs(
        &self,
        repo: RepoId,
        from: PackNo,
        limit: usize,
    ) -> Result<Page<PackRecord, PackNo>, CatalogueError> {
        let limit = limit.clamp(1, PAGE_ROWS_MAX);
        let span = Span::within(&repo).starting(&(repo, self.ordinal_from(repo, from)?));
        let found = self.scan::<OrdinalPacks>(&span, limit)?;
        let mut rows = Vec::with_capacity(found.len());
        for (_, no) in found {
            rows.extend(self.pack(no)?);
        }
        let next = rows.last().filter(|_| rows.len() >= limit).map(|pack| PackNo(pack.no.0 + 1));
        Ok(Page { rows, next })
    }
    /// Skips packs from `from` on that hold no `live` chunk, without reading them. `None` if none is left.
    pub(crate) fn skip_unneeded(
        &self,
        repo: RepoId,
        live: &LiveSet,
        from: PackNo,
    ) -> Result<Option<PackNo>, CatalogueError> {
        let ordinal = live.from_on(self.ordinal_from(repo, from)?, 1).pop();
        let in_place = ordinal.map(|ordinal| self.pack_before(repo, ordinal)).transpose()?;
        let in_place = in_place.map(|no| no.map_or(from, |no| no.max(from)));
        // Only the packs in this table hold other ordinals than those of their own range.
        let mut next = from;
        while in_place.is_none_or(|no| next < no)
            && let rows @ [.., (last, _)] = &self.scan::<PackOrdinals>(&Span::from(&next), PAGE_ROWS_MAX)?[..]
        {
            if let Some((moved, _)) = rows.iter().find(|(_, ordinals)| live.needs_any(ordinals)) {
                return Ok(Some(in_place.map_or(*moved, |no| no.min(*moved))));
            }
            next = PackNo(last.0 + 1);
        }
        Ok(in_place)
    }
    /// The last pack of a repository whose range begins at or before this ordinal.
    fn pack_before(&self, repo: RepoId, ordinal: Ordinal) -> Result<Option<PackNo>, CatalogueError> {
        let key = |ordinal| stored_key(self.generation, &key_bytes(&(repo, Ordinal(ordinal))));
        let row = self.records.last(OrdinalPacks::TABLE, &key(0), &key(ordinal.0.saturating_add(1)))?;
        row.map(|row| decode::<OrdinalPacks>(row.version, &row.payload)).transpose()
    }
    /// The ordinal that separates a repository's packs numbered below `from` from the rest. Pack
    /// numbers and ordinals ascend together, so binary search finds it even if pack `from` was
    /// dropped or belongs to another repository.
    fn ordinal_from(&self, repo: RepoId, from: PackNo) -> Result<Ordinal, CatalogueError> {
        if let Some(pack) = self.pack(from)?.filter(|pack| pack.repo == repo) {
            return Ok(pack.first_ordinal);
        }
        let mut low = 0;
        let mut high = self.next_ordinal(repo)?.0;
        while low < high {
            let middle = low + (high - low) / 2;
            let span = Span::within(&repo).starting(&(repo, Ordinal(middle)));
            match self.scan::<OrdinalPacks>(&span, 1)?.pop() {
                Some(((_, first), no)) if no < from => low = first.0 + 1,
                _ => high = middle,
            }
        }
        Ok(Ordinal(low))
    }

    /// Snapshots of a repository after `after`, by id; their live sets only if asked for.
    pub fn snapshots(
        &self,
        repo: RepoId,
        after: Option<SnapshotId>,
        limit: usize,
        with_live: bool,
    ) -> Result<Page<SnapshotRecord, SnapshotId>, CatalogueError> {
        let mut page = self.records::<Snapshots>(repo, after, limit, with_live)?;
        self.settle(&mut page.rows).map(|()| page)
    }
    /// One snapshot without its live set.
    pub(crate) fn snapshot_row(
        &self,
        repo: RepoId,
        id: SnapshotId,
    ) -> Result<Option<SnapshotRecord>, CatalogueError> {
        self.get::<Snapshots>(&(repo, id))
    }
    /// One snapshot with its live set.
    pub(crate) fn snapshot(
        &self,
        repo: RepoId,
        id: SnapshotId,
    ) -> Result<Option<SnapshotRecord>, CatalogueError> {
        let Some(row) = self.get::<Snapshots>(&(repo, id))? else { return Ok(None) };
        Ok(Some(SnapshotRecord { live: self.live(&(repo, id))?, ..row }))
    }
    /// Snapshots in the trash after `after`, by id, without their live sets.
    pub fn trash(
        &self,
        repo: RepoId,
        after: Option<SnapshotId>,
        limit: usize,
    ) -> Result<Page<SnapshotRecord, SnapshotId>, CatalogueError> {
        let mut page = self.records::<Trash>(repo, after, limit, false)?;
        self.settle(&mut page.rows).map(|()| page)
    }
    /// A page of snapshots or of the trash, bounded in rows and in bytes.
    fn records<R: Rows<Key = (RepoId, SnapshotId), Value = SnapshotRecord>>(
        &self,
        repo: RepoId,
        after: Option<SnapshotId>,
        limit: usize,
        with_live: bool,
    ) -> Result<Page<SnapshotRecord, SnapshotId>, CatalogueError> {
        let mut span = Span::within(&repo);
        if let Some(after) = after {
            span = span.beyond(&(repo, after));
        }
        let limit = limit.clamp(1, PAGE_ROWS_MAX);
        let mut page = Page { rows: Vec::new(), next: None };
        let mut bytes = 0;
        while page.rows.len() < limit {
            let Some((key, mut row)) = self.scan::<R>(&span, 1)?.pop() else { return Ok(page) };
            if with_live {
                row.live = self.live(&key)?;
            }
            bytes += row.sealed.len() + row.live.len();
            if bytes > PAGE_BYTES_MAX && !page.rows.is_empty() {
                break;
            }
            span = span.beyond(&key);
            page.rows.push(row);
        }
        page.next = page.rows.last().map(|row| row.id);
        Ok(page)
    }
    /// A snapshot's lock and timestamps.
    pub fn marks(&self, repo: RepoId, id: SnapshotId) -> Result<SnapshotMarks, CatalogueError> {
        Ok(self.get::<Marks>(&(repo, id))?.unwrap_or_default())
    }
    /// A repository's settings.
    pub fn settings(&self, repo: RepoId) -> Result<RepoSettings, CatalogueError> {
        Ok(self.get::<Settings>(&repo)?.unwrap_or_default())
    }
    /// A repository's quota and usage, if it has a quota or is a machine's.
    pub(crate) fn quota(&self, repo: RepoId) -> Result<Option<QuotaUse>, CatalogueError> {
        self.get::<Quotas>(&repo)
    }
    fn live(&self, key: &(RepoId, SnapshotId)) -> Result<Vec<u8>, CatalogueError> {
        self.get::<LiveSets>(key)?.ok_or(CatalogueError::Torn("a snapshot lacks its live set"))
    }

    /// Packs listed as degraded, starting at `from`.
    pub fn under_target(&self, from: PackNo, limit: usize) -> Result<Page<PackNo, PackNo>, CatalogueError> {
        let rows = self.scan::<UnderTargets>(&Span::from(&from), limit)?;
        let rows = rows.into_iter().map(|(no, _)| no).collect();
        Ok(paged(rows, limit, |no| PackNo(no.0 + 1)))
    }
    /// Whether a pack is listed as degraded.
    pub fn is_under_target(&self, no: PackNo) -> Result<bool, CatalogueError> {
        self.has::<UnderTargets>(&no)
    }
    /// Packs with a shard on `node`, starting at `from`, each with a bitmask of the shard indices
    /// held.
    pub(crate) fn packs_held_by(
        &self,
        node: NodeId,
        from: PackNo,
        limit: usize,
    ) -> Result<Page<(PackNo, u32), PackNo>, CatalogueError> {
        let rows = self.scan::<Holders>(&Span::within(&node).starting(&(node, from)), limit)?;
        let rows = rows.into_iter().map(|((_, no), held)| (no, held)).collect();
        Ok(paged(rows, limit, |(no, _)| PackNo(no.0 + 1)))
    }
    /// Copies that a node should delete, after `after`.
    pub fn condemned(
        &self,
        node: NodeId,
        after: Option<ShardId>,
        limit: usize,
    ) -> Result<Page<Condemned, ShardId>, CatalogueError> {
        let mut span = Span::within(&node);
        if let Some(after) = after {
            span = span.beyond(&(node, after));
        }
        let rows = self.scan::<Condemneds>(&span, limit)?;
        let rows = rows.into_iter().map(|((node, shard), ())| Condemned { node, shard }).collect();
        Ok(paged(rows, limit, |copy| copy.shard))
    }
    /// Copies of one stripe's shards that a node should delete.
    pub(crate) fn condemned_of_stripe(
        &self,
        node: NodeId,
        stripe: StripeId,
    ) -> Result<Vec<Condemned>, CatalogueError> {
        let rows = self.scan::<Condemneds>(&Span::within(&(node, stripe)), STRIPE_SHARDS_MAX)?;
        Ok(rows.into_iter().map(|((node, shard), ())| Condemned { node, shard }).collect())
    }
    /// Whether this copy is to be deleted.
    pub fn is_condemned(&self, copy: Condemned) -> Result<bool, CatalogueError> {
        self.has::<Condemneds>(&(copy.node, copy.shard))
    }

    /// A repository's next ordinal. All lower ordinals have been allocated.
    pub fn next_ordinal(&self, repo: RepoId) -> Result<Ordinal, CatalogueError> {
        Ok(self.get::<NextOrdinals>(&repo)?.unwrap_or_default())
    }

    /// Exports of the catalogue that are kept, the newest last.
    pub fn exports(&self) -> Result<Vec<ExportRecord>, CatalogueError> {
        Ok(values(self.scan::<Exports>(&Span::all(), EXPORT_ROWS_MAX)?))
    }

    /// Undecoded audit records starting at `from`: a version byte, then postcard. The verifier
    /// decodes them, so it can name a corrupt record instead of failing with a catalogue error.
    pub fn audit(&self, from: u64, limit: usize) -> Result<Vec<(u64, Vec<u8>)>, CatalogueError> {
        let rows = self.raw_scan(Audits::TABLE, &Span::from(&AuditKey(from)), limit.min(PAGE_ROWS_MAX))?;
        let row = |row: Row| {
            let AuditKey(seq) = decode_key::<Audits>(&row.key)?;
            Ok((seq, [&[row.version], row.payload.as_slice()].concat()))
        };
        rows.into_iter().map(row).collect()
    }
    /// The head of the audit chain.
    pub fn audit_head(&self) -> Result<AuditHead, CatalogueError> {
        audit_head(self, &self.state)
    }

    /// Every client with a grant, by name. If there is none, every client is an administrator.
    pub(crate) fn clients(&self) -> Result<Vec<(Name, Grants)>, CatalogueError> {
        let rows = self.scan_all::<Clients>(Span::all())?;
        let named = |(key, grants): (NameKey, Grants)| Some((key.0.parse().ok()?, grants));
        Ok(rows.into_iter().filter_map(named).collect())
    }
    /// Whether any client has a grant.
    pub(crate) fn has_grants(&self) -> bool {
        self.state.rows_of(Clients::TABLE) > 0
    }
    /// The version and the entries of the list of members.
    pub(crate) fn members(&self) -> Result<(u64, BTreeMap<String, String>), CatalogueError> {
        let version = self.get::<MemberHeads>(&IntentKey)?.unwrap_or_default().version;
        let rows = self.scan_all::<Members>(Span::all())?;
        Ok((version, rows.into_iter().map(|(key, value)| (key.0, value)).collect()))
    }
    /// Every job, by repository and name.
    pub(crate) fn jobs(&self) -> Result<Vec<(RepoId, JobRecord)>, CatalogueError> {
        Ok(self.scan_all::<Jobs>(Span::all())?.into_iter().map(|(key, job)| (key.repo, job)).collect())
    }
    /// Returns the refusal if the client lacks the right.
    pub(crate) fn lacks(
        &self,
        client: &Name,
        right: Right,
        reach: Reach,
    ) -> Result<Option<Refusal>, CatalogueError> {
        grants::lacks(self, &self.state, client, (right, reach))
    }
    /// Returns the refusal if this view does not authorise the actor to run the command.
    pub(crate) fn refuses(
        &self,
        actor: &Actor,
        command: &Command,
    ) -> Result<Option<Refusal>, CatalogueError> {
        grants::refused(self, &self.state, actor, command)
    }
    /// The authorisation scope of a request made under a session.
    pub(crate) fn reach_of(&self, session: SessionId) -> Result<Reach, CatalogueError> {
        grants::reach_of(self, &session)
    }

    fn pack_at(&self, no: Option<PackNo>) -> Result<Option<PackRecord>, CatalogueError> {
        no.map_or(Ok(None), |no| self.pack(no))
    }
    fn page<R: Rows>(&self, span: Span, limit: usize) -> Result<Vec<R::Value>, CatalogueError> {
        Ok(values(self.scan::<R>(&span, limit)?))
    }
    fn stored(&self) -> Stored<'_, dyn farshore_core::host::KvRead> {
        Stored { records: &self.records, generation: self.generation }
    }
}

fn values<K, V>(rows: Vec<(K, V)>) -> Vec<V> {
    rows.into_iter().map(|(_, value)| value).collect()
}

/// A full page may have a next one; a short page is the last.
fn paged<T, K>(rows: Vec<T>, limit: usize, next: impl Fn(&T) -> K) -> Page<T, K> {
    let next = rows.last().filter(|_| rows.len() >= limit.min(PAGE_ROWS_MAX)).map(next);
    Page { rows, next }
}

impl Read for View {
    fn raw_get(&self, table: Table, key: &[u8]) -> Result<Option<Payload>, CatalogueError> {
        self.stored().raw_get(table, key)
    }
    fn raw_scan(&self, table: Table, span: &Span, limit: usize) -> Result<Vec<Row>, CatalogueError> {
        self.stored().raw_scan(table, span, limit.min(PAGE_ROWS_MAX.max(NODES_MAX).max(EXPORT_ROWS_MAX)))
    }
}
