//! Tests distributed tracing against an OTLP collector in this process.

use opentelemetry_proto::tonic::collector::trace::v1::trace_service_server::{TraceService, TraceServiceServer};
use opentelemetry_proto::tonic::collector::trace::v1::{ExportTraceServiceRequest, ExportTraceServiceResponse};
use opentelemetry_proto::tonic::trace::v1::ResourceSpans;
use tokio::sync::mpsc;
use tonic::transport::server::{Server, TcpIncoming};
use tonic::{Request, Response, Status};

use crate::support::rpc::Rpc;
use crate::support::{Cluster, web};

const SAMPLED: &str = "00-11111111111111111111111111111111-2222222222222222-01";

struct Collector(mpsc::UnboundedSender<ResourceSpans>);

#[tonic::async_trait]
impl TraceService for Collector {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        request.into_inner().resource_spans.into_iter().for_each(|spans| self.0.send(spans).unwrap());
        Ok(Response::new(ExportTraceServiceResponse::default()))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn spans_continue_the_callers_trace_and_are_flushed_at_shutdown() {
    for (rate, untraced_spans) in [(0, 0), (1_000_000, 1)] {
        let (incoming, (exported, mut received)) =
            (TcpIncoming::bind(([127, 0, 0, 1], 0).into()).unwrap(), mpsc::unbounded_channel());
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
