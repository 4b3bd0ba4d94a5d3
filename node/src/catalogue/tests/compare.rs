//! Compares every query of a view with the model.

use super::audit::records;
use super::commands::NODES;
use super::model::Model;
use crate::catalogue::*;
use farshore_core::catalogue::*;
use farshore_core::id::*;

fn every<T, K: Copy>(mut page: impl FnMut(Option<K>) -> Page<T, K>) -> Vec<T> {
    let mut rows = Vec::new();
    let mut at = None;
    loop {
        let part = page(at);
        rows.extend(part.rows);
        match part.next {
            Some(next) => at = Some(next),
            None => return rows,
        }
    }
}

pub(super) fn compare(view: &View, model: &Model) {
    assert_eq!(view.cluster(), model.cluster);
    assert_eq!(view.time_ms(), model.time_ms);
    assert_eq!(view.nodes().unwrap(), model.nodes.values().cloned().collect::<Vec<_>>());
    assert_eq!(view.intent().unwrap(), model.intent);
    assert_eq!((view.level(), view.node_levels().unwrap()), (model.level(), model.node_levels.clone()));
    assert_eq!(view.incarnations().unwrap(), model.incarnations);
    assert_eq!(view.migrations().unwrap(), model.migrations.values().cloned().collect::<Vec<_>>());
    assert_eq!(view.upkeep().unwrap(), model.upkeep);
    let clients = view.clients().unwrap().into_iter().map(|(name, grants)| (name.to_string(), grants));
    assert_eq!(clients.collect::<std::collections::BTreeMap<_, _>>(), model.clients);
    let jobs = view.jobs().unwrap().into_iter().map(|(repo, job)| ((repo, job.name.to_string()), job));
    assert_eq!(jobs.collect::<std::collections::BTreeMap<_, _>>(), model.jobs);
    let mut moved = Vec::new();
    for subject in view.moved_subjects().unwrap() {
        moved.extend(view.moved(subject, None, 999).unwrap().into_iter().map(|pack| (subject, pack)));
    }
    assert_eq!(moved, model.moved.iter().copied().collect::<Vec<_>>());
    let verifications = view.verifications().unwrap();
    let of_model = model.verifications.iter().map(|(number, (row, _))| (*number, *row));
    assert_eq!(verifications, of_model.collect::<Vec<_>>());
    for (number, (_, stripes)) in &model.verifications {
        let rows = view.verified_stripes(*number, None, 999).unwrap();
        assert_eq!(rows, stripes.iter().map(|(pack, row)| (*pack, *row)).collect::<Vec<_>>());
    }
    let repos = every(|at| view.repos(at, 2).unwrap());
    assert_eq!(repos, model.repos.values().cloned().collect::<Vec<_>>());
    let sessions = every(|at| view.sessions(at, 2).unwrap());
    assert_eq!(sessions, model.sessions.values().cloned().collect::<Vec<_>>());
    assert_eq!(
        every(|at| view.all_packs(at.unwrap_or_default(), 2).unwrap()),
        model.packs.values().cloned().collect::<Vec<_>>()
    );
    for repo in model.repos.values() {
        compare_repo(view, model, repo);
    }
    for pack in model.packs.values() {
        let ids = model.tables[&pack.no.0].clone();
        assert_eq!(view.chunks_of(pack.no).unwrap(), ids);
        let homed = model.locations().filter(|((repo, _), c)| *repo == pack.repo && c.pack == pack.no);
        let homed = homed.map(|(_, chunk)| chunk.ordinal).collect::<std::collections::BTreeSet<_>>();
        assert_eq!(view.ordinals_of(pack).unwrap().iter().collect::<std::collections::BTreeSet<_>>(), homed);
        for (ordinal, from) in
            homed.first().zip(Some(PackNo(0))).into_iter().chain(homed.last().zip(Some(pack.no)))
        {
            let next = view.skip_unneeded(pack.repo, &LiveSet::from_iter([*ordinal]), from).unwrap();
            assert!(next.is_some_and(|next| (from..=pack.no).contains(&next)), "{next:?} for {pack:?}");
        }
        assert_eq!(view.pack_by_id(pack.repo, pack.id).unwrap().as_ref(), Some(pack));
        assert_eq!(view.pack_of_stripe(pack.stripe.id).unwrap().as_ref(), Some(pack));
    }
    let weak = every(|at| view.under_target(at.unwrap_or_default(), 2).unwrap());
    assert_eq!(weak, model.under_target.iter().copied().collect::<Vec<_>>());
    let mut condemned = Vec::new();
    for id in (0..=NODES + 1).map(NodeId) {
        let held = every(|at| view.packs_held_by(id, at.unwrap_or_default(), 2).unwrap());
        assert_eq!(held, model.held_by(id));
        condemned.extend(every(|at| view.condemned(id, at, 2).unwrap()));
    }
    assert_eq!(view.exports().unwrap(), model.exports);
    assert_eq!(records(view), model.audit);
    assert_eq!(condemned, model.condemned.iter().copied().collect::<Vec<_>>());
    let counts = view.counts();
    assert_eq!(counts.packs, model.packs.len() as u64);
    assert_eq!(counts.pack_bytes, model.packs.values().map(|pack| pack.len).sum::<u64>());
    assert_eq!(counts.trash, model.trash.len() as u64);
    assert_eq!(counts.condemned_packs, model.condemned_packs.len() as u64);
    assert_eq!(counts.chunks, model.chunks.len() as u64);
    assert_eq!(counts.under_target, model.under_target.len() as u64);
    assert_eq!(counts.condemned, model.condemned.len() as u64);
    assert_eq!(counts.snapshots, model.snapshots.len() as u64);
}

fn compare_repo(view: &View, model: &Model, repo: &RepoRecord) {
    let recoding = view.repo_use(repo.id).unwrap().recoding;
    assert_eq!(recoding, model.recodings.get(&repo.id).map(|open| (*open, repo.policy)));
    assert_eq!(view.repo_by_name(repo.name.as_str()).unwrap().as_ref(), Some(repo));
    let mine = |pack: &&PackRecord| pack.repo == repo.id;
    let packs = every(|at| view.packs(repo.id, at.unwrap_or_default(), 2).unwrap());
    assert_eq!(packs, model.packs.values().filter(mine).cloned().collect::<Vec<_>>());
    let from_one = view.packs(repo.id, PackNo(1), 99).unwrap().rows;
    let model_from_one = model.packs.values().filter(mine).filter(|pack| pack.no >= PackNo(1));
    assert_eq!(from_one, model_from_one.cloned().collect::<Vec<_>>());
    let ids = (0..20).map(|i| ChunkId([i; 32])).collect::<Vec<_>>();
    let found = ids.iter().map(|id| model.chunks.get(&(repo.id, *id)).map(|all| all[0])).collect::<Vec<_>>();
    assert_eq!(view.lookup(repo.id, &ids).unwrap(), found);
    let offered = ids.iter().map(|id| model.offered(repo.id, *id)).collect::<Vec<_>>();
    assert_eq!(view.offered(repo.id, &ids).unwrap(), offered);
    let trash = every(|at| view.trash(repo.id, at, 2).unwrap());
    let without_live = |row: &SnapshotRecord| SnapshotRecord { live: Vec::new(), ..row.clone() };
    let of_model = model.trash.values().filter(|s| s.repo == repo.id).map(without_live);
    assert_eq!(trash, of_model.collect::<Vec<_>>());
    let quota = view.quota(repo.id).unwrap();
    assert_eq!(quota.map(|of| of.quota), model.quotas.get(&repo.id).map(|(quota, _)| *quota));
    assert!(quota.is_none_or(|of| of.bytes == model.bytes_of(repo.id)), "{quota:?}");
    assert_eq!(view.settings(repo.id).unwrap(), model.settings.get(&repo.id).cloned().unwrap_or_default());
    for row in model.snapshots.values().chain(model.trash.values()).filter(|s| s.repo == repo.id) {
        let marks = model.marks.get(&(repo.id, row.id)).copied().unwrap_or_default();
        assert_eq!(view.marks(repo.id, row.id).unwrap(), marks);
    }
    compare_use(view, model, repo);
    let next = model.ordinals.get(&repo.id).copied().unwrap_or(0);
    assert_eq!(view.next_ordinal(repo.id).unwrap(), Ordinal(next));
    let snapshots = every(|at| view.snapshots(repo.id, at, 2, true).unwrap());
    let of_model = model.snapshots.values().filter(|s| s.repo == repo.id).cloned();
    assert_eq!(snapshots, of_model.collect::<Vec<_>>());
    for row in &snapshots {
        assert_eq!(view.snapshot(repo.id, row.id).unwrap().as_ref(), Some(row));
    }
    assert!(view.snapshots(repo.id, None, 9, false).unwrap().rows.iter().all(|row| row.live.is_empty()));
}

/// Recomputes the garbage collection inputs and ordinals one by one, and compares them.
fn compare_use(view: &View, model: &Model, repo: &RepoRecord) {
    let of = view.repo_use(repo.id).unwrap();
    let all = model.snapshots.values().chain(model.trash.values()).filter(|s| s.repo == repo.id);
    let live = all
        .flat_map(|s| roaring::RoaringTreemap::deserialize_from(&s.live[..]).unwrap())
        .collect::<std::collections::BTreeSet<_>>();
    assert_eq!(of.live, live.iter().copied().map(Ordinal).collect());
    let present = model.present(repo.id);
    assert!(live.iter().all(|ordinal| present.contains_key(ordinal)), "a snapshot lacks a chunk");
    for pack in view.pack_uses(&of, PackNo(0), 99).unwrap().rows {
        let homed = model.locations().filter(|((r, _), c)| *r == repo.id && c.pack == pack.no);
        assert_eq!(pack.live, homed.filter(|(_, c)| live.contains(&c.ordinal.0)).count() as u64);
        assert_eq!(pack.condemned, model.condemned_packs.get(&pack.no.0).copied());
    }
    let mine = || model.sessions.values().filter(|session| session.repo == repo.id);
    assert_eq!(of.oldest_session, mine().map(|session| session.opened).min());
    assert_eq!(of.first_own, mine().map(|session| session.first_pack).min());
}
