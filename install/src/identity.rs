//! Which machine this is. The state directory remembers its name, and tells a rename from a copy where it can.
//! Where it cannot, the jobs start new series until the user answers.

use crate::exit::Exit;
use farshore_client::format::scope::Installation;
use farshore_client::local::host_name;
use farshore_client::snapshot_index::HomeMove;
use farshore_core::host::real::{OsEntropy, SystemClock};
use farshore_core::host::{WallClock, random};
use farshore_core::os;
use farshore_core::retention::lineage::Lineage;
use farshore_sdk::files::{self, shell_word};
use farshore_sdk::health::{Code, Finding, Subject};
use serde::{Deserialize, Serialize};
use std::fs;
use std::path::Path;
use std::time::SystemTime;

pub const FILE: &str = "machine.json";
/// The host names and the predecessors that are remembered. The snapshots of further ones stay.
const REMEMBERED_MAX: usize = 16;

/// What a copy of the state directory does not share with the original, unless it is an exact image.
#[derive(Serialize, Deserialize, Clone, PartialEq, Default)]
struct Disk {
    machine_id: String,
    inode: u64,
    created: Option<SystemTime>,
}

/// Where the program runs now.
struct Place {
    host: String,
    boot_id: String,
    disk: Disk,
}

impl Place {
    fn of(state: &Path) -> Self {
        let created = os::birth_time(state);
        let inode = os::file_id(state).map_or(0, |(_, inode)| inode);
        let disk = Disk { machine_id: os::machine_id(), inode, created };
        Place { host: host_name(), boot_id: os::boot_id(), disk }
    }
}

#[derive(Serialize, Deserialize, Clone, PartialEq, Default)]
pub struct Identity {
    pub installation: Installation,
    /// When the machine was last recovered, in Unix milliseconds, or 0.
    pub recovered_ms: u64,
    /// Counts the backups of its jobs.
    pub sequence: u64,
    /// The host names that are known to be its own, newest first.
    hosts: Vec<String>,
    boot_id: String,
    disk: Disk,
    /// What it may be a copy of, until the user answers.
    pub former: Option<Box<Identity>>,
    /// Whether an exact clone or an old image has run its jobs too, until the user answers.
    #[serde(default)]
    pub is_forked: bool,
    /// The paths that recoveries have given its home.
    #[serde(default)]
    pub moves: Vec<HomeMove>,
}

impl Identity {
    fn new(machine: &str, place: &Place) -> Self {
        let mut new = Identity {
            hosts: vec![place.host.clone()],
            boot_id: place.boot_id.clone(),
            disk: place.disk.clone(),
            ..Identity::default()
        };
        new.start_afresh();
        new.installation.machine = machine.into();
        new
    }

    fn stored(state: &Path) -> Option<Self> {
        serde_json::from_slice(&fs::read(state.join(FILE)).ok()?).ok()
    }

    /// `None` if no job has run here, and nothing was recovered.
    pub fn read(state: &Path) -> Option<Self> {
        Some(Self::stored(state)?.moved_to(&Place::of(state)))
    }

    /// The lasting name of this machine.
    pub fn machine(state: &Path) -> String {
        Self::read(state).map_or_else(host_name, |own| own.installation.machine)
    }

    pub fn moves(state: &Path) -> Vec<HomeMove> {
        Self::stored(state).unwrap_or_default().moves
    }

    /// Creates it if necessary, and saves a change.
    pub fn update(state: &Path, change: impl FnOnce(&mut Identity)) -> Result<Self, Exit> {
        files::make_dir(state)?;
        // A network file system may have no locks on directories.
        let _lock = os::open_dir_lock(state).inspect(|dir| _ = dir.lock());
        let place = Place::of(state);
        let old = Self::stored(state);
        let mut new =
            old.clone().map_or_else(|| Identity::new(&place.host, &place), |old| old.moved_to(&place));
        change(&mut new);
        if old.as_ref() != Some(&new) {
            files::write(
                &state.join(FILE),
                &serde_json::to_string_pretty(&new).map_err(Exit::failure)?,
                false,
            )?;
        }
        Ok(new)
    }

    /// A host name that changes while the system runs is a rename. After a reboot, it may be a clone's.
    fn moved_to(mut self, place: &Place) -> Self {
        let knows_host = |one: &Identity| one.hosts.contains(&place.host);
        if let Some(former) =
            self.former.clone().filter(|former| former.disk == place.disk && knows_host(former))
        {
            self.adopt(&former.installation.machine, former.line(), 0);
        }
        let is_same_boot = self.boot_id == place.boot_id && !place.boot_id.is_empty();
        if self.disk == place.disk && (knows_host(&self) || is_same_boot) {
            remember(&mut self.hosts, vec![place.host.clone()]);
            return Identity { boot_id: place.boot_id.clone(), ..self };
        }
        let new =
            Identity::new(if knows_host(&self) { &self.installation.machine } else { &place.host }, place);
        Identity {
            recovered_ms: self.recovered_ms,
            moves: self.moves.clone(),
            former: self.former.take().or(Some(Box::new(self))),
            ..new
        }
    }

    /// Its installation and those before it.
    pub fn line(&self) -> Vec<u64> {
        [&[self.installation.id], &self.installation.continues[..]].concat()
    }

    /// Continues the series of these installations, whose last snapshot began at `last_ms`.
    pub fn adopt(&mut self, machine: &str, mut installations: Vec<u64>, last_ms: u64) {
        self.is_forked = false;
        installations.retain(|id| *id != self.installation.id);
        remember(&mut self.installation.continues, installations);
        self.installation.machine = machine.into();
        self.installation.since_ms = SystemClock.now_ms().max(last_ms);
        remember(&mut self.hosts, self.former.take().map_or(Vec::new(), |former| former.hosts));
    }

    /// Begins new series, under its host name.
    pub fn start_afresh(&mut self) {
        self.is_forked = false;
        if self.former.take().is_none() {
            self.installation = Installation::default();
            self.installation.id = Lineage::truncate(u64::from_be_bytes(random(&OsEntropy)));
        }
        self.installation.machine = host_name();
    }

    /// The machine that this one may be, while that is in doubt.
    pub fn former_machine(&self) -> Option<&str> {
        Some(&self.former.as_deref().or(self.is_forked.then_some(self))?.installation.machine)
    }

    /// The question to the user, if there is one.
    pub fn question(state: &Path) -> Option<Finding> {
        let own = Self::read(state)?;
        let former = own.former_machine()?;
        let how =
            if own.former.is_some() { "under another name or on another disk" } else { "from an old image" };
        let what = format!("may be {former} {how}, or a clone of it; the snapshots of both are kept");
        let next = format!(
            "if it is the same machine: farshore schedule identity --same-as {}; otherwise: farshore schedule identity --new",
            shell_word(former)
        );
        Some(Subject::Local("this machine".into()).finding(Code::MachineUnconfirmed, &what, next))
    }
}

fn remember<T: PartialEq>(known: &mut Vec<T>, new: Vec<T>) {
    known.retain(|old| !new.contains(old));
    known.splice(0..0, new);
    known.truncate(REMEMBERED_MAX);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(host: &str, boot_id: &str, inode: u64) -> Place {
        Place { host: host.into(), boot_id: boot_id.into(), disk: Disk { inode, ..Disk::default() } }
    }

    #[test]
    fn only_a_certain_rename_keeps_the_installation() {
        let old = Identity::new("desk", &place("desk", "1", 1));
        let after = |place| {
            let new = old.clone().moved_to(&place);
            assert_eq!(new.former.is_none(), new.installation == old.installation);
            (new.former.is_some(), new.installation.machine)
        };
        assert_eq!(after(place("desk", "2", 1)), (false, "desk".into()), "a reboot");
        assert_eq!(after(place("pc", "1", 1)), (false, "desk".into()), "a rename");
        assert_eq!(after(place("pc", "2", 1)), (true, "pc".into()), "an image or a rename");
        assert_eq!(after(place("desk", "1", 2)), (true, "desk".into()), "a copy");
        let back = old.clone().moved_to(&place("pc", "2", 1)).moved_to(&place("desk", "3", 1));
        assert!(back.former.is_none() && back.installation.continues == old.line());
    }
}
