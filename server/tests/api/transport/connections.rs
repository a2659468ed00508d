//! Tests of client connections to real processes: events that must not close a connection, and more connections than
//! there are file descriptors.

use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use evenkeel_proto::etcdserverpb as pb;
use evenkeel_proto::etcdserverpb::kv_client::KvClient;
use evenkeel_proto::etcdserverpb::lease_client::LeaseClient;
use evenkeel_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use evenkeel_proto::etcdserverpb::watch_client::WatchClient;
use futures_util::future::join_all;
use futures_util::stream::{self, Stream};
use pb::watch_request::RequestUnion;
use tokio::sync::mpsc::Sender;
use tokio::time::timeout;
use tonic::Streaming;
use tonic::transport::{Channel, Endpoint};

use super::pages::http;
use super::tcp;
use crate::support::{Cluster, Node, READY, TIMEOUT, free_port};

async fn connect(node: &Node) -> Channel {
    let endpoint = Endpoint::from_shared(node.endpoint.clone()).expect("a URL").buffer_size(100_000);
    // Responses can cross the resets of canceled calls. By default the client's HTTP/2 library closes its own connection
    // after 1,024 such responses, and these tests are about whether the server keeps the connection.
    let endpoint = endpoint.http2_max_local_error_reset_streams(None);
    endpoint.connect().await.expect("a serving member accepts connections")
}

/// Requests as they are handed in, each in a frame of its own: there is never a second one to go with it.
fn requests<Q: Send + 'static>() -> (Sender<Q>, impl Stream<Item = Q>) {
    let (asking, asked) = tokio::sync::mpsc::channel(1);
    (asking, stream::unfold(asked, |mut asked| async { asked.recv().await.map(|request| (request, asked)) }))
}

/// A watch of `key`.
struct Watching {
    asking: Sender<pb::WatchRequest>,
    answers: Streaming<pb::WatchResponse>,
}

impl Watching {
    async fn begin(channel: &Channel, key: &'static str) -> Watching {
        let (asking, asked) = requests();
        let create = pb::WatchCreateRequest { key: key.into(), ..Default::default() };
        asking.send(request(RequestUnion::CreateRequest(create))).await.expect("open");
        let answers = WatchClient::new(channel.clone()).watch(asked).await.expect("a watch").into_inner();
        let mut watching = Watching { asking, answers };
        assert!(watching.next().await.created);
        watching
    }

    async fn next(&mut self) -> pb::WatchResponse {
        let answer = timeout(TIMEOUT, self.answers.message()).await.expect("in time");
        answer.expect("the connection lives").expect("so does the watch")
    }

    /// Asks for progress; an answer can only come on the connection on which the watch began.
    async fn lives(&mut self) {
        let progress = request(RequestUnion::ProgressRequest(pb::WatchProgressRequest {}));
        self.asking.send(progress).await.expect("open");
        assert!(self.next().await.events.is_empty());
    }
}

fn request(request: RequestUnion) -> pb::WatchRequest {
    pb::WatchRequest { request_union: Some(request) }
}

fn range(key: &'static str) -> pb::RangeRequest {
    pb::RangeRequest { key: key.into(), ..Default::default() }
}

#[tokio::test]
async fn calls_given_up_while_the_machine_stood_still_do_not_end_the_watch_beside_them() {
    let cluster = Cluster::serving(1);
    let channel = connect(&cluster.nodes[0]).await;
    let mut watching = Watching::begin(&channel, "w").await;
    cluster.nodes[0].pause();
    let call = |_| {
        let mut kv = KvClient::new(channel.clone());
        async move { timeout(Duration::from_secs(1), kv.range(range("a"))).await }
    };
    let calls = join_all((0..5_000).map(call)).await;
    assert!(calls.iter().all(Result::is_err), "nobody answers");
    cluster.nodes[0].resume();
    watching.lives().await;
}

#[tokio::test]
async fn renewals_repeated_without_a_leader_do_not_end_the_watch_beside_them() {
    let mut cluster = Cluster::serving(3);
    let channel = connect(&cluster.nodes[0]).await;
    let mut watching = Watching::begin(&channel, "w").await;
    cluster.nodes[1].kill();
    cluster.nodes[2].kill();
    // Each in a frame of its own, as clients send them.
    let (sent, all_sent) = tokio::sync::oneshot::channel();
    let asked = stream::unfold((0, Some(sent)), |(count, mut sent)| async move {
        tokio::task::yield_now().await;
        if count == 45_000 {
            let _ = sent.take().map(|sent| sent.send(()));
            std::future::pending::<()>().await;
        }
        Some((pb::LeaseKeepAliveRequest { id: 1 + count % 3_000 }, (count + 1, sent)))
    });
    let mut leases = LeaseClient::new(channel.clone());
    let mut answers = leases.lease_keep_alive(asked).await.expect("a stream").into_inner();
    tokio::select! {
        biased;
        sent = all_sent => sent.expect("the stream lives until then"),
        // On a slow machine the member gives the first ones up before the last are here.
        answer = answers.message() => assert!(answer.is_err(), "nobody leads: {answer:?}"),
    }
    watching.lives().await;
}

#[tokio::test]
async fn a_new_member_has_a_size_to_divide_by() {
    let cluster = Cluster::serving(1);
    let mut maintenance = MaintenanceClient::new(connect(&cluster.nodes[0]).await);
    let status = maintenance.status(pb::StatusRequest {}).await.expect("a status").into_inner();
    assert!(0 < status.db_size && status.db_size == status.db_size_in_use, "{status:?}");
    let answer = http(&mut tcp(&cluster.nodes[0].endpoint), "GET /metrics");
    for name in ["etcd_mvcc_db_total_size_in_bytes", "etcd_mvcc_db_total_size_in_use_in_bytes"] {
        let line = answer.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        assert!(line.is_some_and(|size| 0 < size.parse::<u64>().expect("a number")), "{name}: {answer}");
    }
}

/// A process with a limit of open files, and what it logs.
struct Limited {
    child: Child,
    log: mpsc::Receiver<String>,
}

impl Limited {
    fn start(files: u32, arguments: &[String]) -> Limited {
        let limit = format!("ulimit -n {files}; exec \"$0\" \"$@\"");
        let mut command = Command::new("sh");
        command.args(["-c", &limit]).arg(crate::support::server()).args(arguments);
        let mut child = command.stdin(Stdio::null()).stderr(Stdio::piped()).spawn().expect("it starts");
        let lines = BufReader::new(child.stderr.take().expect("piped")).lines();
        let (sender, log) = mpsc::channel();
        std::thread::spawn(move || lines.map_while(Result::ok).try_for_each(|line| sender.send(line)));
        Limited { child, log }
    }

    fn logged(&self, text: &str) -> String {
        let lines = std::iter::from_fn(|| self.log.recv_timeout(TIMEOUT).ok());
        lines.into_iter().find(|line| line.contains(text)).unwrap_or_else(|| panic!("it never said {text:?}"))
    }
}

impl Drop for Limited {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[tokio::test]
async fn clients_on_two_ports_leave_descriptors_for_checkpoints_and_probes_and_wait_for_each_other() {
    let mut cluster = Cluster::new(1);
    let [second, metrics] = [(); 2].map(|()| format!("http://127.0.0.1:{}", free_port()));
    let node = &mut cluster.nodes[0];
    node.add(&format!("--listen-client-urls={},{second}", node.endpoint));
    node.add(&format!("--listen-metrics-urls={metrics}"));
    node.add("--snapshot-count=100");
    let member = Limited::start(400, node.arguments());
    member.logged(READY);
    let channel = connect(node).await;

    // Twice as many as fit, by turns on both ports. The system takes them all; the member answers those with a permit.
    let mut clients: Vec<_> = (0..320).map(|at| tcp(if at % 2 == 0 { &node.endpoint } else { &second })).collect();
    for client in &mut clients {
        client.write_all(b"GET /version HTTP/1.1\r\nHost: x\r\n\r\n").expect("sent");
    }
    let told = member.logged("connection limit reached");
    assert!(told.contains("\"limit\":400") && told.contains("\"connections\":160"), "{told}");

    let mut kv = KvClient::new(channel);
    for _ in 0..250 {
        kv.put(pb::PutRequest { key: "k".into(), ..Default::default() }).await.expect("who is in is served");
    }
    member.logged("saved snapshot");
    assert!(http(&mut tcp(&metrics), "GET /health").ends_with(r#"{"health":"true","reason":""}"#));

    // Each reads its answer and goes; so there is one for everybody.
    for mut client in clients {
        let mut status = [0; 12];
        client.read_exact(&mut status).expect("an answer in time");
        assert_eq!(&status, b"HTTP/1.1 200");
    }
}
