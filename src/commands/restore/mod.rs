//! `farshore restore`: restores a snapshot, or part of one, into a directory or a bucket, or onto a disk.

mod all;
mod image;
mod summary;

use crate::args::{Global, OverwriteMode, PathSelection, RestoreArgs};
use crate::exit::{self, Exit};
use crate::input::filter::{filter_with_default_host, name_other_snapshot};
use crate::input::signals::run_with_progress;
use crate::input::{patterns, profile};
use crate::jobs::file::JobsFile;
use crate::jobs::recovery::source::settings_files;
use crate::output::entry::size;
use crate::output::json;
use crate::output::progress::{Meter, Work};
use crate::output::terminal::warn;
use crate::output::text::count;
use farshore_client::bucket::ObjectUrl;
use farshore_client::builders::{RestorePlan, RestoreStep};
use farshore_client::files::{TargetOptions, WriteMode};
use farshore_client::image::BlockTarget;
use farshore_client::list::{Filter, LATEST, ListedEntry, Snapshot, Spec};
use farshore_client::pattern::Pattern;
use farshore_client::restore::{Options, Overwrite, Select, Verified};
use farshore_client::snapshot_index::{Saved, job_of, source_of};
use farshore_client::{Error, Repository, Restore};
use std::collections::BTreeSet;
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use summary::Outcome;

/// Runs `farshore restore`.
pub async fn run(args: RestoreArgs, global: &Global) -> Result<u8, Exit> {
    let overwrite = match args.overwrite {
        // A file is renamed into place only when complete, so a matching time proves that it is
        // finished.
        None if args.resume => Overwrite::Resume,
        None | Some(OverwriteMode::Always) => Overwrite::Always,
        Some(OverwriteMode::IfChanged) => Overwrite::IfChanged,
        Some(OverwriteMode::IfNewer) => Overwrite::IfNewer,
        Some(OverwriteMode::Never) => Overwrite::Never,
    };
    if args.verify && matches!(overwrite, Overwrite::IfNewer | Overwrite::Never) {
        return Err(Exit::failure(
            "--verify requires --overwrite always or if-changed: files that are kept may differ from the snapshot",
        ));
    }
    let spec = Spec::parse(args.snapshot.as_deref().unwrap_or(LATEST).as_bytes());
    let select = select(&args.selection, spec.path.as_deref().unwrap_or_default(), global)?;
    if let Some(name) = args.snapshot.as_ref()
        && BlockTarget::is_disk(&args.target)
    {
        if select != Select::default()
            || args.delete
            || args.with_deleted
            || matches!(overwrite, Overwrite::IfNewer | Overwrite::Never)
        {
            return Err(Exit::failure(
                "a disk is always overwritten, so patterns, --delete, --with-deleted and --overwrite do not apply",
            ));
        }
        return Box::pin(image::run(&open(&args, global).await?, name, &args, global)).await;
    }
    if args.ignore_format {
        return Err(Exit::failure("--ignore-format applies only to a block device or an NBD address"));
    }
    let mut target_options = TargetOptions::default();
    target_options.settings = JobsFile::read(None).iter().flat_map(settings_files).collect();
    target_options.in_place = args.in_place;
    target_options.xattr_filter = patterns::xattr_filter(&args.selection)?;
    let repository = &open(&args, global).await?;
    let filter = &filter_with_default_host(args.filter.clone(), args.snapshot.as_slice())?;
    let discard_unsaved = args.overwrite == Some(OverwriteMode::Always);
    let options = Options {
        select,
        overwrite,
        delete: args.delete,
        discard_unsaved,
        dry_run: args.dry_run,
        ..Options::default()
    };
    let had_entries = std::fs::read_dir(&args.target).is_ok_and(|mut entries| entries.next().is_some());
    let request = Request { had_entries, repository, filter, options, target_options, args: &args, global };
    match &args.snapshot {
        None => Box::pin(all::run(&request)).await?,
        Some(name) => {
            let snapshot = find(&request, name).await?;
            let root = spec.path.map(|path| ObjectUrl::stored_path(&path).unwrap_or(path));
            let options = Options { root, ..request.options.clone() };
            if args.with_deleted {
                let (repository, merged) = &repository.with_deleted(&snapshot).await?;
                restore(&Request { repository, ..request }, merged, None, &options, &args.target).await??;
            } else {
                restore(&request, &snapshot, None, &options, &args.target).await??;
            }
        }
    }
    Ok(exit::OK)
}

/// What the restores of one command share.
struct Request<'a> {
    repository: &'a Repository,
    filter: &'a Filter,
    options: Options,
    target_options: TargetOptions,
    /// Whether the target was a directory with something in it.
    had_entries: bool,
    args: &'a RestoreArgs,
    global: &'a Global,
}

/// Resolves a snapshot. Says so if a plain `latest` is only one of its machine's jobs.
async fn find(
    Request { repository, filter, global, .. }: &Request<'_>,
    spec: &str,
) -> Result<Snapshot, Exit> {
    if spec != LATEST {
        return Ok(repository.resolve(spec.as_bytes(), filter).await?.0);
    }
    let index = repository.snapshot_index().await?;
    let is_admitted = |one: &&Saved| filter.admits(&one.snapshot.info);
    let admitted = Vec::from_iter(index.saved.iter().filter(is_admitted).map(|one| one.snapshot.clone()));
    let latest = repository.latest_of(&admitted)?;
    let newest = index.get(latest.id).ok_or(Error::SnapshotMissing(LATEST.into()))?;
    let others = index
        .heads()
        .into_iter()
        .filter(is_admitted)
        .filter(|one| one.machine == newest.machine && one.job() != newest.job())
        .filter(|one| one.snapshot.info.paths != latest.info.paths);
    let others = BTreeSet::from_iter(others.filter_map(|one| job_of(&one.snapshot.info)));
    if latest.info.has_collapsed() {
        let doubt = "the latest snapshot has shrunk to less than half of the one before it";
        warn(global, &format!("{doubt}; `farshore snapshots` lists earlier ones"));
    }
    if !others.is_empty() && !global.quiet {
        let source = source_of(&latest.info);
        let others = Vec::from_iter(others).join(", ");
        warn(
            global,
            &format!("latest has only {source}; `restore --all` also restores these jobs: {others}"),
        );
    }
    Ok(latest.clone())
}

/// Restores one snapshot, or the part of it that is a `step`, and prints the outcome. Returns whether any entry
/// was selected. The outer error is that of a restore that has ended early.
async fn restore(
    request: &Request<'_>,
    snapshot: &Snapshot,
    step: Option<&RestoreStep>,
    options: &Options,
    target: &Path,
) -> Result<Result<bool, Exit>, Exit> {
    let &Request { repository, args, global, .. } = request;
    let dry_run = options.dry_run;
    let mode = WriteMode {
        sparse: args.sparse,
        keep_begun: args.resume,
        owners_by_name: args.ownership_by_name,
        owners_by_number: args.ownership_by_number,
    };
    let meter = Arc::new(Meter::new(global, Work::Restore));
    let restore = step
        .map_or_else(|| Restore::new(repository, snapshot, target), |step| step.restore(target))
        .options(|all, how| (*all, *how) = (options.clone(), mode))
        .target_options(request.target_options.clone())
        .share_threads()
        .progress(step.map_or(meter.clone(), |step| step.watch(meter.clone())));
    let restore = match restore.open().await.inspect_err(|_| meter.finish()) {
        Ok(restore) => restore,
        Err(error) => return Err(name_other_snapshot(repository, request.filter, error).await),
    };
    if options.root.is_none()
        && options.select == Select::default()
        && step.is_none_or(|step| step.part.is_entire)
    {
        meter.set_snapshot_totals(&snapshot.info.stats);
    }
    let work = async {
        let summary = restore.run().await?;
        let verified = if args.verify && !dry_run { Some(restore.verify().await?) } else { None };
        Ok((summary, verified))
    };
    let counted = async {
        let mut work = pin!(work);
        tokio::select! {
            done = &mut work => done,
            () = count_subtree(&meter, repository, snapshot, options) => work.await,
        }
    };
    let result = run_with_progress(&meter, counted).await;
    restore.clean_up().await;
    let (summary, verified) = result?;
    let plan =
        if dry_run { Some(RestorePlan::new(repository.client(), summary.clone()).await?) } else { None };
    let keeps_blindly = matches!(options.overwrite, Overwrite::Never | Overwrite::IfNewer);
    let outcome = Outcome {
        summary: &summary,
        verified,
        snapshot: snapshot.id,
        plan,
        elapsed: meter.elapsed(),
        keeps_blindly,
    };
    if global.json {
        json::print(&outcome.json());
    } else if !global.quiet {
        print!("{}", outcome.text(profile::is_plain(global)));
    }
    restore.warnings().iter().for_each(|text| warn(global, text));
    let is_one_file = summary.files == 1 && summary.dirs == 0 && !request.had_entries && !dry_run;
    if is_one_file && options.root.is_some() && target.extension().is_some() && target.is_dir() {
        let inside = target.display();
        warn(
            global,
            &format!("the file is inside the directory {inside}; `farshore dump` can give it another name"),
        );
    }
    // A bucket's address may have credentials in it.
    let place = if ObjectUrl::is_url(target) { String::new() } else { format!(" to {}", target.display()) };
    let has_entries = summary.files + summary.dirs + summary.others + summary.kept + summary.removed > 0;
    let failed = match has_entries {
        true if options.delete => {
            format!("{} could not be removed, or restored", count(summary.problems, "path"))
        }
        true => format!("{} could not be restored", count(summary.problems, "path")),
        false => "nothing could be restored".into(),
    };
    let failed = format!("{failed} from snapshot {}{place}, as listed above", snapshot.id.short());
    Ok(match verified {
        Some(Verified { wrong: 1.., .. }) if summary.problems > 0 => {
            Err(Exit::code(exit::CHECK_FAILED, format!("the target differs from the snapshot: {failed}")))
        }
        Some(Verified { wrong: wrong @ 1.., .. }) => Err(Exit::code(
            exit::CHECK_FAILED,
            format!("{wrong} restored paths differ from the snapshot; they are listed above"),
        )),
        _ if summary.problems > 0 => Err(Exit::failure(failed)),
        _ if summary.unreadable_packs > 0 => {
            Err(Exit::failure("some data cannot be read right now, and would not be restored"))
        }
        _ if args.all && summary.bytes_kept > 0 && keeps_blindly => Err(Exit::code(
            exit::SOURCE_UNREADABLE,
            "--overwrite has kept existing files without comparing them",
        )),
        _ => exit::check_whole(summary.gaps > 0).map(|()| has_entries),
    })
}

/// Counts the totals of a subtree, which the snapshot does not record. It runs beside the restore
/// and does not delay it.
async fn count_subtree(meter: &Meter, repository: &Repository, snapshot: &Snapshot, options: &Options) {
    if options.select != Select::default() {
        return;
    }
    let Some(part) = options.root.as_deref() else { return };
    let mut entries = 0;
    let mut bytes = 0;
    let mut each = |entry: ListedEntry| {
        entries += 1;
        bytes = size(&entry.node).saturating_add(bytes);
    };
    // Errors are ignored here, because the restore reports them.
    if repository.ls(snapshot, part, true, &mut each).await.is_ok() {
        meter.set_totals(entries, bytes);
    }
}

async fn open(args: &RestoreArgs, global: &Global) -> Result<Repository, Exit> {
    let has_path = args.snapshot.as_ref().is_some_and(|spec| Spec::parse(spec.as_bytes()).path.is_some());
    match args.avoid_region[..] {
        [] if has_path => profile::open_for_path(global).await,
        [] => profile::open_for_transfer(global).await,
        ref regions => {
            profile::open_with(global, profile::connect(global).await?.avoiding(regions).await?).await
        }
    }
}

fn select(selection: &PathSelection, root: &[u8], global: &Global) -> Result<Select, Exit> {
    Ok(Select {
        include: patterns::includes(selection, root, global)?,
        exclude: patterns::excludes(&selection.excludes, root, global, Pattern::parse_negatable)?,
        sample: None,
    })
}
