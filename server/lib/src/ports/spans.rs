//! Distributed tracing: one span for each client RPC, with a child span that describes its request, exported
//! with OTLP over gRPC.
//!
//! Tracing wraps the [`Router`] and is installed only if it is enabled, so it costs nothing otherwise. A span continues
//! the trace in the call's `traceparent` header. The SDK's export queue is bounded, and drops spans while the collector
//! is unreachable.
//!
//! The collector's address is a gRPC target: `HOST:PORT`, `:PORT`, `dns:///HOST:PORT`, `passthrough:///HOST:PORT`,
//! `unix:PATH` or `unix-abstract:NAME`. The port defaults to 443. The system resolves the host, even if the target
//! names a DNS server. If the address is unusable, the member logs a warning and serves without tracing.
//!
//! Unlike in etcd, spans have no events, those of the requests in a stream end at once, and `lease_grant` has the ID 0
//! if the member chooses the ID.

mod requests;

use std::time::Duration;

use evenkeel_http2::Headers;
use evenkeel_proto::url::Url;
use futures_util::{StreamExt, TryStreamExt};
use opentelemetry::propagation::{Extractor, TextMapPropagator};
use opentelemetry::trace::{Span as _, SpanKind, Status, TraceContextExt, Tracer as _, TracerProvider};
use opentelemetry::{Context, KeyValue};
use opentelemetry_otlp::{SpanExporter, WithTonicConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::{Sampler, SdkTracer, SdkTracerProvider, Span};
use tonic::Code;

use crate::config::TracingConfig;
use crate::transport::call::{Piece, Route, Weigh, Work};
use crate::transport::connection::{ClientInfo, Router};
use crate::transport::dial;

/// How long a shutdown waits for the collector to accept the remaining spans.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
/// The timeout for connecting to the collector, and for each export.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(10);

/// The exporter of a member's spans.
pub(super) struct Tracing(SdkTracerProvider);

impl Tracing {
    /// Starts the exporter. It connects to the collector when there are spans to send.
    pub(super) fn start(config: &TracingConfig) -> Result<Tracing, String> {
        let address = &config.address;
        let url = if address.contains("://") { address.clone() } else { format!("http://{address}") };
        let is_usable = Url::of(&url).is_complete() && !Url::of(&url).is_tls;
        // As in etcd, an unusable address does not keep the member from serving.
        let Some(channel) = dial::on_demand(&url, EXPORT_TIMEOUT).ok().filter(|_| is_usable) else {
            tracing::warn!(
                address,
                "distributed tracing is off; set --distributed-tracing-address to HOST:PORT of a collector without TLS"
            );
            return Ok(Tracing(SdkTracerProvider::builder().with_sampler(Sampler::AlwaysOff).build()));
        };
        let exporter = SpanExporter::builder().with_tonic().with_channel(channel).build();
        let exporter =
            exporter.map_err(|error| format!("cannot export traces: {error}; check the OTEL_* variables"))?;
        let instance = config.instance_id.clone().map(|id| KeyValue::new("service.instance.id", id));
        let resource = Resource::builder().with_service_name(config.service_name.clone()).with_attributes(instance);
        let share = Sampler::TraceIdRatioBased(f64::from(config.samples_per_million) / 1e6);
        let provider = SdkTracerProvider::builder().with_sampler(Sampler::ParentBased(Box::new(share)));
        tracing::info!(address, service_name = config.service_name, "distributed tracing enabled");
        Ok(Tracing(provider.with_resource(resource.build()).with_batch_exporter(exporter).build()))
    }

    /// Returns a router that records a span for each call of `router`.
    pub(super) fn around(&self, router: Box<dyn Router>) -> Box<dyn Router> {
        Box::new(Traced { router, tracer: self.0.tracer("evenkeel") })
    }

    /// Exports the remaining spans.
    #[allow(clippy::disallowed_methods, reason = "the SDK blocks until its export thread has ended")]
    pub(super) async fn finish(self) {
        _ = tokio::task::spawn_blocking(move || self.0.shutdown_with_timeout(FLUSH_TIMEOUT)).await;
    }
}

struct Traced {
    router: Box<dyn Router>,
    tracer: SdkTracer,
}

impl Router for Traced {
    fn weigher(&self, path: &[u8]) -> Weigh {
        self.router.weigher(path)
    }

    fn route(&self, path: &[u8], headers: &Headers, client_info: &ClientInfo) -> Route {
        let route = self.router.route(path, headers, client_info);
        let name = str::from_utf8(path).unwrap_or_default().trim_start_matches('/');
        let Some((service, method)) = name.split_once('/').filter(|_| !matches!(route, Route::Refused(_))) else {
            return route;
        };
        let parent = TraceContextPropagator::new().extract(&Metadata(headers));
        let builder = self.tracer.span_builder(name.to_owned()).with_kind(SpanKind::Server);
        let mut span = builder.start_with_context(&self.tracer, &parent);
        if !span.is_recording() {
            return route;
        }
        let attributes = [("rpc.system", "grpc"), ("rpc.service", service), ("rpc.method", method)];
        span.set_attributes(attributes.map(|(key, value)| KeyValue::new(key, value.to_owned())));
        let tracer = self.tracer.clone();
        let method = name.rsplit('.').next().unwrap_or_default().to_owned();
        let parent = Context::new().with_remote_span_context(span.span_context().clone());
        let child = move |request: &[u8]| {
            let (name, attributes) = requests::describe(&method, request)?;
            Some(tracer.span_builder(name).with_attributes(attributes).start_with_context(&tracer, &parent))
        };
        let mut span = CallSpan { child: None, span, code: Code::Cancelled };
        match route {
            Route::Unary(begin) => Route::Unary(Box::new(move |request| {
                span.child = child(&request);
                span.covering(begin(request))
            })),
            // A stream can have any number of requests, so their spans end at once.
            Route::Stream(begin) => Route::Stream(Box::new(move |requests| {
                span.covering(begin(Box::pin(requests.inspect_ok(move |request| drop(child(request))))))
            })),
            refused => refused,
        }
    }
}

/// The span of a call, which ends when this is dropped.
struct CallSpan {
    /// The span of its only request.
    child: Option<Span>,
    span: Span,
    code: Code,
}

impl CallSpan {
    fn covering(mut self, mut work: Work) -> Work {
        Box::pin(futures_util::stream::poll_fn(move |cx| {
            loop {
                let piece = std::task::ready!(work.poll_next_unpin(cx));
                match &piece {
                    None | Some(Piece::Last(_)) => self.code = Code::Ok,
                    Some(Piece::Failed(status)) => {
                        self.code = status.code();
                        self.span.set_status(Status::error(status.message().to_owned()));
                    }
                    Some(_) => {}
                }
                match piece {
                    Some(Piece::Then(next)) => work = next,
                    piece => return piece.into(),
                }
            }
        }))
    }
}

impl Drop for CallSpan {
    fn drop(&mut self) {
        drop(self.child.take());
        self.span.set_attribute(KeyValue::new("rpc.grpc.status_code", self.code as i64));
    }
}

struct Metadata<'a>(&'a Headers);

impl Extractor for Metadata<'_> {
    fn get(&self, key: &str) -> Option<&str> {
        str::from_utf8(self.0.get(key)?).ok()
    }

    fn keys(&self) -> Vec<&str> {
        self.0.iter().filter_map(|(name, _)| str::from_utf8(name).ok()).collect()
    }
}
