//! The lifecycle of a member: starting, ready, draining, stopped.
//!
//! A member is *ready* once it has published its attributes to the cluster, and it serves clients from then on. While
//! it is *draining*, its listeners accept no new connections and tell clients to go elsewhere. Streams end, but
//! in-flight requests still get their responses, because the Raft driver, the WAL, the state and the network keep
//! running. Once it has *stopped*, gracefully or not, all tasks end. It can stop in any phase.

use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::{Notify, watch};

use crate::error::RequestError;

/// The current lifecycle phase, which tasks can wait on.
#[derive(Default)]
pub struct Lifecycle {
    phase: watch::Sender<Phase>,
    in_flight: AtomicUsize,
    answered: Notify,
}

/// The phases in order. A phase can be skipped, but never revisited.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    #[default]
    Starting,
    Ready,
    Draining {
        ports_closed: bool,
    },
    Stopped(Result<(), String>),
}

const DRAINING: Phase = Phase::Draining { ports_closed: false };
const PORTS_CLOSED: Phase = Phase::Draining { ports_closed: true };
const STOPPED: Phase = Phase::Stopped(Ok(()));

/// The member stopped while the caller was waiting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stopped;

impl From<Stopped> for RequestError {
    fn from(Stopped: Stopped) -> RequestError {
        RequestError::Stopped
    }
}

/// A guard for an in-flight request. Draining waits until it is dropped.
pub struct InFlight<'a>(&'a Lifecycle);

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        if self.0.in_flight.fetch_sub(1, Ordering::AcqRel) == 1 && DRAINING <= *self.0.phase.borrow() {
            self.0.answered.notify_one();
        }
    }
}

impl Lifecycle {
    /// Marks the member as ready to serve clients.
    pub fn became_ready(&self) {
        self.enter(Phase::Ready);
    }

    /// Whether the member is still starting.
    pub fn is_starting(&self) -> bool {
        *self.phase.borrow() == Phase::Starting
    }

    /// Resolves when the member is ready, or has passed that phase.
    pub async fn ready(&self) {
        self.reached(Phase::Ready).await;
    }

    /// Registers an in-flight request.
    pub fn request(&self) -> InFlight<'_> {
        self.in_flight.fetch_add(1, Ordering::AcqRel);
        InFlight(self)
    }

    /// Starts draining. Resolves when the listeners are closed and all in-flight requests have completed.
    pub async fn drain(&self) {
        self.enter(DRAINING);
        self.reached(PORTS_CLOSED).await;
        while self.in_flight.load(Ordering::Acquire) != 0 {
            self.answered.notified().await;
        }
    }

    /// Resolves when the member starts draining, or stops without draining.
    pub async fn draining(&self) {
        self.reached(DRAINING).await;
    }

    /// Records that the listeners are closed.
    pub fn ports_closed(&self) {
        self.enter(PORTS_CLOSED);
    }

    /// Stops the member, gracefully (`Ok`) or with an error. Returns false if it had already stopped, in which case the
    /// first outcome is kept.
    pub fn stop(&self, outcome: Result<(), String>) -> bool {
        self.enter(Phase::Stopped(outcome))
    }

    /// Resolves when the member has stopped, for whatever reason.
    pub async fn stopped(&self) {
        self.reached(STOPPED).await;
    }

    /// How it stopped, once it has.
    pub fn outcome(&self) -> Option<Result<(), String>> {
        match &*self.phase.borrow() {
            Phase::Stopped(outcome) => Some(outcome.clone()),
            _ => None,
        }
    }

    /// Advances to `next`. Returns false if the member is already in that phase or a later one.
    fn enter(&self, next: Phase) -> bool {
        self.phase.send_if_modified(|phase| {
            let moves = *phase < STOPPED && *phase < next;
            if moves {
                *phase = next;
            }
            moves
        })
    }

    async fn reached(&self, wanted: Phase) {
        let _ = self.phase.subscribe().wait_for(|phase| wanted <= *phase).await;
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn the_first_outcome_stays_and_ends_every_wait() {
        for (first, second) in [(Ok(()), Err("late".to_owned())), (Err("disk".to_owned()), Ok(()))] {
            let lifecycle = Lifecycle::default();
            let over = || {
                [
                    lifecycle.ready().now_or_never(),
                    lifecycle.draining().now_or_never(),
                    lifecycle.stopped().now_or_never(),
                ]
            };
            assert_eq!(over(), [None; 3]);
            assert!(lifecycle.stop(first.clone()) && !lifecycle.stop(second));
            lifecycle.became_ready();
            assert_eq!((over(), lifecycle.outcome()), ([Some(()); 3], Some(first)));
        }
    }

    #[test]
    fn a_drain_ends_with_the_ports_and_the_last_request() {
        let lifecycle = Lifecycle::default();
        let mut drain = std::pin::pin!(lifecycle.drain());
        assert_eq!((drain.as_mut().now_or_never(), lifecycle.draining().now_or_never()), (None, Some(())));
        let request = lifecycle.request();
        lifecycle.ports_closed();
        assert_eq!(drain.as_mut().now_or_never(), None);
        drop(request);
        assert_eq!((drain.now_or_never(), lifecycle.outcome()), (Some(()), None));
    }
}
