//! The auth tokens that a member knows, by SHA-256: simple tokens from the Raft log, and JWTs that it has verified.
//!
//! Tokens are not part of the replicated state, because they expire by this member's clock. If a token is lost, for
//! example in a restart or a snapshot installation, its client logs in again. A password change removes no token.
//! Instead, each session records the auth revision of its login, and authorization checks that revision.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use evenkeel_auth::Caller;
use evenkeel_proto::etcdserverpb as pb;
use sha2::{Digest, Sha256};

use crate::config::auth::Tokens;
use crate::member::Context;

/// At this many sessions, the least recently used tenth is evicted.
const SESSIONS_MAX: usize = 100_000;

/// The SHA-256 of a token. The token itself is not stored.
pub type Fingerprint = [u8; 32];

/// Computes the fingerprint of `token`.
pub fn fingerprint(token: &[u8]) -> Fingerprint {
    Sha256::digest(token).into()
}

/// The sessions, by token fingerprint.
#[derive(Default)]
pub struct Sessions(Mutex<BTreeMap<Fingerprint, Session>>);

/// The session that a token identifies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Session {
    /// The authenticated user.
    pub caller: Caller,
    /// The time of the last use, on the monotonic clock.
    pub used_at: Duration,
    /// The absolute expiry time on the wall clock, which use does not extend.
    pub expires_at: Option<Duration>,
}

impl Sessions {
    /// Registers the token of an applied login entry.
    pub fn logged_in(&self, context: &Context, request: &pb::InternalRaftRequest) {
        let (Some(login), Tokens::Simple) = (&request.login, &context.config.auth.tokens) else { return };
        // Replaying the WAL at startup must not revive expired tokens. After startup the age is not checked, so the
        // members' clocks need not agree.
        let age = context.env.clock.wall().saturating_sub(Duration::from_secs(login.given_at_seconds));
        let is_over = context.lifecycle.is_starting() && context.config.auth.token_ttl <= age;
        if let (Ok(token), false) = (login.token_sha256[..].try_into(), is_over) {
            self.add(token, Session { caller: super::caller(request), used_at: context.now(), expires_at: None });
        }
    }

    /// Remembers a token.
    pub fn add(&self, token: Fingerprint, session: Session) {
        let mut all = self.0.lock().expect("not poisoned");
        if SESSIONS_MAX <= all.len() {
            let mut used: Vec<_> = all.iter().map(|(token, session)| (session.used_at, *token)).collect();
            for (_, token) in used.select_nth_unstable(SESSIONS_MAX / 10).0 {
                all.remove(token);
            }
        }
        all.insert(token, session);
    }

    /// Removes the sessions that have been idle for `ttl`.
    pub(crate) fn remove_expired(&self, now: Duration, ttl: Duration) {
        self.0.lock().expect("not poisoned").retain(|_, session| now.saturating_sub(session.used_at) < ttl);
    }

    /// Returns the number of sessions that have been idle for `time`.
    pub(crate) fn count_idle(&self, now: Duration, time: Duration) -> usize {
        let all = self.0.lock().expect("not poisoned");
        all.values().filter(|session| time <= now.saturating_sub(session.used_at)).count()
    }

    /// Returns the token's session if it has been idle for less than `ttl`, and marks it as used at `now`.
    pub fn resume(&self, token: &Fingerprint, now: Duration, ttl: Duration) -> Option<Session> {
        let mut all = self.0.lock().expect("not poisoned");
        let session = all.get_mut(token).filter(|session| now.saturating_sub(session.used_at) < ttl)?;
        session.used_at = now;
        Some(session.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(sessions: &Sessions, second: usize) -> Fingerprint {
        let mut token = [0; 32];
        token[..size_of::<usize>()].copy_from_slice(&second.to_be_bytes());
        sessions.add(
            token,
            Session { caller: Caller::Nobody, used_at: Duration::from_secs(second as u64), expires_at: None },
        );
        token
    }

    #[test]
    fn a_token_lives_while_it_is_used_and_does_not_come_back() {
        let sessions = Sessions::default();
        let token = add(&sessions, 0);
        let lives = |second| sessions.resume(&token, Duration::from_secs(second), Duration::from_secs(300)).is_some();
        assert_eq!([299, 598, 898, 899].map(lives), [true, true, false, false]);
    }

    #[test]
    fn expired_tokens_are_removed_and_valid_ones_stay() {
        let sessions = Sessions::default();
        let now = Duration::from_secs(300);
        let ttl = Duration::from_secs(300);
        let [_, valid] = [0, 1].map(|second| add(&sessions, second));
        sessions.remove_expired(now, ttl);
        assert_eq!(sessions.count_idle(now, Duration::ZERO), 1);
        assert!(sessions.resume(&valid, now, ttl).is_some());
    }

    #[test]
    fn of_too_many_tokens_the_idle_ones_go() {
        let sessions = Sessions::default();
        let tokens: Vec<_> = (0..SESSIONS_MAX).map(|second| add(&sessions, second)).collect();
        let lives =
            |place: usize| sessions.resume(&tokens[place], Duration::from_secs(1 << 20), Duration::MAX).is_some();
        assert!(lives(0));
        add(&sessions, SESSIONS_MAX);
        assert_eq!([0, 1, SESSIONS_MAX / 2].map(lives), [true, false, true]);
    }
}
