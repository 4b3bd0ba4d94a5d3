//! `farshore forget`: removes snapshots by id or by a retention policy. Output and JSON fields
//! follow restic.

use crate::admin::garbage;
use crate::args::{ForgetArgs, Global};
use crate::context::filter::{self, filter_with_default_host};
use crate::context::profile;
use crate::exit::{self, Exit};
use crate::output::snapshot::{count_snapshots, snapshot_json};
use crate::output::terminal::print_info;
use crate::output::terminal::{self, display_path};
use crate::output::zone;
use farshore_client::Repository;
use farshore_client::list::{Filter, Snapshot};
use farshore_client::retention::{ForgetPlan, GroupPlan, Keep};
use farshore_core::id::SnapshotId;
use farshore_core::retention::{Policy, Reason, Verdict};
use farshore_core::units::rfc3339;
use serde_json::{Value, json};

/// Runs `farshore forget`.
pub async fn run(args: ForgetArgs, global: &Global) -> Result<u8, Exit> {
    let repository = profile::open(global).await?;
    let mut keep = keep(&args)?;
    if args.show_policy {
        return show_policy(&repository, global).await;
    }
    if args.unset_policy {
        repository.store_policy(None).await?;
        print_info(global, "no policy runs by itself any more");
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
    let filter = filter_with_default_host(args.filter.clone().into(), &args.snapshots)?;
    if !args.snapshots.is_empty() {
        return forget_by_id(&repository, &args, &filter, global).await;
    }
    // Removing everything needs an explicit filter, so `FARSHORE_HOST` does not count here.
    let said = filter::filter(args.filter.clone().into())?;
    let remove_all = remove_all(&args, &keep, &said)?;
    let mut plan = repository.plan_forget(&keep, &filter).await?;
    if remove_all {
        drop_all(&mut plan);
    } else if let Some(group) = plan.groups.iter().find(|group| group.emptied)
        && !args.unsafe_allow_remove_all
    {
        return Err(Exit::failure(format!(
            "refusing to delete the last snapshot of the group {}; nothing was removed; add --unsafe-allow-remove-all if it is meant",
            group.key
        )));
    }
    let mut unlisted = Vec::new();
    if remove_all && args.purge {
        // A purge of everything includes the trash and the checkpoints of interrupted backups.
        for more in [repository.trash(&filter).await?, repository.checkpoints(&filter).await?] {
            unlisted.extend(more.snapshots);
        }
    }
    if global.json {
        let mut groups: Vec<Value> = plan.groups.iter().map(|group| group_json(&plan, group)).collect();
        if !unlisted.is_empty() {
            groups.push(removed_json(&unlisted));
        }
        println!("{}", Value::from(groups));
    } else if !global.quiet {
        if !remove_all {
            println!("Applying Policy: {}", plan.words());
        }
        plan.groups.iter().for_each(|group| print_group(&plan, group, &args));
    }
    let mut removed = plan.removed();
    removed.extend(unlisted.iter().map(|snapshot| snapshot.id));
    remove(&repository, &removed, &args, global).await
}

/// Builds the retention rules from the flags.
fn keep(args: &ForgetArgs) -> Result<Keep, Exit> {
    let policy = Policy {
        keep_last: args.rules.keep_last,
        keep_hourly: args.rules.keep_hourly,
        keep_daily: args.rules.keep_daily,
        keep_weekly: args.rules.keep_weekly,
        keep_monthly: args.rules.keep_monthly,
        keep_yearly: args.rules.keep_yearly,
        keep_within: args.rules.keep_within,
        keep_within_hourly: args.rules.keep_within_hourly,
        keep_within_daily: args.rules.keep_within_daily,
        keep_within_weekly: args.rules.keep_within_weekly,
        keep_within_monthly: args.rules.keep_within_monthly,
        keep_within_yearly: args.rules.keep_within_yearly,
        keep_tags: vec![],
    };
    let tags =
        args.rules.keep_tag.iter().map(|list| list.split(',').map(|tag| tag.trim().to_owned()).collect());
    let group_by = args.group_by.parse().map_err(|e| Exit::failure(format!("--group-by: {e}")))?;
    Ok(Keep { policy, tags: tags.collect(), group_by, bypass: args.bypass_governance })
}

/// Whether to remove every matching snapshot. An empty policy is an error unless that is explicitly
/// allowed.
fn remove_all(args: &ForgetArgs, keep: &Keep, filter: &Filter) -> Result<bool, Exit> {
    if !keep.policy.is_empty() || !keep.tags.is_empty() {
        return Ok(false);
    }
    if !args.unsafe_allow_remove_all {
        return Err(Exit::failure(
            "no policy was specified, no snapshots will be removed; give --keep-last N or another --keep-…, or snapshot ids",
        ));
    }
    if *filter == Filter::default() {
        return Err(Exit::failure(
            "--unsafe-allow-remove-all needs a policy, or --host, --tag or --path that say which; nothing was removed",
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
    let ids = args.snapshots.iter().map(|name| listing.id_of(name));
    let mut ids: Vec<SnapshotId> = ids.collect::<Result<_, _>>()?;
    ids.sort();
    ids.dedup();
    if global.json {
        let chosen = listing.snapshots.iter().filter(|s| ids.contains(&s.id));
        println!("{}", Value::from(vec![removed_json(chosen)]));
        for bad in listing.unreadable.iter().filter(|bad| ids.contains(&bad.id)) {
            let id = bad.id.short();
            terminal::warn(
                global,
                &format!("snapshot {id} is removed too; nothing can be said of it: {}", bad.why),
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
        print_info(global, "no snapshots were removed");
        return Ok(exit::OK);
    }
    if args.dry_run {
        print_info(global, &format!("Would have removed the following snapshots:\n{{{}}}", short.join(" ")));
    } else {
        let count = repository.forget(ids, args.bypass_governance).await?;
        if args.purge {
            // This count includes snapshots that were already in the trash.
            let count = repository.purge(ids, true).await?;
            print_info(global, &format!("{} removed for good", count_snapshots(count.into())));
        } else {
            let days = repository.settings().await?.0.trash_ms() / 86_400_000;
            print_info(
                global,
                &format!(
                    "{} moved to the trash, for good in {days} days; farshore undelete brings back what is there",
                    count_snapshots(count.into())
                ),
            );
        }
    }
    if args.prune {
        garbage::collect(repository.client(), repository.id(), args.dry_run, global).await?;
    }
    Ok(exit::OK)
}

async fn set_policy(repository: &Repository, keep: &Keep, global: &Global) -> Result<u8, Exit> {
    if keep.policy.is_empty() && keep.tags.is_empty() {
        return Err(Exit::failure("which policy? give --keep-last N or another --keep-… with --set-policy"));
    }
    if keep.group_by != Default::default() {
        return Err(Exit::failure("a stored policy looks at groups of host and paths; leave --group-by out"));
    }
    repository.store_policy(Some(keep)).await?;
    show_policy(repository, global).await
}

async fn show_policy(repository: &Repository, global: &Global) -> Result<u8, Exit> {
    let stored = repository.stored_policy().await?;
    // The stored policy has only hashes of tags. Planning with it resolves their names.
    let keep = Keep { policy: stored.clone().unwrap_or_default(), ..Keep::default() };
    let words = repository.plan_forget(&keep, &Filter::default()).await?.words();
    if global.json {
        let text = stored.map(|policy| policy.to_string());
        println!("{}", json!({"message_type": "retention_policy", "policy": text, "text": words}));
    } else if stored.is_some() {
        println!("{words}; this runs by itself");
    } else {
        println!("the repository has no policy: nothing is forgotten by itself");
    }
    Ok(exit::OK)
}

fn when(verdict: &Verdict) -> String {
    let end = verdict.end();
    match (end.ends, end.by_newer, end.not_before_ms) {
        (false, ..) => "stays while the policy does".into(),
        (true, false, Some(ms)) => format!("goes after {}", rfc3339(ms)),
        (true, true, Some(ms)) => format!("goes for a newer one, not before {}", rfc3339(ms)),
        (true, _, None) => "goes for a newer one".into(),
    }
}

/// A group of snapshots that go without a policy having judged them.
fn removed_json<'a>(snapshots: impl IntoIterator<Item = &'a Snapshot>) -> Value {
    let remove: Vec<Value> = snapshots.into_iter().map(snapshot_json).collect();
    json!({"tags": null, "host": "", "paths": null, "keep": [], "remove": remove, "reasons": [], "suspects": []})
}

fn group_json(plan: &ForgetPlan, group: &GroupPlan) -> Value {
    let list = |kept: bool| -> Vec<Value> {
        group.rows.iter().filter(|(_, v)| v.kept() == kept).map(|(s, _)| snapshot_json(s)).collect()
    };
    let suspicion = |v: &Verdict| v.suspicion.map(|suspicion| suspicion.to_string());
    let reasons: Vec<Value> = group
        .rows
        .iter()
        .filter(|(_, verdict)| verdict.kept())
        .map(|(snapshot, verdict)| {
            let until: Vec<String> = verdict.reasons.iter().map(Reason::until).collect();
            let end = verdict.end();
            json!({
                "snapshot": snapshot_json(snapshot), "matches": plan.reasons(verdict), "until": until,
                "ends": end.ends, "by_newer": end.by_newer, "not_before": end.not_before_ms.map(rfc3339),
                "suspicion": suspicion(verdict),
            })
        })
        .collect();
    let odd = group.rows.iter().filter_map(|(s, v)| Some((s, suspicion(v)?)));
    let suspects: Vec<Value> =
        odd.map(|(s, why)| json!({"id": s.id.to_string(), "short_id": s.id.short(), "why": why})).collect();
    json!({
        "tags": group.key.tags, "host": group.key.host.clone().unwrap_or_default(),
        "paths": group.key.paths.as_ref().map(|all| all.iter().map(|p| display_path(p)).collect::<Vec<_>>()),
        "keep": list(true), "remove": list(false), "reasons": reasons, "suspects": suspects,
    })
}

fn print_group(plan: &ForgetPlan, group: &GroupPlan, args: &ForgetArgs) {
    println!("snapshots for ({}):\n", group.key);
    for (kept, verb) in [(true, "keep"), (false, "remove")] {
        let rows: Vec<_> = group.rows.iter().filter(|(_, verdict)| verdict.kept() == kept).collect();
        if rows.is_empty() {
            continue;
        }
        println!("{verb} {}:", count_snapshots(rows.len() as u64));
        println!("{:<10} {:<20} {:<16} {:<12} {:<28} Paths", "ID", "Committed", "Host", "Tags", "Reasons");
        for (snapshot, verdict) in rows {
            print_row(plan, snapshot, verdict, args);
        }
        println!();
    }
    for (snapshot, verdict) in &group.rows {
        if let Some(why) = verdict.suspicion {
            println!("suspect: snapshot {}: {why}; it uses up no count", snapshot.id.short());
        }
    }
}

/// One snapshot: a line for each reason and each path, side by side; what each reason waits for below them.
fn print_row(plan: &ForgetPlan, s: &Snapshot, verdict: &Verdict, args: &ForgetArgs) {
    let (id, time, host) = (s.id.short(), zone::time(s.committed_ms), s.info.host.as_str());
    let (tags, reasons) = (s.info.tags.join(","), plan.reasons(verdict));
    let paths: Vec<String> = s.info.paths.iter().map(|p| display_path(p)).collect();
    if args.compact {
        println!("{id:<10} {time:<20} {host:<16} {tags:<12} {}", reasons.join(", "));
    } else {
        for line in 0..reasons.len().max(paths.len()).max(1) {
            let first = |text: &str| if line == 0 { text.to_owned() } else { String::new() };
            let (id, time, host, tags) = (first(&id), first(&time), first(host), first(&tags));
            let part = |list: &[String]| list.get(line).cloned().unwrap_or_default();
            let (reason, path) = (part(&reasons), part(&paths));
            println!(
                "{}",
                format!("{id:<10} {time:<20} {host:<16} {tags:<12} {reason:<28} {path}").trim_end()
            );
        }
    }
    if args.explain {
        for (reason, words) in verdict.reasons.iter().zip(&reasons) {
            match reason {
                Reason::Locked { .. } => println!("           {words}"),
                _ => println!("           {words}: until {}", reason.until()),
            }
        }
        println!("           {}", if verdict.kept() { when(verdict) } else { "no rule keeps it".into() });
    }
}
