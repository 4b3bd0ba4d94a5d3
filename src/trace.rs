//! Sets up logging to standard error, and the export of spans if the environment names an
//! OpenTelemetry collector.

use crate::exit::Exit;
use opentelemetry::trace::TracerProvider as _;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::SdkTracerProvider;
use std::io::IsTerminal as _;
use tracing_subscriber::filter::{FilterExt, LevelFilter, Targets, filter_fn};
use tracing_subscriber::prelude::*;
use tracing_subscriber::{EnvFilter, fmt};

/// OpenTelemetry's standard variables for the collector's address. Either one enables the export.
const COLLECTORS: [&str; 2] = ["OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "OTEL_EXPORTER_OTLP_ENDPOINT"];

/// Flushes the remaining spans when it is dropped.
pub struct TraceGuard(Option<SdkTracerProvider>);

impl Drop for TraceGuard {
    fn drop(&mut self) {
        if let Some(provider) = self.0.take()
            && let Err(error) = provider.shutdown()
        {
            eprintln!("farshore: cannot send the remaining spans: {error}");
        }
    }
}

/// Starts logging and span export. A command logs only with `--verbose`; a service (a node or an
/// agent) always does.
pub fn start(verbose: u8, is_service: bool) -> Result<TraceGuard, Exit> {
    let default = match (is_service, verbose) {
        (_, 2..) => "debug,h2=info,hyper=info,rustls=info",
        (true, _) | (_, 1) => "info,openraft=error",
        _ => "off",
    };
    let filter = EnvFilter::try_from_env("FARSHORE_LOG").unwrap_or_else(|_| EnvFilter::new(default));
    let shows_all = verbose > 1 || std::env::var_os("FARSHORE_LOG").is_some();
    let filter = filter.and(filter_fn(move |event| shows_all || !is_failed_replication_call(event)));
    let lines = fmt::layer().with_writer(std::io::stderr);
    let lines = match std::env::var("FARSHORE_LOG_FORMAT").as_deref() {
        Err(_) | Ok("" | "text") => lines.with_ansi(std::io::stderr().is_terminal()).boxed(),
        Ok("json") => lines.json().flatten_event(true).boxed(),
        Ok(other) => {
            return Err(Exit::failure(format!("FARSHORE_LOG_FORMAT is {other:?}; it can be text or json")));
        }
    };
    let collected =
        COLLECTORS.iter().any(|name| std::env::var_os(name).is_some_and(|value| !value.is_empty()));
    let provider = collected.then(|| provider(is_service)).transpose()?;
    let spans = provider.as_ref().map(|provider| {
        let layer = tracing_opentelemetry::layer().with_tracer(provider.tracer("farshore"));
        layer.with_filter(Targets::new().with_target("farshore", LevelFilter::INFO))
    });
    tracing_subscriber::registry().with(lines.with_filter(filter)).with(spans).init();
    Ok(TraceGuard(provider))
}

/// We log an unreachable node once. openraft logs every failed call, several times a second. Its
/// other errors there have no field of this name.
fn is_failed_replication_call(event: &tracing::Metadata<'_>) -> bool {
    event.target() == "openraft::replication" && event.fields().field("err").is_some()
}

/// Must be called before the Tokio runtime starts, because the exporter's HTTP client has its own.
fn provider(is_service: bool) -> Result<SdkTracerProvider, Exit> {
    farshore_proto::tls::share_cryptography();
    let exporter = opentelemetry_otlp::SpanExporter::builder().with_http().build();
    let exporter = exporter.map_err(|e| Exit::failure(format!("cannot send spans to the collector: {e}")))?;
    let mut resource = Resource::builder();
    if std::env::var_os("OTEL_SERVICE_NAME").is_none() {
        resource = resource.with_service_name(if is_service { "farshore-node" } else { "farshore" });
    }
    Ok(SdkTracerProvider::builder().with_batch_exporter(exporter).with_resource(resource.build()).build())
}
