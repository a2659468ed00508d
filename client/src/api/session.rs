//! Sessions: leases that are kept alive automatically and that report when they are lost.
//!
//! The client counts the TTL from the moment it *started* a keep-alive call. It therefore considers the lease lost no
//! later than the cluster expires it, provided that their clocks run at the same rate.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::select_all;
use tokio::sync::SetOnce;
use tokio::task::JoinHandle;
use tonic::Status;

use super::Client;
use super::lease::no_such_lease;
use crate::error::{Error, Result};
use crate::{locked, mutant};

/// The number of renewals per TTL.
const RENEWALS: u32 = 3;
/// The number of attempts at one renewal. They start at even intervals over the remaining TTL. An earlier attempt is
/// not canceled when the next starts, because its member may only be slow.
const ATTEMPTS: u32 = 3;

/// A lease that is kept alive until the session is dropped, after which it expires. [`Session::close`] revokes it
/// immediately.
#[must_use = "the lease expires if the session is dropped"]
#[derive(Debug)]
pub struct Session {
    client: Client,
    lease: i64,
    lost: Arc<SetOnce<Error>>,
    term: Arc<Mutex<LeasePeriod>>,
    task: JoinHandle<()>,
}

impl Client {
    /// Grants a lease with a TTL of `ttl` seconds and keeps it alive.
    pub async fn session(&self, ttl: i64) -> Result<Session> {
        self.session_of(self.lease_grant(ttl, None).await?.id).await
    }

    /// Keeps an existing lease alive.
    pub async fn session_of(&self, lease: i64) -> Result<Session> {
        for _ in 0..ATTEMPTS {
            let term = LeasePeriod::renewed(self, lease).await?;
            // If the response took half of the TTL or more, too little time remains for the next renewal, so renew
            // again.
            if self.channel.balancer.clock.now() < term.from + term.ttl / 2 {
                let lost = Arc::new(SetOnce::new());
                let term = Arc::new(Mutex::new(term));
                let client = self.clone();
                let tell = lost.clone();
                let kept = term.clone();
                let task = tokio::spawn(async move { _ = tell.set(keep(&client, lease, &kept).await) });
                return Ok(Session { client: self.clone(), lease, lost, term, task });
            }
        }
        Err(too_late())
    }
}

impl Session {
    /// Returns the lease ID.
    pub fn lease(&self) -> i64 {
        self.lease
    }

    /// Waits until the lease has ended or may have ended. The caller must then stop all work that depends on the lease.
    /// A revocation is noticed at the next renewal.
    pub async fn lost(&self) -> Error {
        while !self.is_lost() {
            let end = locked(&self.term).end();
            tokio::select! {
                biased;
                _ = self.lost.wait() => {}
                () = self.client.channel.balancer.clock.timer(end) => {
                    mutant!(self.client.channel.balancer.options, SessionIgnoresPause => tokio::task::yield_now().await);
                }
            }
        }
        self.lost.get().cloned().unwrap_or_else(too_late)
    }

    /// Returns whether the lease has ended or may have ended. It reads the clock, so the result is correct even after
    /// the process was paused.
    pub fn is_lost(&self) -> bool {
        mutant!(self.client.channel.balancer.options, SessionIgnoresPause => return self.lost.initialized());
        if locked(&self.term).end() <= self.client.channel.balancer.clock.now() {
            _ = self.lost.set(too_late());
            self.task.abort();
        }
        self.lost.initialized()
    }

    /// Revokes the lease, which deletes its keys, releases its locks and withdraws it from elections.
    pub async fn close(self) -> Result<()> {
        self.task.abort();
        self.client.lease_revoke(self.lease).await.map(drop)
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The period for which a renewal guarantees that the lease does not expire.
#[derive(Clone, Copy, Debug)]
struct LeasePeriod {
    from: Duration,
    ttl: Duration,
}

impl LeasePeriod {
    fn end(&self) -> Duration {
        self.from + self.ttl
    }

    async fn renewed(client: &Client, lease: i64) -> Result<LeasePeriod> {
        let from = client.channel.balancer.clock.now();
        match client.renew(lease).await?.ttl {
            ..=0 => Err(no_such_lease()),
            seconds => Ok(LeasePeriod { from, ttl: Duration::from_secs(seconds.unsigned_abs()) }),
        }
    }
}

fn too_late() -> Error {
    Error::InDoubt(Status::deadline_exceeded("the lease could not be renewed in time"))
}

async fn keep(client: &Client, lease: i64, term: &Mutex<LeasePeriod>) -> Error {
    loop {
        let LeasePeriod { from, ttl } = *locked(term);
        let first = from + ttl / RENEWALS;
        let step = (ttl - ttl / RENEWALS) / ATTEMPTS;
        let renewals = select_all((0..ATTEMPTS).map(|rank| Box::pin(renew(client, lease, first + step * rank))));
        tokio::select! {
            biased;
            () = client.channel.balancer.clock.timer(from + ttl) => return too_late(),
            (renewal, ..) = renewals => match renewal {
                Ok(next) => *locked(term) = next,
                Err(error) => return error,
            },
        }
    }
}

async fn renew(client: &Client, lease: i64, at: Duration) -> Result<LeasePeriod> {
    let balancer = &client.channel.balancer;
    balancer.clock.timer(at).await;
    loop {
        match LeasePeriod::renewed(client, lease).await {
            Err(Error::Unavailable(_) | Error::InDoubt(_)) => balancer.clock.sleep(balancer.pause(1)).await,
            settled => return settled,
        }
    }
}
