//! A watcher's right to its events, which is asked about before each response.
//!
//! etcd asks once, so a user who has lost a role, or was deleted, reads on for as long as the stream stands. Here the watcher is
//! cancelled. A token that expires or a password that changes does not end it: clients would not take it up again. Who began before
//! authentication was on has had no chance to log in: its stream ends in a way that clients resume from.

use bytes::Bytes;
use evenkeel_auth::{Caller, NoLeases, Proof};
use evenkeel_proto::etcdserverpb as pb;

use crate::error::RequestError;
use crate::state::auth::needs::Needs;
use crate::state::published::Published;

/// Who watches what.
pub(super) struct Right {
    caller: Caller,
    key: Bytes,
    range_end: Bytes,
}

impl Right {
    /// Of a request that was allowed.
    pub(super) fn new(caller: &Caller, request: &pb::WatchCreateRequest) -> Right {
        let caller = match caller {
            Caller::User(name, Proof::Login(at) | Proof::Signed(at)) => {
                Caller::User(name.clone(), Proof::Watching(*at))
            }
            other => other.clone(),
        };
        // Copies: a slice would keep the transport's whole buffer.
        Right {
            caller,
            key: Bytes::copy_from_slice(&request.key),
            range_end: Bytes::copy_from_slice(&request.range_end),
        }
    }

    /// Whether it still holds. What is published is as new as any event that was pulled before.
    pub(super) fn holds(&self, published: &Published) -> Result<(), RequestError> {
        let Some(auth) = published.auth() else { return Ok(()) };
        let request =
            pb::WatchCreateRequest { key: self.key.clone(), range_end: self.range_end.clone(), ..Default::default() };
        Ok(auth.authorise(&self.caller, &request.needs(), &NoLeases)?)
    }
}

/// As Go prints a status: clients match on this text.
pub(super) fn reason(error: RequestError) -> String {
    format!("rpc error: code = {:?} desc = {error}", error.code())
}
