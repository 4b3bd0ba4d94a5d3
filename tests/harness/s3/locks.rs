//! Version listings and Object Lock of the mock S3 server.

use super::{Clock, Contents};
use axum::body::Bytes;
use axum::http::{HeaderMap, Method, StatusCode};
use axum::response::{IntoResponse, Response};
use jiff::Timestamp;
use std::collections::BTreeMap;
use std::time::Instant;

/// Far fewer than a real server's, so that pages end within a key.
const PAGE_VERSIONS: usize = 15;

/// A way in which a server fails to protect versions.
#[derive(Clone, Copy, PartialEq)]
pub enum Flaw {
    IgnoresHeaders,
    Shortens,
    Deletes,
    Redates,
    DeniesRetention,
    HidesRetention,
}

#[derive(Default)]
pub struct Locks {
    /// By version id.
    pub created: BTreeMap<u64, Timestamp>,
    pub until: BTreeMap<u64, Timestamp>,
    /// Versions that are encrypted with a customer's key.
    pub unreadable: Vec<u64>,
    /// Whether the bucket says that it has Object Lock.
    pub is_offered: bool,
    pub flaw: Option<Flaw>,
    pub clock: Clock,
    /// When each version of a probe was last asked to be deleted.
    pub(super) probes: BTreeMap<u64, Instant>,
}

impl Locks {
    pub fn holds(&self, id: u64) -> bool {
        self.flaw != Some(Flaw::Deletes) && self.until.get(&id) > Some(&self.clock.now())
    }

    /// A client that tests the bucket waits for its probe's lock between two deletions. The clock advances
    /// by that wait, since the test cannot tell when it begins.
    pub(super) fn follow_probe(&mut self, id: u64) {
        if let Some(last) = self.probes.insert(id, Instant::now()) {
            self.clock.advance(last.elapsed());
        }
    }

    pub(super) fn add(&mut self, id: u64, headers: &HeaderMap) {
        self.created.insert(id, self.clock.now());
        let until = headers.get("x-amz-object-lock-retain-until-date");
        if let Some(until) = until
            && self.flaw != Some(Flaw::IgnoresHeaders)
        {
            assert_eq!(headers["x-amz-object-lock-mode"], "COMPLIANCE");
            assert!(headers.contains_key("content-md5") || headers.contains_key("x-amz-copy-source"));
            self.until.insert(id, until.to_str().unwrap().parse().unwrap());
        }
    }

    pub(super) fn retention(&mut self, method: &Method, id: u64, body: &Bytes) -> Response {
        let old = self.until.get(&id).copied();
        if self.flaw == Some(Flaw::HidesRetention) {
            return StatusCode::FORBIDDEN.into_response();
        } else if method == Method::GET {
            let xml = |until| format!("<Mode>COMPLIANCE</Mode><RetainUntilDate>{until}</RetainUntilDate>");
            return old.map(xml).ok_or(StatusCode::NOT_FOUND).into_response();
        }
        let new: Timestamp =
            std::str::from_utf8(body).unwrap().split(['<', '>']).find_map(|text| text.parse().ok()).unwrap();
        if self.flaw == Some(Flaw::DeniesRetention) || (Some(new) < old && self.flaw != Some(Flaw::Shortens))
        {
            return StatusCode::FORBIDDEN.into_response();
        }
        if self.flaw == Some(Flaw::Redates) {
            self.created.insert(id, self.clock.now());
        }
        self.until.insert(id, new);
        StatusCode::OK.into_response()
    }
}

impl Contents {
    /// Lists the versions after this key and id.
    pub(super) fn list_versions(&self, prefix: &str, after: (&str, u64)) -> Response {
        let keys = self.objects.iter().filter(|(key, _)| key.starts_with(prefix) && key.as_str() >= after.0);
        let versions =
            keys.flat_map(|(key, all)| all.iter().rev().enumerate().map(move |version| (key, version)));
        let mut versions = versions.filter(|(key, (_, (id, _)))| *key != after.0 || *id < after.1);
        let mut xml = String::new();
        let mut next = String::new();
        for (key, (age, (id, bytes))) in versions.by_ref().take(PAGE_VERSIONS) {
            let time = self.locks.created.get(id).copied().unwrap_or_default();
            let about = format!(
                "<Key>{key}</Key><VersionId>{id}</VersionId><IsLatest>{}</IsLatest><LastModified>{time}</LastModified>",
                age == 0
            );
            xml += &match bytes {
                Some(bytes) => format!(
                    "<Version>{about}<Size>{}</Size><ETag>{}</ETag></Version>",
                    bytes.len(),
                    blake3::hash(bytes)
                ),
                None => format!("<DeleteMarker>{about}</DeleteMarker>"),
            };
            next = format!(
                "<NextKeyMarker>{key}</NextKeyMarker><NextVersionIdMarker>{id}</NextVersionIdMarker>"
            );
        }
        let is_cut = versions.next().is_some();
        format!("<ListVersionsResult>{xml}{next}<IsTruncated>{is_cut}</IsTruncated></ListVersionsResult>")
            .into_response()
    }
}
