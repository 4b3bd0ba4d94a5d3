//! What a backup leaves out: by pattern, size, marker files, gitignore-style files, and where another file system begins.
//! What is left out is not in the snapshot and is no problem to report. Paths that were asked for are never left out.

use crate::error::{Error, Result};
use crate::files::source::join;
use crate::files::{FileKind, Source, Stat};
use crate::pattern::{BadPattern, Case, Pattern, PatternList, names};
use farshore_core::text;
use ignore::gitignore::{Gitignore, GitignoreBuilder};
use std::ffi::OsStr;
use std::io::ErrorKind;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Arc;

/// Most bytes read of a gitignore-style file; a longer one is an error, since half of its rules would save what the other
/// half leaves out.
const IGNORE_FILE_BYTES_MAX: usize = 1 << 20;
/// Longest header of a marker file.
pub const MARKER_BYTES_MAX: usize = 4 << 10;

/// One pattern of a list in which later ones win: with `!` in front it takes back in what an earlier one has left out.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Exclude {
    pattern: Pattern,
}

impl Exclude {
    /// This very path and what is below it.
    pub fn exactly(path: &[u8]) -> Exclude {
        Exclude { pattern: Pattern::exactly(path) }
    }
    /// Reads a pattern, with or without `!`.
    pub fn parse(text: &[u8], case: Case) -> std::result::Result<Exclude, BadPattern> {
        Ok(Exclude { pattern: Pattern::parse_negatable(text, case)? })
    }
}

/// A file whose presence leaves out what lies beside it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Marker {
    /// Its name.
    pub name: Vec<u8>,
    /// What it must begin with, at most [`MARKER_BYTES_MAX`]; anything if this is empty.
    pub header: Vec<u8>,
}

impl Marker {
    /// The marker of cache directories (<https://bford.info/cachedir/>).
    pub fn cache_dir() -> Marker {
        let header = b"Signature: 8a477f597d28d172789f06886806bc55".to_vec();
        Marker { name: b"CACHEDIR.TAG".to_vec(), header }
    }
}

/// All of it. The default leaves nothing out.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Rules {
    /// In their order.
    pub exclude: Vec<Exclude>,
    /// Files with more bytes than this.
    pub larger_than: Option<u64>,
    /// Everything beside one of these; the marker itself stays, so that a restore says why the rest is not there.
    pub markers: Vec<Marker>,
    /// Names of files in directories that say what is left out there and below, as `.gitignore` does.
    pub ignore_files: Vec<Vec<u8>>,
    /// Stay in the file systems that the paths to back up lie in; where another is mounted stays an empty directory.
    pub one_file_system: bool,
}

/// What holds in a directory and below it.
#[derive(Clone, Default)]
pub struct Inherited {
    /// Of gitignore-style files, the outermost first.
    ignores: Vec<Arc<Gitignore>>,
}

impl Rules {
    /// Compiles the exclude patterns. Do that once to test many paths.
    pub fn excludes(&self) -> PatternList {
        PatternList::new(self.exclude.iter().map(|exclude| &exclude.pattern))
    }

    /// Whether patterns leave a path out, whatever it is.
    pub fn exclude(&self, path: &[u8]) -> bool {
        self.excludes().matches(&names(path).collect::<Vec<_>>())
    }

    /// Whether an entry found in a directory is left out for what it is, or by the files of the directories above it.
    pub fn leave_out(&self, path: &[u8], stat: &Stat, inherited: &Inherited) -> bool {
        if let (Some(limit), FileKind::File { size }) = (self.larger_than, &stat.kind)
            && *size > limit
        {
            return true;
        }
        let (path, is_dir) = (Path::new(OsStr::from_bytes(path)), stat.kind == FileKind::Dir);
        // The innermost file that says anything about a path has the last word.
        let said = inherited.ignores.iter().rev().map(|ignore| ignore.matched(path, is_dir));
        said.into_iter().find(|said| !said.is_none()).is_some_and(|said| said.is_ignore())
    }

    /// The name of the marker of a directory, if it has one.
    pub async fn marker(&self, source: &dyn Source, dir: &[u8]) -> Option<Vec<u8>> {
        self.find_marker(source, dir).await.ok().flatten()
    }

    /// Like [`Self::marker`]; an error if no marker was found and one could not be read.
    pub(super) async fn find_marker(&self, source: &dyn Source, dir: &[u8]) -> Result<Option<Vec<u8>>> {
        let mut outcome = Ok(None);
        for marker in &self.markers {
            let path = join(dir, &marker.name);
            let found = match marker.header.len() {
                // Any entry of that name counts, such as the directory `.git`.
                0 => Ok(source.stat(&path).await.is_ok()),
                len => read_rules(source, &path, len).await.map(|head| head.starts_with(&marker.header)),
            };
            match found {
                Ok(true) => return Ok(Some(marker.name.clone())),
                Ok(false) => {}
                Err(error) => outcome = Err(error),
            }
        }
        outcome
    }

    /// What holds below a directory in which `outer` holds.
    pub async fn inherit(&self, source: &dyn Source, dir: &[u8], outer: &Inherited) -> Result<Inherited> {
        let mut inherited = outer.clone();
        for name in &self.ignore_files {
            let path = join(dir, name);
            let bytes = read_rules(source, &path, IGNORE_FILE_BYTES_MAX + 1).await?;
            if !bytes.is_empty() {
                let invalid = |why| Error::Invalid(format!("{}: {why}", String::from_utf8_lossy(&path)));
                inherited.ignores.push(Arc::new(parse_ignore_file(dir, &bytes).map_err(invalid)?));
            }
        }
        Ok(inherited)
    }
}

/// The start of a marker or ignore file; empty if there is no such file.
async fn read_rules(source: &dyn Source, path: &[u8], len: usize) -> Result<bytes::Bytes> {
    match source.open_following(path, len).await {
        Ok(opened) => Ok(opened.head),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(bytes::Bytes::new()),
        Err(_) if source.stat(path).await.is_ok_and(|stat| stat.kind == FileKind::Dir) => {
            Ok(bytes::Bytes::new())
        }
        Err(error) => Err(Error::local(format!("read {}", String::from_utf8_lossy(path)), error)),
    }
}

fn parse_ignore_file(dir: &[u8], bytes: &[u8]) -> std::result::Result<Gitignore, String> {
    if bytes.len() > IGNORE_FILE_BYTES_MAX {
        return Err("it is too long to be a list of patterns".into());
    }
    let mut builder = GitignoreBuilder::new(OsStr::from_bytes(dir));
    for line in text::lines(&text::decode(bytes).map_err(|why| why.to_string())?) {
        builder.add_line(None, &String::from_utf8_lossy(line)).map_err(|why| why.to_string())?;
    }
    builder.build().map_err(|why| why.to_string())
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
