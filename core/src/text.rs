//! Text files as editors save them: byte order marks, UTF-16, any line ending, stray spaces.
//!
//! Every file that a person writes is decoded here, so all of them accept the same forms.

use encoding_rs::{Encoding, UTF_8};
use std::borrow::Cow;

/// Why bytes are not text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BadText {
    /// It starts like UTF-16 and does not decode.
    #[error("it is truncated or invalid UTF-16; save it as UTF-8")]
    Utf16,
    /// Binary data, UTF-32, or UTF-16 without a byte order mark.
    #[error(
        "it contains NUL bytes, so it is not text, or UTF-16 without a byte order mark; save it as UTF-8"
    )]
    Nul,
    /// A legacy encoding such as Latin-1.
    #[error("line {0} is not valid UTF-8; save the file as UTF-8")]
    Utf8(usize),
}

const UTF8_BOM: &[u8] = b"\xef\xbb\xbf";

/// Removes the byte order mark and converts UTF-16 to UTF-8. Other bytes are kept, because a list
/// of file names may be in any encoding.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, [u8]>, BadText> {
    let text = match Encoding::for_bom(bytes) {
        Some((encoding, mark)) if encoding != UTF_8 => {
            let text = encoding.decode_without_bom_handling_and_without_replacement(&bytes[mark..]);
            text.ok_or(BadText::Utf16)?.into_owned().into_bytes().into()
        }
        found => Cow::from(&bytes[found.map_or(0, |(_, mark)| mark)..]),
    };
    if text.contains(&0) { Err(BadText::Nul) } else { Ok(text) }
}

/// Decodes a file that must be Unicode. Every line ending becomes `\n`.
pub fn decode_string(bytes: &[u8]) -> Result<String, BadText> {
    let text = decode(bytes)?;
    let lines = lines(&text).zip(1..).map(|(line, n)| str::from_utf8(line).map_err(|_| BadText::Utf8(n)));
    Ok(lines.collect::<Result<Vec<_>, _>>()?.join("\n"))
}

/// Splits decoded text at LF or CRLF, or at CR if it has no LF. A byte order mark that
/// concatenating files left at the start of a line is dropped.
pub fn lines(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    let lines = lines_with_cr(text).map(|line| line.strip_suffix(b"\r").unwrap_or(line));
    lines.map(|line| line.strip_prefix(UTF8_BOM).unwrap_or(line))
}

/// Like [`lines`], but keeps each line as it is: a file name can end in CR.
pub fn lines_with_cr(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    let end = if text.contains(&b'\n') { b'\n' } else { b'\r' };
    text.split(move |byte| *byte == end)
}

/// Removes surrounding white space, including no-break spaces.
pub fn trim(line: &[u8]) -> &[u8] {
    str::from_utf8(line).map_or_else(|_| line.trim_ascii(), |line| line.trim().as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_saved_form_reads_like_the_clean_one() {
        let clean = "/srv/caf\u{e9}\n/srv/\u{1f600}\n";
        for ending in ["\n", "\r\n", "\r"] {
            for bom in ["", "\u{feff}"] {
                let text = format!("{bom}{}", clean.replace('\n', ending));
                let little = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
                let big = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
                assert_eq!(decode_string(text.as_bytes()).as_deref(), Ok(clean), "{text:?}");
                for bytes in [little, big] as [Vec<u8>; 2] {
                    let wanted = if bom.is_empty() { Err(&BadText::Nul) } else { Ok(clean) };
                    assert_eq!(decode_string(&bytes).as_deref(), wanted, "{bytes:?}");
                }
            }
        }
        assert_eq!(decode_string(b"a\n\xef\xbb\xbfb").as_deref(), Ok("a\nb"));
        assert_eq!(trim("\u{a0} a b\t".as_bytes()), b"a b");
    }

    #[test]
    fn what_is_not_text_is_named() {
        assert_eq!(decode(b"\xff\xfea"), Err(BadText::Utf16));
        assert_eq!(decode(b"\xff\xfe\x00\xd8"), Err(BadText::Utf16));
        assert_eq!(decode(b"\xff\xfe\0\0a\0\0\0"), Err(BadText::Nul));
        assert_eq!(decode(b"/one\0/two\0"), Err(BadText::Nul));
        assert_eq!(decode_string(b"a\ncaf\xe9"), Err(BadText::Utf8(2)));
        assert_eq!(decode(b"caf\xe9").as_deref(), Ok(&b"caf\xe9"[..]));
    }
}
