//! This member's KV, Lease and Watch handlers as the store of a lock or an election, acting for one caller.
//!
//! The caller is identified once, so a wait outlives its token. Its permissions are checked again for every operation.
//! Only the key of a waiter that has lost them is deleted in the member's name.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_auth::Caller;
use evenkeel_client::raw::queue::{self, Effect, Store};
use evenkeel_client::{Error, Messages, Result};
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_raft::mutant;
use futures_util::{TryStreamExt, future, stream};
use prost::Message;
use tokio::sync::OwnedSemaphorePermit;
use tonic::Status;

use crate::error::RequestError;
use crate::member::budget::WatchCharge;
use crate::service::Services;
use crate::service::middleware::access::{AuthConsistency, Client};
use crate::service::middleware::rpc::{Ending, Source};
use crate::state::auth::needs::Needs;
use crate::transport::CallInfo;

/// The estimated memory of a call, apart from its request and its watches.
const CALL_BYTES: usize = 8 << 10;
/// The name and the value of a request exist this many times while it waits.
const REQUEST_COPIES: usize = 6;
/// A call fails after this many consecutive transient errors, so that its client can try another member.
const FAILURES_MAX: u32 = 6;
/// The pause after a transient error is this multiplied by the number of consecutive errors.
const PAUSE: Duration = Duration::from_millis(100);
const TOO_MANY: &str = "evenkeel: too many lock and election calls; cancel some, or raise --max-bytes-in-flight";

#[derive(Clone)]
pub(super) struct CallerStore {
    services: Arc<Services>,
    call_info: CallInfo,
    client: Client,
    /// Held until the call has ended and its key has been withdrawn.
    _resources: Arc<(OwnedSemaphorePermit, WatchCharge)>,
}

impl CallerStore {
    pub(super) fn new(
        services: &Arc<Services>,
        call_info: &CallInfo,
        client: Client,
        request_bytes: usize,
    ) -> Result<CallerStore, Status> {
        let permit = services.concurrency.permits.clone().try_acquire_owned().ok();
        let memory = services.context().budget.try_charge_watch(CALL_BYTES + REQUEST_COPIES * request_bytes);
        let resources = permit.zip(memory).ok_or_else(|| Status::resource_exhausted(TOO_MANY))?;
        // The responses are for this module, so none of them may go to the connection directly.
        let mut call_info = call_info.clone();
        (call_info.call, call_info.takes_parts) = (None, false);
        Ok(CallerStore { services: services.clone(), call_info, client, _resources: Arc::new(resources) })
    }

    /// Checks that the caller may read the queue. Afterwards its token no longer needs to be current.
    pub(super) async fn authorized_for(mut self, name: &[u8]) -> Result<CallerStore> {
        let access = &self.services.gate.access;
        access.admit(&mut self.client, &queue::all_keys(name), AuthConsistency::Usually).await.map_err(Status::from)?;
        Ok(self)
    }

    /// Checks that the caller may delete `key`, even if it is already gone.
    pub(super) async fn authorized_to_delete(self, key: &Bytes) -> Result<CallerStore> {
        self.admit(&pb::DeleteRangeRequest { key: key.clone(), ..Default::default() }).await?;
        Ok(self)
    }

    /// Grants a lease, and returns its ID.
    pub(super) async fn grant(&self, ttl: i64) -> Result<i64> {
        let request = pb::LeaseGrantRequest { ttl, id: 0 };
        let caller = self.admit(&request).await?;
        Ok(self.services.lease.grant(request, caller, &self.call_info).await?.id)
    }

    async fn admit(&self, request: &impl Needs) -> Result<Caller, Status> {
        if self.services.context().damage.withholds() {
            return Err(RequestError::MemberDamaged.into());
        }
        if self.client.caller == Caller::Member {
            return Ok(Caller::Member);
        }
        let mut client = self.client.clone();
        self.services.gate.access.admit(&mut client, request, AuthConsistency::Usually).await?;
        Ok(client.caller)
    }
}

impl Store for CallerStore {
    async fn range(&self, request: pb::RangeRequest) -> Result<pb::RangeResponse> {
        let caller = self.admit(&request).await?;
        Ok(Box::pin(self.services.kv.answer_range(request, caller, &self.call_info)).await?.decoded())
    }

    async fn txn(&self, request: pb::TxnRequest, _effect: Effect) -> Result<pb::TxnResponse> {
        mutant!(self.services.context().config.mutants, WaiterWinsWithoutKey, when _effect == Effect::Reads =>
            let request = pb::TxnRequest { compare: Vec::new(), ..request });
        let caller = self.admit(&request).await?;
        let kv = &self.services.kv;
        Ok(kv.decoded(Box::pin(kv.answer_txn(request, caller, &self.call_info)).await?))
    }

    async fn watch(&self, create: pb::WatchCreateRequest) -> Result<Messages<pb::WatchResponse>> {
        let request = pb::WatchRequest { request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)) };
        let ending = Ending::new(&self.services.gate, false);
        let requests = stream::iter([Ok(request)]);
        let source = self.services.watch.source(&self.call_info, (self.client.clone(), true), ending, requests)?;
        let responses = stream::try_unfold(Box::new(source), |mut source| async move {
            let Some(encoded) = source.next().await? else { return Ok(None) };
            let response = pb::WatchResponse::decode(bytes::Buf::chain(&encoded.head[..], encoded.events));
            Ok(Some((response.expect("our own encoding"), source)))
        });
        Ok(Messages::new(responses.try_filter(|response| future::ready(response.canceled || !response.created))))
    }

    fn has_eager_cleanups(&self) -> bool {
        mutant!(self.services.context().config.mutants, RepeatedLockRewritesKey => return true);
        self.services.context().incarnation.has_earlier_peers()
    }

    fn after_denial(&self, error: &Error) -> Option<CallerStore> {
        let is_denied = RequestError::from_text(error.message()).is_some_and(RequestError::is_about_the_caller);
        (is_denied && self.client.caller != Caller::Member).then(|| {
            let mut store = self.clone();
            store.client.caller = Caller::Member;
            store
        })
    }

    async fn back_off(&self, failures: u32) -> bool {
        failures < FAILURES_MAX && self.services.context().sleep(PAUSE * failures).await.is_ok()
    }
}
