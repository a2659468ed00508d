//! Authentication and authorization of a call before any work is done for it.
//!
//! A member may lag, so it catches up before it rejects a caller. Otherwise a token or permission that was just
//! acknowledged could fail. A call that is allowed here is authorized again later: a write when it is applied, a read
//! against the state that serves it, and a forwarded request by the leader. A member that knows that its users are
//! outdated allows nothing that needs authorization (see `auth/freshness.rs`).

use std::sync::Arc;

use bytes::Bytes;
use evenkeel_auth::{Caller, Operation, Proof};
use evenkeel_raft::mutant;

use crate::config::auth::Tokens;
use crate::consensus::Consensus;
use crate::error::RequestError;
use crate::member::Context;
use crate::member::audit::Requester;
use crate::release::Release;
use crate::service::Dependencies;
use crate::service::auth::freshness::Freshness;
use crate::service::auth::jwt;
use crate::state::auth::needs::Needs;
use crate::state::auth::sessions::{Session, fingerprint};
use crate::state::shared::Shared;
use crate::transport::CallInfo;

/// How recent the state must be against which a call is authorized.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::service) enum AuthConsistency {
    /// The call is served without a leader, so it may also be rejected without one.
    Locally,
    /// The call is rejected only by a state that includes every acknowledged change.
    Usually,
    /// The call is both allowed and rejected only by an up-to-date state. It changes the cluster, and a leader that
    /// runs an older build does not authorize it again.
    Finally,
}

/// The client of one call.
#[derive(Clone, Default)]
pub(in crate::service) struct Client {
    /// The identity is fixed when a stream opens, so the stream may outlive its token.
    pub(in crate::service) caller: Caller,
    token: Option<Bytes>,
    certified: Option<Arc<str>>,
    /// The connection, for the requests on a stream.
    pub(super) requester: Requester,
}

/// Checks calls against the users and roles.
pub(in crate::service) struct Access {
    context: Arc<Context>,
    shared: Arc<Shared>,
    consensus: Arc<Consensus>,
    pub(in crate::service) freshness: Arc<Freshness>,
}

impl Access {
    pub(in crate::service) fn new(parts: &Dependencies<'_>) -> Access {
        Access {
            context: parts.context.clone(),
            shared: parts.shared.clone(),
            consensus: parts.consensus.clone(),
            freshness: Arc::new(Freshness::new(parts)),
        }
    }

    /// Identifies the client of a call.
    pub(in crate::service) fn client(&self, call_info: &CallInfo) -> Client {
        let certified = call_info.certified().filter(|_| self.context.config.auth.by_certificate).cloned();
        let token = call_info.token().cloned();
        let requester = call_info.requester(&Caller::Nobody);
        let mut client = Client { caller: Caller::Nobody, token, certified, requester };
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
        let token = without_scheme(token);
        let sessions = self.shared.sessions();
        let known_by = fingerprint(token);
        let now = self.context.now();
        if let Some(session) = sessions.resume(&known_by, now, config.auth.token_ttl) {
            mutant!(config.mutants, TokenOutlivesPassword, when session.expires_at.is_none() =>
            if let Caller::User(name, Proof::Login(at)) = session.caller.clone() {
                return Some(Caller::User(name, Proof::Watching(at)));
            });
            let is_valid = session.expires_at.is_none_or(|end| env.clock.wall() < end);
            mutant!(config.mutants, CachedTokenNeverExpires, differs !is_valid => let is_valid = true);
            return is_valid.then_some(session.caller);
        }
        let Tokens::Jwt(keys) = &config.auth.tokens else { return None };
        let (caller, end) = jwt::verify(&*env.secrets, &keys.method, token, env.clock.wall())
            .filter(|(_, end)| env.clock.wall() < *end)?;
        sessions.add(known_by, Session { caller: caller.clone(), used_at: now, expires_at: Some(end) });
        Some(caller)
    }

    /// At release level 3.5, identifies the client of a keep-alive stream even by an expired JWT. etcd 3.5.21 does not check
    /// keep-alives, so clients such as Patroni do not log in again for them. The user gains only what a stream that has
    /// outlived its token allows anyway: its permissions apply, and a new password ends its access.
    pub(in crate::service) fn for_keep_alive(&self, mut client: Client) -> Client {
        let Context { config, env, .. } = &*self.context;
        if let (Release::V3_5, Caller::BadToken, Some(token), Tokens::Jwt(keys)) =
            (config.release, &client.caller, &client.token, &config.auth.tokens)
            && let Some((caller, _)) = jwt::verify(&*env.secrets, &keys.method, without_scheme(token), env.clock.wall())
        {
            client.caller = caller;
        }
        client
    }

    /// Whether the call needs an authorization check. On a lagging member, a token may be the first sign that users
    /// exist.
    pub(in crate::service) fn concerns(&self, client: &Client) -> bool {
        self.shared.published().may_have_users() || client.token.is_some()
    }

    /// Checks that `client` may send `request`.
    pub(in crate::service) async fn admit(
        &self,
        client: &mut Client,
        request: &impl Needs,
        judged: AuthConsistency,
    ) -> Result<(), RequestError> {
        if self.concerns(client) || self.freshness.is_in_doubt() {
            Box::pin(self.allow(client, &request.needs(), judged)).await
        } else {
            Ok(())
        }
    }

    /// Checks that `client` may perform `operation`.
    pub(in crate::service) async fn allow(
        &self,
        client: &mut Client,
        operation: &Operation<'_>,
        judged: AuthConsistency,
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
            AuthConsistency::Locally => verdict.is_err() && self.consensus.standing().leader.is_some(),
            AuthConsistency::Usually => verdict.is_err() || client.caller == Caller::BadToken,
            AuthConsistency::Finally => true,
        };
        if catches_up {
            mutant!(self.context.config.mutants, TokenCheckNotRetried =>
                Box::pin(self.consensus.barrier(false)).await?);
            // Boxed, so that the barrier does not enlarge the future of every call.
            Box::pin(self.consensus.read_barrier()).await?;
            verdict = ask(client);
        }
        verdict?;
        // The token was recent enough on arrival. From now on, only a change that affects its user invalidates it.
        if let Caller::User(_, proof) = &mut client.caller
            && let Proof::Signed(at) = *proof
        {
            *proof = Proof::Login(at);
        }
        Ok(())
    }
}

fn without_scheme(token: &[u8]) -> &[u8] {
    token.strip_prefix(b"Bearer ").unwrap_or(token)
}
