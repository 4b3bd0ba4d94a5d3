//! Recognises stores and the state of clusters and jobs by their contents, whichever cluster they
//! belong to. A backup leaves them out, or each run would double the shards. A restore neither
//! deletes them nor rolls them back.
//!
//! Their directories may hold the user's files too, so each entry is judged alone. Its name says
//! what it could be, and a file beside or below it proves that. The calls block.

use super::mounts::is_snapshot_name;
use super::syscalls::{is_invisible, list_names, open_marker};
use farshore_core::os;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

/// The name of a file, and the bytes that it starts with.
type Marker = (&'static str, &'static [u8]);

const SHARDS_MARKER: Marker = ("here", b"farshore shards\n");
const NODE_MARKER: Marker = ("identity", b"FSNODE\0");
const CLUSTER_MARKER: Marker = ("up.toml", b"# Written by `farshore up`.");
/// The name of the plain-text note in a store, and its first line.
pub const STORE_NOTE: (&str, &str) = ("FARSHORE-README.txt", "This is a Farshore backup store.\n");

/// The names of the independent reader and of the specification, which lie beside the note.
pub const RESCUE_FILES: [&str; 2] = ["farshore_reader.py", "FARSHORE-FORMAT.md"];

/// A directory of the user's, below one of the XDG base directories.
#[derive(Clone, Copy)]
pub struct UserDir {
    /// The variable that names the base directory.
    pub variable: &'static str,
    /// The default base directory, below the home directory.
    pub in_home: &'static str,
    /// The path below the base directory.
    pub name: &'static str,
}

/// The passphrases of jobs, and the keys of a machine that has joined.
pub const SECRETS: UserDir =
    UserDir { variable: "XDG_DATA_HOME", in_home: os::DATA_HOME, name: "farshore/secrets" };
/// The state and the recorded runs of jobs.
pub const JOBS: UserDir =
    UserDir { variable: "XDG_STATE_HOME", in_home: os::STATE_HOME, name: "farshore/jobs" };

/// What an entry could be, by its name.
#[derive(Clone, Copy)]
enum Candidate {
    Shard,
    ShardDir,
    InShardDir,
    InDataDir,
    StoreNote,
    ClusterData,
    /// Keys and settings, which a user may want to save.
    ClusterSetting,
    /// State that a recovery has renamed.
    GivenUp,
    /// The file system snapshots of a backup.
    Snapshots,
    User(UserDir),
}

fn candidate(name: &[u8]) -> Option<Candidate> {
    Some(match std::str::from_utf8(name).ok()? {
        "shards" => Candidate::ShardDir,
        "here" | "tmp" => Candidate::InShardDir,
        "identity" | "catalogue" | "catalogue.damaged" | "raft" | "index" | "place" | "lock-proven"
        | "outdated" => Candidate::InDataDir,
        "nodes" | "sockets" => Candidate::ClusterData,
        "pki" | "profile.toml" | "up.toml" | "cluster.json" | "nodes.json" | "notify.json" | "env"
        | "lock" | "on-demand.toml" | "start.log" | "maintained" | "presence.json" | "failed-jobs"
        | "job-aliases" | "recovery-sheet.txt" => Candidate::ClusterSetting,
        "secrets" => Candidate::User(SECRETS),
        "jobs" => Candidate::User(JOBS),
        name if name == STORE_NOTE.0 || RESCUE_FILES.contains(&name) => Candidate::StoreNote,
        name if is_snapshot_name(name.as_bytes()) => Candidate::Snapshots,
        name if is_hex(name, 2) => Candidate::InShardDir,
        name if name.ends_with(".shard") => Candidate::Shard,
        name => {
            let (stem, time_ms) = name.rsplit_once('-')?;
            candidate(stem.strip_suffix(".given-up")?.as_bytes())?;
            time_ms.parse::<u64>().ok().map(|_| Candidate::GivenUp)?
        }
    })
}

/// Whether a path needs a closer look. It does not block.
pub(crate) fn is_candidate(path: &[u8]) -> bool {
    path.rsplit(|byte| *byte == b'/').next().and_then(candidate).is_some()
}

fn candidate_at(path: &Path) -> Option<Candidate> {
    candidate(path.file_name()?.as_encoded_bytes())
}

/// Whether an entry at this absolute path is Farshore's, or would be.
fn is_own(path: &Path) -> io::Result<bool> {
    let Some((candidate, dir)) = candidate_at(path).zip(path.parent()) else { return Ok(false) };
    Ok(match candidate {
        Candidate::Shard => is_shard(&String::from_utf8_lossy(&os::stored_path(path))),
        Candidate::ShardDir => has(path, SHARDS_MARKER)? || has(dir, NODE_MARKER)?,
        Candidate::InShardDir => has(dir, SHARDS_MARKER)?,
        Candidate::InDataDir => has(dir, NODE_MARKER)?,
        Candidate::StoreNote => has(dir, (STORE_NOTE.0, STORE_NOTE.1.as_bytes()))?,
        Candidate::ClusterData | Candidate::ClusterSetting => {
            has(dir, CLUSTER_MARKER)? || holds_nodes(&dir.join("nodes"))?
        }
        Candidate::GivenUp | Candidate::Snapshots => true,
        Candidate::User(dir) => dir.is_at(path),
    })
}

/// Whether a path is Farshore's, or lies in something that is.
pub(crate) fn is_within_own(path: &Path) -> io::Result<bool> {
    any(path.ancestors().map(is_own))
}

/// Whether a restore must leave this entry as it is. What is missing may be restored.
pub(crate) fn is_protected(path: &Path) -> io::Result<bool> {
    Ok(if_visible(path.symlink_metadata())?.is_some() && is_own(path)?)
}

/// Whether a backup of `source` leaves out this entry below it. Naming a cluster's directory saves
/// its keys, and naming one of Farshore's directories saves all of it. In doubt the entry is saved.
pub fn is_left_out(path: &Path, source: &Path) -> bool {
    let is_asked_for =
        matches!(candidate_at(path), Some(Candidate::ClusterSetting)) && path.parent() == Some(source);
    !is_asked_for && is_own(path).unwrap_or(false) && !is_within_own(source).unwrap_or(true)
}

/// Whether a path ends in `ab/ab…-3.shard`. That finds a store whose marker is lost.
pub(crate) fn is_shard(path: &str) -> bool {
    let matches = || {
        let mut names = path.strip_suffix(".shard")?.rsplit('/');
        let (stripe, index) = names.next()?.split_once('-')?;
        Some(is_hex(stripe, 32) && index.parse::<u8>().is_ok() && names.next()? == &stripe[..2])
    };
    matches().unwrap_or(false)
}

impl UserDir {
    /// Matches its default place in any home, and the place that this process uses.
    fn is_at(self, path: &Path) -> bool {
        let named = std::env::var_os(self.variable).map(PathBuf::from);
        let mut bases = named.into_iter().chain(std::env::home_dir().map(|home| home.join(self.in_home)));
        path.ends_with(Path::new(self.in_home).join(self.name))
            || path.canonicalize().is_ok_and(|path| {
                bases.any(|base| base.join(self.name).canonicalize().is_ok_and(|own| own == path))
            })
    }
}

/// Finds the directory of `dev`, and that of `up` after its `up.toml` was edited or lost.
fn holds_nodes(dir: &Path) -> io::Result<bool> {
    let nodes = if_visible(list_names(dir))?.unwrap_or_default();
    any(nodes.iter().map(|node| has(&dir.join(os::from_bytes(node)).join("data"), NODE_MARKER)))
}

fn has(dir: &Path, (name, start): Marker) -> io::Result<bool> {
    let path = dir.join(name);
    let mut head = Vec::new();
    // Opening a device or a pipe could have side effects.
    if if_visible(path.metadata())?.is_some_and(|file| file.is_file())
        && let Some(file) = if_visible(open_marker(&path))?
    {
        file.take(start.len() as u64).read_to_end(&mut head)?;
    }
    Ok(head == start)
}

/// `None` if the path leads to nothing that this user may see. A failing disk stays an error.
fn if_visible<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    if result.as_ref().is_err_and(is_invisible) { Ok(None) } else { result.map(Some) }
}

fn any(mut tests: impl Iterator<Item = io::Result<bool>>) -> io::Result<bool> {
    tests.find(|test| !matches!(test, Ok(false))).unwrap_or(Ok(false))
}

fn is_hex(text: &str, digits: usize) -> bool {
    text.len() == digits && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

/// The directories in which Farshore's files were met, for one notice.
#[derive(Default)]
pub(crate) struct Sightings(Vec<String>);

impl Sightings {
    const LISTED_MAX: usize = 12;

    pub(crate) fn add(&mut self, path: &[u8]) {
        let path = os::from_bytes(path);
        let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty());
        let dir = dir.unwrap_or(".".as_ref()).display().to_string();
        if self.0.len() <= Self::LISTED_MAX && !self.0.contains(&dir) {
            self.0.push(if self.0.len() < Self::LISTED_MAX { dir } else { "and more".into() });
        }
    }

    /// `None` if there were none.
    pub(crate) fn describe(&self) -> Option<String> {
        (!self.0.is_empty()).then(|| format!("Farshore's own stores and state in {}", self.0.join(", ")))
    }
}
