//! Propose and hear the outcome; the barrier of reads; who leads.
//!
//! [`Consensus`] is all that the rest of a member knows of Raft. The driver (`pipeline/driver.rs`) has the other ends: it takes
//! the [`input`]s, and publishes the [`standing`]. Begin with [`Consensus::submit`]; [`waiters`] says why a request
//! survives its leader.
//!
//! Imports `state` and `env`.

pub mod input;
pub mod readers;
pub mod standing;
pub mod waiters;

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;
use std::time::Duration;

use evenkeel_auth::{Caller, Proof};
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_raft::{Data, Mutant, NodeId, Standing};
use prost::Message as _;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{oneshot, watch};

use crate::env::metrics::RequestKind;
use crate::env::queue::{Limits, Receiver, Sender, queue};
use crate::env::random::Drawn;
use crate::env::{Context, point};
use crate::error::RequestError;
use crate::release::Release;
use crate::state::shared::Shared;
use crate::state::{auth, level, quota};

use input::{Health, Input};
use readers::{Newest, Readers};
use waiters::{Answer, Waiters};

/// Requests are looked through for those whose time is up no more often than this.
const TIME_OUT_STEP: Duration = Duration::from_millis(10);

/// A request as the log will have it. A thousand calls may wait with one each, so it is a small fraction of the message.
pub struct Prepared {
    id: u64,
    /// None when it is too large.
    data: Option<Data>,
    kind: RequestKind,
    /// What it would add to the store: see [`quota::cost`].
    pub cost: Option<u64>,
}

/// The way into the log, and what is known of who leads.
pub struct Consensus {
    context: Arc<Context>,
    shared: Arc<Shared>,
    inputs: Sender<Input>,
    waiters: Waiters,
    /// Of reads, and of leases.
    readers: [Newest; 2],
    first_request: u64,
    next_request: AtomicU64,
    standing: watch::Sender<Standing>,
    transferring: watch::Sender<Option<NodeId>>,
    /// Milliseconds of [`Context::now`].
    leaderless_since: AtomicU64,
    /// Of `standing`, without its lock: every answer names it.
    term: AtomicU64,
    committed: AtomicU64,
    last_index: AtomicU64,
    kept_bytes: AtomicU64,
}

impl Consensus {
    /// The handle, and the driver's end of its queue.
    pub fn open(context: &Arc<Context>, shared: &Arc<Shared>) -> (Arc<Consensus>, Receiver<Input>) {
        let limits = context.config.limits;
        let (inputs, driver) = queue(Limits { items: limits.inputs, bytes: limits.input_bytes });
        // Ids of this process life must not meet those of an earlier one that is still in the log.
        let first_request = (context.ids.member << 48) | (Drawn::Requests.number(context.env.seed) >> 16);
        let consensus = Consensus {
            context: context.clone(),
            shared: shared.clone(),
            inputs,
            waiters: Waiters::default(),
            readers: Default::default(),
            first_request,
            next_request: AtomicU64::new(first_request),
            standing: watch::Sender::default(),
            transferring: watch::Sender::default(),
            leaderless_since: AtomicU64::new(0),
            term: AtomicU64::new(0),
            committed: AtomicU64::new(shared.applied_index().0),
            last_index: AtomicU64::new(shared.applied_index().0),
            kept_bytes: AtomicU64::new(0),
        };
        (Arc::new(consensus), driver)
    }

    /// Proposes a request of this member's own, and waits until it has applied it.
    pub async fn propose(&self, request: pb::InternalRaftRequest) -> Answer {
        self.propose_in(request, None).await
    }

    /// As [`Consensus::propose`], but only while this member leads in `only_in_term`.
    pub async fn propose_in(&self, request: pb::InternalRaftRequest, only_in_term: Option<u64>) -> Answer {
        self.submit(&self.prepare(&Caller::Member, request), only_in_term).await
    }

    /// So much is committed and not applied that proposals are refused.
    pub fn lags(&self) -> bool {
        self.shared.applied_index().0 + (self.context.config.limits.apply_backlog as u64)
            < self.committed.load(Ordering::Relaxed)
    }

    /// Gives a request its id and its header, and encodes it.
    pub fn prepare(&self, caller: &Caller, mut request: pb::InternalRaftRequest) -> Prepared {
        let (id, published) = (self.next_request_id(), self.shared.published());
        // Authentication may be enabled before the entry is applied, and a client with a certificate has no login to retry.
        let is_named = published.has_users() || matches!(caller, Caller::User(_, Proof::Certificate));
        let header = request.header.insert(auth::header(if is_named { caller } else { &Caller::Nobody }));
        header.id = id;
        if level::PROPOSER <= Release::turned_on_by(published.cluster_version()) {
            header.requester_member_id = self.context.ids.member;
        }
        let len = request.encoded_len();
        let fits = quota::entry_bytes(&request, len, published) <= self.context.config.max_request_bytes;
        let data = fits.then(|| {
            let mut data = Data::from_iter(std::iter::repeat_n(0, len));
            request.encode_raw(&mut Data::get_mut(&mut data).expect("it was just made"));
            data
        });
        Prepared { id, data, kind: RequestKind::of(&request), cost: quota::cost(&request) }
    }

    /// Proposes a request, and waits until this member has applied it.
    ///
    /// It may be submitted again after [`RequestError::TooManyRequests`] alone: whoever says so knows that it is in no log.
    pub async fn submit(&self, request: &Prepared, only_in_term: Option<u64>) -> Answer {
        if self.lags() {
            self.context.metrics.limits.apply_backlog.reached.inc();
            return Err(RequestError::TooManyRequests);
        }
        let (id, data) = (request.id, request.data.as_ref().ok_or(RequestError::RequestTooLarge)?);
        point!(self.context, "propose.before");
        let (first_leader, began) = (self.standing().leader, self.context.now());
        let deadline = began + self.context.request_timeout();
        let awaited = self.await_until(id, deadline);
        self.hand_in(Input::Propose { data: Data::clone(data), only_in_term, id })?;
        let mut outcome = awaited.await;
        if matches!(outcome, Err(RequestError::Timeout)) && deadline <= self.context.now() {
            let leader = self.standing().leader;
            if leader.is_none() || leader != first_leader {
                outcome = Err(RequestError::TimeoutLeaderFail);
            }
        }
        point!(self.context, "propose.answered");
        let success = outcome.as_ref().is_ok_and(|reply| reply.result.is_ok());
        self.context.metrics.request_duration.observe(request.kind, success, self.context.since(began));
        if outcome.is_err() {
            self.context.metrics.proposal_failed();
        }
        outcome
    }

    /// The one timer of all proposals. Ends their wait when their time is up, or the member stops.
    pub async fn time_out(self: Arc<Self>) {
        let mut pause = self.context.request_timeout();
        while self.context.sleep(pause).await.is_ok() {
            let now = self.context.now();
            pause = (self.waiters.time_out(now) - now).clamp(TIME_OUT_STEP, self.context.request_timeout());
        }
        self.waiters.stop();
    }

    /// Resolves once this member has applied everything that was acknowledged anywhere before the call.
    pub async fn read_barrier(&self) -> Result<(), RequestError> {
        self.barrier(false).await
    }

    /// The same for the clock of leases, which is not turned away however many clients read.
    pub async fn lease_barrier(&self) -> Result<(), RequestError> {
        self.barrier(true).await
    }

    async fn barrier(&self, for_leases: bool) -> Result<(), RequestError> {
        if self.context.config.mutants.on(Mutant::ReadThroughLog) {
            return Box::pin(self.propose(pb::InternalRaftRequest::default())).await.map(|_| ());
        }
        point!(self.context, "read.before_index");
        let newest = &self.readers[usize::from(for_leases)];
        let reader = match newest.join() {
            Some(reader) => reader,
            None => {
                let (readers, first) = Readers::begin();
                match self.inputs.try_send(Input::Read { readers, for_leases }) {
                    Ok(()) => {}
                    Err(TrySendError::Full(read)) if for_leases => {
                        Box::pin(self.inputs.send(read)).await.map_err(|_| RequestError::Stopped)?
                    }
                    Err(TrySendError::Full(_)) => return Err(RequestError::TooManyRequests),
                    Err(TrySendError::Closed(_)) => return Err(RequestError::Stopped),
                }
                newest.set(&first);
                first
            }
        };
        let index = reader.await?;
        point!(self.context, "read.confirmed");
        if index <= self.shared.applied_index() {
            return Ok(());
        }
        // On the heap: every read would carry room for it.
        Box::pin(self.shared.wait_applied(index, self.context.now() + self.context.request_timeout())).await
    }

    /// What the driver sees of the others.
    pub async fn health(&self) -> Result<Health, RequestError> {
        loop {
            let (reply, health) = oneshot::channel();
            self.hand_in(Input::Health { reply })?;
            let health = health.await.map_err(|_| RequestError::Stopped)?;
            // This lasts for at most one election timeout.
            if !health.awaits_responses {
                return Ok(health);
            }
            self.context.sleep(self.context.config.heartbeat_interval).await?;
        }
    }

    /// Gives the driver something to do, unless too much waits for it.
    pub fn hand_in(&self, input: Input) -> Result<(), RequestError> {
        self.inputs.try_send(input).map_err(|error| match error {
            TrySendError::Full(_) => RequestError::TooManyRequests,
            TrySendError::Closed(_) => RequestError::Stopped,
        })
    }

    /// Payload bytes of the entries in memory, as of the driver's last tick.
    pub fn kept_bytes(&self) -> u64 {
        self.kept_bytes.load(Ordering::Relaxed)
    }

    /// The driver says so.
    pub fn publish_kept_bytes(&self, bytes: usize) {
        self.kept_bytes.store(bytes as u64, Ordering::Relaxed);
    }

    /// The driver's queue.
    pub fn inputs(&self) -> &Sender<Input> {
        &self.inputs
    }

    /// An id that no other request has.
    pub fn next_request_id(&self) -> u64 {
        self.next_request.fetch_add(1, Ordering::Relaxed)
    }

    /// Begins to wait for the request `id`.
    pub(crate) fn await_answer(&self, id: u64) -> Awaited<'_> {
        self.await_until(id, Duration::MAX)
    }

    fn await_until(&self, id: u64, deadline: Duration) -> Awaited<'_> {
        self.waiters.add(id, deadline);
        self.context.metrics.proposal_pending(1);
        Awaited { consensus: self, id, is_answered: false }
    }

    /// Whether somebody waits for this request.
    pub fn awaits(&self, id: u64) -> bool {
        self.waiters.awaits(id)
    }

    /// The same for a request that was [prepared](Consensus::prepare) by some member. Mostly that is another one, which takes no lock
    /// to see.
    pub fn awaits_prepared(&self, id: u64) -> bool {
        let own = self.next_request.load(Ordering::Relaxed).wrapping_sub(self.first_request);
        id.wrapping_sub(self.first_request) < own && self.waiters.awaits(id)
    }

    /// Answers whoever waits for a request.
    pub fn answer(&self, id: u64, answer: Answer) {
        self.waiters.answer(id, answer);
    }

    /// Requests that wait for their entry.
    pub fn waiters(&self) -> &Waiters {
        &self.waiters
    }
}

/// A request that is waited for. It is forgotten when its caller is gone, for whatever reason.
pub(crate) struct Awaited<'a> {
    consensus: &'a Consensus,
    id: u64,
    is_answered: bool,
}

impl Future for Awaited<'_> {
    type Output = Answer;

    fn poll(mut self: Pin<&mut Self>, cx: &mut std::task::Context<'_>) -> Poll<Answer> {
        let answer = self.consensus.waiters.poll(self.id, cx.waker());
        self.is_answered = answer.is_ready();
        answer
    }
}

impl Drop for Awaited<'_> {
    fn drop(&mut self) {
        if !self.is_answered {
            self.consensus.waiters.forget(self.id);
        }
        self.consensus.context.metrics.proposal_pending(-1);
    }
}
