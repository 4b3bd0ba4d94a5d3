//! `farshore restore --all`: restores the newest good snapshot of each series of one machine.

use super::{Request, restore};
use crate::args::Global;
use crate::context::series::{self, Series, job_of, machine_of, source_of};
use crate::exit::{self, Exit};
use crate::jobs::control::literal;
use crate::jobs::file::JobsFile;
use crate::jobs::recovery::source;
use crate::output::table::{Table, left, right};
use crate::output::terminal::{display_path, print_info, warn};
use crate::output::text::count;
use crate::output::zone;
use farshore_client::Snapshot;
use farshore_client::format::Node;
use farshore_client::list::Filter;
use farshore_client::pattern::{Case, Pattern};
use farshore_client::restore::{Options, Overwrite, Select};
use farshore_core::retention::BackupResult;
use farshore_core::units::Bytes;
use rustix::fs::{Access, access};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// A snapshot that fails does not stop the others. Returns whether any entry was selected.
pub(super) async fn run(request: &Request<'_>) -> Result<bool, Exit> {
    let &Request { repository, filter, args, global, .. } = request;
    let mut snapshots = repository.snapshots(&Filter { hosts: Vec::new(), ..filter.clone() }).await?;
    let is_asked = |host: &str| filter.hosts.iter().any(|asked| asked == host || asked == machine_of(host));
    snapshots.retain(|snapshot| filter.hosts.is_empty() || is_asked(&snapshot.info.host));
    let host =
        series::choose_host(snapshots.iter().map(|snapshot| machine_of(&snapshot.info.host)).collect())
            .await?;
    let host = host.ok_or_else(|| Exit::failure("no snapshot matches, so there is nothing to restore"))?;
    snapshots.retain(|snapshot| machine_of(&snapshot.info.host) == host);
    let mut all = series::split(&snapshots);
    list(&host, &all, global);
    // Where paths overlap, the newest snapshot must win.
    if request.options.overwrite == Overwrite::Never {
        all.reverse();
    }
    let is_in_place = args.target.canonicalize().is_ok_and(|target| target == Path::new("/"));
    let file = JobsFile::read(None).ok().filter(|_| is_in_place);
    let (mut restored, mut failures, mut has_entries) = (Vec::new(), Vec::new(), false);
    for snapshot in all.iter().map(Series::best) {
        let (options, mut target) = match &file {
            Some(file) => in_place(request, file, snapshot).await?,
            None => (request.options.clone(), args.target.clone()),
        };
        if shares_dump_name(request, snapshot, &all).await {
            target.push(snapshot.id.short());
            let (source, dir) = (source_of(&snapshot.info), target.display());
            warn(global, &format!("{source} has the file name of another backup, so it goes to {dir}"));
        }
        match restore(request, snapshot, &options, &target).await {
            Err(exit) if exit.code == exit::INTERRUPTED => return Err(exit),
            Err(exit) => {
                warn(global, &format!("{}: {}", source_of(&snapshot.info), exit.message));
                failures.push((exit.code, source_of(&snapshot.info)));
            }
            Ok(any) => {
                has_entries |= any;
                restored.extend((target == Path::new("/")).then_some(snapshot));
            }
        }
    }
    if let Some(file) = file.filter(|_| !args.dry_run && request.options.select == Select::default()) {
        let notes = source::release_restored(&file.config, repository, &restored, global)?;
        notes.iter().for_each(|note| print_info(global, note));
    }
    let Some((code, _)) = failures.first() else { return Ok(has_entries) };
    let sources = Vec::from_iter(failures.iter().map(|(_, source)| source.as_str())).join(", ");
    Err(Exit::code(*code, format!("not restored whole: {sources}")))
}

/// Whether a snapshot has a source that is one file, and that of a newer series too. Dumps and disks that are all
/// named `/stdin` or `/drive0` must not overwrite each other.
async fn shares_dump_name(request: &Request<'_>, snapshot: &Snapshot, all: &[Series<'_>]) -> bool {
    let is_newer = |other: &&Snapshot| (other.committed_ms, other.id) > (snapshot.committed_ms, snapshot.id);
    let newer = all.iter().map(Series::best).filter(is_newer);
    let paths = BTreeSet::from_iter(newer.flat_map(|other| &other.info.paths));
    let Some(path) = snapshot.info.paths.iter().find(|path| paths.contains(path)) else { return false };
    let entry = request.repository.entry(snapshot, path).await;
    entry.ok().flatten().is_some_and(|entry| matches!(entry.node, Node::File { .. }))
}

fn list(host: &str, all: &[Series], global: &Global) {
    let mut table = Table::new([left("  SNAPSHOT"), left("TIME"), left("SOURCE"), right("SIZE")]);
    for Snapshot { id, info, .. } in all.iter().map(Series::best) {
        let size = Bytes(info.stats.total_bytes).to_string();
        table.row([format!("  {}", id.short()), zone::time(info.time_ms), source_of(info), size]);
    }
    print_info(global, &format!("{} of {host}:\n{table}\n", count(all.len() as u64, "snapshot")));
    all.iter().flat_map(doubts).for_each(|doubt| warn(global, &doubt));
}

/// What a user may want to restore in place of a series' best snapshot, or beside it.
fn doubts(series: &Series) -> impl Iterator<Item = String> {
    let (best, source) = (&series.best().info, source_of(&series.best().info));
    let named =
        |snapshot: &Snapshot| format!("{} of {}", snapshot.id.short(), zone::time(snapshot.info.time_ms));
    let all = [
        series.newer().map(|newer| {
            let result = newer.info.result().as_str();
            format!(
                "{source} has a newer snapshot that is marked {result}, and is not restored: {}",
                named(newer)
            )
        }),
        (best.result() != BackupResult::Good)
            .then(|| format!("{source} has no good snapshot; this one is marked {}", best.result().as_str())),
        best.looks_encrypted().then(|| {
            format!("{source} looked encrypted by ransomware; see docs/runbooks/after-ransomware.md")
        }),
        series.dropped().map(|(path, last)| {
            format!(
                "{source} once had {}, which is not restored; snapshot {} has it",
                display_path(path),
                named(last)
            )
        }),
    ];
    all.into_iter().flatten()
}

/// The options and the target for a restore to `/`. It leaves this machine's own settings alone. A dump has no
/// place of its own, so it goes to the current directory if this user cannot write to `/`.
async fn in_place(
    request: &Request<'_>,
    file: &JobsFile,
    snapshot: &Snapshot,
) -> Result<(Options, PathBuf), Exit> {
    let mut options = request.options.clone();
    for path in source::settings_files(file) {
        let text = path.to_string_lossy();
        if request.repository.entry(snapshot, text.as_bytes()).await.is_ok() {
            print_info(request.global, &format!("Keeping this machine's {text}"));
            let pattern = Pattern::parse(literal(&text).as_bytes(), Case::Kept);
            options.select.exclude.push(pattern.map_err(Exit::failure)?);
        }
    }
    let job = job_of(&snapshot.info).and_then(|name| file.config.job(name).ok());
    if job.is_none_or(|job| job.has_files()) || access("/", Access::WRITE_OK).is_ok() {
        return Ok((options, "/".into()));
    }
    let source = source_of(&snapshot.info);
    warn(request.global, &format!("{source} backs up no files of this machine, so it goes to ./restored"));
    Ok((options, "restored".into()))
}
