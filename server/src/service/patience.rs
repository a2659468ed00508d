//! A request that finds a queue of this member full waits for room, for one request timeout at most.
//!
//! etcd says "too many requests" only to a write, and only while much is committed that is not applied. Its clients do not try
//! that again. So they must not hear it because a burst met an election. What a queue refused is in no log.

use crate::consensus::waiters::Answer;
use crate::consensus::{Consensus, Prepared};
use crate::env::Context;
use crate::error::RequestError;

/// [`Consensus::submit`], once there is room.
pub(super) async fn propose(context: &Context, consensus: &Consensus, request: &Prepared) -> Answer {
    match consensus.submit(request, None).await {
        Err(RequestError::TooManyRequests) if !consensus.lags() => {}
        outcome => return outcome,
    }
    // On the heap: every call would carry room for it.
    Box::pin(again(context, || consensus.submit(request, None), || consensus.lags())).await
}

/// [`Consensus::read_barrier`], once there is room.
pub(super) async fn read_barrier(context: &Context, consensus: &Consensus) -> Result<(), RequestError> {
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
