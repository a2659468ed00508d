//! A watcher's permission to read its events, which is checked again while the watch runs.
//!
//! etcd checks only when the watch is created, so a user who has lost a role or was deleted keeps receiving events
//! while the stream is open. Evenkeel cancels such a watcher. An expired token or a changed password does not cancel
//! it, because clients would not resume the watch. A client that started watching before authentication was enabled had
//! no opportunity to log in, so its stream ends with an error after which clients resume.

use bytes::Bytes;
use evenkeel_auth::{Caller, NoLeases, Proof};
use evenkeel_proto::etcdserverpb as pb;

use crate::error::RequestError;
use crate::state::auth::needs::Needs;
use crate::state::published::Published;

/// The caller that created a watcher, and the key range that it watches.
pub(super) struct WatchPermission {
    caller: Caller,
    key: Bytes,
    range_end: Bytes,
}

impl WatchPermission {
    /// Records the caller and the key range of an authorized request. `is_checked` says whether authentication is enabled.
    pub(super) fn new(caller: &Caller, request: &pb::WatchCreateRequest, is_checked: bool) -> WatchPermission {
        let caller = match caller {
            // Without authentication, the token may be invalid for its user. The client must log in again later.
            Caller::User(_, Proof::Login(_) | Proof::Signed(_)) if !is_checked => Caller::Nobody,
            Caller::User(name, Proof::Login(at) | Proof::Signed(at)) => {
                Caller::User(name.clone(), Proof::Watching(*at))
            }
            other => other.clone(),
        };
        // Copy the keys, because a slice would keep the transport's entire buffer alive.
        WatchPermission {
            caller,
            key: Bytes::copy_from_slice(&request.key),
            range_end: Bytes::copy_from_slice(&request.range_end),
        }
    }

    /// Checks that the caller still has the permission. `published` is at least as recent as any event pulled earlier.
    pub(super) fn holds(&self, published: &Published) -> Result<(), RequestError> {
        let Some(auth) = published.auth() else { return Ok(()) };
        let request =
            pb::WatchCreateRequest { key: self.key.clone(), range_end: self.range_end.clone(), ..Default::default() };
        Ok(auth.authorise(&self.caller, &request.needs(), &NoLeases)?)
    }
}

/// Formats the error as grpc-go prints a status, because clients match this text.
pub(super) fn reason(error: RequestError) -> String {
    format!("rpc error: code = {:?} desc = {error}", error.code())
}
