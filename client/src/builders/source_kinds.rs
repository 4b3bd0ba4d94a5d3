//! Finds the requested paths of which a backup saves only the name: links, devices, pipes and sockets.

use crate::backup::Options;
use crate::error::{Error, Result};
use crate::format::UnreadablePath;
use crate::paths::{PathMap, ancestors};
use crate::pattern::PatternList;
use crate::snapshot_index::excludes_below;
use farshore_core::os;
use std::cell::LazyCell;

/// The paths of a backup that give no data, each with the cause. It blocks.
///
/// The paths after the first `typed` come from a list, which has links as a matter of course. One of those
/// counts only if it stands for a directory or a disk, and its own directory is not saved. Fails if no path
/// gives data.
pub fn paths_without_data(options: &Options, typed: usize) -> Result<Vec<UnreadablePath>> {
    let sources = LazyCell::new(|| Coverage {
        paths: PathMap::of(&options.paths),
        excludes: options.rules.excludes(),
        one_file_system: options.rules.one_file_system,
    });
    let mut found = Vec::new();
    let mut has_data = false;
    for (at, path) in options.paths.iter().enumerate() {
        let local = os::local_path(path);
        // The scan reports a path that is missing.
        let is_plain = local.symlink_metadata().map_or(true, |own| own.is_file() || own.is_dir());
        let Some(why) = (if is_plain { None } else { sources.fault(path, options.image) }) else {
            has_data = true;
            continue;
        };
        let is_large = local.metadata().is_ok_and(|to| to.is_dir() || os::is_block_device(to.file_type()));
        let is_entry = ancestors(path).nth(1).is_some_and(|dir| sources.paths.holder(dir).is_some());
        found.push((at < typed || is_large && !is_entry, UnreadablePath { path: path.clone(), why }));
    }
    match found.first() {
        Some((_, first)) if !has_data => Err(Error::Invalid(describe_gap(first))),
        _ => Ok(found.into_iter().filter_map(|(counts, gap)| counts.then_some(gap)).collect()),
    }
}

/// Names the path and the cause.
pub fn describe_gap(UnreadablePath { path, why }: &UnreadablePath) -> String {
    format!("{} cannot be backed up: {why}", os::local_path(path).display())
}

/// What the paths of a backup cover.
struct Coverage {
    paths: PathMap,
    excludes: PatternList,
    one_file_system: bool,
}

impl Coverage {
    /// Why a path that is neither a file nor a directory gives no data.
    fn fault(&self, path: &[u8], is_image: bool) -> Option<String> {
        let local = os::local_path(path);
        let Ok(found) = local.metadata() else {
            return Some(
                "it is a symbolic link whose target is missing; mount that, or give another path".into(),
            );
        };
        if os::is_block_device(found.file_type()) {
            return if is_image {
                None
            } else {
                Some("it is a block device, whose contents need --image".into())
            };
        }
        if !found.is_file() && !found.is_dir() {
            return Some("it is neither a file nor a directory, so it has no data".into());
        }
        let target = local.canonicalize().map_or(Vec::new(), |target| os::stored_path(&target).into_owned());
        // A link on the way to another path is followed, and so is that to an image.
        if is_image || self.paths.has_below(path) || self.saves(&target) {
            return None;
        }
        Some(format!("it is a symbolic link; give its target, {}", os::local_path(&target).display()))
    }

    /// Whether another path covers the target of a link, as /usr does for /bin.
    fn saves(&self, target: &[u8]) -> bool {
        let device = |path: &[u8]| os::file_id(&os::local_path(path)).ok().map(|(device, _)| device);
        self.paths.holder(target).is_some_and(|source| {
            !excludes_below(&self.excludes, source, target)
                && (!self.one_file_system || device(source) == device(target))
        })
    }
}
