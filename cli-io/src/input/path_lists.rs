//! The lists of `backup --files-from`, `--files-from-verbatim` and `--files-from-raw`.

use crate::args::BackupArgs;
use crate::exit::Exit;
use crate::input::paths::{entries, list_bytes, list_text};
use farshore_client::bucket::ObjectUrl;
use farshore_client::files::real_source::list_names;
use farshore_client::files::syscalls::exact_dir;
use farshore_client::local::split_home;
use farshore_client::pattern::LOCAL_CASE;
use farshore_client::pattern::{Pattern, PatternList};
use farshore_core::{os, text};
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io::{self, ErrorKind};
use std::path::{Component, MAIN_SEPARATOR, Path, PathBuf, is_separator};

/// The result of expanding `--files-from` lists.
#[derive(Default)]
pub struct Expanded {
    /// The paths to back up. A path without wildcards is included even if it is missing.
    pub paths: Vec<OsString>,
    /// Lines with wildcards that match nothing.
    pub unmatched: Vec<OsString>,
    /// Directories that could not be listed to expand wildcards.
    pub unlisted: Vec<(PathBuf, io::Error)>,
}

/// A list with more literal paths is generated, and its directories come and go.
const LITERALS_MAX: usize = 64;

/// The directories that the lists of a backup name, literally or before a wildcard. The backup itself reports
/// a list that cannot be read.
pub fn named_dirs(BackupArgs { input, .. }: &BackupArgs) -> BTreeSet<PathBuf> {
    // A pipe can be read only once.
    let is_file = |list: &&PathBuf| list.is_file();
    let mut literals = Vec::new();
    let mut named = BTreeSet::new();
    for text in input.files_from.iter().filter(is_file).flat_map(|list| list_text(list)) {
        for line in entries(&text).map(Line::parse) {
            match line.is_literal() {
                true => literals.push(line.literal()),
                false => _ = named.insert(line.before_wildcard()),
            }
        }
    }
    literals
        .extend(input.files_from_verbatim.iter().filter(is_file).flat_map(|list| verbatim(list)).flatten());
    literals.extend(input.files_from_raw.iter().filter(is_file).flat_map(|list| raw(list)).flatten());
    if literals.len() <= LITERALS_MAX {
        named.extend(literals.into_iter().map(PathBuf::from));
    }
    named.retain(|path| path.is_absolute() && path.is_dir());
    named
}

/// A line of `--files-from`.
struct Line {
    /// Its drive or share, or what its leading `~` stands for, or empty.
    start: PathBuf,
    /// The rest, with slashes between the names.
    pattern: Vec<u8>,
}

impl Line {
    fn parse(line: &[u8]) -> Self {
        let line = os::expand_line(line);
        let path = os::local_path(&line);
        let drive =
            PathBuf::from_iter(path.components().next().filter(|part| matches!(part, Component::Prefix(_))));
        let rest = path.as_os_str().as_encoded_bytes().iter().skip(drive.as_os_str().len());
        let pattern =
            Vec::from_iter(rest.map(|byte| if is_separator(char::from(*byte)) { b'/' } else { *byte }));
        match split_home(&pattern) {
            Some((Some(home), rest)) if !exists(&path) => Line { start: home, pattern: rest.into() },
            _ => Line { start: drive, pattern },
        }
    }

    /// With this system's separator.
    fn with_start(&self, rest: &[u8]) -> OsString {
        let rest =
            Vec::from_iter(rest.iter().map(|byte| if *byte == b'/' { MAIN_SEPARATOR as u8 } else { *byte }));
        OsString::from_iter([self.start.as_os_str(), os::from_bytes(&rest).as_os_str()])
    }

    fn literal(&self) -> OsString {
        self.with_start(&self.pattern)
    }

    /// A name such as `photo [1].jpg` is also taken literally if that file exists.
    fn is_literal(&self) -> bool {
        !has_wildcard(&self.pattern) || exists(self.literal())
    }

    fn before_wildcard(self) -> PathBuf {
        let fixed = self.pattern.split_inclusive(|byte| *byte == b'/').take_while(|part| !has_wildcard(part));
        let pattern = &self.pattern[..fixed.map(<[u8]>::len).sum()];
        Path::new(&self.with_start(pattern)).components().collect()
    }
}

impl Expanded {
    /// The sources that a backup's arguments and all its lists name.
    pub fn of(BackupArgs { paths, input, .. }: &BackupArgs) -> Result<Self, Exit> {
        let mut all = Expanded { paths: paths.clone(), ..Expanded::default() };
        input.files_from.iter().try_for_each(|file| all.read(file))?;
        for file in &input.files_from_verbatim {
            all.paths.extend(verbatim(file)?);
        }
        for file in &input.files_from_raw {
            all.paths.extend(raw(file)?);
        }
        Ok(all)
    }

    /// Adds the lines of a file.
    pub fn read(&mut self, file: &Path) -> Result<(), Exit> {
        entries(&list_text(file)?).try_for_each(|line| self.add(line))
    }

    fn add(&mut self, line: &[u8]) -> Result<(), Exit> {
        let literal = os::from_bytes(line).into_owned();
        if ObjectUrl::is_url(&literal) && ObjectUrl::stored_path(line).is_some() {
            self.paths.push(literal.into());
            return Ok(());
        }
        let line = Line::parse(line);
        let is_literal = line.is_literal();
        let before = (self.paths.len(), self.unlisted.len());
        self.paths.extend(is_literal.then(|| line.literal()));
        match has_wildcard(&line.pattern).then(|| self.expand(&line)) {
            Some(Err(bad)) if !is_literal => return Err(bad),
            _ if before == (self.paths.len(), self.unlisted.len()) => self.unmatched.push(line.literal()),
            _ => {}
        }
        Ok(())
    }

    /// Adds every existing path that matches, in order of name.
    fn expand(&mut self, line @ Line { pattern, .. }: &Line) -> Result<(), Exit> {
        let start = if pattern.starts_with(b"/") { PathBuf::from(line.with_start(b"/")) } else { ".".into() };
        let mut places = vec![exact_dir(start)];
        let mut is_named = true;
        let parts = Vec::from_iter(pattern.split(|byte| *byte == b'/').filter(|part| !part.is_empty()));
        for (at, part) in parts.iter().copied().enumerate() {
            if !has_wildcard(part) {
                places.iter_mut().for_each(|place| place.push(os::from_bytes(part)));
                continue;
            }
            let name = PatternList::new([
                &Pattern::parse(&[b"/", part].concat(), LOCAL_CASE).map_err(Exit::failure)?
            ]);
            let matched = Vec::from_iter(places.iter().flat_map(|dir| self.matching(dir, &name, is_named)));
            // At the end of a line, the entries that it matches have all that is below them.
            if part == b"**" && at + 1 < parts.len() {
                self.add_directories(matched, &name, &mut places);
            } else {
                places = matched;
            }
            is_named = false;
        }
        // A path that cannot be examined is kept, so that the backup reports it.
        places.retain(|place| !place.symlink_metadata().is_err_and(|error| is_absent(&error)));
        self.paths.extend(places.into_iter().map(PathBuf::into_os_string));
        Ok(())
    }

    /// Adds the directories among these entries, and all below them. A link is followed for one level only.
    fn add_directories(&mut self, mut entries: Vec<PathBuf>, any: &PatternList, places: &mut Vec<PathBuf>) {
        while let Some(entry) = entries.pop() {
            if entry.symlink_metadata().is_ok_and(|own| own.is_dir()) {
                entries.extend(self.matching(&entry, any, false));
            }
            places.extend(entry.is_dir().then_some(entry));
        }
        places.sort();
    }

    /// Lists the matching entries of a directory. A missing directory is an error only if the
    /// pattern names it without wildcards.
    fn matching(&mut self, dir: &Path, name: &PatternList, is_named: bool) -> Vec<PathBuf> {
        let names = list_names(dir).unwrap_or_else(|error| {
            if is_named || !is_absent(&error) {
                self.unlisted.push((dir.to_owned(), error));
            }
            Vec::new()
        });
        names
            .iter()
            .filter(|entry| name.matches(&[entry]))
            .map(|entry| dir.join(os::from_bytes(entry)))
            .collect()
    }
}

fn has_wildcard(text: &[u8]) -> bool {
    text.iter().any(|byte| b"*?[\\".contains(byte))
}

fn exists(path: impl AsRef<Path>) -> bool {
    path.as_ref().symlink_metadata().is_ok()
}

fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
}

/// Reads literal paths, one a line. A final CR belongs to the line ending, unless a file of that
/// name exists.
pub fn verbatim(file: &Path) -> Result<Vec<OsString>, Exit> {
    let list = list_text(file)?;
    let lines = text::lines_with_cr(&list).zip(text::lines(&list));
    let paths = lines.map(|(raw, line)| if raw != line && exists(os::from_bytes(raw)) { raw } else { line });
    Ok(paths
        .filter(|path| !path.is_empty())
        .map(|path| os::from_bytes(path).as_os_str().to_owned())
        .collect())
}

/// Reads NUL-terminated paths.
fn raw(file: &Path) -> Result<Vec<OsString>, Exit> {
    let text = list_bytes(file)?;
    let Some(text) = text.strip_suffix(b"\0") else {
        return if text.is_empty() {
            Ok(Vec::new())
        } else {
            Err(Exit::failure(format!("{}: the last path does not end with a NUL byte", file.display())))
        };
    };
    let mut paths = Vec::new();
    for path in text.split(|b| *b == 0) {
        if path.is_empty() {
            return Err(Exit::failure(format!("{}: the list contains an empty path", file.display())));
        }
        paths.push(os::from_bytes(path).as_os_str().to_owned());
    }
    Ok(paths)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_in_their_three_forms() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["a.txt", "b.txt", "c [1]", " d", "Icon\r"] {
            std::fs::write(dir.path().join(name), b"").unwrap();
        }
        let list = dir.path().join("list");
        let root = dir.path().display();
        let names = |paths: &[OsString]| -> Vec<String> {
            paths.iter().map(|path| Path::new(path).file_name().unwrap().to_str().unwrap().into()).collect()
        };
        let lines = ["[ab].txt  ", "nothing*", "c [1]", "missing", "share/*"]
            .map(|line| format!(" {root}/{line}\r\n"));
        std::fs::write(&list, format!("\u{feff}# a comment\n\n{}", lines.concat())).unwrap();
        let mut expanded = Expanded::default();
        expanded.read(&list).unwrap();
        assert_eq!(names(&expanded.paths), ["a.txt", "b.txt", "c [1]", "missing"]);
        assert_eq!(names(&expanded.unmatched), ["nothing*"]);
        assert_eq!(expanded.unlisted[0].0, dir.path().join("share"));
        std::fs::write(&list, format!("\u{feff}{root}/ d\r\n{root}/Icon\r\n#x\n")).unwrap();
        assert_eq!(names(&verbatim(&list).unwrap()), [" d", "Icon\r", "#x"]);
        std::fs::write(&list, b"a\0b\n\0").unwrap();
        assert_eq!(raw(&list).unwrap(), ["a", "b\n"]);
        for bad in ["a\0b", "a\0\0"] {
            std::fs::write(&list, bad).unwrap();
            assert!(raw(&list).is_err());
        }
    }
}
