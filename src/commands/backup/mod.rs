//! `farshore backup`: saves a snapshot of the given paths or of a stream.

pub mod path_lists;

use crate::args::{BackupArgs, Global, BackupKind, BackupExclusions};
use crate::context::paths::{self, absolute};
use crate::context::signals::run_with_progress;
use crate::context::{patterns, profile};
use crate::exit::{self, Exit};
use crate::health::status::{is_away, until_full};
use crate::output::progress::{Meter, Work};
use crate::output::snapshot::stats_json;
use crate::output::{terminal, zone};
use farshore_client::Error;
use farshore_client::api::ClusterStatus;
use farshore_client::backup::base::Trust;
use farshore_client::backup::rules::{Exclude, MARKER_BYTES_MAX, Marker, Rules};
use farshore_client::backup::{self, Gaps, Parent};
use farshore_client::client::Access;
use farshore_client::files::{RealSource, Source, StreamSource};
use farshore_client::format::{Compression, SnapshotStats, UnreadablePath};
use farshore_client::list::Filter;
use farshore_client::local;
use farshore_core::catalogue::SnapshotKind;
use farshore_core::host::Host;
use farshore_core::policy::Policy;
use farshore_core::units::{Bytes, clock, rfc3339};
use path_lists::Expanded;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;

/// Runs `farshore backup`.
pub async fn run(args: BackupArgs, global: &Global) -> Result<u8, Exit> {
    // Validates the arguments before prompting or connecting.
    let is_stream = args.input.stdin || args.input.stdin_from_command;
    let (paths, gaps) = match is_stream {
        true => (
            vec![absolute(&Path::new("/").join(&args.input.stdin_filename).into_os_string())?],
            Gaps::default(),
        ),
        false => all_paths(&args, global)?,
    };
    let kind = match (args.kind, args.force) {
        (BackupKind::Full, _) | (_, true) => SnapshotKind::Full,
        (BackupKind::Incremental, _) => SnapshotKind::Incremental,
        (BackupKind::Differential, _) => SnapshotKind::Differential,
    };
    if args.parent.is_some() && kind != SnapshotKind::Incremental {
        return Err(Exit::failure(
            "--parent goes with --kind incremental: the other kinds know what to build on",
        ));
    }
    let rules = rules(&args.exclusions, global)?;
    let compression = args.compression.as_deref().map(compression).transpose()?;
    let group_by = args.group_by.parse().map_err(|e| Exit::failure(format!("--group-by: {e}")))?;
    let time_ms = args.time.as_deref().map(parse_snapshot_time).transpose()?.flatten();
    let opened = profile::open_any_key(global).await?;
    let (client, policy) = match &opened {
        Access::Whole(repository) => (repository.client(), repository.policy()),
        Access::PutOnly(put) => (put.client(), put.policy()),
    };
    let parent = match (&args.parent, &opened) {
        (Some(name), Access::Whole(repository)) => {
            Parent::Snapshot(repository.resolve(name.as_bytes(), &Filter::default()).await?.0.id)
        }
        (Some(_), Access::PutOnly(put)) => return Err(Error::PutOnly(put.name().to_string()).into()),
        (None, _) => Parent::Newest(group_by),
    };
    let cache = match &opened {
        Access::Whole(_) => None,
        Access::PutOnly(_) => paths::cache_dir(global.cache_dir.as_deref())?,
    };
    let now_ms = client.host().clock.now_ms();
    let options = backup::Options {
        paths,
        kind,
        host_name: args.host.clone().filter(|name| !name.is_empty()).unwrap_or_else(local::host_name),
        user: local::user_name(),
        tags: args
            .tag
            .iter()
            .map(|tag| tag.trim())
            .filter(|tag| !tag.is_empty())
            .map(str::to_owned)
            .collect(),
        utc_offset_min: zone::utc_offset_min(time_ms.unwrap_or(now_ms)),
        compression,
        rules,
        parent,
        trust: Trust { ctime: !args.ignore_ctime && !args.ignore_inode, inode: !args.ignore_inode },
        time_ms,
        gaps,
        skip_if_unchanged: args.skip_if_unchanged,
        image: args.image,
        dry_run: args.dry_run,
        ..backup::Options::default()
    };
    let source = source(&args, client.host(), &options.paths)?;
    let meter = Arc::new(Meter::new(global, Work::Backup));
    let summary = match &opened {
        Access::Whole(repository) => {
            run_with_progress(&meter, repository.backup(&options, source, meter.clone())).await?
        }
        Access::PutOnly(put) => {
            run_with_progress(&meter, put.backup(&options, source, cache.as_deref(), meter.clone())).await?
        }
    };
    let end = client.host().clock.now_ms();
    // The failures that the snapshot survives depend on which nodes are up now. The snapshot is
    // already saved, so an error is ignored. A put-only key does not query the status.
    let now = match &opened {
        Access::Whole(_) => client.status().await.ok(),
        Access::PutOnly(_) => None,
    };
    let survives = survives(summary.under_target, policy, now.as_ref());
    let stats = &summary.info.stats;
    if stats.total_files + stats.others + stats.unreadable == 0 && !args.dry_run {
        terminal::warn(
            global,
            "the backup has no file: its paths are empty, or everything in them is excluded",
        );
    }
    if global.json {
        let mut line = backup_json(&summary, policy, survives, (now_ms, end), &meter, args.dry_run);
        line["sources_missing"] = missing_sources(&options, stats, is_stream).into();
        println!("{line}");
    } else if !global.quiet {
        print!("{}", backup_text(&summary, &survives, &meter, args.dry_run));
    }
    if let (Some(snapshot), 1..) = (summary.snapshot, summary.under_target) {
        let next = now.as_ref().map_or_else(|| "repair owes the rest".into(), until_full);
        let text = format!(
            "snapshot {} is saved but {} of its packs are not at full strength; {next}",
            snapshot.short(),
            summary.under_target
        );
        terminal::warn(global, &text);
    }
    // Unreadable files take precedence, because repair does not fix them.
    Ok(match (summary.info.stats.unreadable, summary.under_target) {
        (1.., _) => exit::SOURCE_UNREADABLE,
        (0, 1..) => exit::UNDER_TARGET,
        (0, 0) => exit::OK,
    })
}

/// Counts the requested paths that yielded nothing, because they are missing or unreadable.
fn missing_sources(options: &backup::Options, stats: &SnapshotStats, is_stream: bool) -> u64 {
    let is_missing = |path: &Path| match path.symlink_metadata() {
        Ok(found) => found.is_dir() && std::fs::read_dir(path).is_err(),
        Err(_) => true,
    };
    let paths = options.paths.iter().map(|path| Path::new(OsStr::from_bytes(path)));
    match stats.unreadable {
        0 => 0,
        _ if is_stream => 1,
        _ => options.gaps.count + paths.filter(|path| is_missing(path)).count() as u64,
    }
}

/// Expands the lists with wildcards. A directory that cannot be listed is recorded as a gap.
fn expand_lists(files: &[PathBuf], global: &Global) -> Result<(Vec<OsString>, Gaps), Exit> {
    let (mut expanded, mut gaps) = (Expanded::default(), Gaps::default());
    files.iter().try_for_each(|file| expanded.read(file))?;
    for line in expanded.unmatched {
        terminal::warn(global, &format!("{}: nothing is there", line.display()));
    }
    for (dir, error) in expanded.unlisted {
        terminal::warn(global, &format!("cannot list {}: {error}", dir.display()));
        gaps.count += 1;
        gaps.listed.push(UnreadablePath { path: absolute(dir.as_os_str())?, why: error.to_string() });
    }
    Ok((expanded.paths, gaps))
}

/// Collects the distinct paths of the arguments and lists, and the gaps that are already known.
fn all_paths(args: &BackupArgs, global: &Global) -> Result<(Vec<Vec<u8>>, Gaps), Exit> {
    let input = &args.input;
    let (listed, gaps) = expand_lists(&input.files_from, global)?;
    let mut all = [args.paths.clone(), listed].concat();
    for file in &input.files_from_verbatim {
        all.extend(path_lists::verbatim(file)?);
    }
    for file in &input.files_from_raw {
        all.extend(path_lists::raw(file)?);
    }
    if all.is_empty() {
        return Err(Exit::failure("nothing to back up: the lists name no path that is there"));
    }
    let mut paths = Vec::with_capacity(all.len());
    for path in all {
        paths.push(absolute(&path)?);
    }
    let asked = || paths.iter().map(|path| Path::new(OsStr::from_bytes(path)));
    // A symlink that is an ancestor of another source path is followed.
    let is_ancestor = |link: &Path| asked().any(|path| path != link && path.starts_with(link));
    // Warns only about typed paths: a user usually means the link's target, while a generated list
    // contains links as a matter of course.
    let typed = asked().take(args.paths.len());
    for link in typed.filter(|path| !args.image && !global.quiet && path.is_symlink() && !is_ancestor(path)) {
        let link = link.display();
        let text = format!("{link} is a link and saved as one: name what it leads to, to save that");
        terminal::warn(global, &text);
    }
    let mut known = BTreeSet::new();
    paths.retain(|path| known.insert(path.clone()));
    Ok((paths, gaps))
}

fn rules(args: &BackupExclusions, global: &Global) -> Result<Rules, Exit> {
    let exclude = patterns::excludes(&args.excludes, global, Exclude::parse)?;
    let mut markers: Vec<Marker> = args.exclude_caches.then(Marker::cache_dir).into_iter().collect();
    for text in &args.exclude_if_present {
        let mut parts = text.as_bytes().splitn(2, |b| *b == b':');
        let (name, header) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
        if name.is_empty() || name.contains(&b'/') || header.len() > MARKER_BYTES_MAX {
            return Err(Exit::failure(format!(
                "--exclude-if-present {}: that is no file name",
                text.display()
            )));
        }
        markers.push(Marker { name: name.to_vec(), header: header.to_vec() });
    }
    let larger_than = args.exclude_larger_than.as_deref().map(str::parse::<Bytes>).transpose();
    let larger_than = larger_than.map_err(|e| Exit::failure(format!("--exclude-larger-than: {e}")))?;
    let git = args.git_ignore.then(|| b".gitignore".to_vec());
    let named = args.custom_ignorefile.iter().map(|name| name.as_bytes().to_vec());
    Ok(Rules {
        exclude,
        larger_than: larger_than.map(|bytes| bytes.0),
        markers,
        ignore_files: git.into_iter().chain(named).collect(),
        one_file_system: args.one_file_system,
    })
}

/// Parses `--compression`.
pub fn compression(text: &str) -> Result<Compression, Exit> {
    match text {
        "auto" => Ok(Compression::Auto),
        "off" => Ok(Compression::Off),
        // The zstd levels that these names correspond to in restic.
        "fastest" => Ok(Compression::Level(1)),
        "better" => Ok(Compression::Level(7)),
        "max" => Ok(Compression::Level(11)),
        level => match level.parse() {
            Ok(level @ 1..=19) => Ok(Compression::Level(level)),
            _ => Err(Exit::failure(format!(
                "--compression {text:?}: give auto, off, fastest, better, max or a level from 1 to 19"
            ))),
        },
    }
}

/// Parses `--time`. `None` means now.
fn parse_snapshot_time(text: &str) -> Result<Option<u64>, Exit> {
    match text {
        "now" => Ok(None),
        text => zone::parse_time(text).map(Some).map_err(|e| Exit::failure(format!("--time: {e}, or now"))),
    }
}

/// Opens the source: the file system, standard input, or the output of a command.
fn source(args: &BackupArgs, host: &Host, paths: &[Vec<u8>]) -> Result<Arc<dyn Source>, Exit> {
    let stream = |stream, verdict| {
        let path = paths.first().cloned().unwrap_or_default();
        Arc::new(StreamSource::new(path, host.clock.now_ms(), stream, verdict))
    };
    if args.input.stdin {
        use std::os::fd::AsFd as _;
        let input = std::io::stdin().as_fd().try_clone_to_owned();
        let input = input.map_err(|e| Exit::failure(format!("cannot read standard input: {e}")))?;
        let input = tokio::fs::File::from_std(input.into());
        return Ok(stream(Box::pin(input), Box::pin(async { Ok(()) })));
    }
    if let (true, Some((program, arguments))) = (args.input.stdin_from_command, args.paths.split_first()) {
        let failed = |e: std::io::Error| Exit::failure(format!("cannot start {}: {e}", program.display()));
        let mut command = tokio::process::Command::new(program);
        let child = command.args(arguments).stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut child = child.spawn().map_err(failed)?;
        let output = child.stdout.take().ok_or_else(|| Exit::failure("the command has no output"))?;
        let name = program.display().to_string();
        let verdict = async move {
            let status = child.wait().await?;
            if status.success() {
                return Ok(());
            }
            Err(std::io::Error::other(format!("{name} has failed ({status}); no snapshot was saved")))
        };
        return Ok(stream(Box::pin(output), Box::pin(verdict)));
    }
    let source = RealSource::new(host.compute.clone());
    let source = if args.with_atime { source.with_atime() } else { source };
    Ok(Arc::new(if args.image { source.with_images(paths) } else { source.leading_to(paths) }))
}

fn backup_json(
    summary: &backup::Summary,
    policy: Policy,
    survives: String,
    (start_ms, end_ms): (u64, u64),
    meter: &Meter,
    dry_run: bool,
) -> Value {
    let mut line = stats_json(&summary.info.stats);
    let more = json!({
        "message_type": "summary", "total_duration": meter.elapsed().as_secs_f64(),
        "backup_start": rfc3339(start_ms), "backup_end": rfc3339(end_ms),
        "snapshot_id": summary.snapshot.map(|id| id.to_string()), "dry_run": dry_run,
        "kind": summary.info.kind.word(), "parent": summary.info.parent.map(|p| p.to_string()),
        "base": summary.info.base.map(|b| b.to_string()),
        "durability": {
            "scheme": summary.scheme.to_string(), "policy": policy.to_string(),
            "full_strength": summary.under_target == 0, "packs_under_target": summary.under_target,
            "packs_degraded": summary.degraded_packs, "survives": survives,
        },
    });
    if let (Some(line), Value::Object(more)) = (line.as_object_mut(), more) {
        line.extend(more);
    }
    line
}

/// Describes the failures that the snapshot survives right now.
fn survives(under_target: u32, policy: Policy, now: Option<&ClusterStatus>) -> String {
    let unreachable: Vec<&str> = now
        .iter()
        .flat_map(|s| &s.nodes)
        .filter(|n| is_away(n.node.state, n.silent_ms))
        .map(|n| n.node.name.as_str())
        .collect();
    match (under_target, now) {
        (0, Some(status)) if !status.survives_region && !unreachable.is_empty() => {
            format!("the loss of {policy} once these nodes are back: {}", unreachable.join(", "))
        }
        (0, _) => format!("the loss of {policy}"),
        _ if policy.floor_nodes == 1 => "the loss of one more node, until repair has caught up".into(),
        _ => format!("the loss of any {} more nodes, until repair has caught up", policy.floor_nodes),
    }
}

fn backup_text(summary: &backup::Summary, survives: &str, meter: &Meter, dry_run: bool) -> String {
    let s = &summary.info.stats;
    let seconds = meter.elapsed().as_secs_f64();
    let rate = Bytes((s.total_bytes as f64 / seconds.max(0.001)) as u64);
    let kind = summary.info.kind.word();
    let parent = summary.info.parent.map_or(String::new(), |p| format!(", parent {}", p.short()));
    let skipped = match (summary.info.parent, s.total_bytes.saturating_sub(s.bytes_read)) {
        (Some(parent), bytes @ 1..) => {
            let (bytes, all) = (Bytes(bytes), Bytes(s.total_bytes));
            let parent = parent.short();
            format!("{bytes} of {all} were not read: unchanged since {parent}, or further names of a file\n")
        }
        _ => String::new(),
    };
    let end = match (summary.snapshot, dry_run) {
        (Some(id), _) => format!("{kind} snapshot {} saved{parent}; it survives {survives}", id.short()),
        (None, true) => format!("nothing was stored: this was a dry run of a backup of kind {kind}{parent}"),
        (None, false) => format!("no snapshot was saved{parent}: nothing has changed since"),
    };
    format!(
        "Files:   {:>8} new, {:>8} changed, {:>8} unmodified\nDirs:    {:>8} new, {:>8} changed, {:>8} unmodified\n\
         Read {}, new {} in {} chunks, packed {}, sent {} as {} shards\n{skipped}\
         processed {} files, {} in {} ({rate}/s)\n{end}\n",
        s.files_new,
        s.files_changed,
        s.files_unmodified,
        s.dirs_new,
        s.dirs_changed,
        s.dirs_unmodified,
        Bytes(s.bytes_read),
        Bytes(s.data_added + s.tree_added),
        s.data_blobs + s.tree_blobs,
        Bytes(s.bytes_packed),
        Bytes(s.bytes_sent),
        summary.scheme,
        s.total_files,
        Bytes(s.total_bytes),
        clock(seconds as u64),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::report;
    use farshore_core::topology::NodeState;

    /// An unreachable node counts as missing even while it is draining.
    #[test]
    fn a_silent_node_that_is_to_be_emptied_is_missed() {
        let mut status = report::sample();
        status.nodes.truncate(1);
        (status.nodes[0].node.state, status.nodes[0].silent_ms) = (NodeState::Draining, 90_000);
        assert!(survives(0, Policy::default(), Some(&status)).ends_with("are back: n1"));
    }
}
