//! A client that decides when the member may send its responses.

use std::collections::BTreeMap;
use std::time::Duration;

use evenkeel_proto::etcdserverpb as pb;
use evenkeel_sim_engine::nemesis::misbehave::frames::*;
use prost::Message;
use tonic::Code;

use super::cluster::DrillCluster;
use super::{MustSucceed, require_equal};

/// The member has reacted to a client after this time.
pub const REACTION: Duration = Duration::from_millis(100);
pub const OPEN_WINDOW: u32 = 1 << 30;
/// The initial window of an HTTP/2 connection.
const CONNECTION_WINDOW: usize = 65_535;

/// What the member has sent on a stream.
#[derive(Default)]
pub struct Received {
    pub body: Vec<u8>,
    pub status: Option<Code>,
    pub window: u64,
}

pub struct SlowClient<'a> {
    cluster: &'a DrillCluster<'a>,
    pub peer: Peer,
    streams: u32,
}

impl<'a> SlowClient<'a> {
    /// Opens a connection whose streams have a window of so many bytes for responses.
    pub async fn connect(cluster: &'a DrillCluster<'a>, window: u32) -> Result<Self, String> {
        let mut peer = cluster.connect(0).await?;
        peer.greet(&[(INITIAL_WINDOW_SIZE, window)]).await.ok_or(CLOSED)?;
        Ok(SlowClient { cluster, peer, streams: 0 })
    }

    /// Opens a connection whose first round trip takes [`REACTION`].
    pub async fn connect_from_afar(cluster: &'a DrillCluster<'a>) -> Result<Self, String> {
        let mut peer = cluster.connect(0).await?;
        peer.send([PREFACE.to_vec(), settings(&[])]).await.ok_or(CLOSED)?;
        peer.read_until(|it| it.kind == SETTINGS).await?;
        cluster.sleep(REACTION).await;
        peer.send([frame(SETTINGS, ACK, 0, &[])]).await.ok_or(CLOSED)?;
        Ok(SlowClient { cluster, peer, streams: 0 })
    }

    /// Starts a call of a method such as `KV/Put`, and sends these bytes of its request. Returns its stream.
    pub async fn send(&mut self, method: &str, bytes: &[u8]) -> Result<u32, String> {
        let stream = 2 * self.streams + 1;
        self.streams += 1;
        let mut frames = vec![request(stream, &format!("/etcdserverpb.{method}"), &[])];
        frames.extend(bytes.chunks(16 << 10).map(|chunk| data(stream, 0, chunk)));
        self.peer.send(frames).await.ok_or(CLOSED)?;
        Ok(stream)
    }

    /// Starts a call with one complete request. Returns its stream.
    pub async fn call(&mut self, method: &str, request: &impl Message) -> Result<u32, String> {
        self.send(method, &grpc_message(0, &request.encode_to_vec())).await
    }

    /// Announces a request of `len` bytes, and sends only `sent` of them.
    pub async fn leave_unfinished(&mut self, len: u64, sent: u64) -> Result<u32, String> {
        self.send("KV/Put", &[&[0][..], &(len as u32).to_be_bytes(), &vec![0; sent as usize]].concat()).await
    }

    /// Returns the next frame, or `None` if the member stays silent.
    pub async fn next_frame(&mut self) -> Result<Option<Frame>, &'static str> {
        self.cluster.within(REACTION, self.peer.read()).await.map(|frame| frame.ok_or(CLOSED)).transpose()
    }

    /// Opens the windows, and reads until the member falls silent. The connection's window is renewed only when it is used up.
    pub async fn read(&mut self) -> Result<Vec<Received>, String> {
        self.peer.send([settings(&[(INITIAL_WINDOW_SIZE, OPEN_WINDOW)])]).await.ok_or(CLOSED)?;
        let mut streams = BTreeMap::from_iter((0..self.streams).map(|call| (2 * call + 1, Received::default())));
        let mut window = CONNECTION_WINDOW;
        while let Some(frame) = self.next_frame().await? {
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
        Ok(streams.into_values().collect())
    }
}

impl Received {
    pub fn response<T: Message + Default>(&self) -> Result<T, String> {
        require_equal("the status of a call that is read late", self.status.ok_or("a call does not end")?, Code::Ok)?;
        T::decode(self.body.get(5..).unwrap_or_default()).must_succeed("decoding a response")
    }
}

pub fn get(key: &str) -> pb::RangeRequest {
    pb::RangeRequest { key: key.to_owned().into(), ..Default::default() }
}

pub fn watch(key: &str) -> pb::WatchRequest {
    let create = pb::WatchCreateRequest { key: key.to_owned().into(), ..Default::default() };
    pb::WatchRequest { request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)) }
}
