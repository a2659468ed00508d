//! A request that finds a queue of this member full waits for room, for one request timeout at most.
//!
//! etcd says "too many requests" only to a write, and only while much is committed that is not applied. Its clients do not try
//! that again. So they must not hear it because a burst met an election. What a queue refused is in no log.

use evenkeel_auth::Caller;
use evenkeel_proto::etcdserverpb as pb;

use crate::consensus::Consensus;
use crate::consensus::waiters::Answer;
use crate::env::Context;
use crate::error::RequestError;

/// [`Consensus::propose_for`], once there is room.
pub(super) async fn propose(
    context: &Context,
    consensus: &Consensus,
    caller: &Caller,
    request: &pb::InternalRaftRequest,
) -> Answer {
    let lags = || {
        let raft = consensus.raft_status();
        raft.applied + (context.config.limits.apply_backlog as u64) < raft.committed
    };
    with_room(context, || consensus.propose_for(caller, request.clone()), lags).await
}

/// [`Consensus::read_barrier`], once there is room.
pub(super) async fn read_barrier(context: &Context, consensus: &Consensus) -> Result<(), RequestError> {
    with_room(context, || consensus.read_barrier(), || false).await
}

async fn with_room<T, F: Future<Output = Result<T, RequestError>>>(
    context: &Context,
    attempt: impl Fn() -> F,
    refusal_stands: impl Fn() -> bool,
) -> Result<T, RequestError> {
    let waits = |error: &RequestError| *error == RequestError::TooManyRequests && !refusal_stands();
    match attempt().await {
        Err(error) if waits(&error) => {}
        outcome => return outcome,
    }
    // On the heap: every call would carry room for it.
    let again = Box::pin(async {
        loop {
            context.sleep(context.config.heartbeat_interval).await?;
            match attempt().await {
                Err(error) if waits(&error) => {}
                outcome => return outcome,
            }
        }
    });
    tokio::select! {
        biased;
        outcome = again => outcome,
        () = context.timer(context.request_timeout()) => Err(RequestError::Timeout),
    }
}
