//! A client of the JSON gateway. It runs in the client's process, accepts the gRPC calls of the client library, and sends each as
//! JSON over HTTP/1.1 or a WebSocket. The workloads and the checkers therefore need not know the protocol.
//!
//! The spelling of the JSON and its framing ([`wire`]) are random. A malformed response becomes an `Internal` error, which fails the run.

pub(crate) mod wire;

use std::io;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use evenkeel::ports::gateway::routes_of;
use evenkeel::transport::Origin;
use evenkeel::transport::call::{Encoded, Piece, Requests, Route};
use evenkeel::transport::connection::{self, ClientInfo, ListenerConfig, Router};
use evenkeel_client::{Connector, Duplex};
use evenkeel_http2::Headers;
use evenkeel_scenario::client::GatewayProtocol;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use prost_reflect::{DynamicMessage, MethodDescriptor, SerializeOptions};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, ReadHalf, WriteHalf};
use tokio::sync::{mpsc, watch};
use tonic::{Code, Status};

use self::wire::{Response, malformed, reset};
use crate::env::clock::RunClock;
use crate::env::rng::Draws;
use crate::env::timer::SimTime;

/// The bytes that the connection between the library and the adapter buffers in each direction.
const CONNECTION_BYTES: usize = 64 << 10;
/// The maximum number of a stream's requests that are written at once.
const BATCH_MAX: usize = 8;
/// The gRPC metadata that is passed on, with its HTTP header.
const METADATA: [(&str, &str); 3] =
    [("token", "Authorization"), ("grpc-timeout", "Grpc-Timeout"), ("hasleader", "Grpc-Metadata-Hasleader")];

type Reader = BufReader<ReadHalf<Box<dyn Duplex>>>;
type Socket = (Reader, WriteHalf<Box<dyn Duplex>>);

/// Returns the HTTP URL of the member with this client URL.
pub(crate) fn url_beside(client_url: &str) -> String {
    client_url.replace(":2379", ":2382")
}

/// Connects the client library to the members' gateways.
#[derive(Clone)]
pub(super) struct Adapter {
    pub protocol: GatewayProtocol,
    pub network: Arc<dyn Connector>,
    pub time: SimTime,
    pub draws: Draws,
}

impl Connector for Adapter {
    fn connect(&self, url: &str) -> BoxFuture<'static, io::Result<Box<dyn Duplex>>> {
        let mut listener = ListenerConfig::new(Arc::new(RunClock(self.time.clone())), None);
        listener.router =
            Some(Box::new(Endpoint { adapter: self.clone(), url: url_beside(url), idle: Arc::default() }));
        (listener.limits.streams, listener.message_bytes_max) = (i32::MAX as u32, i32::MAX as usize);
        let (client, server) = tokio::io::duplex(CONNECTION_BYTES);
        let stop = watch::Sender::new(false);
        tokio::spawn(async move {
            connection::serve(server, Origin::default(), Arc::new(listener), stop.subscribe()).await
        });
        Box::pin(async move { Ok(Box::new(client) as Box<dyn Duplex>) })
    }
}

/// The gateway of one member.
#[derive(Clone)]
struct Endpoint {
    adapter: Adapter,
    url: String,
    /// The connection that the next call reuses.
    idle: Arc<Mutex<Option<Socket>>>,
}

impl Router for Endpoint {
    fn route(&self, path: &[u8], headers: &Headers, _: &ClientInfo) -> Route {
        let routes = routes_of(path);
        assert!(!routes.is_empty(), "the gateway has no route for {}", path.escape_ascii());
        let (route, method) = routes[self.below(routes.len() as u64) as usize];
        let field = |(key, name)| Some(format!("{name}: {}", String::from_utf8_lossy(headers.get(key)?)));
        let call =
            Call { endpoint: self.clone(), route, method, fields: METADATA.into_iter().filter_map(field).collect() };
        Route::Stream(Box::new(|requests| {
            let (sender, mut pieces) = mpsc::channel(1);
            let run = async move {
                _ = sender.send(Piece::Opened { is_bulk: false }).await;
                if let Err(status) = call.run(requests, &sender).await {
                    _ = sender.send(Piece::Failed(status)).await;
                }
                stream::empty()
            };
            stream::select(run.flatten_stream(), stream::poll_fn(move |cx| pieces.poll_recv(cx))).boxed()
        }))
    }
}

impl Endpoint {
    fn below(&self, count: u64) -> u64 {
        self.adapter.draws.below(self.adapter.draws.label("gateway/encoding"), count)
    }

    /// Returns the idle connection unless its end has arrived, and otherwise a new one.
    async fn socket(&self) -> Result<Socket, Status> {
        let idle = self.idle.lock().expect("one thread").take();
        if let Some(mut socket) = idle {
            match socket.0.fill_buf().now_or_never() {
                None => return Ok(socket),
                Some(Ok([_, ..])) => return Err(malformed("bytes follow a complete response")),
                Some(_) => {}
            }
        }
        let io =
            self.adapter.network.connect(&self.url).await.map_err(|error| Status::unavailable(error.to_string()))?;
        let (reader, writer) = tokio::io::split(io);
        Ok((BufReader::new(reader), writer))
    }
}

struct Call {
    endpoint: Endpoint,
    route: &'static str,
    method: &'static MethodDescriptor,
    fields: Vec<String>,
}

impl Call {
    async fn run(&self, mut requests: Requests, pieces: &mpsc::Sender<Piece>) -> Result<(), Status> {
        let protocol = self.endpoint.adapter.protocol;
        let below = |count| self.endpoint.below(count);
        // The workloads send a single request on every other call, including a keep-alive.
        let is_http = protocol == GatewayProtocol::Http;
        let is_watch = self.method.name() == "Watch";
        let Some(first) = requests.try_next().await?.map(|request| self.encode(request)) else { return Ok(()) };
        let (mut reader, mut writer) = self.endpoint.socket().await?;
        let len = (is_http && !is_watch && below(2) == 0).then_some(first.len());
        let mut start = wire::head(protocol, self.route, &self.fields, len);
        start.extend(if len.is_some() { first } else { wire::framed(protocol, &first, &below) });
        if is_http && !is_watch && len.is_none() {
            start.extend(wire::LAST_CHUNK);
        }
        let mut has_sent_all = false;
        let send = async {
            writer.write_all(&start).await.map_err(reset)?;
            has_sent_all = !is_watch;
            let mut batches = requests.ready_chunks(BATCH_MAX);
            while let Some(batch) = batches.next().await {
                let text = Vec::from_iter(batch.into_iter().flatten().flat_map(|request| self.encode(request)));
                writer.write_all(&wire::framed(protocol, &text, &below)).await.map_err(reset)?;
            }
            std::future::pending().await
        };
        let receive = async {
            let mut response = Response::read_head(&mut reader).await?;
            while let Some(text) = response.next_message().await? {
                let message = self.decode(&text, response.status)?;
                _ = pieces.send(Piece::Message(Encoded::of(&message))).await;
                // A WebSocket cannot end only its requests, so the client of a keep-alive closes it.
                if !is_http && !is_watch && self.method.is_client_streaming() {
                    break;
                }
            }
            Ok::<_, Status>(response.keeps_alive)
        };
        let keeps_alive = tokio::select! {
            biased;
            received = receive => received?,
            failed = send => return failed,
        };
        if keeps_alive && has_sent_all {
            *self.endpoint.idle.lock().expect("one thread") = Some((reader, writer));
        }
        Ok(())
    }

    /// Converts a request to one of the spellings that the JSON mapping of protobuf allows.
    fn encode(&self, request: Bytes) -> Vec<u8> {
        let either = || self.endpoint.below(2) == 0;
        let options = SerializeOptions::new()
            .use_proto_field_name(either())
            .use_enum_numbers(either())
            .stringify_64_bit_integers(either())
            .skip_default_fields(either());
        let message = DynamicMessage::decode(self.method.input(), request).expect("the library has encoded it");
        let json = message.serialize_with_options(serde_json::value::Serializer, &options).expect("it has a JSON form");
        if either() { format!("{json:#}\n") } else { json.to_string() }.into()
    }

    fn decode(&self, text: &[u8], http_status: u16) -> Result<DynamicMessage, Status> {
        let json: Value = serde_json::from_slice(text).map_err(malformed)?;
        let error = json.get("error").filter(|error| error.is_object()).unwrap_or(&json);
        let is_stream = self.method.is_server_streaming();
        match (error["code"].as_i64().zip(error["message"].as_str()), http_status) {
            (Some(_), 200) if !is_stream => Err(malformed("an error has the status 200")),
            (Some((code, message)), _) => Err(Status::new(Code::from(code as i32), message)),
            (None, 101 | 200) => {
                let message = if is_stream { &json["result"] } else { &json };
                DynamicMessage::deserialize(self.method.output(), message).map_err(malformed)
            }
            (None, _) => Err(malformed(format!("a result has the status {http_status}"))),
        }
    }
}
