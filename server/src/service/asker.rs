//! Who makes a call: what it says of itself in its metadata, and what the port knows of its connection.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tonic::{Extensions, Request};

use super::{Origin, Outlet};

/// The values of [`Asker::METADATA`].
type Said<'a> = [Option<&'a [u8]>; 5];

/// Of one call.
#[derive(Clone, Default)]
pub struct Asker {
    /// Shared by the calls of a connection, as long as they say the same.
    said: Arc<[Option<Bytes>; 5]>,
    certified: Option<Arc<str>>,
    pub(super) remote: Option<SocketAddr>,
    /// When its connection will end the call.
    pub(super) deadline: Option<Duration>,
    /// What its connection calls it, if bytes go to its client as they are: then events may come by the feed.
    pub call: Option<u32>,
    /// Its response goes to its connection as bytes, so it may be sent in parts. A generated service needs a whole message.
    pub takes_parts: bool,
    /// Of its connection.
    pub outlet: Arc<Outlet>,
}

impl Asker {
    /// All metadata that mean something here.
    pub const METADATA: [&str; 5] = ["token", "authorization", "hasleader", "client-api-version", "grpcgateway-accept"];

    /// Has said nothing yet, on a connection of which this is `known`.
    pub fn new(known: &Extensions) -> Asker {
        Asker {
            said: Arc::default(),
            certified: known.get::<Origin>().and_then(|origin| origin.name.clone()),
            remote: known.get().copied(),
            deadline: None,
            call: None,
            takes_parts: false,
            outlet: Arc::default(),
        }
    }

    /// Takes what the next call says.
    pub fn hear(&mut self, said: Said<'_>, deadline: Option<Duration>) {
        self.deadline = deadline;
        if !self.said.iter().map(Option::as_deref).eq(said) {
            self.said = Arc::new(said.map(|value| value.map(Bytes::copy_from_slice)));
        }
    }

    /// Of a call to a generated service, which may have come without a connection.
    pub(super) fn of<Q>(request: &Request<Q>) -> Asker {
        request
            .extensions()
            .get()
            .map(|asker: &Asker| Asker { call: None, takes_parts: false, ..asker.clone() })
            .unwrap_or_else(|| {
                let mut asker = Asker::new(request.extensions());
                asker
                    .hear(Asker::METADATA.map(|name| request.metadata().get(name).map(|value| value.as_bytes())), None);
                asker
            })
    }

    pub(super) fn token(&self) -> Option<&Bytes> {
        let [token, authorization, ..] = &*self.said;
        token.as_ref().or(authorization.as_ref())
    }

    /// It wants no answers from a member without a leader.
    pub(super) fn wants_leader(&self) -> bool {
        let [_, _, has_leader, ..] = &*self.said;
        has_leader.as_deref() == Some(b"true")
    }

    pub(super) fn api_version(&self) -> Option<&[u8]> {
        let [.., version, _] = &*self.said;
        version.as_deref()
    }

    /// The name in its certificate, unless that is a JSON gateway's, which calls for somebody else.
    pub(super) fn certified(&self) -> Option<&Arc<str>> {
        let [.., gateway] = &*self.said;
        self.certified.as_ref().filter(|_| gateway.is_none())
    }
}
