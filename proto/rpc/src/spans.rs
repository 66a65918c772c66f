//! Spans of gRPC calls, and the trace context in their metadata.

use roadstead_proto::trace::{ExportWhen, Span, SpanKind, TRACEPARENT, Trace, TraceContext};
use tonic::metadata::MetadataMap;
use tonic::{Request, Status};

fn with_rpc_attributes(mut span: Span, method: &'static str) -> Span {
    span.text("rpc.system.name", "grpc");
    span.text("rpc.method", method);
    span
}

/// Begins the span of a call. `method` includes the package and the service.
pub fn client_span(method: &'static str) -> Span {
    with_rpc_attributes(Span::begin(SpanKind::Client, || method.to_owned()), method)
}

/// A request that continues the trace of `context`.
pub fn traced_request<T>(message: T, context: Option<TraceContext>) -> Request<T> {
    let mut request = Request::new(message);
    if let Some(value) = context.and_then(|context| context.to_string().parse().ok()) {
        request.metadata_mut().insert(TRACEPARENT, value);
    }
    request
}

/// The trace that a call continues, if any.
pub fn trace_of(metadata: &MetadataMap) -> Option<Trace> {
    Trace::of_call(metadata.get(TRACEPARENT)?.to_str().ok()?.parse().ok()?)
}

/// Runs the handler `answer` of a gRPC call, and records a span for it if the caller sent a trace context.
pub async fn served<T>(
    trace: Option<Trace>,
    method: &'static str,
    answer: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    let Some(trace) = trace else { return answer.await };
    let result = trace.run(answer).await;

    // This span is exported only if the trace is sampled, even if the call has failed. The failure is not lost: the
    // caller records it in its own span, and exports that span if its request fails.
    let span = with_rpc_attributes(trace.end(ExportWhen::Sampled, || method.to_owned()), method);
    span.end(result.as_ref().err().map(|status| status.code().description()));
    result
}
