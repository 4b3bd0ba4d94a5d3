//! `farshore fleet set`: says what a change would do, asks, and makes it.

use crate::args::{FleetSetArgs, Global, LockModeArg, MachineRole};
use crate::exit::{self, Exit};
use crate::input::retention::untagged_policy;
use crate::input::{profile, prompt};
use crate::jobs::machines::describe_setting;
use crate::output::json;
use crate::output::progress::Line;
use crate::output::terminal::{print_info, warn};
use crate::output::text::count;
use farshore_client::client::fleet::change::{Change, Kept, Plan, Step};
use farshore_client::client::fleet::settings::{Setting, Settings};
use farshore_core::catalogue::{LockMode, RepoLock, Role};
use farshore_core::units::{Bytes, parse_lock_duration, total};
use farshore_sdk::health::groups::{SINGLE_MAX, some_names};
use schemars::JsonSchema;
use serde::Serialize;
use std::cell::Cell;

/// The retention of `--hardened`, if neither the flags nor the fleet have one.
const HARDENED_RETENTION: &str = "daily=30 monthly=12";

const CLUSTER_ROLE: &str = "a role in the whole cluster, and CAN STILL FORGET, until you run `farshore cluster revoke \
                            NAME` and `farshore cluster grant NAME append-only --repo NAME`";

pub(super) async fn run(args: &FleetSetArgs, global: &Global) -> Result<(), Exit> {
    let mut change = Change {
        settings: settings(args)?,
        only: args.only.clone(),
        overrides: args.overrides,
        bypasses_governance: args.bypass_governance,
    };
    let client = profile::connect(global).await?;
    if args.hardened && !change.settings.iter().any(|setting| matches!(setting, Setting::Retention(_))) {
        let default = Setting::Retention(Some(HARDENED_RETENTION.into()));
        let fleet = Settings::load(&client).await?;
        change.settings.push(if fleet.has_retention() { fleet.like(&default).clone() } else { default });
    }
    let plan = change.clone().plan(&client).await?;
    let output = Output::new(&plan, args.dry_run);
    print_info(global, &describe(&plan, &change, &output));
    let after = plan.before.clone().with(change.settings.clone());
    if args.only.is_empty() && after.has(&Setting::Role(Role::AppendOnly)) && !after.has_retention() {
        warn(
            global,
            "machines cannot forget and the cluster has no retention, so all snapshots stay; see --hardened",
        );
    }
    if args.dry_run {
        print_info(global, "Nothing was changed.");
    } else {
        confirm(&plan, &output, args).await?;
        let line = Line::new(global);
        let done = Cell::new(0);
        let on_step =
            || line.show(format!("{} of {} machines", done.replace(done.get() + 1) + 1, plan.steps.len()));
        let changed = plan.apply(&client, on_step).await.map_err(|error| {
            Exit::code(
                error.exit_code(),
                format!("{error}; the change is unfinished, so repeat this command"),
            )
        })?;
        drop(line);
        let future =
            if args.only.is_empty() { " Those that you invite later get these settings too." } else { "" };
        print_info(global, &format!("Changed {}.{future}", count(changed as u64, "machine")));
    }
    if global.json {
        json::print(&output);
    }
    Ok(())
}

fn settings(args: &FleetSetArgs) -> Result<Vec<Setting>, Exit> {
    let bad = |flag: &str, why: &dyn std::fmt::Display| Exit::failure(format!("--{flag}: {why}"));
    let size = |flag: &str, text: &str| match text.trim() {
        "none" => Ok(None),
        text if text.parse::<u32>().is_ok_and(|bytes| bytes < 1 << 20) => {
            Err(bad(flag, &"give a unit, as in 500G, or `none`"))
        }
        text => text.parse::<Bytes>().map(|bytes| Some(bytes.0)).map_err(|why| bad(flag, &why)),
    };
    let mut all = Vec::new();
    if let Some(goal) = args.survive.as_deref().map(str::trim) {
        let policy = (goal != "default").then(|| goal.parse()).transpose();
        all.push(Setting::Survive(policy.map_err(|why| bad("survive", &why))?));
    }
    if !args.rules.keep_tag.is_empty() {
        return Err(bad(
            "keep-tag",
            &"each repository hashes its tags; use farshore -r NAME forget --set-policy",
        ));
    }
    let rules = untagged_policy(&args.rules);
    rules.check()?;
    if rules.is_empty() && rules.keep_deleted_ms.is_some() {
        return Err(bad(
            "keep-deleted",
            &"it is part of the policy, so give the other --keep-… rules with it",
        ));
    }
    if args.no_retention || !rules.is_empty() {
        all.push(Setting::Retention((!rules.is_empty()).then(|| rules.to_string())));
    }
    all.extend(
        args.lock.as_deref().map(|text| lock(text.trim(), args.lock_mode)).transpose()?.map(Setting::Lock),
    );
    all.extend(args.quota.as_deref().map(|text| size("quota", text)).transpose()?.map(Setting::Quota));
    all.extend(
        args.daily_quota
            .as_deref()
            .map(|text| size("daily-quota", text))
            .transpose()?
            .map(Setting::DailyQuota),
    );
    all.extend(match args.role {
        _ if args.hardened => Some(Setting::Role(Role::AppendOnly)),
        Some(MachineRole::AppendOnly) => Some(Setting::Role(Role::AppendOnly)),
        Some(MachineRole::Backup) => Some(Setting::Role(Role::Backup)),
        None => None,
    });
    if all.is_empty() {
        return Err(Exit::failure(
            "nothing says what to change: give --hardened, --survive, --keep-daily N with N above 0, --no-retention or another flag",
        ));
    }
    Ok(all)
}

fn lock(text: &str, mode: LockModeArg) -> Result<Option<RepoLock>, Exit> {
    if text == "none" {
        return Ok(None);
    }
    let for_ms =
        parse_lock_duration(text).map_err(|why| Exit::failure(format!("--lock: {why}")))?.as_millis() as u64;
    let mode = if mode == LockModeArg::Compliance { LockMode::Compliance } else { LockMode::Governance };
    Ok((for_ms > 0).then_some(RepoLock { mode, for_ms }))
}

fn describe(plan: &Plan, change: &Change, output: &Output) -> String {
    let names = |has: &dyn Fn(&Step) -> bool| {
        some_names(
            &Vec::from_iter(
                plan.steps.iter().filter(|step| has(step)).map(|step| step.machine.name.as_str()),
            ),
            SINGLE_MAX,
        )
    };
    let mut lines = Vec::new();
    for new in &change.settings {
        let changing = plan.steps.iter().filter(|step| step.settings.contains(new)).count();
        lines.push(format!("{}: {}", new.key(), describe_setting(new)));
        lines.push(format!("  changes {changing} of {}", count(plan.machines as u64, "machine")));
        match new {
            Setting::Survive(_) if output.recode_bytes > 0 => lines.push(format!(
                "  re-encodes {} of {} in the background; it stays readable meanwhile",
                Bytes(output.recode_bytes),
                names(&|step| step.recode_bytes > 0)
            )),
            Setting::Survive(_) => lines.push("  re-encodes nothing".into()),
            Setting::Retention(Some(_)) => {
                lines.push("  applies even to snapshots that a job's own rules would keep".into())
            }
            Setting::Quota(Some(_)) if plan.steps.iter().any(is_over_quota) => {
                lines
                    .push(format!("  STOPS the backups of those that store more: {}", names(&is_over_quota)));
            }
            _ => {}
        }
        for (why, text) in [
            (Kept::Differs, "a value of their own, unless you add --override"),
            (Kept::Compliance, "their compliance lock"),
            (Kept::ClusterRole, CLUSTER_ROLE),
        ] {
            let kept = plan.kept.iter().filter(|(_, own, because)| own.key() == new.key() && *because == why);
            let kept = Vec::from_iter(kept.map(|(name, ..)| name.as_str()));
            lines.extend(
                (!kept.is_empty()).then(|| format!("  these keep {text}: {}", some_names(&kept, SINGLE_MAX))),
            );
        }
    }
    match output.forgotten_snapshots {
        0 if change.settings.iter().any(|new| matches!(new, Setting::Retention(Some(_)))) => {
            lines.push("It forgets none of today's snapshots.".into());
        }
        0 => {}
        snapshots => lines.push(format!(
            "It FORGETS {} of {}. They go to the trash as soon as no lock holds them.",
            count(snapshots, "snapshot"),
            names(&|step| step.forgotten_snapshots > 0)
        )),
    }
    lines.join("\n")
}

fn is_over_quota(step: &Step) -> bool {
    let is_reached = |new: &Setting| matches!(new, Setting::Quota(Some(limit)) if step.machine.stored_bytes >= Some(*limit));
    step.settings.iter().any(is_reached)
}

/// A script must say `--yes` to what cannot be undone.
async fn confirm(plan: &Plan, output: &Output, args: &FleetSetArgs) -> Result<(), Exit> {
    let is_final = match (output.forgotten_snapshots, args.lock_mode) {
        (1.., _) => Some(format!("this would forget {}", count(output.forgotten_snapshots, "snapshot"))),
        (_, LockModeArg::Compliance) => Some("nobody can shorten or lift a compliance lock".into()),
        _ if plan.steps.iter().any(is_over_quota) => Some("this would stop some backups".into()),
        _ => None,
    };
    if args.yes || plan.steps.is_empty() && !plan.changes_fleet() {
        Ok(())
    } else if !prompt::is_possible() {
        is_final.map_or(Ok(()), |why| {
            Err(Exit::failure(format!("{why}, so nothing was changed; add --yes if you mean that")))
        })
    } else if is_final.is_none() && output.recode_bytes == 0 || prompt::confirm("Go on?", false).await? {
        Ok(())
    } else {
        Err(Exit::code(exit::INTERRUPTED, "nothing was changed"))
    }
}

/// The output of `farshore fleet set --json`.
#[derive(Serialize, JsonSchema)]
pub(super) struct Output {
    /// Whether nothing was changed.
    dry_run: bool,
    /// The machines that change.
    changed: Vec<String>,
    /// The machines that keep another value of some setting.
    kept: Vec<String>,
    /// Bytes that are re-encoded, before erasure coding.
    recode_bytes: u64,
    /// Snapshots that retention moves to the trash, now or once no lock holds them.
    forgotten_snapshots: u64,
}

impl Output {
    fn new(plan: &Plan, dry_run: bool) -> Self {
        let mut kept = Vec::from_iter(plan.kept.iter().map(|(name, ..)| name.to_string()));
        kept.dedup();
        Output {
            dry_run,
            changed: plan.steps.iter().map(|step| step.machine.name.to_string()).collect(),
            kept,
            recode_bytes: total(plan.steps.iter().map(|step| step.recode_bytes)),
            forgotten_snapshots: total(plan.steps.iter().map(|step| step.forgotten_snapshots)),
        }
    }
}
