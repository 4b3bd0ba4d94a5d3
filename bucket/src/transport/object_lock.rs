//! The headers that S3 Object Lock needs, and the server's clock, from which locks are counted.

use super::{Server, header};
use crate::failure::permanent;
use base64::prelude::{BASE64_STANDARD, Engine};
use http::{HeaderMap, HeaderValue, Method};
use http_body_util::BodyExt;
use jiff::Timestamp;
use md5::{Digest, Md5};
use object_store::client::{HttpError, HttpRequest};
use std::sync::atomic::Ordering;
use tokio::time::Instant;

/// A request extension: the new object is locked until this time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RetainUntil(pub Timestamp);

pub(super) async fn add_headers(server: &Server, request: &mut HttpRequest) -> Result<(), HttpError> {
    if let Some(RetainUntil(until)) = request.extensions_mut().remove() {
        let headers = request.headers_mut();
        headers.insert("x-amz-object-lock-mode", HeaderValue::from_static("COMPLIANCE"));
        headers.insert("x-amz-object-lock-retain-until-date", until.to_string().parse().map_err(permanent)?);
    }
    let is_upload = request.method() == Method::PUT && !request.headers().contains_key("x-amz-copy-source");
    if is_upload && server.needs_checksums.load(Ordering::Relaxed) {
        add_md5(request).await?;
    }
    Ok(())
}

/// An upload that gets a lock, even by the bucket's default retention, needs a checksum.
pub(crate) async fn add_md5(request: &mut HttpRequest) -> Result<(), HttpError> {
    if request.headers().keys().any(|name| name.as_str().starts_with("x-amz-checksum-")) {
        return Ok(());
    }
    let mut body = request.body().clone();
    let mut md5 = Md5::new();
    while let Some(frame) = body.frame().await {
        frame?.data_ref().into_iter().for_each(|bytes| md5.update(bytes));
    }
    let checksum = BASE64_STANDARD.encode(md5.finalize());
    request.headers_mut().insert("content-md5", checksum.parse().map_err(permanent)?);
    Ok(())
}

impl Server {
    pub(super) fn note_date(&self, headers: &HeaderMap) {
        let parse = |text| jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(text).ok();
        if let Some(Ok(ms)) = header(headers, "date").and_then(parse).map(|at| at.as_millisecond().try_into())
        {
            *self.date.lock().expect("lock poisoned") = Some((ms, Instant::now()));
        }
    }

    /// The server's time in Unix milliseconds, by its last response.
    pub(crate) fn now_ms(&self) -> Option<u64> {
        self.date.lock().expect("lock poisoned").map(|(ms, seen)| ms + seen.elapsed().as_millis() as u64)
    }
}
