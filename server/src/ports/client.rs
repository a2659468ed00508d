//! The client and metrics ports on real sockets.

use std::io;
use std::sync::Arc;

use evenkeel_proto::etcdserverpb::auth_server::AuthServer;
use evenkeel_proto::etcdserverpb::cluster_server::ClusterServer;
use evenkeel_proto::etcdserverpb::kv_server::KvServer;
use evenkeel_proto::etcdserverpb::lease_server::LeaseServer;
use evenkeel_proto::etcdserverpb::maintenance_server::MaintenanceServer;
use evenkeel_proto::etcdserverpb::watch_server::WatchServer;
use evenkeel_proto::health::health_server::HealthServer;
use futures_core::future::BoxFuture;
use hyper::body::Incoming;
use hyper::header::CONTENT_TYPE;
use hyper::{Request, Response, StatusCode};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tonic::body::Body;
use tonic::codec::CompressionEncoding::Gzip;

use super::browsers::Browsers;
use super::compression::is_gzip;
use super::http::Surface;
use super::listen::{self, Answer, is_grpc, plain, through};
use super::socket::Port;
use super::tls::Tls;
use super::tuning::Tuning;
use crate::config::{Config, REQUEST_OVERHEAD_BYTES};
use crate::env::files::Guests;
use crate::service::inspect::Inspect;
use crate::service::{
    AuthService, ClusterService, HealthService, KvService, LeaseService, MaintenanceService, Services, WatchService,
};

pub use super::socket::BindError;

/// Ports taken, not yet served.
pub struct Listeners {
    clients: Vec<Port>,
    http: Vec<Port>,
    metrics: Vec<Port>,
    browsers: Arc<Browsers>,
    tuning: Tuning,
    request_bytes_max: usize,
    stop: watch::Sender<bool>,
    serving: JoinSet<()>,
}

/// Takes all client and metrics ports, or none.
pub async fn bind(config: &Config) -> Result<Listeners, BindError> {
    let urls =
        [&config.listen_client_urls[..], &config.listen_client_http_urls, &config.advertise_client_urls].concat();
    let tls = config.client_tls.as_ref().map(|tls| Tls::open(tls, &urls)).transpose().map_err(BindError::Tls)?;
    let take = |urls, flag| Port::bind_all(urls, flag, tls.as_ref(), config.socket_reuse_port);
    Ok(Listeners {
        clients: take(&config.listen_client_urls, "listen-client-urls")?,
        http: take(&config.listen_client_http_urls, "listen-client-http-urls")?,
        browsers: Arc::new(Browsers::of(config)),
        metrics: take(&config.listen_metrics_urls, "listen-metrics-urls")?,
        tuning: Tuning::of_clients(config),
        request_bytes_max: config.max_request_bytes + REQUEST_OVERHEAD_BYTES,
        stop: watch::Sender::new(false),
        serving: JoinSet::new(),
    })
}

impl Listeners {
    /// Begins to serve health and metrics on their own ports, before the member is ready for clients.
    pub fn serve_metrics(&mut self, inspect: Arc<dyn Inspect>) {
        inspect.metrics().show_process();
        let answer = Probes(inspect);
        for listener in std::mem::take(&mut self.metrics) {
            self.serving.spawn(listen::serve(
                listener,
                answer.clone(),
                Tuning::new(Guests::Operators),
                self.stop.subscribe(),
            ));
        }
    }

    /// Serves clients until the member drains. Resolves when all connections have ended.
    pub async fn serve(mut self, services: Services, inspect: Arc<dyn Inspect>) -> io::Result<()> {
        let tuning = Tuning {
            sent: Some(inspect.metrics().client_sent_bytes.clone()),
            received: Some(inspect.metrics().client_received_bytes.clone()),
            ..self.tuning
        };
        let web = Web { inspect: Arc::clone(&inspect), browsers: self.browsers };
        let answer = Clients {
            grpc: Grpc::new(services, self.request_bytes_max),
            web: self.http.is_empty().then(|| web.clone()),
        };
        for listener in self.clients {
            self.serving.spawn(listen::serve(listener, answer.clone(), tuning.clone(), self.stop.subscribe()));
        }
        for listener in self.http {
            let uncounted = Tuning { sent: None, received: None, ..tuning.clone() };
            self.serving.spawn(listen::serve(listener, web.clone(), uncounted, self.stop.subscribe()));
        }
        inspect.draining().await;
        self.stop.send_replace(true);
        while self.serving.join_next().await.is_some() {}
        Ok(())
    }
}

/// gRPC by its content type, everything else as plain HTTP.
#[derive(Clone)]
struct Clients {
    grpc: Grpc,
    /// None when that has ports of its own.
    web: Option<Web>,
}

impl Answer for Clients {
    fn answer(&self, request: Request<Incoming>) -> BoxFuture<'static, Response<Body>> {
        match &self.web {
            _ if is_grpc(&request) => self.grpc.call(request),
            Some(web) => web.answer(request),
            None => refuse(
                StatusCode::UNSUPPORTED_MEDIA_TYPE,
                "only gRPC is served here: ask at --listen-client-http-urls\n".into(),
            ),
        }
    }
}

fn refuse(status: StatusCode, why: String) -> BoxFuture<'static, Response<Body>> {
    let response = Response::builder().status(status).header(CONTENT_TYPE, "text/plain; charset=utf-8");
    Box::pin(std::future::ready(response.body(Body::new(why)).expect("a valid header")))
}

/// Plain HTTP for clients.
#[derive(Clone)]
struct Web {
    inspect: Arc<dyn Inspect>,
    browsers: Arc<Browsers>,
}

impl Answer for Web {
    fn answer(&self, request: Request<Incoming>) -> BoxFuture<'static, Response<Body>> {
        let inspect = Arc::clone(&self.inspect);
        match self.browsers.admit(&request) {
            Err(why) => refuse(StatusCode::MISDIRECTED_REQUEST, why),
            Ok(headers) => Box::pin(async move {
                let mut response = plain(request, Some(&*inspect), Surface::Client).await;
                response.headers_mut().extend(headers);
                response
            }),
        }
    }
}

/// Health and metrics.
#[derive(Clone)]
struct Probes(Arc<dyn Inspect>);

impl Answer for Probes {
    fn answer(&self, request: Request<Incoming>) -> BoxFuture<'static, Response<Body>> {
        let inspect = Arc::clone(&self.0);
        Box::pin(async move { plain(request, Some(&*inspect), Surface::Metrics).await })
    }
}

/// The services by the first part of their paths. Any `:authority` will do: Go clients send odd ones.
#[derive(Clone)]
struct Grpc {
    kv: KvServer<KvService>,
    watch: WatchServer<WatchService>,
    lease: LeaseServer<LeaseService>,
    cluster: ClusterServer<ClusterService>,
    maintenance: MaintenanceServer<MaintenanceService>,
    auth: AuthServer<AuthService>,
    health: HealthServer<HealthService>,
}

impl Grpc {
    fn new(services: Services, request_bytes_max: usize) -> Grpc {
        macro_rules! limited {
            ($server:ident, $service:expr) => {
                $server::new($service)
                    .max_decoding_message_size(request_bytes_max)
                    .max_encoding_message_size(usize::MAX)
            };
        }
        Grpc {
            kv: limited!(KvServer, services.kv),
            watch: limited!(WatchServer, services.watch),
            lease: limited!(LeaseServer, services.lease),
            cluster: limited!(ClusterServer, services.cluster),
            maintenance: limited!(MaintenanceServer, services.maintenance),
            auth: limited!(AuthServer, services.auth),
            health: limited!(HealthServer, services.health),
        }
    }

    fn call(&self, mut request: Request<Incoming>) -> BoxFuture<'static, Response<Body>> {
        let is_gzip = match is_gzip(request.headers_mut()) {
            Ok(is_gzip) => is_gzip,
            Err(refused) => return Box::pin(async move { refused.into_http() }),
        };
        macro_rules! to {
            ($server:expr) => {
                match $server.clone() {
                    server if is_gzip => through(server.accept_compressed(Gzip).send_compressed(Gzip), request),
                    server => through(server, request),
                }
            };
        }
        let service = request.uri().path().strip_prefix('/').and_then(|path| path.split_once('/'));
        match service.map(|(service, _)| service) {
            Some("etcdserverpb.KV") => to!(self.kv),
            Some("etcdserverpb.Watch") => to!(self.watch),
            Some("etcdserverpb.Lease") => to!(self.lease),
            Some("etcdserverpb.Maintenance") => to!(self.maintenance),
            Some("etcdserverpb.Cluster") => to!(self.cluster),
            Some("etcdserverpb.Auth") => to!(self.auth),
            Some("grpc.health.v1.Health") => to!(self.health),
            _ => Box::pin(async { tonic::Status::unimplemented("unknown service").into_http() }),
        }
    }
}
