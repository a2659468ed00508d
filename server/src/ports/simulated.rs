//! The client port in the simulator. It serves the byte streams of the simulated network in the same way as sockets,
//! without TLS or plain HTTP.
//!
//! Clients that connect before the member is serving are refused, whereas a real socket would let them wait. This keeps
//! startup time out of the scenarios' expectations about latencies and errors.

use std::io;
use std::sync::Arc;

use futures_util::{StreamExt, stream};
use tokio::sync::watch;

use crate::config::Config;
use crate::env::{Accepted, Env, Network};
use crate::service::Services;
use crate::service::inspect::Inspect;
use crate::transport::Origin;
use crate::transport::connection;

/// Binding cannot fail, because no other process uses the ports of a simulated machine.
pub type BindError = std::convert::Infallible;

/// The addresses to serve.
pub struct Listeners {
    clients: Vec<String>,
    network: Arc<dyn Network>,
}

/// Records the addresses. The ports are bound only when serving starts.
pub async fn bind(config: &Config, env: &Env) -> Result<Listeners, BindError> {
    Ok(Listeners { clients: config.listen_client_urls.clone(), network: env.network.clone() })
}

impl Listeners {
    /// There are no metrics ports in simulation.
    pub fn serve_metrics(&mut self, _: Arc<dyn Inspect>) {}

    /// Serves clients until the member starts draining and all connections have closed.
    pub async fn serve(self, services: Services, inspect: Arc<dyn Inspect>) -> io::Result<()> {
        let listener_config = Arc::new(super::routes::client_listener(services));
        let stop = watch::Sender::new(false);
        let ports: Option<Vec<_>> = self.clients.iter().map(|url| self.network.listen(url)).collect();
        let ports = ports.ok_or_else(|| io::Error::other("the simulated network did not provide the client ports"))?;
        let ports = ports.into_iter().map(|mut port| stream::poll_fn(move |cx| port.poll_recv(cx)));
        let serve = |Accepted { io, name }| {
            let (listener_config, stop) = (listener_config.clone(), stop.subscribe());
            tokio::spawn(async move {
                connection::serve(io, Origin { address: None, name }, listener_config, stop.clone()).await
            });
            std::future::ready(())
        };
        stream::select_all(ports).take_until(inspect.draining()).for_each(serve).await;
        stop.send_replace(true);
        stop.closed().await;
        Ok(())
    }
}
