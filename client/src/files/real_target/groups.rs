//! Runs a call on many paths in parallel. Each job takes consecutive paths, which mostly share their
//! directories.

use super::{RealTarget, Root};
use crate::budget::Budget;
use crate::files::RelPath;
use farshore_core::host::compute;
use futures_util::future::join_all;

/// A smaller group is not worth a job.
const GROUP_PATHS_MIN: usize = 64;

/// A path with the argument of its call, and its index in the list.
type Group<T> = Vec<(usize, (RelPath, T))>;

/// The order of the paths, which the calls keep.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Order {
    ParentsFirst,
    ParentsLast,
}

impl RealTarget {
    /// Returns one result per path, in order. The paths must be those of a depth-first walk.
    pub(super) async fn for_each<T: Send + 'static, R: Send + 'static>(
        &self,
        paths: Vec<(RelPath, T)>,
        order: Order,
        call: fn(&Root, &RelPath, T) -> R,
    ) -> Vec<R> {
        let run = |group: Group<T>| async move {
            let root = self.root.clone();
            let is_empty = group.is_empty();
            let job = move || {
                Vec::from_iter(group.into_iter().map(|(at, (path, with))| (at, call(&root, &path, with))))
            };
            if is_empty { Vec::new() } else { compute(&*self.compute, job).await }
        };
        let group_len = paths.len().div_ceil(Budget::of(&*self.compute).jobs()).max(GROUP_PATHS_MIN);
        let (shared, groups) = split(paths, group_len);
        let (before, after) =
            if order == Order::ParentsFirst { (shared, Vec::new()) } else { (Vec::new(), shared) };
        let mut results = run(before).await;
        results.extend(join_all(Vec::from_iter(groups.into_iter().map(run))).await.into_iter().flatten());
        results.extend(run(after).await);
        results.sort_by_key(|(at, _)| *at);
        results.into_iter().map(|(_, result)| result).collect()
    }
}

/// Cuts the paths into groups. Also returns, apart from those, the directories that have paths of
/// another group below them.
fn split<T>(paths: Vec<(RelPath, T)>, group_len: usize) -> (Group<T>, Vec<Group<T>>) {
    let is_shared = |at: usize| {
        let start = at / group_len * group_len;
        let neighbours = [start.checked_sub(1), Some(start + group_len)];
        neighbours
            .into_iter()
            .filter_map(|next| paths.get(next?))
            .any(|(next, _)| next.is_below(&paths[at].0))
    };
    let are_shared = Vec::from_iter((0..paths.len()).map(is_shared));
    let mut groups = Vec::from_iter((0..paths.len().div_ceil(group_len)).map(|_| Vec::new()));
    let mut shared = Vec::new();
    for (at, path) in paths.into_iter().enumerate() {
        if are_shared[at] { &mut shared } else { &mut groups[at / group_len] }.push((at, path));
    }
    (shared, groups)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_group_depends_on_another() {
        let walk = ["a", "a/b", "a/b/c", "a/b/d", "a/bc", "a/e", "a/e/f", "g", "g/h"];
        for group_len in 1..=walk.len() {
            for paths in [walk.to_vec(), walk.into_iter().rev().collect()] {
                let paths = paths.iter().map(|path| (RelPath::from_path(path.as_bytes()).unwrap(), ()));
                let (shared, groups) = split(paths.collect(), group_len);
                assert_eq!(shared.len() + groups.concat().len(), walk.len());
                assert!(group_len < walk.len() || shared.is_empty());
                for (_, (dir, ())) in groups.iter().flatten() {
                    let has_below = |group: &&Group<()>| {
                        group.iter().any(|(_, (path, ()))| path == dir || path.is_below(dir))
                    };
                    assert_eq!(groups.iter().chain([&shared]).filter(has_below).count(), 1, "{dir}");
                }
            }
        }
    }
}
