//! Path patterns with restic's syntax: `*`, `?`, `[a-z]`, `[^a-z]` and `\` within a name, `**` for
//! any number of names. A leading slash anchors a pattern at the root; without one it matches at
//! any depth. A match includes everything below it. A leading `~/` is the home directory.

mod glob;
mod list;
pub(crate) mod stored;

pub use list::PatternList;

use crate::local::split_home;
use farshore_core::os;
use glob::Glob;

/// Text that is not a valid pattern.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is no pattern: {why}")]
pub struct BadPattern {
    text: String,
    why: &'static str,
}

/// Whether a pattern is case-sensitive.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Case {
    /// Case-sensitive.
    Kept,
    /// Case-insensitive, for all of Unicode.
    Ignored,
}

/// The case of a pattern that is typed on this system.
pub const LOCAL_CASE: Case = if os::IGNORES_CASE { Case::Ignored } else { Case::Kept };

/// One pattern. It keeps only its text, because a list may have a million of them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Pattern {
    /// Valid globs joined by slashes, from the root; in lower case if case is ignored.
    text: Box<[u8]>,
    case: Case,
    negated: bool,
}

impl Pattern {
    /// Parses a pattern. A leading `!` is an ordinary character.
    pub fn parse(text: &[u8], case: Case) -> Result<Pattern, BadPattern> {
        let bad = |why| BadPattern { text: String::from_utf8_lossy(text).into_owned(), why };
        let expanded = expand_home(text)?;
        let text = expanded.as_deref().unwrap_or(text);
        let folded = glob::fold(text, case);
        let mut parts = clean(&folded).map_err(bad)?;
        parts.iter().try_for_each(|part| Glob::parse(part).map(drop)).map_err(bad)?;
        if parts.is_empty() && !text.ends_with(b"/") {
            return Err(bad("it names nothing"));
        }
        if !text.starts_with(b"/") {
            parts.insert(0, b"**");
        }
        Ok(Pattern { text: parts.join(&b'/').into(), case, negated: false })
    }

    /// Parses a line of a list, where a leading `!` negates the pattern.
    pub fn parse_negatable(text: &[u8], case: Case) -> Result<Pattern, BadPattern> {
        match text.strip_prefix(b"!") {
            Some(text) => Ok(Pattern { negated: true, ..Pattern::parse(text, case)? }),
            None => Pattern::parse(text, case),
        }
    }

    /// A pattern that matches exactly this path, even if it contains wildcards.
    pub fn exactly(path: &[u8]) -> Pattern {
        Pattern { text: glob::escape(path).into(), case: Case::Kept, negated: false }
    }

    /// Follows a directory that it starts with to its new absolute path.
    pub(crate) fn rename_dir(&mut self, from: &[u8], to: &[u8]) {
        let [from, to] = [from, to].map(|path| glob::escape(&glob::fold(path, self.case)));
        if let Some(rest) = Vec::from_iter(names(&self.text)).strip_prefix(&Vec::from_iter(names(&from))[..])
        {
            self.text = Vec::from_iter(names(&to).chain(rest.iter().copied())).join(&b'/').into();
        }
    }

    /// The same pattern from `dir` on, if it spells out that directory and goes below it.
    pub(crate) fn below_dir(&self, dir: &[u8]) -> Option<Pattern> {
        let dir = glob::escape(&glob::fold(dir, self.case));
        let own = Vec::from_iter(names(&self.text).skip_while(|name| *name == b"**"));
        let rest = own
            .strip_prefix(&Vec::from_iter(names(&dir))[..])
            .filter(|rest| (1..own.len()).contains(&rest.len()))?;
        Some(Pattern { text: rest.join(&b'/').into(), ..self.clone() })
    }

    /// Whether it names one path, or one name at any depth.
    pub(crate) fn is_literal(&self) -> bool {
        let mut own = names(&self.text).skip_while(|name| *name == b"**");
        own.all(|name| Glob::parse(name).is_ok_and(|glob| glob.literal().is_some()))
    }

    /// Whether it spells out the last name of this path.
    pub(crate) fn ends_like(&self, path: &[u8]) -> bool {
        names(&self.text).last() == names(path).last()
    }

    /// Whether it spells out the last name of this path, at its end or on the way.
    pub(crate) fn mentions(&self, path: &[u8]) -> bool {
        !self.negated && names(&self.text).any(|name| Some(name) == names(path).last())
    }

    /// Whether it matches this path itself, given by its names from the root.
    pub fn matches(&self, path: &[&[u8]]) -> bool {
        self.alone().matches_below(path, path.len())
    }

    /// Whether it matches this path or a directory above it.
    pub fn covers(&self, path: &[&[u8]]) -> bool {
        self.alone().matches(path)
    }

    /// Whether it covers this directory or could match something below it.
    pub fn leads_to(&self, dir: &[&[u8]]) -> bool {
        self.alone().may_match_within(dir)
    }

    fn alone(&self) -> PatternList {
        PatternList::new([&Pattern { negated: false, ..self.clone() }])
    }
}

impl std::fmt::Display for Pattern {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let text = String::from_utf8_lossy(&self.text);
        let sign = if self.negated { "!" } else { "" };
        match text.strip_prefix("**/") {
            Some(anywhere) => write!(f, "{sign}{anywhere}"),
            None => write!(f, "{sign}/{}", text.trim_start_matches('/')),
        }
    }
}

/// The names of a path, outermost first.
pub(crate) fn names(path: &[u8]) -> impl Iterator<Item = &[u8]> {
    path.split(|byte| *byte == b'/').filter(|name| !name.is_empty())
}

/// Replaces a leading `~/` or `~USER/`, which no shell does in `--exclude=~/x` or in a file.
pub(crate) fn expand_home(text: &[u8]) -> Result<Option<Vec<u8>>, BadPattern> {
    let Some((home, rest)) = split_home(text) else { return Ok(None) };
    let why = "this user has no home directory; set HOME";
    let home = home.ok_or_else(|| BadPattern { text: String::from_utf8_lossy(text).into(), why })?;
    Ok(Some([&glob::escape(&os::stored_path(&home)), rest].concat()))
}

/// Makes an anchored pattern start at `root`. `None` if it names nothing there.
pub(crate) fn relative_to(text: &[u8], root: &[u8]) -> Option<Vec<u8>> {
    let mut parts = names(text).peekable();
    for name in names(root) {
        let Some(part) = parts.next_if(|part| *part != b"**") else { break };
        if part != name && !Pattern::parse(part, LOCAL_CASE).ok()?.matches(&[name]) {
            return None;
        }
    }
    Some([&b"/"[..], &parts.collect::<Vec<_>>().join(&b'/')].concat())
}

/// Resolves `.` and `..` textually.
fn clean(text: &[u8]) -> Result<Vec<&[u8]>, &'static str> {
    let mut parts = Vec::new();
    for part in names(text) {
        match part {
            b"." => {}
            b".." => _ = parts.pop().ok_or("it leads upwards")?,
            name => parts.push(name),
        }
    }
    Ok(parts)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn pattern(text: &str) -> Pattern {
        Pattern::parse(text.as_bytes(), Case::Kept).unwrap()
    }

    fn parts(path: &str) -> Vec<&[u8]> {
        path.split('/').filter(|part| !part.is_empty()).map(str::as_bytes).collect()
    }

    /// Each case is a pattern, a path and whether it is covered, from restic's documentation and
    /// its filter's behaviour.
    #[test]
    fn patterns_mean_what_they_mean_to_restic() {
        for (text, path, covered) in [
            ("/home/x", "/home/x/y/z", true),
            ("/home/x", "/home/xx", false),
            ("/home/x", "/home", false),
            ("/home/x", "/srv/home/x", false),
            ("*.go", "/a/b/c.go", true),
            ("*.go", "/a/c.go/d", true),
            ("*.go", "/a/c.gox", false),
            ("foo/bar", "/home/foo/bar/baz", true),
            ("foo/bar", "/home/foo/x/bar", false),
            ("foo/**/bar", "/home/foo/x/y/bar", true),
            ("foo/**/bar", "/home/foo/bar", true),
            ("foo/**", "/home/foo/x", true),
            ("/foo/**/z", "/foo/a/b/z", true),
            ("/foo/**/z", "/bar/foo/z", false),
            ("foo/", "/x/foo/y", true),
            ("[a-c]?z", "/byz", true),
            ("[^a-c]?z", "/byz", false),
            ("[^a-c]?z", "/dyz", true),
            (r"\*", "/*", true),
            (r"\*", "/x", false),
            (r"[\]]", "/]", true),
            ("a*b*c", "/axxbyyc", true),
            ("a*b*c", "/axxbyyd", false),
            ("a/../b", "/b", true),
            ("caf?", "/caf\u{e9}", true),
            ("caf??", "/caf\u{e9}", false),
            ("[\u{e0}-\u{ef}]", "/\u{e9}", true),
            ("[^\u{e9}]", "/\u{e8}", true),
            ("", "", false),
        ] {
            if text.is_empty() {
                assert!(Pattern::parse(b"", Case::Kept).is_err());
                continue;
            }
            assert_eq!(pattern(text).covers(&parts(path)), covered, "{text} {path}");
        }
        for bad in ["[", "[]", "[a", "[a-", r"x\", "[b-a]", "../b"] {
            assert!(Pattern::parse(bad.as_bytes(), Case::Kept).is_err(), "{bad}");
        }
        assert!(
            Pattern::parse("\u{c9}T\u{c9}".as_bytes(), Case::Ignored)
                .unwrap()
                .covers(&parts("/\u{e9}t\u{c9}"))
        );
        let folded = Pattern::parse(b"*.JPG", Case::Ignored).unwrap();
        assert!(folded.covers(&parts("/a/b.jPg")) && !pattern("*.JPG").covers(&parts("/a/b.jpg")));
    }

    #[test]
    fn a_directory_is_entered_only_if_something_below_may_match() {
        let anchored = pattern("/home/*/deep");
        assert!(anchored.leads_to(&parts("/home")) && anchored.leads_to(&parts("/home/x")));
        assert!(anchored.leads_to(&parts("/home/x/deep/y")) && !anchored.leads_to(&parts("/srv")));
        assert!(pattern("x").leads_to(&parts("/any/where")));
    }

    /// Naive backtracking over each `**` would take hours for this pattern.
    #[test]
    fn many_stars_cost_no_more_than_one() {
        let text = "a/**/".repeat(20) + "b";
        let path = vec![b"a".as_slice(); 100];
        assert!(!pattern(&text).matches(&path));
        assert!(pattern(&text).matches(&[path.as_slice(), &[b"b"]].concat()));
    }

    proptest! {
        #[test]
        fn any_input_is_a_pattern_or_an_error(text: Vec<u8>, path in proptest::collection::vec("[a-c*?]{1,4}", 0..6)) {
            let path: Vec<&[u8]> = path.iter().map(String::as_bytes).collect();
            if let Ok(pattern) = Pattern::parse(&text, Case::Ignored) {
                prop_assert!(!pattern.covers(&path) || pattern.leads_to(&path));
            }
        }
        /// A name with every special byte escaped matches itself and nothing longer.
        #[test]
        fn escaped_names_match_themselves(name in proptest::collection::vec(any::<u8>().prop_filter("slash", |b| *b != b'/'), 1..12)) {
            prop_assume!(name != b"." && name != b"..");
            let text: Vec<u8> = name.iter().flat_map(|b| [b'\\', *b]).collect();
            let pattern = Pattern::parse(&text, Case::Kept).unwrap();
            prop_assert!(pattern.matches(&[&name]));
            prop_assert!(!pattern.matches(&[&[&name[..], b"x"].concat()]));
        }
    }
}
