//! Finds out how a server encodes the keys of a listing. Asked for `encoding-type=url`, some write a
//! space as `+`, some leave a `+` as it is, and some do not say what they did. A misread key would
//! pass for an object that was just deleted.

use super::{Layer, edit_query, parameter};
use crate::failure::transient;
use crate::listing::{self, Encoding};
use object_store::client::{HttpError, HttpRequest, HttpResponse};
use std::collections::BTreeSet;

const PARAMETER: &str = "encoding-type";

/// Sends a listing request, and corrects the page's `EncodingType`. While its keys can be read in
/// several ways, they are compared with those of the same page without encoding.
pub(super) async fn list(layer: &Layer, request: HttpRequest) -> Result<HttpResponse, HttpError> {
    let response = layer.send(request.clone()).await?;
    if parameter(&request, PARAMETER).is_none() || !response.status().is_success() {
        return Ok(response);
    }
    let (head, body) = response.into_parts();
    let xml = body.bytes().await.map_err(transient)?;
    let Some((declared, keys)) = xml.iter().any(|byte| b"+%".contains(byte)).then(|| keys_of(&xml)).flatten()
    else {
        return Ok(HttpResponse::from_parts(head, xml.into()));
    };
    let known = || layer.server.encodings.lock().expect("lock poisoned");
    let mut possible = known().clone().unwrap_or(Encoding::ALL.into());
    let is_ambiguous =
        |key: &String| possible.windows(2).any(|pair| pair[0].decode(key) != pair[1].decode(key));
    if keys.iter().any(is_ambiguous) {
        match unencoded_keys(layer, request).await? {
            Some((Encoding::Plain, plain)) => {
                let plain = BTreeSet::from_iter(plain.into_iter().map(String::into_bytes));
                let matches = |encoding: &Encoding| {
                    BTreeSet::from_iter(keys.iter().map(|key| encoding.decode(key)))
                        .intersection(&plain)
                        .count()
                };
                let most = possible.iter().map(matches).max();
                possible.retain(|encoding| Some(matches(encoding)) == most);
            }
            // The server always encodes, so another comparison would tell nothing.
            Some(_) => possible = vec![declared],
            None => {}
        }
        *known() = Some(possible.clone());
    }
    let encoding = if possible.contains(&declared) { declared } else { possible[0] };
    Ok(HttpResponse::from_parts(head, listing::with_element(&xml, "EncodingType", encoding.name()).into()))
}

/// `None` if the server refuses to list them without encoding.
async fn unencoded_keys(
    layer: &Layer,
    mut request: HttpRequest,
) -> Result<Option<(Encoding, Vec<String>)>, HttpError> {
    edit_query(&mut request, |name| name != PARAMETER, None)?;
    Ok(keys_of(&layer.send(request).await?.into_body().bytes().await.map_err(transient)?))
}

fn keys_of(xml: &[u8]) -> Option<(Encoding, Vec<String>)> {
    let (page, entries) = listing::read_fields(xml).ok()?;
    Some((Encoding::of(&page), entries.into_iter().filter_map(|mut entry| entry.remove("Key")).collect()))
}
