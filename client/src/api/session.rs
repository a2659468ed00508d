//! A lease that is kept alive, and word when that has failed.
//!
//! Its time is counted from when a renewal was *asked for*. So the owner gives the lease up no later than the cluster does, as long
//! as their clocks run equally fast.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::select_all;
use tokio::sync::SetOnce;
use tokio::task::JoinHandle;
use tonic::Status;

use super::Client;
use super::lease::no_such_lease;
use crate::error::{Error, Result};
use crate::locked;

/// A lease is renewed so often in its time to live.
const RENEWALS: u32 = 3;
/// Renewals that begin, evenly spread, in the time that is then left. Earlier ones go on: their member may be merely slow.
const ATTEMPTS: u32 = 3;

/// A lease that is renewed until this is dropped. It then runs out; [`Session::close`] ends it at once.
#[must_use = "dropping it lets the lease run out"]
#[derive(Debug)]
pub struct Session {
    client: Client,
    lease: i64,
    lost: Arc<SetOnce<Error>>,
    term: Arc<Mutex<Term>>,
    task: JoinHandle<()>,
}

impl Client {
    /// Makes a lease of `ttl` seconds, and keeps it alive.
    pub async fn session(&self, ttl: i64) -> Result<Session> {
        self.session_of(self.lease_grant(ttl, None).await?.id).await
    }

    /// Keeps a lease alive that exists.
    pub async fn session_of(&self, lease: i64) -> Result<Session> {
        for _ in 0..ATTEMPTS {
            let term = Term::renewed(self, lease).await?;
            // An answer that took long leaves no time for the next.
            if self.channel.balancer.clock.now() < term.from + term.ttl / 2 {
                let (lost, term) = (Arc::new(SetOnce::new()), Arc::new(Mutex::new(term)));
                let (client, tell, kept) = (self.clone(), lost.clone(), term.clone());
                let task = tokio::spawn(async move { _ = tell.set(keep(&client, lease, &kept).await) });
                return Ok(Session { client: self.clone(), lease, lost, term, task });
            }
        }
        Err(too_late())
    }
}

impl Session {
    /// The id of the lease.
    pub fn lease(&self) -> i64 {
        self.lease
    }

    /// Waits until the lease is gone or may be: stop doing what it stood for. A revocation is noticed at the next renewal.
    pub async fn lost(&self) -> Error {
        while !self.is_lost() {
            let end = locked(&self.term).end();
            tokio::select! {
                biased;
                _ = self.lost.wait() => {}
                () = self.client.channel.balancer.clock.timer(end) => {}
            }
        }
        self.lost.get().cloned().unwrap_or_else(too_late)
    }

    /// The same without waiting. It looks at the clock, so it is right even after the process has stalled.
    pub fn is_lost(&self) -> bool {
        if locked(&self.term).end() <= self.client.channel.balancer.clock.now() {
            _ = self.lost.set(too_late());
            self.task.abort();
        }
        self.lost.initialized()
    }

    /// Revokes the lease, and with it its keys, locks and candidacies.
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

/// What a renewal has promised.
#[derive(Clone, Copy, Debug)]
struct Term {
    from: Duration,
    ttl: Duration,
}

impl Term {
    fn end(&self) -> Duration {
        self.from + self.ttl
    }

    async fn renewed(client: &Client, lease: i64) -> Result<Term> {
        let from = client.channel.balancer.clock.now();
        match client.renew(lease).await?.ttl {
            ..=0 => Err(no_such_lease()),
            seconds => Ok(Term { from, ttl: Duration::from_secs(seconds.unsigned_abs()) }),
        }
    }
}

fn too_late() -> Error {
    Error::InDoubt(Status::deadline_exceeded("the lease could not be renewed in time"))
}

async fn keep(client: &Client, lease: i64, term: &Mutex<Term>) -> Error {
    loop {
        let Term { from, ttl } = *locked(term);
        let (first, step) = (from + ttl / RENEWALS, (ttl - ttl / RENEWALS) / ATTEMPTS);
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

async fn renew(client: &Client, lease: i64, at: Duration) -> Result<Term> {
    let balancer = &client.channel.balancer;
    balancer.clock.timer(at).await;
    loop {
        match Term::renewed(client, lease).await {
            Err(Error::Unavailable(_) | Error::InDoubt(_)) => balancer.clock.sleep(balancer.pause(1)).await,
            settled => return settled,
        }
    }
}
