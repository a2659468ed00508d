//! Builds a large response in parts as the client reads it, so that a million keys need only the memory of two parts.
//!
//! gRPC sends the length of a message first, and the [layout](crate::state::layout) provides it. A task encodes the
//! rows while the WAL segments that hold their values are pinned. A client must not keep segments pinned for long. If
//! it reads no part within [`READ_TIMEOUT`], it gets an error. If it is still reading after that time, the rest is
//! built at once, provided that the memory budget allows it.
//!
//! grpc-go reports `Internal: unexpected EOF` when a stream ends in the middle of a message, regardless of the status.
//! A call that fails here therefore first completes its message, with padding instead of the missing rows. Clients
//! discard the message of a failed unary call. Streaming calls never use this module, because their clients would
//! accept the padded message as a real one.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::task::{Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use evenkeel_mvcc::{Key, RangeQuery, Row, Store};
use evenkeel_storage::ValueLocation;
use evenkeel_types::thresholds;
use futures_util::{StreamExt, stream};
use prost::encoding::WireType;
use tokio::sync::{OwnedSemaphorePermit, mpsc};

use super::KvService;
use super::range::Asked;
use super::response::{Body, Built, building_bytes};
use crate::error::RequestError;
use crate::member::Context;
use crate::member::budget::{Account, Pool, Reservation};
use crate::state::layout::{Layout, Span};
use crate::state::rows::{self, Extent, Frame};
use crate::state::shared::Shared;
use crate::state::values::Pin;
use crate::transport::CallInfo;
use crate::transport::call::{Piece, Work};
use crate::util::blocking_drop::BlockingDrop;

/// A part ends with the row that brings it to this size.
const PART_BYTES: usize = 512 << 10;
const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// No response that holds rows has a field of this number.
const PADDING_FIELD: u8 = 15;
/// A padding field starts with a one-byte tag and a three-byte length. Every row is longer than that.
const PADDING_HEAD_BYTES: usize = 4;
const PADDING_BYTES: usize = 64 << 10;

/// Where the rows of a response come from.
pub(super) enum Source {
    /// A pinned copy of the key index.
    List(Box<(BlockingDrop<Store>, RangeQuery)>),
    /// Rows that were looked up, with the numbers of their fields, and the memory that they take.
    Rows { rows: Vec<(u8, Vec<Row>)>, _memory: Reservation },
}

type Part = Result<(Bytes, Reservation), RequestError>;

impl KvService {
    /// Serves a range of any size in key order. The rows are scanned twice: once to measure them and once to send them.
    pub(super) async fn long_list(&self, asked: &Asked<'_>) -> Result<Built, RequestError> {
        let streaming = asked.call_info.allowance.streaming_turn(&self.context).await?;
        let turn = self.long_reads.range(asked.query, true).await;
        let (store, _hold) = self.shared.held_view_for(asked.caller, asked.request)?;
        let list = store.list(asked.query)?;
        let mut segments = BTreeSet::new();
        let measured = turn.work(async {
            let mut rows = 0;
            let mut len = 0;
            for row in list.rows() {
                (rows, len) = (rows + 1, len + rows::encoded_len(&row));
                segments.extend((!row.value.is_empty()).then_some(row.value.segment));
            }
            (rows, len, list.count(rows))
        });
        let (rows, len, (count, more)) = measured.await;
        let places = Vec::from_iter(segments.into_iter().map(|segment| ValueLocation { segment, offset: 0, len: 1 }));
        let pin = self.shared.values().pin(&places);
        let frame = Frame { header: self.consensus.header(store.revision().0), count, more };
        let Layout { spans, len, .. } = Layout::of_list(&frame, len);
        let source = Source::List(Box::new((self.shared.drop_off_thread(store), asked.query.clone())));
        let body = Body::Dependencies(self.in_parts(spans, source, Some(pin), streaming, asked.call_info));
        Ok(Built { count, rows, succeeded: true, len, body })
    }

    /// Sends a message in parts. The connection's permit `turn` is held until the last part is sent.
    pub(super) fn in_parts(
        &self,
        spans: Vec<Span>,
        source: Source,
        pin: Option<Pin>,
        turn: OwnedSemaphorePermit,
        call_info: &CallInfo,
    ) -> Work {
        let mut len = 0;
        let mut rows_len = 0;
        for span in &spans {
            match span {
                Span::Fields(fields) => len += fields.len(),
                Span::Rows(bytes) => (len, rows_len) = (len + bytes, rows_len + bytes),
            }
        }
        let (give, take) = mpsc::channel(1);
        let context = self.context.clone();
        let deadline = call_info.deadline;
        let encoder =
            Encoder { context, shared: self.shared.clone(), account: call_info.allowance.account.clone(), give };
        tokio::spawn(async move {
            let _pin = pin;
            let timeout = deadline.map(|at| at.saturating_sub(encoder.context.now()));
            tokio::select! {
                biased;
                () = encoder.give.closed() => {}
                () = async { encoder.context.timer(timeout.unwrap_or_default()).await }, if timeout.is_some() => {}
                () = encoder.run(&source, rows_len) => {}
            }
        });
        let context = self.context.clone();
        let mut sender =
            Sender { context, deadline, spans: spans.into(), take, part: None, failure: None, _turn: turn };
        Box::pin(stream::iter([Piece::Begins { len }]).chain(stream::poll_fn(move |cx| sender.poll_next(cx))))
    }
}

/// Encodes the rows of a response, in a task of its own.
struct Encoder {
    context: Arc<Context>,
    shared: Arc<Shared>,
    account: Arc<Account>,
    give: mpsc::Sender<Part>,
}

impl Encoder {
    async fn run(&self, source: &Source, len: usize) {
        match source {
            Source::List(list) => {
                let (store, query) = &**list;
                let list = store.list(query).expect("it was measured on the same copy");
                self.give_all(list.rows().map(in_list), len).await
            }
            Source::Rows { rows, .. } => self.give_all(with_fields(rows), len).await,
        }
    }

    /// Encodes and sends all rows. Returns early if the client disconnects or stops reading, or if no memory becomes
    /// available.
    async fn give_all<'a>(&self, rows: impl Iterator<Item = (u8, Row<&'a Key>)>, mut left: usize) {
        let began = self.context.now();
        let most = PART_BYTES.min(self.context.config.limits.whole_list_bytes);
        let mut rest = rows.peekable();
        while 0 < left {
            let Some(Ok(slot)) = self.with_timeout(self.give.reserve()).await else { return };
            let is_slow =
                READ_TIMEOUT <= self.context.since(began) && building_bytes(left) <= self.account.budget().largest();
            let for_all = is_slow.then(|| self.account.try_reserve(Pool::Large, building_bytes(left))).flatten();
            let mut chunk = Chunk::take(&mut rest, most);
            let (len, mut reservation) = match for_all {
                Some(reservation) => (left, reservation),
                None => {
                    let reserved = self.account.clone().reserve(Pool::Large, building_bytes(chunk.len));
                    let Some(reservation) = self.with_timeout(reserved).await else { return };
                    (chunk.len, reservation)
                }
            };
            let mut part = self.shared.buffers().take(len);
            loop {
                let encoded = rows::encode_as(chunk.field, &chunk.rows, Extent::Part, &mut part, &self.shared).await;
                if let Err(error) = encoded {
                    slot.send(Err(error));
                    return;
                }
                if len <= part.len() {
                    break;
                }
                tokio::task::yield_now().await;
                chunk = Chunk::take(&mut rest, most);
            }
            left = left.checked_sub(part.len()).expect("the rows are as long as they were measured");
            reservation.resize(part.capacity());
            slot.send(Ok((self.shared.buffers().lend(part), reservation)));
            // Without this, a small call could wait for the rest of this thread's time slice, which is several milliseconds.
            self.context.env.clock.yield_cpu();
            tokio::task::yield_now().await;
        }
    }

    async fn with_timeout<T>(&self, wait: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            done = wait => Some(done),
            () = async { self.context.timer(READ_TIMEOUT).await } => None,
        }
    }
}

fn in_list(row: Row<&Key>) -> (u8, Row<&Key>) {
    (rows::KVS, row)
}

fn with_fields(mut groups: &[(u8, Vec<Row>)]) -> impl Iterator<Item = (u8, Row<&Key>)> {
    let (mut field, mut rows): (u8, &[Row]) = (0, &[]);
    std::iter::from_fn(move || {
        while rows.is_empty() {
            let group = groups.split_off_first()?;
            (field, rows) = (group.0, &group.1);
        }
        Some((field, rows.split_off_first()?.borrowed()))
    })
}

/// Consecutive rows of one field.
struct Chunk<'a> {
    field: u8,
    rows: Vec<Row<&'a Key>>,
    len: usize,
}

impl<'a> Chunk<'a> {
    fn take(rest: &mut std::iter::Peekable<impl Iterator<Item = (u8, Row<&'a Key>)>>, most: usize) -> Chunk<'a> {
        let field = rest.peek().expect("the rows are as long as they were measured").0;
        let mut rows = Vec::new();
        let mut len = 0;
        while let Some((_, row)) =
            rest.next_if(|next| next.0 == field && len < most && rows.len() < thresholds::ROWS_PER_TURN.get())
        {
            len += rows::encoded_len(&row);
            rows.push(row);
        }
        Chunk { field, rows, len }
    }
}

/// Passes the fields of a response to the connection, with the rows or padding between them.
struct Sender {
    context: Arc<Context>,
    deadline: Option<Duration>,
    spans: VecDeque<Span>,
    take: mpsc::Receiver<Part>,
    /// The rest of a part that continues in a later span.
    part: Option<(Bytes, Reservation)>,
    failure: Option<RequestError>,
    _turn: OwnedSemaphorePermit,
}

impl Sender {
    fn poll_next(&mut self, cx: &mut std::task::Context<'_>) -> Poll<Option<Piece>> {
        loop {
            let left = match self.spans.front_mut() {
                None => return Poll::Ready(self.failure.take().map(|error| Piece::Failed(error.into()))),
                Some(Span::Fields(fields)) if !fields.is_empty() => {
                    return Poll::Ready(Some(Piece::Part(std::mem::take(fields).into(), Reservation::default())));
                }
                Some(Span::Rows(left @ 1..)) => left,
                Some(_) => {
                    self.spans.pop_front();
                    continue;
                }
            };
            let (bytes, reservation) = match self.part.take() {
                Some((mut part, reservation)) if *left < part.len() => {
                    let first = part.split_to(*left);
                    self.part = Some((part, reservation));
                    (first, Reservation::default())
                }
                Some(part) => part,
                None if self.failure.is_some() => (padding(*left), Reservation::default()),
                None => {
                    let is_late = || self.deadline.is_some_and(|at| at <= self.context.now());
                    match ready!(self.take.poll_recv(cx)) {
                        Some(Ok(part)) => self.part = Some(part),
                        Some(Err(error)) => self.failure = Some(error),
                        None if is_late() => self.failure = Some(RequestError::DeadlineExceeded),
                        None => self.failure = Some(RequestError::Timeout),
                    }
                    continue;
                }
            };
            *left -= bytes.len();
            return Poll::Ready(Some(Piece::Part(bytes, reservation)));
        }
    }
}

/// One unknown field that fills `left` bytes, or leaves enough of them for another such field.
fn padding(left: usize) -> Bytes {
    let mut field = vec![0; if left < 2 * PADDING_BYTES { left } else { PADDING_BYTES }];
    let len = field.len() - PADDING_HEAD_BYTES;
    let tag = PADDING_FIELD << 3 | WireType::LengthDelimited as u8;
    field[..PADDING_HEAD_BYTES].copy_from_slice(&[tag, len as u8 | 0x80, (len >> 7) as u8 | 0x80, (len >> 14) as u8]);
    field.into()
}
