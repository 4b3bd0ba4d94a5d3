//! Wildcards within one name. They match characters; a byte that is not UTF-8 counts as one.

use super::Case;
use std::borrow::Cow;

/// A parsed pattern for one name.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Glob(Vec<Token>);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Token {
    Byte(u8),
    /// `?`
    AnyChar,
    /// `*`
    Star,
    /// `[...]`
    Class {
        negated: bool,
        ranges: Vec<(u32, u32)>,
    },
}

impl Glob {
    pub(super) fn parse(name: &[u8]) -> Result<Glob, &'static str> {
        let mut tokens = Vec::with_capacity(name.len());
        let mut rest = name;
        while let Some(byte) = rest.split_off_first() {
            tokens.push(match byte {
                b'*' => Token::Star,
                b'?' => Token::AnyChar,
                b'[' => parse_class(&mut rest)?,
                b'\\' => Token::Byte(*rest.split_off_first().ok_or("it ends with a backslash")?),
                byte => Token::Byte(*byte),
            });
        }
        Ok(Glob(tokens))
    }

    /// The only name that it matches, if it has no wildcard.
    pub(super) fn literal(&self) -> Option<Vec<u8>> {
        self.0.iter().map(|token| if let Token::Byte(byte) = token { Some(*byte) } else { None }).collect()
    }

    /// Backtracks only to the last star, so many stars cost no more than one.
    pub(super) fn matches(&self, name: &[u8]) -> bool {
        let mut tokens = &self.0[..];
        let mut rest = name;
        let mut star = None;
        while !rest.is_empty() {
            match tokens.split_off_first() {
                Some(Token::Star) => star = Some((tokens, rest)),
                Some(token) if token.consume(&mut rest) => {}
                _ => {
                    let Some((after_star, skipped)) = &mut star else { return false };
                    take_char(skipped);
                    (tokens, rest) = (*after_star, *skipped);
                }
            }
        }
        tokens.iter().all(|token| *token == Token::Star)
    }
}

impl Token {
    /// Consumes one byte or character of the name and returns whether it matches.
    fn consume(&self, name: &mut &[u8]) -> bool {
        match self {
            Token::Byte(byte) => name.split_off_first() == Some(byte),
            Token::AnyChar | Token::Star => take_char(name).is_some(),
            Token::Class { negated, ranges } => take_char(name)
                .is_some_and(|c| ranges.iter().any(|(from, to)| (*from..=*to).contains(&c)) != *negated),
        }
    }
}

/// Takes the first character. Bytes that are not UTF-8 get numbers above all characters.
fn take_char(text: &mut &[u8]) -> Option<u32> {
    let head = text[..text.len().min(4)].utf8_chunks().next()?;
    let (number, len) = match head.valid().chars().next() {
        Some(c) => (u32::from(c), c.len_utf8()),
        None => (u32::from(char::MAX) + 1 + u32::from(text[0]), 1),
    };
    *text = &text[len..];
    Some(number)
}

/// Parses what follows a `[`, including its `]`.
fn parse_class(rest: &mut &[u8]) -> Result<Token, &'static str> {
    let negated = take_byte(rest, b'^');
    let mut ranges = Vec::new();
    while ranges.is_empty() || !take_byte(rest, b']') {
        let from = class_member(rest)?;
        let to = if take_byte(rest, b'-') { class_member(rest)? } else { from };
        if from > to {
            return Err("a range in [ ] runs backwards");
        }
        ranges.push((from, to));
    }
    Ok(Token::Class { negated, ranges })
}

fn class_member(rest: &mut &[u8]) -> Result<u32, &'static str> {
    if rest.starts_with(b"]") {
        return Err("a [ ] class is empty or has an incomplete range");
    }
    take_byte(rest, b'\\');
    take_char(rest).ok_or("a [ has no ]")
}

fn take_byte(text: &mut &[u8], byte: u8) -> bool {
    text.first() == Some(&byte) && text.split_off_first().is_some()
}

/// The text in lower case if case is ignored. Each character stays one character, as in restic.
pub(super) fn fold(text: &[u8], case: Case) -> Cow<'_, [u8]> {
    if case == Case::Kept {
        return text.into();
    }
    let mut folded = Vec::with_capacity(text.len());
    for chunk in text.utf8_chunks() {
        let lower: String = chunk.valid().chars().filter_map(|c| c.to_lowercase().next()).collect();
        folded.extend(lower.as_bytes().iter().chain(chunk.invalid()));
    }
    folded.into()
}

/// Escapes every wildcard.
pub(super) fn escape(text: &[u8]) -> Vec<u8> {
    text.iter().flat_map(|byte| b"*?[\\".contains(byte).then_some(b'\\').into_iter().chain([*byte])).collect()
}
