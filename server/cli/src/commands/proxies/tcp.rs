//! `evenkeel gateway start`: a TCP proxy that gives clients one stable address for a cluster. It copies bytes, so TLS passes
//! through it unchanged.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use clap::Args;
use evenkeel_proto::url::Url;
use evenkeel_server::env::real::files::{self, ConnectionClass};
use evenkeel_server::transport::dial;
use evenkeel_server::transport::socket::{Port, Stream};
use evenkeel_server::transport::tls::Tls;
use tokio::time::{Instant, sleep, timeout};

use super::{CONNECT_TIMEOUT, DEFAULT_ADDRESS, Endpoint, Members, Signals, duration, given, listen_url, until_stopped};

/// The pause after a failed accept. Retrying immediately would spin while the process is out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

#[derive(Args)]
pub struct Flags {
    /// Address to listen on
    #[arg(long, default_value = DEFAULT_ADDRESS)]
    listen_addr: String,
    #[command(flatten)]
    members: Members,
    /// Path to the CA certificates (PEM) used to verify the hosts of SRV records
    #[arg(long, default_value = "")]
    trusted_ca_file: String,
    /// Time for which an endpoint that could not be reached is tried only after all others
    #[arg(long, default_value = "1m", value_parser = duration)]
    retry_delay: Duration,
}

/// Chooses endpoints by priority, and among equal priorities in proportion to their weights.
struct Balancer {
    endpoints: Vec<Endpoint>,
    retry_delay: Duration,
    /// For each endpoint, its credit in the smooth weighted round robin, and when it last failed.
    states: Mutex<Vec<(i64, Option<Instant>)>>,
}

impl Balancer {
    fn new(endpoints: Vec<Endpoint>, retry_delay: Duration) -> Balancer {
        Balancer { states: Mutex::new(vec![(0, None); endpoints.len()]), endpoints, retry_delay }
    }

    /// Returns the indexes of all endpoints in the order in which the next connection tries them.
    fn order(&self) -> Vec<usize> {
        let mut states = self.states.lock().expect("not poisoned");
        let has_failed = |at: usize| states[at].1.is_some_and(|failed| failed.elapsed() < self.retry_delay);
        let ranks = Vec::from_iter(self.endpoints.iter().enumerate().map(|(at, it)| (has_failed(at), it.priority)));
        let mut order = Vec::from_iter(0..ranks.len());
        let mut total = 0;
        for at in order.iter().filter(|at| Some(&ranks[**at]) == ranks.iter().min()) {
            let weight = i64::from(self.endpoints[*at].weight.max(1));
            states[*at].0 += weight;
            total += weight;
        }
        order.sort_by_key(|at| (ranks[*at], -states[*at].0));
        states[order[0]].0 -= total;
        order
    }

    fn record(&self, at: usize, failed: Option<Instant>) {
        self.states.lock().expect("not poisoned")[at].1 = failed;
    }

    async fn forward(&self, mut client: Stream) {
        for at in self.order() {
            let address = &self.endpoints[at].url;
            let connected = timeout(CONNECT_TIMEOUT, dial::connect(address, None)).await;
            let connected = connected.unwrap_or_else(|late| Err(late.into()));
            self.record(at, connected.is_err().then(Instant::now));
            match connected {
                // When one side closes its half, the other direction continues.
                Ok(mut member) => return drop(tokio::io::copy_bidirectional(&mut client, &mut member).await),
                Err(error) => tracing::warn!(address, interval = ?self.retry_delay, %error, "deactivated endpoint"),
            }
        }
    }
}

pub(super) async fn serve(flags: Flags, signals: Signals) -> Result<(), String> {
    // Only discovery uses the file.
    let ca_file = given(&flags.trusted_ca_file).filter(|_| !flags.members.discovery_srv.is_empty());
    let tls = Tls::client_only(None, ca_file, false)?;
    let mut endpoints = flags.members.endpoints("http", &tls).await?;
    let url = listen_url("http", &flags.listen_addr).await?;
    let port = Port::bind_all(&[url], "listen-addr", None, false).map_err(|error| error.to_string())?.remove(0);
    let own = port.address().expect("it is a TCP port");
    for Endpoint { url, .. } in &mut endpoints {
        // The client, not the gateway, starts TLS.
        let Url { is_unix, address, .. } = Url::of(url);
        let mut found = tokio::net::lookup_host(address).await.map(Vec::from_iter).unwrap_or_default().into_iter();
        if found.any(|it| it == own || it.port() == own.port() && own.ip().is_unspecified() && it.ip().is_loopback()) {
            return Err(format!("--endpoints: {url} is the gateway's own address, so connections would loop"));
        }
        *url = format!("{}://{address}", if is_unix { "unix" } else { "http" });
    }
    tracing::info!(endpoints = ?Vec::from_iter(endpoints.iter().map(|it| &it.url)), "ready to proxy client requests");
    let balancer = Arc::new(Balancer::new(endpoints, flags.retry_delay));
    let files = files::of_this_process();
    let accepting = async {
        loop {
            // Each connection needs two file descriptors.
            let permits = (files.permit(ConnectionClass::Clients).await, files.permit(ConnectionClass::Clients).await);
            match port.accept().await {
                Ok((client, _)) => {
                    let balancer = balancer.clone();
                    tokio::spawn(async move {
                        balancer.forward(client).await;
                        drop(permits);
                    });
                }
                Err(error) => {
                    files.warn_open_failed(&error);
                    sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    };
    tokio::select! {
        biased;
        () = until_stopped(signals) => Ok(()),
        never = accepting => never,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn endpoints_are_chosen_by_priority_and_weight_and_a_failed_one_is_tried_last() {
        let endpoints =
            [(1, 3), (1, 1), (2, 9)].map(|(priority, weight)| Endpoint { url: String::new(), priority, weight });
        let balancer = Balancer::new(endpoints.into(), Duration::from_secs(60));
        let shares = || {
            let firsts = Vec::from_iter((0..40).map(|_| balancer.order()[0]));
            [0, 1, 2].map(|at| firsts.iter().filter(|first| **first == at).count())
        };
        assert_eq!(shares(), [30, 10, 0]);
        balancer.record(0, Some(Instant::now()));
        assert_eq!(balancer.order(), [1, 2, 0]);
        sleep(Duration::from_secs(60)).await;
        assert_eq!(shares(), [30, 10, 0]);
    }
}
