//! Plans garbage collection for one repository. Pure.

use crate::catalogue::{PackUse, RepoUse};
use farshore_core::id::PackNo;
use farshore_core::mutant::{Mutant, mutant};
use std::collections::BTreeSet;

/// A repository's garbage statistics. Sizes are before erasure coding.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Totals {
    /// All packs.
    pub packs: u64,
    /// Bytes of all packs.
    pub bytes: u64,
    /// Packs without a live chunk that can be condemned.
    pub dead: u64,
    /// Bytes of the `dead` packs.
    pub dead_bytes: u64,
    /// Condemned packs that still have no live chunk.
    pub condemned: u64,
    /// Bytes of the `condemned` packs.
    pub condemned_bytes: u64,
    /// Condemned packs that wait for a session opened before their condemnation.
    pub waiting: u64,
    /// Packs without a live chunk that may belong to an open session.
    pub in_use: u64,
    /// Bytes of the `in_use` packs.
    pub in_use_bytes: u64,
    /// Packs whose live fraction is below the threshold, including those that need repair before
    /// compaction.
    pub sparse: u64,
    /// Bytes that compacting the `sparse` packs would free.
    pub sparse_bytes: u64,
    /// Packs that need re-encoding.
    pub recode: u64,
    /// Bytes of the `recode` packs.
    pub recode_bytes: u64,
}

/// The garbage collection actions to propose.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct GarbagePlan {
    /// Packs to condemn.
    pub condemn: Vec<PackNo>,
    /// Condemned packs that are live again.
    pub revive: Vec<PackNo>,
    /// Packs to drop: condemned before this scan, still dead, and not waiting for a session.
    pub drop: Vec<PackUse>,
    /// Packs to compact because they are sparse or need re-encoding, ascending.
    pub sparse: Vec<PackUse>,
    /// Degraded packs that need re-encoding.
    pub recode_weak: Vec<PackUse>,
}

impl GarbagePlan {
    /// Spares the `packs` of this plan that need no re-encoding. A condemned pack is not deduplicated against,
    /// so the next backup would upload again what a recovery has adopted.
    pub(crate) fn retain_recoding(&mut self, packs: &[PackUse]) {
        let recoded = BTreeSet::from_iter(packs.iter().filter(|pack| pack.other_code).map(|pack| pack.no));
        self.condemn.retain(|no| recoded.contains(no));
        self.sparse.retain(|pack| pack.other_code);
    }
}

/// Classifies one repository's packs and adds them to `totals`. Packs with fewer than
/// `sparse_percent` percent live chunks are compacted.
pub fn plan_garbage(
    of: &RepoUse,
    packs: &[PackUse],
    sparse_percent: u64,
    totals: &mut Totals,
) -> GarbagePlan {
    let mut plan = GarbagePlan::default();
    for pack in packs {
        totals.packs += 1;
        totals.bytes += pack.len;
        match pack.as_condemned() {
            Some(_) if pack.live > 0 && !mutant(Mutant::OfferCondemned) => plan.revive.push(pack.no),
            Some(condemned) => {
                totals.condemned += 1;
                totals.condemned_bytes += pack.len;
                let waits = of.oldest_session.is_some_and(|opened| opened <= condemned.at);
                if waits && !mutant(Mutant::DropUnderSession) && !mutant(Mutant::TakeGone) {
                    totals.waiting += 1;
                } else if condemned.at <= of.looked {
                    plan.drop.push(*pack);
                }
            }
            None if may_be_own(of, pack.no) => {
                if pack.live == 0 {
                    totals.in_use += 1;
                    totals.in_use_bytes += pack.len;
                }
                // Counted as pending now, and re-encoded once the open sessions have ended.
                if pack.other_code {
                    totals.recode += 1;
                    totals.recode_bytes += pack.len;
                }
            }
            None if pack.live == 0 => {
                totals.dead += 1;
                totals.dead_bytes += pack.len;
                plan.condemn.push(pack.no);
            }
            None if pack.other_code => {
                totals.recode += 1;
                totals.recode_bytes += pack.len;
                // A scheme that does not fit the nodes may be why the pack is degraded, so
                // re-encode it too, but last.
                if pack.weak { plan.recode_weak.push(*pack) } else { plan.sparse.push(*pack) }
            }
            None if pack.live * 100 < pack.chunks * sparse_percent => {
                totals.sparse += 1;
                totals.sparse_bytes += pack.len * (pack.chunks - pack.live) / pack.chunks;
                // Repair a degraded pack first, since compaction has to read its shards.
                if !pack.weak {
                    plan.sparse.push(*pack);
                }
            }
            None => {}
        }
    }
    plan
}

fn may_be_own(of: &RepoUse, no: PackNo) -> bool {
    of.first_own.is_some_and(|first| no >= first)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalogue::LiveSet;
    use farshore_core::catalogue::PackKind;
    use farshore_core::id::RepoId;

    fn pack(no: u64, live: u64, condemned: Option<u64>) -> PackUse {
        PackUse {
            no: PackNo(no),
            kind: PackKind::Data,
            len: 100,
            chunks: 10,
            live,
            condemned,
            weak: false,
            other_code: false,
        }
    }

    fn repo(first_own: Option<u64>, oldest_session: Option<u64>) -> RepoUse {
        RepoUse {
            repo: RepoId([1; 16]),
            looked: 50,
            live: LiveSet::default(),
            first_own: first_own.map(PackNo),
            oldest_session,
            sessions: 0,
            recoding: None,
            nodes: Vec::new(),
        }
    }

    #[test]
    fn a_round_that_only_recodes_spares_dead_and_sparse_packs() {
        let recoded = |no, live| PackUse { other_code: true, ..pack(no, live, None) };
        let packs = [pack(1, 0, None), pack(2, 1, None), recoded(3, 0), recoded(4, 10)];
        let mut plan = plan_garbage(&repo(None, None), &packs, 60, &mut Totals::default());
        plan.retain_recoding(&packs);
        assert_eq!((plan.condemn, plan.sparse), (vec![PackNo(3)], vec![packs[3]]));
    }

    #[test]
    fn each_pack_gets_what_is_due() {
        let packs = [
            pack(1, 0, None),
            pack(2, 5, None),
            pack(3, 6, None),
            pack(4, 0, Some(20)),
            pack(5, 0, Some(40)),
            pack(6, 1, Some(20)),
            PackUse { weak: true, ..pack(7, 5, None) },
            pack(8, 0, None),
            pack(9, 1, None),
        ];
        let mut totals = Totals::default();
        let plan = plan_garbage(&repo(Some(8), Some(30)), &packs, 60, &mut totals);
        assert_eq!(plan.condemn, [PackNo(1)]);
        assert_eq!(plan.revive, [PackNo(6)]);
        assert_eq!(plan.drop, [packs[3]], "5 waits for the session of 30");
        assert_eq!(plan.sparse, [packs[1]], "3 is full enough, 7 is degraded, 9 may belong to a session");
        let expected = Totals {
            packs: 9,
            bytes: 900,
            dead: 1,
            dead_bytes: 100,
            condemned: 2,
            condemned_bytes: 200,
            waiting: 1,
            in_use: 1,
            in_use_bytes: 100,
            sparse: 2,
            sparse_bytes: 100,
            ..Totals::default()
        };
        assert_eq!(totals, expected, "garbage in a degraded pack is counted");
        let plan = plan_garbage(&repo(None, None), &packs, 60, &mut Totals::default());
        assert_eq!(plan.drop.len(), 2, "no session is open");
        assert_eq!(plan.condemn, [PackNo(1), PackNo(8)]);
    }

    #[test]
    fn full_packs_are_re_encoded_too_and_degraded_ones_last() {
        let other = |no, live, weak| PackUse { other_code: true, weak, ..pack(no, live, None) };
        let packs = [
            other(1, 10, true),
            other(2, 10, false),
            other(3, 0, false),
            other(9, 10, false),
            pack(4, 10, None),
        ];
        let mut totals = Totals::default();
        let plan = plan_garbage(&repo(Some(8), None), &packs, 60, &mut totals);
        assert_eq!((plan.sparse, plan.recode_weak), (vec![packs[1]], vec![packs[0]]));
        assert_eq!(
            (totals.recode, totals.recode_bytes, totals.sparse),
            (3, 300, 0),
            "a pack of an open session counts as pending"
        );
        assert_eq!(plan.condemn, [PackNo(3)], "a dead pack is not compacted");
    }

    #[test]
    fn a_session_opened_by_the_condemnation_itself_is_waited_for() {
        let plan = plan_garbage(&repo(None, Some(20)), &[pack(4, 0, Some(20))], 60, &mut Totals::default());
        assert!(plan.drop.is_empty());
        let plan = plan_garbage(&repo(None, Some(21)), &[pack(4, 0, Some(20))], 60, &mut Totals::default());
        assert_eq!(plan.drop.len(), 1);
        let young = plan_garbage(&repo(None, None), &[pack(4, 0, Some(51))], 60, &mut Totals::default());
        assert!(young.drop.is_empty(), "condemned after this scan");
    }
}
