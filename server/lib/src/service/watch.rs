//! The Watch service. One stream carries any number of watchers.
//!
//! As in etcd, a client that half-closes its stream continues to receive events. The server ends a stream on a
//! malformed request, on shutdown, and, if the client requires a leader, after three election timeouts without one.

use std::any::Any;
use std::sync::Arc;

use evenkeel_proto::etcdserverpb as pb;
use evenkeel_raft::mutant;
use futures_core::Stream;
use futures_util::FutureExt;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::Status;

use self::admission::{Admission, Admitted};
use super::Dependencies;
use super::middleware::access::Client;
use super::middleware::rpc;
use super::middleware::rpc::{Ending, Gate, Method, ResponseStream, Source};
use crate::consensus::Consensus;
use crate::error::RequestError;
use crate::member::Context;
use crate::member::budget::WatchCharge;
use crate::metrics::limits::WATCH_STREAM_BYTES;
use crate::state::auth::needs::StreamOfRequests;
use crate::state::shared::Shared;
use crate::transport::{CallInfo, ClientName};
use crate::watch::hub::Hub;
use crate::watch::hub::feed::Feed;
use crate::watch::response::Response;
use crate::watch::stream::WatchStream;

const WATCH: Method = Method::bidi_stream("etcdserverpb.Watch", "Watch");
const NO_MEMORY: &str = "evenkeel: too many watch streams for the memory budget; raise --max-bytes-in-flight";

/// `etcdserverpb.Watch`.
#[derive(Clone)]
pub struct WatchService {
    context: Arc<Context>,
    shared: Arc<Shared>,
    consensus: Arc<Consensus>,
    hub: Arc<Hub>,
    gate: Arc<Gate>,
    /// Limits the number of streams. Each stream holds one permit.
    permits: Arc<Semaphore>,
}

impl WatchService {
    pub(super) fn new(parts: &Dependencies<'_>, gate: &Arc<Gate>) -> WatchService {
        WatchService {
            context: parts.context.clone(),
            shared: parts.shared.clone(),
            consensus: parts.consensus.clone(),
            hub: parts.hub.clone(),
            gate: gate.clone(),
            permits: parts
                .context
                .resources
                .semaphore("watch_stream_permits", parts.context.config.capacity.watch_streams),
        }
    }

    fn stream(&self, call_info: &CallInfo) -> WatchStream {
        let WatchService { context, shared, consensus, hub, .. } = self;
        let new = || Arc::new(Feed::new(context, shared, consensus, hub, rpc::responses(&self.gate, WATCH)));
        let feed = call_info.call.map(|call| {
            let source: Arc<dyn Any + Send + Sync> = call_info.allowance.feed.get_or_init(|| new()).clone();
            (source.downcast().expect("only the watch service sets the message source"), call)
        });
        WatchStream::new(context, shared, consensus, hub, &call_info.allowance.account, feed)
    }

    pub(super) async fn open(
        &self,
        call_info: &CallInfo,
        requests: impl Requests,
    ) -> Result<ResponseStream<Response>, Status> {
        rpc::streaming_for(&self.gate, WATCH, call_info, StreamOfRequests {}, |_, client, ending| async move {
            self.source(call_info, (client, false), ending, rpc::counted(&self.gate, WATCH, requests))
        })
        .await
    }

    /// Opens a stream for a client that has been admitted.
    pub(super) fn source<R: Requests>(
        &self,
        call_info: &CallInfo,
        (client, is_internal): (Client, bool),
        ending: Ending,
        requests: R,
    ) -> Result<impl Source<Answer = Response> + use<R>, Status> {
        let Ok(permit) = self.permits.clone().try_acquire_owned() else {
            self.context.metrics.limits.watch_streams.reached.inc();
            return Err(RequestError::TooManyWatchStreams.into());
        };
        let memory = self.context.budget.try_charge_watch(WATCH_STREAM_BYTES);
        let memory = memory.ok_or_else(|| Status::resource_exhausted(NO_MEMORY))?;
        let stream = self.stream(call_info);
        stream.name_client(ClientName::new(&client.caller, call_info));
        let requests = Admission::new(requests, self.gate.clone(), client, is_internal);
        Ok(WatchSource { requests, ending, stream, _permit: permit, _memory: memory })
    }
}

/// Connects the requests of a client to the watchers of its stream.
struct WatchSource<R> {
    requests: Admission<R>,
    ending: Ending,
    stream: WatchStream,
    _permit: OwnedSemaphorePermit,
    _memory: WatchCharge,
}

/// The stream of a client's watch requests.
pub(super) trait Requests: Stream<Item = Result<pb::WatchRequest, Status>> + Send + Unpin + 'static {}

impl<R: Stream<Item = Result<pb::WatchRequest, Status>> + Send + Unpin + 'static> Requests for R {}

impl<R: Requests> Source for WatchSource<R> {
    type Answer = Response;

    /// Events are not counted: other clients cause them, and most of them bypass this source.
    fn size(_: &Response) -> usize {
        0
    }

    async fn next(&mut self) -> Result<Option<Response>, Status> {
        loop {
            if let Some(response) = self.stream.take_response() {
                return Ok(Some(response));
            }
            // Alternate between requests and events, so that neither can starve the other.
            if self.stream.requests_turn()
                && let Some(admitted) = self.requests.next().now_or_never()
            {
                self.take(admitted)?;
                continue;
            }
            mutant!(self.stream.mutants(), AuthorizationBlocksWatches, when self.requests.is_waiting() => {
                let admitted = self.requests.next().await;
                self.take(admitted)?;
                continue;
            });
            if self.stream.advance().await? {
                continue;
            }
            let WatchSource { requests, ending, stream, .. } = self;
            tokio::select! {
                biased;
                ended = ending.reached() => return Err(ended.into()),
                admitted = requests.next() => self.take(admitted)?,
                () = stream.woken() => {}
            }
        }
    }
}

impl<R> WatchSource<R> {
    fn take(&mut self, admitted: Result<Admitted, Status>) -> Result<(), Status> {
        match admitted? {
            Ok(request) => self.stream.request(request, self.requests.caller()),
            Err(error) if error.is_about_the_caller() || error == RequestError::TooManyRequests => {
                self.stream.forbid(error);
            }
            // This member cannot authorize the request now. Ending the stream makes the client try another member.
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }
}

mod admission;
#[cfg(all(test, not(madsim)))]
mod tests;
