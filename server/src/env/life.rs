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
    phase: watch::Sender<Phase>,
    in_flight: AtomicUsize,
    answered: Notify,
}

/// In their order. Some may be left out, and none comes back.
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
        if self.0.in_flight.fetch_sub(1, Ordering::AcqRel) == 1 && DRAINING <= *self.0.phase.borrow() {
            self.0.answered.notify_one();
        }
    }
}

impl Life {
    /// It serves clients from now on.
    pub fn became_ready(&self) {
        self.enter(Phase::Ready);
    }

    /// It has not served clients yet.
    pub fn is_starting(&self) -> bool {
        *self.phase.borrow() == Phase::Starting
    }

    /// Resolves when it serves clients, or never will.
    pub async fn ready(&self) {
        self.reached(Phase::Ready).await;
    }

    /// A request has arrived.
    pub fn request(&self) -> InFlight<'_> {
        self.in_flight.fetch_add(1, Ordering::AcqRel);
        InFlight(self)
    }

    /// Sends clients elsewhere. Resolves when the ports are closed and all requests are answered.
    pub async fn drain(&self) {
        self.enter(DRAINING);
        self.reached(PORTS_CLOSED).await;
        while self.in_flight.load(Ordering::Acquire) != 0 {
            self.answered.notified().await;
        }
    }

    /// Resolves when clients are to go elsewhere: the member drains, or has stopped without that.
    pub async fn draining(&self) {
        self.reached(DRAINING).await;
    }

    /// The ports serve nobody any more.
    pub fn ports_closed(&self) {
        self.enter(PORTS_CLOSED);
    }

    /// Stops the member, in good order or for a reason. False when it had stopped before: the first outcome stays.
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

    /// False when it is there already, or further.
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
            let life = Life::default();
            let over = || [life.ready().now_or_never(), life.draining().now_or_never(), life.stopped().now_or_never()];
            assert_eq!(over(), [None; 3]);
            assert!(life.stop(first.clone()) && !life.stop(second));
            life.became_ready();
            assert_eq!((over(), life.outcome()), ([Some(()); 3], Some(first)));
        }
    }

    #[test]
    fn a_drain_ends_with_the_ports_and_the_last_request() {
        let life = Life::default();
        let mut drain = std::pin::pin!(life.drain());
        assert_eq!((drain.as_mut().now_or_never(), life.draining().now_or_never()), (None, Some(())));
        let request = life.request();
        life.ports_closed();
        assert_eq!(drain.as_mut().now_or_never(), None);
        drop(request);
        assert_eq!((drain.now_or_never(), life.outcome()), (Some(()), None));
    }
}
