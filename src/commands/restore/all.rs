//! `farshore restore --all`: restores the last state of one machine, as the library plans it.

use super::{Request, restore};
use crate::args::Global;
use crate::exit::{self, Exit};
use crate::input::prompt;
use crate::input::signals::interruptible;
use crate::install::identity::Identity;
use crate::jobs::agent::config::Job;
use crate::jobs::agent::lease;
use crate::jobs::file::JobsFile;
use crate::jobs::record::has_saved;
use crate::jobs::recovery::source;
use crate::output::stderr::StderrLine;
use crate::output::table::{Table, left, right};
use crate::output::terminal::{print_info, warn};
use crate::output::text::count;
use crate::output::zone;
use farshore_client::Error;
use farshore_client::builders::{MachinePlan, NO_MATCH, RestoreStep};
use farshore_client::list::pick;
use farshore_client::restore::{Options, Overwrite, Remark, Select};
use farshore_client::snapshot_index::{LastState, Part, Role, SnapshotIndex, Wanted, job_of, source_of};
use farshore_core::os;
use farshore_core::units::Bytes;
use std::path::{Path, PathBuf};

/// Remarks of one kind that are shown without `--verbose` or `--json`.
const REMARKS_SHOWN_MAX: usize = 50;

/// A snapshot that fails does not stop the others.
pub(super) async fn run(request: &Request<'_>) -> Result<(), Exit> {
    let &Request { repository, args, global, .. } = request;
    let index = repository.snapshot_index().await?;
    let wanted = wanted(request, &index).await?;
    let is_in_place = os::is_top(&args.target);
    let file = if is_in_place { JobsFile::read(None).ok() } else { None };
    let forgotten = forgotten_jobs(request, &index, &wanted);
    let mut plan =
        interruptible(MachinePlan::new(repository, index, wanted, request.options.select.clone())).await?;
    plan.set_target(&args.target, args.ownership_by_name).await?;
    list(&plan.state, global);
    if args.dry_run && request.options.select == Select::default() {
        interruptible(plan.probe()).await?;
    }
    let mut failure = None;
    let mut has_entries = false;
    while let Some(step) = interruptible(plan.next()).await? {
        match restore_part(request, &step, file.as_ref()).await {
            Ok(any) => has_entries |= any,
            Err(exit) if exit.code == exit::INTERRUPTED => return Err(exit),
            Err(exit) => {
                warn(global, &format!("{}: {}", source_of(&step.part.snapshot.info), exit.message));
                failure = failure.or(Some(exit.code));
            }
        }
    }
    plan.warnings().iter().for_each(|text| warn(global, text));
    print_remarks(&plan, global);
    forgotten.iter().for_each(|job| {
        warn(global, &format!("missing: all snapshots of job {job} were forgotten; see farshore undelete"))
    });
    if plan.state.deleted_files > 0 {
        let files = count(plan.state.deleted_files, "file");
        let text = format!(
            "not restored: {files} that had left before the last backup; to get them, add --with-deleted"
        );
        if global.json { warn(global, &text) } else { print_info(global, &text) }
    }
    warn_of_other_history(request).await?;
    if let Some(file) = file
        && !args.dry_run
        && request.options.select == Select::default()
    {
        let is_last = args.before.is_none()
            && !matches!(request.options.overwrite, Overwrite::Never | Overwrite::IfNewer);
        let notes =
            source::release_restored(&file.config, repository, is_last.then_some(&plan.state), global)?;
        notes.iter().for_each(|note| print_info(global, note));
    }
    if failure.is_none() && !has_entries && !request.options.select.include.is_empty() {
        return Err(Exit::failure(NO_MATCH));
    }
    for path in plan.absent() {
        warn(global, &format!("missing: {path}: it was selected, but the last state does not have it"));
        failure = failure.or(Some(exit::FAILURE));
    }
    let has_fault = !forgotten.is_empty() || plan.state.remarks.iter().any(Remark::is_fault);
    let code = if plan.state.parts.is_empty() { exit::FAILURE } else { exit::SOURCE_UNREADABLE };
    match failure.or(has_fault.then_some(code)) {
        Some(code) => Err(Exit::code(
            code,
            format!(
                "not restored whole: this may differ from the last state of {}, as listed above",
                plan.state.machine
            ),
        )),
        None => Ok(()),
    }
}

/// A fork may hold later backups of this machine, which no plan sees until they are copied. A store that is
/// missing cannot tell, and is the concern of `status`.
async fn warn_of_other_history(Request { repository, global, .. }: &Request<'_>) -> Result<(), Exit> {
    let asked = async { Ok(repository.client().histories().await) };
    let found = match interruptible(asked).await? {
        Ok(found) if found.others.is_empty() => return Ok(()),
        Ok(_) => "another history has backups that were not considered".into(),
        // Only an administrator may ask, and `--store` shows all histories by itself.
        Err(Error::Invalid(_)) => return Ok(()),
        Err(why) => format!("cannot tell whether another history has backups ({why})"),
    };
    warn(global, &format!("{found}; see `farshore cluster history`"));
    Ok(())
}

async fn wanted(Request { filter, args, .. }: &Request<'_>, index: &SnapshotIndex) -> Result<Wanted, Exit> {
    let mut wanted = Wanted::default();
    wanted.filter = (*filter).clone();
    wanted.with_deleted = args.with_deleted;
    wanted.moves = JobsFile::read(None).iter().flat_map(|file| Identity::moves(&file.config.state)).collect();
    let machines = index.machines(filter);
    if machines.len() > 1 {
        wanted.filter.hosts = Vec::from_iter(prompt::choose_host(machines).await?);
    }
    wanted.before_ms = match &args.before {
        Some(id) if id == "latest" || id.bytes().all(|byte| byte.is_ascii_hexdigit()) => {
            index.get(pick(&index.snapshots(), id)?.id).map(|one| one.began_ms())
        }
        time => time
            .as_deref()
            .map(zone::parse_time)
            .transpose()
            .map_err(|why| Exit::failure(format!("--before: {why}")))?,
    };
    Ok(wanted)
}

/// This machine's jobs that have lost all snapshots, and so may be in no record of the repository.
fn forgotten_jobs(request: &Request<'_>, index: &SnapshotIndex, wanted: &Wanted) -> Vec<String> {
    let Request { repository, filter, global, .. } = *request;
    let is_all =
        filter.tags.is_empty() && filter.paths.is_empty() && request.options.select.include.is_empty();
    if !is_all {
        return Vec::new();
    }
    let Some(JobsFile { config, .. }) = JobsFile::read(None).ok() else {
        return Vec::new();
    };
    let is_forgotten = |job: &&Job| {
        let own = config.global(global, job);
        (own.profile(), own.repo.as_deref()) == (global.profile(), Some(repository.name().as_str()))
            && has_saved(&config, job)
            && index.machines(&wanted.filter).contains(lease::host(job).as_str())
            && index.saved.iter().all(|one| one.job() != Some(job.id().as_str()))
    };
    config.jobs.iter().filter(is_forgotten).map(|job| job.name.to_string()).collect()
}

async fn restore_part(
    request: &Request<'_>,
    step: &RestoreStep,
    file: Option<&JobsFile>,
) -> Result<bool, Exit> {
    let snapshot = &step.part.snapshot;
    let options = Options { select: step.select.clone(), ..request.options.clone() };
    let target = step.target(&match file {
        Some(file) => in_place(step, file, request.global),
        None => request.args.target.clone(),
    });
    if step.part.is_diverted {
        let source = source_of(&snapshot.info);
        warn(
            request.global,
            &format!("{source} has the file name of another backup, so it goes to {}", target.display()),
        );
    }
    restore(request, snapshot, Some(step), &options, &target)
        .await
        .inspect_err(|exit| step.fail(&exit.message))?
}

fn list(state: &LastState, global: &Global) {
    let mut table = Table::new([left("  SNAPSHOT"), left("TIME"), left("SOURCE"), right("SIZE")]);
    for Part { snapshot, role, is_entire, .. } in &state.parts {
        let info = &snapshot.info;
        let size = if *is_entire { Bytes(info.stats.total_bytes).to_string() } else { "a part".into() };
        let retired = match role {
            Role::Retired => " (no longer backed up)",
            Role::Departed => " (files that have left)",
            _ => "",
        };
        table.row([
            format!("  {}", snapshot.id.short()),
            zone::time(info.time_ms),
            source_of(info) + retired,
            size,
        ]);
    }
    print_info(
        global,
        &format!("{} of {}:\n{table}\n", count(state.parts.len() as u64, "snapshot"), state.machine),
    );
}

fn print_remarks(plan: &MachinePlan, global: &Global) {
    if global.json {
        for remark in &plan.state.remarks {
            StderrLine::Warning { message: &remark.to_string(), remark: Some(remark.into()) }.print();
        }
        return;
    }
    let shown = if global.verbose > 0 { usize::MAX } else { REMARKS_SHOWN_MAX };
    for same in plan.brief_remarks().chunk_by(|a, b| a.kind == b.kind) {
        for remark in same.iter().take(shown) {
            warn(global, &remark.to_string());
        }
        if same.len() > shown {
            warn(
                global,
                &format!("{}: {} more; --verbose lists all", same[0].kind.as_str(), same.len() - shown),
            );
        }
    }
}

/// The target for a restore to `/`. A dump has no place of its own, so it goes to the current directory
/// if this user cannot write to `/`.
fn in_place(step: &RestoreStep, file: &JobsFile, global: &Global) -> PathBuf {
    let snapshot = &step.part.snapshot;
    let job = job_of(&snapshot.info).and_then(|name| file.config.job(name).ok());
    if !step.part.is_dump && job.is_none_or(|job| job.has_files())
        || os::check_writable(Path::new("/")).is_ok()
    {
        return "/".into();
    }
    let source = source_of(&snapshot.info);
    warn(global, &format!("{source} backs up no files of this machine, so it goes to ./restored"));
    "restored".into()
}
