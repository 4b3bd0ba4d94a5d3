//! An S3 server on loopback for a user's objects: any key, headers, pages, multipart uploads, and
//! faults on request. It has one bucket, `b`, and checks no signatures.

use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::http::{HeaderMap, HeaderName, Method, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};

#[derive(Clone, PartialEq, Debug, Default)]
pub struct Object {
    pub bytes: Bytes,
    pub headers: BTreeMap<String, String>,
}

impl Object {
    pub fn of(bytes: impl Into<Bytes>) -> Self {
        Object { bytes: bytes.into(), headers: BTreeMap::new() }
    }

    fn etag(&self) -> String {
        format!("\"{}\"", &blake3::hash(&self.bytes).to_hex()[..32])
    }
}

#[derive(Default)]
pub struct Bucket {
    pub objects: BTreeMap<String, Object>,
    /// Unfinished uploads by key: their headers and parts.
    pub uploads: BTreeMap<String, (Object, BTreeMap<u32, Bytes>)>,
    /// The method and key of each request.
    pub requests: Vec<(Method, String)>,
    /// Throttles, cuts bodies short and returns empty pages, in turn.
    pub is_flaky: bool,
    /// Requests for objects get a 503 until then.
    /// Requests for objects get a 503.
    pub is_throttled: bool,
    /// Keys whose reads, or whose parts, are refused with this error code.
    pub refused: BTreeMap<String, &'static str>,
    /// Keys that change after each read.
    pub changing: BTreeSet<String>,
}

pub struct Objects {
    pub url: String,
    bucket: Arc<Mutex<Bucket>>,
    _runtime: tokio::runtime::Runtime,
}

/// Far fewer than a real server's, so that a few objects span several pages.
pub const PAGE_KEYS: usize = 20;

impl Objects {
    pub fn start() -> Self {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let bucket = Arc::default();
        let routes = axum::Router::new().fallback(answer).layer(axum::extract::DefaultBodyLimit::disable());
        let routes = routes.with_state(Arc::clone(&bucket));
        runtime.spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let service = TowerToHyperService::new(routes.clone());
                tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
            }
        });
        Objects { url, bucket, _runtime: runtime }
    }

    pub fn bucket(&self) -> MutexGuard<'_, Bucket> {
        self.bucket.lock().unwrap()
    }

    /// The variables that lead a client here.
    pub fn variables(&self) -> [(&str, &str); 4] {
        [
            ("AWS_ENDPOINT_URL_S3", &self.url),
            ("AWS_ALLOW_HTTP", "true"),
            ("AWS_ACCESS_KEY_ID", "id"),
            ("AWS_SECRET_ACCESS_KEY", "secret"),
        ]
    }

    /// The objects whose keys start with `prefix`, by the rest of their keys.
    pub fn below(&self, prefix: &str) -> BTreeMap<String, Object> {
        let rest =
            |(key, object): (&String, &Object)| Some((key.strip_prefix(prefix)?.to_owned(), object.clone()));
        self.bucket().objects.iter().filter_map(rest).collect()
    }
}

fn decoded(text: &str) -> String {
    percent_decode_str(text).decode_utf8().unwrap().into()
}

fn refusal(status: StatusCode, code: &str) -> Response {
    (status, format!("<Error><Code>{code}</Code></Error>")).into_response()
}

async fn answer(
    State(bucket): State<Arc<Mutex<Bucket>>>,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    let pairs =
        uri.query().unwrap_or_default().split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    let query: BTreeMap<&str, String> =
        pairs.map(|(name, value)| (name, decoded(&value.replace('+', " ")))).collect();
    let key = uri.path().strip_prefix("/b/").map(decoded);
    let (turn, response) = {
        let mut bucket = bucket.lock().unwrap();
        bucket.requests.push((method.clone(), key.clone().unwrap_or_default()));
        let turn = if bucket.is_flaky { bucket.requests.len() % 7 } else { 0 };
        let is_throttled = key.is_some() && bucket.is_throttled;
        let response = match &key {
            _ if turn == 1 || is_throttled => refusal(StatusCode::SERVICE_UNAVAILABLE, "SlowDown"),
            None if query.contains_key("uploads") => bucket.list_uploads(),
            None => bucket.list(&query, turn >= 5),
            Some(key) if method == Method::GET || method == Method::HEAD => bucket.get(key, &headers),
            Some(key) => bucket.change(&method, key, &query, &headers, body),
        };
        (turn, response)
    };
    if turn != 3 || method != Method::GET {
        return response;
    }
    let (mut head, body) = response.into_parts();
    let whole = axum::body::to_bytes(body, usize::MAX).await.unwrap();
    head.headers.insert("content-length", whole.len().into());
    let cut = [Ok(whole.slice(..whole.len() / 2)), Err(std::io::Error::other("reset"))];
    Response::from_parts(head, Body::from_stream(futures_util::stream::iter(cut)))
}

impl Bucket {
    fn list(&self, query: &BTreeMap<&str, String>, is_empty: bool) -> Response {
        let prefix = query.get("prefix").cloned().unwrap_or_default();
        let token =
            query.get("continuation-token").map(|token| token.split_once('-').unwrap().0.parse().unwrap());
        let limit =
            if is_empty { 0 } else { query.get("max-keys").map_or(PAGE_KEYS, |max| max.parse().unwrap()) };
        let mut keys =
            self.objects.iter().filter(|(key, _)| key.starts_with(&prefix)).skip(token.unwrap_or(0));
        let mut xml = String::from("<ListBucketResult><EncodingType>url</EncodingType>");
        for (key, object) in keys.by_ref().take(limit) {
            let key = utf8_percent_encode(key, NON_ALPHANUMERIC);
            let size = object.bytes.len();
            let etag = object.etag();
            xml += &format!("<Contents><Key>{key}</Key><Size>{size}</Size><ETag>{etag}</ETag>");
            xml += &format!("<LastModified>{}</LastModified></Contents>", *STARTED);
        }
        if keys.next().is_some() {
            let next = token.unwrap_or(0) + limit;
            xml += &format!("<NextContinuationToken>{next}-{}</NextContinuationToken>", self.requests.len());
        }
        (xml + "</ListBucketResult>").into_response()
    }

    fn list_uploads(&self) -> Response {
        let upload = |key: &String| format!("<Upload><Key>{key}</Key><UploadId>id</UploadId></Upload>");
        let uploads: String = self.uploads.keys().map(upload).collect();
        format!("<ListMultipartUploadsResult>{uploads}</ListMultipartUploadsResult>").into_response()
    }

    fn get(&mut self, key: &str, request: &HeaderMap) -> Response {
        let Some(object) = self.objects.get(key).cloned() else {
            return refusal(StatusCode::NOT_FOUND, "NoSuchKey");
        };
        if let Some(code) = self.refused.get(key) {
            return refusal(
                if *code == "NoSuchKey" { StatusCode::NOT_FOUND } else { StatusCode::FORBIDDEN },
                code,
            );
        }
        if request.get("if-match").is_some_and(|etag| *etag != object.etag()) {
            return refusal(StatusCode::PRECONDITION_FAILED, "PreconditionFailed");
        }
        if self.changing.contains(key) {
            self.objects.insert(key.into(), Object::of([&object.bytes[1..], b"!"].concat()));
        }
        let mut headers: HeaderMap = object
            .headers
            .iter()
            .map(|(k, v)| (k.parse::<HeaderName>().unwrap(), v.as_bytes().try_into().unwrap()))
            .collect();
        headers.insert("etag", object.etag().parse().unwrap());
        let range = request
            .get("range")
            .and_then(|range| range.to_str().ok()?.strip_prefix("bytes=")?.split_once('-'));
        let Some((from, to)) = range else { return (headers, Body::from(object.bytes)).into_response() };
        let from = from.parse::<usize>().unwrap();
        let len = object.bytes.len();
        if from >= len {
            return refusal(StatusCode::RANGE_NOT_SATISFIABLE, "InvalidRange");
        }
        let to = to.parse::<usize>().unwrap().min(len - 1);
        headers.insert("content-range", format!("bytes {from}-{to}/{len}").parse().unwrap());
        (StatusCode::PARTIAL_CONTENT, headers, Body::from(object.bytes.slice(from..=to))).into_response()
    }

    fn change(
        &mut self,
        method: &Method,
        key: &str,
        query: &BTreeMap<&str, String>,
        request: &HeaderMap,
        bytes: Bytes,
    ) -> Response {
        let is_stored = |name: &str| {
            name.starts_with("x-amz-meta-") || ["content-type", "cache-control", "expires"].contains(&name)
        };
        let headers = request.iter().filter(|(name, _)| is_stored(name.as_str()));
        let object = Object {
            bytes,
            headers: headers
                .map(|(k, v)| (k.to_string(), String::from_utf8_lossy(v.as_bytes()).into()))
                .collect(),
        };
        match (method.as_str(), query.get("partNumber"), query.contains_key("uploadId")) {
            ("PUT", Some(_), _) if self.refused.contains_key(key) => {
                return refusal(StatusCode::FORBIDDEN, self.refused[key]);
            }
            ("PUT", Some(number), _) => {
                drop(self.uploads.get_mut(key).unwrap().1.insert(number.parse().unwrap(), object.bytes))
            }
            ("PUT", ..) => drop(self.objects.insert(key.into(), object)),
            ("POST", _, false) => {
                assert!(self.uploads.insert(key.into(), (object, BTreeMap::new())).is_none())
            }
            ("POST", _, true) => {
                let (object, parts) = self.uploads.remove(key).unwrap();
                self.objects.insert(
                    key.into(),
                    Object { bytes: Vec::from_iter(parts.into_values()).concat().into(), ..object },
                );
            }
            (_, _, true) => drop(self.uploads.remove(key)),
            _ => drop(self.objects.remove(key)),
        }
        ([("etag", "\"e\"")], "<Result><UploadId>id</UploadId><ETag>e</ETag></Result>").into_response()
    }
}

/// Every object's time. It is recent, as in a bucket that was filled just before its backup.
static STARTED: std::sync::LazyLock<jiff::Timestamp> = std::sync::LazyLock::new(jiff::Timestamp::now);
