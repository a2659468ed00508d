//! Drills with slow clients. The `resources` check compares the memory budget with the member's own counters. These drills
//! compare those counters with the bytes that the member is known to hold.

use std::collections::BTreeMap;
use std::time::Duration;

use evenkeel::config::Config;
use evenkeel_client::CompactionOptions;
use evenkeel_proto::etcdserverpb as pb;
use prost::Message;
use tonic::Code;

use super::cluster::{DrillCluster, key};
use super::{MustSucceed, require_equal, require_within};
use crate::nemesis::misbehave::frames::*;
use crate::nemesis::side_cluster::SideCluster;

/// The member has reacted to a client after this time.
const REACTION: Duration = Duration::from_millis(100);
/// A connection has shrunk its buffers after this time.
const IDLE: Duration = Duration::from_secs(11);
/// The most memory that the idle connections of a drill may hold.
const IDLE_BYTES: u64 = 80 << 10;
/// The most memory that a call may need in addition to its messages.
const CALL_BYTES: u64 = 8 << 10;
const OPEN_WINDOW: u32 = 1 << 30;
/// The initial window of an HTTP/2 connection.
const CONNECTION_WINDOW: usize = 65_535;

/// What the member has sent on a stream.
#[derive(Default)]
struct Received {
    body: Vec<u8>,
    status: Option<Code>,
    window: u64,
}

/// A connection whose streams have no window for responses at first.
struct SlowClient<'a> {
    cluster: &'a DrillCluster<'a>,
    peer: Peer,
    streams: u32,
}

impl<'a> SlowClient<'a> {
    async fn connect(cluster: &'a DrillCluster<'a>) -> Result<Self, String> {
        let mut peer = cluster.connect(0).await?;
        peer.greet(&[(INITIAL_WINDOW_SIZE, 0)]).await.ok_or(CLOSED)?;
        Ok(SlowClient { cluster, peer, streams: 0 })
    }

    /// Starts a call of the KV service, and sends these bytes of its request.
    async fn send(&mut self, method: &str, bytes: &[u8]) -> Result<(), String> {
        let stream = 2 * self.streams + 1;
        self.streams += 1;
        let mut frames = vec![request(stream, &format!("/etcdserverpb.KV/{method}"), &[])];
        frames.extend(bytes.chunks(16 << 10).map(|chunk| data(stream, 0, chunk)));
        Ok(self.peer.send(frames).await.ok_or(CLOSED)?)
    }

    /// Announces a request of `len` bytes, and sends only `sent` of them.
    async fn leave_unfinished(&mut self, len: u64, sent: u64) -> Result<(), String> {
        self.send("Put", &[&[0][..], &(len as u32).to_be_bytes(), &vec![0; sent as usize]].concat()).await
    }

    /// Opens the windows, and reads until the member falls silent. The connection's window is renewed only when it is used up.
    async fn read(&mut self) -> Result<Vec<Received>, String> {
        self.peer.send([settings(&[(INITIAL_WINDOW_SIZE, OPEN_WINDOW)])]).await.ok_or(CLOSED)?;
        let mut streams = BTreeMap::from_iter((0..self.streams).map(|call| (2 * call + 1, Received::default())));
        let mut window = CONNECTION_WINDOW;
        loop {
            let frame = tokio::select! {
                biased;
                frame = self.peer.read() => frame.ok_or(CLOSED)?,
                () = self.cluster.sleep(REACTION) => return Ok(streams.into_values().collect()),
            };
            match (frame.kind, streams.get_mut(&frame.stream)) {
                (DATA, Some(stream)) => {
                    window =
                        window.checked_sub(frame.payload.len()).ok_or("the member exceeds the connection's window")?;
                    stream.body.extend(frame.payload);
                    if window == 0 {
                        window = CONNECTION_WINDOW;
                        self.peer.send([window_update(0, window as u32)]).await.ok_or(CLOSED)?;
                    }
                }
                (WINDOW_UPDATE, Some(stream)) => stream.window += u64::from(number(&frame.payload)),
                (HEADERS, Some(stream)) => {
                    self.peer.trailers = frame.payload;
                    stream.status = self.peer.field("grpc-status").map(|code| Code::from_bytes(code.as_bytes()));
                }
                _ => {}
            }
        }
    }
}

impl Received {
    fn response<T: Message + Default>(&self) -> Result<T, String> {
        require_equal("the status of a call that is read late", self.status.ok_or("a call does not end")?, Code::Ok)?;
        T::decode(self.body.get(5..).unwrap_or_default()).must_succeed("decoding a response")
    }
}

/// Returns the used part of the memory budget after `delay`.
async fn used_after(cluster: &DrillCluster<'_>, delay: Duration) -> u64 {
    cluster.sleep(delay).await;
    cluster.metrics(0).limits.bytes_in_flight.used.get() as u64
}

/// Unread responses count against the budget, stay within their connection's allowance, and free their memory once they are read.
/// A response that is built in parts keeps its values while they are compacted and their segments become unused.
pub async fn unread_responses(side: &SideCluster<'_>) -> Result<(), String> {
    const ALLOWANCE: u64 = 256 << 10;
    const KEYS: u64 = 48;
    let flags = |config: &mut Config| {
        config.capacity.bytes_per_connection = 16 * ALLOWANCE as usize;
        (config.snapshot_count, config.value_cache_bytes, config.limits.whole_list_bytes) = (5, 0, 128 << 10);
    };
    let cluster = DrillCluster::bootstrap(side, 1, flags).await?;
    let (client, size) = (cluster.client(0), 30_000 + side.below("size", 30_000));
    let value = |number: u64| vec![number as u8; size as usize];
    for number in 0..KEYS {
        client.put(key(number), value(number), None).await.must_succeed("a put")?;
    }
    require_within("the memory of an idle connection", used_after(&cluster, IDLE).await, ..IDLE_BYTES)?;

    let mut reader = SlowClient::connect(&cluster).await?;
    for number in 0..KEYS {
        let get = pb::RangeRequest { key: key(number).into(), ..Default::default() };
        reader.send("Range", &grpc_message(0, &get.encode_to_vec())).await?;
    }
    // The calls that wait hold about half of `CALL_BYTES` each.
    let held = ALLOWANCE - size + KEYS * CALL_BYTES / 3..2 * ALLOWANCE + KEYS * CALL_BYTES + IDLE_BYTES;
    require_within("the memory of unread responses", used_after(&cluster, REACTION).await, held)?;
    require_within("the reserved memory", cluster.resource(0, "reserved_bytes") as u64, size..2 * ALLOWANCE)?;
    for (number, stream) in (0..).zip(reader.read().await?) {
        let kvs = stream.response::<pb::RangeResponse>()?.kvs;
        require_equal("the number of right values", kvs.iter().filter(|kv| kv.value == value(number)).count(), 1)?;
    }
    require_within("the memory after all responses are read", used_after(&cluster, IDLE).await, ..IDLE_BYTES)?;

    let mut deleter = SlowClient::connect(&cluster).await?;
    let delete = pb::DeleteRangeRequest { key: key(0).into(), range_end: key(KEYS).into(), prev_kv: true };
    deleter.send("DeleteRange", &grpc_message(0, &delete.encode_to_vec())).await?;
    cluster.sleep(REACTION).await;
    cluster.write(0, 0..1).await?;
    client
        .compact(KEYS as i64 + 3, Some(CompactionOptions::new().with_physical()))
        .await
        .must_succeed("a compaction")?;
    cluster.write(0, 0..30).await?;
    cluster.sleep(REACTION).await;
    let deleted = deleter.read().await?[0].response::<pb::DeleteRangeResponse>()?.prev_kvs;
    let right = (0..).zip(deleted).filter(|(number, kv)| kv.value == value(*number));
    require_equal("the number of right previous values", right.count() as u64, KEYS)
}

/// Unfinished requests count against the budget, get no more window than they need, and are rejected beyond their connection's
/// limit. Large ones that fill their pool do not delay a request of a smaller size class.
pub async fn unfinished_requests(side: &SideCluster<'_>) -> Result<(), String> {
    const LIMIT: u64 = 512 << 10;
    let flags = |config: &mut Config| {
        (config.capacity.bytes_per_connection, config.capacity.bytes_in_flight) = (LIMIT as usize, 16 << 20)
    };
    let cluster = DrillCluster::bootstrap(side, 1, flags).await?;
    for size in [4_000 + side.below("size", 4_000), 30_000 + side.below("size", 30_000)] {
        let mut writer = SlowClient::connect(&cluster).await?;
        for _ in 0..2 * LIMIT / size {
            writer.leave_unfinished(size + 1, size).await?;
        }
        let mut streams = writer.read().await?;
        streams.retain(|stream| stream.status != Some(Code::ResourceExhausted));
        let held = streams.len() as u64 * size;
        require_within("the size of the admitted requests", held, LIMIT * 3 / 4..=LIMIT + size)?;
        require_equal(
            "the additional window of small requests",
            streams.iter().map(|stream| stream.window).sum(),
            0_u64,
        )?;
        require_within("the memory of unfinished requests", used_after(&cluster, REACTION).await, held..3 * held)?;
        drop(writer);
        require_within("the memory after the client has left", used_after(&cluster, REACTION).await, ..IDLE_BYTES)?;
    }

    let mut writers = Vec::new();
    for _ in 0..4 {
        let mut writer = SlowClient::connect(&cluster).await?;
        writer.leave_unfinished(1_400_000, 0).await?;
        writers.push(writer);
    }
    cluster.sleep(REACTION).await;
    require_within("the number of requests that wait for memory", cluster.resource(0, "waiting_reservations"), 1..4)?;
    let (began, size) = (cluster.now(), 70_000 + side.below("size", 500_000));
    cluster.client(0).put("medium", vec![b'.'; size as usize], None).await.must_succeed("a put")?;
    require_within("the latency of a smaller request", cluster.now() - began, ..5 * REACTION)
}
