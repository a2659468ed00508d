//! The token that calls show. It is renewed when a member refuses it, once for all the calls that were refused.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use evenkeel_proto::etcdserverpb as pb;
use prost::Message;

use super::{Call, Channel, decode};
use crate::error::{Error, Result};
use crate::link::Shape;
use crate::locked;
use crate::options::ConnectOptions;

/// New tokens for one call. More than one, for users and roles may change between a login and its call.
pub(super) const LOGINS_MAX: u32 = 3;

pub(super) struct Login {
    /// None: log in first. Empty: none is needed.
    token: Mutex<Option<Arc<str>>>,
    turn: tokio::sync::Mutex<()>,
}

impl Login {
    pub fn new(options: &ConnectOptions) -> Login {
        let token = options.token.as_deref().or(options.user.is_none().then_some(""));
        Login { token: Mutex::new(token.map(Arc::from)), turn: Default::default() }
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
            None => Box::pin(self.log_in(deadline)).await,
        }
    }

    async fn log_in(&self, deadline: Duration) -> Result<Arc<str>> {
        let _turn = tokio::select! {
            biased;
            turn = self.login.turn.lock() => turn,
            () = self.balancer.clock.timer(deadline) => return Err(Error::unsent("no login in time")),
        };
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
        let helps = error.is_about_the_token() && self.balancer.options.user.is_some();
        if helps {
            locked(&self.login.token).take_if(|token| Arc::ptr_eq(token, shown));
        }
        helps
    }
}
