//! The patterns of one gitignore-style file, matched as git does: byte by byte, and without braces. The
//! `ignore` crate differs from git in braces, classes, white space and bytes that are not UTF-8.

use crate::files::source::join;
use farshore_core::os;
use std::borrow::Cow;

/// One parsed file.
pub(super) struct IgnoreList {
    /// Its directory, with a slash at the end.
    prefix: Vec<u8>,
    rules: Vec<Rule>,
}

struct Rule {
    tokens: Vec<Token>,
    is_negated: bool,
    is_for_dirs: bool,
    /// Whether it matches the path from the list's directory on, and not only the last name.
    is_anchored: bool,
}

enum Token {
    Byte(u8),
    /// `?`
    AnyByte,
    /// `[…]`, as one bit for each byte.
    Class(Box<[u8; 32]>),
    /// `*`
    Star,
    /// `**/`: any number of directories.
    Dirs,
    /// `**` at the end.
    Rest,
}

impl IgnoreList {
    /// Parses the text of a list in `dir`. As in git, a malformed pattern matches nothing.
    pub fn parse(dir: &[u8], text: &[u8]) -> Self {
        let text = fold(text.strip_prefix(b"\xef\xbb\xbf").unwrap_or(text));
        let rules = text.split(|byte| *byte == b'\n').filter_map(Rule::parse).collect();
        IgnoreList { prefix: join(dir, b""), rules }
    }

    /// Whether the last matching rule ignores a path. `None` if no rule matches.
    pub fn verdict(&self, path: &[u8], is_dir: bool) -> Option<bool> {
        let path = fold(path.strip_prefix(&self.prefix[..])?);
        let name = path.rsplit(|byte| *byte == b'/').next()?;
        let applies = |rule: &&Rule| {
            (is_dir || !rule.is_for_dirs)
                && matches(&rule.tokens, if rule.is_anchored { &path } else { name })
        };
        self.rules.iter().rfind(applies).map(|rule| !rule.is_negated)
    }
}

/// The text in lower case, if this system ignores case.
pub(super) fn fold(text: &[u8]) -> Cow<'_, [u8]> {
    if os::IGNORES_CASE { text.to_ascii_lowercase().into() } else { text.into() }
}

impl Rule {
    fn parse(line: &[u8]) -> Option<Rule> {
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        let mut text = trim_spaces(line.split(|byte| *byte == 0).next()?);
        if text.is_empty() || text.starts_with(b"#") {
            return None;
        }
        let is_negated = take(&mut text, b"!");
        let is_for_dirs = text.ends_with(b"/");
        text = text.strip_suffix(b"/").unwrap_or(text);
        let is_anchored = text.contains(&b'/');
        take(&mut text, b"/");
        Some(Rule { tokens: tokenize(text)?, is_negated, is_for_dirs, is_anchored })
    }
}

/// Removes the spaces at the end, except one that a backslash escapes.
fn trim_spaces(line: &[u8]) -> &[u8] {
    let end = line.iter().rposition(|byte| *byte != b' ').map_or(0, |last| last + 1);
    let backslashes = line[..end].iter().rev().take_while(|byte| **byte == b'\\').count();
    &line[..line.len().min(end + backslashes % 2)]
}

fn take(text: &mut &[u8], start: &[u8]) -> bool {
    text.strip_prefix(start).map(|rest| *text = rest).is_some()
}

fn tokenize(mut rest: &[u8]) -> Option<Vec<Token>> {
    let mut tokens = Vec::new();
    while let Some(byte) = rest.split_off_first() {
        let starts_name = matches!(tokens.last(), None | Some(Token::Byte(b'/') | Token::Dirs));
        tokens.push(match byte {
            b'\\' => Token::Byte(*rest.split_off_first()?),
            b'?' => Token::AnyByte,
            b'[' => Token::Class(parse_class(&mut rest)?),
            b'*' => parse_stars(&mut rest, starts_name),
            byte => Token::Byte(*byte),
        });
    }
    Some(tokens)
}

/// Parses what follows a `*`. Several stars cross directories only if they are a whole name.
fn parse_stars(rest: &mut &[u8], starts_name: bool) -> Token {
    let mut crosses = false;
    while take(rest, b"*") {
        crosses = starts_name;
    }
    if crosses && take(rest, b"/") {
        Token::Dirs
    } else if crosses && (rest.is_empty() || rest.starts_with(b"\\/")) {
        Token::Rest
    } else {
        Token::Star
    }
}

/// Parses what follows a `[`, including its `]`.
fn parse_class(rest: &mut &[u8]) -> Option<Box<[u8; 32]>> {
    let is_negated = take(rest, b"!") || take(rest, b"^");
    let mut bits = [0u8; 32];
    let mut insert = |byte: u8| bits[usize::from(byte / 8)] |= 1 << (byte % 8);
    let mut previous = None;
    loop {
        if let Some(name) = take_class_name(rest) {
            let is_member = named_class(name)?;
            (0..=u8::MAX).filter(is_member).for_each(&mut insert);
            previous = None;
        } else if let Some(from) = previous.take()
            && !rest.starts_with(b"-]")
            && take(rest, b"-")
        {
            (from..=take_member(rest)?).for_each(&mut insert);
        } else {
            insert(*previous.insert(take_member(rest)?));
        }
        if take(rest, b"]") {
            return Some(Box::new(if is_negated { bits.map(|byte| !byte) } else { bits }));
        }
    }
}

fn take_member(rest: &mut &[u8]) -> Option<u8> {
    take(rest, b"\\");
    rest.split_off_first().copied()
}

/// Takes `[:name:]`.
fn take_class_name<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let inner = (*rest).strip_prefix(b"[:")?;
    let end = inner.iter().position(|byte| *byte == b']')?;
    let name = inner[..end].strip_suffix(b":")?;
    *rest = &inner[end + 1..];
    Some(name)
}

fn named_class(name: &[u8]) -> Option<fn(&u8) -> bool> {
    Some(match name {
        b"alnum" => u8::is_ascii_alphanumeric,
        b"alpha" => u8::is_ascii_alphabetic,
        b"blank" => |byte| b" \t".contains(byte),
        b"cntrl" => u8::is_ascii_control,
        b"digit" => u8::is_ascii_digit,
        b"graph" => u8::is_ascii_graphic,
        b"lower" => u8::is_ascii_lowercase,
        b"print" => |byte| (b' '..=b'~').contains(byte),
        b"punct" => u8::is_ascii_punctuation,
        b"space" => |byte| b" \t\n\r".contains(byte),
        b"upper" => u8::is_ascii_uppercase,
        b"xdigit" => u8::is_ascii_hexdigit,
        _ => return None,
    })
}

impl Token {
    /// Whether it matches this byte. `None` unless it stands for exactly one.
    fn accepts(&self, byte: u8) -> Option<bool> {
        match self {
            Token::Byte(own) => Some(*own == byte),
            Token::AnyByte => Some(byte != b'/'),
            Token::Class(bits) => Some(byte != b'/' && bits[usize::from(byte / 8)] & (1 << (byte % 8)) != 0),
            Token::Star | Token::Dirs | Token::Rest => None,
        }
    }
}

/// Takes time in proportion to the product of the lengths at worst, because it never backtracks.
fn matches(tokens: &[Token], text: &[u8]) -> bool {
    // Most rules fail at their first or last byte.
    let ends = [tokens.first().zip(text.first()), tokens.last().zip(text.last())];
    if ends.into_iter().flatten().any(|(token, byte)| token.accepts(*byte) == Some(false)) {
        return false;
    }
    // For each length, whether the tokens so far match that start of the text.
    let mut reached = vec![false; text.len() + 1];
    reached[0] = true;
    for token in tokens {
        let mut before = reached[0];
        let mut earlier = before;
        reached[0] &= token.accepts(0).is_none();
        for (at, byte) in text.iter().enumerate() {
            let was = reached[at + 1];
            reached[at + 1] = match token {
                Token::Star => was || reached[at] && *byte != b'/',
                Token::Dirs => was || earlier && *byte == b'/',
                Token::Rest => was || earlier,
                single => before && single.accepts(*byte) == Some(true),
            };
            before = was;
            earlier |= was;
        }
        if !reached.contains(&true) {
            return false;
        }
    }
    reached[text.len()]
}
