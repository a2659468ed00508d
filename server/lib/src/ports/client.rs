//! The client and metrics ports on real sockets.

use std::io;
use std::sync::Arc;

use evenkeel_proto::url::Url;
use futures_core::future::BoxFuture;
use hyper::{Request, Response};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::http::{Surface, plain};
use super::routes::client_router;
use super::spans::Tracing;
use super::web::Web;
use crate::config::Config;
use crate::env::Env;
use crate::env::real::clock::RealClock;
use crate::env::real::files::ConnectionClass;
use crate::member::budget::Budget;
use crate::service::Services;
use crate::service::inspect::Inspect;
use crate::transport::connection::{HttpHandler, ListenerConfig};
use crate::transport::listen;
use crate::transport::listen::Traffic;
use crate::transport::socket::Port;
use crate::transport::tls::Tls;

pub use crate::transport::socket::BindError;

/// The metrics ports have their own memory budget, so that probes get a response however busy the client ports are.
const METRICS_BUDGET_BYTES: usize = 16 << 20;

/// The ports that have been bound but are not served yet.
pub struct Listeners {
    clients: Vec<Port>,
    http: Vec<Port>,
    metrics: Vec<Port>,
    tls: Option<Tls>,
    stop: watch::Sender<bool>,
    serving: JoinSet<()>,
}

/// Binds all client and metrics ports. If one fails, none stays bound.
pub async fn bind(config: &Config, _: &Env) -> Result<Listeners, BindError> {
    bind_now(config)
}

/// Like [`bind`], for a caller that has no environment yet. It must run inside the runtime that will serve the ports.
pub fn bind_now(config: &Config) -> Result<Listeners, BindError> {
    let urls =
        [&config.listen_client_urls[..], &config.listen_client_http_urls, &config.advertise_client_urls].concat();
    let mut listened =
        config.listen_client_urls.iter().chain(&config.listen_client_http_urls).chain(&config.listen_metrics_urls);
    let tls = match config.client_tls.as_ref().map(|tls| Tls::open(tls, &urls)).transpose() {
        // etcd never reads the files in this case, so configurations name some that do not exist.
        Err(error) if !listened.any(|url| Url::of(url).is_tls) => {
            tracing::warn!(error, "ignoring the client TLS settings, because no client URL uses TLS");
            None
        }
        opened => opened.map_err(BindError::Tls)?,
    };
    let take = |urls, flag| Port::bind_all(urls, flag, tls.as_ref(), config.socket_reuse_port);
    Ok(Listeners {
        clients: take(&config.listen_client_urls, "listen-client-urls")?,
        http: take(&config.listen_client_http_urls, "listen-client-http-urls")?,
        metrics: take(&config.listen_metrics_urls, "listen-metrics-urls")?,
        tls,
        stop: watch::Sender::new(false),
        serving: JoinSet::new(),
    })
}

impl Listeners {
    /// Starts serving health checks and metrics on the metrics ports, before the member is ready for clients.
    pub fn serve_metrics(&mut self, inspect: Arc<dyn Inspect>) {
        inspect.metrics().show_process();
        self.tls.iter().for_each(|tls| tls.register_metrics(inspect.metrics(), "client"));
        let mut listener_config = ListenerConfig::new(Arc::new(RealClock::new()), Some(Arc::new(Probes(inspect))));
        listener_config.budget = Budget::new(METRICS_BUDGET_BYTES, None);
        let listener_config = Arc::new(listener_config);
        for port in std::mem::take(&mut self.metrics) {
            self.serving.spawn(listen::serve(
                port,
                listener_config.clone(),
                ConnectionClass::Operators,
                None,
                self.stop.subscribe(),
            ));
        }
    }

    /// Serves clients until the member starts draining. Resolves when all connections have closed.
    pub async fn serve(mut self, services: Services, inspect: Arc<dyn Inspect>) -> io::Result<()> {
        let metrics = inspect.metrics();
        let traffic =
            Traffic { sent: metrics.client_sent_bytes.clone(), received: metrics.client_received_bytes.clone() };
        evenkeel_http2::Error::NAMES.iter().for_each(|name| _ = metrics.connections_closed.with_label_values(&[name]));
        let context = services.context();
        let tracing = context.config.tracing.as_ref().map(Tracing::start).transpose().map_err(io::Error::other)?;
        let router = || tracing.iter().fold(client_router(services.clone()), |router, tracing| tracing.around(router));
        let web: Arc<dyn HttpHandler> = Arc::new(Web::new(context, inspect.clone(), router()));
        let [mut calls, mut pages] = [(); 2].map(|()| ListenerConfig::for_clients(context, router()));
        calls.pages = self.http.is_empty().then(|| web.clone());
        (pages.router, pages.pages) = (None, Some(web));
        for (ports, listener_config, traffic) in
            [(self.clients, Arc::new(calls), Some(traffic)), (self.http, Arc::new(pages), None)]
        {
            for port in ports {
                self.serving.spawn(listen::serve(
                    port,
                    listener_config.clone(),
                    ConnectionClass::Clients,
                    traffic.clone(),
                    self.stop.subscribe(),
                ));
            }
        }
        inspect.draining().await;
        self.stop.send_replace(true);
        while self.serving.join_next().await.is_some() {}
        if let Some(tracing) = tracing {
            tracing.finish().await;
        }
        Ok(())
    }
}

/// The health and metrics endpoints of the metrics port.
struct Probes(Arc<dyn Inspect>);

impl HttpHandler for Probes {
    fn page(&self, request: Request<()>) -> BoxFuture<'static, Response<String>> {
        let inspect = Arc::clone(&self.0);
        Box::pin(async move { plain(request, Some(&*inspect), Surface::Metrics).await })
    }
}
