//! `farshore repair snapshots`: saves what can still be read of damaged snapshots.

use crate::args::{Global, RepairCommand};
use crate::exit::{self, Exit};
use crate::input::profile;
use crate::input::signals::interruptible;
use crate::output::terminal::print_info;
use crate::rewriting;
use farshore_client::check::{self, Report, Subset};
use farshore_client::list::Filter;
use farshore_client::progress::Silent;
use farshore_client::{Repository, Snapshot, SnapshotId};

/// Runs `farshore repair`.
pub async fn run(command: RepairCommand, global: &Global) -> Result<u8, Exit> {
    let RepairCommand::Snapshots { read_data, originals } = command;
    let repository = profile::open(global).await?;
    let (mut snapshots, options) = rewriting::select(&repository, originals, global).await?;
    print_info(global, "checking the repository");
    let checking = check::Options { read: if read_data { Subset::All } else { Subset::Nothing } };
    let report = interruptible(repository.check(checking, &Silent)).await?;
    let damage = interruptible(repository.confirm_damage(&report)).await?;
    if damage.is_none() {
        print_info(global, "no snapshot is damaged");
        if !global.json {
            return Ok(exit::OK);
        }
        snapshots.clear();
    }
    rewriting::run(&repository, &snapshots, &options, damage.as_ref(), global).await?;
    if damage.is_some() && options.forget && !options.dry_run {
        let report = interruptible(repository.check(checking, &Silent)).await?;
        conclude(&repository, &report, &snapshots, global).await?;
    }
    Ok(exit::OK)
}

/// Reports the second check. Damage in a readable snapshot that was not selected is no failure.
async fn conclude(
    repository: &Repository,
    report: &Report,
    selected: &[Snapshot],
    global: &Global,
) -> Result<(), Exit> {
    let unreadable = repository.list(&Filter::default()).await?.unreadable;
    let is_hopeless =
        |id: &SnapshotId| selected.iter().any(|s| s.id == *id) || unreadable.iter().any(|s| s.id == *id);
    let ids =
        Vec::from_iter(report.broken.iter().map(|broken| broken.id).filter(is_hopeless).map(|id| id.short()));
    if !ids.is_empty() {
        let ids = ids.join(" ");
        return Err(Exit::code(
            exit::CHECK_FAILED,
            format!("these snapshots are still damaged: {ids}; `farshore check` says why"),
        ));
    }
    let text = if report.broken.is_empty() {
        "the check finds no damaged snapshot now; the status shows the lost data until the trash expires, \
         or until `farshore prune --erase`"
    } else {
        "other snapshots are still damaged; see `farshore check`"
    };
    print_info(global, text);
    Ok(())
}
