//! Which snapshots a commit marks as compared, and what answers do to a label.

use super::commands::{ACTOR, new_catalogue, prologue, recount, rise, snapshot};
use crate::catalogue::Catalogue;
use farshore_core::catalogue::*;
use farshore_core::id::*;
use farshore_core::retention::lineage::Lineage;
use farshore_core::retention::{Answer, Question};

const REPO: RepoId = RepoId([0; 16]);

fn apply(catalogue: &Catalogue, command: Command) -> Reply {
    let mut tx = catalogue.begin();
    let reply = tx.apply(catalogue.applied() + 1, &Proposal { time_ms: 77, actor: ACTOR, command }).unwrap();
    tx.commit().unwrap();
    recount(catalogue);
    reply
}

/// Has a snapshot for each lineage, numbered from 10.
fn catalogue(level: Vec<Command>, all: &[Lineage]) -> Catalogue {
    let catalogue = new_catalogue();
    let commits = (10..).zip(all).map(|(number, lineage)| {
        let mut snapshot = snapshot(number, 0, &[], 0);
        snapshot.label.tags = lineage.tags().map(|tag| tag.0).collect();
        snapshot.label.tags.sort();
        Command::CommitSnapshot { session: SessionId([0; 16]), snapshot, replaces: None }
    });
    for command in prologue().into_iter().chain(level).chain(commits) {
        assert!(!matches!(apply(&catalogue, command), Reply::Refused(_)));
    }
    catalogue
}

fn lineages(catalogue: &Catalogue) -> Vec<Lineage> {
    let rows = catalogue.view().unwrap().snapshots(REPO, None, 100, false).unwrap().rows;
    rows.iter().map(|row| row.label.lineage()).collect()
}

#[test]
fn a_commit_marks_the_chain_that_it_follows_and_no_other() {
    let of = |job, chain| Lineage { job: Some(job), chain, ..Lineage::default() };
    let follower = Lineage { follows: vec![Lineage::key_of(&[13; 32])], ..of(1, Some(9)) };
    let all = [of(1, None), of(2, None), of(1, Some(5)), of(1, None), follower];
    let marked = |level| Vec::from_iter(lineages(&catalogue(level, &all)).iter().map(|one| one.is_compared));
    assert_eq!(marked(rise()), [true, false, false, true, false]);
    assert_eq!(marked(Vec::new()), [false; 5], "a replica of an earlier release would differ");
}

#[test]
fn only_a_question_takes_an_answer_and_a_final_one_stays() {
    let departure =
        Lineage { departed_from: Some(1), question: Some(Question::Missing), ..Lineage::default() };
    let catalogue = catalogue(rise(), &[departure, Lineage::default()]);
    let answer = |number, answer| {
        let change = RepoChange::Answer { snapshot: SnapshotId([number; 32]), answer };
        apply(&catalogue, Command::ChangeRepository { repo: REPO, change })
    };
    for given in Answer::ALL {
        assert_eq!([answer(10, given), answer(11, given)], [Reply::Done, Reply::Done]);
    }
    let answers = Vec::from_iter(lineages(&catalogue).iter().map(|one| one.answer.map(|(answer, _)| answer)));
    assert_eq!(answers, [Some(Answer::Dropped), None]);
    assert!(matches!(answer(12, Answer::Dropped), Reply::Refused(Refusal::NoSnapshot(_))));
}
