//! A lease that is kept alive, and word when that has failed.
//!
//! Its time is counted from when a renewal was *asked for*. So the owner gives the lease up no later than the cluster does, as long
//! as their clocks run equally fast.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::SetOnce;
use tokio::task::JoinHandle;
use tonic::Status;

use super::Client;
use super::lease::no_such_lease;
use crate::error::{Error, Result};

/// A lease is renewed so often in its time to live.
const RENEWALS: u32 = 3;
/// One renewal may take this part of it: a silent member leaves time to ask others.
const ATTEMPTS: u32 = 4;

/// A lease that is renewed until this is dropped. It then runs out; [`Session::close`] ends it at once.
#[must_use = "dropping it lets the lease run out"]
pub struct Session {
    client: Client,
    lease: i64,
    lost: Arc<SetOnce<Error>>,
    task: JoinHandle<()>,
}

impl Client {
    /// Makes a lease of `ttl` seconds, and keeps it alive.
    pub async fn session(&self, ttl: i64) -> Result<Session> {
        self.session_of(self.lease_grant(ttl, None).await?.id).await
    }

    /// Keeps a lease alive that exists.
    pub async fn session_of(&self, lease: i64) -> Result<Session> {
        let term = Term::renewed(self, lease, Duration::MAX).await?;
        let lost = Arc::new(SetOnce::new());
        let (client, tell) = (self.clone(), lost.clone());
        let task = tokio::spawn(async move { _ = tell.set(keep(&client, lease, term).await) });
        Ok(Session { client: self.clone(), lease, lost, task })
    }
}

impl Session {
    /// The id of the lease.
    pub fn lease(&self) -> i64 {
        self.lease
    }

    /// Waits until the lease is gone or may be: stop doing what it stood for. A revocation is noticed at the next renewal.
    pub async fn lost(&self) -> Error {
        self.lost.wait().await.clone()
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
struct Term {
    from: Duration,
    ttl: Duration,
}

impl Term {
    async fn renewed(client: &Client, lease: i64, within: Duration) -> Result<Term> {
        let from = client.channel.balancer.clock.now();
        match client.renew(lease, within).await?.ttl {
            ..=0 => Err(no_such_lease()),
            seconds => Ok(Term { from, ttl: Duration::from_secs(seconds.unsigned_abs()) }),
        }
    }
}

async fn keep(client: &Client, lease: i64, mut term: Term) -> Error {
    let balancer = &client.channel.balancer;
    loop {
        let Term { from, ttl } = term;
        let renewal = async {
            balancer.clock.timer(from + ttl / RENEWALS).await;
            loop {
                match Term::renewed(client, lease, ttl / ATTEMPTS).await {
                    Err(Error::Unavailable(_) | Error::InDoubt(_)) => balancer.clock.sleep(balancer.pause(1)).await,
                    settled => return settled,
                }
            }
        };
        tokio::select! {
            biased;
            () = balancer.clock.timer(from + ttl) => {
                return Error::InDoubt(Status::deadline_exceeded("the lease could not be renewed in time"));
            }
            renewal = renewal => match renewal {
                Ok(next) => term = next,
                Err(error) => return error,
            },
        }
    }
}
