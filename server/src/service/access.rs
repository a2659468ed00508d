//! Who calls, and whether it may: what a member can say before a call has cost anything.
//!
//! A member may lag. So it refuses nobody before it has caught up, or a token or grant would fail that was acknowledged a moment
//! ago. And what it allows here is asked again where it counts: a write when it is applied, a read of the state that answers it,
//! and a forwarded request by the leader. A member that knows its users to be outdated allows nothing (`auth/freshness.rs`).

use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use evenkeel_auth::{Caller, Operation, Proof};

use super::auth::freshness::Freshness;
use super::auth::jwt;
use super::{Asker, Parts};
use crate::config::auth::Tokens;
use crate::consensus::Consensus;
use crate::env::Context;
use crate::error::RequestError;
use crate::state::auth::needs::Needs;
use crate::state::auth::sessions::{Session, fingerprint};
use crate::state::shared::Shared;

/// What a port knows of the other end of a connection. Goes with each request.
#[derive(Clone, Debug, Default)]
pub struct Origin {
    /// None through a socket in the file system.
    pub address: Option<IpAddr>,
    /// The common name of its certificate, which was verified.
    pub name: Option<Arc<str>>,
}

/// By how recent a state a call is judged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Judged {
    /// Is answered without a leader, and then refused without one too.
    Locally,
    /// Is refused only by a state that has all that was acknowledged.
    Usually,
    /// Is also allowed only by such a state: it changes the cluster, and a leader of an older build does not check again.
    Finally,
}

/// The client of one call.
#[derive(Clone, Default)]
pub(super) struct Client {
    /// Settled when a stream opens: its token need not outlive it.
    pub(super) caller: Caller,
    token: Option<Bytes>,
    certified: Option<Arc<str>>,
}

/// Asks the users and roles.
pub(super) struct Access {
    context: Arc<Context>,
    shared: Arc<Shared>,
    consensus: Arc<Consensus>,
    pub(super) freshness: Arc<Freshness>,
}

impl Access {
    pub(super) fn new(parts: &Parts<'_>) -> Access {
        Access {
            context: parts.context.clone(),
            shared: parts.shared.clone(),
            consensus: parts.consensus.clone(),
            freshness: Arc::new(Freshness::new(parts)),
        }
    }

    /// Who has sent this.
    pub(super) fn client(&self, asker: &Asker) -> Client {
        let certified = asker.certified().filter(|_| self.context.config.auth.by_certificate).cloned();
        let mut client = Client { caller: Caller::Nobody, token: asker.token().cloned(), certified };
        self.identify(&mut client);
        client
    }

    fn identify(&self, client: &mut Client) {
        client.caller = match (&client.caller, &client.token, &client.certified) {
            (Caller::User(..), ..) => return,
            (_, Some(token), _) => self.holder(token).unwrap_or(Caller::BadToken),
            (_, None, Some(name)) => Caller::User(name.clone(), Proof::Certificate),
            (_, None, None) => Caller::Nobody,
        };
    }

    fn holder(&self, token: &[u8]) -> Option<Caller> {
        let Context { config, env, .. } = &*self.context;
        let token = token.strip_prefix(b"Bearer ").unwrap_or(token);
        let (sessions, known_by, now) = (self.shared.sessions(), fingerprint(token), self.context.now());
        if let Some(session) = sessions.resume(&known_by, now, config.auth.token_ttl) {
            return session.expires_at.is_none_or(|end| env.clock.wall() < end).then_some(session.caller);
        }
        let Tokens::Jwt(keys) = &config.auth.tokens else { return None };
        let (caller, end) = jwt::verify(&*env.secrets, &keys.method, token, env.clock.wall())?;
        sessions.add(known_by, Session { caller: caller.clone(), used_at: now, expires_at: Some(end) });
        Some(caller)
    }

    /// Whether anything has to be asked at all. A token may be the first sign of users at a member that lags.
    pub(super) fn concerns(&self, client: &Client) -> bool {
        self.shared.published().may_have_users() || client.token.is_some()
    }

    /// Whether `client` may ask for `request`.
    pub(super) async fn admit(
        &self,
        client: &mut Client,
        request: &impl Needs,
        judged: Judged,
    ) -> Result<(), RequestError> {
        if self.concerns(client) || self.freshness.is_in_doubt() {
            Box::pin(self.allow(client, &request.needs(), judged)).await
        } else {
            Ok(())
        }
    }

    /// Whether `client` may do `operation`.
    pub(super) async fn allow(
        &self,
        client: &mut Client,
        operation: &Operation<'_>,
        judged: Judged,
    ) -> Result<(), RequestError> {
        if *operation == Operation::Open {
            return Ok(());
        }
        if self.freshness.is_in_doubt() {
            Box::pin(self.freshness.confirm()).await?;
        }
        if !self.concerns(client) {
            return Ok(());
        }
        let ask = |client: &mut Client| {
            self.identify(client);
            let Some(auth) = self.shared.published().auth() else { return Ok(()) };
            auth.authorise(&client.caller, operation, &*self.shared)
        };
        let mut verdict = ask(client);
        let catches_up = match judged {
            Judged::Locally => verdict.is_err() && self.consensus.standing().leader.is_some(),
            Judged::Usually => verdict.is_err() || client.caller == Caller::BadToken,
            Judged::Finally => true,
        };
        if catches_up {
            // On the heap: every call would carry room for it.
            Box::pin(self.consensus.read_barrier()).await?;
            verdict = ask(client);
        }
        verdict?;
        // It was recent enough when it came. From here on only a change that concerns it ends it.
        if let Caller::User(_, proof) = &mut client.caller
            && let Proof::Signed(at) = *proof
        {
            *proof = Proof::Login(at);
        }
        Ok(())
    }
}
