//! Information about a caller: the metadata of its call, and what the listener knows about its connection.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use evenkeel_auth::Caller;
use tonic::{Extensions, Request};

use super::ResponseAllowance;
use crate::member::audit::Requester;

/// Records whether a connection on the peer port has identified itself as a member. Attached to each request.
#[derive(Clone, Debug, Default)]
pub struct UnidentifiedPeer {
    pub(super) is_member: Arc<AtomicBool>,
}

impl UnidentifiedPeer {
    /// Marks the connection as a member's. Called when it opens a peer stream, which only members do.
    pub fn mark_as_member(&self) {
        self.is_member.store(true, Ordering::Relaxed);
    }
}

/// What the listener knows about the remote end of a connection. It is attached to each request.
#[derive(Clone, Debug, Default)]
pub struct Origin {
    /// The remote IP address, or `None` for a Unix socket.
    pub address: Option<IpAddr>,
    /// The common name in the verified client certificate.
    pub name: Option<Arc<str>>,
}

/// Whether a connection uses TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Transport {
    Clear,
    Tls,
}

/// How a client is shown to operators. It has no port, because one program often has many connections.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClientName {
    /// The user, or else the common name in the client certificate.
    name: Option<Arc<str>>,
    address: Option<IpAddr>,
}

impl ClientName {
    pub(crate) fn new(caller: &Caller, call_info: &CallInfo) -> ClientName {
        let name = if let Caller::User(name, _) = caller { Some(name) } else { call_info.certified() };
        ClientName { name: name.cloned(), address: call_info.remote.map(|remote| remote.ip().to_canonical()) }
    }
}

impl From<&Requester> for ClientName {
    fn from(Requester { user, certificate, address }: &Requester) -> ClientName {
        ClientName { name: user.clone().or(certificate.clone()), address: address.map(|it| it.ip().to_canonical()) }
    }
}

impl std::fmt::Display for ClientName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.name.iter().try_for_each(|name| write!(f, "{name}@"))?;
        match self.address {
            Some(address) => address.fmt(f),
            None => f.write_str("local"),
        }
    }
}

/// The values of [`CallInfo::METADATA`].
type MetadataValues<'a> = [Option<&'a [u8]>; 5];

/// The caller of one RPC.
#[derive(Clone, Default)]
pub struct CallInfo {
    /// The metadata values. Consecutive calls on a connection share them as long as they are equal.
    values: Arc<[Option<Bytes>; 5]>,
    certified: Option<Arc<str>>,
    pub(crate) remote: Option<SocketAddr>,
    /// The time at which the connection ends the call.
    pub(crate) deadline: Option<Duration>,
    /// The call's ID on its connection, set if encoded bytes reach the client unchanged. Watch events may then take the
    /// fast path.
    pub call: Option<u32>,
    /// Whether the response is passed to the connection as bytes, and so may be sent in parts. A generated service
    /// needs a complete message.
    pub takes_parts: bool,
    /// The connection's memory allowances.
    pub allowance: Arc<ResponseAllowance>,
}

impl CallInfo {
    /// The metadata key with which a gateway or a proxy says that its certificate does not identify the caller.
    pub const IGNORE_CERTIFICATE: &str = "grpcgateway-accept";
    /// The metadata keys that the services use.
    pub const METADATA: [&str; 5] =
        ["token", "authorization", "hasleader", "client-api-version", CallInfo::IGNORE_CERTIFICATE];

    /// Creates a caller without metadata. `known` holds the properties of its connection.
    pub fn new(known: &Extensions) -> CallInfo {
        CallInfo {
            values: Arc::default(),
            certified: known.get::<Origin>().and_then(|origin| origin.name.clone()),
            remote: known.get().copied(),
            deadline: None,
            call: None,
            takes_parts: false,
            allowance: Arc::default(),
        }
    }

    /// Sets the metadata and the deadline of the next call.
    pub fn hear(&mut self, values: MetadataValues<'_>, deadline: Option<Duration>) {
        self.deadline = deadline;
        if !self.values.iter().map(Option::as_deref).eq(values) {
            self.values = Arc::new(values.map(|value| value.map(Bytes::copy_from_slice)));
        }
    }

    /// Returns the caller of a request to a generated service. The request need not have come from a connection.
    pub(crate) fn of<Q>(request: &Request<Q>) -> CallInfo {
        request
            .extensions()
            .get()
            .map(|call_info: &CallInfo| CallInfo { call: None, takes_parts: false, ..call_info.clone() })
            .unwrap_or_else(|| {
                let mut call_info = CallInfo::new(request.extensions());
                call_info.hear(
                    CallInfo::METADATA.map(|name| request.metadata().get(name).map(|value| value.as_bytes())),
                    None,
                );
                call_info
            })
    }

    /// Who has sent the call. No metadata hides the certificate here, or a client could evade its limits.
    pub(crate) fn requester(&self, caller: &Caller) -> Requester {
        let user = if let Caller::User(name, _) = caller { Some(name.clone()) } else { None };
        Requester { user, certificate: self.certified.clone(), address: self.remote }
    }

    pub(crate) fn token(&self) -> Option<&Bytes> {
        let [token, authorization, ..] = &*self.values;
        token.as_ref().or(authorization.as_ref())
    }

    /// Whether the client requires the member to have a leader.
    pub(crate) fn wants_leader(&self) -> bool {
        let [_, _, has_leader, ..] = &*self.values;
        has_leader.as_deref() == Some(b"true")
    }

    pub(crate) fn api_version(&self) -> Option<&[u8]> {
        let [.., version, _] = &*self.values;
        version.as_deref()
    }

    /// The common name in the client certificate, unless the call is made on behalf of another client.
    pub(crate) fn certified(&self) -> Option<&Arc<str>> {
        let [.., gateway] = &*self.values;
        self.certified.as_ref().filter(|_| gateway.is_none())
    }
}
