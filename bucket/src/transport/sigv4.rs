//! AWS Signature Version 4. The library's signer resolves `.` and `..` in a key, and panics on a
//! header that is not UTF-8.

use super::{edit_query, header, parameter, parameters};
use crate::failure::permanent;
use aws_lc_rs::{digest, hmac};
use data_encoding::HEXLOWER_PERMISSIVE as HEX;
use farshore_core::host::{WallClock, real::SystemClock};
use farshore_core::units::rfc3339;
use http::HeaderValue;
use http::header::{AUTHORIZATION, CONTENT_LENGTH, USER_AGENT};
use object_store::aws::AwsCredential;
use object_store::client::{HttpError, HttpRequest};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};
use std::collections::BTreeMap;

/// The characters that a signature expects to be escaped.
pub(crate) const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
const ALGORITHM: &str = "AWS4-HMAC-SHA256";
const PAYLOAD: &str = "x-amz-content-sha256";

/// How the escaped slashes of a key are signed.
#[derive(Clone, Copy)]
pub(super) enum Slashes {
    /// As the specification says.
    Plain,
    /// As Garage and older releases of Ceph expect.
    AsSent,
}

/// Whether the library has signed the request for S3, in a header or in its URL.
pub(super) fn is_signed(request: &HttpRequest) -> bool {
    let is_express = request.headers().contains_key("x-amz-s3session-token");
    let in_header =
        header(request.headers(), "authorization").is_some_and(|text| text.contains("/s3/aws4_request"));
    !is_express && (in_header || parameter(request, "X-Amz-Signature").is_some())
}

/// Sends a request for one of Amazon's public endpoints to that of `region`.
pub(super) fn move_to_region(request: &mut HttpRequest, region: &str) -> Result<(), HttpError> {
    let host = request.uri().host().unwrap_or_default();
    let Some(service) = host.strip_suffix(".amazonaws.com") else { return Ok(()) };
    let mut labels: Vec<&str> = service.split('.').collect();
    match labels[..] {
        [.., "s3"] => {}
        [.., "s3" | "dualstack", _] => _ = labels.pop(),
        _ => return Ok(()),
    }
    let uri =
        request.uri().to_string().replacen(host, &format!("{}.{region}.amazonaws.com", labels.join(".")), 1);
    *request.uri_mut() = uri.parse().map_err(permanent)?;
    Ok(())
}

/// Marks a request without a body for signing, if `like` is signed.
pub(super) fn mark_like(request: &mut HttpRequest, like: &HttpRequest) -> Result<(), HttpError> {
    if is_signed(like) {
        set(request, "x-amz-date", time_of(like))?;
        set(request, PAYLOAD, &sha256(b""))?;
        set(request, "authorization", "/s3/aws4_request")?;
    }
    Ok(())
}

fn time_of(request: &HttpRequest) -> &str {
    header(request.headers(), "x-amz-date").or(parameter(request, "X-Amz-Date")).unwrap_or_default()
}

/// Gives a signed request the current time. Servers refuse one that is 15 minutes old.
pub(super) fn redate(request: &mut HttpRequest) -> Result<(), HttpError> {
    let now = rfc3339(SystemClock.now_ms()).replace(['-', ':'], "");
    let now = format!("{}Z", now.split('.').next().unwrap_or_default());
    if is_signed(request) { set(request, "x-amz-date", &now) } else { Ok(()) }
}

/// Replaces the request's signature. Its time and its payload's hash stay.
pub(super) fn sign(
    request: &mut HttpRequest,
    credential: &AwsCredential,
    region: &str,
    slashes: Slashes,
) -> Result<(), HttpError> {
    let time = time_of(request).to_owned();
    if parameter(request, "X-Amz-Signature").is_some() {
        edit_query(request, |name| !name.starts_with("X-Amz-"), None)?;
        set(request, "x-amz-date", &time)?;
        set(request, PAYLOAD, &sha256(b""))?;
    }
    request.headers_mut().remove("x-amz-security-token");
    credential.token.iter().try_for_each(|token| set(request, "x-amz-security-token", token))?;

    let scope = format!("{}/{region}/s3/aws4_request", time.split('T').next().unwrap_or_default());
    let (names, canonical) = canonical_request(request, slashes);
    let text = format!("{ALGORITHM}\n{time}\n{scope}\n{}", sha256(&canonical));
    let mac = |key: Vec<u8>, part: &str| {
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), part.as_bytes()).as_ref().to_vec()
    };
    let secret = format!("AWS4{}", credential.secret_key).into_bytes();
    let id = &credential.key_id;
    let signature = HEX.encode(&scope.split('/').chain([&*text]).fold(secret, mac));
    let value = format!("{ALGORITHM} Credential={id}/{scope}, SignedHeaders={names}, Signature={signature}");
    set(request, "authorization", &value)
}

/// The names of the signed headers, and the text that is hashed.
fn canonical_request(request: &HttpRequest, slashes: Slashes) -> (String, Vec<u8>) {
    let path = match slashes {
        Slashes::Plain => request.uri().path().replace("%2F", "/"),
        Slashes::AsSent => request.uri().path().to_owned(),
    };
    let mut text = format!("{}\n{path}\n{}\n", request.method(), canonical_query(request)).into_bytes();
    let headers = signed_headers(request);
    for (name, value) in &headers {
        let words: Vec<&[u8]> =
            value.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty()).collect();
        text.extend([name.as_bytes(), b":", &words.join(&b' '), b"\n"].concat());
    }
    let names = headers.into_keys().collect::<Vec<_>>().join(";");
    text.extend(format!("\n{names}\n{}", header(request.headers(), PAYLOAD).unwrap_or_default()).bytes());
    (names, text)
}

fn signed_headers(request: &HttpRequest) -> BTreeMap<&str, Vec<u8>> {
    // Proxies rewrite `Accept-Encoding`.
    let unsigned = [AUTHORIZATION, CONTENT_LENGTH, USER_AGENT, http::header::ACCEPT_ENCODING];
    let uri = request.uri();
    let headers = request.headers();
    let default_port = if uri.scheme_str() == Some("http") { ":80" } else { ":443" };
    let host = uri.authority().map_or("", |host| host.as_str()).trim_end_matches(default_port).to_lowercase();
    let values =
        |name| headers.get_all(name).iter().map(HeaderValue::as_bytes).collect::<Vec<_>>().join(&b',');
    let signed =
        headers.keys().filter(|name| !unsigned.contains(name)).map(|name| (name.as_str(), values(name)));
    signed.chain([("host", host.into_bytes())]).collect()
}

fn canonical_query(request: &HttpRequest) -> String {
    let escaped = |text: &str| {
        percent_encode(&percent_decode_str(&text.replace('+', " ")).collect::<Vec<u8>>(), ESCAPED).to_string()
    };
    let mut pairs: Vec<_> =
        parameters(request).map(|(name, value)| [escaped(name), escaped(value)]).collect();
    pairs.sort();
    pairs.iter().map(|pair| pair.join("=")).collect::<Vec<_>>().join("&")
}

fn set(request: &mut HttpRequest, name: &'static str, value: &str) -> Result<(), HttpError> {
    request.headers_mut().insert(name, HeaderValue::from_bytes(value.as_bytes()).map_err(permanent)?);
    Ok(())
}

fn sha256(bytes: &[u8]) -> String {
    HEX.encode(digest::digest(&digest::SHA256, bytes).as_ref())
}

#[cfg(test)]
mod tests {
    use super::*;
    use object_store::aws::AwsAuthorizer;

    fn request(url: &str) -> HttpRequest {
        http::Request::put(url).header("x-amz-meta-a", " b   c ").body(b"body".to_vec().into()).unwrap()
    }

    #[test]
    fn an_ordinary_request_gets_the_signature_of_the_library() {
        let credential =
            AwsCredential { key_id: "id".into(), secret_key: "s".into(), token: Some("t".into()) };
        for url in ["https://Host:443/b/%C3%A9%20//x?uploads", "http://[::1]:8080/b?prefix=a+b%2F*&a-b=1&a=~"]
        {
            let mut request = request(url);
            AwsAuthorizer::new(&credential, "s3", "eu").try_authorize(&mut request, None).unwrap();
            assert!(is_signed(&request));
            let theirs = request.headers_mut().remove(AUTHORIZATION).unwrap();
            sign(&mut request, &credential, "eu", Slashes::Plain).unwrap();
            assert_eq!(request.headers()[AUTHORIZATION], theirs, "{url}");
        }
    }

    #[test]
    fn a_new_time_has_the_form_of_a_signature() {
        let mut request = request("http://h/b?X-Amz-Signature=1");
        redate(&mut request).unwrap();
        jiff::civil::DateTime::strptime("%Y%m%dT%H%M%SZ", time_of(&request)).unwrap();
    }

    #[test]
    fn the_slashes_of_a_key_are_signed_unescaped() {
        let (_, text) = canonical_request(&request("http://h/b/a%2F..%2F%252F"), Slashes::Plain);
        assert!(text.starts_with(b"PUT\n/b/a/../%252F\n"));
    }

    #[test]
    fn only_amazons_s3_endpoints_move_with_the_region() {
        for (from, to) in [
            ("s3.us-east-1.amazonaws.com", "s3.eu.amazonaws.com"),
            ("b.s3.amazonaws.com", "b.s3.eu.amazonaws.com"),
            ("sts.us-east-1.amazonaws.com", "sts.us-east-1.amazonaws.com"),
            ("s3.us-east-1.example", "s3.us-east-1.example"),
        ] {
            let mut request = request(&format!("https://{from}/b/k"));
            move_to_region(&mut request, "eu").unwrap();
            assert_eq!(request.uri().to_string(), format!("https://{to}/b/k"));
        }
    }
}
