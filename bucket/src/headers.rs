//! An object's headers: which are its own, which a server can store, and whether two sets are equal.

use base64::prelude::{BASE64_STANDARD, Engine};
use data_encoding::HEXLOWER_PERMISSIVE as HEX;
use http::{HeaderMap, HeaderName, HeaderValue};
use std::collections::BTreeMap;

type Headers = BTreeMap<String, String>;

/// Every provider stores these.
const STANDARD: [&str; 5] =
    ["cache-control", "content-disposition", "content-encoding", "content-language", "content-type"];
/// Amazon stores the first two, and Ceph the last as well.
const OF_S3: [&str; 3] = ["expires", "x-amz-website-redirect-location", "x-robots-tag"];
const OF_GOOGLE: &str = "x-goog-custom-time";
const USER: &str = "meta.";
/// Starts the name of something that an object had, and that no restore brings back.
pub(crate) const UNSAVED: &str = "unsaved.";
/// The headers that reveal such a thing, its name, and the value that means nothing.
const REVEALING: [(&str, &str, &str); 8] = [
    ("x-amz-tagging-count", "tags", "0"),
    ("x-ms-tag-count", "tags", "0"),
    ("x-amz-missing-meta", "unprintable metadata", "0"),
    ("x-amz-object-lock-mode", "retention", ""),
    ("x-ms-immutability-policy-mode", "retention", ""),
    ("x-amz-object-lock-legal-hold", "legal hold", "OFF"),
    ("x-ms-legal-hold", "legal hold", "false"),
    ("x-ms-blob-type", "blob type", "BlockBlob"),
];
/// What Google sends for an object that has no `Cache-Control`.
const GOOGLE_CACHE_DEFAULTS: [&str; 2] = ["private, max-age=0", "public, max-age=3600"];
/// Starts a value that is saved in hexadecimal, because it is not UTF-8 or looks like an escape.
const RAW: &str = "=?farshore?";

/// A kind of server, as far as headers go.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Dialect {
    Amazon,
    Compatible,
    Azure,
    /// Also behind `s3://`.
    Google,
}

impl Dialect {
    /// The object's own headers among those of a response.
    pub(crate) fn read(self, response: &HeaderMap) -> Headers {
        let own = |header: &HeaderName| {
            let values: Vec<&[u8]> = response.get_all(header).iter().map(HeaderValue::as_bytes).collect();
            let header = header.as_str();
            let bytes = values.join(&b',');
            let user = ["x-amz-meta-", "x-goog-meta-", "x-ms-meta-"]
                .iter()
                .find_map(|start| header.strip_prefix(start));
            let name = match (user, REVEALING.iter().find(|(known, ..)| *known == header)) {
                (Some(name), _) => format!("{USER}{name}"),
                (_, Some((_, name, nothing))) if bytes != nothing.as_bytes() => format!("{UNSAVED}{name}"),
                _ => self.stores(header).then(|| header.to_owned())?,
            };
            let value = saved_form(&name, bytes);
            (!self.is_made_up(&name, &value)).then_some((name, value))
        };
        response.keys().filter_map(own).collect()
    }

    fn stores(self, name: &str) -> bool {
        STANDARD.contains(&name)
            || match self {
                Dialect::Amazon => OF_S3[..2].contains(&name),
                Dialect::Compatible => OF_S3.contains(&name),
                // Google computes `Expires` for each response.
                Dialect::Google => name == OF_GOOGLE,
                Dialect::Azure => false,
            }
    }

    fn is_made_up(self, name: &str, value: &str) -> bool {
        self == Dialect::Google && name == "cache-control" && GOOGLE_CACHE_DEFAULTS.contains(&value)
    }

    /// The header that stores a saved one, if there is one. `prefix` starts those of user metadata.
    pub(crate) fn write(self, prefix: &str, name: &str, value: &str) -> Option<(HeaderName, HeaderValue)> {
        let mut bytes = original(name, value);
        let user = name.strip_prefix(USER);
        match self {
            _ if bytes.is_ascii() => {}
            Dialect::Azure => return None,
            Dialect::Google if user.is_some() => return None,
            // Amazon decodes such a word, and would take other bytes for Latin-1.
            Dialect::Amazon if user.is_some() => {
                bytes = encode_word(str::from_utf8(&bytes).ok()?.as_bytes()).into()
            }
            _ => {}
        }
        let header = match user {
            Some(name) if self == Dialect::Azure && !is_identifier(name) => return None,
            Some(name) => format!("{prefix}{name}"),
            None if !self.stores(name) => return None,
            None if self == Dialect::Azure => format!("x-ms-blob-{name}"),
            None => name.to_owned(),
        };
        Some((header.parse().ok()?, HeaderValue::from_bytes(&bytes).ok()?))
    }

    /// The name of a header that is missing, extra or different in `found`.
    pub(crate) fn difference(self, wanted: &Headers, found: &Headers) -> Option<String> {
        let meaning = |name: &str, value: &str| match decode_words(value) {
            Some(decoded) if self == Dialect::Amazon && name.starts_with(USER) => decoded,
            _ => original(name, value),
        };
        let differs = |name: &&String| match (wanted.get(*name), found.get(*name)) {
            (Some(wanted), Some(found)) => meaning(name, wanted) != meaning(name, found),
            (Some(wanted), None) => !self.is_made_up(name, wanted),
            // Servers make up a content type, some from the object's name or bytes.
            (None, _) => *name != "content-type" && !name.starts_with(UNSAVED),
        };
        wanted.keys().chain(found.keys()).find(differs).cloned()
    }
}

/// Azure takes C# identifiers.
fn is_identifier(name: &str) -> bool {
    name.starts_with(|c: char| !c.is_ascii_digit())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
}

/// The text that a snapshot has for a value.
pub fn saved_form(name: &str, bytes: Vec<u8>) -> String {
    match str::from_utf8(&bytes) {
        Ok(text) if original(name, text) == bytes => text.to_owned(),
        _ => format!("{RAW}{}", HEX.encode(&bytes)),
    }
}

/// The bytes of a saved value. Older snapshots have an RFC 2047 word for each value that is not
/// ASCII. In user metadata that cannot be told from a word of Amazon's, so it stays.
pub fn original(name: &str, value: &str) -> Vec<u8> {
    let is_ours =
        |bytes: &Vec<u8>| !name.starts_with(USER) && !bytes.is_ascii() && encode_word(bytes) == value;
    let raw = value.strip_prefix(RAW).and_then(|hex| HEX.decode(hex.as_bytes()).ok());
    raw.or_else(|| decode_words(value).filter(is_ours)).unwrap_or_else(|| value.into())
}

fn encode_word(bytes: &[u8]) -> String {
    let escaped = percent_encoding::percent_encode(bytes, percent_encoding::NON_ALPHANUMERIC);
    format!("=?UTF-8?Q?{}?=", escaped.to_string().replace('%', "="))
}

fn decode_words(value: &str) -> Option<Vec<u8>> {
    let decode = |word: &str| match word.strip_prefix("=?UTF-8?")?.strip_suffix("?=")?.split_once('?')? {
        ("B", text) => BASE64_STANDARD.decode(text).ok(),
        ("Q", text) => {
            let escaped = text.replace('%', "%25").replace('=', "%").replace('_', " ");
            Some(percent_encoding::percent_decode_str(&escaped).collect())
        }
        _ => None,
    };
    Some(value.split(' ').map(decode).collect::<Option<Vec<Vec<u8>>>>()?.concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(dialect: Dialect, headers: &[(&str, &[u8])]) -> Headers {
        let header =
            |(name, value): &(&str, &[u8])| (name.parse().unwrap(), HeaderValue::from_bytes(value).unwrap());
        dialect.read(&headers.iter().map(header).collect())
    }

    #[test]
    fn every_value_is_written_as_it_was_read() {
        for name in ["content-disposition", "x-amz-meta-a", "x-amz-website-redirect-location"] {
            for value in ["résumé".as_bytes(), b"r\xe9sum\xe9", b"=?UTF-8?Q?=C3=A9?=", b"=?farshore?61", b""]
            {
                let (saved, text) = read(Dialect::Compatible, &[(name, value)]).pop_first().unwrap();
                let (header, written) = Dialect::Compatible.write("x-amz-meta-", &saved, &text).unwrap();
                assert_eq!((header.as_str(), written.as_bytes()), (name, value));
            }
        }
        assert_eq!(original("content-disposition", "=?UTF-8?Q?a=20=C3=A9?="), "a é".as_bytes());
        assert_eq!(Dialect::Azure.write("x-ms-meta-", "meta.a", "é"), None);
    }

    #[test]
    fn what_google_makes_up_is_not_saved_and_tags_are_noted() {
        let sent: [(&str, &[u8]); 4] = [
            ("expires", b"0"),
            ("cache-control", b"private, max-age=0"),
            ("x-amz-tagging-count", b"2"),
            ("date", b"0"),
        ];
        assert_eq!(Vec::from_iter(read(Dialect::Google, &sent).keys()), ["unsaved.tags"]);
        assert_eq!(read(Dialect::Amazon, &sent).len(), 3);
    }

    #[test]
    fn missing_extra_and_garbled_headers_differ() {
        let one = |name: &str, value: &str| Headers::from([(name.into(), value.into())]);
        let differs = |wanted, found| Dialect::Compatible.difference(wanted, found).is_some();
        let none = Headers::new();
        let plain = one("meta.a", "é");
        let word = one("meta.a", "=?UTF-8?B?w6k=?=");
        let default = one("content-type", "binary/octet-stream");
        assert!(differs(&none, &plain) && differs(&plain, &none) && differs(&plain, &word));
        assert!(!differs(&none, &default));
        assert_eq!(Dialect::Amazon.difference(&plain, &word), None);
    }
}
