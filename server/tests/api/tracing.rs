//! Tests distributed tracing against an OTLP collector in this process.

use std::collections::BTreeMap;
use std::path::Path;

use opentelemetry_proto::tonic::collector::trace::v1::trace_service_server::{TraceService, TraceServiceServer};
use opentelemetry_proto::tonic::collector::trace::v1::{ExportTraceServiceRequest, ExportTraceServiceResponse};
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, Span};
use tokio::net::UnixListener;
use tokio::sync::mpsc;
use tonic::transport::server::{Server, TcpIncoming};
use tonic::{Request, Response, Status};

use crate::support::rpc::{Rpc, parsed};
use crate::support::{Cluster, TIMEOUT, differential_rounds, reference, server, web};

const SAMPLED: &str = "00-11111111111111111111111111111111-2222222222222222-01";

struct Collector(mpsc::UnboundedSender<ResourceSpans>);

#[tonic::async_trait]
impl TraceService for Collector {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        request.into_inner().resource_spans.into_iter().for_each(|spans| _ = self.0.send(spans));
        Ok(Response::new(ExportTraceServiceResponse::default()))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn spans_continue_the_callers_trace_and_are_flushed_at_shutdown() {
    for (rate, untraced_spans) in [(0, 0), (1_000_000, 1)] {
        let incoming = TcpIncoming::bind(([127, 0, 0, 1], 0).into()).unwrap();
        let (exported, mut received) = mpsc::unbounded_channel();
        let mut cluster = Cluster::new(1);
        cluster.nodes[0].add("--enable-distributed-tracing");
        cluster.nodes[0].add("--distributed-tracing-service-name=store");
        cluster.nodes[0].add(&format!("--distributed-tracing-sampling-rate={rate}"));
        cluster.nodes[0].add(&format!("--distributed-tracing-address={}", incoming.local_addr().unwrap()));
        tokio::spawn(Server::builder().serve_with_incoming(TraceServiceServer::new(Collector(exported)), incoming));
        cluster.start();
        let url = cluster.nodes[0].endpoint.clone();
        Rpc::to(&url).with("traceparent", SAMPLED).ok("KV/Put", "key: 'a'").await;
        assert_eq!(web::post(&url, "kv/range", &[&format!("traceparent: {SAMPLED}")], "{}").0, 400);
        Rpc::to(&url).ok("Lease/LeaseLeases", "").await;
        cluster.nodes[0].terminate();

        let batches = Vec::from_iter(std::iter::from_fn(|| received.try_recv().ok()));
        assert!(format!("{:?}", batches[0].resource).contains("store"));
        let spans = batches.into_iter().flat_map(|it| it.scope_spans).flat_map(|it| it.spans);
        let spans = spans.filter(|span| span.kind() == SpanKind::Server);
        let (continued, new): (Vec<_>, Vec<_>) =
            spans.partition(|span| span.trace_id == [0x11; 16] && span.parent_span_id == [0x22; 8]);
        let outcomes =
            Vec::from_iter(continued.iter().map(|span| (&span.name[..], &span.status.as_ref().unwrap().message[..])));
        assert_eq!(
            outcomes,
            [("etcdserverpb.KV/Put", ""), ("etcdserverpb.KV/Range", "etcdserver: key is not provided")]
        );
        assert_eq!(new.len(), untraced_spans);
    }
}

/// Starts a member that exports to `target`, sends it the calls of `script`, and returns their first `count` child spans.
/// In the target, `PORT` and `PATH` stand for the collector's sockets.
async fn child_spans(program: &Path, target: &str, script: &str, count: usize) -> Vec<Span> {
    let mut cluster = Cluster::new(1);
    let (exported, mut received) = mpsc::unbounded_channel();
    let tcp = TcpIncoming::bind(([127, 0, 0, 1], 0).into()).unwrap();
    let path = cluster.directory().join("collector");
    let port = tcp.local_addr().unwrap().port().to_string();
    let path = path.to_str().unwrap();
    let unix = UnixListener::bind(if target.contains("abstract") { format!("\0{path}") } else { path.into() }).unwrap();
    let unix = futures_util::stream::poll_fn(move |cx| unix.poll_accept(cx).map_ok(|(stream, _)| stream).map(Some));
    let service = TraceServiceServer::new(Collector(exported));
    tokio::spawn(Server::builder().serve_with_incoming(service.clone(), tcp));
    tokio::spawn(Server::builder().serve_with_incoming(service, unix));

    let node = &mut cluster.nodes[0];
    node.program = program.to_owned();
    node.add("--enable-distributed-tracing");
    node.add(&format!("--distributed-tracing-address={}", target.replace("PORT", &port).replace("PATH", path)));
    node.environment("OTEL_BSP_SCHEDULE_DELAY", Path::new("20"));
    // Otherwise etcd would query the system's name server.
    node.environment("GRPC_ENABLE_TXT_SERVICE_CONFIG", Path::new("false"));
    cluster.start();
    let rpc = Rpc::to(&cluster.nodes[0].endpoint).with("traceparent", SAMPLED);
    for (name, request) in script.lines().flat_map(|line| line.trim().split_once(' ')) {
        // etcd ends the span of a watch only when the watch is canceled.
        let requests = [request].into_iter().chain((name == "Watch/Watch").then_some("cancel_request {}"));
        let requests = futures_util::stream::iter(Vec::from_iter(requests.map(|request| parsed(name, request))));
        let mut responses = rpc.stream(name, requests).await.unwrap();
        while !responses.text().await.unwrap().contains("canceled") && name == "Watch/Watch" {}
    }
    let mut spans = Vec::new();
    while spans.len() < count {
        let batch = tokio::time::timeout(TIMEOUT, received.recv()).await;
        let batch = batch.unwrap_or_else(|_| panic!("{program:?} with {target}: {spans:?}")).unwrap();
        let all = batch.scope_spans.into_iter().flat_map(|it| it.spans);
        spans.extend(all.filter(|span| span.kind() == SpanKind::Internal && span.trace_id == [0x11; 16]));
    }
    spans
}

#[tokio::test(flavor = "multi_thread")]
async fn spans_describe_requests_as_etcds_do() {
    let Some(etcd) = reference("etcd") else { return };
    let script = "Lease/LeaseGrant ID: 7 TTL: 600
        Lease/LeaseKeepAlive ID: 7
        KV/Put key: 'a' value: 'secret'
        KV/Range key: 'a' range_end: 'b' limit: 3 revision: 2 keys_only: true
        KV/RangeStream key: 'a' count_only: true
        KV/Txn compare { key: 'c' } success { request_range { key: 'd' } } success { request_put { key: 'e' lease: 7 } }
        Watch/Watch create_request { key: 'a' range_end: 'b' start_revision: 2 prev_kv: true }
        KV/DeleteRange key: 'a' range_end: 'b'
        KV/Compact revision: 2
        Lease/LeaseRevoke ID: 7";
    let described = async |program: &Path| {
        let spans = child_spans(program, "127.0.0.1:PORT", script, script.lines().count()).await;
        BTreeMap::from_iter(spans.into_iter().map(|span| (span.name, span.attributes)))
    };
    assert_eq!(described(&server()).await, described(&etcd).await);

    let long = format!(r"KV/Put key: '\xff{}'", "k".repeat(10_000));
    let text = format!("{:?}", child_spans(&server(), "127.0.0.1:PORT", &long, 1).await);
    assert!(text.contains("kk…") && text.len() < 3_000, "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_collector_is_found_by_any_grpc_target() {
    let schemes = ["", "dns:///", "DNS:", "passthrough:///"].into_iter();
    let tcp = schemes.flat_map(|scheme| ["", "127.0.0.1", "localhost"].map(|host| format!("{scheme}{host}:PORT")));
    let is_long = 1 < differential_rounds();
    let programs = [Some(server()), is_long.then(|| reference("etcd")).flatten()];
    let unix = ["unix:PATH", "unix://PATH", "unix-abstract:PATH"].map(String::from);
    for target in tcp.step_by(if is_long { 1 } else { 5 }).chain(unix) {
        for program in programs.iter().flatten() {
            child_spans(program, &target, "KV/Range key: 'a'", 1).await;
        }
    }
    // A member serves even if it cannot use the address.
    child_spans(&server(), "https://127.0.0.1:PORT", "KV/Range key: 'a'", 0).await;
}
