//! Absolute paths as bytes, and maps of them that find ancestors and descendants.

use crate::files::source::join;
use std::collections::BTreeMap;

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

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct PathMap<T = ()>(pub BTreeMap<Vec<u8>, T>);

impl PathMap {
    pub fn of<'a>(paths: impl IntoIterator<Item = &'a Vec<u8>>) -> Self {
        PathMap(paths.into_iter().map(|path| (path.clone(), ())).collect())
    }
}

impl<T> PathMap<T> {
    /// The innermost key that is this path or lies above it.
    pub fn holder<'a>(&self, path: &'a [u8]) -> Option<&'a [u8]> {
        ancestors(path).take_while(|_| !self.0.is_empty()).find(|dir| self.0.contains_key(*dir))
    }

    /// The keys below a directory, without its own.
    pub fn below(&self, dir: &[u8]) -> impl Iterator<Item = &[u8]> + use<'_, T> {
        let prefix = join(dir, b"");
        let later = self.0.range(prefix.clone()..).map(|(path, _)| &path[..]);
        later.take_while(move |path| path.starts_with(&prefix)).filter(|path| *path != b"/")
    }

    pub fn has_below(&self, dir: &[u8]) -> bool {
        !self.0.is_empty() && self.below(dir).next().is_some()
    }

    pub fn overlaps(&self, path: &[u8]) -> bool {
        self.holder(path).is_some() || self.has_below(path)
    }
}
