//! Traces of a cluster, as an OTLP receiver gets them.

use std::collections::BTreeSet;
use std::process::Command;

use axum::Router;
use axum::body::Bytes;
use axum::routing::post;
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_server::{TraceService, TraceServiceServer};
use opentelemetry_proto::tonic::collector::trace::v1::{ExportTraceServiceRequest, ExportTraceServiceResponse};
use opentelemetry_proto::tonic::common::v1::{KeyValue, any_value};
use opentelemetry_proto::tonic::trace::v1::Span;
use prost::Message as _;
use reqwest::Method;
use roadstead_synthetic::registry::{Effect, Fault, Kind};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tonic::transport::server::TcpIncoming;

use super::cluster_fixture::Cluster;
use crate::test_env::{TAG, TestEnv};
use roadstead_testkit::{Roadstead, TIMEOUT, refused};

const TRACE: u128 = 0x4bf9_2f35_77b3_4da6_a3ce_929d_0e0e_4736;
const CLIENT_SPAN: u64 = 0x00f0_67aa_0ba9_02b7;

/// The spans that were received, each with the name of its service.
type Spans = Vec<(String, Span)>;

/// Receives OTLP over HTTP and over gRPC.
#[derive(Clone)]
struct Receiver(watch::Sender<Spans>);

fn attribute(attributes: &[KeyValue], name: &str) -> String {
    let value = attributes.iter().find(|pair| pair.key == name).and_then(|pair| pair.value.clone()?.value);
    match value {
        Some(any_value::Value::StringValue(text)) => text,
        Some(any_value::Value::IntValue(number)) => number.to_string(),
        _ => String::new(),
    }
}

#[tonic::async_trait]
impl TraceService for Receiver {
    async fn export(
        &self,
        request: tonic::Request<ExportTraceServiceRequest>,
    ) -> Result<tonic::Response<ExportTraceServiceResponse>, tonic::Status> {
        self.add(request.into_inner());
        Ok(tonic::Response::new(ExportTraceServiceResponse::default()))
    }
}

impl Receiver {
    /// Returns the receiver, and its URLs for HTTP and gRPC.
    async fn start() -> (Self, String, String) {
        let receiver = Self(watch::Sender::default());
        let http = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let grpc = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let [http_url, grpc_url] = [&http, &grpc].map(|listener| format!("http://{}", listener.local_addr().unwrap()));
        let of_http = receiver.clone();
        let export = async move |body: Bytes| of_http.add(ExportTraceServiceRequest::decode(body).unwrap());
        tokio::spawn(axum::serve(http, Router::new().route("/v1/traces", post(export))).into_future());
        let server = tonic::transport::Server::builder().add_service(TraceServiceServer::new(receiver.clone()));
        tokio::spawn(server.serve_with_incoming(TcpIncoming::from(grpc)));
        (receiver, http_url, grpc_url)
    }

    fn add(&self, request: ExportTraceServiceRequest) {
        for resource in request.resource_spans {
            let service = attribute(&resource.resource.unwrap().attributes, "service.name");
            let spans = resource.scope_spans.into_iter().flat_map(|scope| scope.spans);
            self.0.send_modify(|all| all.extend(spans.map(|span| (service.clone(), span))));
        }
    }

    async fn until(&self, holds: impl Fn(&Spans) -> bool) {
        let mut spans = self.0.subscribe();
        let has_held = tokio::time::timeout(TIMEOUT, spans.wait_for(holds)).await.is_ok();
        assert!(has_held, "{:#?}", names(&self.0.borrow()));
    }
}

fn names(spans: &Spans) -> BTreeSet<String> {
    spans.iter().map(|(service, span)| format!("{service}: {}", span.name)).collect()
}

fn exporting(mut command: Command, url: &str) -> Command {
    command.env("OTEL_EXPORTER_OTLP_ENDPOINT", url).env("OTEL_BSP_SCHEDULE_DELAY", "20");
    command
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cold_pull_through_two_gateways_is_one_trace() {
    let (receiver, http, grpc) = Receiver::start().await;
    let cluster = Cluster::new().await;
    let mut node = exporting(cluster.node_command(1, "127.0.0.1:0"), &grpc);
    node.env("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc");
    let node = cluster.create_with(node);
    let [a, b] = ["a", "b"].map(|name| {
        let mut gateway = exporting(cluster.gateway(name, &[&node]), &http);
        // Only the flag of the client chooses this trace.
        gateway.env("OTEL_SERVICE_NAME", name).env("OTEL_TRACES_SAMPLER", "parentbased_always_off");
        Roadstead::start(gateway)
    });
    let env = &cluster.env;
    let layer = format!("blobs/{}", env.image.layers()[0].digest());
    let parent = format!("00-{TRACE:032x}-{CLIENT_SPAN:016x}-01");
    let get = |gateway| tokio::spawn(env.request(Method::GET, gateway, &layer).header("traceparent", &parent).send());

    // The second gateway follows the download of the first.
    env.upstream.set_faults([Fault::new(Effect::Hold).on(Kind::BlobGet)]);
    let first = get(&a);
    env.upstream.wait_for(|counters| counters.in_flight(Kind::BlobGet) == 1).await;
    let second = get(&b);
    receiver.until(|spans| names(spans).contains("b: roadstead.peer.v1.Peer/Follow")).await;
    env.upstream.release();
    for request in [first, second] {
        request.await.unwrap().unwrap().bytes().await.unwrap();
    }

    let expected = [
        "a: GET /v2/{name}/blobs/{digest}",
        "a: roadstead.meta.v1.Meta/Propose",
        "roadstead-node: roadstead.meta.v1.Meta/Propose",
        "b: GET /v2/{name}/blobs/{digest}",
        "a: roadstead.peer.v1.Peer/Follow",
    ];
    let has_parent = |spans: &Spans, span: &Span| {
        span.parent_span_id == CLIENT_SPAN.to_be_bytes()
            || spans.iter().any(|(_, other)| other.span_id == span.parent_span_id)
    };
    let is_complete = |spans: &Spans| {
        // On a slow machine, the first gateway hands a download over that is held for so long.
        let has_download = ["GET", "object put"].iter().all(|name| spans.iter().any(|(_, span)| span.name == *name));
        has_download
            && expected.iter().all(|name| names(spans).contains(*name))
            && spans.iter().all(|(_, span)| has_parent(spans, span))
    };
    receiver.until(is_complete).await;

    let spans = receiver.0.borrow().clone();
    assert!(spans.iter().all(|(_, span)| span.trace_id == TRACE.to_be_bytes()));

    let received = env.upstream.counters().last(Kind::BlobGet).unwrap().traceparent.clone().unwrap();
    let is_request_to_upstream = |span: &Span| {
        let id = u64::from_be_bytes(span.span_id[..].try_into().unwrap());
        received == format!("00-{TRACE:032x}-{id:016x}-01")
            && attribute(&span.attributes, "http.response.status_code") == "200"
    };
    receiver.until(|spans| spans.iter().any(|(_, span)| is_request_to_upstream(span))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failure_is_exported_although_nothing_is_sampled() {
    let (receiver, http, _) = Receiver::start().await;
    let env = TestEnv::new().await;
    let mut serve = exporting(env.serve(&["--upstream", &env.upstream_arg()]), &http);
    serve.env("OTEL_TRACES_SAMPLER", "traceidratio").env("OTEL_TRACES_SAMPLER_ARG", "0");
    // Only the end of the process exports.
    serve.env("OTEL_BSP_SCHEDULE_DELAY", "3600000");
    let roadstead = Roadstead::start(serve);
    env.pull(&roadstead, TAG).await;
    env.upstream.set_faults([Fault::status(500, "UNKNOWN")]);
    assert_eq!(env.get(&roadstead, "manifests/other").await.status(), 502);
    let why = env.client.get(format!("{}/api/v1/why?text=demo:other", roadstead.url)).send().await.unwrap();
    let why: serde_json::Value = serde_json::from_slice(&why.bytes().await.unwrap()).unwrap();
    let trace = u128::from_str_radix(why["stories"][0]["trace_id"].as_str().unwrap(), 16).unwrap();
    roadstead.stop();

    let mut spans = receiver.0.borrow().clone();
    let mut requests = spans.iter().filter(|(_, span)| span.parent_span_id.is_empty());
    assert!(
        requests.all(|(_, span)| !attribute(&span.attributes, "roadstead.cause").is_empty()),
        "only those with a story"
    );
    spans.retain(|(_, span)| span.trace_id == trace.to_be_bytes());
    assert!(names(&spans).contains("roadstead-serve: HEAD"), "{:#?}", names(&spans));
    let (_, request) = spans.iter().find(|(_, span)| span.parent_span_id.is_empty()).unwrap();
    assert_eq!(attribute(&request.attributes, "error.type"), "upstream_unavailable");
    let steps: Vec<_> = request.events.iter().map(|event| attribute(&event.attributes, "roadstead.text")).collect();
    let of_story = why["stories"][0]["steps"].as_array().unwrap().iter().map(|step| step["text"].as_str().unwrap());
    assert_eq!(steps, of_story.collect::<Vec<_>>());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_protocol_ends_the_start() {
    let env = TestEnv::new().await;
    let mut serve = exporting(env.serve(&[]), "http://127.0.0.1:1");
    serve.env("OTEL_EXPORTER_OTLP_PROTOCOL", "http/json");
    let (_, said) = refused(serve);
    assert!(said.contains("the protocol `http/json` is not supported"), "{said}");
}
