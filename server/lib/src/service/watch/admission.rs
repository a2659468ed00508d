//! Admits the requests of a watch stream, one at a time and in order.
//!
//! A member catches up before it rejects a create request, which can take seconds if a message is lost. The stream's
//! later requests wait for that, but its watchers continue to receive events and progress notifications.

use std::sync::Arc;

use evenkeel_auth::Caller;
use evenkeel_proto::etcdserverpb as pb;
use futures_core::future::BoxFuture;
use futures_util::StreamExt;
use pb::watch_request::RequestUnion;
use tonic::Status;

use super::{Requests, WATCH};
use crate::error::RequestError;
use crate::service::middleware::access::{AuthConsistency, Client};
use crate::service::middleware::rpc::Gate;

/// A request that may be executed, or the reason for rejecting it.
pub(super) type Admitted = Result<pb::WatchRequest, RequestError>;

/// The requests of one stream, and the client that sends them.
pub(super) struct Admission<R> {
    /// `None` once the client has closed its side of the stream.
    requests: Option<R>,
    /// The check of the last request. It also returns the client, which the check may have identified.
    check: Option<BoxFuture<'static, (Client, Admitted)>>,
    gate: Arc<Gate>,
    client: Client,
    /// Whether the stream is part of a lock or an election, whose call has been counted.
    is_internal: bool,
}

impl<R> Admission<R> {
    pub(super) fn new(requests: R, gate: Arc<Gate>, client: Client, is_internal: bool) -> Admission<R> {
        Admission { requests: Some(requests), check: None, gate, client, is_internal }
    }

    pub(super) fn caller(&self) -> &Caller {
        &self.client.caller
    }

    #[cfg(feature = "mutants")]
    pub(super) fn is_waiting(&self) -> bool {
        self.check.is_some()
    }
}

impl<R: Requests> Admission<R> {
    /// Resolves with the next request once it has been checked. The future is cancellation safe.
    pub(super) async fn next(&mut self) -> Result<Admitted, Status> {
        loop {
            if let Some(check) = &mut self.check {
                let (client, admitted) = check.await;
                self.check = None;
                self.client = client;
                return Ok(admitted);
            }
            let Some(requests) = &mut self.requests else { return std::future::pending().await };
            match requests.next().await.transpose()? {
                Some(pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }) => {
                    let check = check(self.gate.clone(), self.client.clone(), create, self.is_internal);
                    self.check = Some(Box::pin(check));
                }
                Some(request) => return Ok(Ok(request)),
                None => self.requests = None,
            }
        }
    }
}

async fn check(
    gate: Arc<Gate>,
    mut client: Client,
    create: pb::WatchCreateRequest,
    is_internal: bool,
) -> (Client, Admitted) {
    let allowed = match is_internal {
        true => gate.access.admit(&mut client, &create, AuthConsistency::Usually).await,
        false => gate.admit_on_stream(WATCH, &mut client, &create).await,
    };
    (client, allowed.map(|()| pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }))
}
