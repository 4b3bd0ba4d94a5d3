//! `farshore backup`: saves a snapshot of the given paths, of a stream or of a machine's disks.

mod disks;
mod summary;

use crate::args::{BackupArgs, Excludes, Global};
use crate::exit::{self, Exit};
use crate::input::backup_options::options;
use crate::input::path_lists::Expanded;
use crate::input::paths::absolute;
use crate::input::signals::run_with_progress;
use crate::input::{disk_source, dump, patterns, profile, secret};
use crate::jobs::agent::origin;
use crate::jobs::file::JobsFile;
use crate::jobs::record;
use crate::output::progress::{Meter, Work};
use crate::output::text::count;
use crate::output::{json, terminal, zone};
use farshore_client::backup::options::JobRun;
use farshore_client::backup::{Exclude, Gaps, Options, Parent};
use farshore_client::bucket::ObjectUrl;
use farshore_client::builders::BackupReport;
use farshore_client::client::Access;
use farshore_client::format::UnreadablePath;
use farshore_client::format::scope::Origin;
use farshore_client::list::Filter;
use farshore_client::{Backup, Client};
use farshore_core::os;
use farshore_core::policy::Policy;
use farshore_core::retention::BackupResult;
use farshore_sdk::health::report::{Report, load_report};
use farshore_sdk::health::status::until_full;
use farshore_sdk::health::{Code, Subject, questions};
use farshore_sdk::local_cluster;
use std::ffi::OsString;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use summary::Outcome;

/// Runs `farshore backup`.
pub async fn run(args: BackupArgs, global: &Global) -> Result<u8, Exit> {
    // Validates the arguments before prompting or connecting.
    let disks = disk_source::parse(&args)?;
    let (paths, gaps) = if disks.is_some() { Default::default() } else { all_paths(&args, global)? };
    let mut options =
        Options { gaps, ..options(&args, global.quiet || origin::inherited().is_some(), global)? };
    let accepted = patterns::accepted(&args.accept, global)?;
    let (client, sealed) = profile::find_for_backup(global).await?;
    let policy = sealed.policy();
    let streamed = Arc::default();
    let backup =
        if disks.is_some() || args.parent.is_some() || args.input.stdin || args.input.stdin_from_command {
            let opened = profile::unlock_any_key(global, &client, &sealed).await?;
            if let Some(name) = &args.parent {
                options.parent = Parent::Snapshot(
                    opened.whole()?.resolve(name.as_bytes(), &Filter::default()).await?.0.id,
                );
            }
            match &disks {
                Some(disks) => Backup::of_disks(&opened, disks.clone()),
                None => for_paths(
                    of_stream(&opened, &args, &streamed)?
                        .unwrap_or_else(|| Backup::with_access(&opened, paths)),
                    &args,
                ),
            }
        } else {
            let (first, others) = secret::candidates(global)?;
            for_paths(Backup::unlocking(&client, sealed, [vec![first], others].concat(), paths), &args)
        };
    let began_ms = client.host().clock.now_ms();
    options.utc_offset_min = zone::utc_offset_min(options.time_ms.unwrap_or(began_ms));
    let host_name = args.host.clone().filter(|name| !name.is_empty());
    let backup = backup
        .force(args.force)
        .fs_snapshot(args.fs_snapshot)
        .accept(accepted)
        .origin(origin(&args))
        .job_run(job_run(&args, global)?)
        .attach(record::for_backup(global))
        .expect_absent(local_cluster::expected_absent(global.profile()))
        .options(|all| *all = Options { host_name: host_name.unwrap_or(all.host_name.clone()), ..options });
    // The agent ends a run that reports no progress, so a job's flags must not silence that.
    let of_job = origin::inherited().map(|_| Global { quiet: false, progress_fps: None, ..global.clone() });
    let meter = Arc::new(Meter::new(of_job.as_ref().unwrap_or(global), Work::Backup).with_stream(streamed));
    let saved = run_with_progress(&meter, backup.progress(meter.clone()).run_with_report()).await;
    if let (Err(Exit { code: exit::INTERRUPTED, .. }), Some(disks)) = (&saved, &disks) {
        disk_source::clean_up(disks, global).await;
    }
    Ok(report(saved?, (&client, policy), began_ms, &meter, args.dry_run, global).await)
}

fn origin(args: &BackupArgs) -> Origin {
    let own = || Some(origin::of_machine(&JobsFile::read(None).ok()?.config));
    let mut origin = origin::inherited().or_else(own).unwrap_or_default();
    // `--host` names the machine, which may be another, or one of several that share a job.
    if args.host.as_ref().is_some_and(|host| !host.is_empty()) {
        origin.installation = None;
        origin.sequence = 0;
    }
    let input = &args.input;
    origin.is_listed = [&input.files_from, &input.files_from_verbatim, &input.files_from_raw]
        .iter()
        .any(|lists| !lists.is_empty());
    origin
}

fn job_run(args: &BackupArgs, global: &Global) -> Result<JobRun, Exit> {
    let mut run = origin::inherited_run();
    let Excludes { exclude, iexclude, exclude_file, iexclude_file } = &args.exclusions.excludes;
    if exclude_file.len() + iexclude_file.len() > 0 && origin::inherited().is_some() {
        let own = Excludes {
            exclude: exclude.clone(),
            iexclude: iexclude.clone(),
            exclude_file: Vec::new(),
            iexclude_file: Vec::new(),
        };
        run.own_excludes = Some(patterns::excludes(&own, b"", global, Exclude::parse)?);
    }
    Ok(run)
}

/// Applies the flags for files, buckets or a stream.
fn for_paths(backup: Backup, args: &BackupArgs) -> Backup {
    let backup = backup.atime(args.with_atime).share_threads().listed_after(args.paths.len());
    match &args.recorded_as {
        Some(path) => backup.recorded_as(path),
        None => backup,
    }
}

/// Prints the outcome, and returns the exit code.
async fn report(
    saved: BackupReport,
    (client, policy): (&Client, Policy),
    began_ms: u64,
    meter: &Meter,
    dry_run: bool,
    global: &Global,
) -> u8 {
    disks::warn_of_findings(&saved, global);
    saved.fs_snapshot_error.iter().for_each(|why| terminal::warn(global, why));
    let BackupReport { summary, missing_sources, unsaved, disks, freeze_error, incomplete, group, .. } =
        saved;
    for (what, objects) in unsaved {
        terminal::warn(global, &format!("the {what} of {} cannot be saved", count(objects, "object")));
    }
    let ended_ms = client.host().clock.now_ms();
    // The failures that the snapshot survives depend on which nodes are up now. The snapshot is
    // already saved, so an error is ignored. A put-only key does not query the status.
    let now = if group.is_some() { load_report(client).await.ok() } else { None };
    let (down, causes) = stores_left_out(client, now.as_ref(), summary.under_target, global).await;
    let is_plain = !global.json && profile::is_plain(global);
    let now = now.as_ref().map(Report::status);
    let stats = &summary.info.stats;
    if stats.total_files + stats.others + stats.unreadable == 0 && !dry_run {
        terminal::warn(global, "the backup has no file, because its paths are empty");
    }
    let outcome = Outcome {
        summary: &summary,
        disks: &disks,
        incomplete: &incomplete,
        is_unconfirmed: saved.is_unconfirmed,
        group,
        freeze_error: freeze_error.as_deref(),
        policy,
        survives: match down[..] {
            _ if is_plain => summary::survives_plainly(summary.under_target, policy, now),
            [] => summary::survives(summary.under_target, summary.degraded_packs, policy, now),
            _ if summary.under_target == 0 => format!("the loss of {policy}"),
            _ => format!("fewer losses than it should without {}", down.join(" and ")),
        },
        elapsed: meter.elapsed(),
        dry_run,
    };
    if global.json {
        json::print(&outcome.json((began_ms, ended_ms), missing_sources));
    } else if !global.quiet {
        print!("{}", outcome.text(is_plain));
    }
    let asked = &summary.departed.questions;
    // The agent says these things of a job's backup.
    for one in if origin::inherited().is_none() { &asked[..] } else { &[] } {
        let found = questions::finding(Subject::Cluster, one.to_string(), one.question, &one.id.short());
        terminal::warn(global, &format!("{}; {}", found.text, found.next));
    }
    if let (Some(snapshot), 1..) = (summary.snapshot.or(summary.info.parent), summary.under_target)
        && origin::inherited().is_none()
    {
        let next = match now {
            _ if !local_cluster::expected_absent(global.profile()).is_empty() => {
                "a store that is away gets its share when it is back".into()
            }
            _ if local_cluster::up(global.profile()).is_some() => "`farshore status` says what to do".into(),
            Some(status) => until_full(status),
            None => "repair will add the missing shards".into(),
        };
        let lack = match profile::is_plain(global) {
            true => "has less redundancy than it should".into(),
            false => format!("{} of its packs are degraded", summary.under_target),
        };
        let causes = String::from_iter(causes.iter().map(|cause| format!("; {cause}")));
        terminal::warn(
            global,
            &format!("snapshot {} is saved, but {lack}{causes}; {next}", snapshot.short()),
        );
    } else if !causes.is_empty() {
        terminal::warn(global, &format!("{}; see farshore status", causes.join("; ")));
    }
    // Unreadable files take precedence, because repair does not fix them.
    match (summary.info.stats.unreadable, summary.under_target) {
        _ if freeze_error.is_some() || saved.fs_snapshot_error.is_some() => exit::SOURCE_UNREADABLE,
        (1.., _) if missing_sources > 0 || summary.info.result() != BackupResult::Good => {
            exit::SOURCE_UNREADABLE
        }
        (_, 1..) => exit::UNDER_TARGET,
        (_, 0) => exit::OK,
    }
}

/// The addresses of the stores that the backup had to do without, if the cluster is on this machine, and what
/// is wrong with each store that does not work, refuses or is full.
async fn stores_left_out(
    client: &Client,
    now: Option<&Report>,
    degraded: u32,
    global: &Global,
) -> (Vec<String>, Vec<String>) {
    const UNWRITABLE: [Code; 2] = [Code::StoreRefusing, Code::NodeFull];
    if local_cluster::up(global.profile()).is_none() {
        let refusing = now.iter().flat_map(|now| now.found(Code::StoreRefusing));
        return (Vec::new(), refusing.map(|found| found.text.clone()).collect());
    }
    let is_well = now.is_none_or(|now| {
        !UNWRITABLE.into_iter().any(|code| now.has(code))
            && now.members().all(|n| !n.node.state.counts() || n.heard && n.node.state.takes_shards())
    });
    if is_well && degraded == 0 {
        return Default::default();
    }
    let Ok(report) = local_cluster::report(client, global.profile()).await else { return Default::default() };
    let problems = report.problems();
    let mut causes = Vec::new();
    let mut left_out = Vec::new();
    for store in report.stores() {
        let subject = Subject::Store(store.info.label.clone());
        let cause = problems
            .iter()
            .find(|found| found.subject == subject && (store.is_down() || UNWRITABLE.contains(&found.code)));
        causes.extend(cause.map(|cause| cause.text.clone()));
        left_out.extend((store.is_down() || cause.is_some()).then(|| store.info.address.clone()));
    }
    causes.extend(report.describe_only_copy());
    (left_out, causes)
}

/// Expands the lists with wildcards. A directory that cannot be listed is recorded as a gap.
fn expand_lists(args: &BackupArgs, global: &Global) -> Result<(Vec<OsString>, Gaps), Exit> {
    let expanded = Expanded::of(args)?;
    let mut gaps = Gaps::default();
    for line in expanded.unmatched {
        terminal::warn(global, &format!("{}: no file matches", line.display()));
    }
    for (dir, error) in expanded.unlisted {
        terminal::warn(global, &format!("cannot list {}: {error}", dir.display()));
        gaps.count += 1;
        gaps.listed.push(UnreadablePath { path: absolute(dir.as_os_str())?, why: error.to_string() });
    }
    Ok((expanded.paths, gaps))
}

/// Collects the sources of the arguments and lists, with the gaps that are already known.
fn all_paths(args: &BackupArgs, global: &Global) -> Result<(Vec<OsString>, Gaps), Exit> {
    let input = &args.input;
    if input.stdin || input.stdin_from_command {
        return Ok((vec![stream_path(args)], Gaps::default()));
    }
    let (all, gaps) = expand_lists(args, global)?;
    if all.is_empty() {
        return Err(Exit::failure("nothing to back up: no path in the lists exists"));
    }
    if ObjectUrl::parse_all(&all)?.is_empty() {
        warn_of_wildcards(&args.paths, global);
    }
    Ok((all, gaps))
}

fn warn_of_wildcards(typed: &[OsString], global: &Global) {
    let has_wildcard =
        |path: &&Path| path.to_string_lossy().contains(['*', '?']) && path.symlink_metadata().is_err();
    if let Some(path) = typed.iter().map(Path::new).find(has_wildcard) {
        let advice = "leave it unquoted for the shell, or put it into a list for --files-from";
        terminal::warn(global, &format!("the wildcard in {} is not expanded; {advice}", path.display()));
    }
}

fn stream_path(args: &BackupArgs) -> OsString {
    Path::new("/").join(os::from_bytes(&os::stored_path(&args.input.stdin_filename))).into()
}

/// Opens standard input or the output of a command, if that is the source.
fn of_stream(opened: &Access, args: &BackupArgs, streamed: &Arc<AtomicU64>) -> Result<Option<Backup>, Exit> {
    let path = stream_path(args);
    if args.input.stdin {
        let input = os::duplicate(std::io::stdin());
        let input = input.map_err(|e| Exit::failure(format!("cannot read standard input: {e}")))?;
        let input = tokio::fs::File::from_std(input);
        return Ok(Some(Backup::of_stream(opened.clone(), path, input)));
    }
    if args.input.stdin_from_command {
        let (output, verdict) = dump::start(&args.paths, streamed.clone())?;
        let backup = Backup::of_stream(opened.clone(), path, output);
        return Ok(Some(backup.command(&args.paths).confirm_with(verdict)));
    }
    Ok(None)
}
