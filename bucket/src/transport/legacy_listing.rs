//! Lists with the first version of `ListObjects` where a server lacks the second. Such a server
//! refuses the call, or answers in the old form, whose first page the library would take for all.

use super::{ESCAPED, Layer, edit_query, key_encoding, parameter};
use crate::failure::{permanent, transient};
use crate::listing;
use data_encoding::HEXLOWER_PERMISSIVE as HEX;
use object_store::client::{HttpError, HttpRequest, HttpResponse};
use percent_encoding::percent_encode;
use std::sync::atomic::Ordering;

/// Starts a continuation token that stands for a marker, which follows in hexadecimal.
const TOKEN: &str = "farshoremarker0x";

/// Sends a `ListObjectsV2` request.
pub(super) async fn list(layer: &Layer, request: HttpRequest) -> Result<HttpResponse, HttpError> {
    let token = parameter(&request, "continuation-token");
    let marker = token.and_then(|token| HEX.decode(token.strip_prefix(TOKEN)?.as_bytes()).ok());
    let mut old = request.clone();
    let added = marker.as_ref().map(|marker| format!("marker={}", percent_encode(marker, ESCAPED)));
    edit_query(&mut old, |name| !["list-type", "continuation-token"].contains(&name), added)?;
    if marker.is_some() || (token.is_none() && layer.server.lists_v1.load(Ordering::Relaxed)) {
        return with_token(key_encoding::list(layer, old).await?, marker).await;
    }
    let mut response = key_encoding::list(layer, request.clone()).await?;
    if token.is_none() && matches!(response.status().as_u16(), 400 | 405) {
        response = key_encoding::list(layer, old).await?;
        layer.server.lists_v1.store(response.status().is_success(), Ordering::Relaxed);
    }
    with_token(response, None).await
}

/// Adds a continuation token to a truncated page that has none.
async fn with_token(response: HttpResponse, previous: Option<Vec<u8>>) -> Result<HttpResponse, HttpError> {
    if !response.status().is_success() {
        return Ok(response);
    }
    let (head, body) = response.into_parts();
    let xml = body.bytes().await.map_err(transient)?;
    let Some(marker) = listing::next_marker(&xml).map_err(permanent)? else {
        return Ok(HttpResponse::from_parts(head, xml.into()));
    };
    if previous.is_some_and(|previous| previous == marker.as_bytes()) {
        return Err(permanent("its listing does not advance"));
    }
    let token = format!("{TOKEN}{}", HEX.encode(marker.as_bytes()));
    Ok(HttpResponse::from_parts(head, listing::with_element(&xml, "NextContinuationToken", &token).into()))
}
