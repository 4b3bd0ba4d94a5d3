//! Absolute paths as bytes, and maps of them that find ancestors and descendants.

use crate::files::source::join;
use std::collections::BTreeMap;

/// A directory stands for the paths in it only if they take at least one part in this many of the space.
const MERGED_SHARE_MIN: usize = 16;

/// Whether an absolute path is `dir` or lies below it.
pub fn is_within(path: &[u8], dir: &[u8]) -> bool {
    let rest = path.strip_prefix(dir.strip_suffix(b"/").unwrap_or(dir));
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(b"/"))
}

/// Whether one path lies within the other.
pub fn overlap(one: &[u8], other: &[u8]) -> bool {
    is_within(one, other) || is_within(other, one)
}

/// The path and the directories above it, innermost first.
pub(crate) fn ancestors(path: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::successors(Some(path), |path| {
        if path.len() <= 1 {
            return None;
        }
        let end = path.iter().rposition(|byte| *byte == b'/')?;
        Some(&path[..end.max(1)])
    })
}

#[derive(Clone, PartialEq, Eq, Default)]
pub(crate) struct PathMap<T = ()>(pub BTreeMap<Vec<u8>, T>);

impl PathMap {
    pub fn of<'a>(paths: impl IntoIterator<Item = &'a Vec<u8>>) -> Self {
        PathMap(paths.into_iter().map(|path| (path.clone(), ())).collect())
    }
}

impl<T> PathMap<T> {
    /// The innermost key that is this path or lies above it.
    pub(crate) fn holder<'a>(&self, path: &'a [u8]) -> Option<&'a [u8]> {
        ancestors(path).take_while(|_| !self.0.is_empty()).find(|dir| self.0.contains_key(*dir))
    }

    /// The keys below a directory, without its own.
    pub(crate) fn below(&self, dir: &[u8]) -> impl Iterator<Item = &[u8]> + use<'_, T> {
        let prefix = join(dir, b"");
        let later = self.0.range(prefix.clone()..).map(|(path, _)| &path[..]);
        later.take_while(move |path| path.starts_with(&prefix)).filter(|path| *path != b"/")
    }

    pub(crate) fn has_below(&self, dir: &[u8]) -> bool {
        !self.0.is_empty() && self.below(dir).next().is_some()
    }

    pub(crate) fn overlaps(&self, path: &[u8]) -> bool {
        self.holder(path).is_some() || self.has_below(path)
    }
}

/// Any number of paths in a limited space. Where they do not fit, a directory stands for those in it.
#[derive(Default)]
pub(crate) struct BoundedPaths {
    /// Each with whether it stands for others.
    all: PathMap<bool>,
    bytes: usize,
}

impl BoundedPaths {
    pub(crate) fn add(&mut self, path: Vec<u8>, bytes_max: usize) {
        if ancestors(&path).any(|dir| self.all.0.get(dir).is_some_and(|is_merged| *is_merged || dir == path))
        {
            return;
        }
        self.bytes += path.len();
        self.all.0.insert(path, false);
        if self.bytes > bytes_max {
            while self.bytes > bytes_max / 2 && self.merge_deepest() {}
        }
    }

    /// Merges the deepest directory that has a large share of the paths. False if only one path is left.
    fn merge_deepest(&mut self) -> bool {
        let mut weights = BTreeMap::<&[u8], [usize; 2]>::new();
        for path in self.all.0.keys() {
            for dir in ancestors(path) {
                let [count, bytes] = weights.entry(dir).or_default();
                *count += 1;
                *bytes += path.len();
            }
        }
        weights.retain(|_, [count, bytes]| *count > 1 && *bytes >= self.bytes / MERGED_SHARE_MIN);
        let deepest = weights.into_iter().max_by_key(|(dir, [_, bytes])| (ancestors(dir).count(), *bytes));
        let Some((dir, bytes)) = deepest.map(|(dir, [_, bytes])| (dir.to_vec(), bytes)) else { return false };
        self.all.0.retain(|path, _| !is_within(path, &dir));
        self.bytes = self.bytes - bytes + dir.len();
        self.all.0.insert(dir, true);
        true
    }

    /// The paths that are listed themselves, or else the directories that stand for others.
    pub fn list(&self, merged: bool) -> Vec<Vec<u8>> {
        self.all
            .0
            .iter()
            .filter(|(_, is_merged)| **is_merged == merged)
            .map(|(path, _)| path.clone())
            .collect()
    }

    /// All that lie within no other.
    pub(crate) fn outermost(&self) -> Vec<Vec<u8>> {
        let is_inner = |path: &[u8]| ancestors(path).skip(1).any(|dir| self.all.0.contains_key(dir));
        self.all.0.keys().filter(|path| !is_inner(path)).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crowded_directories_are_merged_and_every_path_stays_covered() {
        let crowd = (0..5_000).map(|n| format!("/src/engine/unit{}/{n}.o", n % 3));
        let all = Vec::from_iter(["/src/shop/.env".into()].into_iter().chain(crowd));
        let mut bounded = BoundedPaths::default();
        all.iter().for_each(|path| bounded.add(path.clone().into(), 1_000));
        assert!(bounded.bytes <= 1_000 && bounded.list(false).contains(&b"/src/shop/.env".to_vec()));
        assert!(all.iter().all(|path| bounded.all.holder(path.as_bytes()).is_some()));
        assert!(!bounded.all.overlaps(b"/src/shop/app.py"));
    }
}
