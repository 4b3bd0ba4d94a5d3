//! An HTTP layer below `object_store` that lets it use every legal key and header.
//!
//! Its paths cannot hold `//`, `.`, `..`, control characters or a slash at either end. Such a key
//! travels through it as a placeholder, which this layer replaces before the request is signed again.

use crate::azure_order::AzureOrder;
use crate::failure::{permanent, transient};
use crate::headers::Dialect;
use crate::listing;
use crate::provider::Provider;
use crate::transport::{AsStored, ESCAPED, Transport, add_md5};
use async_trait::async_trait;
use data_encoding::HEXLOWER_PERMISSIVE as HEX;
use http::header::{ACCEPT_ENCODING, AUTHORIZATION};
use http::{HeaderMap, HeaderValue, Method};
use object_store::ClientOptions;
use object_store::azure::{AzureAuthorizer, AzureCredentialProvider};
use object_store::client::{HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpService};
use object_store::path::Path;
use percent_encoding::utf8_percent_encode;
use std::sync::{Arc, OnceLock};

/// Starts a placeholder. The key follows in hexadecimal.
const PLACEHOLDER: &str = "farshorekey0x";

/// The path that stands for a key.
pub(crate) fn path_of(key: &str) -> Path {
    match Path::parse(key) {
        Ok(path) if path.as_ref() == key && !key.contains(PLACEHOLDER) => path,
        _ => format!("{PLACEHOLDER}{}", HEX.encode(key.as_bytes())).into(),
    }
}

/// A request extension that asks this layer for something that `object_store` cannot do.
#[derive(Clone, Debug)]
pub(crate) enum Extra {
    /// Return the listing as a [`listing::Page`] extension.
    ListObjects,
    /// The same, for unfinished uploads.
    ListUploads,
    /// Read the bytes as they are stored, and return the response's [`HeaderMap`] as an extension.
    Read,
    /// Send this PUT as a DELETE. Azure's deletions are otherwise signed inside a batch.
    Delete,
    /// Give the new object these headers.
    Headers(HeaderMap),
}

/// What becomes known after the layer is created.
#[derive(Debug, Default)]
pub(crate) struct Learned {
    /// The credentials that sign a changed request to Azure.
    pub azure: OnceLock<AzureCredentialProvider>,
    /// Who serves an `s3://` bucket, if it is Amazon or Google.
    pub dialect: OnceLock<Dialect>,
}

/// Creates the layer.
#[derive(Clone, Debug)]
pub(crate) struct ExactKeys {
    pub provider: Provider,
    pub learned: Arc<Learned>,
    pub transport: Transport,
}

impl HttpConnector for ExactKeys {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(Layer { keys: self.clone(), below: self.transport.connect(options)? }))
    }
}

#[derive(Debug)]
struct Layer {
    keys: ExactKeys,
    below: HttpClient,
}

#[async_trait]
impl HttpService for Layer {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let extra = request.extensions_mut().remove::<Extra>();
        self.rewrite(&mut request, extra.as_ref()).map_err(permanent)?;
        if self.keys.provider == Provider::S3 && request.method() == Method::PUT {
            add_md5(&mut request).await?;
        }
        self.sign_for_azure(&mut request).await.map_err(permanent)?;
        let is_amazon = request.uri().host().is_some_and(|host| host.ends_with(".amazonaws.com"));
        let mut response = self.below.execute(request).await?;
        if !response.status().is_success() {
            return Ok(response);
        }
        let Some(extra) = extra else { return Ok(response) };
        if is_amazon
            || ["x-goog-generation", "x-guploader-uploadid"]
                .iter()
                .any(|name| response.headers().contains_key(*name))
        {
            self.keys
                .learned
                .dialect
                .get_or_init(|| if is_amazon { Dialect::Amazon } else { Dialect::Google });
        }
        match extra {
            Extra::ListObjects | Extra::ListUploads => return self.parse_listing(response).await,
            Extra::Delete => drop(response.headers_mut().insert("etag", HeaderValue::from_static("gone"))),
            Extra::Read => set_headers_aside(&mut response),
            Extra::Headers(_) => {}
        }
        Ok(response)
    }
}

/// Copies the headers into an extension, and blanks those that the library refuses.
fn set_headers_aside(response: &mut HttpResponse) {
    let headers = response.headers().clone();
    response.extensions_mut().insert(headers);
    let refused = response.headers_mut().values_mut().filter(|value| value.to_str().is_err());
    refused.for_each(|value| *value = HeaderValue::from_static(""));
}

type Failure = Box<dyn std::error::Error + Send + Sync>;

impl Layer {
    fn rewrite(&self, request: &mut HttpRequest, extra: Option<&Extra>) -> Result<(), Failure> {
        let provider = self.keys.provider;
        let mut uri = with_exact_key(&request.uri().to_string(), request.uri().path())?;
        match extra {
            // XML cannot hold control characters.
            Some(Extra::ListObjects) if provider == Provider::S3 => uri += "&encoding-type=url",
            Some(Extra::ListUploads) => uri = uri.replacen("list-type=2", "uploads=", 1),
            // Google would otherwise decompress an object that is stored with gzip.
            Some(Extra::Read) if provider == Provider::Google => {
                request.headers_mut().insert(ACCEPT_ENCODING, HeaderValue::from_static("gzip"));
            }
            Some(Extra::Read) => _ = request.extensions_mut().insert(AsStored),
            Some(Extra::Delete) => {
                *request.method_mut() = Method::DELETE;
                request.headers_mut().remove("x-ms-blob-type");
            }
            Some(Extra::Headers(headers)) => request.headers_mut().extend(headers.clone()),
            _ => {}
        }
        *request.uri_mut() = uri.parse()?;
        Ok(())
    }

    /// Replaces the signature of a shared key. Tokens do not cover the request, and stay.
    async fn sign_for_azure(&self, request: &mut HttpRequest) -> Result<(), Failure> {
        let old = request.headers().get(AUTHORIZATION).and_then(|value| value.to_str().ok());
        let account = old.and_then(|old| Some(old.strip_prefix("SharedKey ")?.split_once(':')?.0.to_owned()));
        let Some((credentials, account)) = self.keys.learned.azure.get().zip(account) else { return Ok(()) };
        let credential = credentials.get_credential().await?;
        request.headers_mut().remove(AUTHORIZATION);
        Ok(AzureAuthorizer::new(&credential, &account).with_crypto(&AzureOrder).try_authorize(request)?)
    }

    /// Moves the listing into an extension, and leaves an empty one for `object_store` to parse.
    async fn parse_listing(&self, response: HttpResponse) -> Result<HttpResponse, HttpError> {
        let (mut head, body) = response.into_parts();
        let xml = body.bytes().await.map_err(transient)?;
        head.extensions.insert(listing::parse(&xml).map_err(transient)?);
        let empty = match self.keys.provider {
            Provider::Azure => "<EnumerationResults><Blobs/></EnumerationResults>",
            Provider::S3 | Provider::Google => "<ListBucketResult/>",
        };
        Ok(HttpResponse::from_parts(head, empty.to_owned().into()))
    }
}

/// Replaces the placeholder at the end of `path`, if there is one.
fn with_exact_key(uri: &str, path: &str) -> Result<String, Failure> {
    let name = path.rsplit('/').next().unwrap_or_default();
    let Some(hex) = name.strip_prefix(PLACEHOLDER) else { return Ok(uri.into()) };
    let key = String::from_utf8(HEX.decode(hex.as_bytes()).map_err(|_| "a placeholder is not valid")?)?;
    let has_dots = key.split('/').any(|part| part == "." || part == "..");
    if key == "." || key == ".." || (has_dots && uri.contains(".windows.net/")) {
        return Err("no URL can name this key, because of its `.` or `..`".into());
    }
    // URL parsers resolve `.` and `..`, unless the slashes around them are escaped.
    let parts: Vec<String> =
        key.split('/').map(|part| utf8_percent_encode(part, ESCAPED).to_string()).collect();
    Ok(uri.replacen(name, &parts.join(if has_dots { "%2F" } else { "/" }), 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn url_of(key: &str) -> Result<String, Failure> {
        let path = format!("/b/{}", path_of(key));
        with_exact_key(&format!("http://h{path}?x=1"), &path)
    }

    #[test]
    fn a_key_reaches_the_url_unchanged() {
        assert_eq!(url_of("a/b").unwrap(), "http://h/b/a/b?x=1");
        assert_eq!(url_of("/a//\n /").unwrap(), "http://h/b//a//%0A%20/?x=1");
        assert_eq!(url_of("a/../b").unwrap(), "http://h/b/a%2F..%2Fb?x=1");
        assert_eq!(url_of("a/farshorekey0x2e").unwrap(), "http://h/b/a/farshorekey0x2e?x=1");
        assert!(url_of("..").is_err());
    }
}
