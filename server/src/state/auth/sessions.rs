//! The tokens that a member knows, by their SHA-256: simple ones from the log, signed ones once they were verified.
//!
//! No part of the replicated state, for they end by this member's clock. Who is forgotten, as by a restart or in a snapshot, logs
//! in again. Nothing is taken out when a password changes: a session names the revision of its login, and is judged by that.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use evenkeel_auth::Caller;
use evenkeel_proto::etcdserverpb as pb;
use sha2::{Digest, Sha256};

use crate::config::auth::Tokens;
use crate::env::Context;

/// With more, the tenth that has been idle longest is forgotten.
const SESSIONS_MAX: usize = 100_000;

/// What is kept of a token.
pub type Fingerprint = [u8; 32];

/// Of this token.
pub fn fingerprint(token: &[u8]) -> Fingerprint {
    Sha256::digest(token).into()
}

/// Whom tokens stand for.
#[derive(Default)]
pub struct Sessions(Mutex<BTreeMap<Fingerprint, Session>>);

/// What a token stands for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Session {
    /// Whom.
    pub caller: Caller,
    /// By the monotonic clock.
    pub used_at: Duration,
    /// By the wall clock, however much it is used.
    pub expires_at: Option<Duration>,
}

impl Sessions {
    /// Takes the login of an entry that was applied.
    pub fn logged_in(&self, context: &Context, request: &pb::InternalRaftRequest) {
        let (Some(login), Tokens::Simple) = (&request.login, &context.config.auth.tokens) else { return };
        // A start reads the log again, which must not bring back what has ended. Later the clocks need not agree.
        let age = context.env.clock.wall().saturating_sub(Duration::from_secs(login.given_at_seconds));
        let is_over = context.life.is_starting() && context.config.auth.token_ttl <= age;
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

    /// The session of a token that has been idle for less than `ttl`, and is in use `now`.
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
