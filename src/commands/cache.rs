//! `farshore cache`: lists the local caches and removes old ones. The flags follow restic.

use crate::args::{CacheArgs, Global};
use crate::exit::{self, Exit};
use crate::input::cache::{is_old, selected};
use crate::output::json;
use crate::output::table::{Table, left, right};
use crate::output::text::{ago, count};
use farshore_client::cache::Cache;
use farshore_core::host::{WallClock, real};
use farshore_core::id::RepoId;
use farshore_core::units::Bytes;
use schemars::JsonSchema;
use serde::Serialize;
use std::io;

/// The local cache of one repository.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "message_type", rename = "cache")]
struct Line {
    /// The repository's id.
    repository_id: String,
    /// Milliseconds since the cache was last used, accurate to an hour.
    unused_ms: u64,
    /// Whether it was unused for --max-age days.
    old: bool,
    /// Its disk space in bytes; null with --no-size.
    size_bytes: Option<u64>,
    /// Whether --cleanup has removed it.
    removed: bool,
}

/// Runs `farshore cache`.
pub fn run(args: &CacheArgs, global: &Global) -> Result<u8, Exit> {
    let none = "no cache directory: give --cache-dir, or set HOME, and leave out --no-cache";
    let cache = selected(global)?.ok_or_else(|| Exit::failure(none))?;
    let visit_all = || {
        cache.repositories()?.into_iter().map(|(repo, used_ms)| visit(&cache, repo, used_ms, args)).collect()
    };
    let lines: io::Result<Vec<Line>> = visit_all();
    let dir = cache.dir().display();
    let lines = lines.map_err(|e| Exit::failure(format!("cannot use the cache in {dir}: {e}")))?;
    if global.json {
        lines.iter().for_each(json::print);
    } else if args.cleanup {
        let removed = lines.iter().filter(|line| line.removed).count();
        println!("removed {} from {dir}", count(removed as u64, "old cache"));
    } else {
        print_table(&lines);
        println!("{} in {dir}", count(lines.len() as u64, "cache"));
    }
    Ok(exit::OK)
}

/// Describes a repository's cache, and removes it if the flags say so.
fn visit(cache: &Cache, repo: RepoId, used_ms: u64, args: &CacheArgs) -> io::Result<Line> {
    let size_bytes = (!args.no_size).then(|| cache.size_of(repo)).transpose()?;
    let old = is_old(used_ms, args.max_age);
    let removed = old && args.cleanup;
    if removed {
        cache.remove(repo)?;
    }
    let unused_ms = real::SystemClock.now_ms().saturating_sub(used_ms);
    Ok(Line { repository_id: repo.to_string(), unused_ms, old, size_bytes, removed })
}

fn print_table(lines: &[Line]) {
    let mut table = Table::new([left("Repository ID"), left("Last used"), left("Old"), right("Size")]);
    for line in lines {
        let size = line.size_bytes.map(|bytes| Bytes(bytes).to_string()).unwrap_or_default();
        let old = if line.old { "yes" } else { "no" };
        table.row([line.repository_id.clone(), ago(line.unused_ms), old.into(), size]);
    }
    if !lines.is_empty() {
        println!("{table}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::json::testing::{assert_lines, tagged};

    #[test]
    fn schema_is_current() {
        assert_lines("cache", "One line for each repository with a local cache.", &[tagged::<Line>()]);
    }
}
