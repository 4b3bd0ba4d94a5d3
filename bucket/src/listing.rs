//! Parses a page of a listing. `object_store` refuses a whole page if one key is not a clean path,
//! and it trims spaces and slashes off the others.

use crate::failure::element;
use percent_encoding::percent_decode_str;
use quick_xml::escape::resolve_predefined_entity;
use quick_xml::events::Event;
use std::collections::BTreeMap;

/// An object, or an unfinished upload, in a listing.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Listed {
    /// The exact key.
    pub key: String,
    /// Length in bytes.
    pub size: u64,
    /// Time of the last change, in Unix seconds.
    pub modified: i64,
    /// The ETag without its quotes, or the id of an upload.
    pub tag: String,
}

/// One page of a listing. It may be empty although others follow.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Page {
    /// Its objects.
    pub objects: Vec<Listed>,
    /// The token of the next page.
    pub next: Option<String>,
}

/// The text of the elements inside one entry, or outside all entries, by name.
pub(crate) type Fields = BTreeMap<String, String>;

/// The elements that stand for an object, an upload or a version. Each is a field of its own entry.
const ENTRIES: [&str; 5] = ["Contents", "Blob", "Upload", "Version", "DeleteMarker"];

/// Parses the XML that S3, Google or Azure returns. Fails if it is incomplete.
pub fn parse(xml: &[u8]) -> Result<Page, String> {
    let (page, entries) = read_fields(xml).map_err(|why| format!("a listing is not valid: {why}"))?;
    // With a hierarchical namespace, Azure lists its directories too.
    let objects =
        entries.iter().filter(|entry| entry.get("ResourceType").is_none_or(|kind| kind != "directory"));
    let objects = objects.map(|entry| listed(entry, Encoding::of(&page))).collect::<Option<_>>();
    let next = page.get("NextContinuationToken").or(page.get("NextMarker")).filter(|token| !token.is_empty());
    let next = if page.get("IsTruncated").is_none_or(|flag| flag != "false") { next } else { None };
    let is_cut =
        page.get("IsTruncated").is_some_and(|flag| flag == "true") && !page.contains_key("MaxUploads");
    if is_cut && next.is_none() {
        return Err("a listing is truncated and has no continuation token".into());
    }
    Ok(Page {
        objects: objects.ok_or("a listing has an entry without a valid key, size or time")?,
        next: next.cloned(),
    })
}

/// The marker of the next page, if this one is truncated and has no continuation token.
pub fn next_marker(xml: &[u8]) -> Result<Option<String>, String> {
    let text = String::from_utf8_lossy(xml);
    if element(&text, "NextContinuationToken").is_some_and(|token| !token.is_empty()) {
        return Ok(None);
    }
    let (page, entries) = read_fields(xml).map_err(|why| format!("a listing is not valid: {why}"))?;
    if page.get("IsTruncated").is_none_or(|flag| flag != "true") {
        return Ok(None);
    }
    // The last `Prefix` is that of a directory, if the page has any.
    let last = entries.last().and_then(|entry| entry.get("Key"));
    let last = last.max(page.get("Prefix").filter(|_| page.contains_key("CommonPrefixes")));
    let marker = page.get("NextMarker").filter(|marker| !marker.is_empty()).or(last);
    let marker = marker.ok_or("a listing is truncated and has no continuation token")?;
    Ok(Some(decoded(&page, marker)))
}

/// The page without the entries whose keys `object_store` would refuse. A node writes no such key.
pub fn without_odd_keys(xml: &[u8]) -> String {
    let is_odd = |key: &str| key.contains("&#") || object_store::path::Path::parse(key).is_err();
    let mut xml = String::from_utf8_lossy(xml).into_owned();
    for (entry, field) in
        [("Contents", "Key"), ("CommonPrefixes", "Prefix"), ("Blob", "Name"), ("BlobPrefix", "Name")]
    {
        let start = format!("<{entry}>");
        let end = format!("</{entry}>");
        let kept = xml.split_inclusive(&end).map(|part| match part.split_once(&start) {
            Some((before, entry)) if entry.ends_with(&end) && element(entry, field).is_some_and(is_odd) => {
                before
            }
            _ => part,
        });
        xml = kept.collect();
    }
    xml
}

/// Undoes the encoding that a page declares for its keys.
pub(crate) fn decoded(page: &Fields, key: &str) -> String {
    String::from_utf8_lossy(&Encoding::of(page).decode(key)).into()
}

/// How a page spells its keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Encoding {
    /// Percent-encoded with `+` for a space, as at Amazon.
    Form,
    /// Percent-encoded, where `+` stands for itself.
    Percent,
    Plain,
}

impl Encoding {
    pub(crate) const ALL: [Encoding; 3] = [Encoding::Form, Encoding::Percent, Encoding::Plain];

    /// The text of `EncodingType`. Servers know only the first; the transport corrects it.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Encoding::Form => "url",
            Encoding::Percent => "percent",
            Encoding::Plain => "plain",
        }
    }

    /// The one that a page declares.
    pub(crate) fn of(page: &Fields) -> Self {
        let is_declared =
            |encoding: &Self| page.get("EncodingType").is_some_and(|name| name == encoding.name());
        Self::ALL.into_iter().find(is_declared).unwrap_or(Encoding::Plain)
    }

    pub(crate) fn decode(self, key: &str) -> Vec<u8> {
        match self {
            Encoding::Form => percent_decode_str(&key.replace('+', " ")).collect(),
            Encoding::Percent => percent_decode_str(key).collect(),
            Encoding::Plain => key.into(),
        }
    }
}

/// Adds an element to the end of a page, where it overrides an earlier one.
pub(crate) fn with_element(xml: &[u8], name: &str, text: &str) -> Vec<u8> {
    let (entries, end) = xml.split_at(xml.windows(2).rposition(|pair| pair == b"</").unwrap_or_default());
    [entries, format!("<{name}>{text}</{name}>").as_bytes(), end].concat()
}

pub(crate) fn read_fields(xml: &[u8]) -> Result<(Fields, Vec<Fields>), Box<dyn std::error::Error>> {
    let mut reader = quick_xml::Reader::from_str(std::str::from_utf8(xml)?);
    let mut page = Fields::new();
    let mut entries = Vec::new();
    let mut entry = None::<Fields>;
    let mut depth = 0usize;
    let mut text = String::new();
    loop {
        match reader.read_event()? {
            Event::Start(start) => {
                let name = start.local_name().into_inner();
                if depth == 0
                    && ![
                        "ListBucketResult",
                        "ListBucketV2Result",
                        "EnumerationResults",
                        "ListMultipartUploadsResult",
                        "ListVersionsResult",
                        "ListObjectVersionsResult",
                    ]
                    .contains(&name)
                {
                    return Err(format!("it starts with <{name}>").into());
                }
                if ENTRIES.contains(&name) {
                    entry = Some(Fields::from([(name.into(), String::new())]));
                }
                // Azure marks each name that XML cannot hold.
                if let (Some(entry), Some(flag)) = (&mut entry, start.try_get_attribute("Encoded")?) {
                    entry.insert("Encoded".into(), flag.value.into());
                }
                depth += 1;
                text.clear();
            }
            Event::Text(part) => text += &part,
            Event::CData(part) => text += &part,
            Event::GeneralRef(reference) => match reference.resolve_char_ref()? {
                Some(character) => text.push(character),
                None => text += resolve_predefined_entity(&reference).ok_or("an unknown entity")?,
            },
            Event::End(end) => {
                let name = end.local_name().into_inner();
                if ENTRIES.contains(&name) {
                    entries.extend(entry.take());
                } else {
                    entry.as_mut().unwrap_or(&mut page).insert(name.into(), std::mem::take(&mut text));
                }
                depth = depth.saturating_sub(1);
                if depth == 0 {
                    return Ok((page, entries));
                }
            }
            Event::Empty(root) if depth == 0 && root.local_name().into_inner() == "ListBucketResult" => {
                return Ok((page, entries));
            }
            Event::Eof => return Err("it ends early".into()),
            _ => {}
        }
    }
}

fn listed(entry: &Fields, encoding: Encoding) -> Option<Listed> {
    let field = |names: &[&str]| names.iter().find_map(|name| entry.get(*name));
    let key = field(&["Key", "Name"])?;
    let is_marked = field(&["Encoded"]).is_some_and(|flag| flag == "true");
    let key = String::from_utf8(if is_marked { Encoding::Percent } else { encoding }.decode(key)).ok()?;
    if let Some(upload) = field(&["UploadId"]) {
        return Some(Listed { key, tag: upload.clone(), ..Listed::default() });
    }
    let time = field(&["LastModified", "Last-Modified"])?.trim();
    let time = time.parse().or_else(|_| jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(time));
    Some(Listed {
        key,
        size: field(&["Size", "Content-Length"])?.trim().parse().ok()?,
        modified: time.ok()?.as_second(),
        tag: field(&["ETag", "Etag"]).map(|tag| tag.trim_matches('"').into()).unwrap_or_default(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const S3: &str = "<?xml version='1.0'?><ListBucketResult><Name>b</Name><IsTruncated>true</IsTruncated>\
        <Contents><Key> a//%2E+&amp;&#9;/</Key><Size>3</Size><ETag>&quot;e&quot;</ETag>\
        <LastModified>1970-01-01T00:00:07.900Z</LastModified></Contents>\
        <NextContinuationToken>t</NextContinuationToken></ListBucketResult>";

    #[test]
    fn keys_are_exact() {
        let object = Listed { key: " a//%2E+&\t/".into(), size: 3, modified: 7, tag: "e".into() };
        assert_eq!(parse(S3.as_bytes()), Ok(Page { objects: vec![object], next: Some("t".into()) }));
        let encoded = S3.replace("<NextC", "<EncodingType>url</EncodingType><NextC");
        assert_eq!(parse(encoded.as_bytes()).unwrap().objects[0].key, " a//. &\t/");
        let azure = "\u{feff}<EnumerationResults><Blobs><Blob><Name Encoded=\"true\">%01+</Name><Properties>\
            <Last-Modified>Thu, 01 Jan 1970 00:00:07 GMT</Last-Modified><Etag>e</Etag>\
            <Content-Length>3</Content-Length></Properties></Blob></Blobs><NextMarker/></EnumerationResults>";
        let object = Listed { key: "\u{1}+".into(), size: 3, modified: 7, tag: "e".into() };
        assert_eq!(parse(azure.as_bytes()), Ok(Page { objects: vec![object], next: None }));
    }

    #[test]
    fn an_incomplete_listing_is_never_taken_for_the_end() {
        for len in 0..S3.len() {
            assert!(parse(&S3.as_bytes()[..len]).is_err(), "{len} bytes");
        }
        assert!(parse(S3.replace(">t<", "><").as_bytes()).is_err());
        assert!(parse(b"<html><body>Please log in</body></html>").is_err());
    }
}
