//! The life of a member's process: starting, ready, draining, stopped.
//!
//! It is *ready* once the cluster knows it, and serves clients from then on. While it *drains*, the ports take no new
//! connections and tell clients to go elsewhere: streams end, and requests in flight get their answers, for driver, log, state
//! and network still run. When it has *stopped*, in good order or not, all tasks end. It may stop at any moment.

use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::{Notify, watch};

use crate::error::RequestError;

/// How far a member has come, for all who wait for the next step.
#[derive(Default)]
pub struct Life {
    ready: watch::Sender<bool>,
    draining: watch::Sender<bool>,
    ports_closed: watch::Sender<bool>,
    stop: watch::Sender<Option<Result<(), String>>>,
    in_flight: AtomicUsize,
    answered: Notify,
}

/// The member stopped while somebody waited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stopped;

impl From<Stopped> for RequestError {
    fn from(Stopped: Stopped) -> RequestError {
        RequestError::Stopped
    }
}

/// A request that wants its answer before the member ends.
pub struct InFlight<'a>(&'a Life);

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        if self.0.in_flight.fetch_sub(1, Ordering::AcqRel) == 1 && *self.0.draining.borrow() {
            self.0.answered.notify_one();
        }
    }
}

impl Life {
    /// It serves clients from now on.
    pub fn became_ready(&self) {
        self.ready.send_replace(true);
    }

    /// Resolves when it serves clients, or stops before it could.
    pub async fn ready(&self) {
        tokio::select! {
            biased;
            () = self.stopped() => {}
            _ = async { self.ready.subscribe().wait_for(|ready| *ready).await.map(|_| ()) } => {}
        }
    }

    /// A request has arrived.
    pub fn request(&self) -> InFlight<'_> {
        self.in_flight.fetch_add(1, Ordering::AcqRel);
        InFlight(self)
    }

    /// Sends clients elsewhere. Resolves when the ports are closed and all requests are answered.
    pub async fn drain(&self) {
        self.draining.send_replace(true);
        let _ = self.ports_closed.subscribe().wait_for(|closed| *closed).await;
        while self.in_flight.load(Ordering::Acquire) != 0 {
            self.answered.notified().await;
        }
    }

    /// Resolves when clients are to go elsewhere: the member drains, or has stopped without that.
    pub async fn draining(&self) {
        let mut draining = self.draining.subscribe();
        tokio::select! {
            biased;
            () = self.stopped() => {}
            _ = async { draining.wait_for(|draining| *draining).await.map(|_| ()) } => {}
        }
    }

    /// The ports serve nobody any more.
    pub fn ports_closed(&self) {
        self.ports_closed.send_replace(true);
    }

    /// Stops the member, in good order or for a reason. False when it had stopped before: the first outcome stays.
    pub fn stop(&self, outcome: Result<(), String>) -> bool {
        self.stop.send_if_modified(|stop| {
            let first = stop.is_none();
            stop.get_or_insert(outcome);
            first
        })
    }

    /// Resolves when the member has stopped, for whatever reason.
    pub async fn stopped(&self) {
        let _ = self.stop.subscribe().wait_for(Option::is_some).await;
    }

    /// How it stopped, once it has.
    pub fn outcome(&self) -> Option<Result<(), String>> {
        self.stop.borrow().clone()
    }
}
