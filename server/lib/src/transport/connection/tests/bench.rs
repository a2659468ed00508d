//! The test fixture: a member, its clock, and clients that count the bytes they transfer.

use std::collections::BTreeMap;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use allocation_counter::opt_out;
use bytes::{Buf, BytesMut};
use evenkeel_http2::{Connection, ErrorCode, Event, Limits, StreamId, grpc};
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_storage::Disk;
use prost::Message;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream, ReadBuf};
use tokio::sync::watch;

use crate::config::Config;
use crate::service::tests::rig::{Rig, StillClock};
use crate::transport::connection::{ListenerConfig, serve};

pub const WIDE: u32 = 1 << 30;
const TIMEOUT: Duration = Duration::from_secs(30);
const SOCKET_BYTES: usize = 4 << 20;

/// Calls of the seams, each of which is a system call in a server, and their bytes.
#[derive(Default)]
pub struct Counts {
    pub calls: AtomicU64,
    pub bytes: AtomicU64,
    pub syncs: AtomicU64,
}

impl Counts {
    pub fn call(&self, bytes: usize) {
        self.calls.fetch_add(1, Ordering::Relaxed);
        self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }
}

pub struct Bench {
    pub rig: Rig,
    pub counts: Arc<Counts>,
    pub clock: Arc<StillClock>,
    listener: Arc<ListenerConfig>,
    stop: watch::Sender<bool>,
}

impl Bench {
    pub async fn start(change: impl FnOnce(&mut Config)) -> Bench {
        Bench::start_on(|disk, _| disk, change).await
    }

    pub async fn start_on(
        wrap: impl FnOnce(Arc<dyn Disk>, Arc<Counts>) -> Arc<dyn Disk>,
        change: impl FnOnce(&mut Config),
    ) -> Bench {
        let clock = Arc::new(StillClock::default());
        let counts = Arc::new(Counts::default());
        let rig = Rig::start_in(clock.clone(), |disk| wrap(disk, counts.clone()), change).await;
        let listener = Arc::new(crate::ports::routes::client_listener(rig.services.clone()));
        Bench { rig, counts, clock, listener, stop: watch::Sender::new(false) }
    }

    pub fn full_turns(&self) -> Arc<tokio::sync::Semaphore> {
        self.listener.full_turns.clone()
    }

    pub fn pass(&self, seconds: u64) {
        self.clock.pass(Duration::from_secs(seconds));
    }

    /// A connection whose streams have this window.
    pub fn connect(&self, window: u32) -> Client {
        let (socket, theirs) = tokio::io::duplex(SOCKET_BYTES);
        self.connect_over(socket, Counted(theirs, self.counts.clone()), window)
    }

    pub fn shut_down(&self) {
        self.stop.send_replace(true);
    }

    pub fn connect_over(
        &self,
        socket: DuplexStream,
        theirs: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        window: u32,
    ) -> Client {
        tokio::spawn(serve(theirs, Default::default(), self.listener.clone(), self.stop.subscribe()));
        let limits = Limits { stream_window: window, connection_window: WIDE, ..Limits::default() };
        let http2 = Connection::client(limits, Duration::ZERO);
        let input = BytesMut::new();
        Client { socket, http2, input, answers: BTreeMap::new(), buffer: vec![0; SOCKET_BYTES] }
    }
}

/// What has come on a stream.
#[derive(Default)]
pub struct Answer {
    pub body: BytesMut,
    /// gRPC's status, or why it was reset.
    pub end: Option<Result<String, ErrorCode>>,
}

impl Answer {
    pub fn has_message(&self) -> bool {
        self.body
            .first_chunk()
            .is_some_and(|&[_, len @ ..]: &[u8; 5]| 5 + u32::from_be_bytes(len) as usize <= self.body.len())
    }

    pub fn message<A: Message + Default>(&mut self) -> A {
        assert!(self.has_message(), "{} bytes, and {:?}", self.body.len(), self.end);
        self.body.advance(1);
        let len = self.body.get_u32() as usize;
        A::decode(self.body.split_to(len).freeze()).expect("protobuf")
    }
}

/// What it allocates is not counted.
pub struct Client {
    socket: DuplexStream,
    pub http2: Connection,
    input: BytesMut,
    buffer: Vec<u8>,
    pub answers: BTreeMap<StreamId, Answer>,
}

impl Client {
    /// Begins a call such as `KV/Put`. It leaves when something is waited for.
    pub fn ask<Q: Message>(&mut self, name: &str, request: impl FnOnce() -> Q) -> StreamId {
        self.ask_with(name, &[], request)
    }

    /// The same with more headers.
    pub fn ask_with<Q: Message>(&mut self, name: &str, more: &[(&str, &str)], request: impl FnOnce() -> Q) -> StreamId {
        uncounted(|| {
            let path = format!("/etcdserverpb.{name}");
            let fields =
                [(":method", "POST"), (":scheme", "http"), (":path", &path), ("content-type", "application/grpc")];
            let fields =
                Vec::from_iter(fields.iter().chain(more).map(|(name, value)| (name.as_bytes(), value.as_bytes())));
            let stream = self.http2.open(&fields, false).unwrap();
            self.say(stream, &request(), !name.starts_with("Watch"));
            self.answers.insert(stream, Answer::default());
            stream
        })
    }

    pub fn say(&mut self, stream: StreamId, request: &impl Message, end: bool) {
        let message = request.encode_to_vec();
        self.http2.send_data(stream, [&grpc::prefix(message.len(), false)[..], &message].concat().into(), end);
    }

    /// Talks until that is so.
    pub async fn until(&mut self, is_so: impl Fn(&BTreeMap<StreamId, Answer>) -> bool) {
        loop {
            loop {
                uncounted(|| _ = self.http2.output());
                let written = self.socket.write(self.http2.output()).await.expect("the connection lives");
                self.http2.sent(written);
                if written == 0 {
                    break;
                }
            }
            if is_so(&self.answers) {
                return;
            }
            let read = tokio::time::timeout(TIMEOUT, self.socket.read(&mut self.buffer)).await;
            let read = read.expect("something comes").ok().filter(|bytes| 0 < *bytes).expect("the connection lives");
            uncounted(|| self.take(read));
        }
    }

    fn take(&mut self, bytes: usize) {
        self.input.extend_from_slice(&self.buffer[..bytes]);
        while let Some(event) = self.http2.receive(&mut self.input, Duration::ZERO).expect("HTTP/2") {
            let status = self.http2.headers().get("grpc-status").map(|code| String::from_utf8_lossy(code).into_owned());
            match event {
                Event::Data { stream, data, .. } => {
                    self.answers.entry(stream).or_default().body.extend_from_slice(&data)
                }
                Event::Headers { stream, end: true } => self.answers.entry(stream).or_default().end = status.map(Ok),
                Event::Reset { stream, code } => {
                    _ = self.answers.entry(stream).or_default().end.get_or_insert(Err(code))
                }
                _ => {}
            }
        }
    }

    /// Waits for the end of a call.
    pub async fn end(&mut self, stream: StreamId) -> Answer {
        self.until(|answers| answers[&stream].end.is_some()).await;
        self.answers.remove(&stream).expect("it has ended")
    }

    /// A call that must succeed.
    pub async fn call<A: Message + Default>(&mut self, name: &str, request: impl Message) -> A {
        let stream = self.ask(name, || request);
        self.http2.grant(stream, WIDE as usize / 2);
        self.end(stream).await.message()
    }

    /// The next response of a watch stream.
    pub async fn next(&mut self, stream: StreamId) -> pb::WatchResponse {
        self.until(|answers| answers[&stream].has_message() || answers[&stream].end.is_some()).await;
        self.answers.get_mut(&stream).expect("it is ours").message()
    }

    /// A stream whose watcher is created.
    pub async fn watch(&mut self, request: pb::WatchCreateRequest) -> StreamId {
        let stream = self.ask("Watch/Watch", || create(request));
        assert!(self.next(stream).await.created);
        stream
    }
}

pub fn uncounted<A>(work: impl FnOnce() -> A) -> A {
    let mut done = None;
    opt_out(|| done = Some(work()));
    done.expect("it was called")
}

pub fn create(request: pb::WatchCreateRequest) -> pb::WatchRequest {
    pb::WatchRequest { request_union: Some(pb::watch_request::RequestUnion::CreateRequest(request)) }
}

pub fn key(number: usize) -> bytes::Bytes {
    format!("{number:08}").into()
}

pub fn put(number: usize, bytes: usize) -> pb::PutRequest {
    pb::PutRequest { key: key(number), value: vec![number as u8; bytes].into(), ..Default::default() }
}

/// Of the keys below this number.
pub fn list(end: usize) -> pb::RangeRequest {
    pb::RangeRequest { key: key(0), range_end: key(end), ..Default::default() }
}

/// The member's end of a connection.
struct Counted(DuplexStream, Arc<Counts>);

impl AsyncRead for Counted {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        Pin::new(&mut self.0).poll_read(cx, buffer).map_ok(|()| self.1.call(buffer.filled().len() - before))
    }
}

impl AsyncWrite for Counted {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        uncounted(|| Pin::new(&mut self.0).poll_write(cx, bytes)).map_ok(|written| (self.1.call(written), written).1)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
