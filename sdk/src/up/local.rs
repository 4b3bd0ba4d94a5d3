//! Warns of stores that share a disk or a bucket, take turns, or lack space.

use super::state::{Member, State};
use crate::place::{Place, with_deadline};
use farshore_core::limits::{DISK_RESERVE_BYTES, SHARD_BYTES_MAX};
use farshore_core::units::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// A warning for each file system or bucket that stores of different providers share.
pub fn shared_devices(state: &State) -> Vec<String> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for member in state.staying() {
        let store = &member.store;
        let path = PathBuf::from(&member.store.location);
        let shared = match (store.url(), store.rclone().and_then(|path| path.rsplit_once(':'))) {
            _ if store.sftp().is_some() => store.sftp().map(|address| ("on one server", address.host)),
            (Some(url), _) => {
                Some(("in one bucket", format!("{:?}", (url.provider, url.bucket, store.server()))))
            }
            (_, Some((remote, _))) => Some(("on one remote of rclone", remote.to_owned())),
            _ => with_deadline(move || Place::of(&path))
                .map(|place| ("on one file system (is each disk mounted?)", place.device().to_string())),
        };
        shared.into_iter().for_each(|shared| groups.entry(shared).or_default().push(&member.label));
    }
    groups.retain(|_, labels| labels.iter().map(|label| label.provider()).collect::<BTreeSet<_>>().len() > 1);
    let warnings = groups.iter().map(|((shared, _), labels)| {
        let labels = labels.iter().map(|label| label.as_str()).collect::<Vec<_>>().join(", ");
        format!("the stores {labels} are {shared}, so one failure can take them all")
    });
    warnings.collect()
}

/// A warning if disks take turns beside further stores. Each then holds only its share of older backups.
pub(crate) fn taking_turns(state: &State) -> Option<String> {
    let disks = state.staying().filter(|member| member.store.is_directory() && member.store.away().is_some());
    let labels = Vec::from_iter(disks.map(|member| member.label.as_str()));
    (labels.len() > 1 && state.staying().count() > 2).then(|| {
        format!(
            "none of the disks {} restores everything alone, even if they take turns: a restore needs other stores too, \
             as the recovery sheet says",
            labels.join(", ")
        )
    })
}

/// A warning of the stores that would be lost with the cluster's directory.
pub fn on_home_disk(dir: &Path, state: &State) -> Option<String> {
    let device = |path: PathBuf| with_deadline(move || Place::of(&path).device());
    let home = device(dir.into())?;
    let stores =
        state.staying().filter(|member| member.store.is_directory() && member.store.absence().is_none());
    let stores = stores.filter(|member| device(member.store.location.clone().into()) == Some(home));
    let labels = Vec::from_iter(stores.map(|member| member.label.as_str())).join(", ");
    (!labels.is_empty()).then(|| {
        format!("this machine's own disk holds {labels}, which would be lost with it; is each disk mounted?")
    })
}

/// A warning for each directory whose disk is too small to take a shard beside the reserve.
pub fn without_space(dir: &Path, state: &State) -> Vec<String> {
    let needed = Bytes(DISK_RESERVE_BYTES + SHARD_BYTES_MAX as u64);
    let warning = |Member { label, store, .. }: &Member| {
        let free = Bytes(store.free_bytes(dir).filter(|free| store.is_directory() && *free < needed.0)?);
        Some(format!("store {label} has {free} free, and takes backups only while it has more than {needed}"))
    };
    state.staying().filter_map(warning).collect()
}
