//! An S3 server on loopback that behaves like Backblaze B2: it keeps every version, and answers a
//! conditional PUT with 501. It checks no signatures, and notes whose key each request names.

mod clock;
pub mod locks;

pub use clock::Clock;

use axum::body::{Bytes, HttpBody};
use axum::extract::State;
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use farshore_bucket::versioned::PROBE_PREFIX;
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};

pub const BUCKET: &str = "/shards";

/// What the server holds, and how it behaves.
#[derive(Default)]
pub struct Contents {
    /// By key: the ids and bytes of its versions, the newest last. A delete marker has no bytes.
    pub objects: BTreeMap<String, Vec<(u64, Option<Bytes>)>>,
    /// Access key id and region of the requests so far.
    pub signers: BTreeSet<(String, String)>,
    pub requests: u64,
    /// If set, every request fails with this status.
    pub fails_with: Option<StatusCode>,
    /// The bytes of objects that were downloaded.
    pub bytes_sent: u64,
    /// The storage class of each key that was given one.
    pub classes: BTreeMap<String, String>,
    pub refuses_writes: bool,
    /// The parts of unfinished uploads, which must arrive in order.
    parts: BTreeMap<String, Vec<u8>>,
    pub refuses_to_delete_versions: bool,
    pub locks: locks::Locks,
}

pub struct S3 {
    pub url: String,
    contents: Arc<Mutex<Contents>>,
    _runtime: tokio::runtime::Runtime,
}

impl S3 {
    pub fn start() -> Self {
        S3::start_on(Clock::default())
    }

    /// Like [`S3::start`], with a clock that other servers may share.
    pub fn start_on(clock: Clock) -> Self {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let locks = locks::Locks { clock, ..Default::default() };
        let contents = Arc::new(Mutex::new(Contents { locks, ..Default::default() }));
        let routes = axum::Router::new()
            .fallback(answer)
            .layer(axum::extract::DefaultBodyLimit::disable())
            .with_state(Arc::clone(&contents));
        runtime.spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let service = TowerToHyperService::new(routes.clone());
                tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
            }
        });
        S3 { url, contents, _runtime: runtime }
    }

    pub fn contents(&self) -> MutexGuard<'_, Contents> {
        self.contents.lock().unwrap()
    }

    /// The section of a node's configuration that names this server.
    pub fn store_section(&self) -> String {
        format!("\n[store]\nurl = \"s3:/{BUCKET}/n\"\nendpoint = \"{}\"\nallow_http = true\n", self.url)
    }
}

async fn answer(
    State(contents): State<Arc<Mutex<Contents>>>,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    let mut contents = contents.lock().unwrap();
    // Versions are told apart by their times.
    contents.locks.clock.advance(jiff::SignedDuration::from_millis((method != Method::GET).into()));
    let date =
        jiff::fmt::rfc2822::DateTimePrinter::new().timestamp_to_rfc9110_string(&contents.locks.clock.now());
    ([("date", date.unwrap())], respond(&mut contents, method, &uri, &headers, body)).into_response()
}

fn respond(contents: &mut Contents, method: Method, uri: &Uri, headers: &HeaderMap, body: Bytes) -> Response {
    contents.requests += 1;
    let header = |name: &str| headers.get(name).map(|value| value.to_str().unwrap());
    if let Some((_, scope)) = header("authorization").and_then(|value| value.split_once("Credential=")) {
        let scope: Vec<&str> = scope.split('/').collect();
        contents.signers.insert((scope[0].into(), scope[2].into()));
        if scope[0] == "unknown" {
            return StatusCode::FORBIDDEN.into_response();
        }
    }

    if let Some(status) = contents.fails_with {
        return status.into_response();
    }
    let query = |name: &str| uri.query()?.split('&').find_map(|pair| pair.strip_prefix(&format!("{name}=")));
    let Some(key) = uri.path().strip_prefix(&format!("{BUCKET}/")) else {
        let [prefix, key, id] = ["prefix", "key-marker", "version-id-marker"]
            .map(|name| query(name).unwrap_or_default().replace("%2F", "/"));
        return match (query("versions"), query("versioning")) {
            (Some(_), _) => contents.list_versions(&prefix, (&key, id.parse().unwrap_or(0))),
            (_, Some(_)) => "<Status>Enabled</Status>".into_response(),
            _ if query("object-lock").is_some() && contents.locks.is_offered => {
                "<ObjectLockEnabled>Enabled</ObjectLockEnabled>".into_response()
            }
            _ => contents.list(&prefix, query("delimiter").is_some()),
        };
    };
    let version = query("versionId").map(|id| id.parse().unwrap_or(0));
    contents.classes.extend(header("x-amz-storage-class").map(|class| (key.into(), class.into())));
    if let (&Method::DELETE, Some(id)) = (&method, version)
        && key.contains(PROBE_PREFIX)
    {
        contents.locks.follow_probe(id);
    }
    match (method, version) {
        (method, Some(id)) if query("retention").is_some() => contents.locks.retention(&method, id, &body),
        (Method::PUT, _) if contents.refuses_writes => {
            let key = &contents.signers.first().unwrap().0;
            (StatusCode::FORBIDDEN, format!("<Code>Unpaid</Code><Message>Pay for {key}</Message>"))
                .into_response()
        }
        (Method::PUT, _) if query("uploadId").is_some() => {
            contents.parts.entry(key.into()).or_default().extend_from_slice(&body);
            [("etag", "e")].into_response()
        }
        (Method::DELETE, _) if query("uploadId").is_some() => StatusCode::NO_CONTENT.into_response(),
        (Method::POST, _) => {
            contents.parts.remove(key).map(|parts| contents.add(key, Some(parts.into()), headers));
            "<Result><UploadId>1</UploadId><ETag>e</ETag></Result>".into_response()
        }
        (Method::PUT, _) if header("if-none-match").is_some() => StatusCode::NOT_IMPLEMENTED.into_response(),
        (Method::PUT, _) => match header("x-amz-copy-source").and_then(|from| from.split_once("?versionId="))
        {
            Some((_, id)) => {
                let (_, bytes) =
                    contents.objects[key].iter().find(|(other, _)| other.to_string() == id).unwrap();
                contents.add(key, bytes.clone(), headers);
                "<CopyObjectResult><ETag>e</ETag></CopyObjectResult>".into_response()
            }
            None => contents.add(key, Some(body), headers),
        },
        (Method::DELETE, None) => contents.add(key, None, headers),
        (Method::DELETE, Some(id)) if contents.refuses_to_delete_versions || contents.locks.holds(id) => {
            StatusCode::FORBIDDEN.into_response()
        }
        (Method::DELETE, Some(version)) => {
            contents.objects.entry(key.into()).or_default().retain(|(id, _)| *id != version);
            StatusCode::NO_CONTENT.into_response()
        }
        (method, _) => {
            let response = contents.get(key, version, header("range"));
            contents.bytes_sent +=
                if method == Method::GET { response.body().size_hint().lower() } else { 0 };
            response
        }
    }
}

impl Contents {
    /// Counts the versions and delete markers of the keys with this suffix.
    pub fn versions(&self, suffix: &str) -> usize {
        self.objects.iter().filter(|(key, _)| key.ends_with(suffix)).map(|(_, all)| all.len()).sum()
    }

    fn add(&mut self, key: &str, bytes: Option<Bytes>, headers: &HeaderMap) -> Response {
        self.locks.add(self.requests, headers);
        self.objects.entry(key.into()).or_default().push((self.requests, bytes));
        [("etag", "\"e\"".to_owned()), ("x-amz-version-id", self.requests.to_string())].into_response()
    }

    fn get(&self, key: &str, version: Option<u64>, range: Option<&str>) -> Response {
        let found = self
            .objects
            .get(key)
            .and_then(|all| all.iter().rfind(|(id, _)| version.is_none_or(|v| v == *id)));
        let Some((id, Some(bytes))) = found else { return StatusCode::NOT_FOUND.into_response() };
        if self.locks.unreadable.contains(id) {
            return StatusCode::BAD_REQUEST.into_response();
        }
        let about = [("etag", "\"e\"".to_owned()), ("x-amz-version-id", id.to_string())];
        let Some((from, to)) = range.and_then(|range| range.strip_prefix("bytes=")?.split_once('-')) else {
            return (about, bytes.clone()).into_response();
        };
        if from.parse::<usize>().unwrap() >= bytes.len() {
            return StatusCode::RANGE_NOT_SATISFIABLE.into_response();
        }
        let from = from.parse::<usize>().unwrap();
        let to = to.parse::<usize>().unwrap().min(bytes.len() - 1);
        let range = [("content-range", format!("bytes {from}-{to}/{}", bytes.len()))];
        (StatusCode::PARTIAL_CONTENT, about, range, bytes.slice(from..=to)).into_response()
    }

    fn list(&self, prefix: &str, is_delimited: bool) -> Response {
        let entry = |(key, all): (&String, &Vec<(u64, Option<Bytes>)>)| {
            let below = key.strip_prefix(prefix)?;
            let size = all.last()?.1.as_ref()?.len();
            Some(match below.split_once('/').filter(|_| is_delimited) {
                Some((dir, _)) => format!("<CommonPrefixes><Prefix>{prefix}{dir}/</Prefix></CommonPrefixes>"),
                None => format!(
                    "<Contents><Key>{key}</Key><Size>{size}</Size><LastModified>2020-01-01T00:00:00Z</LastModified></Contents>"
                ),
            })
        };
        let entries: BTreeSet<String> = self.objects.iter().filter_map(entry).collect();
        format!("<ListBucketResult>{}</ListBucketResult>", entries.into_iter().collect::<String>())
            .into_response()
    }
}
