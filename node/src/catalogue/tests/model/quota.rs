//! The model's quotas, recomputed on every use.

use super::{Model, no};
use farshore_core::catalogue::*;
use farshore_core::id::RepoId;

const DAY: u64 = 24 * 60 * 60 * 1_000;

impl Model {
    pub(crate) fn bytes_of(&self, repo: RepoId) -> u64 {
        let mine = self.packs.values().filter(|pack| pack.repo == repo);
        let used = mine.filter(|pack| !self.condemned_packs.contains_key(&pack.no.0));
        used.map(|pack| pack.stripe.shard_len * pack.stripe.shards.len() as u64).sum()
    }

    pub(super) fn too_many_sessions(&self, repo: RepoId) -> Option<Reply> {
        let max = self.quotas.get(&repo)?.0.sessions?;
        let open = self.sessions.values().filter(|session| session.repo == repo).count();
        (open >= max as usize).then(|| self.over(repo, OverQuota::Sessions(open as u32)))
    }

    pub(super) fn too_much(&mut self, repo: RepoId, before: u64) -> Option<Reply> {
        let now = self.bytes_of(repo);
        let day = self.time_ms / DAY;
        if now <= before {
            return None;
        }
        let (quota, days) = self.quotas.get_mut(&repo)?;
        *days.entry(day).or_default() += now - before;
        let quota = *quota;
        let today = days[&day];
        match (quota.bytes, quota.daily_bytes) {
            (Some(max), _) if now > max => Some(self.over(repo, OverQuota::Bytes(max))),
            (_, Some(max)) if today > max => Some(self.over(repo, OverQuota::DailyBytes(max))),
            _ => None,
        }
    }

    /// Revives the packs that a snapshot references and checks the quota.
    pub(super) fn revive_needed(&mut self, repo: RepoId, live: &roaring::RoaringTreemap) -> Option<Reply> {
        let before = self.bytes_of(repo);
        let needed =
            self.locations().filter(|((of, _), chunk)| *of == repo && live.contains(chunk.ordinal.0));
        for pack in needed.map(|(_, chunk)| chunk.pack.0).collect::<Vec<_>>() {
            self.condemned_packs.remove(&pack);
        }
        let now = self.bytes_of(repo);
        let max = self.quotas.get(&repo)?.0.bytes.filter(|max| now > before && now > *max)?;
        Some(self.over(repo, OverQuota::Bytes(max)))
    }

    fn over(&self, repo: RepoId, over: OverQuota) -> Reply {
        no(Refusal::OverQuota(self.repos[&repo].name.clone(), over))
    }
}
