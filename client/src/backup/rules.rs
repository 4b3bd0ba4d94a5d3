//! Exclusion rules: patterns, file size, marker files, gitignore-style files and file system
//! boundaries. Excluded paths are not reported as problems. Requested paths are never excluded.

pub use super::ignores::Inherited;
use super::ignores::read_start;
use crate::error::Result;
use crate::files::source::join;
use crate::files::{FileKind, Source, Stat};
use crate::pattern::{BadPattern, Case, Pattern, PatternList, names};
use std::borrow::Cow;
use std::sync::Arc;

/// Maximum length of a marker file's header.
pub const MARKER_BYTES_MAX: usize = 4 << 10;

/// Why a backup leaves out a path that no pattern excludes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Rule {
    Size,
    Marker,
    /// With the path of that file.
    IgnoreFile(Arc<str>),
    Boundary,
    /// A kernel file system, which has no data to lose.
    Kernel,
    Own,
}

impl Rule {
    /// Why a file that was saved before is not saved now.
    pub(super) fn describe(&self) -> Cow<'static, str> {
        Cow::Borrowed(match self {
            Rule::Size => "it has grown beyond --exclude-larger-than",
            Rule::Marker => "a marker file now leaves it out",
            Rule::IgnoreFile(file) => return format!("{file} now leaves it out").into(),
            Rule::Boundary | Rule::Kernel => "it is on another file system now",
            Rule::Own => "it now looks like one of Farshore's own stores",
        })
    }
}

/// One exclude pattern. Later patterns win, and a leading `!` re-includes what an earlier one
/// excluded.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Exclude {
    pattern: Pattern,
}

impl Exclude {
    /// Excludes exactly this path and everything below it.
    pub fn exactly(path: &[u8]) -> Exclude {
        Exclude { pattern: Pattern::exactly(path) }
    }
    /// Parses a pattern, with or without a leading `!`.
    pub fn parse(text: &[u8], case: Case) -> std::result::Result<Exclude, BadPattern> {
        Ok(Exclude { pattern: Pattern::parse_negatable(text, case)? })
    }
}

/// A marker file, whose presence excludes the rest of its directory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Marker {
    /// The file's name.
    pub name: Vec<u8>,
    /// The bytes it must start with, at most [`MARKER_BYTES_MAX`]. An empty header matches any
    /// entry.
    pub header: Vec<u8>,
}

impl Marker {
    /// The marker of cache directories (<https://bford.info/cachedir/>).
    pub fn cache_dir() -> Marker {
        let header = b"Signature: 8a477f597d28d172789f06886806bc55".to_vec();
        Marker { name: b"CACHEDIR.TAG".to_vec(), header }
    }
}

/// All exclusion rules of a backup. The default excludes nothing.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Rules {
    /// Exclude patterns, in order.
    pub exclude: Vec<Exclude>,
    /// Exclude files larger than this many bytes.
    pub larger_than: Option<u64>,
    /// Exclude the siblings of these marker files. The marker itself is saved, so that a restore
    /// shows why the rest is missing.
    pub markers: Vec<Marker>,
    /// Names of gitignore-style files, whose rules apply to their directory and below. With `.gitignore`,
    /// what git ignores is left out.
    pub ignore_files: Vec<Vec<u8>>,
    /// Do not cross file system boundaries. A mount point is saved as an empty directory.
    pub one_file_system: bool,
}

impl Rules {
    /// Compiles the exclude patterns. Do that once to test many paths.
    pub fn excludes(&self) -> PatternList {
        PatternList::new(self.exclude.iter().map(|exclude| &exclude.pattern))
    }

    pub(crate) fn patterns(&self) -> Vec<Pattern> {
        self.exclude.iter().map(|exclude| exclude.pattern.clone()).collect()
    }

    /// Whether the patterns exclude a path, regardless of its type.
    pub fn exclude(&self, path: &[u8]) -> bool {
        self.excludes().matches(&names(path).collect::<Vec<_>>())
    }

    pub(super) fn is_too_large(&self, stat: &Stat) -> bool {
        matches!((self.larger_than, &stat.kind), (Some(limit), FileKind::File { size }) if *size > limit)
    }

    /// Whether an entry is excluded by its size or by an inherited gitignore-style file.
    pub fn leave_out(&self, path: &[u8], stat: &Stat, inherited: &Inherited) -> bool {
        self.is_too_large(stat) || inherited.ignores(path, stat.kind == FileKind::Dir)
    }

    /// The name of a directory's marker file, if it has one. An error if none was found and one could not be read.
    pub(super) async fn find_marker(&self, source: &dyn Source, dir: &[u8]) -> Result<Option<Vec<u8>>> {
        let mut outcome = Ok(None);
        for marker in &self.markers {
            let path = join(dir, &marker.name);
            let found = match marker.header.len() {
                // Any entry of that name counts, such as the directory `.git`.
                0 => Ok(source.stat(&path).await.is_ok()),
                len => read_start(source, &path, len).await.map(|head| head.starts_with(&marker.header)),
            };
            match found {
                Ok(true) => return Ok(Some(marker.name.clone())),
                Ok(false) => {}
                Err(error) => outcome = Err(error),
            }
        }
        outcome
    }

    /// Adds the gitignore-style files of `dir` to the rules inherited from its parent.
    pub async fn inherit(&self, source: &dyn Source, dir: &[u8], outer: &Inherited) -> Result<Inherited> {
        let mut inherited = outer.clone();
        for name in &self.ignore_files {
            inherited.enter(source, dir, name).await?;
        }
        Ok(inherited)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules(patterns: &[&str]) -> Rules {
        let exclude = patterns.iter().map(|p| Exclude::parse(p.as_bytes(), Case::Kept).unwrap()).collect();
        Rules { exclude, ..Rules::default() }
    }

    #[test]
    fn the_last_pattern_that_matches_decides() {
        let rules = rules(&["*.log", "!keep.log", "/srv/cache"]);
        assert!(rules.exclude(b"/a/x.log") && rules.exclude(b"/srv/cache"));
        assert!(!rules.exclude(b"/a/keep.log") && !rules.exclude(b"/srv"));
        assert!(!Rules::default().exclude(b"/a"));
    }
}
