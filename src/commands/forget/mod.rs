//! `farshore forget`: removes snapshots by id or by a retention policy. Output and JSON fields
//! follow restic.

mod report;
mod table;

use crate::args::{ForgetArgs, Global};
use crate::exit::{self, Exit};
use crate::garbage;
use crate::input::filter::{filter_with_default_host, parse_filter};
use crate::input::profile;
use crate::input::retention::{parse_rules, parse_series};
use crate::install::identity::Identity;
use crate::jobs::file::JobsFile;
use crate::others;
use crate::output::terminal::typed_advice;
use crate::output::terminal::{self, print_info};
use crate::output::{json, text};
use farshore_client::Repository;
use farshore_client::client::purge::{forget_and_purge, kept_from_early_purge};
use farshore_client::list::{Filter, pick};
use farshore_client::retention::plan::Selection;
use farshore_client::retention::{ForgetPlan, Keep, Policy, lock_of};
use farshore_client::snapshot_index::{Saved, SnapshotIndex};
use farshore_core::id::SnapshotId;
use farshore_core::retention::Reason;
use farshore_core::units::{Bytes, total};
use farshore_sdk::files::shell_word;
use report::{Group, StoredPolicy};

/// Runs `farshore forget`.
pub async fn run(args: ForgetArgs, global: &Global) -> Result<u8, Exit> {
    let repository = profile::open(global).await?;
    let mut keep = parse_rules(&args)?;
    if args.show_policy {
        return show_policy(&repository, global).await;
    }
    if args.unset_policy {
        repository.store_policy(None).await?;
        others::note_change(repository.client(), repository.name().as_str(), "--no-retention", global).await;
        print_info(global, "the stored policy was removed");
        return Ok(exit::OK);
    }
    if args.set_policy {
        return set_policy(&repository, &keep, global).await;
    }
    if args.use_policy {
        let stored = repository.stored_policy().await?;
        keep.policy = stored.ok_or_else(|| {
            Exit::failure("the repository has no policy; store one with forget --keep-… --set-policy")
        })?;
    }
    let filter = filter_with_default_host(
        args.filter.clone().into(),
        &[&args.snapshots, args.series_of.as_slice()].concat(),
    )?;
    if !args.snapshots.is_empty() {
        return forget_by_id(&repository, &args, &filter, global).await;
    }
    // Removing everything needs an explicit filter, so `FARSHORE_HOST` does not count here.
    let explicit = parse_filter(args.filter.clone().into())?;
    let remove_all = remove_all(&args, &keep, &explicit)?;
    let mut plan = plan(&repository, &keep, &filter, &args, global).await?;
    if remove_all {
        drop_all(&mut plan);
    } else if !args.unsafe_allow_remove_all {
        plan.check()
            .map_err(|why| Exit::failure(format!("{why}; add --unsafe-allow-remove-all to confirm")))?;
    }
    let mut unlisted = Vec::new();
    if remove_all && args.series_of.is_none() {
        let (settings, now_ms) = repository.settings().await?;
        let departures = repository.list(&filter).await?.departures;
        unlisted.extend(
            departures
                .into_iter()
                .filter(|one| lock_of(one, &settings, now_ms).is_none() || args.bypass_governance),
        );
    }
    if remove_all && args.purge && args.series_of.is_none() {
        // A purge of everything includes the trash and the checkpoints of interrupted backups.
        for more in [repository.trash(&filter).await?, repository.checkpoints(&filter).await?] {
            unlisted.extend(more.with_departures());
        }
    }
    if global.json {
        let mut groups: Vec<Group> = plan.groups.iter().map(|group| Group::new(&plan, group)).collect();
        if !unlisted.is_empty() {
            groups.push(Group::removed(&unlisted));
        }
        json::print(&groups);
    } else if !global.quiet {
        if !remove_all {
            println!("Retention rules: {}", plan.describe());
        }
        if remove_all || !plan.policy.is_empty() {
            plan.groups.iter().for_each(|group| table::print_group(&plan, group, &args));
        }
        if !plan.expired.is_empty() {
            let size = Bytes(total(plan.expired.iter().map(|one| one.bytes)));
            println!(
                "remove {} of deleted files, {size}",
                text::count(plan.expired.len() as u64, "snapshot")
            );
        }
    }
    let mut removed = plan.removed();
    removed.extend(unlisted.iter().map(|snapshot| snapshot.id));
    remove(&repository, &removed, &args, global).await
}

async fn plan(
    repository: &Repository,
    keep: &Keep,
    filter: &Filter,
    args: &ForgetArgs,
    global: &Global,
) -> Result<ForgetPlan, Exit> {
    let index = repository.snapshot_index().await?;
    let mut selection = Selection::default();
    selection.filter = filter.clone();
    selection.groups = parse_series(&args.series)?;
    selection.recovered_ms = JobsFile::read(None)
        .ok()
        .and_then(|file| Identity::read(&file.config.state))
        .map_or(0, |own| own.recovered_ms);
    if let Some(name) = &args.series_of {
        let id = *selection.series_of.insert(pick(&index.snapshots(), name)?.id);
        if index.get(id).is_some_and(|member| index.is_forked(member))
            && let Some(file) = JobsFile::of_agent()
            && let Err(error) = Identity::update(&file.config.state, |own| own.is_forked = true)
        {
            terminal::warn(global, &format!("the status will not show the following: {}", error.message));
        }
        index.get(id).and_then(|member| doubt(&index, member)).inspect(|text| terminal::warn(global, text));
    }
    Ok(repository.plan_retention(&index, keep, &selection).await?)
}

/// Why a job's retention keeps snapshots that look like its own.
fn doubt(index: &SnapshotIndex, member: &Saved) -> Option<String> {
    if index.is_forked(member) {
        return Some("a clone or an old image of this machine has run this job too, so all earlier snapshots stay for 30 \
                     days; to say which it was, see: farshore schedule identity".into());
    }
    let others = index.namesakes(member).count() as u64;
    (others > 0).then(|| format!(
        "another installation has made {} under the same names, which this job leaves alone; if that was this \
         machine: farshore schedule identity --same-as {}",
        text::count(others, "snapshot"),
        shell_word(&member.machine)
    ))
}

/// Whether to remove every matching snapshot. An empty policy is an error unless that is explicitly
/// allowed.
fn remove_all(args: &ForgetArgs, keep: &Keep, filter: &Filter) -> Result<bool, Exit> {
    if keep.policy != Policy::default() || !keep.tags.is_empty() {
        return Ok(false);
    }
    if !args.unsafe_allow_remove_all {
        return Err(Exit::failure(
            "nothing says which snapshots to forget: give --keep-last N or another --keep-…, or snapshot ids",
        ));
    }
    if *filter == Filter::default() {
        return Err(Exit::failure(
            "--unsafe-allow-remove-all needs a policy, or a filter with --host, --tag or --path; nothing was removed",
        ));
    }
    Ok(true)
}

/// Marks every snapshot for removal, except locked ones.
fn drop_all(plan: &mut ForgetPlan) {
    for (_, verdict) in plan.groups.iter_mut().flat_map(|group| &mut group.rows) {
        verdict.reasons.retain(|reason| matches!(reason, Reason::Locked { .. }));
    }
}

async fn forget_by_id(
    repository: &Repository,
    args: &ForgetArgs,
    filter: &Filter,
    global: &Global,
) -> Result<u8, Exit> {
    let listing = repository.list(filter).await?;
    let ids = args.snapshots.iter().map(|name| listing.id_to_remove(name));
    let mut ids: Vec<SnapshotId> = ids.collect::<Result<_, _>>()?;
    ids.sort();
    ids.dedup();
    if global.json {
        let chosen = listing.snapshots.iter().filter(|s| ids.contains(&s.id));
        json::print(&[Group::removed(chosen)]);
        for bad in listing.unreadable.iter().filter(|bad| ids.contains(&bad.id)) {
            let id = bad.id.short();
            terminal::warn(
                global,
                &format!("snapshot {id} is removed too, but its metadata is unreadable: {}", bad.why),
            );
        }
    }
    remove(repository, &ids, args, global).await
}

/// Removes the snapshots, reports the result, and prunes if requested.
async fn remove(
    repository: &Repository,
    ids: &[SnapshotId],
    args: &ForgetArgs,
    global: &Global,
) -> Result<u8, Exit> {
    let short: Vec<String> = ids.iter().map(SnapshotId::short).collect();
    if ids.is_empty() {
        print_info(global, "there is nothing to forget");
        return Ok(exit::OK);
    }
    if args.purge
        && let Some((id, domain)) = kept_from_early_purge(repository, ids).await?.pop_first()
    {
        return Err(Exit::failure(format!(
            "snapshot {} is the last to survive the loss of {domain}, so nothing was removed; repeat this when \
             all stores are back and repaired, or without --purge",
            id.short()
        )));
    }
    if args.dry_run {
        print_info(
            global,
            &format!("Nothing was changed. Without --dry-run, these snapshots go: {}", short.join(" ")),
        );
    } else if args.purge {
        // This count includes snapshots that were already in the trash.
        let count = forget_and_purge(repository, ids, args.bypass_governance).await?;
        print_info(global, &format!("{} permanently removed", text::count(count.into(), "snapshot")));
    } else {
        // The cluster's count leaves out what an attempt has done whose answer was lost.
        repository.forget(ids, args.bypass_governance).await?;
        let count = text::count(ids.len() as u64, "snapshot");
        let days = repository.settings().await?.0.trash_ms() / 86_400_000;
        print_info(
            global,
            &format!(
                "{count} moved to the trash for {days} days{}",
                typed_advice("; use farshore undelete to recover")
            ),
        );
    }
    if args.prune {
        garbage::collect(repository.client(), repository.id(), args.dry_run, global).await?;
    }
    Ok(exit::OK)
}

async fn set_policy(repository: &Repository, keep: &Keep, global: &Global) -> Result<u8, Exit> {
    if keep.policy.is_empty() && keep.tags.is_empty() {
        return Err(Exit::failure(
            "no policy specified: give --keep-last N or another --keep-… with --set-policy",
        ));
    }
    if keep.group_by != Default::default() {
        return Err(Exit::failure("a stored policy always groups by host and paths; omit --group-by"));
    }
    repository.store_policy(Some(keep)).await?;
    others::note_change(repository.client(), repository.name().as_str(), "--keep-…", global).await;
    show_policy(repository, global).await
}

async fn show_policy(repository: &Repository, global: &Global) -> Result<u8, Exit> {
    let stored = repository.stored_policy().await?;
    // The stored policy has only hashes of tags. Planning with it resolves their names.
    let keep = Keep { policy: stored.clone().unwrap_or_default(), ..Keep::default() };
    let words = repository.plan_forget(&keep, &Filter::default()).await?.describe();
    if global.json {
        json::print(&StoredPolicy { policy: stored.map(|policy| policy.to_string()), text: words });
    } else if stored.is_some() {
        println!("{words}; applied automatically");
    } else {
        println!("the repository has no policy: no snapshot is removed automatically");
    }
    Ok(exit::OK)
}
