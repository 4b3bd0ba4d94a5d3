//! Puts the bucket's name where an S3 server wants it. The library appends it to the endpoint. Some
//! servers want it in the host name, and some endpoints have it already.

use super::{ESCAPED, Layer, sigv4};
use crate::failure::{Answer, permanent};
use http::Uri;
use http::header::HOST;
use object_store::client::{HttpError, HttpRequest, HttpResponse};
use percent_encoding::utf8_percent_encode;
use std::sync::OnceLock;

/// Alibaba OSS, Tencent COS and Huawei OBS.
pub(crate) const VIRTUAL_HOSTED_DOMAINS: [&str; 4] =
    [".aliyuncs.com", ".myqcloud.com", ".myhuaweicloud.com", ".myhuaweicloud.eu"];
/// The error codes with which they refuse a bucket in the path.
const PATH_REFUSALS: [&str; 3] =
    ["SecondLevelDomainForbidden", "PathStyleDomainForbidden", "VirtualHostDomainRequired"];

/// The two URLs that a bucket may have.
#[derive(Debug)]
pub(crate) struct Addressing {
    /// A listing at the URL that the library uses.
    listing: Uri,
    other: String,
    /// The endpoint seems to name the bucket. It may not: `minio.example.org` can have a bucket `minio`.
    is_ambiguous: bool,
    uses_other: OnceLock<bool>,
}

impl Addressing {
    pub(crate) fn new(endpoint: &str, bucket: &str, prefix: &str) -> Option<Self> {
        let endpoint = endpoint.trim_end_matches('/');
        let prefix = format!("{prefix}/");
        let prefix = utf8_percent_encode(prefix.trim_start_matches('/'), ESCAPED);
        let listing: Uri =
            format!("{endpoint}/{bucket}?list-type=2&max-keys=1&prefix={prefix}").parse().ok()?;
        let host = listing.host()?;
        let is_ambiguous = host.starts_with(&format!("{bucket}."))
            || listing.path().ends_with(&format!("/{bucket}/{bucket}"));
        let is_known = VIRTUAL_HOSTED_DOMAINS.iter().any(|domain| host.ends_with(domain));
        let other = if is_ambiguous {
            endpoint.into()
        } else {
            endpoint.replacen("://", &format!("://{bucket}."), 1)
        };
        // No certificate covers a bucket with a dot in its name.
        let uses_other = if is_known && !bucket.contains('.') { true.into() } else { OnceLock::new() };
        Some(Addressing { listing, other, is_ambiguous, uses_other })
    }

    /// The same request at the other URL. `None` if it is not for the bucket.
    fn moved(&self, request: &HttpRequest) -> Option<HttpRequest> {
        let uri = request.uri();
        let rest = uri.path_and_query()?.as_str().strip_prefix(self.listing.path())?;
        let mut moved = uri.host()?.eq_ignore_ascii_case(self.listing.host()?).then(|| request.clone())?;
        let is_bare = self.other.matches('/').count() == 2 && !rest.starts_with('/');
        *moved.uri_mut() = format!("{}{}{rest}", self.other, if is_bare { "/" } else { "" }).parse().ok()?;
        moved.headers_mut().remove(HOST);
        Some(moved)
    }

    /// Whether the other URL is right. A wrong one has the listing refused, or taken for a missing key.
    async fn detect(&self, layer: &Layer, like: &HttpRequest) -> Result<bool, HttpError> {
        let mut listing = http::Request::get(&self.listing).body(Vec::new().into()).map_err(permanent)?;
        sigv4::mark_like(&mut listing, like)?;
        let response = layer.send_signed(listing).await?;
        let found = match response.extensions().get::<Answer>().map(|answer| answer.element("Code")) {
            None => false,
            Some(Some("NoSuchKey")) if self.is_ambiguous => true,
            Some(Some(code)) if PATH_REFUSALS.contains(&code) => true,
            Some(_) => return layer.classify(response).map(|_| false),
        };
        Ok(*self.uses_other.get_or_init(|| found))
    }
}

pub(super) async fn send(layer: &Layer, request: HttpRequest) -> Result<HttpResponse, HttpError> {
    let addressing =
        layer.server.addressing.get().filter(|addressing| addressing.uses_other.get() != Some(&false));
    let Some((addressing, moved)) =
        addressing.and_then(|addressing| Some((addressing, addressing.moved(&request)?)))
    else {
        return layer.send_signed(request).await;
    };
    let uses_other = match addressing.uses_other.get() {
        Some(known) => *known,
        // The wrong URL would take an upload, under another key.
        None if addressing.is_ambiguous => addressing.detect(layer, &request).await?,
        None => {
            let response = layer.send_signed(request.clone()).await?;
            if response.status().is_success() {
                addressing.uses_other.get_or_init(|| false);
            }
            if !matches!(response.status().as_u16(), 400 | 403) || !addressing.detect(layer, &request).await?
            {
                return Ok(response);
            }
            true
        }
    };
    layer.send_signed(if uses_other { moved } else { request }).await
}

#[test]
fn known_providers_get_the_bucket_in_the_host_name_once() {
    for service in [
        "s3.oss-eu-central-1.aliyuncs.com",
        "cos.eu-frankfurt.myqcloud.com",
        "obs.af-south-1.myhuaweicloud.com",
    ] {
        for endpoint in [format!("https://{service}"), format!("https://b.{service}")] {
            let addressing = Addressing::new(&endpoint, "b", "").unwrap();
            assert_eq!(addressing.uses_other.get(), Some(&true));
            for (rest, path) in [("/b/k", "/b/k"), ("?list-type=2", "/?list-type=2")] {
                let request =
                    http::Request::get(format!("{endpoint}/b{rest}")).body(Vec::new().into()).unwrap();
                assert_eq!(
                    addressing.moved(&request).unwrap().uri().to_string(),
                    format!("https://b.{service}{path}")
                );
            }
        }
    }
}
