//! The HTTP client. That of `object_store` hides how far an upload has got.

use super::certificates;
use crate::shared::Shared;
use farshore_core::limits::BUCKET_CONNECT_MS;
use object_store::client::{HttpError, HttpErrorKind};
use object_store::{ClientConfigKey as Key, ClientOptions};
use reqwest::{Certificate, Client, NoProxy, Proxy};
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

/// Buckets with the same settings share a client, and so the connections to each server. `roots` is PEM.
pub(super) fn client(options: &ClientOptions, roots: &[u8]) -> reqwest::Result<Arc<Client>> {
    static CLIENTS: Shared<Client> = Shared::new();
    CLIENTS.get_or_create(format!("{options:?} {}", String::from_utf8_lossy(roots)), || {
        // A machine without CA certificates can still reach a server that needs none of them.
        build(options, roots)
            .or_else(|_| build(&options.clone().with_config(Key::NoSystemCertificates, "true"), roots))
    })
}

fn build(options: &ClientOptions, roots: &[u8]) -> reqwest::Result<Client> {
    let get = |key: Key| options.get_config_value(&key);
    let is_on = |key: Key| {
        get(key).is_some_and(|value| ["1", "true", "on", "yes", "y"].contains(&&*value.to_lowercase()))
    };
    let time = |key: Key| Duration::try_from(get(key)?.parse::<jiff::SignedDuration>().ok()?).ok();
    let mut pem = roots.to_vec();
    let agent = get(Key::UserAgent).unwrap_or(concat!("farshore/", env!("CARGO_PKG_VERSION")).into());
    let mut to = Client::builder()
        .user_agent(agent.as_bytes())
        .connect_timeout(time(Key::ConnectTimeout).unwrap_or(Duration::from_millis(BUCKET_CONNECT_MS)))
        .pool_max_idle_per_host(
            get(Key::PoolMaxIdlePerHost).and_then(|max| max.parse().ok()).unwrap_or(usize::MAX),
        )
        .danger_accept_invalid_certs(is_on(Key::AllowInvalidCertificates))
        .https_only(!is_on(Key::AllowHttp))
        .no_gzip()
        .no_brotli()
        .no_zstd()
        .no_deflate();
    to = time(Key::PoolIdleTimeout).into_iter().fold(to, |to, time| to.pool_idle_timeout(time));
    to = match (is_on(Key::Http2Only), is_on(Key::Http1Only)) {
        (true, _) => to.http2_prior_knowledge(),
        (_, true) => to.http1_only(),
        _ => to,
    };
    if let Some(url) = get(Key::ProxyUrl) {
        to = to.proxy(
            Proxy::all(url)?.no_proxy(get(Key::ProxyExcludes).and_then(|hosts| NoProxy::from_string(&hosts))),
        );
        pem.extend(format!("\n{}", get(Key::ProxyCaCertificate).unwrap_or_default()).bytes());
    }
    let roots = Certificate::from_pem_bundle(&pem)?;
    let uses_system = !is_on(Key::NoSystemCertificates);
    match certificates::config(&pem, uses_system) {
        Ok(Some(mut tls)) if !is_on(Key::AllowInvalidCertificates) => {
            let protocols: &[&str] = match (is_on(Key::Http2Only), is_on(Key::Http1Only)) {
                (true, _) => &["h2"],
                (_, true) => &["http/1.1"],
                _ => &["h2", "http/1.1"],
            };
            tls.alpn_protocols = protocols.iter().map(|name| name.as_bytes().into()).collect();
            to.tls_backend_preconfigured(tls)
        }
        _ if uses_system => to.tls_certs_merge(roots),
        _ => to.tls_certs_only(roots),
    }
    .build()
}

/// The kind decides whether `object_store` repeats the request.
pub(super) fn classify(error: reqwest::Error) -> HttpError {
    let is_stale = std::iter::successors(error.source(), |cause| (*cause).source())
        .filter_map(|cause| cause.downcast_ref::<hyper::Error>())
        .any(|cause| cause.is_closed() || cause.is_incomplete_message() || cause.is_body_write_aborted());
    let kind = match (error.is_connect(), is_stale) {
        (true, _) => HttpErrorKind::Connect,
        (_, true) => HttpErrorKind::Request,
        _ => HttpErrorKind::Interrupted,
    };
    HttpError::new(kind, error.without_url())
}
