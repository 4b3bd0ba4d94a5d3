//! Gives each response with an object a length, and each range its status and `Content-Range`. HTTP
//! lets a server omit the first and ignore the second.

use super::{AsStored, Layer, first_byte, header};
use crate::failure::{permanent, transient};
use futures_util::TryStreamExt;
use http::header::{ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_RANGE, RANGE};
use http::{HeaderValue, Method, StatusCode};
use object_store::client::{HttpError, HttpRequest, HttpResponse, HttpResponseBody};
use std::ops::Range;

/// Sends a `GET` or `HEAD` for an object.
pub(super) async fn download(layer: &Layer, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
    let mut response = layer.send(request.clone()).await?;
    if !response.status().is_success() {
        return Ok(response);
    }
    if request.extensions().get::<AsStored>().is_some() && may_be_decompressed(&response) {
        // Always accepting gzip would make some servers compress plain objects.
        let mut again = request.clone();
        again.headers_mut().insert(ACCEPT_ENCODING, HeaderValue::from_static("gzip"));
        let other = layer.send(again.clone()).await?;
        if is_stored_gzip(&other) {
            (request, response) = (again, other);
        }
    }
    let asked = header(request.headers(), "range").and_then(|text| parse_range(text.strip_prefix("bytes=")?));
    if let Some(asked) = asked {
        return as_partial(layer, &request, asked, response).await;
    }
    if length(&response).is_none() {
        let size = size_of(layer, &request, &response).await?;
        response.headers_mut().insert(CONTENT_LENGTH, size.into());
    }
    Ok(response)
}

/// R2 and Google decompress an object that is stored with gzip, unless the request accepts that.
fn may_be_decompressed(response: &HttpResponse) -> bool {
    let is_rewritten = length(response).is_none() || has_weak_etag(response) || google_stores_gzip(response);
    is_rewritten && response.status() == StatusCode::OK && !response.headers().contains_key(CONTENT_ENCODING)
}

/// A proxy that compresses on the way weakens the ETag, or does not know the size.
fn is_stored_gzip(response: &HttpResponse) -> bool {
    let has_size = length(response).is_some() || content_range(response).is_some();
    response.status().is_success()
        && header(response.headers(), "content-encoding") == Some("gzip")
        && (google_stores_gzip(response) || (has_size && !has_weak_etag(response)))
}

fn google_stores_gzip(response: &HttpResponse) -> bool {
    header(response.headers(), "x-goog-stored-content-encoding") == Some("gzip")
}

fn has_weak_etag(response: &HttpResponse) -> bool {
    header(response.headers(), "etag").is_some_and(|etag| etag.starts_with("W/"))
}

/// Converts the answer to a range into a 206 with exactly that range.
async fn as_partial(
    layer: &Layer,
    request: &HttpRequest,
    asked: Range<u64>,
    response: HttpResponse,
) -> Result<HttpResponse, HttpError> {
    let stated = content_range(&response);
    let len = length(&response);
    let is_partial = response.status() == StatusCode::PARTIAL_CONTENT;
    let size = match (&stated, len) {
        (Some((_, size)), _) => *size,
        // No part of a larger object would have this length.
        (None, Some(len)) if !is_partial && asked.start == 0 && len != asked.end => len,
        _ => size_of(layer, request, &response).await?,
    };
    let wanted = asked.start..asked.end.min(size);
    let start = match stated {
        _ if len == Some(size) => 0,
        Some((sent, _)) => sent.start,
        None if is_partial || len == Some(wanted.end.saturating_sub(wanted.start)) => asked.start,
        None if len.is_some() => return Err(transient("it changed while it was read")),
        None => 0,
    };
    let (mut head, mut body) = response.into_parts();
    if wanted.is_empty() {
        head.status = StatusCode::RANGE_NOT_SATISFIABLE;
        return Ok(HttpResponse::from_parts(head, String::new().into()));
    }
    let skipped =
        wanted.start.checked_sub(start).ok_or_else(|| permanent("the server sent another range"))?;
    let wanted_len = wanted.end - wanted.start;
    if skipped > 0 || len != Some(wanted_len) {
        body = slice(body, skipped, wanted_len as usize).await?.into();
    }
    let range = format!("bytes {}-{}/{size}", wanted.start, wanted.end - 1);
    head.status = StatusCode::PARTIAL_CONTENT;
    head.headers.insert(CONTENT_RANGE, range.parse().map_err(permanent)?);
    head.headers.insert(CONTENT_LENGTH, wanted_len.into());
    Ok(HttpResponse::from_parts(head, body))
}

/// Reads `len` bytes after the first `skipped`, and no further.
async fn slice(body: HttpResponseBody, mut skipped: u64, len: usize) -> Result<Vec<u8>, HttpError> {
    let mut body = body.bytes_stream();
    let mut bytes = Vec::new();
    while bytes.len() < len {
        let more = body.try_next().await.map_err(transient)?;
        let more = more.ok_or_else(|| transient("the server sent only a part of it"))?;
        let from = skipped.min(more.len() as u64);
        skipped -= from;
        bytes.extend_from_slice(&more[from as usize..]);
    }
    bytes.truncate(len);
    Ok(bytes)
}

/// Finds the size of an object whose response does not state it. The last resort is to count.
async fn size_of(layer: &Layer, request: &HttpRequest, response: &HttpResponse) -> Result<u64, HttpError> {
    if let Some(size) = number(response, "x-goog-stored-content-length") {
        return Ok(size);
    }
    let mut head = request.clone();
    *head.method_mut() = Method::HEAD;
    head.headers_mut().remove(RANGE);
    let head = layer.send(head).await?;
    if let Some(size @ 1..) = length(&head)
        && head.status() == StatusCode::OK
    {
        return Ok(size);
    }
    let first = layer.send(first_byte(request)).await?;
    match (first.status(), content_range(&first)) {
        (_, Some((_, size))) => Ok(size),
        (StatusCode::RANGE_NOT_SATISFIABLE, _) => Ok(0),
        (StatusCode::OK, _) => {
            let add = |size: u64, bytes: bytes::Bytes| std::future::ready(Ok(size + bytes.len() as u64));
            first.into_body().bytes_stream().try_fold(0, add).await.map_err(transient)
        }
        _ => Err(permanent("the server does not tell its size")),
    }
}

fn length(response: &HttpResponse) -> Option<u64> {
    number(response, "content-length")
}

fn number(response: &HttpResponse, name: &str) -> Option<u64> {
    header(response.headers(), name)?.trim().parse().ok()
}

/// The range that a response holds, and the object's size.
fn content_range(response: &HttpResponse) -> Option<(Range<u64>, u64)> {
    let (range, size) =
        header(response.headers(), "content-range")?.strip_prefix("bytes ")?.split_once('/')?;
    Some((parse_range(range)?, size.parse().ok()?))
}

fn parse_range(text: &str) -> Option<Range<u64>> {
    let (first, last) = text.split_once('-')?;
    Some(first.parse().ok()?..last.parse::<u64>().ok()?.checked_add(1)?)
}
