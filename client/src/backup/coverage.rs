//! Works out a snapshot's scope: its origin, its mounts and what its rules have left out.

use super::parent::ParentSnapshot;
use super::{Extras, Run};
use crate::crypto::RepoKeys;
use crate::files::source::join;
use crate::format::scope::{Exclusions, Mount, Origin, Scope, SourceKind};
use crate::paths::PathMap;
use crate::progress::Event;
use crate::system::System;
use farshore_core::retention::lineage::Stream;
use std::collections::BTreeSet;

/// More sources are not watched one by one.
pub(super) const SOURCES_MAX: usize = 64;
const MOUNTS_MAX: usize = 256;
const ACL_NAMES_MAX: usize = 4_096;

impl Run<'_> {
    /// The scope before the source is read. The report then counts what is saved below each mount and source.
    pub(super) async fn begin_scope(&self, extras: Extras<'_>) -> Scope {
        let Run { ctx, report, .. } = self;
        if self.is_copy(extras) {
            return extras.copied.cloned().unwrap_or_default();
        }
        let is_dump = ctx.source.is_stream() || extras.disks.is_some();
        let mounted = if is_dump { BTreeSet::new() } else { self.mounted().await };
        let sources = PathMap::of(self.targets);
        let mounted = mounted.into_iter().filter(|path| sources.holder(path).is_some()).take(MOUNTS_MAX);
        let scope = Scope {
            origin: extras.origin.cloned().unwrap_or_default(),
            kind: if is_dump { SourceKind::Dump } else { SourceKind::Files },
            accepted: extras.accepted.into(),
            command: ctx.source.is_stream().then(|| hash_command(&ctx.keys, extras.command)),
            mounts: mounted.map(|path| Mount { path, ..Mount::default() }).collect(),
            ..Scope::default()
        };
        report.watch(scope.mounts.iter().map(|mount| &mount.path).chain(self.watched_sources()));
        scope
    }

    /// Completes the scope once the source is read.
    pub(super) fn end_scope(&self, scope: &mut Scope) {
        let Run { options, report, targets, .. } = self;
        scope.mounts.iter_mut().for_each(|mount| mount.amount = report.amount(&mount.path));
        scope.mounts.retain(|mount| mount.amount[0] > 0);
        let is_empty = |path: &&Vec<u8>| report.amount(path)[1] == 0 && !scope.origin.may_be_empty;
        scope.empty_sources =
            (targets.len() <= SOURCES_MAX).then(|| targets.iter().filter(is_empty).cloned().collect());
        let [left_out, unlisted] = report.list_left_out();
        scope.exclusions = Some(Exclusions { patterns: options.rules.patterns(), paths: left_out });
        scope.evidence.unlisted = unlisted;
    }

    /// Records the system, and names the disks that the `previous` snapshot did not skip.
    pub(super) fn add_system(&self, scope: &mut Scope, system: &System, previous: Option<&Scope>) {
        let accounts = self.report.take_acl_accounts().into_iter();
        let named = accounts.filter_map(|id| Some((id, system.accounts.get(&id)?.clone())));
        scope.system.acl_names = named.take(ACL_NAMES_MAX).collect();
        scope.system.layout.clone_from(&system.layout);
        let before = previous.and_then(|was| was.exclusions.as_ref());
        for disk in &system.skipped {
            if before.is_none_or(|before| !before.paths.contains(disk)) {
                let path = String::from_utf8_lossy(disk);
                let text = &format!(
                    "{path} is NOT saved, because it is another file system; to save it, add it to the paths"
                );
                self.report.event(Event::Notice { text });
            }
            if let Some(now) = scope.exclusions.as_mut().filter(|now| !now.paths.contains(disk)) {
                now.paths.push(disk.clone());
            }
        }
    }

    /// Whether the source is a snapshot of this or another program.
    pub(super) fn is_copy(&self, extras: Extras<'_>) -> bool {
        extras.copied.is_some() || self.ctx.source.is_snapshot()
    }

    pub(super) fn watched_sources(&self) -> &[Vec<u8>] {
        if self.targets.len() <= SOURCES_MAX { self.targets } else { &[] }
    }

    async fn mounted(&self) -> BTreeSet<Vec<u8>> {
        let root = [b"/".to_vec()];
        let mut all = BTreeSet::new();
        for dir in if self.targets.len() <= SOURCES_MAX { self.targets } else { &root } {
            let found = self.ctx.source.mounts_below(dir).await;
            all.extend(found.iter().map(|rest| if rest.is_empty() { dir.clone() } else { join(dir, rest) }));
        }
        all
    }
}

impl ParentSnapshot {
    /// Whether it can stand for a snapshot with an equal tree and the scope `now`. A job needs one of its own.
    pub(super) fn can_stand_for(&self, now: &Scope) -> bool {
        let was = &self.scope;
        let is_own = Origin { sequence: now.origin.sequence, ..was.origin.clone() } == now.origin;
        (now.origin.job.is_none() || is_own) && was.mounts == now.mounts && was.system == now.system
    }
}

/// A command may contain a password, so only a keyed hash of it is stored. No host has that name.
fn hash_command(keys: &RepoKeys, command: &[u8]) -> u64 {
    Stream::truncate(u128::from_be_bytes(keys.group("\0command", &[command.into()])))
}
