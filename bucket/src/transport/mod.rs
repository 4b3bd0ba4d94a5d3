//! The HTTP layer below `object_store`, which takes only the exact answers of the three large
//! providers. It signs a request for the bucket's region, classifies failures, and converts what
//! other servers send.

mod downloads;

mod legacy_listing;

mod key_encoding;

mod object_lock;

mod uploads;

pub(crate) mod addressing;

pub(crate) mod renewal;

mod sigv4;

mod timeouts;

mod certificates;
mod connections;

#[cfg(test)]
mod tests;

use crate::failure::{self, Answer, permanent, transient};
use crate::listing::{self, Encoding};
use async_trait::async_trait;
use farshore_core::limits::{
    BUCKET_CONNECT_MS, BUCKET_RETRY_MS, BUCKET_UNREACHABLE_MS, SMALL_TRANSFER_BYTES,
};
use futures_util::StreamExt;
use http::header::{ETAG, RANGE};
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use object_store::aws::AwsCredentialProvider;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use object_store::{ClientConfigKey, ClientOptions};
use percent_encoding::percent_decode_str;
use sigv4::Slashes;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;
use tokio::time::Instant;

pub(crate) use object_lock::{RetainUntil, add_md5};
pub(crate) use sigv4::ESCAPED;
pub(crate) use timeouts::{receive, timed_out};

/// Bytes that are read of an error's body.
const ERROR_BYTES_MAX: usize = 16 << 10;

/// What all HTTP clients of one bucket share.
#[derive(Debug, Default)]
pub(crate) struct Server {
    pub bucket: String,
    /// PEM certificates that are trusted in addition to the system's roots.
    pub roots: Vec<u8>,
    /// Whether a server that has answered before is waited for when it becomes unreachable. Nodes
    /// do not wait, because other nodes can take their shards.
    pub is_patient: bool,
    /// The credentials and the configured region of an S3 bucket, once its client exists.
    pub s3: OnceLock<(AwsCredentialProvider, String)>,
    /// Set for an S3 bucket with an endpoint of its own.
    pub addressing: OnceLock<addressing::Addressing>,
    pub renewal: renewal::Renewal,
    /// The region that the server has named, if it is not the configured one.
    pub region: Mutex<Option<String>>,
    /// The server refuses `ListObjectsV2`.
    pub lists_v1: AtomicBool,
    /// The encodings of keys that its listings have not ruled out, once that has mattered.
    pub encodings: Mutex<Option<Vec<Encoding>>>,
    /// Uploads may get a lock.
    pub needs_checksums: AtomicBool,
    /// The `Date` of an S3 bucket's last response in Unix milliseconds, and when it arrived.
    pub date: Mutex<Option<(u64, Instant)>>,
}

/// Creates the layer.
#[derive(Clone, Debug)]
pub(crate) struct Transport(pub Arc<Server>);

impl HttpConnector for Transport {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let allows_http =
            options.get_config_value(&ClientConfigKey::AllowHttp).is_some_and(|on| on != "false");
        let below = timeouts::connect(options, &self.0.roots)?;
        Ok(HttpClient::new(Layer { server: self.0.clone(), below, allows_http, contact: Mutex::default() }))
    }
}

#[derive(Debug)]
struct Layer {
    server: Arc<Server>,
    below: HttpClient,
    allows_http: bool,
    contact: Mutex<Contact>,
}

#[derive(Debug, Default)]
struct Contact {
    has_answered: bool,
    unreachable: Streak,
    unavailable: Streak,
}

/// The times of the first and the last of consecutive failures.
#[derive(Debug, Default)]
struct Streak(Option<(Instant, Instant)>);

impl Streak {
    /// Adds a failure, and returns whether they have lasted longer than `limit_ms`.
    fn outlasts(&mut self, limit_ms: u64) -> bool {
        let recent = self.0.filter(|(_, last)| last.elapsed() < Duration::from_millis(BUCKET_RETRY_MS));
        let first = recent.map_or_else(Instant::now, |(first, _)| first);
        self.0 = Some((first, Instant::now()));
        first.elapsed() > Duration::from_millis(limit_ms)
    }
}

#[async_trait]
impl HttpService for Layer {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        if request.uri().scheme_str() == Some("http") && !self.allows_http {
            return Err(permanent(
                "its endpoint uses plain HTTP; give it as ?endpoint=http://HOST, or set AWS_ALLOW_HTTP, \
                 AZURE_ALLOW_HTTP or GOOGLE_ALLOW_HTTP to true",
            ));
        }
        if parameter(&request, "list-type").is_some() {
            return self.without_odd_keys(legacy_listing::list(self, request).await?).await;
        }
        if parameter(&request, "comp") == Some("list") {
            return self.without_odd_keys(self.send(request).await?).await;
        }
        if parameter(&request, "versions").is_some() {
            return key_encoding::list(self, request).await;
        }
        if request.method().is_safe() && self.names_object(&request) {
            return downloads::download(self, request).await;
        }
        object_lock::add_headers(&self.server, &mut request).await?;
        let is_whole_put = request.method() == Method::PUT && parameter(&request, "uploadId").is_none();
        let mut response = match request.method() == Method::PUT
            && request.body().content_length() as u64 > SMALL_TRANSFER_BYTES
        {
            true => uploads::send(request, |request| self.send(request)).await?,
            false => self.send(request).await?,
        };
        if is_whole_put {
            // The library demands it, and nothing uses it.
            response.headers_mut().entry(ETAG).or_insert(HeaderValue::from_static("none"));
        }
        Ok(response)
    }
}

impl Layer {
    /// Requests for credentials and listings pass through here too.
    fn names_object(&self, request: &HttpRequest) -> bool {
        let uri = request.uri();
        let bucket = &self.server.bucket;
        let path = percent_decode_str(uri.path()).decode_utf8_lossy();
        let is_in_host = uri.host().is_some_and(|host| host.starts_with(&format!("{bucket}.")));
        let subresources = ["comp", "uploads", "versions", "versioning", "retention", "object-lock"];
        let is_listing = subresources.iter().any(|name| parameter(request, name).is_some());
        !is_listing && (is_in_host || path.contains(&format!("/{bucket}/")))
    }

    /// A node's listing must not fail on a foreign key. A client parses the page itself, and needs them all.
    async fn without_odd_keys(&self, response: HttpResponse) -> Result<HttpResponse, HttpError> {
        if self.server.is_patient {
            return Ok(response);
        }
        let (head, body) = response.into_parts();
        Ok(HttpResponse::from_parts(
            head,
            listing::without_odd_keys(&body.bytes().await.map_err(transient)?).into(),
        ))
    }

    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        self.classify(Box::pin(addressing::send(self, request)).await?)
    }

    /// Sends a request, and once more if the server wants it signed differently.
    async fn send_signed(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let began = Instant::now();
        let region = self.region();
        let mut response = self.exchange(request.clone(), Slashes::Plain).await?;
        if let Some(named) = self.named_region(&request, &response).await
            && region.is_some_and(|region| region != named)
        {
            tracing::debug!(region = named, "the bucket is in another region");
            *self.server.region.lock().expect("lock poisoned") = Some(named);
            response = self.exchange(request.clone(), Slashes::Plain).await?;
        }
        if renewal::may_have_expired(&request, &response) && self.server.renewal.renew(began).await {
            response = self.exchange(request.clone(), Slashes::Plain).await?;
        }
        let has_escaped_slashes = self.server.s3.get().is_some() && request.uri().path().contains("%2F");
        if response.status() == StatusCode::FORBIDDEN && has_escaped_slashes {
            response = self.exchange(request, Slashes::AsSent).await?;
        }
        Ok(response)
    }

    /// Once an outage has outlasted the retries, a node's further requests fail at once.
    fn classify(&self, response: HttpResponse) -> Result<HttpResponse, HttpError> {
        let mut contact = self.contact.lock().expect("lock poisoned");
        let result = failure::classify(response).inspect(|_| contact.unavailable = Streak::default());
        result.map_err(|error| {
            let gives_up = !self.server.is_patient && contact.unavailable.outlasts(BUCKET_RETRY_MS);
            if gives_up { permanent(error) } else { error }
        })
    }

    fn region(&self) -> Option<String> {
        let (_, configured) = self.server.s3.get()?;
        Some(self.server.region.lock().expect("lock poisoned").as_ref().unwrap_or(configured).clone())
    }

    /// The region that a refusal names, in a header or in its body.
    async fn named_region(&self, request: &HttpRequest, response: &HttpResponse) -> Option<String> {
        self.server.s3.get().filter(|_| matches!(response.status().as_u16(), 301..=400))?;
        let named = |response: &HttpResponse| {
            let in_body = || response.extensions().get::<Answer>()?.element("Region");
            let region = header(response.headers(), "x-amz-bucket-region").or_else(in_body)?;
            let is_name = !region.is_empty() && region.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
            is_name.then(|| region.to_owned())
        };
        match named(response) {
            None if request.method() == Method::HEAD => {
                named(&self.exchange(first_byte(request), Slashes::Plain).await.ok()?)
            }
            region => region,
        }
    }

    /// Signs and sends a request. A response that is no success has an [`Answer`] extension.
    async fn exchange(&self, mut request: HttpRequest, slashes: Slashes) -> Result<HttpResponse, HttpError> {
        let renewed = self.server.renewal.apply(&mut request).await?;
        if let Some(((credentials, configured), region)) = self.server.s3.get().zip(self.region()) {
            if region != *configured {
                sigv4::move_to_region(&mut request, &region)?;
            }
            if sigv4::is_signed(&request) {
                let credential =
                    renewed.as_ref().unwrap_or(credentials).get_credential().await.map_err(permanent)?;
                sigv4::sign(&mut request, &credential, &region, slashes)?;
            }
        }
        let is_for_s3 = sigv4::is_signed(&request);
        let began = Instant::now();
        let response = self.below.execute(request).await.map_err(|error| self.unreachable(error, began))?;
        if is_for_s3 {
            self.server.note_date(response.headers());
        }
        self.note_answer();
        Ok(if response.status().is_success() { response } else { with_answer(response).await })
    }

    fn note_answer(&self) {
        let mut contact = self.contact.lock().expect("lock poisoned");
        (contact.has_answered, contact.unreachable) = (true, Streak::default());
    }

    /// Decides whether a transport error is retried. A wrong address or certificate fails soon.
    fn unreachable(&self, error: HttpError, began: Instant) -> HttpError {
        let mut contact = self.contact.lock().expect("lock poisoned");
        let waits = self.server.is_patient && contact.has_answered;
        match error.kind() {
            _ if !waits && contact.unreachable.outlasts(BUCKET_UNREACHABLE_MS) => permanent(error),
            HttpErrorKind::Connect
                if !contact.has_answered && began.elapsed() >= Duration::from_millis(BUCKET_CONNECT_MS) =>
            {
                permanent(error)
            }
            _ => error,
        }
    }
}

async fn with_answer(response: HttpResponse) -> HttpResponse {
    let (mut head, body) = response.into_parts();
    let mut body = body.bytes_stream();
    let mut bytes = Vec::new();
    while bytes.len() < ERROR_BYTES_MAX
        && let Some(Ok(more)) = body.next().await
    {
        bytes.extend_from_slice(&more);
    }
    let body = String::from_utf8_lossy(&bytes).into_owned();
    head.extensions.insert(Answer { status: head.status, body: body.clone() });
    HttpResponse::from_parts(head, body.into())
}

/// A request for the first byte of the same object.
fn first_byte(request: &HttpRequest) -> HttpRequest {
    let mut request = request.clone();
    *request.method_mut() = Method::GET;
    request.headers_mut().insert(RANGE, HeaderValue::from_static("bytes=0-0"));
    request
}

fn header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

/// The names and values of the query, as they are sent.
fn parameters(request: &HttpRequest) -> impl Iterator<Item = (&str, &str)> {
    let pairs = request.uri().query().unwrap_or_default().split('&').filter(|pair| !pair.is_empty());
    pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")))
}

fn parameter<'a>(request: &'a HttpRequest, name: &str) -> Option<&'a str> {
    parameters(request).find(|(other, _)| *other == name).map(|(_, value)| value)
}

/// Drops the parameters that `keeps` rejects, and adds `added`.
fn edit_query(
    request: &mut HttpRequest,
    keeps: impl Fn(&str) -> bool,
    added: Option<String>,
) -> Result<(), HttpError> {
    let kept =
        parameters(request).filter(|(name, _)| keeps(name)).map(|(name, value)| format!("{name}={value}"));
    let query = kept.chain(added).collect::<Vec<_>>().join("&");
    let uri = request.uri().to_string();
    let uri = format!("{}?{query}", uri.split('?').next().unwrap_or_default());
    *request.uri_mut() = uri.trim_end_matches('?').parse().map_err(permanent)?;
    Ok(())
}

/// A request extension: the object may be stored with gzip, and is wanted as it is stored.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AsStored;
