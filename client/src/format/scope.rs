//! A snapshot's scope: who made it, and what its backup looked at. It tells a deleted path from one that was
//! excluded or away. The snapshots of earlier releases have the default.

use crate::files::accounts::AccountNames;
use crate::paths::{ancestors, is_within};
use crate::pattern::Pattern;
use farshore_core::id::sum_parts;
use farshore_core::retention::lineage::{Lineage, Stream};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The path of a stream that the user has not named.
const UNNAMED_STREAM: &[u8] = b"/stdin";

/// The second appended field of a description. Later releases may append to it.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Scope {
    /// Who made it.
    pub origin: Origin,
    /// What kind of source it has.
    pub kind: SourceKind,
    /// What it left out on purpose; `None` if that is unknown, or too much to record.
    pub exclusions: Option<Exclusions>,
    /// The paths that the user allows to be unreadable or changing.
    #[serde(with = "crate::pattern::stored")]
    pub accepted: Vec<Pattern>,
    /// The file systems that are or were mounted at or below its paths.
    pub mounts: Vec<Mount>,
    /// Its paths that held no data; `None` if that is unknown.
    pub empty_sources: Option<Vec<Vec<u8>>>,
    /// For its gaps, the own time of the last ancestor that looked there. The oldest comes first.
    pub fillers: Vec<(Vec<u8>, u64)>,
    /// It follows the other fields, unless it and the evidence are empty.
    #[serde(skip)]
    pub(crate) system: SystemRecord,
    /// It follows the system's record, unless it is empty.
    #[serde(skip)]
    pub(crate) evidence: Evidence,
    /// For a stream, a keyed hash of its command. It follows the evidence.
    #[serde(skip)]
    pub(crate) command: Option<u64>,
}

/// How far the absence of a file from a snapshot shows that it was deleted.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Evidence {
    /// The id of the file system at each source and mount point.
    pub volumes: BTreeMap<Vec<u8>, u64>,
    /// The directories in which more was left out than the exclusions list.
    pub unlisted: Vec<Vec<u8>>,
    /// The gaps that could be read: the job had these paths, and now leaves them out without the user's word.
    pub withheld: Vec<Vec<u8>>,
    /// A job's rules, by the number of their [`Rule`], each with its limit or the checksum of its name.
    pub rules: BTreeSet<(u8, u64)>,
    /// The own time of the job's oldest snapshot from which on each has accounted for the one before it.
    pub audited_since_ms: Option<u64>,
    /// Whether that was the job's first.
    pub is_from_start: bool,
    /// A put-only key cannot read its fillers. So for each, in order, this has its [`Self::volumes_digest`].
    pub filler_volumes: Vec<Option<u64>>,
    /// The own time of the job's last run that had a put-only key and lacked the list of the run before it.
    pub chain_ms: Option<u64>,
}

/// Why a backup leaves out a path that is there, or may be. The numbers are stored.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Rule {
    Size = 0,
    Marker = 1,
    IgnoreFile = 2,
    Boundary = 3,
    ExcludeFile = 4,
    /// A kernel file system, which has no data to lose.
    Kernel,
    Own,
    List,
    Link,
    Volume,
    Unknown,
}

impl Rule {
    /// Whether the `new` rules of this kind leave out anything that the `old` ones did not.
    pub(crate) fn is_stricter(self, new: &BTreeSet<(u8, u64)>, old: &BTreeSet<(u8, u64)>) -> bool {
        let new = self.values(new);
        let old = self.values(old);
        if self == Rule::Size {
            old.first().is_none_or(|limit| new.first() < Some(limit))
        } else {
            !new.is_subset(&old)
        }
    }

    fn values(self, rules: &BTreeSet<(u8, u64)>) -> BTreeSet<u64> {
        rules.iter().filter(|(kind, _)| *kind == self as u8).map(|(_, value)| *value).collect()
    }

    /// Why a path that was saved before is a gap now.
    pub(crate) fn describe(self) -> &'static str {
        match self {
            Rule::Size => "it has grown beyond --exclude-larger-than",
            Rule::Marker => "a marker file now leaves it out",
            Rule::IgnoreFile => "an ignore file now leaves it out",
            Rule::Boundary | Rule::Kernel => "it is on another file system now",
            Rule::ExcludeFile => "an exclude file now leaves it out",
            Rule::Own => "it now looks like one of Farshore's own stores",
            Rule::List => "it has left the list of paths",
            Rule::Link => "it has become a link to a place that the job does not save",
            Rule::Volume => "it was on another file system than the one that is there now",
            Rule::Unknown => "it is still left out",
        }
    }
}

impl Evidence {
    /// The id of the file system at a path, if it was recorded.
    pub(crate) fn volume_at(&self, path: &[u8]) -> Option<u64> {
        ancestors(path).find_map(|dir| self.volumes.get(dir).copied())
    }

    /// Stands for the file systems at and below a path, if they were recorded.
    pub(crate) fn volumes_digest(&self, dir: &[u8]) -> Option<u64> {
        let below =
            Vec::from_iter(self.volumes.iter().filter(|(path, _)| *path != dir && is_within(path, dir)));
        let all = super::nodes::encode(&(self.volume_at(dir), below));
        (!self.volumes.is_empty()).then(|| u64::from_le_bytes(sum_parts(&[&all])))
    }

    pub(crate) fn has_volume_below(&self, dir: &[u8]) -> bool {
        self.volumes.keys().any(|path| path != dir && is_within(path, dir))
    }

    /// Whether the user has made a kind of rule stricter since an `older` snapshot, which gives up what it drops.
    pub(crate) fn has_tightened(&self, rule: Rule, older: &Evidence) -> bool {
        match rule {
            Rule::Kernel => true,
            // Without a file, only the local cache is excluded in this way.
            Rule::ExcludeFile if rule.values(&self.rules).is_empty() => true,
            _ => older.audited_since_ms.is_some() && rule.is_stricter(&self.rules, &older.rules),
        }
    }
}

/// What a restore onto another system needs to know of this one.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct SystemRecord {
    /// The names of the users and groups in the snapshot's ACLs.
    pub acl_names: AccountNames,
    /// The sections of the disk layout, by name.
    pub layout: BTreeMap<String, String>,
}

/// The machine and the job of a backup.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Origin {
    /// `None` if only the host name tells the machine.
    pub installation: Option<Installation>,
    /// When the machine was last recovered, in Unix milliseconds, or 0.
    pub recovered_ms: u64,
    /// The job's id, which a rename keeps, and its name in the cluster.
    pub job: Option<(String, String)>,
    /// The paths of recovered jobs that still wait for their files.
    pub unrestored: Vec<Vec<u8>>,
    /// Whether the paths come from a list, which a deleted one simply leaves.
    pub is_listed: bool,
    /// Whether the source may be emptied, as a spool is.
    pub may_be_empty: bool,
    /// Counts the runs of the installation, or is 0. It goes back only in an exact copy of the machine.
    pub sequence: u64,
}

/// One installation of Farshore. A recovery or a clone is a new one.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Installation {
    /// A random number of 40 bits.
    pub id: u64,
    /// The name of its machine, which a new host name does not change.
    pub machine: String,
    /// The installations whose snapshots it has taken over.
    pub continues: Vec<u64>,
    /// When it did so, in Unix milliseconds.
    pub since_ms: u64,
}

/// What a backup has read.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum SourceKind {
    /// An earlier release made it.
    #[default]
    Unknown,
    /// Files, whose paths mean the same in every snapshot of the machine.
    Files,
    /// A stream or the disks of a virtual machine, whose names are made up.
    Dump,
}

/// What a backup left out on purpose.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Exclusions {
    /// Its exclude patterns.
    #[serde(with = "crate::pattern::stored")]
    pub patterns: Vec<Pattern>,
    /// What other rules left out: markers, ignore files, sizes and file system boundaries.
    pub paths: Vec<Vec<u8>>,
}

/// A mount point.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Mount {
    /// Its absolute path.
    pub path: Vec<u8>,
    /// The files and the bytes that were last saved from it. Zero once its data has moved.
    pub amount: [u64; 2],
    /// Whether it is a gap in this snapshot.
    pub is_gone: bool,
}

impl Mount {
    /// Its state after a backup that found `amount` there. Without a mount, half of the old data counts as
    /// moved or restored, and less as stray writes to the mount point.
    pub fn after(&self, is_mounted: bool, amount: [u64; 2]) -> Mount {
        let is_gone = !is_mounted && (0..2).any(|by| amount[by].saturating_mul(2) < self.amount[by]);
        let amount = match (is_mounted, is_gone) {
            (true, _) => amount,
            (_, true) => self.amount,
            _ => [0; 2],
        };
        Mount { path: self.path.clone(), amount, is_gone }
    }
}

impl Scope {
    /// What nodes get to know of it.
    pub fn lineage(&self) -> Lineage {
        let mut lineage = Lineage::default();
        if let Some(installation) = &self.origin.installation {
            lineage.installation = Some(installation.id);
            lineage.continues.clone_from(&installation.continues);
            lineage.since_ms = installation.since_ms;
        }
        lineage.recovered_ms = self.origin.recovered_ms;
        lineage.job = self.origin.job.as_ref().map(|(_, name)| Lineage::job_key(name));
        lineage.chain = self.evidence.chain_ms.map(Lineage::truncate);
        lineage.needs = self.fillers.iter().map(|(_, time_ms)| *time_ms).collect();
        lineage.needs.sort_unstable();
        lineage.needs.dedup();
        lineage
    }

    /// What tells a snapshot of these paths from other streams, if it is known to be one.
    pub(crate) fn stream(&self, paths: &[Vec<u8>]) -> Option<Stream> {
        let is_unnamed = self.kind != SourceKind::Files && paths == [UNNAMED_STREAM];
        (is_unnamed || self.command.is_some())
            .then_some(Stream { command: self.command.unwrap_or(0), is_unnamed })
    }

    /// Decodes the plaintext of the field.
    pub fn decode(bytes: &[u8]) -> Option<Scope> {
        let (scope, rest) = postcard::take_from_bytes(bytes).ok()?;
        let (system, rest) = postcard::take_from_bytes(rest).unwrap_or_default();
        let (evidence, rest) = postcard::take_from_bytes(rest).unwrap_or_default();
        Some(Scope { system, evidence, command: postcard::from_bytes(rest).unwrap_or_default(), ..scope })
    }

    /// The plaintext of the field.
    pub fn encode(&self) -> Vec<u8> {
        if self.command.is_some() {
            super::nodes::encode(&(self, &self.system, &self.evidence, self.command))
        } else if self.evidence != Evidence::default() {
            super::nodes::encode(&(self, &self.system, &self.evidence))
        } else if self.system != SystemRecord::default() {
            super::nodes::encode(&(self, &self.system))
        } else {
            super::nodes::encode(self)
        }
    }

    pub(crate) fn patterns(&self) -> Option<&[Pattern]> {
        self.exclusions.as_ref().map(|exclusions| &exclusions.patterns[..])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_encoding_is_stable_and_may_grow() {
        let stored = b"\x01\x07\x02pc\x01\x06\x05\x04\x01\x01j\x03c.j\x01\x02/u\x00\x01\x08\
            \x01\x01\x01\x04**/x\x00\x01\x01\x02/l\x00\x01\x02/m\x02\x03\x01\x01\x00\x01\x02/m\x09";
        let scope = Scope::decode(&[&stored[..], b"later"].concat()).unwrap();
        assert_eq!(scope.encode(), stored);
        let longer = [&stored[..], b"\x01\x01\x07\x02lp\x01\x03lvm\x01x"].concat();
        let with_system = Scope::decode(&[&longer[..], b"later"].concat()).unwrap();
        assert_eq!((with_system.encode(), &*with_system.system.layout["lvm"]), (longer, "x"));
        let longest = [
            &stored[..],
            b"\x00\x00\x01\x02/m\x07\x01\x02/u\x01\x02/w\x01\x02\x09\x01\x05\x01\x01\x01\x04\x01\x03",
        ]
        .concat();
        let with_evidence = Scope::decode(&[&longest[..], b"later"].concat()).unwrap();
        let of_stream = [&longest[..], b"\x01\x05"].concat();
        let with_command = Scope::decode(&[&of_stream[..], b"later"].concat()).unwrap();
        assert_eq!((with_command.encode(), with_command.command), (of_stream, Some(5)));
        assert_eq!((with_evidence.encode(), with_evidence.evidence.volume_at(b"/m/x")), (longest, Some(7)));
        assert_eq!(scope.mounts, [Mount { path: b"/m".into(), amount: [2, 3], is_gone: true }]);
        assert_eq!((scope.lineage().continues, scope.lineage().needs), (vec![6], vec![9]));
        assert_eq!(Scope::decode(&stored.map(|byte| if byte == b'x' { b'[' } else { byte })), None);
    }
}
