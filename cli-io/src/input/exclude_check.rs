//! Finds the exclude patterns of a backup that do not do what they seem to. A generic list has many that match
//! nothing, and those are no mistake.

use super::paths::absolute;
use crate::args::{BackupArgs, Excludes};
use farshore_client::bucket::ObjectUrl;
use farshore_client::files::mounts::MountTable;
use farshore_client::pattern::{Case, Pattern};
use farshore_core::os;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};

/// Pairs of a pattern and a source that are examined. Longer lists were not written by hand.
const CHECKS_MAX: usize = 4_096;
/// People exclude these from any backup.
const SYSTEM_DIRS: [&str; 11] = [
    "/dev",
    "/lost+found",
    "/media",
    "/mnt",
    "/proc",
    "/run",
    "/swapfile",
    "/sys",
    "/tmp",
    "/var/cache",
    "/var/tmp",
];

pub(super) struct ExcludeCheck<'a> {
    /// Each source as it is read and as it is recorded; empty unless the arguments name them all.
    sources: Vec<(PathBuf, PathBuf)>,
    /// The flags, if somebody has just typed them.
    typed: Option<&'a Excludes>,
    mounts: MountTable,
    checks_left: usize,
}

impl<'a> ExcludeCheck<'a> {
    pub fn new(args: &'a BackupArgs, is_unattended: bool) -> Self {
        let input = &args.input;
        let has_lists =
            input.files_from.len() + input.files_from_verbatim.len() + input.files_from_raw.len() > 0;
        let local = args
            .paths
            .iter()
            .filter(|path| !has_lists && !input.stdin_from_command && !ObjectUrl::is_url(path));
        let paths = local.filter_map(|path| Some(os::from_bytes(&absolute(path).ok()?).into_owned()));
        ExcludeCheck {
            sources: paths.map(|path| (path.clone(), args.recorded_as.clone().unwrap_or(path))).collect(),
            typed: (!is_unattended).then_some(&args.exclusions.excludes),
            mounts: MountTable::read().unwrap_or_default(),
            checks_left: CHECKS_MAX,
        }
    }

    pub(crate) fn warning(&mut self, text: &[u8], case: Case) -> Option<String> {
        self.checks_left = self.checks_left.checked_sub(self.sources.len().max(1))?;
        if text.starts_with(b"!") {
            return None;
        }
        let pattern = Pattern::parse(text, case).ok()?;
        let text = os::from_bytes(text);
        let why = self
            .misses_its_spelling(&pattern, &text)
            .or_else(|| self.has_foreign_syntax(&text))
            .or_else(|| self.matches_at_any_depth(&text))
            .or_else(|| self.cannot_match(&pattern, case))?;
        Some(format!("the exclude pattern {} {why}", text.display()))
    }

    fn misses_its_spelling(&self, pattern: &Pattern, text: &Path) -> Option<String> {
        let dirs = self.sources.iter().map(|(read, _)| read.clone()).chain(std::env::current_dir());
        let in_home =
            text.strip_prefix("~").ok().zip(std::env::home_dir()).map(|(rest, home)| home.join(rest));
        let mut paths = dirs.map(|dir| dir.join(text)).chain(in_home);
        let is_special = text.to_string_lossy().contains(['[', '\\']);
        let missed = paths.find(|path| is_special && !pattern.covers(&names(path)) && self.exists(path))?;
        Some(format!("does not match {}; {}", missed.display(), os::ESCAPE_ADVICE))
    }

    /// Such a line matches only a name that has these very characters.
    fn has_foreign_syntax(&self, text: &Path) -> Option<String> {
        self.typed.as_ref()?;
        if text.to_string_lossy().replace("\\[", "").contains("[!") {
            return Some("matches the characters in its brackets; write [^ to match all others".into());
        }
        let advice = foreign_syntax(text.as_os_str().as_encoded_bytes())?;
        let is_name = self.sources.iter().any(|(read, _)| self.exists(&read.join(text)));
        (!is_name).then(|| format!("is taken literally, and probably matches nothing: {advice}"))
    }

    /// `./build` seems to name one folder, but is the same as `build`.
    fn matches_at_any_depth(&self, text: &Path) -> Option<String> {
        self.typed.as_ref()?;
        let rest = text.strip_prefix(".").ok()?;
        let (_, recorded) = self.sources.iter().find(|(read, _)| self.exists(&read.join(rest)))?;
        Some(format!("matches at any depth; for that one alone, write {}", join(recorded, rest)))
    }

    fn cannot_match(&self, pattern: &Pattern, case: Case) -> Option<String> {
        let spelled = PathBuf::from(pattern.to_string());
        if self.sources.is_empty() {
            return None;
        }
        let rest = spelled.strip_prefix("/").ok()?;
        let goes_below = |source: &Path| {
            spelled.iter().count() > source.iter().count() || rest.iter().any(|name| name == "**")
        };
        if self.sources.iter().any(|(_, recorded)| pattern.leads_to(&names(recorded)) && goes_below(recorded))
        {
            return None;
        }
        let is_typed = self.typed.is_some_and(|flags| {
            flags
                .exclude
                .iter()
                .chain(&flags.iexclude)
                .any(|flag| Pattern::parse(&os::stored_path(flag.as_ref()), case).as_ref() == Ok(pattern))
        });
        let literal = PathBuf::from_iter(
            rest.iter().take_while(|name| !name.to_string_lossy().contains(['*', '?', '['])),
        );
        let is_generic = SYSTEM_DIRS.iter().any(|dir| literal == Path::new(&dir[1..]));
        if self.sources.iter().any(|(_, recorded)| pattern.covers(&names(recorded))) {
            return (is_typed && !is_generic)
                .then(|| "has no effect: a path that the backup names is never excluded".into());
        }
        let renamed = self
            .sources
            .iter()
            .find_map(|(read, recorded)| Some(join(recorded, spelled.strip_prefix(read).ok()?)));
        if let Some(path) = renamed {
            return Some(format!("cannot match, because patterns use the path of --as; write {path}"));
        }
        match self
            .sources
            .iter()
            .find(|(read, _)| !literal.as_os_str().is_empty() && self.exists(&read.join(&literal)))
        {
            Some((_, recorded)) if is_typed || self.typed.is_some() && !is_generic => Some(format!(
                "cannot match, because a leading / is the root of the machine; write {}",
                join(recorded, rest)
            )),
            _ => (is_typed && !is_generic)
                .then(|| "cannot match: it lies outside the paths of the backup".into()),
        }
    }

    /// Does not touch a file server that holds no source.
    fn exists(&self, path: &Path) -> bool {
        let point = path.ancestors().find(|dir| self.mounts.is_mount_point(dir));
        let is_used = point.is_some_and(|point| self.sources.iter().any(|(read, _)| read.starts_with(point)));
        point == Some(path)
            || (is_used || !self.mounts.may_hang(path))
                && os::local_path(&os::stored_path(path)).symlink_metadata().is_ok()
    }
}

/// What to change in a line that is written for another program, or has come through a word processor.
fn foreign_syntax(line: &[u8]) -> Option<&'static str> {
    let Ok(line) = str::from_utf8(line) else {
        return Some("it is not UTF-8; save the list in that encoding");
    };
    let starts = |starts: &[&str]| starts.iter().any(|start| line.starts_with(start));
    let is_quote = |c: char| "\"'“”‘’".contains(c);
    let alternatives = line.split_once('{').and_then(|(_, rest)| rest.split_once('}'));
    let is_list =
        [",*.", ";*.", "|*.", ", *.", "; *.", ",/", ";/", " /"].iter().any(|joint| line.contains(joint))
            || line.starts_with("*.") && line.contains(" *.");
    let is_regex = line.contains("\\.") && line.ends_with('$');
    let has_backslash_as_separator =
        line.split('\\').skip(1).any(|rest| rest.starts_with(char::is_alphanumeric))
            && !line.contains("\\\\");
    let signs = [
        (line.contains(" #") || line.contains("\t#"), "a comment needs a line of its own"),
        (line.starts_with(is_quote) && line.ends_with(is_quote), "leave out the quotes"),
        (
            alternatives.is_some_and(|(inside, _)| inside.contains(',')),
            "write a pattern for each name in the braces",
        ),
        (starts(&["- ", "+ "]), "leave out rsync's `- `, and write ! for its `+ `"),
        (starts(&["--exclude", "--iexclude"]), "leave out the name of the flag"),
        (starts(&["sh:", "fm:", "pp:", "pf:"]), "leave out borg's prefix"),
        (starts(&["re:"]) || is_regex, "there are no regular expressions; use * and **"),
        (starts(&["$HOME/", "${"]), "variables are not expanded here; write ~ for your home"),
        (is_list, "give each pattern by itself"),
        (line.ends_with([' ', '\t']) && !line.ends_with("\\ "), "it ends in a blank"),
        (line.starts_with(' '), "it starts with a blank"),
        (has_backslash_as_separator, "write / between folders"),
        (line.contains('\u{a0}'), "it has a no-break space"),
        (
            line.contains(|c| ('\u{300}'..='\u{36f}').contains(&c)),
            "its accents are decomposed; type them again",
        ),
    ];
    signs.into_iter().find(|(applies, _)| *applies).map(|(_, advice)| advice)
}

/// Joins with a slash on every system, because a backslash would be an escape in the pattern.
fn join(dir: &Path, rest: &Path) -> String {
    format!("{}/{}", dir.to_string_lossy().trim_end_matches('/'), rest.display())
}

fn names(path: &Path) -> Vec<&[u8]> {
    path.iter().skip(1).map(OsStr::as_encoded_bytes).collect()
}

#[test]
fn lines_for_other_programs_are_told_from_ours() {
    let foreign =
        ["*.iso # big", "\"/a b\"", "'x'", "*.{iso,img}", "- /x", "sh:**/x", "re:^a", "a\u{a0}b", "e\u{301}"];
    assert!(foreign.iter().all(|line| foreign_syntax(line.as_bytes()).is_some()));
    let slips = [
        "$HOME/x",
        "cache ",
        "*.tmp,*.bak",
        r".*\.tmp$",
        r"sub\a.txt",
        "*.a *.b",
        "*.a, *.b",
        " *.a",
        "/a,/b",
        "--exclude=Music",
    ];
    assert!(slips.iter().all(|line| foreign_syntax(line.as_bytes()).is_some()));
    assert!(foreign_syntax(b"caf\xe9").is_some());
    let ours = [
        "*.iso",
        "#*#",
        "/a b/it's",
        "{guid}",
        "-x",
        "C#",
        "café",
        "share:x",
        "$RECYCLE.BIN",
        r"a\[1]",
        "*,v",
        "*,*",
    ];
    assert!(ours.iter().all(|line| foreign_syntax(line.as_bytes()).is_none()));
}
