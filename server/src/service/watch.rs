//! The Watch service: one stream, any number of watchers.
//!
//! A client that only stops asking (a half-close) keeps its events, as with etcd; an error on its side, a member
//! that stops, and, if the client wants a leader, three election timeouts without one end the stream.

use std::sync::Arc;

use evenkeel_proto::etcdserverpb as pb;
use evenkeel_proto::etcdserverpb::watch_server::Watch;
use futures_core::Stream;
use futures_util::{FutureExt, StreamExt};
use tonic::{Request, Response, Status, Streaming};

use super::intake::{Intake, WatchRequests};
use super::rpc::{self, Answers, Ending, Method, Source};
use crate::error::RequestError;
use crate::member::Member;
use crate::watch::stream::WatchStream;

const SERVICE: &str = "etcdserverpb.Watch";

/// `etcdserverpb.Watch`.
#[derive(Clone)]
pub struct WatchService {
    member: Arc<Member>,
}

impl WatchService {
    /// The service of `member`.
    pub fn new(member: Arc<Member>) -> WatchService {
        WatchService { member }
    }
}

#[tonic::async_trait]
impl Watch for WatchService {
    type WatchStream = Answers<pb::WatchResponse>;

    async fn watch(
        &self,
        request: Request<Streaming<pb::WatchRequest>>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let method = Method::bidi_stream(SERVICE, "Watch");
        let member = Arc::clone(&self.member);
        rpc::streaming(&self.member, method, request, |requests, ending| async move {
            let requests = Some(Intake::<WatchRequests>::new(requests));
            Ok(WatchSource { requests, ending, stream: WatchStream::new(member) })
        })
        .await
    }
}

/// A stream between its client and its watchers.
struct WatchSource<R> {
    /// `None` once the client asks nothing more.
    requests: Option<R>,
    ending: Ending,
    stream: WatchStream,
}

/// What a client asks, one after the other.
trait Requests: Stream<Item = Result<pb::WatchRequest, Status>> + Send + Unpin + 'static {}

impl<R: Stream<Item = Result<pb::WatchRequest, Status>> + Send + Unpin + 'static> Requests for R {}

impl<R: Requests> Source for WatchSource<R> {
    type Answer = pb::WatchResponse;

    async fn next(&mut self) -> Result<Option<pb::WatchResponse>, Status> {
        loop {
            if let Some(response) = self.stream.take_response() {
                return Ok(Some(response));
            }
            // Requests and events by turns, so that neither can starve the other.
            if self.stream.requests_turn()
                && let Some(request) = next_request(&mut self.requests).now_or_never()
            {
                self.take(request)?;
                continue;
            }
            if self.stream.advance().await? {
                continue;
            }
            let WatchSource { requests, ending, stream } = self;
            tokio::select! {
                biased;
                ended = ending.reached() => return Err(ended.into()),
                request = next_request(requests) => self.take(request)?,
                () = stream.woken() => {}
            }
        }
    }
}

impl<R> WatchSource<R> {
    fn take(&mut self, request: Option<Result<pb::WatchRequest, Status>>) -> Result<(), Status> {
        match request {
            Some(Ok(request)) => self.stream.request(request),
            Some(Err(_)) => return Err(RequestError::WatchCanceled.into()),
            None => self.requests = None,
        }
        Ok(())
    }
}

async fn next_request<R: Requests>(requests: &mut Option<R>) -> Option<Result<pb::WatchRequest, Status>> {
    match requests {
        Some(requests) => requests.next().await,
        None => std::future::pending().await,
    }
}

#[cfg(all(test, not(madsim)))]
mod tests;
