//! Interoperability tests with the `h2` crate as the client and as the server.
//!
//! On each stream, both endpoints send the same generated headers, body and trailers, and check what they receive.
//! Window sizes, table sizes and read sizes are also generated. The client cancels some requests partway through.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use evenkeel_http2::{Connection, ErrorCode, Event, Limits, StreamId};
use futures_util::future::{join, join_all};
use http::{HeaderMap, Request, Response};
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proptest::sample::select;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

use crate::wire::{Fields, REQUEST, RESPONSE};

/// Reached only when both ends wait for each other.
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, Debug)]
struct Call {
    fields: BTreeMap<String, Vec<u8>>,
    pieces: Vec<usize>,
    has_trailers: bool,
    is_given_up: bool,
}

#[derive(Clone, Debug)]
struct Case {
    calls: Vec<Call>,
    our_window: u32,
    their_window: u32,
    their_table: u32,
    pipe_bytes: usize,
}

fn cases() -> impl Strategy<Value = Case> {
    let name =
        prop_oneof!["x-[a-c]", "x-[a-z0-9_.]{1,30}", "(token|age|accept|etag|location|user-agent|www-authenticate)"];
    let byte = prop_oneof![33..127u8, 128..=255u8];
    let value = prop_oneof![20 => vec(b'a'..b'c', 0..2), 20 => vec(byte, 0..300), 1 => Just(vec![b'Z'; 20_000])];
    let pieces = vec(prop_oneof![3 => 0..600usize, 1 => 0..100_000usize, 1 => 16_383..16_386usize], 0..5);
    let call = (btree_map(name, value, 0..12), pieces, any::<bool>(), prop::bool::weighted(0.15))
        .prop_map(|(fields, pieces, has_trailers, is_given_up)| Call { fields, pieces, has_trailers, is_given_up });
    let window = || select(vec![2_000, 16_384, 65_535, 1 << 20]);
    (vec(call, 1..25), window(), window(), select(vec![0, 200, 4_096, 65_536]), select(vec![211, 5_000, 1 << 20]))
        .prop_map(|(calls, our_window, their_window, their_table, pipe_bytes)| Case {
            calls,
            our_window,
            their_window,
            their_table,
            pipe_bytes,
        })
}

impl Call {
    fn body(&self) -> Vec<Bytes> {
        let piece = |len: &usize| Bytes::from(format!("{len:07}").repeat(len / 7 + 1)).slice(..*len);
        self.pieces.iter().map(piece).collect()
    }

    fn after<'a>(&'a self, first: Fields<'a>) -> Vec<(&'a [u8], &'a [u8])> {
        first.iter().copied().chain(self.fields.iter().map(|(name, value)| (name.as_bytes(), &value[..]))).collect()
    }

    fn map(&self) -> HeaderMap {
        self.fields
            .iter()
            .map(|(name, value)| (name.parse::<http::HeaderName>().unwrap(), value[..].try_into().unwrap()))
            .collect()
    }

    fn send_ours(&self, end: &mut Connection, stream: StreamId) {
        for piece in self.body() {
            if piece.len() % 2 == 0 { end.send_slice(stream, &piece) } else { end.send_data(stream, piece, false) }
        }
        match (self.is_given_up, self.has_trailers) {
            (true, _) => {}
            (_, true) => end.send_headers(stream, &self.after(&[]), true),
            (_, false) => end.send_data(stream, Bytes::new(), true),
        }
    }

    fn send_theirs(&self, stream: &mut h2::SendStream<Bytes>) {
        self.body().into_iter().for_each(|piece| stream.send_data(piece, false).unwrap());
        match (self.is_given_up, self.has_trailers) {
            (true, _) => {}
            (_, true) => stream.send_trailers(self.map()).unwrap(),
            (_, false) => stream.send_data(Bytes::new(), true).unwrap(),
        }
    }

    async fn check_theirs(&self, mut stream: h2::RecvStream) {
        let mut body = Vec::new();
        while let Some(data) = stream.data().await {
            if let (Err(error), true) = (&data, self.is_given_up) {
                return assert_eq!(error.reason(), Some(h2::Reason::CANCEL));
            }
            let data = data.unwrap();
            stream.flow_control().release_capacity(data.len()).unwrap();
            body.extend_from_slice(&data);
        }
        assert!(body == self.body().concat());
        assert_eq!(stream.trailers().await.unwrap(), self.has_trailers.then(|| self.map()));
    }
}

struct Ours<'a> {
    end: Connection,
    is_server: bool,
    calls: &'a [Call],
    bodies: BTreeMap<StreamId, Vec<u8>>,
    finished: usize,
}

impl Ours<'_> {
    fn handle(&mut self, event: Event) {
        let (Event::Headers { stream, .. } | Event::Data { stream, .. } | Event::Reset { stream, .. }) = event else {
            return;
        };
        let call = &self.calls[stream.0 as usize / 2];
        match &event {
            Event::Headers { .. } => {
                let fields = self.end.headers().iter().filter(|(name, _)| name[0] != b':');
                assert_eq!(fields.collect::<Vec<_>>(), call.after(&[]));
            }
            Event::Data { data, .. } => {
                self.bodies.entry(stream).or_default().extend_from_slice(data);
                self.end.grant(stream, data.len());
            }
            _ => assert!(call.is_given_up && event == Event::Reset { stream, code: ErrorCode::Cancel }, "{event:?}"),
        }
        match event {
            Event::Headers { end: false, .. } if self.is_server => {
                self.end.send_headers(stream, &call.after(&RESPONSE[..1]), false);
                if call.is_given_up {
                    call.send_ours(&mut self.end, stream);
                }
                return;
            }
            Event::Headers { end: false, .. } if call.is_given_up => self.end.reset(stream, ErrorCode::Cancel),
            Event::Headers { end: true, .. } | Event::Data { end: true, .. } => {
                assert_eq!(matches!(event, Event::Headers { .. }), call.has_trailers);
                assert!(self.bodies.remove(&stream).unwrap_or_default() == call.body().concat());
                if self.is_server {
                    call.send_ours(&mut self.end, stream);
                }
            }
            Event::Reset { .. } => {}
            _ => return,
        }
        self.finished += 1;
    }
}

/// Runs until the other end closes, which it does after the server has gone away.
async fn our_end(case: &Case, is_server: bool, pipe: DuplexStream) {
    let limits = Limits { stream_window: case.our_window, connection_window: 100_000, ..Limits::default() };
    let now = Duration::ZERO;
    let end = if is_server { Connection::server(limits, now) } else { Connection::client(limits, now) };
    let mut ours = Ours { end, is_server, calls: &case.calls, bodies: BTreeMap::new(), finished: 0 };
    let (mut reader, mut writer) = tokio::io::split(pipe);
    let mut input = BytesMut::with_capacity(1 << 16);
    loop {
        let output = ours.end.output();
        tokio::select! {
            biased;
            Ok(written) = writer.write(output), if !output.is_empty() => ours.end.sent(written),
            read = reader.read_buf(&mut input) => if read.unwrap() == 0 { break },
        }
        while let Some(event) = ours.end.receive(&mut input, now).unwrap() {
            for call in case.calls.iter().filter(|_| event == Event::Settings && !is_server) {
                let stream = ours.end.open(&call.after(REQUEST), false).unwrap();
                call.send_ours(&mut ours.end, stream);
            }
            ours.handle(event);
        }
        if is_server && ours.finished == case.calls.len() {
            ours.end.go_away(now);
        }
    }
    assert_eq!((ours.finished, ours.end.streams(), ours.end.total_queued()), (case.calls.len(), 0, 0));
}

async fn their_client(case: &Case, pipe: DuplexStream) {
    let mut builder = h2::client::Builder::new();
    builder.initial_window_size(case.their_window).header_table_size(case.their_table).max_header_list_size(1 << 20);
    let (mut client, connection) = builder.reset_stream_duration(TIMEOUT).handshake(pipe).await.unwrap();
    let connection = tokio::spawn(connection);
    let mut calls = Vec::new();
    for call in &case.calls {
        let mut request = Request::post("http://member/").body(()).unwrap();
        *request.headers_mut() = call.map();
        client = client.ready().await.unwrap();
        let (response, mut stream) = client.send_request(request, false).unwrap();
        call.send_theirs(&mut stream);
        calls.push(async move {
            let response = response.await.unwrap();
            assert_eq!(*response.headers(), call.map());
            match call.is_given_up {
                true => stream.send_reset(h2::Reason::CANCEL),
                false => call.check_theirs(response.into_body()).await,
            }
        });
    }
    join_all(calls).await;
    connection.await.unwrap().unwrap();
}

async fn their_server(case: &Case, pipe: DuplexStream) {
    let mut builder = h2::server::Builder::new();
    builder.initial_window_size(case.their_window).header_table_size(case.their_table).max_header_list_size(1 << 20);
    let mut connection = builder.handshake(pipe).await.unwrap();
    let mut tasks = Vec::new();
    for call in case.calls.clone() {
        let (request, mut respond) = connection.accept().await.unwrap().unwrap();
        assert_eq!(*request.headers(), call.map());
        let mut response = Response::new(());
        *response.headers_mut() = call.map();
        let mut stream = respond.send_response(response, false).unwrap();
        call.send_theirs(&mut stream);
        tasks.push(tokio::spawn(async move { call.check_theirs(request.into_body()).await }));
    }
    connection.graceful_shutdown();
    assert!(connection.accept().await.transpose().unwrap().is_none());
    join_all(tasks).await.into_iter().for_each(Result::unwrap);
}

fn run(both: impl Future) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    runtime.block_on(async { tokio::time::timeout(TIMEOUT, both).await }).expect("both ends wait");
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 16, max_shrink_time: 20_000, ..ProptestConfig::default() })]

    #[test]
    fn our_server_serves_their_client(case in cases()) {
        let (ours, theirs) = tokio::io::duplex(case.pipe_bytes);
        run(join(our_end(&case, true, ours), their_client(&case, theirs)));
    }

    #[test]
    fn our_client_calls_their_server(case in cases()) {
        let (ours, theirs) = tokio::io::duplex(case.pipe_bytes);
        run(join(our_end(&case, false, ours), their_server(&case, theirs)));
    }
}
