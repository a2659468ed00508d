//! A large list, made in parts as its client takes them: a million keys cost the memory of three parts.
//!
//! gRPC wants a message's length first, and the index knows it. So the rows are walked twice, on one pinned copy, and the segments
//! with their values stay meanwhile. A client must not keep those for long: one that takes no part within [`PATIENCE`] gets an
//! error, and for one that is still reading by then the rest is made at once.
//!
//! A value that cannot be read ends the call in the middle of its message. Some clients then report a cut message in the place
//! of the status.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_mvcc::{RangeQuery, Store};
use evenkeel_storage::Place;
use futures_util::{StreamExt, stream};
use tokio::sync::{OwnedSemaphorePermit, mpsc};

use super::KvService;
use super::range::{Asked, Body, Ranged};
use crate::env::Context;
use crate::env::bulky::Bulky;
use crate::error::RequestError;
use crate::service::call::Piece;
use crate::service::long_reads::Turn;
use crate::state::rows::{self, Frame};
use crate::state::shared::Shared;
use crate::state::values::Pin;

/// A part ends with the row that brings it to this size.
const PART_BYTES: usize = 512 << 10;
const PATIENCE: Duration = Duration::from_secs(60);

struct LongList {
    context: Arc<Context>,
    shared: Arc<Shared>,
    store: Bulky<Store>,
    query: RangeQuery,
    frame: Frame,
    _pin: Pin,
}

impl KvService {
    /// The `room` is its connection's, and is kept until the last part has left.
    pub(super) async fn long_list(
        &self,
        asked: &Asked<'_>,
        turn: &Turn<'_>,
        room: OwnedSemaphorePermit,
    ) -> Result<Ranged, RequestError> {
        let (store, _hold) = self.shared.held_view_for(asked.caller, asked.request)?;
        let (list, mut segments) = (store.list(asked.query)?, BTreeSet::new());
        let measured = turn.work(async {
            let (mut rows, mut len) = (0, 0);
            for row in list.rows() {
                (rows, len) = (rows + 1, len + rows::encoded_len(&row));
                segments.extend((!row.value.is_empty()).then_some(row.value.segment));
            }
            (rows, len, list.count(rows))
        });
        let (rows, len, (count, more)) = measured.await;
        let places = Vec::from_iter(segments.into_iter().map(|segment| Place { segment, offset: 0, len: 1 }));
        let frame = Frame { header: self.consensus.header(store.revision().0), count, more };
        let len = len + frame.encoded_len();
        let (context, shared, query) = (self.context.clone(), self.shared.clone(), asked.query.clone());
        let store = shared.for_long(store);
        let list = LongList { _pin: shared.values().pin(&places), context, shared, store, query, frame };

        let (give, mut take) = mpsc::channel(1);
        tokio::spawn(list.run(give));
        let mut left = len;
        let parts = stream::poll_fn(move |cx| {
            let _room = &room;
            if left == 0 {
                return None.into();
            }
            take.poll_recv(cx).map(|part| match part.unwrap_or(Err(RequestError::Timeout)) {
                Ok(part) => {
                    left = left.checked_sub(Bytes::len(&part)).expect("a list is as long as it was measured");
                    Some(Piece::Part(part))
                }
                Err(error) => Some(Piece::Failed(error.into())),
            })
        });
        let parts = stream::iter([Piece::Begins { len }]).chain(parts);
        Ok(Ranged { count, rows, len, body: Body::Parts(Box::pin(parts)) })
    }
}

type Give = mpsc::Sender<Result<Bytes, RequestError>>;

impl LongList {
    async fn run(self, give: Give) {
        let last = self.all_but_the_last(&give).await;
        let context = self.context.clone();
        drop(self);
        hand_over(&context, &give, last).await;
    }

    async fn all_but_the_last(&self, give: &Give) -> Result<Bytes, RequestError> {
        let (began, most) = (self.context.now(), PART_BYTES.min(self.context.config.limits.whole_list_bytes));
        let mut rest = self.store.list(&self.query)?.rows().peekable();
        let (buffers, mut part, mut some) = (self.shared.buffers(), Vec::new(), Vec::new());
        self.frame.begin(&mut part);
        loop {
            let mut len = 0;
            while let Some(row) = rest.next_if(|_| len < most && some.len() < rows::ROWS_PER_TURN) {
                len += rows::encoded_len(&row);
                some.push(row);
            }
            match part.is_empty() {
                true => part = buffers.take(len + self.frame.encoded_len()),
                false => part.reserve(len + self.frame.encoded_len()),
            }
            rows::encode(&some, &mut part, &self.shared).await?;
            some.clear();
            if rest.peek().is_none() {
                self.frame.end(&mut part);
                return Ok(buffers.lend(part));
            }
            if PATIENCE <= self.context.since(began) && !give.is_closed() {
                tokio::task::yield_now().await;
            } else if !hand_over(&self.context, give, Ok(buffers.lend(std::mem::take(&mut part)))).await {
                // No part may follow one that was left out.
                return Err(RequestError::Timeout);
            }
        }
    }
}

/// False when the client is gone, or takes nothing.
async fn hand_over(context: &Context, give: &Give, part: Result<Bytes, RequestError>) -> bool {
    tokio::select! {
        biased;
        sent = give.send(part) => sent.is_ok(),
        () = async { context.timer(PATIENCE).await } => false,
    }
}
