//! `farshore rewrite`: takes files out of snapshots, or changes their host or time.

use crate::args::{Global, RewriteArgs};
use crate::exit::{self, Exit};
use crate::input::{patterns, profile};
use crate::output::terminal::print_info;
use crate::output::zone;
use crate::rewriting;
use farshore_client::backup::rules::Exclude;
use farshore_client::{Repository, Snapshot};
use farshore_core::units::Bytes;

/// Runs `farshore rewrite`.
pub async fn run(args: RewriteArgs, global: &Global) -> Result<u8, Exit> {
    let exclude = patterns::excludes(&args.excludes, b"", global, Exclude::parse)?;
    let larger_than = args.exclude_larger_than.as_deref().map(str::parse::<Bytes>).transpose();
    let larger_than = larger_than.map_err(|e| Exit::failure(format!("--exclude-larger-than: {e}")))?;
    let time_ms = args.new_time.as_deref().map(zone::parse_time).transpose();
    let time_ms = time_ms.map_err(|e| Exit::failure(format!("--new-time: {e}")))?;
    let host = args.new_host.map(|host| host.trim().to_owned()).filter(|host| !host.is_empty());
    if exclude.is_empty() && larger_than.is_none() && time_ms.is_none() && host.is_none() {
        return Err(Exit::failure(
            "nothing says what to change: give --exclude PATTERN, --new-host or --new-time",
        ));
    }
    let repository = profile::open(global).await?;
    let is_named = !args.originals.snapshots.is_empty();
    let (mut snapshots, mut options) = rewriting::select(&repository, args.originals, global).await?;
    if let Some(time_ms) = time_ms {
        // An earlier time would end the days for which deleted files stay.
        snapshots.retain(|one| !one.info.is_departure());
        check_time(&repository, time_ms, if is_named { &[] } else { &snapshots }).await?;
    }
    (options.exclude, options.larger_than) = (exclude, larger_than.map(|bytes| bytes.0));
    (options.host, options.time_ms) = (host, time_ms);
    let summary = rewriting::run(&repository, &snapshots, &options, None, global).await?;
    if summary.files_removed > 0 && options.forget && !options.dry_run {
        print_info(global, "exclude these files from later backups too");
        print_info(global, "the stores still hold the removed data; to erase it now: farshore prune --erase");
    }
    Ok(exit::OK)
}

/// A forgotten id must not give all snapshots one date, which retention would then drop at once.
async fn check_time(repository: &Repository, time_ms: u64, unnamed: &[Snapshot]) -> Result<(), Exit> {
    if unnamed.len() > 1 {
        return Err(Exit::failure(format!(
            "--new-time would give {} snapshots the same time; name those to change",
            unnamed.len()
        )));
    }
    if time_ms > repository.settings().await?.1 {
        return Err(Exit::failure(format!("--new-time: {} is in the future", zone::time(time_ms))));
    }
    Ok(())
}
