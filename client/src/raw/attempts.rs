//! The retry loop for calls.
//!
//! A write is retried only if every earlier attempt is known not to have been applied. The deadline and the exponential
//! backoff limit the number of attempts.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;

use super::login::LOGINS_MAX;
use super::{Call, Channel, Receiver};
use crate::balancer::PickPolicy;
use crate::error::{Error, Result};
use crate::link::{Attempt, Exchange, Shape};
use crate::mutant;

/// A call avoids silent members for this multiple of the health check timeout (`check_timeout`). That is long enough
/// for the other members to elect a leader.
const AVOID_SILENT_FACTOR: u32 = 3;

impl Channel {
    /// Starts a call and returns it with its first response. The future is boxed, so that it is compiled once and the
    /// callers' futures stay small.
    pub(crate) fn begin<'a>(
        &'a self,
        call: &'a Call<'a>,
        shape: Shape<'a>,
    ) -> BoxFuture<'a, Result<(Receiver, Bytes)>> {
        Box::pin(async move {
            let deadline = self.balancer.clock.after(call.timeout.unwrap_or(self.balancer.options.timeout));
            let mut logins = 0;
            let mut is_in_doubt = false;
            let error = loop {
                let token: Arc<str> = match self.token(deadline).await {
                    Ok(token) => token,
                    Err(error) => break error,
                };
                match self.attempts(call, shape, &token, deadline, &mut is_in_doubt).await {
                    Ok((exchange, answer)) => return Ok((Receiver { exchange, channel: self.clone(), token }, answer)),
                    Err(error) if !self.drops_token(&error, &token) => break error,
                    Err(error) if logins == LOGINS_MAX => break Error::Unavailable(error.into()),
                    Err(_) => logins += 1,
                }
            };
            Err(match error {
                Error::Unavailable(status) if is_in_doubt => Error::InDoubt(status),
                Error::Refused(status) if is_in_doubt && call.writes => Error::InDoubt(status),
                error => error,
            })
        })
    }

    /// Tries the call with one token until it succeeds or cannot be retried, and then returns the last error. Sets
    /// `is_in_doubt` if any attempt may have been applied.
    pub(super) async fn attempts(
        &self,
        call: &Call<'_>,
        shape: Shape<'_>,
        token: &str,
        deadline: Duration,
        is_in_doubt: &mut bool,
    ) -> Result<(Exchange, Bytes)> {
        let balancer = &self.balancer;
        let clock = balancer.clock;
        let options = &balancer.options;
        let is_balanced = !balancer.is_pinned;
        let attempt = Attempt { call, shape, token, deadline, is_balanced };
        let choosy_until = clock.after(options.check_timeout.saturating_mul(AVOID_SILENT_FACTOR));
        let waits = is_balanced && call.attempts_max.is_none();
        let mut wish = if waits { PickPolicy::Best } else { PickPolicy::Now };
        let mut failures = 0u32;
        loop {
            let link = balancer.pick(wish, deadline).await?;
            let error = match Exchange::begin(&link, &attempt).await {
                Ok(begun) => return Ok(begun),
                Err(error) => error,
            };
            *is_in_doubt |= error.may_have_happened();
            // The first failure most likely affects only that member, so the first retry has no backoff.
            let next = if failures == 0 { clock.now() } else { clock.after(balancer.pause(failures)) };
            let has_attempts = call.attempts_max.is_none_or(|most| failures + 1 < most);
            let can_retry = is_balanced && error.is_transient() && next < deadline && has_attempts;
            let is_safe = call.is_repeatable || !error.may_have_happened();
            mutant!(options, RepeatsDoubtfulWrite, when can_retry && !is_safe => let is_safe = true);
            if !(can_retry && is_safe) {
                return Err(error);
            }
            if 0 < failures {
                clock.timer(next).await;
            }
            if waits && choosy_until <= next {
                wish = PickPolicy::Any;
            }
            failures = failures.saturating_add(1);
        }
    }
}
