//! A drill in which the client library talks to a script. A proxy or another server can send frames that Evenkeel never sends.

use std::io;
use std::sync::{Arc, Mutex};

use evenkeel_client::raw::{Call, Channel};
use evenkeel_client::{Client, Connector, Duplex};
use evenkeel_sim_engine::nemesis::misbehave::frames::*;
use evenkeel_sim_engine::nemesis::recover::require;
use evenkeel_sim_engine::nemesis::side_cluster::SideCluster;
use futures_util::future::{BoxFuture, join};
use tokio::io::AsyncReadExt;

use super::cluster::{DrillCluster, PROMPT};
use super::{MustSucceed, WATCH, require_equal};

const MAX_HEADER_LIST_SIZE: u16 = 6;
const HEADER_BYTES_MAX: usize = 1_000;
const SOCKET_BYTES: usize = 32 << 10;
/// HTTP/2's error codes, in the order of their numbers. RFC 9113 allows an unknown one to be treated as an internal error.
const ERROR_CODES: [&str; 15] = [
    "NoError",
    "ProtocolError",
    "InternalError",
    "FlowControlError",
    "SettingsTimeout",
    "StreamClosed",
    "FrameSizeError",
    "RefusedStream",
    "Cancel",
    "CompressionError",
    "ConnectError",
    "EnhanceYourCalm",
    "InadequateSecurity",
    "Http11Required",
    "InternalError",
];

/// Accepts one connection.
struct Socket(Mutex<Option<Box<dyn Duplex>>>);

impl Connector for Socket {
    fn connect(&self, _: &str) -> BoxFuture<'static, io::Result<Box<dyn Duplex>>> {
        let socket = self.0.lock().expect("one thread").take();
        Box::pin(std::future::ready(socket.ok_or(io::ErrorKind::ConnectionRefused.into())))
    }
}

/// The library reports each reset, obeys the server's limit on headers, completes the calls that a GOAWAY allows, and disconnects
/// from a server that floods it with pings.
pub async fn foreign_server(side: &SideCluster<'_>) -> Result<(), String> {
    let cluster = DrillCluster::bootstrap(side, 0, |_| {}).await?;
    let (near, mut far) = tokio::io::duplex(SOCKET_BYTES);
    let options = side.client_options(None).with_connector(Arc::new(Socket(Mutex::new(Some(Box::new(near))))));
    let shown = format!("{:?}", options.clone().with_user("alice", "secret"));
    require(shown.contains("alice") && !shown.contains("secret"), || format!("the options are logged as {shown:?}"))?;
    let client = Client::from(Channel::pinned("http://script:2379", options));
    let watch = Call::write(WATCH);
    let accept = async {
        far.read_exact(&mut [0; PREFACE.len()]).await.ok()?;
        let mut server = Peer::new(Box::new(far));
        server
            .send([settings(&[(MAX_HEADER_LIST_SIZE, HEADER_BYTES_MAX as u32)]), frame(SETTINGS, ACK, 0, &[])])
            .await?;
        let stream = server.read_until(|it| it.kind == HEADERS).await.ok()?.stream;
        Some((server, stream))
    };
    let (opened, accepted) = join(client.channel().stream(&watch), accept).await;
    let (_requests, mut responses) = opened.must_succeed("a stream")?;
    let (mut server, stream) = accepted.ok_or(CLOSED)?;

    require_resets(&client, &mut server).await?;
    let large = Call::write(HEALTH).with_metadata("large", ".".repeat(HEADER_BYTES_MAX));
    let error = cluster.within(PROMPT, client.channel().unary_bytes(&large, &[])).await.and_then(Result::err);
    require_equal(
        "the error of a call with too large headers",
        error.map(|it| it.code()),
        Some(tonic::Code::InvalidArgument),
    )?;

    let headers = [literal(":status", "200"), literal("content-type", "application/grpc")].concat();
    let go_away = frame(GOAWAY, 0, 0, &[stream.to_be_bytes(), [0; 4]].concat());
    server
        .send([go_away, frame(HEADERS, END_HEADERS, stream, &headers), data(stream, 0, &SERVING)])
        .await
        .ok_or(CLOSED)?;
    let response = cluster.promptly("a stream that a GOAWAY allows", responses.message_bytes()).await?;
    require_equal("its response", response.as_deref(), Some(&SERVING[5..]))?;
    require_ping_limit(&cluster, &mut server).await
}

/// Only a refused stream is certain to have had no effect.
async fn require_resets(client: &Client, server: &mut Peer) -> Result<(), String> {
    for (code, name) in (0_u32..).zip(ERROR_CODES) {
        let reset = async {
            let stream = server.read_until(|it| it.kind == HEADERS).await?.stream;
            server.send([frame(RST_STREAM, 0, stream, &code.to_be_bytes())]).await.ok_or(CLOSED)
        };
        let (outcome, reset) = join(client.put("key", "", None), reset).await;
        let error = reset.and(outcome.err().ok_or("a put that is reset succeeds"))?;
        let is_refused = name == "RefusedStream";
        require(error.may_have_happened() != is_refused && (is_refused || error.message().ends_with(name)), || {
            format!("a put that is reset with {name} ends with {error:?}")
        })?;
    }
    Ok(())
}

/// The library tolerates about 1,000 pings, so their acknowledgments cannot accumulate if the server does not read them.
async fn require_ping_limit(cluster: &DrillCluster<'_>, server: &mut Peer) -> Result<(), String> {
    let pings = frame(PING, 0, 0, &[0; 8]).repeat(1_500);
    server.send([pings]).await.ok_or(CLOSED)?;
    let closed = cluster.within(PROMPT, server.read_until(|_| false)).await;
    require(closed.is_some(), || "the library keeps its connection after a flood of pings".into())
}
