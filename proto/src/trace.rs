//! Propagates traces in the `traceparent` header of W3C Trace Context
//! (<https://www.w3.org/TR/trace-context/>). Without a collector there is no header and no span.
//!
//! The SDK's propagator is not used: it also forwards `tracestate` and drops unknown flags, and its
//! adapters would be as long as this parser.

use opentelemetry::Context;
use opentelemetry::trace::{SpanContext, SpanId, TraceContextExt as _, TraceFlags, TraceId, TraceState};
use tonic::service::Interceptor;
use tonic::{Request, Status};
use tracing::Span;
use tracing_opentelemetry::OpenTelemetrySpanExt as _;

/// Name of the header.
const HEADER: &str = "traceparent";

/// An interceptor that adds the current trace context to each call.
#[derive(Clone, Copy, Debug, Default)]
pub struct Traced;

impl Interceptor for Traced {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(text) = current().and_then(|parent| header(&parent).parse().ok()) {
            request.metadata_mut().insert(HEADER, text);
        }
        Ok(request)
    }
}

/// A child span of the current trace, or a disabled span if there is no trace.
pub fn step(name: &'static str) -> Span {
    match current() {
        Some(_) => tracing::info_span!("step", otel.name = name),
        None => Span::none(),
    }
}

/// A server span for a call that carries a trace context. Other calls, such as the constant
/// heartbeats, get a disabled span.
pub(crate) fn of_call<B>(request: &http::Request<B>) -> Span {
    let parent = request.headers().get(HEADER).and_then(|text| read(text.to_str().ok()?));
    let Some(parent) = parent else { return Span::none() };
    let route = request.uri().path().trim_start_matches("/farshore.v1.");
    let span = tracing::info_span!("call", otel.name = route, otel.kind = "server");
    // This fails if no collector is configured.
    let _ = span.set_parent(Context::new().with_remote_span_context(parent));
    span
}

fn current() -> Option<SpanContext> {
    let context = Span::current().context();
    let span = context.span().span_context().clone();
    span.is_valid().then_some(span)
}

/// The value of the `traceparent` header for a span.
pub fn header(of: &SpanContext) -> String {
    format!("00-{}-{}-{:02x}", of.trace_id(), of.span_id(), of.trace_flags())
}

/// Parses a version 00 header, or the same leading fields of a later version.
pub fn read(text: &str) -> Option<SpanContext> {
    let mut parts = text.split('-');
    let version = parts.next()?;
    let trace = parts.next()?;
    let span = parts.next()?;
    let flags = parts.next()?;
    let sized = version.len() == 2 && trace.len() == 32 && span.len() == 16 && flags.len() == 2;
    if !sized || version == "ff" || (version == "00" && parts.next().is_some()) {
        return None;
    }
    let flags = TraceFlags::new(u8::from_str_radix(flags, 16).ok()?);
    let trace = TraceId::from_hex(trace).ok()?;
    let span = SpanId::from_hex(span).ok()?;
    let context = SpanContext::new(trace, span, flags, true, TraceState::NONE);
    context.is_valid().then_some(context)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_come_back_and_rubbish_does_not() {
        let text = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
        assert_eq!(header(&read(text).unwrap()), text);
        assert!(read(&text.replacen("00", "42", 1)).is_some(), "later versions only add");
        for bad in [
            "",
            "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7",
            "00-4bf92f3577b34da6a3ce929d0e0e473-00f067aa0ba902b7-01",
            "00-00000000000000000000000000000000-00f067aa0ba902b7-01",
            "ff-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01",
            "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01-x",
            "00-+bf92f3577b34da6a3ce929d0e0e473é-00f067aa0ba902b7-01",
        ] {
            assert!(read(bad).is_none(), "{bad}");
        }
        assert!(current().is_none() && step("x").is_none());
    }
}
