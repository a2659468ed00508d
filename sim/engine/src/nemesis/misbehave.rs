//! The `misbehave` step: a client that writes HTTP/2 frames by hand, independently of the server's own implementation.
//!
//! [`valid`] sends correct calls in unusual encodings, and [`invalid`] violates the protocol. Both know the reaction that
//! RFC 9113 and gRPC require. A connection that ends or falls silent proves nothing, because other faults can cause that.
//! [`unread`] reads large responses late.

#[allow(missing_docs, reason = "the names are those of RFC 9113")]
pub mod frames;
mod invalid;
mod unread;
mod valid;

use std::time::Duration;

use evenkeel::env::Clock;
use evenkeel_check::excuses::Cause;
use evenkeel_check::rejections::{ClientError, Condition};
use evenkeel_check::suite::PROTOCOL;
use evenkeel_check::{MemberId, Observation};
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_scenario::client::GatewayProtocol;
use evenkeel_scenario::verb::{Misbehave, Misbehavior};
use evenkeel_types::error::RequestError;
use futures_util::future::join_all;
use prost::Message;

use self::frames::{END_STREAM, INITIAL_WINDOW_SIZE, Peer, data, grpc_message, request};
pub use self::unread::all_keys;
use self::unread::{SlowReader, repeated_read};
use super::steps::Nemesis;
use crate::cluster::connection::ROOT;
use crate::cluster::simulated::gateway;
use crate::cluster::{Cluster, Host};

/// The number of connections that a `protocol` step opens, one after the other.
const CONNECTIONS: u64 = 12;
/// How long the client waits on one connection.
const TIMEOUT: Duration = Duration::from_secs(1);
/// The number of connections with unread responses, and the number of calls on each.
const UNREAD: (u32, u32) = (2, 8);
/// The number of connections of an `unread` step.
const SLOW_READERS: u32 = 3;
/// A budget has room for all responses of such a step if it has this size, and this many times that of the member's files.
const AMPLE_BYTES: u64 = 256 << 20;
const AMPLE_FACTOR: u64 = 64;
/// The number of connections with an unfinished request.
const UNFINISHED: u32 = 2;
/// The size that an unfinished request announces, and the size of the request that must be served meanwhile. Both are in the same
/// size class of the memory budget.
const REQUEST_BYTES: (u32, usize) = (1_400_000, 1_100_000);
/// A JSON request is admitted as a large one only after this much of it has arrived.
const UNFINISHED_JSON_BYTES: usize = 32 << 10;
/// The connections stall for at least this long, in which the member reviews them several times.
const STALL_MIN: Duration = Duration::from_secs(5);
/// A member ends no call that has paused for less than this.
const STALL_TIMEOUT: Duration = Duration::from_secs(4);
/// Half of the clients that do not read resume after this much longer, while another client waits for their memory.
const PAUSE: Duration = Duration::from_millis(1_500);
/// A member must serve that request within this time, not counting the time during which other faults are active.
const SERVED_WITHIN: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Draws a number below the argument.
type Below<'a> = &'a (dyn Fn(u64) -> u64 + Sync);

impl Nemesis {
    pub(super) async fn misbehave(&self, step: &Misbehave, id: &str) {
        let Some(number) = self.members(&step.node, id, &[]).first().copied() else { return };
        let label = self.draws.label(&format!("step/{id}/case"));
        let below = |count| self.draws.below(label, count);
        let wrong = match step.how {
            Misbehavior::Protocol => self.violate_protocol(number, &below).await,
            Misbehavior::Stall => self.stall_calls(number, &below).await,
            Misbehavior::Unread => self.read_late(number, &below).await,
        };
        if let Some(wrong) = wrong {
            self.run_log.report(PROTOCOL, format!("n{number} {wrong}"));
        }
        self.ended(id, None);
    }

    async fn connect(&self, number: u64) -> Option<Peer> {
        self.connect_to(&self.cluster.client_url(number)).await
    }

    async fn connect_to(&self, url: &str) -> Option<Peer> {
        self.cluster.net.streams().connector(None, Some(ROOT)).connect(url).await.ok().map(Peer::new)
    }

    async fn within_timeout<T>(&self, work: impl Future<Output = Option<T>>) -> Option<T> {
        self.connections[0].bounded(Box::pin(work), TIMEOUT).await.flatten()
    }

    /// Returns a description of the first wrong reaction.
    async fn violate_protocol(&self, number: u64, below: Below<'_>) -> Option<String> {
        for _ in (0..CONNECTIONS).take_while(|_| !self.is_quiesced()) {
            let talk = async {
                let peer = self.connect(number).await?;
                if below(3) == 0 { valid::talk(peer, below).await } else { invalid::talk(peer, below).await }
            };
            if let Some(wrong) = self.within_timeout(talk).await {
                return Some(wrong);
            }
        }
        None
    }

    /// Stalls some connections, and requires that another client's large request is served nevertheless.
    async fn stall_calls(&self, number: u64, below: Below<'_>) -> Option<String> {
        self.fault_started();
        let mut stalled = Vec::new();
        for _ in 0..UNREAD.0 {
            stalled.push(self.within_timeout(self.leave_unread(number, below)).await);
        }
        for _ in 0..UNFINISHED {
            stalled.push(self.within_timeout(self.leave_unfinished(number, below)).await);
        }
        let key = vec![b'k'; REQUEST_BYTES.1].into();
        let large = pb::RangeRequest { key, serializable: true, ..Default::default() };
        let member = MemberId(number);
        let condition = Condition::LargeRequest;
        self.run_log.observe(Observation::Condition { member, condition, holds: true });
        let served = async {
            self.run_log.time().sleep(POLL_INTERVAL).await;
            tokio::join!(self.connections[number as usize - 1].range(large), self.run_log.time().sleep(STALL_MIN))
        };
        let is_overdue = tokio::select! {
            biased;
            _ = served => false,
            is_overdue = self.request_is_overdue() => is_overdue,
        };
        self.run_log.observe(Observation::Condition { member, condition, holds: false });
        if !self.is_quiesced() {
            self.fault_ended();
        }
        is_overdue
            .then(|| format!("has not served a large request within {SERVED_WITHIN:?}, because other calls stall"))
    }

    /// Waits for [`SERVED_WITHIN`] or until all faults end. Returns whether a request that is still open is overdue.
    async fn request_is_overdue(&self) -> bool {
        let mut waited = Duration::ZERO;
        while waited < SERVED_WITHIN && !self.is_quiesced() {
            self.run_log.time().sleep(POLL_INTERVAL).await;
            waited += if self.has_other_faults() { Duration::ZERO } else { POLL_INTERVAL };
        }
        SERVED_WITHIN <= waited && !self.cluster.is_lossy
    }

    /// Leaves large responses unread until another client has read all keys, and then reads them.
    async fn read_late(&self, number: u64, below: Below<'_>) -> Option<String> {
        self.fault_started();
        let mut readers = Vec::new();
        let clock = &self.cluster.machine(number).clock;
        let began = clock.monotonic();
        let sent = self.run_log.now();
        let member = MemberId(number);
        let nanos = || self.run_log.now().as_nanos() as u64;
        let mut watches = Vec::new();
        for _ in 0..SLOW_READERS {
            let announce_watch = || {
                let now = nanos();
                watches.extend(self.run_log.lock().oracles.open_unrecorded_watch(now, member));
            };
            let start = async { SlowReader::start(self.connect(number).await?, below, announce_watch).await };
            readers.extend(self.within_timeout(start).await);
        }
        // Another step may have calls that need the memory.
        let machine = self.cluster.machine(number);
        let budget = machine.config.capacity.bytes_in_flight as u64;
        let may_lack_memory =
            || budget < AMPLE_BYTES.max(AMPLE_FACTOR * machine.disk_bytes()) || self.has_other_faults();
        let lacked_memory = may_lack_memory();
        self.run_log.time().sleep(if lacked_memory { POLL_INTERVAL * (1 + below(10) as u32) } else { STALL_MIN }).await;
        let only_pauses = below(2) == 0;
        let starved = tokio::select! {
            biased;
            () = self.run_log.time().sleep(PAUSE), if only_pauses => false,
            read = self.connections[number as usize - 1].range(all_keys()) => {
                read.is_err_and(|status| status.message() == RequestError::NoMemoryForResponse.text())
            }
            is_overdue = self.request_is_overdue() => is_overdue,
        };
        let lacks_memory = lacked_memory || may_lack_memory();
        let may_have_stalled = || began + STALL_TIMEOUT <= clock.monotonic();
        let was_limited = || {
            let age = self.run_log.now() - sent;
            self.run_log.recent_excuse(Cause::ClientLimit, member.into(), age).is_some()
        };
        let report_error = |error: RequestError| {
            let (sent, message) = (sent.as_nanos() as u64, error.text().to_owned());
            let error = ClientError { member, sent, rpc: "Watch", request: None, message };
            self.run_log.observe(Observation::Failed(Box::new(error)));
        };
        let resume = |reader: SlowReader| reader.resume(lacks_memory, may_have_stalled, was_limited, report_error);
        let endings = readers.into_iter().map(resume);
        let wrong = tokio::select! {
            biased;
            endings = join_all(endings) => endings.into_iter().flatten().next(),
            is_overdue = self.request_is_overdue() => is_overdue.then(|| "does not complete a call that is read again".into()),
        };
        let now = nanos();
        watches.into_iter().for_each(|watch| self.run_log.lock().oracles.close_unrecorded_watch(now, watch));
        if !self.is_quiesced() {
            self.fault_ended();
        }
        starved
            .then(|| format!("has not served a large read within {SERVED_WITHIN:?}, because other calls stall"))
            .or(wrong)
    }

    /// Opens a connection on which large responses are not read.
    async fn leave_unread(&self, number: u64, below: Below<'_>) -> Option<Peer> {
        let mut peer = self.connect(number).await?;
        // With the last window, a response stops in the middle of a message.
        peer.greet(&[(INITIAL_WINDOW_SIZE, [0, 100][below(2) as usize])]).await?;
        let all = all_keys();
        let txn = repeated_read(128).encode_to_vec();
        for stream in (0..UNREAD.1).map(|call| 2 * call + 1) {
            let (path, message) = match below(4) {
                0 => ("/etcdserverpb.KV/RangeStream", all.encode_to_vec()),
                _ => ("/etcdserverpb.KV/Txn", txn.clone()),
            };
            peer.send([request(stream, path, &[]), data(stream, END_STREAM, &grpc_message(0, &message))]).await?;
        }
        Some(peer)
    }

    /// Opens a connection on which a large request is announced but never completed.
    async fn leave_unfinished(&self, number: u64, below: Below<'_>) -> Option<Peer> {
        if let Some(protocol) = [GatewayProtocol::Http, GatewayProtocol::WebSocket].get(below(4) as usize) {
            let mut peer = self.connect_to(&gateway::url_beside(&self.cluster.client_url(number))).await?;
            let start = [&b"{\"key\":\""[..], &[b'A'; UNFINISHED_JSON_BYTES]].concat();
            let head = gateway::wire::head(*protocol, "kv/range", &[], None);
            peer.send([head, gateway::wire::framed(*protocol, &start, below)]).await?;
            return Some(peer);
        }
        let mut peer = self.connect(number).await?;
        let prefix = [&[0][..], &REQUEST_BYTES.0.to_be_bytes()].concat();
        peer.greet(&[]).await?;
        peer.send([request(1, "/etcdserverpb.KV/Range", &[]), data(1, 0, &prefix)]).await?;
        Some(peer)
    }
}
