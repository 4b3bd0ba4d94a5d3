//! Sets up logging, and the export of spans if the environment names an
//! OpenTelemetry collector.

use crate::exit::Exit;
use farshore_core::host::task;
use opentelemetry::trace::TracerProvider as _;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::SdkTracerProvider;
use std::fs::File;
use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::fmt::writer::{BoxMakeWriter, OptionalWriter};
use tracing_subscriber::prelude::*;
use tracing_subscriber::{EnvFilter, Layer, Registry, fmt};

/// OpenTelemetry's standard variables for the collector's address. Either one enables the export.
const COLLECTORS: [&str; 2] = ["OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "OTEL_EXPORTER_OTLP_ENDPOINT"];

/// The size at which a node's log is moved to `log.old`.
const LOG_BYTES_MAX: u64 = 8 << 20;

static NODES_DIR: OnceLock<PathBuf> = OnceLock::new();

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
/// agent) always does. A process that `hosts_nodes` writes their logs too.
pub fn start(verbose: u8, is_service: bool, hosts_nodes: bool) -> Result<TraceGuard, Exit> {
    let stderr = lines(BoxMakeWriter::new(std::io::stderr), std::io::stderr().is_terminal())?;
    let mut logs = vec![stderr.with_filter(filter(verbose, is_service)).boxed()];
    if hosts_nodes {
        logs.push(lines(BoxMakeWriter::new(node_log), false)?.with_filter(filter(0, true)).boxed());
    }
    let collected =
        COLLECTORS.iter().any(|name| std::env::var_os(name).is_some_and(|value| !value.is_empty()));
    let provider = collected.then(|| provider(is_service || hosts_nodes)).transpose()?;
    let spans = provider.as_ref().map(|provider| {
        let layer = tracing_opentelemetry::layer().with_tracer(provider.tracer("farshore"));
        layer.with_filter(Targets::new().with_target("farshore", LevelFilter::INFO))
    });
    tracing_subscriber::registry().with(logs).with(spans).init();
    Ok(TraceGuard(provider))
}

fn lines(writer: BoxMakeWriter, has_colours: bool) -> Result<Box<dyn Layer<Registry> + Send + Sync>, Exit> {
    let lines = fmt::layer().with_writer(writer);
    match std::env::var("FARSHORE_LOG_FORMAT").as_deref() {
        Err(_) | Ok("" | "text") => Ok(lines.with_ansi(has_colours).boxed()),
        Ok("json") => Ok(lines.json().flatten_event(true).boxed()),
        Ok(other) => Err(Exit::failure(format!("FARSHORE_LOG_FORMAT is {other:?}; it can be text or json"))),
    }
}

fn filter(verbose: u8, is_service: bool) -> EnvFilter {
    let default = match (is_service, verbose) {
        (_, 2..) => "debug,h2=info,hyper=info,rustls=info,tower=info",
        (true, _) | (_, 1) => "info,openraft=error",
        _ => "off",
    };
    EnvFilter::try_from_env("FARSHORE_LOG").unwrap_or_else(|_| EnvFilter::new(default))
}

/// Names the directory of the cluster whose nodes run in this process.
pub fn write_logs_in(dir: &Path) {
    NODES_DIR.get_or_init(|| dir.join("nodes"));
}

/// Opens `nodes/NAME/log` for a line from a node's task, and `nodes/log` for any other.
fn node_log() -> OptionalWriter<File> {
    let open = |nodes: &PathBuf| {
        let path = nodes.join(&*task::scope_name().unwrap_or_default()).join("log");
        if path.metadata().is_ok_and(|log| log.len() > LOG_BYTES_MAX) {
            let _ = std::fs::rename(&path, path.with_extension("old"));
        }
        File::options().create(true).append(true).open(path).ok()
    };
    NODES_DIR.get().and_then(open).into()
}

/// Must be called before the Tokio runtime starts, because the exporter's HTTP client has its own.
fn provider(is_service: bool) -> Result<SdkTracerProvider, Exit> {
    farshore_proto::tls::share_cryptography();
    let exporter = opentelemetry_otlp::SpanExporter::builder().with_http().build();
    let exporter = exporter.map_err(|e| Exit::failure(format!("cannot send spans to the collector: {e}")))?;
    opentelemetry::global::set_text_map_propagator(TraceContextPropagator::new());
    let mut resource = Resource::builder();
    if std::env::var_os("OTEL_SERVICE_NAME").is_none() {
        resource = resource.with_service_name(if is_service { "farshore-node" } else { "farshore" });
    }
    Ok(SdkTracerProvider::builder().with_batch_exporter(exporter).with_resource(resource.build()).build())
}
