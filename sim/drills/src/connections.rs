//! Drills about the lifetime and the limits of a client connection, as each of its two ends sees them.

use std::collections::VecDeque;
use std::time::Duration;

use evenkeel::error::RequestError;
use evenkeel_client::Error;
use evenkeel_client::raw::Call;
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_sim_engine::env::net::{ClientFault, Side};
use evenkeel_sim_engine::nemesis::misbehave::frames::*;
use evenkeel_sim_engine::nemesis::recover::require;
use evenkeel_sim_engine::nemesis::side_cluster::SideCluster;
use futures_util::future::try_join_all;
use prost::Message;
use tonic::Code;

use super::cluster::{DrillCluster, PROMPT, key, value};
use super::{MustSucceed, WATCH, require_equal, require_rejection, require_warning, require_within};

const SECOND: Duration = Duration::from_secs(1);
const MAX_CONCURRENT_STREAMS: u32 = 3;
const REFUSED_STREAM: u32 = 7;

/// What a member has sent on a connection. Times count from when the client began to listen.
#[derive(Debug, Default)]
struct Transcript {
    pings: Vec<Duration>,
    /// The time and the last stream of each GOAWAY.
    go_aways: Vec<(Duration, u32)>,
    closed: Option<Duration>,
}

/// Reads until the member closes the connection, or for at most `limit`.
async fn listen(side: &SideCluster<'_>, peer: &mut Peer, acknowledges: bool, limit: Duration) -> Transcript {
    let time = side.nemesis.run_log.time();
    let mut transcript = Transcript::default();
    let began = time.now();
    let reading = async {
        while let Some(Frame { kind, flags, payload, .. }) = peer.read().await {
            match kind {
                GOAWAY => transcript.go_aways.push((time.now() - began, number(&payload[..4]))),
                PING if flags != ACK => {
                    transcript.pings.push(time.now() - began);
                    peer.send(acknowledges.then(|| frame(PING, ACK, 0, &payload))).await;
                }
                _ => {}
            }
        }
        transcript.closed = Some(time.now() - began);
    };
    tokio::select! {
        biased;
        () = reading => {}
        () = time.sleep(limit) => {}
    }
    transcript
}

async fn greeted(cluster: &DrillCluster<'_>) -> Result<Peer, String> {
    let mut peer = cluster.connect(0).await?;
    peer.greet(&[]).await.ok_or(CLOSED)?;
    Ok(peer)
}

/// The member's timer may have started a moment before the drill's.
fn require_shortly_after(what: &str, actual: Option<Duration>, due: Duration) -> Result<(), String> {
    let actual = actual.ok_or_else(|| format!("{what} should be about {due:?}, but the drill waited in vain"))?;
    require_within(what, actual, due.saturating_sub(PROMPT / 10)..due + PROMPT)
}

/// The member closes a connection without a preface, and one that ignores its pings. It keeps one that only acknowledges them.
pub async fn silent_clients(side: &SideCluster<'_>) -> Result<(), String> {
    const PREFACE_TIMEOUT: Duration = Duration::from_secs(20);
    const ROUNDS: u32 = 3;
    let mut cluster = DrillCluster::bootstrap(side, 1, |_| {}).await?;
    let mute = listen(side, &mut cluster.connect(0).await?, false, 2 * PREFACE_TIMEOUT).await;
    require_shortly_after("the time until a connection without a preface is closed", mute.closed, PREFACE_TIMEOUT)?;

    let [interval, timeout] =
        ["interval", "timeout"].map(|what| Duration::from_millis(1_000 + side.below(what, 1_000)));
    cluster.power_off(0);
    cluster.start(0, |it| (it.grpc_keepalive_interval, it.grpc_keepalive_timeout) = (interval, timeout)).await?;
    cluster.require_keys(0, 0).await?;
    let mut deaf = greeted(&cluster).await?;
    let mut idle = greeted(&cluster).await?;
    let limit = ROUNDS * interval + PROMPT;
    let (deaf, idle) =
        tokio::join!(listen(side, &mut deaf, false, limit + timeout), listen(side, &mut idle, true, limit));
    require_shortly_after("the time until the first ping", deaf.pings.first().copied(), interval)?;
    require_shortly_after(
        "the time until a client that ignores pings is disconnected",
        deaf.closed,
        interval + timeout,
    )?;
    require(idle.closed.is_none() && idle.pings.len() == ROUNDS as usize, || {
        format!("a client that acknowledges a ping every {interval:?} must stay connected, but it sees {idle:?}")
    })?;
    require_warning(&["closed a connection", "did not answer a ping"])?;
    cluster.require_metrics(0, &[("evenkeel_connections_closed_total", 1)])
}

/// A member that is shut down sends two GOAWAY frames and closes each connection itself. It waits only briefly for a client that
/// does not acknowledge the first one.
pub async fn open_connections(side: &SideCluster<'_>) -> Result<(), String> {
    let mut cluster = DrillCluster::bootstrap(side, 1, |_| {}).await?;
    for (acknowledges, due) in [(true, Duration::ZERO), (false, SECOND)] {
        let mut peer = greeted(&cluster).await?;
        let stream = 1 + 2 * side.below("stream", 100) as u32;
        peer.send([request(stream, WATCH, &[])]).await.ok_or(CLOSED)?;
        cluster.sleep(PROMPT).await;
        let (seen, ()) = tokio::join!(listen(side, &mut peer, acknowledges, 20 * SECOND), cluster.stop(0));
        let last_streams = Vec::from_iter(seen.go_aways.iter().map(|(_, last)| *last));
        require_equal("the last stream of each GOAWAY", last_streams, vec![i32::MAX as u32, stream])?;
        require_shortly_after("the time until the second GOAWAY", Some(seen.go_aways[1].0), due)?;
        require_shortly_after("the time until the connection is closed", seen.closed, due)?;
        cluster.start(0, |_| {}).await?;
        cluster.require_keys(0, 0).await?;
    }
    Ok(())
}

/// Sends pings, and requires that the member acknowledges each of them.
async fn ping(cluster: &DrillCluster<'_>, peer: &mut Peer, count: u64) -> Result<(), String> {
    peer.send((0..count).map(|number| frame(PING, 0, 0, &number.to_be_bytes()))).await.ok_or(CLOSED)?;
    let acknowledged = async {
        for number in 0..count {
            let Frame { kind, flags, payload, .. } = peer.read_until(|it| [PING, GOAWAY].contains(&it.kind)).await?;
            require_equal("the response to a ping", (kind, flags, &payload[..]), (PING, ACK, &number.to_be_bytes()))?;
        }
        Ok::<_, String>(())
    };
    cluster.promptly("a series of pings", acknowledged).await
}

/// The limits on streams and pings are exact, work raises the limit on pings, and a call ends at its deadline.
pub async fn busy_connection(side: &SideCluster<'_>) -> Result<(), String> {
    /// A connection may send so many pings in each period, and four more for each message.
    const PINGS: (u64, Duration) = (1_000, Duration::from_secs(10));
    let limit = 2 + side.below("streams", 4) as u32;
    let cluster = DrillCluster::bootstrap(side, 1, |config| config.max_concurrent_streams = limit).await?;
    let client = cluster.balanced_client(|options| options);
    let puts = (0..3 * u64::from(limit)).map(|number| client.put(key(number), value(number), None));
    try_join_all(puts).await.must_succeed("a burst of more puts than there are streams")?;

    let mut peer = greeted(&cluster).await?;
    let settings = peer.read_until(|it| it.kind == SETTINGS).await?.payload;
    let advertised = settings.chunks(6).find(|pair| number(&pair[..2]) == MAX_CONCURRENT_STREAMS);
    require_equal("the advertised number of streams", advertised.map(|pair| number(&pair[2..])), Some(limit))?;
    peer.send((0..=limit).map(|call| request(2 * call + 1, WATCH, &[]))).await.ok_or(CLOSED)?;
    let reset = cluster.promptly("the wait for a reset", peer.read_until(|it| it.kind == RST_STREAM)).await?;
    require_equal("the first reset", (reset.stream, number(&reset.payload)), (2 * limit + 1, REFUSED_STREAM))?;

    let mut peer = greeted(&cluster).await?;
    let trailers = frame(HEADERS, END_HEADERS | END_STREAM, 1, &literal(":path", HEALTH));
    peer.send([request(1, WATCH, &[]), trailers]).await.ok_or(CLOSED)?;
    let reaction = cluster.within(PROMPT, peer.reaction(1)).await.flatten();
    require_equal("the reaction to trailers with a pseudo-header", reaction, Some(Reaction::Reset(PROTOCOL_ERROR)))?;

    let mut peer = greeted(&cluster).await?;
    ping(&cluster, &mut peer, PINGS.0).await?;
    for stream in (0..10).map(|call| 2 * call + 1) {
        peer.send([request(stream, HEALTH, &[]), data(stream, END_STREAM, &grpc_message(0, &[]))])
            .await
            .ok_or(CLOSED)?;
        require_equal("the result of a health check", peer.reaction(stream).await, Some(Reaction::Status(0)))?;
        ping(&cluster, &mut peer, 8).await?;
    }
    cluster.sleep(PINGS.1).await;
    ping(&cluster, &mut peer, PINGS.0).await?;

    cluster.disk(0).set_faults(|faults| faults.stuck = true);
    let began = cluster.now();
    let timeout = 100 + side.below("timeout", 2_000);
    let stream = 101;
    let put = grpc_message(0, &pb::PutRequest { key: "late".into(), ..Default::default() }.encode_to_vec());
    let headers = request(stream, "/etcdserverpb.KV/Put", &[("grpc-timeout", &format!("{timeout}m"))]);
    peer.send([headers, data(stream, END_STREAM, &put)]).await.ok_or(CLOSED)?;
    let expected = Reaction::Status(Code::DeadlineExceeded as u8);
    require_equal("the result of a put on a hung disk", peer.reaction(stream).await, Some(expected))?;
    require_shortly_after("the duration of that put", Some(cluster.now() - began), Duration::from_millis(timeout))
}

/// The client library notices a dead connection by its pings, and says of each failed write whether it may have been applied.
pub async fn dead_connection(side: &SideCluster<'_>) -> Result<(), String> {
    let mut cluster = DrillCluster::bootstrap(side, 1, |_| {}).await?;
    let streams = side.net.streams();
    let id = cluster.id(0);
    let [interval, timeout] = ["interval", "timeout"].map(|what| Duration::from_millis(500 + side.below(what, 1_000)));
    let client = cluster.client_with(0, |options| options.with_keep_alive(interval, timeout));
    let (_requests, mut responses) = client.channel().stream(&Call::write(WATCH)).await.must_succeed("a stream")?;
    cluster.require_waiting("an idle stream", 2 * (interval + timeout), responses.message_bytes()).await?;
    client.put(key(0), value(0), None).await.must_succeed("a put")?;
    streams.start_fault(id, ClientFault::Lost);
    let began = cluster.now();
    let ended = cluster.within(2 * (interval + timeout), responses.message_bytes()).await;
    let noticed = ended.is_some_and(|outcome| outcome.is_err()).then(|| cluster.now() - began);
    require_shortly_after("the time until a stream on a dead connection fails", noticed, interval + timeout)?;
    streams.end_faults(id, |_| true);

    let client = cluster.balanced_client(|options| options.with_timeout(2 * SECOND).with_gzip());
    client.put(key(1), value(1), None).await.must_succeed("a compressed put")?;
    streams.start_fault(id, ClientFault::Cut(Side::Member));
    let unanswered = client.put(key(2), value(2), None).await.map(drop);
    require(matches!(&unanswered, Err(error @ Error::InDoubt(_)) if error.may_have_happened()), || {
        format!("a put whose response is lost must be in doubt, but it ends with {unanswered:?}")
    })?;
    streams.end_faults(id, |_| true);
    cluster.require_keys(0, 3).await?;

    cluster.power_off(0);
    cluster.sleep(PROMPT).await;
    let unsent = client.put("unsent", "", None).await.map(drop);
    require(matches!(&unsent, Err(error @ Error::Unavailable(_)) if !error.may_have_happened()), || {
        format!("a put that reaches no member must be safe to retry, but it ends with {unsent:?}")
    })?;
    let patient = cluster.balanced_client(|options| options);
    let (put, started) = tokio::join!(patient.put(key(3), value(3), None), cluster.start(0, |_| {}));
    started.and(put.must_succeed("a put during a restart"))?;
    cluster.require_keys(0, 4).await?;

    let small = cluster.client_with(0, |options| options.with_max_decoding_message_size(1_000));
    for (size, expected) in [(900, None), (1_000, Some(Code::ResourceExhausted))] {
        small.put("large", vec![b'.'; size], None).await.must_succeed("a put")?;
        let code = small.get("large", None).await.err().map(|error| error.code());
        require_equal(&format!("the error for a value of {size} bytes and a limit of 1,000"), code, expected)?;
    }
    Ok(())
}

/// Headers may repeat a large field of the dynamic table, until they add up to the limit for input that decompresses that much.
pub async fn repeated_headers(side: &SideCluster<'_>) -> Result<(), String> {
    const LIMIT_BYTES: usize = 32 << 20;
    const CALLS: u32 = 16;
    /// A field of this size fills the dynamic table, and has the first index in it.
    const FIELD: (usize, u8) = (4_096, 0x80 | 62);
    let cluster = DrillCluster::bootstrap(side, 1, |_| {}).await?;
    let mut peer = greeted(&cluster).await?;
    let mut indexed = literal("x", &".".repeat(FIELD.0 - 33));
    indexed[0] = 0x40;
    let repeats = vec![FIELD.1; LIMIT_BYTES / CALLS as usize / FIELD.0];
    for call in 0..=CALLS {
        let stream = 2 * call + 1;
        let fields = [block(HEALTH, &[]), std::mem::take(&mut indexed), repeats.clone()].concat();
        let frames = [frame(HEADERS, END_HEADERS, stream, &fields), data(stream, END_STREAM, &grpc_message(0, &[]))];
        peer.send(frames).await.ok_or(CLOSED)?;
        match peer.reaction(stream).await {
            Some(Reaction::Status(0)) => {}
            Some(Reaction::GoAway(ENHANCE_YOUR_CALM)) if call == CALLS => return Ok(()),
            other => return Err(format!("call {call} of {CALLS} within the limit on headers ends with {other:?}")),
        }
    }
    Err("the member accepts more repeated headers than its limit".into())
}

/// A client adds many times the capacity of the dynamic table to it, and refers to any entry that has not been evicted.
pub async fn changing_headers(side: &SideCluster<'_>) -> Result<(), String> {
    const TABLE_BYTES: usize = 4_096;
    const FIRST_INDEX: u8 = 62;
    let cluster = DrillCluster::bootstrap(side, 1, |_| {}).await?;
    // The table holds the newest field first.
    let mut peer = greeted(&cluster).await?;
    let mut table = VecDeque::new();
    let add = |table: &mut VecDeque<(&str, String)>, name, value: String| {
        let field = [&[0x40], &literal(name, &value)[1..]].concat();
        table.push_front((name, value));
        while TABLE_BYTES < table.iter().map(|(name, value)| name.len() + value.len() + 32).sum() {
            table.pop_back();
        }
        field
    };
    for call in 0..100 {
        let index = side.below("index", table.len() as u64 + 1) as u8;
        let (path, field) = match table.get(usize::from(index)) {
            Some((":path", path)) => (String::clone(path), vec![0x80 | (FIRST_INDEX + index)]),
            _ => {
                let path = format!("/etcdserverpb.KV/Method{call}");
                (path.clone(), add(&mut table, ":path", path))
            }
        };
        let filler = add(&mut table, "x", ".".repeat(100 + side.below("size", 600) as usize));
        let others = [(":method", "POST"), (":scheme", "http"), ("content-type", "application/grpc")];
        let stream = 2 * call + 1;
        let fields = [field, others.map(|(name, value)| literal(name, value)).concat(), filler].concat();
        let frames = [frame(HEADERS, END_HEADERS, stream, &fields), data(stream, END_STREAM, &grpc_message(0, &[]))];
        peer.send(frames).await.ok_or(CLOSED)?;
        peer.reaction(stream).await.ok_or(CLOSED)?;
        let expected = path.rsplit('/').next().map(|it| format!("unknown method {it} for service etcdserverpb.KV"));
        require_equal("the error of a call", peer.field("grpc-message"), expected.as_deref())?;
    }
    Ok(())
}

/// A follower with a hung disk has a leader and responds to pings, so only the client library's health check can move its watches.
/// Without a leader, the library makes exactly as many attempts as a call allows.
pub async fn stuck_member(side: &SideCluster<'_>) -> Result<(), String> {
    const WATCHES_MAX: usize = 50;
    const ATTEMPTS: &str = "grpc_server_started_total{grpc_method=\"DeleteRange\"";
    let mut cluster = DrillCluster::bootstrap(side, 3, |_| {}).await?;
    let [leader, stuck, other] = cluster.leader_first().await?;
    let client = cluster.balanced_client(|it| it.with_health_check(SECOND, PROMPT));
    let mut watches = Vec::new();
    while cluster.resource(stuck, "watchers") == 0 {
        require(watches.len() < WATCHES_MAX, || "the client library opens no watch on a healthy follower".into())?;
        watches.push(client.watch(key(0), None).await.must_succeed("a watch")?);
        cluster.sleep(PROMPT).await;
    }
    cluster.disk(stuck).set_faults(|faults| faults.stuck = true);
    cluster.write(leader, 0..1).await?;
    let responses = try_join_all(watches.iter_mut().map(|(_, responses)| responses.message()));
    let responses = cluster.within(SECOND + 3 * PROMPT, responses).await.ok_or("a watch stays on a stuck member")?;
    for response in responses.must_succeed("a watch")? {
        require_equal("the number of events", response.map(|it| it.events().len()), Some(1))?;
    }
    drop(watches);

    cluster.power_off(stuck);
    cluster.power_off(leader);
    cluster.await_metrics(other, &[("etcd_server_has_leader", 0)]).await?;
    let attempts = 2 + side.below("attempts", 3);
    let call = Call::write("/etcdserverpb.KV/DeleteRange").with_leader(true).with_attempts(attempts as u32);
    let request = pb::DeleteRangeRequest { key: key(0).into(), ..Default::default() };
    let outcome = client.channel().unary::<pb::DeleteRangeResponse>(&call, &request).await;
    require_rejection("a delete without a leader", outcome, RequestError::NoLeader)?;
    cluster.require_metrics(other, &[(ATTEMPTS, attempts)])
}
