//! The client port in simulation: the network's byte streams, served as sockets are. No TLS, no plain HTTP.
//!
//! Clients that come before the member serves are refused, where a socket lets them wait: what scenarios claim about latencies
//! and errors does not count the time of a start.

use std::io;
use std::sync::Arc;

use futures_util::{StreamExt, stream};
use tokio::sync::watch;

use super::connection::{self, Site};
use crate::config::Config;
use crate::env::{Accepted, Env, Network};
use crate::service::inspect::Inspect;
use crate::service::{Origin, Services};

/// Nobody else has a port of a simulated machine.
pub type BindError = std::convert::Infallible;

/// Addresses to serve.
pub struct Listeners {
    clients: Vec<String>,
    network: Arc<dyn Network>,
}

/// The ports are taken when they are served.
pub async fn bind(config: &Config, env: &Env) -> Result<Listeners, BindError> {
    Ok(Listeners { clients: config.listen_client_urls.clone(), network: env.network.clone() })
}

impl Listeners {
    /// There are no metrics ports in simulation.
    pub fn serve_metrics(&mut self, _: Arc<dyn Inspect>) {}

    /// Serves clients until the member drains, and their connections have ended.
    pub async fn serve(self, services: Services, inspect: Arc<dyn Inspect>) -> io::Result<()> {
        let site = Arc::new(Site::for_clients(services));
        let stop = watch::Sender::new(false);
        let ports: Option<Vec<_>> = self.clients.iter().map(|url| self.network.listen(url)).collect();
        let ports = ports.ok_or_else(|| io::Error::other("in simulation the network has to give the ports"))?;
        let ports = ports.into_iter().map(|mut port| stream::poll_fn(move |cx| port.poll_recv(cx)));
        let serve = |Accepted { io, name }| {
            let (site, stop) = (site.clone(), stop.subscribe());
            tokio::spawn(
                async move { connection::serve(io, Origin { address: None, name }, site, stop.clone()).await },
            );
            std::future::ready(())
        };
        stream::select_all(ports).take_until(inspect.draining()).for_each(serve).await;
        stop.send_replace(true);
        stop.closed().await;
        Ok(())
    }
}
