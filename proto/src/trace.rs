//! Propagates traces in the headers of calls. Without a collector there is no propagator, and so no header and
//! no span.

use opentelemetry::global::get_text_map_propagator;
use opentelemetry::trace::TraceContextExt as _;
use opentelemetry_http::{HeaderExtractor, HeaderInjector};
use tonic::service::Interceptor;
use tonic::{Request, Status};
use tracing::Span;
use tracing_opentelemetry::OpenTelemetrySpanExt as _;

/// An interceptor that adds the current trace context to each call.
#[derive(Clone, Copy, Debug, Default)]
pub struct Traced;

impl Interceptor for Traced {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        let mut headers = HeaderInjector(request.metadata_mut().as_mut());
        get_text_map_propagator(|propagator| {
            propagator.inject_context(&Span::current().context(), &mut headers)
        });
        Ok(request)
    }
}

/// A child span of the current trace, or a disabled span if there is no trace.
pub fn step(name: &'static str) -> Span {
    if Span::current().context().span().span_context().is_valid() {
        tracing::info_span!("step", otel.name = name)
    } else {
        Span::none()
    }
}

/// A server span for a call that carries a trace context. Other calls, such as the constant
/// heartbeats, get a disabled span.
pub(crate) fn of_call<B>(request: &http::Request<B>) -> Span {
    let headers = HeaderExtractor(request.headers());
    let parent = get_text_map_propagator(|propagator| propagator.extract(&headers));
    if !parent.span().span_context().is_remote() {
        return Span::none();
    }
    let route = request.uri().path().trim_start_matches("/farshore.v1.");
    let span = tracing::info_span!("call", otel.name = route, otel.kind = "server");
    // This fails if no collector is configured.
    let _ = span.set_parent(parent);
    span
}
