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
        let plain = plain_keys(layer, request).await?;
        let matches = |encoding: &Encoding| {
            keys.iter().map(|key| encoding.decode(key)).collect::<BTreeSet<_>>().intersection(&plain).count()
        };
        let most = possible.iter().map(matches).max();
        possible.retain(|encoding| Some(matches(encoding)) == most);
        *known() = Some(possible.clone());
    }
    let encoding = if possible.contains(&declared) { declared } else { possible[0] };
    Ok(HttpResponse::from_parts(head, listing::with_element(&xml, "EncodingType", encoding.name()).into()))
}

/// Empty if the server cannot list them without encoding.
async fn plain_keys(layer: &Layer, mut request: HttpRequest) -> Result<BTreeSet<Vec<u8>>, HttpError> {
    edit_query(&mut request, |name| name != PARAMETER, None)?;
    let xml = layer.send(request).await?.into_body().bytes().await.map_err(transient)?;
    let plain = keys_of(&xml).filter(|(declared, _)| *declared == Encoding::Plain);
    Ok(plain.into_iter().flat_map(|(_, keys)| keys).map(String::into_bytes).collect())
}

fn keys_of(xml: &[u8]) -> Option<(Encoding, Vec<String>)> {
    let (page, entries) = listing::read_fields(xml).ok()?;
    Some((Encoding::of(&page), entries.into_iter().filter_map(|mut entry| entry.remove("Key")).collect()))
}
