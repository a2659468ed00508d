//! Tests of the peer transport over real loopback sockets.

use std::time::Duration;

use bytes::Bytes;
use evenkeel_proto::peer::reverse_client::ReverseClient;
use evenkeel_proto::peer::{Envelope, Frame, Subscription};
use evenkeel_raft::NodeId;
use prost::Message as _;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tonic::Code;

use super::RealNetwork;
use super::link::DYING_MAX;
use crate::config::Config;
use crate::env::queue::{Limits, Receiver, queue};
use crate::env::{Inbound, MessageKind, Network, Peer};

const CLUSTER: u64 = 9;
const TIMEOUT: Duration = Duration::from_secs(20);

struct End {
    id: NodeId,
    url: String,
    network: RealNetwork,
    inbox: Receiver<Inbound>,
}

fn end(id: u64, cluster: u64) -> End {
    end_with(id, cluster, true)
}

fn end_with(id: u64, cluster: u64, peer_indirect_paths: bool) -> End {
    let config =
        Config { listen_peer_urls: vec!["http://127.0.0.1:0".into()], peer_indirect_paths, ..Config::default() };
    let network = RealNetwork::bind(&config).expect("a free port");
    let url = format!("http://{}", network.addresses()[0]);
    let (sender, inbox) = queue(Limits { items: 64, bytes: 256 << 20 });
    network.start(NodeId(id), cluster, sender);
    End { id: NodeId(id), url, network, inbox }
}

impl End {
    fn knows(&self, other: &End) {
        self.network.set_peers(vec![Peer { id: other.id, urls: vec![other.url.clone()] }]);
    }

    async fn next(&mut self) -> Inbound {
        tokio::time::timeout(TIMEOUT, self.inbox.recv()).await.expect("nothing came").expect("open")
    }

    /// The next message; skips news about connections.
    async fn message(&mut self) -> (NodeId, Bytes) {
        loop {
            if let Inbound::Message { from, bytes } = self.next().await {
                return (from, bytes);
            }
        }
    }

    async fn down(&mut self) -> NodeId {
        loop {
            if let Inbound::Down { peer } = self.next().await {
                return peer;
            }
        }
    }
}

fn envelope(cluster: u64, from: u64, to: u64) -> Bytes {
    Envelope { cluster_id: cluster, from, to, ..Envelope::default() }.encode_to_vec().into()
}

#[tokio::test]
async fn messages_arrive_in_order_on_both_lanes_and_both_ways() {
    let mut one = end(1, CLUSTER);
    let mut two = end(2, CLUSTER);
    one.knows(&two);
    two.knows(&one);
    for kind in [MessageKind::Heartbeat, MessageKind::Append] {
        let frames: Vec<Bytes> = (0..20u8)
            .map(|n| {
                let mut bytes = envelope(CLUSTER, 1, 2).to_vec();
                bytes.extend([0xa2, 0x06, 1, n]); // an unknown field, skipped
                bytes.into()
            })
            .collect();
        for frame in &frames {
            one.network.send(two.id, kind, frame.clone());
        }
        for frame in frames {
            assert_eq!(two.message().await, (one.id, frame), "{kind:?}");
        }
    }
    two.network.send(one.id, MessageKind::Vote, envelope(CLUSTER, 2, 1));
    assert_eq!(one.message().await.0, two.id);
}

#[tokio::test]
async fn a_large_message_passes() {
    let one = end(1, CLUSTER);
    let mut two = end(2, CLUSTER);
    one.knows(&two);
    let mut bytes = envelope(CLUSTER, 1, 2).to_vec();
    let body = vec![7; 20 << 20];
    prost::encoding::bytes::encode(100, &body, &mut bytes);
    let size = bytes.len();
    one.network.send(two.id, MessageKind::Append, bytes.into());
    assert_eq!(two.message().await.1.len(), size);
}

/// Connects `one` to `two`, while `two` has the address `wrong` for `one`.
async fn connect_one_way(one: &End, two: &mut End, wrong: String) {
    two.network.set_peers(vec![Peer { id: one.id, urls: vec![wrong] }]);
    one.knows(two);
    one.network.send(two.id, MessageKind::Vote, envelope(CLUSTER, 1, 2));
    two.message().await;
}

/// Sends a message until it arrives, as Raft would. Returns false if that has not happened after `attempts` times.
async fn arrives(from: &End, to: &mut End, kind: MessageKind, attempts: u32) -> bool {
    for _ in 0..attempts {
        from.network.send(to.id, kind, envelope(CLUSTER, from.id.0, to.id.0));
        if tokio::time::timeout(Duration::from_millis(100), to.message()).await.is_ok() {
            return true;
        }
    }
    false
}

#[tokio::test]
async fn a_member_that_cannot_be_called_receives_on_its_own_connections() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let foreign = end(1, CLUSTER + 1);
    let silent = silent.local_addr().unwrap();
    for wrong in [format!("http://{silent}"), format!("https://{silent}"), foreign.url.clone()] {
        let mut one = end(1, CLUSTER);
        let mut two = end(2, CLUSTER);
        connect_one_way(&one, &mut two, wrong.clone()).await;
        for kind in [MessageKind::Heartbeat, MessageKind::Append] {
            assert!(arrives(&two, &mut one, kind, 200).await, "{kind:?} with {wrong}");
        }
        assert!(two.network.is_connected(one.id));
        let mut large = envelope(CLUSTER, 2, 1).to_vec();
        prost::encoding::bytes::encode(100, &vec![7; 20 << 20], &mut large);
        two.network.send(one.id, MessageKind::Append, large.clone().into());
        while one.message().await.1.len() != large.len() {}
    }
}

#[tokio::test]
async fn either_member_can_turn_the_reverse_direction_off() {
    for is_on in [[false, true], [true, false]] {
        let mut one = end_with(1, CLUSTER, is_on[0]);
        let mut two = end_with(2, CLUSTER, is_on[1]);
        connect_one_way(&one, &mut two, "https://127.0.0.1:0".into()).await;
        assert!(!arrives(&two, &mut one, MessageKind::Heartbeat, 5).await);
        two.knows(&one);
        assert!(arrives(&two, &mut one, MessageKind::Heartbeat, 200).await);
    }
}

#[tokio::test]
async fn only_a_member_of_the_cluster_can_subscribe() {
    let one = end(1, CLUSTER);
    let two = end(2, CLUSTER);
    two.knows(&one);
    let channel = tonic::transport::Endpoint::from_shared(two.url.clone()).unwrap().connect().await.unwrap();
    let mismatch = Code::FailedPrecondition;
    for (cluster_id, from, to, code) in
        [(CLUSTER + 1, 1, 2, mismatch), (CLUSTER, 1, 3, mismatch), (CLUSTER, 3, 2, Code::NotFound)]
    {
        let subscription = Subscription { cluster_id, from, to, is_bulk: true };
        assert_eq!(ReverseClient::new(channel.clone()).receive(subscription).await.unwrap_err().code(), code);
    }
}

#[tokio::test]
async fn a_member_that_stops_is_reported_down() {
    let mut one = end(1, CLUSTER);
    let mut two = end(2, CLUSTER);
    one.knows(&two);
    one.network.send(two.id, MessageKind::Heartbeat, envelope(CLUSTER, 1, 2));
    two.message().await;
    two.network.stop();
    assert_eq!(one.down().await, two.id);
}

/// Connects `one` to `two` through a port that is its first peer URL, and then ends those connections. Returns that port.
async fn lose_connections(one: &End, two: &End, other_urls: &[String]) -> TcpListener {
    let port = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let urls = [&[format!("http://{}", port.local_addr().unwrap())], other_urls].concat();
    two.knows(one);
    one.network.set_peers(vec![Peer { id: two.id, urls }]);
    let mut lanes = tokio::task::JoinSet::new();
    for _ in 0..2 {
        let (mut near, _) = port.accept().await.unwrap();
        let mut far = TcpStream::connect(two.url.trim_start_matches("http://")).await.unwrap();
        lanes.spawn(async move { tokio::io::copy_bidirectional(&mut near, &mut far).await });
    }
    while !one.network.is_connected(two.id) {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    tokio::time::sleep(Duration::from_secs(1)).await;
    lanes.shutdown().await;
    port
}

/// Ends the connections to a peer with so many `ports`, which accept new ones for `lingering` and are then closed. Returns
/// whether the peer's exit is reported within `timeout`.
async fn is_exit_reported(ports: usize, lingering: Duration, timeout: Duration) -> bool {
    let mut one = end(1, CLUSTER);
    let two = end(2, CLUSTER);
    let others = Vec::from_iter((1..ports).map(|_| std::net::TcpListener::bind("127.0.0.1:0").unwrap()));
    let other_urls = Vec::from_iter(others.iter().map(|port| format!("http://{}", port.local_addr().unwrap())));
    let port = lose_connections(&one, &two, &other_urls).await;

    let retries = [port.accept().await.unwrap(), port.accept().await.unwrap()];
    tokio::time::sleep(lingering).await;
    drop((port, others));
    drop(retries);
    let exit = async { while !matches!(one.next().await, Inbound::Reset { .. }) {} };
    tokio::time::timeout(timeout, exit).await.is_ok()
}

#[tokio::test]
async fn an_exit_is_reported_although_the_dying_process_has_accepted_a_connection() {
    for ports in [1, 2] {
        assert!(is_exit_reported(ports, Duration::ZERO, TIMEOUT / 2).await, "{ports} ports");
    }
}

#[tokio::test]
async fn a_refusal_long_after_the_last_response_is_not_reported_as_an_exit() {
    assert!(!is_exit_reported(1, DYING_MAX + Duration::from_millis(100), Duration::from_millis(500)).await);
}

#[tokio::test]
async fn a_lane_leaves_a_url_whose_connections_keep_failing() {
    let one = end_with(1, CLUSTER, false);
    let mut two = end_with(2, CLUSTER, false);
    let port = lose_connections(&one, &two, std::slice::from_ref(&two.url)).await;
    tokio::spawn(async move { while port.accept().await.is_ok() {} });
    assert!(arrives(&one, &mut two, MessageKind::Heartbeat, 100).await);
}

#[tokio::test]
async fn non_members_are_refused() {
    let mut one = end(1, CLUSTER);
    let mut two = end(2, CLUSTER);
    for wrong in
        [envelope(CLUSTER + 1, 1, 2), envelope(CLUSTER, 1, 3), envelope(CLUSTER, 2, 2), Bytes::from_static(b"\x08")]
    {
        one.knows(&two);
        one.network.send(two.id, MessageKind::Ask, wrong);
        assert_eq!(one.down().await, two.id);
        one.network.set_peers(Vec::new());
        while one.inbox.try_recv().is_ok() {}
    }
    assert!(two.inbox.try_recv().is_err());
}

#[tokio::test]
async fn a_full_inbox_drops_messages_and_keeps_the_connection() {
    let one = end(1, CLUSTER);
    let mut two = end(2, CLUSTER);
    one.knows(&two);
    for _ in 0..1_000 {
        one.network.send(two.id, MessageKind::Heartbeat, envelope(CLUSTER, 1, 2));
    }
    two.message().await;
    let received = loop {
        one.network.send(two.id, MessageKind::Heartbeat, envelope(CLUSTER, 1, 2));
        let (from, _) = two.message().await;
        if two.inbox.is_empty() {
            break from;
        }
    };
    assert_eq!(received, one.id);
}

#[tokio::test]
async fn the_peer_port_says_that_the_member_is_starting_and_hints_at_the_client_port() {
    let one = end(1, CLUSTER);
    let address = one.url.strip_prefix("http://").expect("http").to_owned();
    let mut stream = TcpStream::connect(&address).await.expect("listening");
    stream.write_all(b"GET /version HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").await.expect("sent");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.expect("text");
    assert!(answer.starts_with("HTTP/1.1 503 Service Unavailable\r\n"), "{answer}");
    assert!(answer.ends_with("the member is starting\n"), "{answer}");

    let channel =
        tonic::transport::Endpoint::from_shared(one.url.clone()).expect("a URL").connect().await.expect("connects");
    let mut client = evenkeel_proto::etcdserverpb::kv_client::KvClient::new(channel);
    let status = client.range(evenkeel_proto::etcdserverpb::RangeRequest::default()).await.expect_err("the wrong port");
    assert_eq!(status.code(), tonic::Code::Unimplemented);
    assert!(status.message().contains("client URL"), "{status:?}");
}

#[tokio::test]
async fn a_port_in_use_is_refused_with_advice() {
    let one = end(1, CLUSTER);
    let config = Config { listen_peer_urls: vec![one.url.clone()], ..Config::default() };
    let error = RealNetwork::bind(&config).err().expect("in use").to_string();
    assert!(error.starts_with(&format!("cannot listen on {}: ", one.url)), "{error}");
    assert!(error.ends_with("choose another address with --listen-peer-urls"), "{error}");
    drop(one);
    let config = Config { listen_peer_urls: vec!["http://192.0.2.1:0".into()], ..Config::default() };
    let error = RealNetwork::bind(&config).err().expect("not ours").to_string();
    assert!(error.contains("this machine does not have that address"), "{error}");
}

#[test]
fn a_frame_is_an_envelope_with_a_length() {
    let frame = Frame { envelope: envelope(1, 2, 3) };
    assert_eq!(frame.encode_to_vec(), [0x0a, 6, 8, 1, 16, 2, 24, 3]);
}

#[tokio::test]
async fn a_peer_is_connected_only_while_it_acknowledges() {
    let one = end(1, CLUSTER);
    let two = end(2, CLUSTER);
    let proxy = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    one.network.set_peers(vec![Peer { id: two.id, urls: vec![format!("http://{}", proxy.local_addr().unwrap())] }]);
    let becomes = async |is_connected| {
        while one.network.is_connected(two.id) != is_connected {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    let ((mut near, _), _other_lane) = (proxy.accept().await.unwrap(), proxy.accept().await.unwrap());
    near.readable().await.unwrap();
    assert!(!one.network.is_connected(two.id));
    let mut far = TcpStream::connect(&two.url["http://".len()..]).await.unwrap();
    tokio::select! {
        biased;
        copied = tokio::io::copy_bidirectional(&mut near, &mut far) => panic!("{copied:?}"),
        () = becomes(true) => {}
    }
    // The proxy keeps both connections open, but passes nothing on.
    tokio::time::timeout(TIMEOUT, becomes(false)).await.unwrap();
    tokio::time::timeout(TIMEOUT, proxy.accept()).await.unwrap().unwrap();
}

#[tokio::test]
async fn the_peer_port_names_the_cause_if_a_proxy_has_turned_a_stream_into_http1() {
    let one = end(1, CLUSTER);
    let mut response = String::new();
    let mut socket = TcpStream::connect(&one.url["http://".len()..]).await.unwrap();
    socket.write_all(b"POST /evenkeel.peer.Peer/Stream HTTP/1.0\r\n\r\n").await.unwrap();
    socket.read_to_string(&mut response).await.unwrap();
    assert!(response.starts_with("HTTP/1.0 505") && response.contains("members need HTTP/2"), "{response}");
}
