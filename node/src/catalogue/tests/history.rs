//! Telling an earlier state of a catalogue from another history.

use super::commands::{new_catalogue, prologue, rise, snapshot};
use crate::catalogue::View;
use crate::catalogue::history::Claim;
use farshore_core::catalogue::*;
use farshore_core::id::*;

fn after(commands: &[Command]) -> View {
    let catalogue = new_catalogue();
    let actor = Actor::Client("operator".parse().unwrap());
    let setup = prologue().into_iter().chain(rise()).map(|command| (Actor::Node(NodeId(1)), command));
    let mut tx = catalogue.begin();
    for ((actor, command), index) in setup.chain(commands.iter().map(|c| (actor.clone(), c.clone()))).zip(1..)
    {
        let reply = tx.apply(index, &Proposal { time_ms: 7, actor, command }).unwrap();
        assert!(!matches!(reply, Reply::Refused(_)), "{reply:?}");
    }
    tx.commit().unwrap();
    catalogue.view().unwrap()
}

fn commit(number: u8) -> Command {
    let snapshot = SnapshotRecord { id: SnapshotId([number; 32]), ..snapshot(0, 0, &[], 0) };
    Command::CommitSnapshot { session: SessionId([0; 16]), snapshot, replaces: None }
}

fn change(change: RepoChange) -> Command {
    Command::ChangeRepository { repo: RepoId([0; 16]), change }
}

fn purge(numbers: std::ops::Range<u8>) -> [Command; 2] {
    let snapshots: Vec<_> = numbers.map(|number| SnapshotId([number; 32])).collect();
    [
        RepoChange::Forget { snapshots: snapshots.clone(), bypass: false },
        RepoChange::Purge { snapshots, early: true },
    ]
    .map(change)
}

#[test]
fn an_earlier_state_has_nothing_extra_however_much_was_purged_since() {
    let commands: Vec<Command> = (0..30).map(commit).chain(purge(0..2)).chain(purge(2..29)).collect();
    let now = after(&commands);
    for len in 0..=commands.len() {
        let extra = after(&commands[..len]).beyond(&now).unwrap();
        assert!(!extra.activity && !extra.has_acknowledged(), "after {len} commands: {extra:?}");
    }
}

#[test]
fn each_side_of_a_fork_has_only_its_own_snapshots_and_changes() {
    let left = after(&[commit(0), commit(1)]);
    let right = after(&[&[commit(0), commit(2)], &purge(0..1)[..]].concat());
    let own = |view: &View, other: &View| {
        let extra = view.beyond(other).unwrap();
        (Vec::from_iter(extra.snapshots.iter().map(|snapshot| snapshot.id.0[0])), extra.changes)
    };
    assert_eq!([own(&left, &right), own(&right, &left)], [(vec![1], 0), (vec![2], 2)]);
}

#[test]
fn a_claim_is_activity_but_no_promise() {
    let claim = Claim::Stripe(StripeId([5; StripeId::LEN]));
    let before = after(&[]);
    let claimed = after(&[Claim::command([claim])]);
    assert!(claimed.has_claimed(claim).unwrap() && !before.has_claimed(claim).unwrap());
    let extra = claimed.beyond(&before).unwrap();
    assert!(extra.activity && !extra.has_acknowledged());
}
