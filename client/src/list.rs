//! Lists snapshots, resolves names such as `latest`, `3f9a` or `3f9a:/home/x`, and lists the
//! entries at a path.

use crate::api::CatalogueApi;
use crate::crypto::RepoKeys;
use crate::error::{Error, Result};
use crate::files::{Meta, RelPath};
use crate::format::path_list::summary_root;
use crate::format::tree::{Entry, Node, lookup};
use crate::format::{ChunkSource, SnapshotInfo};
use crate::keyring::KeyRing;
use crate::walk::{Step, Walk};
use farshore_core::catalogue::{SnapshotMarks, SnapshotRecord};
use farshore_core::id::{ChunkId, RepoId, SnapshotId};
use farshore_core::retention::BackupResult;
use std::sync::Arc;

/// Minimum length of a snapshot id prefix.
pub const SHORT_ID_DIGITS_MIN: usize = 4;
/// The name of the newest snapshot whose run has not failed.
pub const LATEST: &str = "latest";
/// Maximum number of unreadable snapshots named in a notice.
const NAMED_MAX: usize = 8;

/// A snapshot with its decrypted description.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Snapshot {
    /// Snapshot id.
    pub id: SnapshotId,
    /// Catalogue time of its commit, Unix milliseconds. Locks count from it. It is also the date by which
    /// the snapshot is ordered and retained, unless it was imported, copied or rewritten.
    pub committed_ms: u64,
    /// Keyed hash of host and paths.
    pub group: [u8; 16],
    /// Lock, verification, and whether it lies in the trash.
    pub marks: SnapshotMarks,
    /// What the client that made it recorded.
    pub info: SnapshotInfo,
}

impl Snapshot {
    /// Whether its run has failed, or has yet to succeed.
    pub(crate) fn has_failed(&self) -> bool {
        self.info.result() == BackupResult::Failed
    }
}

/// A snapshot whose description cannot be opened. It is damaged, or was written by a newer release
/// or a misbehaving put-only client.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Unreadable {
    /// Snapshot id.
    pub id: SnapshotId,
    /// Catalogue time of its commit, Unix milliseconds.
    pub committed_ms: u64,
    /// Lock, verification, and whether it lies in the trash.
    pub marks: SnapshotMarks,
    /// What is wrong with it, in one line.
    pub why: String,
}

/// A list of snapshots, oldest first.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Listing {
    /// Snapshots that match the filter.
    pub snapshots: Vec<Snapshot>,
    /// All unreadable snapshots. They cannot be filtered, because the filtered fields are sealed.
    pub unreadable: Vec<Unreadable>,
    /// The departures that match the filter: snapshots of only the files that have left a job.
    pub departures: Vec<Snapshot>,
}

impl Listing {
    /// Resolves a name to an id. Unreadable snapshots match by id, but never as `latest`.
    pub fn id_of(&self, name: &str) -> Result<SnapshotId> {
        if name == LATEST {
            return pick(&self.snapshots, name).map(|snapshot| snapshot.id);
        }
        let unreadable = self.unreadable.iter().map(|snapshot| snapshot.id);
        match_prefix(self.snapshots.iter().chain(&self.departures).map(|one| one.id).chain(unreadable), name)
    }

    /// The departures and the snapshots, which together have all that can be restored.
    pub fn with_departures(self) -> Vec<Snapshot> {
        [self.departures, self.snapshots].concat()
    }

    /// Like [`Self::id_of`]. After a failed run, `latest` may be meant for that run's snapshot, and is refused.
    pub fn id_to_remove(&self, name: &str) -> Result<SnapshotId> {
        match self.snapshots.last() {
            Some(newest) if name == LATEST && newest.has_failed() => Err(Error::Invalid(format!(
                "the newest snapshot, {}, is of a run that has not succeeded, so `latest` would be an earlier one; give an id",
                newest.id.short()
            ))),
            _ => self.id_of(name),
        }
    }

    /// Returns a notice about the unreadable snapshots, which would seem lost if silently omitted.
    pub fn notice(&self) -> Option<String> {
        let first = self.unreadable.first()?;
        let ids: Vec<String> = self.unreadable.iter().take(NAMED_MAX).map(|s| s.id.short()).collect();
        let more = if self.unreadable.len() > NAMED_MAX { " and others" } else { "" };
        let ids = ids.join(", ");
        Some(format!("snapshots skipped because they cannot be read: {ids}{more}; {}", first.why))
    }
}

/// A snapshot filter. An empty list matches everything.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Filter {
    /// Made on one of these hosts.
    pub hosts: Vec<String>,
    /// With all tags of one of these lists.
    pub tags: Vec<Vec<String>>,
    /// With all of these paths among the paths backed up.
    pub paths: Vec<Vec<u8>>,
}

impl Filter {
    /// Whether a snapshot passes.
    pub fn admits(&self, info: &SnapshotInfo) -> bool {
        (self.hosts.is_empty() || self.hosts.contains(&info.host))
            && (self.tags.is_empty()
                || self.tags.iter().any(|all| {
                    // As in restic, the empty tag matches untagged snapshots.
                    all.iter().all(|tag| {
                        info.tags.contains(tag) || (tag.is_empty() && info.group_tags().is_empty())
                    })
                }))
            && self
                .paths
                .iter()
                .all(|path| info.paths.iter().any(|saved| summary_root(saved).unwrap_or(saved) == path))
    }
}

/// Lists the repository's snapshots.
pub async fn snapshots(api: &dyn CatalogueApi, ring: &KeyRing, filter: &Filter) -> Result<Listing> {
    let repo = ring.keys().repo();
    let (mut listed, dates) = tokio::try_join!(biased; records(api, repo, false), api.dates(repo))?;
    listed.retain(|(record, _)| !record.label.partial);
    let listing = open_listing(ring, &listed, filter).await;
    // Most repositories have no dates. One that has may be receiving more, so it is asked again.
    if dates.given.is_empty() { Ok(listing) } else { by_date(api, repo, listing).await }
}

/// Lists the snapshots in the trash.
pub(crate) async fn trash(api: &dyn CatalogueApi, ring: &KeyRing, filter: &Filter) -> Result<Listing> {
    let repo = ring.keys().repo();
    by_date(api, repo, open_listing(ring, &records(api, repo, true).await?, filter).await).await
}

/// Sorts by date. The sort is stable, so a rewrite follows its original.
async fn by_date(api: &dyn CatalogueApi, repo: RepoId, mut listing: Listing) -> Result<Listing> {
    if listing.snapshots.len() > 1 {
        let dates = api.dates(repo).await?;
        listing.snapshots.sort_by_key(|s| dates.of(s.id, s.committed_ms));
    }
    Ok(listing)
}

/// Lists the checkpoints of unfinished backups. Like snapshots, they keep their data alive.
pub(crate) async fn checkpoints(api: &dyn CatalogueApi, ring: &KeyRing, filter: &Filter) -> Result<Listing> {
    let mut listed = records(api, ring.keys().repo(), false).await?;
    listed.retain(|(record, _)| record.label.partial);
    Ok(open_listing(ring, &listed, filter).await)
}

/// Opens the descriptions. One that fails does not hide the other snapshots.
async fn open_listing(ring: &KeyRing, listed: &[Listed], filter: &Filter) -> Listing {
    let (listing, later) = open_sorted(ring.keys(), listed, filter);
    // The keys may have been rotated since they were loaded.
    if later && ring.reload().await.is_ok() { open_sorted(ring.keys(), listed, filter).0 } else { listing }
}

/// Opens and sorts the snapshots. Also returns whether newer keys might open more.
fn open_sorted(keys: &RepoKeys, listed: &[Listed], filter: &Filter) -> (Listing, bool) {
    let mut all = Listing::default();
    let mut later = false;
    for listed in listed {
        match open(keys, listed) {
            Ok(snapshot) if !filter.admits(&snapshot.info) => {}
            Ok(snapshot) if snapshot.info.is_departure() => all.departures.push(snapshot),
            Ok(snapshot) => all.snapshots.push(snapshot),
            Err(error) => {
                later |= matches!(error, Error::LaterKeys { .. });
                let (SnapshotRecord { id, committed_ms, .. }, marks) = listed;
                let id = *id;
                let committed_ms = *committed_ms;
                let marks = *marks;
                let why = error.to_string();
                all.unreadable.push(Unreadable { id, committed_ms, marks, why });
            }
        }
    }
    // Two snapshots of one millisecond keep a stable order.
    all.snapshots.sort_by_key(|s| (s.committed_ms, s.info.time_ms, s.id));
    all.departures.sort_by_key(|s| (s.committed_ms, s.id));
    all.unreadable.sort_by_key(|s| (s.committed_ms, s.id));
    (all, later)
}

/// Resolves an id prefix among the snapshots that match the filter. Opens only those with that
/// prefix.
pub(crate) async fn resolve(
    api: &dyn CatalogueApi,
    keys: &RepoKeys,
    name: &str,
    filter: &Filter,
) -> Result<Snapshot> {
    let prefix = id_prefix(name)?;
    let mut fits = Vec::new();
    let listed = records(api, keys.repo(), false).await?;
    for listed in listed.iter().filter(|(record, _)| record.id.to_string().starts_with(&prefix)) {
        fits.push(open(keys, listed)?);
    }
    fits.retain(|s| filter.admits(&s.info));
    pick(&fits, name).cloned()
}

/// A snapshot record with its lock, verification and trash state.
pub type Listed = (SnapshotRecord, SnapshotMarks);

fn open(keys: &RepoKeys, (record, marks): &Listed) -> Result<Snapshot> {
    let mut info = SnapshotInfo::open(keys, &record.id, &record.sealed)?;
    info.add_result(record);
    let SnapshotRecord { id, committed_ms, group, .. } = *record;
    Ok(Snapshot { id, committed_ms, group, marks: *marks, info })
}

/// Lists all snapshot records, or those in the trash, sorted by id and without their bitmaps.
pub async fn records(api: &dyn CatalogueApi, repo: RepoId, trash: bool) -> Result<Vec<Listed>> {
    let mut all = Vec::<Listed>::new();
    loop {
        let after = all.last().map(|(record, _)| record.id);
        let page = api.list_snapshots(repo, after, trash).await?;
        if page.snapshots.first().is_some_and(|first| after.is_some_and(|after| first.id <= after)) {
            return Err(Error::Protocol("a page of snapshots does not continue the one before".into()));
        }
        let more = page.more && !page.snapshots.is_empty();
        let marks = page.marks.into_iter().chain(std::iter::repeat(SnapshotMarks::default()));
        all.extend(page.snapshots.into_iter().zip(marks));
        if !more {
            return Ok(all);
        }
    }
}

/// A parsed `SNAP` or `SNAP:PATH` argument.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Spec {
    /// `latest`, an id or an id prefix.
    pub snapshot: String,
    /// The path, if there is one.
    pub path: Option<Vec<u8>>,
}

impl Spec {
    /// Splits at the first colon; ids have none, so the path may have more.
    pub fn parse(text: &[u8]) -> Spec {
        let colon = text.iter().position(|b| *b == b':');
        let (name, path) = match colon {
            Some(at) => (&text[..at], Some(text[at + 1..].to_vec())),
            None => (text, None),
        };
        Spec { snapshot: String::from_utf8_lossy(name).into_owned(), path }
    }
}

/// Resolves a name among `snapshots`, which must be sorted oldest first.
pub fn pick<'a>(snapshots: &'a [Snapshot], name: &str) -> Result<&'a Snapshot> {
    let missing = || Error::SnapshotMissing(name.into());
    if name == LATEST {
        let newest = snapshots.last().ok_or_else(missing)?.id.short();
        return snapshots.iter().rfind(|snapshot| !snapshot.has_failed()).ok_or_else(|| {
            Error::Invalid(format!(
                "no matching run has succeeded; to read the newest snapshot anyway, give {newest}"
            ))
        });
    }
    let id = match_prefix(snapshots.iter().map(|snapshot| snapshot.id), name)?;
    snapshots.iter().find(|snapshot| snapshot.id == id).ok_or_else(missing)
}

fn match_prefix(ids: impl Iterator<Item = SnapshotId>, name: &str) -> Result<SnapshotId> {
    let prefix = id_prefix(name)?;
    let fits: Vec<SnapshotId> = ids.filter(|id| id.to_string().starts_with(&prefix)).collect();
    match fits[..] {
        [] => Err(Error::SnapshotMissing(name.into())),
        [one] => Ok(one),
        _ => Err(Error::SnapshotAmbiguous { spec: name.into(), fits }),
    }
}

fn id_prefix(name: &str) -> Result<String> {
    let prefix = name.to_ascii_lowercase();
    if prefix.len() < SHORT_ID_DIGITS_MIN || !prefix.bytes().all(|b| b.is_ascii_hexdigit()) {
        let what =
            format!("{name:?} is not a snapshot id: give `latest` or at least {SHORT_ID_DIGITS_MIN} digits");
        return Err(Error::Invalid(what));
    }
    Ok(prefix)
}

/// The result of looking up a path in a snapshot.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Spot {
    /// A directory or the snapshot's root, given by its top tree node.
    Dir(ChunkId),
    /// Anything else.
    Entry(Box<Entry>),
}

/// Looks up a path in a snapshot.
pub(crate) async fn find(source: &dyn ChunkSource, snapshot: &Snapshot, path: &[u8]) -> Result<Spot> {
    let missing =
        || Error::PathMissing { snapshot: snapshot.id, path: String::from_utf8_lossy(path).into_owned() };
    let mut spot = Spot::Dir(snapshot.info.root);
    let path = RelPath::from_path(path).map_err(|_| missing())?;
    for name in path.parts() {
        let Spot::Dir(root) = spot else { return Err(missing()) };
        let entry = lookup(source, root, name).await?.ok_or_else(missing)?;
        spot = match entry.node {
            Node::Dir { root } => Spot::Dir(root),
            _ => Spot::Entry(Box::new(entry)),
        };
    }
    Ok(spot)
}

/// One line of a listing.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ListedEntry {
    /// Absolute path in the snapshot.
    pub path: Vec<u8>,
    /// File type and contents.
    pub node: Node,
    /// Its attributes.
    pub meta: Meta,
    /// It changed while it was read, so that its contents may mix old and new.
    pub inconsistent: bool,
}

impl ListedEntry {
    pub(crate) fn new(path: Vec<u8>, entry: Entry) -> Self {
        let Entry { node, meta, inconsistent, .. } = entry;
        ListedEntry { path, node, meta, inconsistent }
    }
}

/// Lists the entries below a path in order, calling `each` for every one. An unreadable directory
/// does not stop the listing; its error is returned at the end.
pub async fn ls(
    source: Arc<dyn ChunkSource>,
    snapshot: &Snapshot,
    path: &[u8],
    recursive: bool,
    each: &mut (dyn FnMut(ListedEntry) + Send),
) -> Result<()> {
    let base = RelPath::from_path(path).map_err(|e| Error::Invalid(e.to_string()))?;
    let root = match find(source.as_ref(), snapshot, path).await? {
        Spot::Dir(root) => root,
        Spot::Entry(entry) => {
            each(ListedEntry::new(absolute(&base, &RelPath::root()), *entry));
            return Ok(());
        }
    };
    let mut walk = Walk::new(source, root);
    let mut broken = None;
    while let Some(step) = walk.next().await {
        match step {
            Step::Entry(path, entry) => {
                if !recursive {
                    walk.skip();
                }
                each(ListedEntry::new(absolute(&base, &path), entry));
            }
            Step::Leave => {}
            Step::Broken(_, error) => broken = broken.or(Some(error)),
        }
    }
    broken.map_or(Ok(()), Err)
}

/// Returns the absolute path in the snapshot of an entry below `base`.
pub(crate) fn absolute(base: &RelPath, below: &RelPath) -> Vec<u8> {
    let mut path = Vec::new();
    for part in base.parts().chain(below.parts()) {
        path.push(b'/');
        path.extend_from_slice(part);
    }
    if path.is_empty() { b"/".to_vec() } else { path }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::SnapshotStats;
    use farshore_core::catalogue::SnapshotKind;

    fn snapshot(first: [u8; 3], time: u64, host: &str, tags: &[&str]) -> Snapshot {
        let mut id = [0; 32];
        id[..3].copy_from_slice(&first);
        let info = SnapshotInfo {
            time_ms: time,
            utc_offset_min: None,
            host: host.into(),
            user: "u".into(),
            paths: vec![b"/a".to_vec(), b"/b".to_vec()],
            tags: tags.iter().map(|t| t.to_string()).collect(),
            root: ChunkId([0; 32]),
            kind: SnapshotKind::Full,
            parent: None,
            base: None,
            program: "t".into(),
            scan_start_ms: 0,
            scan_end_ms: 0,
            stats: SnapshotStats::default(),
            unreadable: vec![],
        };
        Snapshot {
            id: SnapshotId(id),
            committed_ms: time,
            group: [0; 16],
            marks: SnapshotMarks::default(),
            info,
        }
    }

    #[test]
    fn short_ids_and_latest() {
        let all = [
            snapshot([0xab, 0xcd, 0x01], 1, "h", &[]),
            snapshot([0xab, 0xcd, 0x02], 2, "h", &[]),
            snapshot([0x12, 0x34, 0x56], 3, "h", &[]),
        ];
        assert_eq!(pick(&all, "latest").unwrap().id, all[2].id);
        assert_eq!(pick(&all, "abcd01").unwrap().id, all[0].id);
        assert_eq!(pick(&all, "ABCD02").unwrap().id, all[1].id);
        assert_eq!(pick(&all, &all[2].id.to_string()).unwrap().id, all[2].id);
        let Err(Error::SnapshotAmbiguous { fits, .. }) = pick(&all, "abcd") else { panic!() };
        assert_eq!(fits, [all[0].id, all[1].id]);
        assert!(matches!(pick(&all, "ffff"), Err(Error::SnapshotMissing(_))));
        assert!(matches!(pick(&all, "123"), Err(Error::Invalid(_))), "too short");
        assert!(matches!(pick(&all, "wxyz"), Err(Error::Invalid(_))));
        assert!(matches!(pick(&[], "latest"), Err(Error::SnapshotMissing(_))));
    }

    #[test]
    fn latest_is_never_of_a_failed_run() {
        for tag in ["farshore:failed", "farshore:unconfirmed"] {
            let incomplete = snapshot([1, 0, 0], 1, "h", &["farshore:incomplete"]);
            let snapshots = vec![incomplete, snapshot([2, 0, 0], 2, "h", &[tag])];
            assert_eq!(pick(&snapshots, LATEST).unwrap().id, snapshots[0].id);
            assert!(pick(&snapshots[1..], LATEST).unwrap_err().to_string().contains("give 02000000"));
            let listing = Listing { snapshots, ..Listing::default() };
            assert!(listing.id_to_remove(LATEST).is_err(), "it would remove the last good one");
            assert_eq!(listing.id_to_remove("0200").unwrap(), listing.snapshots[1].id);
        }
    }

    #[test]
    fn specs() {
        let spec = Spec::parse(b"latest");
        assert_eq!((spec.snapshot.as_str(), spec.path), ("latest", None));
        let spec = Spec::parse(b"abcd:/x/y:z\xff");
        assert_eq!((spec.snapshot.as_str(), spec.path.unwrap()), ("abcd", b"/x/y:z\xff".to_vec()));
    }

    #[test]
    fn filters() {
        let s = snapshot([1, 2, 3], 1, "alpha", &["x", "y"]).info;
        let filter = |hosts: &[&str], tags: &[&[&str]], paths: &[&[u8]]| Filter {
            hosts: hosts.iter().map(|h| h.to_string()).collect(),
            tags: tags.iter().map(|all| all.iter().map(|t| t.to_string()).collect()).collect(),
            paths: paths.iter().map(|p| p.to_vec()).collect(),
        };
        assert!(filter(&[], &[], &[]).admits(&s));
        assert!(filter(&["beta", "alpha"], &[&["x", "y"]], &[b"/a"]).admits(&s));
        assert!(filter(&[], &[&["z"], &["x"]], &[]).admits(&s), "lists are alternatives");
        assert!(!filter(&["beta"], &[], &[]).admits(&s));
        assert!(!filter(&[], &[&["x", "z"]], &[]).admits(&s), "within a list all must be there");
        assert!(!filter(&[], &[], &[b"/a", b"/c"]).admits(&s));
        assert!(!filter(&[], &[&[""]], &[]).admits(&s));
        assert!(filter(&[], &[&[""]], &[]).admits(&snapshot([1, 2, 4], 1, "alpha", &[]).info), "untagged");
    }
}
