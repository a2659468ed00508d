//! The memory budget: what clients can make a member hold, who is served meanwhile, and what they are told.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use evenkeel_proto::etcdserverpb as pb;
use evenkeel_raw_client::frames::{self, DATA, END_STREAM, HEADERS, frame, message};
use evenkeel_raw_client::misbehavior::{self, MISBEHAVIORS, Misbehavior, all, sorted, txn};
use pb::range_request::SortTarget;
use pb::request_op::Request;
use rustls::{ClientConnection, StreamOwned};

use super::pages::once;
use super::pressure::{comes_to_rest, peak_mebibytes};
use super::raw::{Client, Frame, GO_AWAY, Socket, path, put, request};
use super::{ours, tcp};
use crate::support::{Cluster, TIMEOUT, free_port, library, reference};
use crate::tls::pki::Ca;

const BUDGET: usize = 32 << 20;
const NEVER_FITS: &str = "200 8 evenkeel: the request needs more memory than --max-bytes-in-flight allows";

fn fill(cluster: &Cluster, megabytes: usize) {
    let mut client = Client::to(cluster);
    misbehavior::store(megabytes)
        .for_each(|put| assert_eq!(client.call("KV/Put", &[], &message(&put)).status(), "200 0"));
    client.ok("KV/Put", "key: 'small'");
}

/// A member with a small budget, and a store of so many megabytes.
pub fn filled(megabytes: usize) -> Cluster {
    let cluster = ours(&format!("--max-bytes-in-flight={BUDGET} --unsafe-no-fsync"));
    fill(&cluster, megabytes);
    cluster
}

pub fn metric(cluster: &Cluster, name: &str) -> usize {
    let page = once(cluster, "GET /metrics HTTP/1.0");
    let series = format!("{name}{{limit=\"bytes_in_flight\"}} ");
    page.lines().find_map(|line| line.strip_prefix(&series)?.parse().ok()).expect(name)
}

pub fn until(what: &str, mut is_so: impl FnMut() -> bool) {
    let began = Instant::now();
    while !is_so() {
        assert!(began.elapsed() < TIMEOUT, "not in time: {what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// The member may close them while they still write.
fn connections(cluster: &Cluster, kind: Misbehavior, count: usize) -> Vec<TcpStream> {
    let bytes = kind.bytes();
    let sockets = (0..count).map(|_| tcp(&cluster.nodes[0].endpoint));
    sockets.inspect(|socket| _ = (&mut &*socket).write_all(&bytes)).collect()
}

/// One member meets these kinds in turn. Without a budget, each of them takes several times the allowed growth.
fn stay_within_the_budget(
    cluster: &Cluster,
    kinds: impl Iterator<Item = (&'static str, Misbehavior)>,
    connections: impl Fn(&Cluster, Misbehavior, usize) -> Vec<TcpStream>,
) {
    /// The budget, the cache of values, the free buffers, and what the allocator keeps.
    const GROWTH_MEBIBYTES_MAX: usize = 130;
    let before = peak_mebibytes(cluster);
    for (name, kind) in kinds {
        let sockets = connections(cluster, kind, if kind == Misbehavior::Headers { 32 } else { 12 });
        comes_to_rest(cluster);
        let mut bystander = Client::to(cluster);
        bystander.ok("KV/Put", "key: 'small'");
        bystander.ok("KV/Range", "key: 's' range_end: 't'");
        let growth = peak_mebibytes(cluster) - before;
        assert!(growth <= GROWTH_MEBIBYTES_MAX, "{name}: {growth} MiB");
        drop(sockets);
        until("the budget is free again", || metric(cluster, "evenkeel_limit_used") < 1 << 20);
    }
}

#[test]
fn unread_ranges_of_every_kind_stay_within_the_budget() {
    let kinds = MISBEHAVIORS.into_iter().take_while(|(_, kind)| *kind != Misbehavior::Transactions);
    stay_within_the_budget(&filled(10), kinds, connections);
}

#[test]
fn transactions_gzip_headers_uploads_snapshots_and_watches_stay_within_the_budget() {
    let kinds = MISBEHAVIORS.into_iter().skip_while(|(_, kind)| *kind != Misbehavior::Transactions);
    stay_within_the_budget(&filled(10), kinds, connections);
}

/// TLS has buffers of its own, into which a response could escape from the budget.
#[test]
fn unread_ranges_stay_within_the_budget_with_tls() {
    let ca = Ca::new("ca");
    let identity = ca.issue(|_| {});
    let address = format!("127.0.0.1:{}", free_port());
    let mut cluster = Cluster::new(1);
    for (flag, contents) in [("cert-file", &identity.certificates), ("key-file", &identity.key)] {
        let path = cluster.directory().join(flag);
        std::fs::write(&path, contents).unwrap();
        cluster.nodes[0].add(&format!("--{flag}={}", path.display()));
    }
    let node = &mut cluster.nodes[0];
    node.add(&format!("--listen-client-urls={},https://{address}", node.endpoint));
    node.add(&format!("--max-bytes-in-flight={BUDGET}"));
    node.add("--unsafe-no-fsync");
    cluster.start();
    fill(&cluster, 10);

    let mut client = Arc::unwrap_or_clone(ca.client(None, &rustls::version::TLS13));
    client.alpn_protocols = vec![b"h2".to_vec()];
    let client = Arc::new(client);
    let connect = |kind: Misbehavior| {
        let connection = ClientConnection::new(client.clone(), "127.0.0.1".try_into().unwrap()).unwrap();
        let mut stream = StreamOwned::new(connection, TcpStream::connect(&address).unwrap());
        stream.write_all(&kind.bytes()).and_then(|()| stream.flush()).unwrap();
        stream.sock
    };
    stay_within_the_budget(&cluster, MISBEHAVIORS.into_iter().take(2), |cluster, kind, count| {
        let sockets = Vec::from_iter((0..count).map(|_| connect(kind)));
        until("the responses are counted", || BUDGET / 4 < metric(cluster, "evenkeel_limit_used"));
        sockets
    });
}

#[test]
fn responses_larger_than_the_budget_are_sent_whole() {
    let cluster = filled(40);
    let mut client = Client::to(&cluster);
    let before = peak_mebibytes(&cluster);
    let keys = 400;
    let mut range = |odd: &[(&str, &str)], request: &[u8]| {
        let mut answer = client.call("KV/Range", odd, request);
        assert_eq!(answer.status(), "200 0");
        answer.message::<pb::RangeResponse>().unwrap().0.kvs
    };
    let mut listed = range(&[], &message(&all()));
    assert!(
        listed
            .iter()
            .map(|kv| &kv.value[..])
            .eq(Vec::from_iter(misbehavior::store(40)).iter().map(|put| &put.value[..]))
    );
    assert!(range(&[("grpc-encoding", "gzip")], &misbehavior::gzipped(&all())) == listed);
    listed.reverse();
    assert!(range(&[], &message(&sorted(SortTarget::Mod))) == listed);
    listed.reverse();

    let mut streamed = client.call("KV/RangeStream", &[], &message(&all()));
    let pieces = std::iter::from_fn(|| streamed.message::<pb::RangeStreamResponse>()?.0.range_response);
    assert!(Vec::from_iter(pieces.flat_map(|piece| piece.kvs)) == listed);

    let writes =
        [Request::RequestPut(pb::PutRequest { key: "k".into(), ..Default::default() }), Request::RequestRange(all())];
    let answer = client.call("KV/Txn", &[], &message(&txn(writes))).message::<pb::TxnResponse>().unwrap().0;
    assert!(
        matches!(&answer.responses[1].response, Some(pb::response_op::Response::ResponseRange(it)) if it.kvs == listed)
    );

    let delete = request("KV/DeleteRange", "key: 'big/' range_end: 'big0' prev_kv: true");
    let deleted = client.call("KV/DeleteRange", &[], &delete).message::<pb::DeleteRangeResponse>().unwrap().0;
    assert!(deleted.deleted == keys && deleted.prev_kvs == listed);
    let growth = peak_mebibytes(&cluster) - before;
    // The budget, the cache of values and the free buffers are 88 MiB. Responses that are built at once take over 150.
    assert!(growth < 100, "{growth} MiB");
}

#[test]
fn an_unread_deletion_with_prev_kv_holds_two_parts_of_its_response() {
    let cluster = filled(20);
    let before = peak_mebibytes(&cluster);
    let mut deaf = Socket::to(&cluster, 0);
    let delete = request("KV/DeleteRange", "key: 'big/' range_end: 'big0' prev_kv: true");
    deaf.send(&misbehavior::calls("KV/DeleteRange", None, 1, &delete, END_STREAM, 0));
    deaf.until(HEADERS);
    comes_to_rest(&cluster);
    assert!(metric(&cluster, "evenkeel_limit_used") < 3 << 20 && peak_mebibytes(&cluster) - before < 15);
}

#[test]
fn a_request_that_can_never_fit_is_rejected_and_changes_nothing() {
    let cluster = filled(10);
    let mut client = Client::to(&cluster);
    let put = Request::RequestPut(pb::PutRequest { key: "never".into(), ..Default::default() });
    let by_value = Request::RequestRange(sorted(SortTarget::Value));
    let many =
        txn(vec![
            Request::RequestTxn(txn(vec![Request::RequestTxn(txn(vec![Request::RequestTxn(txn([])); 40])); 40]));
            40
        ]);
    for (name, request) in [
        ("KV/Range", message(&sorted(SortTarget::Value))),
        ("KV/Txn", message(&txn([by_value.clone()]))),
        ("KV/Txn", message(&txn([put, by_value]))),
        ("KV/Txn", message(&many)),
    ] {
        let status = client.call(name, &[], &request).status();
        assert!(status.starts_with(NEVER_FITS), "{name}: {status}");
    }
    assert_eq!(client.ok("KV/Range", "key: 'never'").message::<pb::RangeResponse>().unwrap().0.count, 0);
}

#[test]
fn a_watch_whose_next_revision_can_never_fit_is_cancelled_with_the_reason() {
    let cluster = filled(20);
    let mut client = Client::to(&cluster);
    let create = request("Watch/Watch", "create_request { key: 'big/' range_end: 'big0' prev_kv: true }");
    let watch = client.open("Watch/Watch", &[], &create, false);
    assert!(client.next::<pb::WatchResponse>(watch).0.created);
    client.ok("KV/DeleteRange", "key: 'big/' range_end: 'big0'");
    let (ended, _) = client.next::<pb::WatchResponse>(watch);
    assert!(ended.canceled && ended.cancel_reason.contains("--max-bytes-in-flight"), "{}", ended.cancel_reason);
}

#[test]
fn smaller_responses_pass_the_unread_ones_of_a_shared_connection() {
    let cluster = ours("--max-calls-per-connection=64");
    fill(&cluster, 10);
    let mut proxy = Socket::to(&cluster, 0);
    let mut streams = (1..).step_by(2);
    let mut ask = |proxy: &mut Socket, name: &str, request: &[u8]| {
        let stream = streams.next().unwrap();
        proxy.send(
            &[frames::headers(stream, 0, &frames::call(&path(name))), frame(DATA, END_STREAM, stream, request)]
                .concat(),
        );
        stream
    };
    for (name, limit) in [("KV/Range", 30), ("KV/Range", 0), ("KV/RangeStream", 0)] {
        (0..100).for_each(|_| _ = ask(&mut proxy, name, &message(&pb::RangeRequest { limit, ..all() })));
    }
    for (name, text) in [
        ("KV/Range", "key: 's' range_end: 't'"),
        ("KV/Range", "key: 's' range_end: 't' sort_order: DESCEND"),
        ("KV/Txn", "success { request_range { key: 's' range_end: 't' } }"),
        ("KV/RangeStream", "key: 's' range_end: 't'"),
        ("KV/Range", "key: 'big/' range_end: 'big0' limit: 2"),
    ] {
        // Only this stream has a window, so the next data is its own.
        let stream = ask(&mut proxy, name, &request(name, text));
        proxy.send(&frame(frames::WINDOW_UPDATE, 0, stream, &100_u32.to_be_bytes()));
        proxy.until(DATA);
    }
    assert_eq!(metric(&cluster, "evenkeel_limit_reached_total"), 0, "no stream had to be ended for that");
}

#[test]
fn clients_that_stall_lose_their_memory_to_one_that_needs_it_and_are_told_why() {
    let cluster = filled(10);
    let mut stalled = Socket::to(&cluster, 0);
    stalled.send(&misbehavior::calls(
        "KV/Range",
        None,
        4,
        &message(&pb::RangeRequest { limit: 30, ..all() }),
        END_STREAM,
        0,
    ));
    let _uploads = connections(&cluster, Misbehavior::Uploads, 1);
    until("the pools are full", || 2 <= metric(&cluster, "evenkeel_limit_reached_total"));
    let mut client = Client::to(&cluster);
    assert_eq!(client.call("KV/Put", &[], &put(1 << 20)).status(), "200 0");
    assert!(3_000_000 < client.ok("KV/Range", "key: 'big/' range_end: 'big0' limit: 30").body.len());
    let trailers = stalled.find(|frame| frame.kind == HEADERS && frame.flags & END_STREAM != 0).unwrap().payload;
    assert!(String::from_utf8_lossy(&trailers).contains("no memory for the response"));
}

#[test]
fn four_unread_backups_hold_memory_and_yield_it_to_a_backup_that_waits() {
    let cluster = ours("--max-bytes-in-flight=134217728 --unsafe-no-fsync");
    fill(&cluster, 10);
    let backup = misbehavior::calls("Maintenance/Snapshot", None, 1, &message(&pb::SnapshotRequest {}), END_STREAM, 0);
    let _stalled = unread(&cluster, 5, &backup);
    until("the fifth backup waits", || 1 <= metric(&cluster, "evenkeel_limit_reached_total"));
    assert!(metric(&cluster, "evenkeel_limit_used") < 20 << 20);
    let began = Instant::now();
    let response = Client::to(&cluster).call("Maintenance/Snapshot", &[], &message(&pb::SnapshotRequest {}));
    assert!(Duration::from_secs(3) < began.elapsed(), "a backup may pause for a while");
    assert_eq!(response.status(), "200 0");
    assert!(10_000_000 < response.body.len());
}

#[test]
fn a_backup_without_a_login_is_rejected_without_waiting_for_memory() {
    let cluster = filled(10);
    let request = message(&pb::SnapshotRequest {});
    let _stalled = unread(&cluster, 1, &misbehavior::calls("Maintenance/Snapshot", None, 1, &request, END_STREAM, 0));
    until("the backup runs", || 4 << 20 <= metric(&cluster, "evenkeel_limit_used"));
    let mut client = Client::to(&cluster);
    client.ok("Auth/UserAdd", "name: 'root' password: 'p'");
    client.ok("Auth/UserGrantRole", "user: 'root' role: 'root'");
    client.ok("Auth/AuthEnable", "");
    assert_eq!(client.call("Maintenance/Snapshot", &[], &request).status(), "200 3 etcdserver: user name is empty");
    assert_eq!(metric(&cluster, "evenkeel_limit_reached_total"), 0);
}

#[test]
fn a_connection_whose_only_call_stalls_inside_a_message_is_closed_without_trailers() {
    let cluster = filled(10);
    let range = message(&pb::RangeRequest { limit: 30, ..all() });
    let mut stalled = unread(&cluster, 1, &misbehavior::calls("KV/Range", None, 1, &range, END_STREAM, 0)).remove(0);
    stalled.until(DATA);
    assert!(3_000_000 < Client::to(&cluster).ok("KV/Range", "key: 'big/' range_end: 'big0' limit: 30").body.len());
    assert_eq!(Vec::from_iter(stalled.map(|frame| frame.kind).filter(|kind| *kind != DATA)), [GO_AWAY]);
}

#[test]
fn a_read_that_stalls_beside_another_call_is_reset_with_the_code_that_clients_retry() {
    const REFUSED_STREAM: [u8; 4] = [0, 0, 0, 7];
    let cluster = filled(10);
    let range = message(&pb::RangeRequest { limit: 30, ..all() });
    let mut stalled = unread(&cluster, 1, &misbehavior::calls("KV/Range", None, 2, &range, END_STREAM, 0)).remove(0);
    assert_eq!(stalled.find(|frame| frame.kind == frames::RST_STREAM).unwrap().payload[..], REFUSED_STREAM);
}

#[test]
fn steady_readers_keep_their_responses_while_others_wait_for_the_memory() {
    let cluster = filled(10);
    let range = r#"{"key":"YmlnLw==","range_end":"YmlnMA==","limit":30}"#;
    let request = format!("POST /v3/kv/range HTTP/1.0\r\nContent-Length: {}\r\n\r\n{range}", range.len());
    let url = &cluster.nodes[0].endpoint;
    let read_slowly = || {
        let mut socket = tcp(url);
        let mut response = Vec::new();
        socket.write_all(request.as_bytes()).unwrap();
        while 0 < (&socket).take(50_000).read_to_end(&mut response).unwrap() {
            std::thread::sleep(Duration::from_millis(60));
        }
        response
    };
    let responses = std::thread::scope(|scope| [(); 3].map(|()| scope.spawn(read_slowly)).map(|it| it.join().unwrap()));
    assert!(responses.iter().all(|it| 4_000_000 < it.len() && it.ends_with(b"}")));
    assert!(0 < metric(&cluster, "evenkeel_limit_reached_total"), "no call had to wait");
}

#[test]
fn a_smaller_call_does_not_wait_for_large_ones_that_fill_its_pool() {
    let cluster = filled(10);
    let _misbehaving = [Misbehavior::Pages, Misbehavior::Uploads].map(|kind| connections(&cluster, kind, 40));
    until("calls wait for both pools", || 80 <= metric(&cluster, "evenkeel_limit_reached_total"));
    // Each stalled call is ended after several seconds, so waiting behind all of them would take minutes.
    let mut client = Client::to(&cluster);
    for _ in 0..100 {
        assert_eq!(client.call("KV/Put", &[("grpc-timeout", "10S")], &put(100_000)).status(), "200 0");
        let get = request("KV/Range", "key: 'big/00000'");
        assert_eq!(client.call("KV/Range", &[("grpc-timeout", "10S")], &get).status(), "200 0");
    }
}

/// A member with a small budget, in which lease 7 has 40,000 keys that begin with `many/`.
fn with_many_keys(key_bytes: usize) -> Cluster {
    let cluster = filled(0);
    let mut client = Client::to(&cluster);
    client.ok("Lease/LeaseGrant", "ID: 7 TTL: 999");
    for batch in 0..400 {
        let key = |number: usize| format!("many/{:0key_bytes$}", 100 * batch + number).into();
        let puts =
            (0..100).map(|it| Request::RequestPut(pb::PutRequest { key: key(it), lease: 7, ..Default::default() }));
        assert_eq!(client.call("KV/Txn", &[], &message(&txn(puts))).status(), "200 0");
    }
    cluster
}

/// Connections that each make the same calls, and read no more than the first window of each response.
fn unread(cluster: &Cluster, connections: usize, calls: &[u8]) -> Vec<Socket> {
    let open = |_| {
        let mut socket = Socket::to(cluster, 1_000);
        socket.send(calls);
        socket
    };
    (0..connections).map(open).collect()
}

#[test]
fn watchers_of_one_huge_revision_stay_within_the_budget() {
    let cluster = with_many_keys(5);
    let mut client = Client::to(&cluster);
    client.ok("Lease/LeaseRevoke", "ID: 7");
    let watch = request("Watch/Watch", "create_request { key: 'many/' range_end: 'many0' start_revision: 403 }");
    let before = peak_mebibytes(&cluster);
    let sockets = unread(&cluster, 30, &misbehavior::calls("Watch/Watch", None, 1, &watch, 0, 0));
    until("watchers wait for memory", || 20 <= metric(&cluster, "evenkeel_limit_reached_total"));
    comes_to_rest(&cluster);
    let growth = peak_mebibytes(&cluster) - before;
    assert!(growth < 100, "{growth} MiB; each watcher that holds the revision takes 10 MiB");
    drop(sockets);

    let mut reader = Socket::to(&cluster, frames::WIDE);
    reader.send(&misbehavior::calls("Watch/Watch", None, 1, &watch, 0, 0));
    assert!(reader.find(|frame| frame.payload.windows(10).any(|key| key == b"many/39999")).is_some());
}

#[test]
fn unread_lists_of_a_lease_s_keys_and_of_permissions_stay_within_the_budget() {
    let cluster = with_many_keys(50);
    let mut client = Client::to(&cluster);
    client.ok("Auth/RoleAdd", "name: 'r'");
    for letter in ["a", "b", "c", "d"] {
        client.ok("Auth/RoleGrantPermission", &format!("name: 'r' perm {{ key: '{}' }}", letter.repeat(1_000_000)));
    }
    let before = peak_mebibytes(&cluster);
    for (name, text) in [("Lease/LeaseTimeToLive", "ID: 7 keys: true"), ("Auth/RoleGet", "role: 'r'")] {
        let sockets = unread(&cluster, 4, &misbehavior::calls(name, None, 40, &request(name, text), END_STREAM, 0));
        comes_to_rest(&cluster);
        let growth = peak_mebibytes(&cluster) - before;
        assert!(growth < 100, "{name}: {growth} MiB");
        drop(sockets);
        assert!(2_000_000 < client.ok(name, text).body.len());
    }
}

/// Passes on all that a client sends, and what the member sends slowly.
fn slow_link(cluster: &Cluster) -> String {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = cluster.nodes[0].endpoint.clone();
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        let mut client = listener.accept().unwrap().0;
        let mut member = tcp(&endpoint);
        let from = client.try_clone().unwrap();
        let mut to = member.try_clone().unwrap();
        std::thread::spawn(move || forward_with_a_short_timeout(from, &mut to));
        let mut buffer = [0; 1 << 16];
        while let Ok(bytes @ 1..) = std::io::Read::read(&mut member, &mut buffer) {
            let _ = client.write_all(&buffer[..bytes]);
            std::thread::sleep(Duration::from_millis(4));
        }
    });
    address
}

/// Makes the member's deadline pass before the client's own timer fires, as it does on a busy machine. The client's `grpc-timeout`
/// is in Huffman code, so a second one is appended to each header block. The last one counts.
fn forward_with_a_short_timeout(mut from: TcpStream, to: &mut TcpStream) -> std::io::Result<()> {
    let mut read = |bytes: usize| {
        let mut buffer = vec![0; bytes];
        std::io::Read::read_exact(&mut from, &mut buffer).map(|()| buffer)
    };
    to.write_all(&read(evenkeel_http2::PREFACE.len())?)?;
    loop {
        let head = read(9)?;
        let mut payload = read(u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize)?;
        if head[3] == HEADERS {
            payload.extend_from_slice(b"\0\x0cgrpc-timeout\x04500m");
        }
        to.write_all(&frame(head[3], head[4], u32::from_be_bytes(head[5..].try_into().unwrap()), &payload))?;
    }
}

#[test]
fn a_go_client_whose_deadline_passes_in_the_middle_of_a_message_sees_deadline_exceeded() {
    let Some(etcdctl) = reference("etcdctl") else { return };
    let cluster = filled(30);
    let endpoints = format!("--endpoints={}", slow_link(&cluster));
    let mut get = Command::new(etcdctl);
    get.args([&endpoints, "--command-timeout=60s", "--dial-timeout=60s", "get", "--prefix", "big/"]);
    let mut get = get.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("it starts");
    // It logs the status of each attempt, and tries again while it has time.
    let first = BufReader::new(get.stderr.take().expect("it is piped")).lines().next();
    let _ = (get.kill(), get.wait());
    let said = first.expect("the call fails").expect("text");
    assert!(said.contains("code = DeadlineExceeded"), "{said}");
}

fn status_figure(cluster: &Cluster, name: &str) -> usize {
    let status = std::fs::read_to_string(format!("/proc/{}/status", cluster.nodes[0].pid())).expect("it runs");
    status.split_whitespace().skip_while(|word| *word != name).nth(1).unwrap().parse().unwrap()
}

#[test]
fn memory_returns_after_a_burst_on_a_large_machine_also_when_it_is_locked() {
    const KEPT_KIB_MAX: usize = 12 << 10;
    let mut cluster = Cluster::new(1);
    let many_cores = library("many_cores", cluster.directory());
    cluster.nodes[0].environment("LD_PRELOAD", &many_cores);
    cluster.nodes[0].add("--memory-mlock");
    cluster.start();
    assert!(status_figure(&cluster, "Threads:") < 40, "the number of workers has a cap");
    let before = status_figure(&cluster, "RssAnon:");
    let get = |bytes| Request::RequestRange(pb::RangeRequest { key: vec![b'k'; bytes].into(), ..Default::default() });
    let calls = misbehavior::calls("KV/Txn", None, 24, &message(&txn((1..2_000).step_by(40).map(get))), END_STREAM, 0);
    let mut sockets = Vec::from_iter((0..32).map(|_| Socket::to(&cluster, frames::WIDE)));
    sockets.iter_mut().for_each(|socket| socket.send(&calls));
    let headers = connections(&cluster, Misbehavior::Headers, 4);
    sockets.iter_mut().for_each(|socket| (0..24).for_each(|_| _ = socket.until(DATA)));
    until("the burst has taken memory", || before + 2 * KEPT_KIB_MAX < status_figure(&cluster, "VmHWM:"));
    drop((sockets, headers));
    until("it has returned", || status_figure(&cluster, "RssAnon:") < before + KEPT_KIB_MAX);
}

/// Returns the initial stream window that a frame announces.
fn announced_window(frame: &Frame) -> Option<u32> {
    const INITIAL_WINDOW_SIZE: [u8; 2] = [0, 4];
    let mut settings = frame.payload.chunks(6).filter(|_| frame.kind == frames::SETTINGS);
    let value = settings.find_map(|setting| setting.strip_prefix(&INITIAL_WINDOW_SIZE))?;
    Some(u32::from_be_bytes(value.try_into().unwrap()))
}

/// Connects with a long round trip and puts a value of this size. Returns the window that the member then announces.
fn put_from_afar(cluster: &Cluster, bytes: usize) -> (Socket, Option<u32>) {
    let mut socket = Socket(tcp(&cluster.nodes[0].endpoint));
    socket.send(&frames::preface(frames::WIDE));
    socket.until(frames::SETTINGS);
    // The member takes the time until this acknowledgment as the round trip.
    std::thread::sleep(Duration::from_millis(50));
    socket.send(&frame(frames::SETTINGS, frames::ACK, 0, &[]));
    let request = put(bytes);
    let (first, rest) = request.split_at(frames::FRAME_BYTES);
    socket.begin(1, "KV/Put");
    socket.send(&frame(DATA, 0, 1, first));
    until("the request is admitted", || request.len() <= metric(cluster, "evenkeel_limit_used"));
    rest.chunks(frames::FRAME_BYTES).for_each(|chunk| socket.send(&frame(DATA, 0, 1, chunk)));
    socket.send(&frame(DATA, END_STREAM, 1, &[]));
    let until_response = socket.by_ref().take_while(|next| next.kind != DATA);
    let window = until_response.filter_map(|next| announced_window(&next)).last();
    (socket, window)
}

#[test]
fn the_window_of_a_distant_client_grows_only_if_the_budget_can_afford_it() {
    for (flags, expected) in [("", Some(128 << 10)), ("--max-bytes-in-flight=16777216", None)] {
        assert_eq!(put_from_afar(&ours(flags), 100_000).1, expected, "{flags}");
    }
}

#[test]
fn the_window_of_a_distant_client_shrinks_before_a_burst_fills_its_connection() {
    let cluster = ours("");
    let (mut socket, window) = put_from_afar(&cluster, 1_000_000);
    assert_eq!(window, Some(1 << 20));
    socket.send(&frame(frames::SETTINGS, frames::ACK, 0, &[]));
    // These requests lack their last byte, so the member keeps all of them: 20 MB, where admission allows 16 MiB.
    let request = put(1_000_000);
    for stream in (3..).step_by(2).take(20) {
        socket.begin(stream, "KV/Put");
        let incomplete = request[..request.len() - 1].chunks(frames::FRAME_BYTES);
        incomplete.for_each(|chunk| socket.send(&frame(DATA, 0, stream, chunk)));
    }
    assert_eq!(socket.find_map(|next| announced_window(&next)), Some(64 << 10));
}
