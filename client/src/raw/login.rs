//! The token that calls show. It is renewed when a member refuses it, once for all the calls that were refused.
//!
//! A task logs in, not the caller: that may be a watch which nobody reads just now, and all others would wait for it.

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

/// New tokens for one call. More than one, for users and roles may change between a login and its call.
pub(super) const LOGINS_MAX: u32 = 3;
/// One login is tried no longer, so that its task ends even in a client without a time-out.
const LOGIN_TIME_MAX: Duration = Duration::from_secs(60);

pub(super) struct Login {
    /// None: log in first. Empty: none is needed.
    token: Mutex<Option<Arc<str>>>,
    under_way: Mutex<Weak<SetOnce<Result<Arc<str>>>>>,
}

impl Login {
    pub fn new(options: &ConnectOptions) -> Login {
        let token = options.token.as_deref().or(options.user.is_none().then_some(""));
        Login { token: Mutex::new(token.map(Arc::from)), under_way: Default::default() }
    }

    /// Begins with the same token, but waits for no login of this one.
    pub fn fork(&self) -> Login {
        Login { token: Mutex::new(self.known()), under_way: Default::default() }
    }

    fn known(&self) -> Option<Arc<str>> {
        locked(&self.token).clone()
    }
}

impl Channel {
    /// Its errors are those of the call that needs the token: never in doubt.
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
                let (is_ours, outcome) = (theirs.is_none(), theirs.unwrap_or_default());
                *under_way = Arc::downgrade(&outcome);
                (outcome, is_ours)
            };
            if is_ours {
                let (channel, outcome) = (self.clone(), outcome.clone());
                let deadline = deadline.min(self.balancer.clock.after(LOGIN_TIME_MAX));
                tokio::spawn(async move { _ = outcome.set(channel.log_in(deadline).await) });
            }
            let token = tokio::select! {
                biased;
                token = outcome.wait() => token.clone(),
                () = self.balancer.clock.timer(deadline) => return Err(Error::unsent("no login in time")),
            };
            // Whoever began it may have had less time.
            if is_ours || !matches!(token, Err(Error::Unavailable(_))) {
                return token;
            }
        }
    }

    async fn log_in(&self, deadline: Duration) -> Result<Arc<str>> {
        if let Some(token) = self.login.known() {
            return Ok(token);
        }
        let (name, password) = self.balancer.options.user.clone().expect("only a user's token is ever missing");
        let request = pb::AuthenticateRequest { name, password }.encode_to_vec();
        let call = Call::read("/etcdserverpb.Auth/Authenticate").with_leader(true);
        let answer = self.attempts(&call, Shape::Unary(&request), "", deadline, &mut false).await;
        let token: Arc<str> = match answer.and_then(|(_, answer)| decode::<pb::AuthenticateResponse>(answer)) {
            Ok(answer) => answer.token.into(),
            Err(error) if error.message() == "etcdserver: authentication is not enabled" => "".into(),
            Err(error) if error.is_passing() => return Err(Error::Unavailable(error.into())),
            Err(error) => return Err(Error::Refused(error.into())),
        };
        *locked(&self.login.token) = Some(token.clone());
        Ok(token)
    }

    /// Whether another token than `shown` would mend this error, and can be had. The next call then has one.
    pub(super) fn drops_token(&self, error: &Error, shown: &Arc<str>) -> bool {
        // Without a token a member goes by the name in the certificate.
        let was_mistaken =
            shown.is_empty() && matches!(error, Error::Refused(status) if status.code() == Code::PermissionDenied);
        let helps = (error.is_about_the_token() || was_mistaken) && self.balancer.options.user.is_some();
        if helps {
            locked(&self.login.token).take_if(|token| Arc::ptr_eq(token, shown));
        }
        helps
    }
}
