//! The task of one connection. It dials the endpoint, drives the connection and checks the member's health.
//!
//! The health check is a linearizable read, like that of `etcdctl endpoint health`. It passes only if the network path,
//! the leader, a quorum and the member's state machine all work. Pings and the gRPC health service test only the
//! network path.
//!
//! A call is never moved just because it is slow, since that would double the load on a cluster that is merely busy. It
//! is moved only if its member fails the health check and another member is healthy.

use std::io;
use std::sync::{Arc, Weak};

use evenkeel_proto::etcdserverpb as pb;
use prost::Message;
use tonic::Code;

use super::Balancer;
use crate::address::Address;
use crate::call::Call;
use crate::link::{Attempt, BUSY, Driver, Exchange, Health, Link, Phase, Shape};
use crate::mutant;
use crate::options::ConnectOptions;
use crate::time::Clock;

/// A guard that frees the endpoint for the next dial, however the task ends. It does not keep the client alive.
struct Dial {
    balancer: Weak<Balancer>,
    number: u64,
    trouble: String,
    has_lasted: bool,
}

impl Drop for Dial {
    fn drop(&mut self) {
        if let Some(balancer) = self.balancer.upgrade() {
            balancer.disconnected(self.number, std::mem::take(&mut self.trouble), self.has_lasted);
        }
    }
}

pub(super) fn spawn(balancer: &Arc<Balancer>, number: u64, url: String) {
    let dial = Dial { balancer: Arc::downgrade(balancer), number, trouble: "gone away".into(), has_lasted: false };
    tokio::spawn(run(dial, url, balancer.options.clone(), balancer.clock, balancer.is_pinned));
}

async fn run(mut dial: Dial, url: String, options: Arc<ConnectOptions>, clock: Clock, is_pinned: bool) {
    let greeted = greet(&url, &options, clock, None).await;
    let Ok(mut driver) = greeted.map_err(|error| dial.trouble = error.to_string()) else { return };
    let link = driver.link.clone();
    let lasted_at = clock.after(options.backoff.1);
    if link.health().is_none()
        || !dial.balancer.upgrade().is_some_and(|balancer| balancer.connected(dial.number, &link))
    {
        return;
    }
    let ended = tokio::select! {
        biased;
        ended = driver.until(Phase::Draining) => ended,
        () = monitor_health(&dial.balancer, &link), if !is_pinned => Ok(()),
    };
    link.pooled().iter().for_each(|pooled| pooled.retire());
    dial.has_lasted = lasted_at <= clock.now();
    if ended.map_err(|error| dial.trouble = error.to_string()).is_ok() {
        drop(dial);
        // The remaining calls receive any error directly, so it is ignored here.
        tokio::select! {
            biased;
            _ = driver.until(Phase::Closed) => {}
            () = move_silent_calls(&link), if !is_pinned => {}
        }
    }
}

/// A draining connection accepts no health check, so nothing else would notice that its member has lost power. Calls that can
/// continue elsewhere therefore move after the time in which a missed response and a health check would have moved them.
pub(super) async fn move_silent_calls(link: &Link) {
    loop {
        link.forget_arrivals();
        link.clock.sleep(link.options.check_timeout.saturating_mul(2)).await;
        link.evict();
    }
}

/// Opens a connection. If it is for lanes, `main` is the member's main connection.
pub(super) async fn greet(
    url: &str,
    options: &Arc<ConnectOptions>,
    clock: Clock,
    main: Option<&Arc<Link>>,
) -> io::Result<Driver> {
    tokio::select! {
        biased;
        greeted = Box::pin(handshake(url, options, clock, main)) => greeted,
        () = clock.sleep(options.connect_timeout) => Err(io::ErrorKind::TimedOut.into()),
    }
}

async fn handshake(
    url: &str,
    options: &Arc<ConnectOptions>,
    clock: Clock,
    main: Option<&Arc<Link>>,
) -> io::Result<Driver> {
    let address = Address::parse(url, options).map_err(io::Error::other)?;
    let io = match &options.connector {
        Some(connector) => connector.connect(url).await?,
        #[cfg(not(madsim))]
        None => crate::socket::connect(&address, options).await?,
        #[cfg(madsim)]
        None => return Err(io::Error::other("a simulation has no sockets; set a connector with with_connector")),
    };
    let mut driver = Driver::new(Link::new(url, &address, options.clone(), clock, main), io);
    driver.until(Phase::Open).await?;
    Ok(driver)
}

/// Runs health checks on the connection. Returns when the client has been dropped.
async fn monitor_health(balancer: &Weak<Balancer>, link: &Arc<Link>) {
    let mut failures = 0u32;
    let mut refuses_since = None;
    loop {
        while link.health() == Some(Health::Healthy) {
            tokio::select! {
                biased;
                () = link.worsened.notified() => {}
                () = link.clock.sleep(link.options.check_interval) => if link.has_listeners() { break },
            }
        }
        let has_choice = balancer.upgrade().is_some_and(|balancer| balancer.has_choice());
        if !has_choice && matches!(link.health(), Some(Health::Healthy | Health::Unresponsive)) {
            // Calls have nowhere else to go, so they keep using this connection. The check still matters: a machine
            // that has restarted resets the connection only when it receives something on it.
            link.set_health(Health::Healthy);
            check(link).await;
        }
        let health =
            if has_choice || link.health() == Some(Health::Suspect) { check(link).await } else { Health::Healthy };
        let now = link.clock.now();
        refuses_since = (health == Health::Suspect).then(|| refuses_since.unwrap_or(now));
        if !has_choice && refuses_since.is_some_and(|since| link.options.check_interval <= now - since) {
            // If the endpoint is a DNS name or a load balancer, a new connection may reach another member.
            link.retire();
        }
        link.set_health(health);
        failures = if health == Health::Healthy { 0 } else { failures.saturating_add(1) };
        let Some(balancer) = balancer.upgrade() else { return };
        if health != Health::Healthy && balancer.has_healthy_endpoint() {
            link.evict();
        }
        let pause = balancer.pause(failures);
        drop(balancer);
        link.clock.sleep(pause).await;
    }
}

/// Runs one health check. It needs no token, because a member completes the linearizable read barrier before it rejects
/// a user, so an authentication error also counts as healthy.
pub(super) async fn check(link: &Arc<Link>) -> Health {
    let request = pb::RangeRequest { key: "health".into(), count_only: true, ..Default::default() }.encode_to_vec();
    let call = Call::read("/etcdserverpb.KV/Range").with_leader(true);
    let deadline = link.clock.after(link.options.check_timeout);
    let attempt = Attempt { call: &call, shape: Shape::Unary(&request), token: "", deadline, is_balanced: false };
    link.forget_arrivals();
    match Exchange::begin(link, &attempt).await.err().filter(|error| error.is_transient() && error.message() != BUSY) {
        None => Health::Healthy,
        Some(error) if error.code() != Code::DeadlineExceeded => Health::Suspect,
        Some(_) => {
            mutant!(link.options, NeverLeavesBlackHole => return Health::Healthy);
            Health::Unresponsive
        }
    }
}
