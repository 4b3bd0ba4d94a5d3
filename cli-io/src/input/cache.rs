//! The local cache that the global flags select.

use crate::args::Global;
use crate::exit::Exit;
use crate::input::paths::cache_dir;
use crate::output::terminal;
use farshore_client::cache::Cache;
use farshore_core::host::{WallClock, real};
use farshore_core::limits::{LOCAL_CACHE_BYTES_DEFAULT, LOCAL_CACHE_UNUSED_DAYS};
use farshore_core::units::DAY_MS;

/// The cache to use. `None` with `--no-cache`, or if the environment names no directory.
pub fn selected(global: &Global) -> Result<Option<Cache>, Exit> {
    let dir = cache_dir(global.cache_dir.as_deref())?.filter(|_| !global.no_cache);
    Ok(dir.map(|dir| Cache::new(dir).with_max_bytes(max_bytes(global))))
}

pub(crate) fn max_bytes(global: &Global) -> u64 {
    global.cache_size.map_or(LOCAL_CACHE_BYTES_DEFAULT, |size| size.0)
}

/// Whether a cache that was last used at this time is old.
pub fn is_old(used_ms: u64, max_age_days: u64) -> bool {
    real::SystemClock.now_ms().saturating_sub(used_ms) >= max_age_days.saturating_mul(DAY_MS)
}

/// Removes the caches of repositories that are no longer used. A failure only causes a warning.
pub(crate) fn remove_old(cache: &Cache, global: &Global) {
    let removed = cache.repositories().and_then(|all| {
        let mut old = all.into_iter().filter(|(_, used_ms)| is_old(*used_ms, LOCAL_CACHE_UNUSED_DAYS));
        old.try_for_each(|(repo, _)| cache.remove(repo))
    });
    if let Err(error) = removed {
        terminal::warn(global, &format!("cannot remove old caches from {}: {error}", cache.dir().display()));
    }
}
