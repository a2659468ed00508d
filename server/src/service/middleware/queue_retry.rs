//! Retries requests that find one of this member's queues full, for at most one request timeout.
//!
//! etcd returns "too many requests" only for writes, and only while many committed entries are not yet applied. Its
//! clients do not retry that error, so they must not receive it merely because a burst coincided with an election.
//! Retrying is safe because a request that a queue rejected is in no Raft log.

use crate::consensus::waiters::Answer;
use crate::consensus::{Consensus, Prepared};
use crate::error::RequestError;
use crate::member::Context;

/// Calls [`Consensus::submit`], and retries while the queue is full.
pub(in crate::service) async fn propose(context: &Context, consensus: &Consensus, request: &Prepared) -> Answer {
    match consensus.submit(request, None).await {
        Err(RequestError::TooManyRequests) if !consensus.lags() => {}
        outcome => return outcome,
    }
    // Boxed, so that the retry state does not enlarge the future of every call.
    Box::pin(again(context, || consensus.submit(request, None), || consensus.lags())).await
}

/// Calls [`Consensus::read_barrier`], and retries while the queue is full.
pub(in crate::service) async fn read_barrier(context: &Context, consensus: &Consensus) -> Result<(), RequestError> {
    match consensus.read_barrier().await {
        Err(RequestError::TooManyRequests) => Box::pin(again(context, || consensus.read_barrier(), || false)).await,
        outcome => outcome,
    }
}

async fn again<T, F: Future<Output = Result<T, RequestError>>>(
    context: &Context,
    attempt: impl Fn() -> F,
    refusal_stands: impl Fn() -> bool,
) -> Result<T, RequestError> {
    let attempts = async {
        loop {
            context.sleep(context.config.heartbeat_interval).await?;
            match attempt().await {
                Err(RequestError::TooManyRequests) if !refusal_stands() => {}
                outcome => return outcome,
            }
        }
    };
    tokio::select! {
        biased;
        outcome = attempts => outcome,
        () = context.timer(context.request_timeout()) => Err(RequestError::Timeout),
    }
}
