//! A snapshot's description: the metadata that nodes must not see, sealed into its record.

use super::scope::Scope;
use crate::crypto::{RepoKeys, open_blob, seal_blob};
use crate::error::{Error, Result};
use crate::files::RelPath;
use farshore_core::catalogue::job_snapshots::is_unconfirmed;
use farshore_core::catalogue::{SnapshotKind, SnapshotRecord};
use farshore_core::host::Entropy;
use farshore_core::id::{ChunkId, SnapshotId};
use farshore_core::limits::SNAPSHOT_SEALED_BYTES_MAX;
use farshore_core::retention::lineage::has_failed;
use farshore_core::retention::result::UNCONFIRMED_TAG;
use farshore_core::retention::{BackupResult, ENCRYPTED_TAG, TagHash};
use serde::{Deserialize, Serialize};

/// The tag of a snapshot whose unreadable and changing paths were all accepted by the user.
pub(crate) const ACCEPTED_TAG: &str = "farshore:accepted";

/// The tag of a snapshot that has far less data than the one before it.
pub const COLLAPSED_TAG: &str = "farshore:collapsed";

/// The tag of a departure: a snapshot of the files that have left a job.
pub(crate) const DELETED_TAG: &str = "farshore:deleted";

const SNAPSHOT_VERSION: u8 = 1;
/// Space for the list of unreadable paths: half of a description.
const UNREADABLE_BYTES_MAX: usize = SNAPSHOT_SEALED_BYTES_MAX / 2;
/// Longest message kept with an unreadable path.
const UNREADABLE_WHY_MAX: usize = 256;
/// Largest attachment or scope, before compression.
const ATTACHMENT_BYTES_MAX: usize = 256 << 10;

/// A path that could not be read, with the error.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct UnreadablePath {
    /// Absolute path.
    pub path: Vec<u8>,
    /// The operating system's error message.
    pub why: String,
}

/// Statistics of a backup run.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct SnapshotStats {
    /// Files the parent did not have.
    pub files_new: u64,
    /// Files that differ from the parent's.
    pub files_changed: u64,
    /// Files reused from the parent or found to be unchanged.
    pub files_unmodified: u64,
    /// Directories the parent did not have.
    pub dirs_new: u64,
    /// Directories with other contents or attributes than the parent's.
    pub dirs_changed: u64,
    /// Directories equal to the parent's.
    pub dirs_unmodified: u64,
    /// Links, devices, pipes and sockets.
    pub others: u64,
    /// Number of files.
    pub total_files: u64,
    /// Total size of all files.
    pub total_bytes: u64,
    /// Bytes read from the source.
    pub bytes_read: u64,
    /// Plaintext bytes of data chunks the repository did not have.
    pub data_added: u64,
    /// Plaintext bytes of tree chunks the repository did not have.
    pub tree_added: u64,
    /// Data chunks the repository did not have.
    pub data_blobs: u64,
    /// Tree chunks the repository did not have.
    pub tree_blobs: u64,
    /// Bytes of the new packs before erasure coding.
    pub bytes_packed: u64,
    /// Bytes sent to nodes, parity included.
    pub bytes_sent: u64,
    /// Unreadable paths, including those that did not fit in the list.
    pub unreadable: u64,
    /// Files that changed while they were read.
    pub inconsistent: u64,
}

/// A snapshot's description.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SnapshotInfo {
    /// Client's clock when the run began, Unix milliseconds. Only a label; ordering uses catalogue
    /// time.
    pub time_ms: u64,
    /// Offset of the client's local time from UTC in minutes, if known.
    pub utc_offset_min: Option<i16>,
    /// Host name.
    pub host: String,
    /// The user who ran the backup.
    pub user: String,
    /// The absolute source paths.
    pub paths: Vec<Vec<u8>>,
    /// User-defined tags.
    pub tags: Vec<String>,
    /// Top node of the root directory.
    pub root: ChunkId,
    /// Full, incremental or differential.
    pub kind: SnapshotKind,
    /// Snapshot it was built on.
    pub parent: Option<SnapshotId>,
    /// The newest full snapshot that it descends from; `None` for a full snapshot.
    pub base: Option<SnapshotId>,
    /// Program and version that made it.
    pub program: String,
    /// Client's clock when the scan began; files changed within two seconds of the scan are read
    /// again next time.
    pub scan_start_ms: u64,
    /// Client's clock when the scan ended.
    pub scan_end_ms: u64,
    /// Statistics of the run.
    pub stats: SnapshotStats,
    /// Paths that could not be read, as many as fit.
    pub unreadable: Vec<UnreadablePath>,
}

impl SnapshotInfo {
    /// Appends an unreadable path if it fits. `room` tracks the bytes that the list uses so far.
    pub(crate) fn note_unreadable(list: &mut Vec<UnreadablePath>, room: &mut usize, path: &[u8], why: &str) {
        let why: String = why.chars().take(UNREADABLE_WHY_MAX / 4).collect();
        let bytes = path.len() + why.len() + 8;
        if *room + bytes <= UNREADABLE_BYTES_MAX {
            *room += bytes;
            list.push(UnreadablePath { path: path.to_vec(), why });
        }
    }

    /// Whether its backup found that much of the source looked newly encrypted.
    pub fn looks_encrypted(&self) -> bool {
        self.tags.iter().any(|tag| tag == ENCRYPTED_TAG)
    }

    /// Whether its backup found far less data than the one before it.
    pub fn has_collapsed(&self) -> bool {
        self.tags.iter().any(|tag| tag == COLLAPSED_TAG)
    }

    /// Whether it has only the files that have left a job.
    pub fn is_departure(&self) -> bool {
        self.tags.iter().any(|tag| tag == DELETED_TAG)
    }

    /// Whether the job that made it still runs. Until that has succeeded, its [result](Self::result) is failed.
    pub fn is_unconfirmed(&self) -> bool {
        self.tags.iter().any(|tag| tag == UNCONFIRMED_TAG)
    }

    /// Whether its backup was good, incomplete or failed.
    pub fn result(&self) -> BackupResult {
        if self.is_unconfirmed() { BackupResult::Failed } else { self.own_result() }
    }

    /// Its result if its job's run succeeds.
    fn own_result(&self) -> BackupResult {
        let has = |tag: &str| self.tags.iter().any(|own| own == tag);
        let has_gaps = (self.stats.unreadable > 0 || self.stats.inconsistent > 0) && !has(ACCEPTED_TAG);
        let tagged = BackupResult::ALL.into_iter().rfind(|result| result.tag().is_some_and(has));
        tagged.unwrap_or(if has_gaps { BackupResult::Incomplete } else { BackupResult::Good })
    }

    /// The tags by which it is grouped. Farshore's own leave a snapshot in its group.
    pub(crate) fn group_tags(&self) -> Vec<String> {
        let is_users = |tag: &&String| !is_client_tag(tag) && TagHash::reserved(tag).is_none();
        self.tags.iter().filter(is_users).cloned().collect()
    }

    /// The tags that retention goes by, among them that of its result.
    pub(crate) fn retention_tags(&self) -> Vec<String> {
        let own = self.tags.iter().map(String::as_str).filter(|tag| !is_client_tag(tag));
        self.own_result().tag().into_iter().chain(own).map(String::from).collect()
    }

    /// Whether two snapshots come from the same run of a backup.
    pub(crate) fn has_same_origin(&self, other: &Self) -> bool {
        let origin = |of: &Self| (of.scan_start_ms, of.scan_end_ms);
        (origin(self), &self.user, &self.paths) == (origin(other), &other.user, &other.paths)
    }

    /// Whether some paths that could not be read are not listed.
    pub fn has_unlisted_gaps(&self) -> bool {
        self.stats.unreadable > self.unreadable.len() as u64
    }

    /// Returns whether `path`, an ancestor or a descendant was unreadable.
    pub(crate) fn lacks(&self, path: &RelPath) -> bool {
        self.unreadable.iter().any(|gap| {
            let gap = gap.path.split(|b| *b == b'/').filter(|part| !part.is_empty());
            gap.zip(path.parts()).all(|(gap, part)| gap == part)
        })
    }

    /// Seals the description for snapshot `id`. Fails if too many paths or tags make it too large.
    pub fn seal(&self, keys: &RepoKeys, id: &SnapshotId, entropy: &dyn Entropy) -> Result<Vec<u8>> {
        self.seal_before(&[], keys, id, entropy)
    }

    /// Seals a replacement for `former`, preserving trailing fields written by a later release.
    pub(crate) fn seal_over(
        &self,
        former: &[u8],
        keys: &RepoKeys,
        id: &SnapshotId,
        entropy: &dyn Entropy,
    ) -> Result<Vec<u8>> {
        let (_, later) = Self::open_all(keys, id, former)?;
        self.seal_before(&later, keys, id, entropy)
    }

    /// Like [`Self::seal`]. A backup must not fail for its appended fields, so what does not fit is left out.
    pub(crate) fn seal_with(
        &self,
        attachment: Option<&[u8]>,
        scope: &Scope,
        keys: &RepoKeys,
        id: &SnapshotId,
        entropy: &dyn Entropy,
    ) -> Result<Vec<u8>> {
        let seal = |attachment: Option<&[u8]>, scope: &Scope| {
            let attachment = attachment.and_then(|bytes| encode_field(bytes).ok()).unwrap_or(vec![0]);
            self.seal_before(&[attachment, encode_field(&scope.encode())?].concat(), keys, id, entropy)
        };
        let short = || Scope { exclusions: None, accepted: Vec::new(), ..scope.clone() };
        seal(attachment, scope)
            .or_else(|_| seal(attachment, &short()))
            .or_else(|_| seal(None, &short()))
            // Without its origin, a clone's snapshot would count as the original's.
            .or_else(|_| {
                seal(None, &Scope { origin: scope.origin.clone(), kind: scope.kind, ..Scope::default() })
            })
            .or_else(|_| self.seal(keys, id, entropy))
    }

    /// Opens a description, and also returns its attachment if it has one that decodes.
    pub fn open_with_attachment(
        keys: &RepoKeys,
        id: &SnapshotId,
        sealed: &[u8],
    ) -> Result<(Self, Option<Vec<u8>>)> {
        Self::open_with_scope(keys, id, sealed).map(|(info, attachment, _)| (info, attachment))
    }

    /// Opens a listed snapshot. Its tags then show the result of its run, which only its label records.
    pub(crate) fn open_record(
        keys: &RepoKeys,
        record: &SnapshotRecord,
    ) -> Result<(Self, Option<Vec<u8>>, Scope)> {
        let (mut info, attachment, scope) = Self::open_with_scope(keys, &record.id, &record.sealed)?;
        info.add_result(record);
        Ok((info, attachment, scope))
    }

    pub(crate) fn add_result(&mut self, record: &SnapshotRecord) {
        if is_unconfirmed(record) {
            self.tags.push(UNCONFIRMED_TAG.into());
        } else if record.label.is_backup()
            && has_failed(&record.label.tags)
            && self.result() != BackupResult::Failed
        {
            self.tags.extend(BackupResult::Failed.tag().map(String::from));
        }
    }

    /// Like [`Self::open_with_attachment`], and also returns the scope.
    pub(crate) fn open_with_scope(
        keys: &RepoKeys,
        id: &SnapshotId,
        sealed: &[u8],
    ) -> Result<(Self, Option<Vec<u8>>, Scope)> {
        let (info, later) = Self::open_all(keys, id, sealed)?;
        let decompress = |frame: Option<&[u8]>| {
            zstd::bulk::decompress(frame.filter(|frame| !frame.is_empty())?, ATTACHMENT_BYTES_MAX).ok()
        };
        let (attachment, later) = split_field(&later);
        let scope = decompress(split_field(later).0).and_then(|bytes| Scope::decode(&bytes));
        Ok((info, decompress(attachment), scope.unwrap_or_default()))
    }

    /// Seals `former` again with another attachment.
    pub(crate) fn reseal_with(
        former: &[u8],
        attachment: &[u8],
        keys: &RepoKeys,
        id: &SnapshotId,
        entropy: &dyn Entropy,
    ) -> Result<Vec<u8>> {
        let (info, later) = Self::open_all(keys, id, former)?;
        let later = [&encode_field(attachment)?, split_field(&later).1].concat();
        info.seal_before(&later, keys, id, entropy)
    }

    fn seal_before(
        &self,
        later: &[u8],
        keys: &RepoKeys,
        id: &SnapshotId,
        entropy: &dyn Entropy,
    ) -> Result<Vec<u8>> {
        let mut plain = vec![SNAPSHOT_VERSION];
        let mut sealed = self.clone();
        sealed.tags.retain(|tag| tag != UNCONFIRMED_TAG);
        plain.extend(postcard::to_vec(&sealed).expect("plain data always encodes"));
        plain.extend_from_slice(later);
        let sealed = seal_blob(keys, entropy, &purpose(id), &plain);
        if sealed.len() > SNAPSHOT_SEALED_BYTES_MAX {
            return Err(Error::Invalid(
                "too many paths and tags for one snapshot; name the directories that hold them, or make several snapshots"
                    .into(),
            ));
        }
        Ok(sealed)
    }

    /// Opens the description in the record of snapshot `id`.
    pub fn open(keys: &RepoKeys, id: &SnapshotId, sealed: &[u8]) -> Result<Self> {
        Self::open_all(keys, id, sealed).map(|(info, _)| info)
    }

    /// Also returns the trailing bytes of fields that only later releases know.
    fn open_all(keys: &RepoKeys, id: &SnapshotId, sealed: &[u8]) -> Result<(Self, Vec<u8>)> {
        let corrupt = |why: &str| Error::corrupt(format!("description of snapshot {}", id.short()), why);
        if sealed.len() > SNAPSHOT_SEALED_BYTES_MAX {
            return Err(corrupt("it is too long"));
        }
        let plain = open_blob(keys, &purpose(id), sealed);
        let plain = plain.map_err(|broken| broken.of(format!("description of snapshot {}", id.short())))?;
        match plain.split_first() {
            Some((&SNAPSHOT_VERSION, rest)) => {
                let (info, later) =
                    postcard::take_from_bytes(rest).map_err(|_| corrupt("it does not decode"))?;
                Ok((info, later.to_vec()))
            }
            _ => Err(corrupt("its version is unknown; a newer program wrote it")),
        }
    }
}

/// Whether a tag is Farshore's own, and unknown to nodes.
fn is_client_tag(tag: &str) -> bool {
    [ACCEPTED_TAG, COLLAPSED_TAG, DELETED_TAG].contains(&tag)
}

fn encode_field(bytes: &[u8]) -> Result<Vec<u8>> {
    let frame = (bytes.len() <= ATTACHMENT_BYTES_MAX).then(|| zstd::bulk::compress(bytes, 0).ok()).flatten();
    let frame = frame.ok_or_else(|| Error::Invalid("an attachment can have at most 256 KiB".into()))?;
    Ok(postcard::to_vec(&frame).expect("plain data always encodes"))
}

/// The zstd frame of an appended field, and the fields after it.
fn split_field(trailing: &[u8]) -> (Option<&[u8]>, &[u8]) {
    postcard::take_from_bytes(trailing).map_or((None, &[]), |(frame, later)| (Some(frame), later))
}

fn purpose(id: &SnapshotId) -> Vec<u8> {
    [b"snapshot".as_slice(), id.as_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crypto::MasterKey;
    use farshore_core::host::real::OsEntropy;
    use farshore_core::id::RepoId;

    fn info() -> SnapshotInfo {
        SnapshotInfo {
            time_ms: 1,
            utc_offset_min: Some(-90),
            host: "here".into(),
            user: "me".into(),
            paths: vec![b"/a\xff".to_vec()],
            tags: vec!["t".into()],
            root: ChunkId([1; 32]),
            kind: SnapshotKind::Incremental,
            parent: Some(SnapshotId([2; 32])),
            base: None,
            program: "p".into(),
            scan_start_ms: 2,
            scan_end_ms: 3,
            stats: SnapshotStats { files_new: 4, ..SnapshotStats::default() },
            unreadable: vec![UnreadablePath { path: b"/b".to_vec(), why: "no".into() }],
        }
    }

    #[test]
    fn opens_again_for_its_own_snapshot_only_and_refuses_every_flipped_byte() {
        let keys = MasterKey::new(&OsEntropy).keys(RepoId([1; 16]));
        let id = SnapshotId([3; 32]);
        let other = SnapshotId([4; 32]);
        let sealed = info().seal(&keys, &id, &OsEntropy).unwrap();
        assert_eq!(SnapshotInfo::open(&keys, &id, &sealed).unwrap(), info());
        assert!(SnapshotInfo::open(&keys, &other, &sealed).is_err());
        for at in 0..sealed.len() {
            let mut bad = sealed.clone();
            bad[at] ^= 4;
            assert!(SnapshotInfo::open(&keys, &id, &bad).is_err(), "byte {at}");
        }
    }

    /// Changing a tag must not drop fields that a newer release added.
    #[test]
    fn fields_of_a_later_release_outlive_a_change_by_this_one() {
        let keys = MasterKey::new(&OsEntropy).keys(RepoId([1; 16]));
        let id = SnapshotId([3; 32]);
        let former = info().seal_before(b"later", &keys, &id, &OsEntropy).unwrap();
        assert_eq!(SnapshotInfo::open(&keys, &id, &former).unwrap(), info());
        let tagged = SnapshotInfo { tags: vec!["new".into()], ..info() };
        let sealed = tagged.seal_over(&former, &keys, &id, &OsEntropy).unwrap();
        assert_eq!(SnapshotInfo::open_all(&keys, &id, &sealed).unwrap(), (tagged, b"later".to_vec()));
    }

    #[test]
    fn an_attachment_outlives_a_change_of_tags_and_never_fails_a_backup() {
        let keys = MasterKey::new(&OsEntropy).keys(RepoId([1; 16]));
        let id = SnapshotId([3; 32]);
        let seal =
            |bytes: &[u8]| info().seal_with(Some(bytes), &Scope::default(), &keys, &id, &OsEntropy).unwrap();
        let attached = |sealed: &[u8]| SnapshotInfo::open_with_attachment(&keys, &id, sealed).unwrap().1;
        let tagged = SnapshotInfo { tags: vec!["new".into()], ..info() };
        let sealed = tagged.seal_over(&seal(b"jobs"), &keys, &id, &OsEntropy).unwrap();
        assert_eq!(attached(&sealed).unwrap(), b"jobs");
        assert_eq!(attached(&seal(&vec![0; ATTACHMENT_BYTES_MAX + 1])), None);

        let trailing = [encode_field(b"old").unwrap(), b"later".into()].concat();
        let former = info().seal_before(&trailing, &keys, &id, &OsEntropy).unwrap();
        let sealed = SnapshotInfo::reseal_with(&former, b"new", &keys, &id, &OsEntropy).unwrap();
        assert_eq!(attached(&sealed).unwrap(), b"new");
        assert!(SnapshotInfo::open_all(&keys, &id, &sealed).unwrap().1.ends_with(b"later"));
    }

    #[test]
    fn a_gap_is_all_that_is_below_it_and_shows_above_it() {
        let gaps = [&b"/a/b"[..], b"/c"].map(|path| UnreadablePath { path: path.to_vec(), why: "no".into() });
        let info = SnapshotInfo { unreadable: gaps.into(), ..info() };
        let lacks = |path: &str| info.lacks(&RelPath::from_path(path.as_bytes()).unwrap());
        assert!(["a", "a/b", "a/b/x", "c/x/y"].into_iter().all(lacks));
        assert!(!["a/c", "ab", "b", "a/bb"].into_iter().any(lacks));
    }

    #[test]
    fn a_million_unreadable_paths_still_fit_a_record() {
        let mut info = info();
        let mut room = 0;
        for n in 0..100_000 {
            let path = format!("/a/fairly/long/path/{n}");
            let why = "x".repeat(1_000);
            SnapshotInfo::note_unreadable(&mut info.unreadable, &mut room, path.as_bytes(), &why);
        }
        assert!(info.unreadable.len() > 1_000);
        let keys = MasterKey::new(&OsEntropy).keys(RepoId([1; 16]));
        info.seal(&keys, &SnapshotId([0; 32]), &OsEntropy).unwrap();
    }
}
