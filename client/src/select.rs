//! Selects the paths of a snapshot to restore or find.

use crate::crypto::checksum;
use crate::files::RelPath;
use crate::pattern::{Pattern, PatternList};

/// A pseudo-random sample of files, chosen by path. The same seed selects the same files.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Sample {
    /// Sampling rate, in files per million.
    pub millionths: u32,
    /// Seed of the selection.
    pub seed: u64,
}

impl Sample {
    fn draws(&self, path: &RelPath) -> bool {
        let [a, b, c, d, ..] = checksum(&[&self.seed.to_le_bytes(), path.as_bytes()]);
        let drawn = (u64::from(u32::from_le_bytes([a, b, c, d])) * 1_000_000) >> 32;
        drawn < u64::from(self.millionths)
    }
}

/// A selection of paths by pattern, relative to the restore root. A match includes everything below
/// it, unless a later negated pattern overrides it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Select {
    /// Patterns to include; everything if empty.
    pub include: Vec<Pattern>,
    /// Patterns to exclude; they take precedence.
    pub exclude: Vec<Pattern>,
    /// Restricts the selected files to a sample.
    pub sample: Option<Sample>,
}

impl Select {
    /// Compiles the patterns. Do that once to test many paths.
    pub(crate) fn compile(&self) -> Selector {
        let include = PatternList::new(&self.include);
        let exclude = PatternList::new(&self.exclude);
        Selector { include, exclude, sample: self.sample }
    }

    /// See [`Selector::admits`].
    pub(crate) fn admits(&self, path: &RelPath) -> bool {
        self.compile().admits(path)
    }
}

/// A compiled [`Select`].
#[derive(Clone, Debug)]
pub(crate) struct Selector {
    include: PatternList,
    exclude: PatternList,
    sample: Option<Sample>,
}

impl Selector {
    /// Whether the entry at a path is wanted.
    pub(crate) fn admits(&self, path: &RelPath) -> bool {
        let parts: Vec<&[u8]> = path.parts().collect();
        (self.include.is_empty() || self.include.matches(&parts)) && !self.exclude.matches(&parts)
    }

    /// Whether an exclude pattern matches a path by more than its first `depth` names.
    pub(crate) fn excludes_below(&self, path: &RelPath, depth: usize) -> bool {
        self.exclude.matches_below(&Vec::from_iter(path.parts()), depth + 1)
    }

    /// Whether a file is in the sample.
    pub(crate) fn draws(&self, path: &RelPath) -> bool {
        self.sample.is_none_or(|sample| sample.draws(path))
    }

    /// Whether a directory must be entered: it is wanted, or something below it may be.
    pub(crate) fn may_contain(&self, dir: &RelPath) -> bool {
        let parts: Vec<&[u8]> = dir.parts().collect();
        (self.include.is_empty() || self.include.may_match_within(&parts)) && !self.exclude.matches(&parts)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pattern::Case;

    fn path(text: &str) -> RelPath {
        RelPath::from_path(text.as_bytes()).unwrap()
    }

    fn select(include: &[&str], exclude: &[&str]) -> Selector {
        let parse = |texts: &[&str]| {
            texts.iter().map(|text| Pattern::parse(text.as_bytes(), Case::Kept).unwrap()).collect()
        };
        Select { include: parse(include), exclude: parse(exclude), sample: None }.compile()
    }

    #[test]
    fn includes_take_what_is_below_and_lead_the_way() {
        let select = select(&["/home/x"], &[]);
        assert!(select.admits(&path("home/x")) && select.admits(&path("home/x/y/z")));
        assert!(!select.admits(&path("home")) && !select.admits(&path("home/xx")));
        assert!(select.may_contain(&path("home")) && select.may_contain(&path("home/x/y")));
        assert!(!select.may_contain(&path("etc")) && !select.may_contain(&path("home/xx")));
    }

    #[test]
    fn excludes_win() {
        let select = select(&["*.txt"], &["tmp"]);
        assert!(select.admits(&path("a/b/c.txt")) && select.admits(&path("c.txt")));
        assert!(!select.admits(&path("a/tmp/c.txt")) && !select.admits(&path("a/c.txx")));
        assert!(select.may_contain(&path("a/b")) && !select.may_contain(&path("a/tmp")));
        assert!(Select::default().admits(&path("x")) && Select::default().compile().may_contain(&path("x")));
    }

    #[test]
    fn a_sample_is_the_share_it_says_and_the_same_again() {
        let drawn = |seed| {
            let sample = Sample { millionths: 50_000, seed };
            (0..20_000).filter(|n| sample.draws(&path(&format!("d/{n}")))).collect::<Vec<_>>()
        };
        assert!((850..1_150).contains(&drawn(1).len()), "{}", drawn(1).len());
        assert_eq!(drawn(1), drawn(1));
        assert_ne!(drawn(1), drawn(2));
        assert!(Sample { millionths: 1_000_000, seed: 3 }.draws(&path("x")));
    }
}
