//! The client port in simulation: the network's byte streams, served as sockets are. No TLS, no plain HTTP.

use std::io;
use std::sync::Arc;

use futures_util::{StreamExt, stream};
use tokio::sync::{mpsc, watch};

use super::connection::{self, Site};
use crate::config::Config;
use crate::env::{Accepted, Env};
use crate::service::inspect::Inspect;
use crate::service::{Origin, Services};

/// Why a port could not be taken.
#[derive(Debug)]
pub struct BindError(String);

impl std::fmt::Display for BindError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "cannot listen at {}: in simulation the network has to give the ports", self.0)
    }
}

impl std::error::Error for BindError {}

/// Ports that are taken.
pub struct Listeners {
    clients: Vec<mpsc::Receiver<Accepted>>,
}

/// Takes the ports.
pub async fn bind(config: &Config, env: &Env) -> Result<Listeners, BindError> {
    let listen = |url: &String| env.network.listen(url).ok_or_else(|| BindError(url.clone()));
    Ok(Listeners { clients: config.listen_client_urls.iter().map(listen).collect::<Result<_, _>>()? })
}

impl Listeners {
    /// There are no metrics ports in simulation.
    pub fn serve_metrics(&mut self, _: Arc<dyn Inspect>) {}

    /// Serves clients until the member drains, and their connections have ended.
    pub async fn serve(self, services: Services, inspect: Arc<dyn Inspect>) -> io::Result<()> {
        let site = Arc::new(Site::for_clients(services));
        let stop = watch::Sender::new(false);
        let ports = self.clients.into_iter().map(|mut port| stream::poll_fn(move |cx| port.poll_recv(cx)));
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
