//! The member's interface to Raft: proposals, the linearizable read barrier, and the current leader.
//!
//! The rest of the server uses Raft only through [`Consensus`]. The Raft driver (`pipeline/driver.rs`) is on the other
//! side: it consumes the [`input`]s and publishes the term, role and leader ([`soft_state`]). Start reading at
//! [`Consensus::submit`]. The [`waiters`] module explains how a request survives a leader change.
//!
//! Imports `state` and `env`.

pub mod input;
mod queue_retry;
pub mod readers;
pub mod soft_state;
pub mod waiters;

use std::pin::Pin;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::Duration;

use evenkeel_auth::{Caller, Proof};
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_raft::{Data, NodeId, SoftState, mutant};
use prost::Message as _;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{oneshot, watch};

use self::soft_state::DiskTimes;
use crate::env::queue::{Limits, Receiver, Sender, queue};
use crate::error::RequestError;
use crate::member::audit::Requester;
use crate::member::{Context, failpoint};
use crate::metrics::RequestKind;
use crate::release::Release;
use crate::state::shared::Shared;
use crate::state::{auth, feature_gates, quota};
use crate::util::random::RandomPurpose;

use input::{Health, Input};
use readers::{Newest, Readers};
use waiters::{Answer, Waiters};

/// The minimum interval between scans for requests that have timed out.
const TIME_OUT_STEP: Duration = Duration::from_millis(10);

/// A request encoded as a Raft entry. Thousands of calls may be waiting, each holding one of these, so it is much
/// smaller than the decoded message.
pub struct Prepared {
    id: u64,
    /// `None` if the request exceeds the size limit.
    data: Option<Data>,
    kind: RequestKind,
    /// The number of bytes that the request would add to the store. See [`quota::cost`].
    pub cost: Option<u64>,
    /// Set if the audit log records the change.
    requester: Option<Box<Requester>>,
}

/// The handle for proposing to the Raft log and for reading the current term, role and leader.
pub struct Consensus {
    context: Arc<Context>,
    shared: Arc<Shared>,
    inputs: Sender<Input>,
    waiters: Waiters,
    /// The newest read group for client reads (index 0) and for lease operations (index 1).
    readers: [Newest; 2],
    first_request: u64,
    next_request: AtomicU64,
    standing: watch::Sender<SoftState>,
    transferring: watch::Sender<Option<NodeId>>,
    /// In milliseconds on the clock of [`Context::now`].
    leaderless_since: AtomicU64,
    /// A lock-free copy of the term in `standing`, because every response header includes it.
    term: AtomicU64,
    committed: AtomicU64,
    last_index: AtomicU64,
    is_synced: AtomicBool,
    disk_times: Mutex<DiskTimes>,
    /// When this member has last stepped down because its entries did not get through.
    pub(crate) stepped_down: Mutex<Option<Duration>>,
    kept_bytes: AtomicU64,
}

impl Consensus {
    /// Creates the handle and the receiving end of the driver's input queue.
    pub fn open(context: &Arc<Context>, shared: &Arc<Shared>) -> (Arc<Consensus>, Receiver<Input>) {
        let limits = context.config.limits;
        let (inputs, driver) = queue(Limits { items: limits.inputs, bytes: limits.input_bytes });
        // Request IDs must not collide with those of an earlier process incarnation, which may still be in the Raft
        // log.
        let first_request = (context.ids.member << 48) | (RandomPurpose::Requests.number(context.env.seed) >> 16);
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
            is_synced: AtomicBool::new(false),
            disk_times: Mutex::default(),
            stepped_down: Mutex::default(),
            kept_bytes: AtomicU64::new(0),
        };
        (Arc::new(consensus), driver)
    }

    /// Proposes a request on behalf of this member, and waits until it is applied locally.
    pub async fn propose(&self, request: pb::InternalRaftRequest) -> Answer {
        self.propose_in(request, None).await
    }

    /// Like [`Consensus::propose`]. If `only_in_term` is set, this member must be the leader in that term.
    pub async fn propose_in(&self, request: pb::InternalRaftRequest, only_in_term: Option<u64>) -> Answer {
        let request = match request.lease_revoke.is_some() || request.compaction.is_some() {
            true => self.prepare_change(&Caller::Member, Requester::default, request),
            false => self.prepare(&Caller::Member, request),
        };
        self.submit(&request, only_in_term).await
    }

    /// Like [`Consensus::prepare`], for a change of the store, which the audit log records when it is applied.
    pub fn prepare_change(
        &self,
        caller: &Caller,
        requester: impl FnOnce() -> Requester,
        request: pb::InternalRaftRequest,
    ) -> Prepared {
        let requester = self.context.audit.as_ref().map(|_| Box::new(requester()));
        Prepared { requester, ..self.prepare(caller, request) }
    }

    /// Whether so many entries are committed but not yet applied that new proposals are rejected.
    pub fn lags(&self) -> bool {
        mutant!(self.context.config.mutants, BacklogTooEarly,
            differs self.shared.applied_index().0 + 8 < self.committed.load(Ordering::Relaxed) => return true);
        self.shared.applied_index().0 + (self.context.config.limits.apply_backlog as u64)
            < self.committed.load(Ordering::Relaxed)
    }

    /// Assigns the request an ID and a header, and encodes it.
    pub fn prepare(&self, caller: &Caller, mut request: pb::InternalRaftRequest) -> Prepared {
        let id = self.next_request_id();
        let published = self.shared.published();
        // Authentication may be enabled before the entry is applied, and a client with a certificate has no login to
        // retry.
        let is_named = published.has_users() || matches!(caller, Caller::User(_, Proof::Certificate));
        let header = request.header.insert(auth::header(if is_named { caller } else { &Caller::Nobody }));
        header.id = id;
        if feature_gates::PROPOSER <= Release::turned_on_by(published.cluster_version()) {
            header.requester_member_id = self.context.ids.member;
        }
        mutant!(let _rewritten = Some(&mut request).map(|request| self.context.env.observer.proposing(request)));
        let len = request.encoded_len();
        let fits = quota::entry_bytes(&request, len, published) <= self.context.config.max_request_bytes;
        // This field does not count against the client's limit.
        if published.bump().0 != 0 && !self.context.incarnation.is_unknown() {
            request.revision_bump = published.bump().0;
        }
        let len = if request.revision_bump == 0 { len } else { request.encoded_len() };
        let data = fits.then(|| {
            let mut data = Data::from_iter(std::iter::repeat_n(0, len));
            request.encode_raw(&mut Data::get_mut(&mut data).expect("the buffer is not shared yet"));
            data
        });
        Prepared { id, data, kind: RequestKind::of(&request), cost: quota::cost(&request), requester: None }
    }

    /// Proposes a request, and waits until this member has applied it.
    ///
    /// The same request may be submitted again only after [`RequestError::TooManyRequests`], because that error
    /// guarantees that the request is not in any member's Raft log.
    pub async fn submit(&self, request: &Prepared, only_in_term: Option<u64>) -> Answer {
        if self.lags() {
            self.context.metrics.limits.apply_backlog.reached.inc();
            return Err(RequestError::TooManyRequests);
        }
        let id = request.id;
        let data = request.data.as_ref().ok_or(RequestError::RequestTooLarge)?;
        failpoint!(self.context, "propose.before");
        let first_leader = self.standing().leader;
        let began = self.context.now();
        let deadline = began + self.context.request_timeout();
        let mut awaited = self.await_until(id, deadline);
        let audit = self.context.audit.as_ref().zip(request.requester.as_deref());
        audit.inspect(|(audit, requester)| audit.proposing(id, Requester::clone(requester), began));
        let forget = || audit.map(|(audit, _)| audit.take(id, ""));
        self.try_send_input(Input::Propose { data: Data::clone(data), only_in_term, id })
            .inspect_err(|_| _ = forget())?;
        awaited.is_proposed = true;
        let mut outcome = awaited.await;
        // Only these errors prove that the request is in no Raft log.
        if matches!(outcome, Err(RequestError::TooManyRequests | RequestError::NotLeader)) {
            forget();
        }
        if matches!(outcome, Err(RequestError::Timeout)) && deadline <= self.context.now() {
            let leader = self.standing().leader;
            if leader.is_none() || leader != first_leader {
                outcome = Err(RequestError::TimeoutLeaderFail);
            }
        }
        failpoint!(self.context, "propose.finished");
        let success = outcome.as_ref().is_ok_and(|reply| reply.result.is_ok());
        self.context.metrics.request_duration.observe(request.kind, success, self.context.since(began));
        if outcome.is_err() {
            self.context.metrics.proposal_failed();
        }
        outcome
    }

    /// Runs the single timer shared by all proposals. It fails each one at its deadline, and all of them at shutdown.
    pub async fn time_out(self: Arc<Self>) {
        let mut pause = self.context.request_timeout();
        while self.context.sleep(pause).await.is_ok() {
            let now = self.context.now();
            self.context.audit.iter().for_each(|audit| audit.expire(now));
            pause = (self.waiters.time_out(now) - now).clamp(TIME_OUT_STEP, self.context.request_timeout());
        }
        self.waiters.stop();
    }

    /// Like [`Consensus::read_barrier`], but for lease operations, which are not rejected under heavy read load.
    pub async fn lease_barrier(&self) -> Result<(), RequestError> {
        self.barrier(true).await
    }

    pub(crate) async fn barrier(&self, for_leases: bool) -> Result<(), RequestError> {
        mutant!(self.context.config.mutants, ReadThroughLog =>
            return Box::pin(self.propose(pb::InternalRaftRequest::default())).await.map(|_| ()));
        failpoint!(self.context, "read.before_index");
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
        failpoint!(self.context, "read.confirmed");
        if index <= self.shared.applied_index() {
            return Ok(());
        }
        // Boxed so that this rarely needed future does not increase the size of every read's future.
        Box::pin(self.shared.wait_applied(index, self.context.now() + self.context.request_timeout())).await
    }

    /// Succeeds if a quorum confirms that this member still leads `term`.
    ///
    /// A leader that has been deposed without its knowledge has outdated members, and may have missed that authentication was
    /// enabled. It needs this confirmation for a response that comes from its own state, and not from an entry that it commits.
    pub async fn confirm_leadership(&self, term: u64) -> Result<(), RequestError> {
        mutant!(self.context.config.mutants, DeposedLeaderResponds => return Ok(()));
        self.read_barrier().await?;
        if self.leader_term() == Some(term) { Ok(()) } else { Err(RequestError::NotLeader) }
    }

    /// Returns the driver's view of the other members' health.
    pub async fn health(&self) -> Result<Health, RequestError> {
        loop {
            let (reply, health) = oneshot::channel();
            self.try_send_input(Input::Health { reply })?;
            let health = health.await.map_err(|_| RequestError::Stopped)?;
            // This lasts for at most one election timeout.
            if !health.awaits_responses {
                return Ok(health);
            }
            self.context.sleep(self.context.config.heartbeat_interval).await?;
        }
    }

    /// Queues an input for the driver. Fails if the queue is full or the driver has stopped.
    pub fn try_send_input(&self, input: Input) -> Result<(), RequestError> {
        self.inputs.try_send(input).map_err(|error| match error {
            TrySendError::Full(_) => RequestError::TooManyRequests,
            TrySendError::Closed(_) => RequestError::Stopped,
        })
    }

    /// Payload bytes of the entries in memory, as of the driver's last tick.
    pub fn kept_bytes(&self) -> u64 {
        self.kept_bytes.load(Ordering::Relaxed)
    }

    /// Called by the driver to update [`Consensus::kept_bytes`].
    pub fn publish_kept_bytes(&self, bytes: usize) {
        self.kept_bytes.store(bytes as u64, Ordering::Relaxed);
    }

    /// The driver's queue.
    pub fn inputs(&self) -> &Sender<Input> {
        &self.inputs
    }

    /// Allocates a unique request ID.
    pub fn next_request_id(&self) -> u64 {
        self.next_request.fetch_add(1, Ordering::Relaxed)
    }

    /// Registers a waiter, without a deadline, for request `id`.
    pub(crate) fn await_answer(&self, id: u64) -> Awaited<'_> {
        self.await_until(id, Duration::MAX)
    }

    fn await_until(&self, id: u64, deadline: Duration) -> Awaited<'_> {
        self.waiters.add(id, deadline);
        self.context.metrics.proposal_pending(1);
        Awaited { consensus: self, id, is_answered: false, is_proposed: false }
    }

    /// Whether a caller on this member is waiting for request `id`.
    pub fn awaits(&self, id: u64) -> bool {
        self.waiters.awaits(id)
    }

    /// Like [`Consensus::awaits`], for a request that any member [prepared](Consensus::prepare). Most such requests
    /// come from other members, which the ID reveals without taking a lock.
    pub fn awaits_prepared(&self, id: u64) -> bool {
        let own = self.next_request.load(Ordering::Relaxed).wrapping_sub(self.first_request);
        id.wrapping_sub(self.first_request) < own && self.waiters.awaits(id)
    }

    /// Delivers the result of request `id` to its waiting caller, if there is one.
    pub fn answer(&self, id: u64, answer: Answer) {
        self.waiters.answer(id, answer);
    }

    /// The requests that are waiting for their entries to be applied.
    pub fn waiters(&self) -> &Waiters {
        &self.waiters
    }
}

/// The future of a pending request. Dropping it unregisters the waiter.
pub(crate) struct Awaited<'a> {
    consensus: &'a Consensus,
    id: u64,
    is_answered: bool,
    /// As in etcd, a proposal counts as failed if its caller cancels it or reaches its own deadline.
    is_proposed: bool,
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
        mutant!(self.consensus.context.config.mutants, AbandonedProposalStays, when !self.is_answered =>
            self.is_answered = true);
        if !self.is_answered {
            self.consensus.waiters.forget(self.id);
            if self.is_proposed {
                self.consensus.context.metrics.proposal_failed();
            }
        }
        self.consensus.context.metrics.proposal_pending(-1);
    }
}
