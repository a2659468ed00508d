//! Obtains the auth token that calls send. When a member rejects the token, one login renews it for all rejected calls.
//!
//! The login runs in its own task. If it ran in the caller's future, a watch that is not being polled could block all
//! other calls.

use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use evenkeel_proto::etcdserverpb as pb;
use prost::Message;
use tokio::sync::SetOnce;
use tonic::Code;

use super::{Call, Channel, decode};
use crate::error::{Error, Result};
use crate::link::Shape;
use crate::locked;
use crate::options::ConnectOptions;

/// The maximum number of new tokens for one call. One is not enough, because a change of users or roles between the
/// login and the call can invalidate the token.
pub(super) const LOGINS_MAX: u32 = 3;
/// The maximum duration of one login, so that its task ends even if the client has no timeout.
const LOGIN_TIME_MAX: Duration = Duration::from_secs(60);

pub(super) struct Login {
    /// `None` means that the client must log in first. An empty token means that no token is needed.
    token: Mutex<Option<Arc<str>>>,
    under_way: Mutex<Weak<SetOnce<Result<Arc<str>>>>>,
}

impl Login {
    pub fn new(options: &ConnectOptions) -> Login {
        let token = options.token.as_deref().or(options.user.is_none().then_some(""));
        Login { token: Mutex::new(token.map(Arc::from)), under_way: Default::default() }
    }

    /// Returns an independent login state that starts with the same token and does not wait for this one's logins.
    pub fn fork(&self) -> Login {
        Login { token: Mutex::new(self.known()), under_way: Default::default() }
    }

    fn known(&self) -> Option<Arc<str>> {
        locked(&self.token).clone()
    }
}

impl Channel {
    /// Returns the token, logging in if necessary. The call that needs the token has not been sent yet, so errors are
    /// never `InDoubt`.
    pub(super) async fn token(&self, deadline: Duration) -> Result<Arc<str>> {
        match self.login.known() {
            Some(token) => Ok(token),
            None => Box::pin(self.await_login(deadline)).await,
        }
    }

    async fn await_login(&self, deadline: Duration) -> Result<Arc<str>> {
        loop {
            let (outcome, is_ours) = {
                let mut under_way = locked(&self.login.under_way);
                let theirs = under_way.upgrade().filter(|outcome| !outcome.initialized());
                let is_ours = theirs.is_none();
                let outcome = theirs.unwrap_or_default();
                *under_way = Arc::downgrade(&outcome);
                (outcome, is_ours)
            };
            if is_ours {
                let channel = self.clone();
                let outcome = outcome.clone();
                let deadline = deadline.min(self.balancer.clock.after(LOGIN_TIME_MAX));
                tokio::spawn(async move { _ = outcome.set(channel.log_in(deadline).await) });
            }
            let token = tokio::select! {
                biased;
                token = outcome.wait() => token.clone(),
                () = self.balancer.clock.timer(deadline) => return Err(Error::unsent("authentication timed out")),
            };
            // If another caller started the login, its deadline may have been earlier than ours, so try again.
            if is_ours || !matches!(token, Err(Error::Unavailable(_))) {
                return token;
            }
        }
    }

    async fn log_in(&self, deadline: Duration) -> Result<Arc<str>> {
        if let Some(token) = self.login.known() {
            return Ok(token);
        }
        let (name, password) =
            self.balancer.options.user.clone().expect("the token is missing only if a user is configured");
        let request = pb::AuthenticateRequest { name, password }.encode_to_vec();
        let call = Call::read("/etcdserverpb.Auth/Authenticate").with_leader(true);
        let answer = self.attempts(&call, Shape::Unary(&request), "", deadline, &mut false).await;
        let token: Arc<str> = match answer.and_then(|(_, answer)| decode::<pb::AuthenticateResponse>(answer)) {
            Ok(answer) => answer.token.into(),
            Err(error) if error.message() == "etcdserver: authentication is not enabled" => "".into(),
            // A member gives up if the user keeps changing while it checks the password. The next login may succeed.
            Err(error) if error.is_about_the_token() => return Err(Error::Unavailable(error.into())),
            // A login is exempt from the quota, so this error means that a disk is full for now. It must not end a watch.
            Err(error) if error.is_transient() || error.message() == "etcdserver: mvcc: database space exceeded" => {
                return Err(Error::Unavailable(error.into()));
            }
            Err(error) => return Err(Error::Refused(error.into())),
        };
        *locked(&self.login.token) = Some(token.clone());
        Ok(token)
    }

    /// Returns whether a new token would resolve this error and can be obtained. If so, discards the token `shown`, so
    /// that the next call logs in again.
    pub(super) fn drops_token(&self, error: &Error, shown: &Arc<str>) -> bool {
        // Without a token, the member identifies the user by the common name of the client certificate.
        let was_mistaken =
            shown.is_empty() && matches!(error, Error::Refused(status) if status.code() == Code::PermissionDenied);
        let helps = (error.is_about_the_token() || was_mistaken) && self.balancer.options.user.is_some();
        if helps {
            locked(&self.login.token).take_if(|token| Arc::ptr_eq(token, shown));
        }
        helps
    }
}
