//! Answers that take long to encode. That happens when the transport first asks for their bytes, on a thread that
//! heartbeats may need: so the thread's other tasks are handed on meanwhile.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use hyper::Response;
use hyper::body::Frame;
use tonic::Status;
use tonic::body::Body;

use crate::env::block_in_place;
use crate::env::clock::RealClock;
use crate::service::LargeAnswer;

/// The same response, for whose encoding nobody else waits.
pub(super) fn encoded_apart(response: Response<Body>) -> Response<Body> {
    match response.extensions().get::<LargeAnswer>() {
        Some(_) => response.map(|body| Body::new(Large { body, is_first: true })),
        None => response,
    }
}

struct Large {
    body: Body,
    is_first: bool,
}

impl hyper::body::Body for Large {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let encodes = std::mem::take(&mut self.is_first);
        block_in_place(&RealClock::new(), encodes, || Pin::new(&mut self.body).poll_frame(cx))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}
