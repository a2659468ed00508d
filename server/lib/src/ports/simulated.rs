//! The ports in the simulator. They serve the byte streams of the simulated network in the same way as sockets,
//! but without TLS. The client URLs serve gRPC, and the HTTP URLs serve HTTP/1 and WebSocket.
//!
//! Clients that connect before the member is serving are refused, whereas a real socket would let them wait. This keeps
//! startup time out of the scenarios' expectations about latencies and errors.

use std::io;
use std::sync::Arc;

use bytes::BytesMut;
use futures_core::future::BoxFuture;
use futures_util::{StreamExt, stream};
use tokio::sync::watch;
use tonic::Extensions;

use super::peers::PeerTransport;
use super::routes::{client_listener, client_router};
use super::web::Web;
use crate::config::Config;
use crate::env::{Accepted, Env, Network};
use crate::service::Services;
use crate::service::inspect::Inspect;
use crate::transport::connection::{self, Protocol};
use crate::transport::{Origin, Transport};

/// Binding cannot fail, because no other process uses the ports of a simulated machine.
pub type BindError = std::convert::Infallible;

/// The addresses to serve.
pub struct Listeners {
    clients: Vec<String>,
    http: Vec<String>,
    network: Arc<dyn Network>,
}

/// Records the addresses. The ports are bound only when serving starts.
pub async fn bind(config: &Config, env: &Env) -> Result<Listeners, BindError> {
    Ok(Listeners {
        clients: config.listen_client_urls.clone(),
        http: config.listen_client_http_urls.clone(),
        network: env.network.clone(),
    })
}

impl Listeners {
    /// There are no metrics ports in simulation.
    pub fn serve_metrics(&mut self, _: Arc<dyn Inspect>) {}

    /// Serves clients until the member starts draining and all connections have closed.
    pub async fn serve(self, services: Services, inspect: Arc<dyn Inspect>) -> io::Result<()> {
        let web = Web::new(services.context(), inspect.clone(), client_router(services.clone()));
        let [calls, mut pages] = [services.clone(), services].map(client_listener);
        pages.router = None;
        pages.pages = Some(Arc::new(web));
        let stop = watch::Sender::new(false);
        let mut ports = Vec::new();
        for (urls, protocol, listener) in
            [(self.clients, Protocol::Http2, Arc::new(calls)), (self.http, Protocol::Http1, Arc::new(pages))]
        {
            for url in urls {
                let missing = || io::Error::other("the simulated network did not provide the client ports");
                let mut port = self.network.listen(&url).ok_or_else(missing)?;
                ports.push(
                    stream::poll_fn(move |cx| port.poll_recv(cx)).zip(stream::repeat((protocol, listener.clone()))),
                );
            }
        }
        let serve = |(Accepted { io, name }, (protocol, listener))| {
            let mut known = Extensions::new();
            let stop = stop.subscribe();
            known.insert(Origin { address: None, name });
            known.insert(Transport::Clear);
            tokio::spawn(async move {
                connection::resume(io, protocol, BytesMut::new(), known, listener, stop.clone()).await
            });
            std::future::ready(())
        };
        stream::select_all(ports).take_until(inspect.draining()).for_each(serve).await;
        stop.send_replace(true);
        stop.closed().await;
        Ok(())
    }
}

/// Returns the function that serves a connection of the peer port.
pub fn accept_peer(transport: &PeerTransport) -> Box<dyn Fn(Accepted) -> BoxFuture<'static, ()> + Send> {
    let (listener, stop) = transport.listener();
    Box::new(move |Accepted { io, .. }| {
        Box::pin(connection::resume(
            io,
            Protocol::Http2,
            BytesMut::new(),
            Extensions::new(),
            listener.clone(),
            stop.clone(),
        ))
    })
}
