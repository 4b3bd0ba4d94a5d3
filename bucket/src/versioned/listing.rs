//! Lists object versions.

use super::{VersionedBucket, escaped};
use crate::listing::{self, Fields};
use http::Method;
use std::collections::BTreeMap;
use std::io;

/// SeaweedFS had no versions before 2025.
const SEAWEEDFS_SINCE_MS: u64 = 1_735_689_600_000;

/// A version of an object, or a delete marker.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Version {
    /// The version id.
    pub id: String,
    /// When the server created it, in Unix milliseconds.
    pub created_ms: u64,
    /// Its length in bytes, or `None` for a delete marker.
    pub size: Option<u64>,
    etag: String,
    is_latest: bool,
}

impl Version {
    /// Whether it was written while the bucket was not versioned.
    pub fn is_null(&self) -> bool {
        self.id == "null"
    }

    /// Whether it was uploaded in parts. Amazon dates such a version at the start of its upload.
    pub fn is_multipart(&self) -> bool {
        self.etag.contains('-')
    }

    /// Whether both are known to have the same bytes.
    pub fn has_bytes_of(&self, other: &Version) -> bool {
        self.id == other.id || (!self.etag.is_empty() && (self.size, &self.etag) == (other.size, &other.etag))
    }
}

/// Names below a bucket's prefix, each with all its versions from the oldest to the current one.
pub type Versions = BTreeMap<String, Vec<Version>>;

/// The key and version id after which a listing continues.
type Marker = (String, String);

/// A listing in progress.
pub struct VersionListing<'a> {
    bucket: &'a VersionedBucket,
    prefix: String,
    /// `None` at the end, and empty at the start.
    next: Option<Marker>,
    /// The entries of the keys at which the last page may have been cut.
    unfinished: Vec<(String, Version)>,
}

impl VersionedBucket {
    /// Lists the names that start with `prefix`.
    pub fn list(&self, prefix: &str) -> VersionListing<'_> {
        let prefix = self.key(prefix);
        let next = Some(Marker::default());
        VersionListing { bucket: self, prefix, next, unfinished: Vec::new() }
    }
}

impl VersionListing<'_> {
    /// The next names, or `None` at the end. Their versions may be deleted before the next call.
    pub async fn next_page(&mut self) -> io::Result<Option<Versions>> {
        let Some(marker) = self.next.clone() else { return Ok(None) };
        let mut query = String::from("versions=&encoding-type=url");
        for (name, value) in
            [("prefix", &self.prefix), ("key-marker", &marker.0), ("version-id-marker", &marker.1)]
        {
            query.extend((!value.is_empty()).then(|| format!("&{name}={}", escaped(value))));
        }
        let xml = self.bucket.ask(Method::GET, None, &query).await?;
        let (listed, next) = parse(xml.as_bytes()).map_err(|why| self.bucket.error(&why))?;
        if next == Some(marker) {
            return Err(self.bucket.error(&io::Error::other("its listing of versions does not advance")));
        }
        let entries = Vec::from_iter(self.unfinished.drain(..).chain(listed));
        // The marker need not be a key: MinIO adds to it. The cut is at the greatest key, or at the
        // last one if the server has an order of its own.
        let keys = || entries.iter().map(|(key, _)| key);
        let open = [keys().max(), keys().next_back(), next.as_ref().map(|(key, _)| key)]
            .map(Option::<&String>::cloned);
        let (cut, whole) = entries
            .into_iter()
            .partition(|(key, _)| next.is_some() && open.iter().flatten().any(|open| open == key));
        (self.next, self.unfinished) = (next, cut);
        Ok(Some(by_name(whole, &self.bucket.key(""))))
    }

    /// All remaining names.
    pub async fn collect(mut self) -> io::Result<Versions> {
        let mut all = Versions::new();
        while let Some(page) = self.next_page().await? {
            all.extend(page);
        }
        Ok(all)
    }
}

/// Servers list the newest version first, but some list delete markers apart.
fn by_name(entries: Vec<(String, Version)>, prefix: &str) -> Versions {
    let mut names = Versions::new();
    for (key, version) in entries.into_iter().rev() {
        if let Some(name) = key.strip_prefix(prefix) {
            names.entry(name.into()).or_default().push(version);
        }
    }
    names.values_mut().for_each(|all| all.sort_by_key(|version| (version.is_latest, version.created_ms)));
    names
}

type Page = (Vec<(String, Version)>, Option<Marker>);

/// Parses a page of `ListObjectVersions`.
pub fn parse(xml: &[u8]) -> io::Result<Page> {
    let invalid =
        |why: &dyn ToString| io::Error::other(format!("a listing is not valid: {}", why.to_string()));
    let (page, entries) = listing::read_fields(xml).map_err(|why| invalid(&why))?;
    // A server without versions may ignore the query.
    if !page.contains_key("ListVersionsResult") && !page.contains_key("ListObjectVersionsResult") {
        return Err(io::Error::new(io::ErrorKind::Unsupported, "it keeps no object versions"));
    }
    let entry = |fields: &Fields| Some((listing::decoded(&page, fields.get("Key")?), version_of(fields)?));
    let entries: Option<Vec<_>> = entries.iter().map(entry).collect();
    let mut entries = entries.ok_or_else(|| invalid(&"a version has no key, size or time"))?;
    use_seaweedfs_times(&mut entries);
    if page.get("IsTruncated").is_none_or(|flag| flag != "true") {
        return Ok((entries, None));
    }
    let key = page.get("NextKeyMarker").ok_or_else(|| invalid(&"it is truncated and has no marker"))?;
    let id = page.get("NextVersionIdMarker").cloned().unwrap_or_default();
    Ok((entries, Some((listing::decoded(&page, key), id))))
}

fn version_of(fields: &Fields) -> Option<Version> {
    let created: jiff::Timestamp = fields.get("LastModified")?.trim().parse().ok()?;
    let is_marker = fields.contains_key("DeleteMarker");
    Some(Version {
        id: fields.get("VersionId").filter(|id| !id.is_empty()).map_or("null", String::as_str).into(),
        created_ms: created.as_millisecond().try_into().unwrap_or(0),
        size: if is_marker { None } else { Some(fields.get("Size")?.trim().parse().ok()?) },
        etag: fields.get("ETag").map_or("", |etag| etag.trim_matches('"')).into(),
        is_latest: fields.get("IsLatest").is_some_and(|flag| flag == "true"),
    })
}

/// SeaweedFS sets `LastModified` again whenever a lock is extended. Its version ids start with the
/// time of their creation, so they are used if all ids of a page are of that form.
fn use_seaweedfs_times(entries: &mut [(String, Version)]) {
    let time_in_id = |version: &Version| {
        let number =
            i64::from_str_radix(version.id.get(..16).filter(|_| version.id.len() == 32)?, 16).ok()?;
        // Later releases count down from the largest number, so that new ids sort first.
        let ms = u64::try_from(number.min(i64::MAX.checked_sub(number)?)).ok()? / 1_000_000;
        (SEAWEEDFS_SINCE_MS..version.created_ms + 60_000).contains(&ms).then_some(ms)
    };
    if entries.iter().all(|(_, version)| version.is_null() || time_in_id(version).is_some()) {
        for (_, version) in entries {
            version.created_ms = time_in_id(version).unwrap_or(version.created_ms);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listed(entries: &[(&str, &str, &str)]) -> Vec<Version> {
        let entry = |(kind, id, time): &(&str, &str, &str)| {
            format!(
                "<{kind}><Key>p/a%26</Key><VersionId>{id}</VersionId><Size>0</Size>\
                 <LastModified>2026-12-28T{time}Z</LastModified></{kind}>"
            )
        };
        let entries: String = entries.iter().map(entry).collect();
        let xml =
            format!("<ListVersionsResult>{entries}<EncodingType>url</EncodingType></ListVersionsResult>");
        by_name(parse(xml.as_bytes()).unwrap().0, "p/").remove("a&").unwrap()
    }

    #[test]
    fn markers_that_are_listed_apart_take_their_place() {
        let all = listed(&[
            ("Version", "c", "03:00:00"),
            ("Version", "a", "01:00:00"),
            ("DeleteMarker", "b", "02:00:00"),
        ]);
        let all: Vec<_> = all.iter().map(|version| (&*version.id, version.size)).collect();
        assert_eq!(all, [("a", Some(0)), ("b", None), ("c", Some(0))]);
    }

    #[test]
    fn an_extended_lock_does_not_change_the_time_of_a_seaweedfs_version() {
        let extended = ("Version", "670ab855b299504b27fae5301f670f4d", "09:00:00");
        let time = |all: Vec<Version>| farshore_core::units::rfc3339(all[0].created_ms);
        assert!(time(listed(&[extended])).contains("T01:47:"));
        assert!(time(listed(&[("Version", "other", "10:00:00"), extended])).contains("T09:00:"));
    }
}
