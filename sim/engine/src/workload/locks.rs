//! The workload of the client library's upper layer: sessions, locks and elections.
//!
//! A client opens a session and competes for a few locks or elections. It sometimes stops waiting, and it sometimes
//! lets its session expire while it holds one. It reports what the library tells it to [`evenkeel_check::locks`].

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_check::history::{Body, DeleteRange, KeyRange, Outcome, Put, Request};
use evenkeel_check::locks::{LockEvent, NAME, PREFIX};
use evenkeel_check::{LeaseId, MemberId, Observation, Revision};
use evenkeel_client::{Client as Library, Compare, Error, LeaderKey, ResponseHeader, Session, Txn, TxnOp};
use evenkeel_types::error::RequestError;
use tonic::Code;

use super::client::Client;
use super::lock_calls::LockCalls;
use crate::cluster::connection::typed::key_value;
use crate::observe::run_log::OF_LOCK;

/// The maximum number of locks, and of elections, that a group competes for.
const NAMES_MAX: u64 = 2;
/// The maximum number of acquisitions in one session.
const ROUNDS_MAX: u64 = 8;
/// The probability that a waiter has a timeout, and the longest timeout.
const IMPATIENT: (f64, Duration) = (0.3, Duration::from_millis(400));
/// The probability that a waiter's key is deleted during its wait, and the latest time of that.
const EVICTED: (f64, Duration) = (0.05, Duration::from_millis(200));
/// The longest time for which a lock is held.
const HOLD_MAX: Duration = Duration::from_millis(300);
/// The interval at which a client asks whether its session is lost.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The probability that a client abandons its session while it holds a lock.
const ABANDONS: f64 = 0.05;

/// A client with an open session.
struct Contender<'a> {
    client: &'a Client,
    calls: LockCalls<'a>,
    session: &'a Session,
    lease: LeaseId,
}

fn revision(header: Option<&ResponseHeader>) -> Revision {
    Revision(header.map_or(0, ResponseHeader::revision))
}

/// Runs one session, in which the client competes for a lock or in an election.
pub async fn keep(client: Client, is_election: bool) {
    let grant = Request::LeaseGrant { lease: LeaseId::NONE, ttl: client.lease_ttl() };
    if let Outcome::Ok(_, Body::LeaseGrant { lease, ttl }) = client.call(MemberId::ANY, grant).await.1 {
        client.tell_locks(LockEvent::SessionBegan(lease));
        let began = client.shared.run_log.now();
        if let Err(error) = Box::pin(compete(&client, lease, ttl, is_election)).await {
            client.credentials(MemberId::ANY).0.failed("Lock", began, None, &error);
        }
        client.tell_locks(LockEvent::SessionEnded(lease));
    }
    client.kept[2].fetch_sub(1, Ordering::Relaxed);
}

async fn compete(client: &Client, lease: LeaseId, ttl: i64, is_election: bool) -> Result<(), Error> {
    let library = Library::from(client.balancer());
    let session = library.session_of(lease.0).await?;
    let number = client.below("lock", client.group.knobs.keys.min(NAMES_MAX));
    let name = format!("{PREFIX}{}{number}", if is_election { "election" } else { "lock" });
    let uses_services = client.group.knobs.lock_services;
    let run_log = &client.shared.run_log;
    let calls = LockCalls { library, uses_services, run_log, name, lease: lease.0 };
    let contender = Contender { client, calls, session: &session, lease };
    let mut finish = client.shared.finish.clone();
    let began = client.shared.run_log.now();
    let closes = tokio::select! {
        biased;
        _ = finish.wait_for(|finish| *finish) => false,
        () = contender.until_lost(ttl) => false,
        error = contender.observe(), if is_election => return Err(error),
        closes = contender.rounds(is_election) => closes.unwrap_or_else(|error| {
            contender.failed(began, &error);
            true
        }),
    };
    client.tell_locks(LockEvent::GaveUp(lease));
    run_log.lock().lock_waiters.forget(&contender.key());
    if closes {
        client.tell_locks(LockEvent::Revokes(lease));
        session.close().await?;
    }
    Ok(())
}

impl Contender<'_> {
    /// Checks the error of a lock or election call. All arguments are valid, so only an error about the user may say otherwise.
    fn failed(&self, began: Duration, error: &Error) {
        self.client.credentials(MemberId::ANY).0.failed("Lock", began, None, error);
        let known = RequestError::from_text(error.message());
        if known == Some(RequestError::PermissionDenied) {
            self.client.shared.run_log.mark(
                self.client.record_event("denied"),
                OF_LOCK,
                evenkeel_scenario::Value::Bool(true),
            );
        }
        let is_about_user = known.is_some_and(|it| it.is_about_the_caller() || it == RequestError::AuthFailed);
        if error.code() == Code::InvalidArgument && !is_about_user {
            self.client.shared.run_log.report(NAME, format!("a valid call on {} failed: {error}", self.calls.name));
        }
    }

    /// Resolves when the session is lost.
    async fn until_lost(&self, ttl: i64) {
        let run_log = &self.client.shared.run_log;
        while !self.session.is_lost() {
            self.client.tell_locks(LockEvent::Alive(self.lease, ttl));
            tokio::select! {
                biased;
                () = run_log.time().sleep(POLL_INTERVAL) => {}
                _ = self.session.lost() => {}
            }
        }
        run_log.happened("session_lost", None);
    }

    /// Reports each leader of the election, until that fails.
    async fn observe(&self) -> Error {
        let observing = async {
            let mut leaders = self.calls.observe().await?;
            while let Some(leader) = leaders.message().await? {
                leader
                    .kv()
                    .into_iter()
                    .for_each(|kv| self.client.tell_locks(LockEvent::Observed(self.lease, key_value(kv.clone()))));
            }
            Ok(())
        };
        match observing.await {
            Err(error) => error,
            Ok(()) => std::future::pending().await,
        }
    }

    /// Acquires and releases a few times. Returns whether the session is to be closed instead of abandoned.
    async fn rounds(&self, is_election: bool) -> Result<bool, Error> {
        let mut earlier = None;
        for _ in 0..1 + self.client.below("lock", ROUNDS_MAX) {
            let goes_on = if is_election { self.lead(&mut earlier).await? } else { self.lock().await? };
            if !goes_on || self.client.stopped() {
                return Ok(goes_on);
            }
        }
        Ok(true)
    }

    fn key(&self) -> Bytes {
        format!("{}/{:x}", self.calls.name, self.lease.0).into()
    }

    /// Awaits an acquisition. Returns `None` if the client stops waiting, which cancels it.
    async fn wait<T>(&self, acquisition: impl Future<Output = Result<T, Error>>) -> Result<Option<T>, Error> {
        let client = self.client;
        let time = self.client.shared.run_log.time();
        let timeout = client
            .chance("lock-timeout", IMPATIENT.0)
            .then(|| client.between("lock-timeout", Duration::ZERO, IMPATIENT.1));
        let waiting = async {
            while timeout.is_none() {
                // A lossy network stays lossy after the faults end. An excuse restarts the time that the checker allows.
                let excuse = client.shared.run_log.lock().lock_waiters.take_excuse(self.key());
                if !client.shared.run_log.judges("locks: waiter's proposals", excuse) {
                    client.tell_locks(LockEvent::GaveUp(self.lease));
                }
                client.tell_locks(LockEvent::Waiting(self.lease, self.key()));
                time.sleep(Duration::from_secs(1)).await;
            }
            time.sleep(timeout.unwrap_or_default()).await;
        };
        // A client stops waiting when its session is lost, so only a deletion makes a wait outlive its key.
        let eviction = async {
            if client.chance("lock-evicted", EVICTED.0) {
                time.sleep(client.between("lock-evicted", Duration::ZERO, EVICTED.1)).await;
                let delete = DeleteRange { keys: KeyRange::one(self.key()), prev_kv: false };
                client.shared.run_log.lock().oracles.note_unrecorded(&Request::DeleteRange(delete));
                _ = self.calls.library.delete(self.key(), None).await;
            }
            std::future::pending().await
        };
        let outcome = tokio::select! {
            biased;
            acquired = acquisition => acquired.map(Some),
            never = eviction => never,
            () = waiting => Ok(None),
        };
        client.tell_locks(LockEvent::GaveUp(self.lease));
        outcome
    }

    /// Holds what was acquired for a while, and then tests `is_held`. Returns false if the client abandons its session.
    async fn hold(&self, header: Option<&ResponseHeader>, is_held: Vec<Compare>) -> Result<bool, Error> {
        let client = self.client;
        client.tell_locks(LockEvent::Acquired(self.lease, self.key(), revision(header)));
        client.record_event("lock_acquired");
        client.pause(client.between("lock-hold", Duration::ZERO, HOLD_MAX)).await;
        let fenced = self.calls.library.txn(Txn::new().when(is_held).and_then([TxnOp::get(self.key(), None)])).await?;
        client.tell_locks(LockEvent::Fenced(self.lease, fenced.succeeded(), revision(fenced.header())));
        Ok(!client.chance("lock-abandon", ABANDONS))
    }

    /// Tells the checkers that `value` is about to be written to the key.
    fn announce(&self, value: Bytes) -> Bytes {
        let put = Put { key: self.key(), value: value.clone(), ..Put::default() };
        self.client.shared.run_log.lock().oracles.note_unrecorded(&Request::Put(put));
        value
    }

    async fn lock(&self) -> Result<bool, Error> {
        self.announce(Bytes::new());
        let Some(lock) = self.wait(self.calls.lock()).await? else { return Ok(true) };
        if !self.hold(lock.header.as_ref(), lock.conditions).await? {
            return Ok(false);
        }
        let released = self.calls.unlock(lock.key).await?;
        self.client.tell_locks(LockEvent::Released(self.lease, revision(released.header())));
        Ok(true)
    }

    /// `earlier` is the key of the session's previous leadership.
    async fn lead(&self, earlier: &mut Option<LeaderKey>) -> Result<bool, Error> {
        let calls = &self.calls;
        let name = &self.calls.name;
        let Some(mut won) = self.wait(calls.campaign(self.announce(self.client.value()))).await? else {
            return Ok(true);
        };
        let key = won.take_leader().expect("a campaign returns its key");
        // An application may store the key's fields, and build the key from them later.
        let key = LeaderKey::new()
            .with_name(key.name_str()?)
            .with_key(key.key_str()?)
            .with_rev(key.rev())
            .with_lease(key.lease());
        let share = self.client.group.knobs.rare_options.0;
        // A request of an earlier leadership may arrive late, and must have no effect.
        if let Some(stale) = earlier.replace(key.clone()).filter(|it| it.rev() != key.rev())
            && 0.0 < share
            && self.client.chance("lock-stale", share)
        {
            calls.resign(&stale).await?;
        }
        if !self.hold(won.header(), vec![key.is_held()]).await? {
            return Ok(false);
        }
        let proclaimed = calls.proclaim(&key, self.announce(self.client.value())).await?;
        self.client.tell_locks(LockEvent::Fenced(self.lease, true, revision(proclaimed.header())));
        let mut leader = calls.leader().await?;
        let prefix = format!("{name}/").into();
        let kv = key_value(leader.take_kv().expect("a leader has a key"));
        self.client.tell_locks(LockEvent::Leader(self.lease, prefix, kv, revision(leader.header())));
        let resigned = calls.resign(&key).await?;
        self.client.tell_locks(LockEvent::Released(self.lease, revision(resigned.header())));
        Ok(true)
    }
}

impl Client {
    fn tell_locks(&self, event: LockEvent) {
        self.shared.run_log.observe(Observation::Locks(Box::new(event)));
    }
}
