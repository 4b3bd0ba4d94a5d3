//! `C:\Users` is stored as `/C/Users`, and `\\nas\photos` as `/UNC/nas/photos`. Names are WTF-8, which is UTF-8
//! that also has unpaired surrogates.

use super::win32::{listed_name, verbatim};
use std::borrow::Cow;
use std::ffi::OsString;
use std::io;
use std::os::windows::ffi::OsStringExt;
use std::path::{Component, Path, PathBuf, Prefix};

pub const IGNORES_CASE: bool = true;
pub const HAS_DOLLAR_VARIABLES: bool = false;
pub const ALLOWS_QUOTES: bool = false;
pub const ESCAPE_ADVICE: &str = "write [[] for a bracket";

/// Removes the quotes of Explorer's "Copy as path", and replaces each `%NAME%` that is set.
pub fn expand_line(line: &[u8]) -> Cow<'_, [u8]> {
    let bare = line.strip_prefix(b"\"").and_then(|rest| rest.strip_suffix(b"\"")).unwrap_or(line);
    let mut parts = bare.split(|byte| *byte == b'%').peekable();
    let mut expanded = parts.next().unwrap_or_default().to_vec();
    while let Some(part) = parts.next() {
        expanded.extend(match parts.peek().and(std::env::var_os(&*from_bytes(part))) {
            Some(value) => [value.as_encoded_bytes(), parts.next().unwrap_or_default()].concat(),
            None => [b"%", part].concat(),
        });
    }
    expanded.into()
}

/// Bytes that are not WTF-8 become U+FFFD.
pub fn from_bytes(mut bytes: &[u8]) -> Cow<'_, Path> {
    if let Ok(text) = str::from_utf8(bytes) {
        return Path::new(text).into();
    }
    let mut units = Vec::new();
    while let Some(chunk) = bytes.utf8_chunks().next() {
        units.extend(chunk.valid().encode_utf16());
        let (unit, rest) = match bytes[chunk.valid().len()..] {
            [0xed, high @ 0xa0..=0xbf, low @ 0x80..=0xbf, ref rest @ ..] => {
                (0xd000 | u16::from(high & 0x3f) << 6 | u16::from(low & 0x3f), rest)
            }
            [_, ref rest @ ..] => (0xfffd, rest),
            [] => break,
        };
        units.push(unit);
        bytes = rest;
    }
    PathBuf::from(OsString::from_wide(&units)).into()
}

/// A path that starts with one slash is a stored one already, and a backslash in it stays.
pub fn stored_path(path: &Path) -> Cow<'_, [u8]> {
    let text = path.as_os_str().as_encoded_bytes();
    let (start, rest) = match path.components().next() {
        Some(Component::Prefix(prefix)) => (stored_prefix(prefix.kind()), &text[prefix.as_os_str().len()..]),
        _ if text.starts_with(b"/") => return text.into(),
        _ => (Vec::new(), text),
    };
    // Without a slash, `a:b` is more likely a name from Linux than a path in the current directory of A.
    if !start.is_empty() && !matches!(rest, [] | [b'/' | b'\\', ..]) {
        return text.into();
    }
    start.into_iter().chain(rest.iter().map(|byte| if *byte == b'\\' { b'/' } else { *byte })).collect()
}

fn stored_prefix(prefix: Prefix<'_>) -> Vec<u8> {
    match prefix {
        Prefix::Disk(letter) | Prefix::VerbatimDisk(letter) => vec![b'/', letter.to_ascii_uppercase()],
        Prefix::UNC(server, share) | Prefix::VerbatimUNC(server, share) => {
            let names = [server, share].join("/".as_ref()).to_ascii_lowercase();
            [b"/UNC/", names.as_encoded_bytes()].concat()
        }
        Prefix::Verbatim(name) | Prefix::DeviceNS(name) => [b"/", name.as_encoded_bytes()].concat(),
    }
}

/// A path that names no drive or share stays as it is, and so is not absolute.
pub fn local_path(stored: &[u8]) -> Cow<'_, Path> {
    let names = Vec::from_iter(stored.split(|byte| *byte == b'/'));
    let local = match names[..] {
        [b"", b"UNC", _, _, ..] => [br"\\", &names[2..].join(&b'\\')[..]].concat(),
        [b"", [letter], ref rest @ ..] if letter.is_ascii_uppercase() => {
            [&[*letter, b':', b'\\'], &rest.join(&b'\\')[..]].concat()
        }
        [b"", ..] => return from_bytes(stored),
        _ => names.join(&b'\\'),
    };
    from_bytes(&local).into_owned().into()
}

/// It spells each name as the disk does, so that `c:\users` and `C:\Users` are one source.
pub(crate) fn in_current_dir(path: &Path) -> io::Result<PathBuf> {
    let mut whole = PathBuf::new();
    for part in verbatim(&std::path::absolute(Path::new(".").join(path))?)?.components() {
        whole.push(part);
        if matches!(part, Component::Normal(_))
            && !part.as_os_str().as_encoded_bytes().iter().any(|byte| br#"*?<>""#.contains(byte))
            && let Ok(Some(name)) = listed_name(&whole)
        {
            whole.set_file_name(name);
        }
    }
    Ok(whole)
}
