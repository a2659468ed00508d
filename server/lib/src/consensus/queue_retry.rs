//! Retries requests that find one of this member's queues full, for at most one request timeout.
//!
//! etcd returns "too many requests" only for writes, and only while many committed entries are not yet applied. Its
//! clients do not retry that error, so they must not receive it merely because a burst coincided with an election.
//! Retrying is safe because a request that a queue rejected is in no Raft log.

use super::waiters::Answer;
use super::{Consensus, Prepared};
use crate::error::RequestError;

impl Consensus {
    /// Calls [`Consensus::submit`], and retries while the queue is full.
    pub async fn submit_with_retries(&self, request: &Prepared) -> Answer {
        match self.submit(request, None).await {
            Err(RequestError::TooManyRequests) if !self.lags() => {}
            outcome => return outcome,
        }
        // Boxed, so that the retry state does not enlarge the future of every call.
        Box::pin(self.again(|| self.submit(request, None), || self.lags())).await
    }

    /// Resolves once this member has applied everything that was acknowledged anywhere before the call. Waits while the queue of
    /// reads is full.
    pub async fn read_barrier(&self) -> Result<(), RequestError> {
        match self.barrier(false).await {
            Err(RequestError::TooManyRequests) => Box::pin(self.again(|| self.barrier(false), || false)).await,
            outcome => outcome,
        }
    }

    async fn again<T, F: Future<Output = Result<T, RequestError>>>(
        &self,
        attempt: impl Fn() -> F,
        refusal_stands: impl Fn() -> bool,
    ) -> Result<T, RequestError> {
        let attempts = async {
            loop {
                self.context.sleep(self.context.config.heartbeat_interval).await?;
                match attempt().await {
                    Err(RequestError::TooManyRequests) if !refusal_stands() => {}
                    outcome => return outcome,
                }
            }
        };
        tokio::select! {
            biased;
            outcome = attempts => outcome,
            () = self.context.timer(self.context.request_timeout()) => Err(RequestError::Timeout),
        }
    }
}
