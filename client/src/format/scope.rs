//! A snapshot's scope: who made it, and what its backup looked at. The snapshots of the first releases have the
//! default.

use crate::files::accounts::AccountNames;
use crate::pattern::Pattern;
use farshore_core::id::{ChunkId, SnapshotId};
use farshore_core::retention::Question;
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
    /// The mount points at or below its paths from which it has files.
    pub mounts: Vec<Mount>,
    /// Its paths that held no data; `None` if that is unknown.
    pub empty_sources: Option<Vec<Vec<u8>>>,
    /// Up to feature level 15: for its gaps, the own time of the last ancestor that looked there.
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
    /// The unsettled questions of its series. `None` unless its backup has secured the files that left, as none
    /// did up to feature level 15. It follows the command.
    #[serde(skip)]
    pub(crate) questions: Option<Vec<Asked>>,
}

/// A question, with what a later backup needs to tell whether its files have returned.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Asked {
    /// The id of its departure.
    pub id: SnapshotId,
    pub question: Question,
    /// The tree of its files, with their number and size.
    pub root: ChunkId,
    pub files: u64,
    pub bytes: u64,
    /// The paths that the snapshot with this scope lacks for it, unless that is accepted or it lists them as unreadable.
    pub lacking: Vec<Vec<u8>>,
}

/// What a snapshot may lack although it exists. The fields without a comment only keep their places.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Evidence {
    volumes: BTreeMap<Vec<u8>, u64>,
    /// The directories in which more was left out than the exclusions list.
    pub unlisted: Vec<Vec<u8>>,
    /// The paths that a departure asks about. Up to feature level 15, the gaps that a job's rules had caused.
    pub withheld: Vec<Vec<u8>>,
    rules: BTreeSet<(u8, u64)>,
    /// Up to feature level 15: the own time of the job's snapshot from which on each has checked the one before it.
    pub audited_since_ms: Option<u64>,
    is_from_start: bool,
    filler_volumes: Vec<Option<u64>>,
    /// Up to feature level 15: the own time of the job's last run whose put-only key lacked its list.
    pub chain_ms: Option<u64>,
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
    /// The files and the bytes that were saved from it.
    pub amount: [u64; 2],
    /// Up to feature level 15: whether it had gone, and is a gap in this snapshot.
    pub is_gone: bool,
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

    /// Like [`Self::lineage`], with what only the snapshot's label has recorded.
    pub(crate) fn lineage_with(&self, label: Lineage) -> Lineage {
        let Lineage { installation, continues, since_ms, recovered_ms, job, chain, needs, .. } =
            self.lineage();
        let needs = if needs.is_empty() { label.needs } else { needs };
        Lineage {
            installation,
            continues,
            since_ms,
            recovered_ms,
            job,
            chain: chain.or(label.chain),
            needs,
            ..label
        }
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
        let (command, rest) = postcard::take_from_bytes(rest).unwrap_or_default();
        Some(Scope {
            system,
            evidence,
            command,
            questions: postcard::from_bytes(rest).unwrap_or_default(),
            ..scope
        })
    }

    /// The plaintext of the field.
    pub fn encode(&self) -> Vec<u8> {
        if self.questions.is_some() {
            super::nodes::encode(&(self, &self.system, &self.evidence, self.command, &self.questions))
        } else if self.command.is_some() {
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
        let asks =
            [&longest[..], b"\x00\x01\x01", &[7; 32], b"\x03", &[8; 32], b"\x05\x06\x01\x02/p"].concat();
        let with_question = Scope::decode(&[&asks[..], b"later"].concat()).unwrap();
        assert_eq!(with_question.encode(), asks);
        assert_eq!(with_question.questions.unwrap()[0].question, Question::Encrypted);
        assert_eq!((with_evidence.encode(), with_evidence.questions), (longest, None));
        assert_eq!(scope.mounts, [Mount { path: b"/m".into(), amount: [2, 3], is_gone: true }]);
        assert_eq!((scope.lineage().continues, scope.lineage().needs), (vec![6], vec![9]));
        assert_eq!(Scope::decode(&stored.map(|byte| if byte == b'x' { b'[' } else { byte })), None);
    }
}
