//! Turns the flags of `backup` into the library's options. `schedule` checks a job's flags with it.

use super::exclude_check::ExcludeCheck;
use super::patterns;
use crate::args::{BackupArgs, BackupExclusions, BackupKind, Global};
use crate::exit::Exit;
use crate::output::terminal::warn;
use crate::output::zone;
use farshore_client::backup::parent::Trust;
use farshore_client::backup::rules::{Exclude, MARKER_BYTES_MAX, Marker, Rules};
use farshore_client::backup::{Options, Parent};
use farshore_client::format::Compression;
use farshore_client::local;
use farshore_client::pattern::PatternList;
use farshore_client::sources::Sources;
use farshore_core::catalogue::SnapshotKind;
use farshore_core::os;
use farshore_core::units::Bytes;

/// The options that follow from the flags alone. An unattended run warns of fewer exclude patterns.
pub fn options(args: &BackupArgs, is_unattended: bool, global: &Global) -> Result<Options, Exit> {
    options_with(args, is_unattended, global, &mut |warning| warn(global, &warning))
}

/// Like [`options`], but passes on the warnings about exclude patterns.
pub fn options_with(
    args: &BackupArgs,
    is_unattended: bool,
    global: &Global,
    on_warning: &mut dyn FnMut(String),
) -> Result<Options, Exit> {
    let kind = match (args.kind, args.force) {
        (BackupKind::Full, _) | (_, true) => SnapshotKind::Full,
        (BackupKind::Incremental, _) => SnapshotKind::Incremental,
        (BackupKind::Differential, _) => SnapshotKind::Differential,
    };
    if args.parent.is_some() && kind != SnapshotKind::Incremental {
        return Err(Exit::failure("--parent can only be used with --kind incremental"));
    }
    Ok(Options {
        kind,
        user: local::user_name(),
        tags: args.tag.iter().map(|tag| tag.trim()).filter(|tag| !tag.is_empty()).map(Into::into).collect(),
        rules: rules(&args.exclusions, ExcludeCheck::new(args, is_unattended), global, on_warning)?,
        compression: args.compression.as_deref().map(parse_compression).transpose()?,
        parent: Parent::Newest(args.group_by.parse().map_err(|e| Exit::failure(format!("--group-by: {e}")))?),
        trust: Trust { ctime: !args.ignore_ctime && !args.ignore_inode, inode: !args.ignore_inode },
        time_ms: args.time.as_deref().map(parse_snapshot_time).transpose()?.flatten(),
        skip_if_unchanged: args.skip_if_unchanged,
        image: args.image,
        keep_deleted_ms: args.keep_deleted.map(|time| time.as_millis() as u64),
        dry_run: args.dry_run,
        ..Options::default()
    })
}

/// What decides about the mounts of a job, whose paths are absolute.
pub fn sources(args: &BackupArgs, Options { rules, .. }: &Options, global: &Global) -> Result<Sources, Exit> {
    let paths = args.paths.iter().filter(|_| !args.input.stdin_from_command);
    Ok(Sources {
        paths: paths.map(|path| os::stored_path(path.as_ref()).into()).collect(),
        recorded_as: args.recorded_as.as_ref().map(|path| os::stored_path(path).into()),
        excludes: rules.excludes(),
        accepted: PatternList::new(&patterns::accepted(&args.accept, global)?),
        one_file_system: rules.one_file_system,
        uses_snapshots: args.fs_snapshot,
    })
}

fn rules(
    args: &BackupExclusions,
    mut check: ExcludeCheck<'_>,
    global: &Global,
    on_warning: &mut dyn FnMut(String),
) -> Result<Rules, Exit> {
    let exclude = patterns::excludes(&args.excludes, b"", global, |text, case| {
        check.warning(text, case).into_iter().for_each(&mut *on_warning);
        Exclude::parse(text, case)
    })?;
    let mut markers: Vec<Marker> = args.exclude_caches.then(Marker::cache_dir).into_iter().collect();
    for text in &args.exclude_if_present {
        let mut parts = text.as_encoded_bytes().splitn(2, |b| *b == b':');
        let name = parts.next().unwrap_or_default();
        let header = parts.next().unwrap_or_default();
        if name.is_empty() || name.contains(&b'/') || header.len() > MARKER_BYTES_MAX {
            return Err(Exit::failure(format!(
                "--exclude-if-present {}: expected NAME[:HEADER], with a file name without `/` and a header of at most {MARKER_BYTES_MAX} bytes",
                text.display()
            )));
        }
        markers.push(Marker { name: name.to_vec(), header: header.to_vec() });
    }
    let larger_than = args.exclude_larger_than.as_deref().map(str::parse::<Bytes>).transpose();
    let larger_than = larger_than.map_err(|e| Exit::failure(format!("--exclude-larger-than: {e}")))?;
    let git = args.git_ignore.then(|| b".gitignore".to_vec());
    let named = args.custom_ignorefile.iter().map(|name| name.as_encoded_bytes().to_vec());
    Ok(Rules {
        exclude,
        larger_than: larger_than.map(|bytes| bytes.0),
        markers,
        ignore_files: git.into_iter().chain(named).collect(),
        one_file_system: args.one_file_system,
    })
}

/// Parses `--compression`.
fn parse_compression(text: &str) -> Result<Compression, Exit> {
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
