//! End-to-end tests of the JSON gateway and of server reflection. The differential test compares the messages of all
//! routes with etcd's; these tests cover HTTP itself.

use std::io::{Read, Write};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use futures_util::{SinkExt, StreamExt};
use prost::Message;
use serde_json::{Value, json};
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tokio_tungstenite::tungstenite::protocol::CloseFrame;
use tokio_tungstenite::tungstenite::{self, Message as Frame};

use crate::support::rpc::Rpc;
use crate::support::web::{Response, connect, metric, post, send};
use crate::support::{self, Cluster, until};
use crate::tls::pki::Ca;

const PUT: &str = r#"{"key":"YQ==","value":"Yg=="}"#;
const WATCH: &str = r#"{"create_request":{"key":"YQ=="}}"#;

fn member(flags: &[&str]) -> (Cluster, String) {
    let mut cluster = Cluster::new(1);
    flags.iter().chain(&["--bcrypt-cost=4"]).for_each(|flag| cluster.nodes[0].add(flag));
    cluster.start();
    let url = cluster.nodes[0].endpoint.clone();
    (cluster, url)
}

fn watchers(url: &str) -> f64 {
    metric(url, "/metrics", "etcd_debugging_mvcc_watcher_total")
}

async fn enable_auth(rpc: &Rpc) {
    rpc.script("Auth/UserAdd name: 'root' password: 'a password'\nAuth/UserGrantRole user: 'root' role: 'root'").await;
    rpc.ok("Auth/AuthEnable", "").await;
}

#[test]
fn odd_requests_get_the_status_that_etcd_returns() {
    let Some(etcd) = support::reference("etcd") else { return };
    let mut reference = Cluster::new(1);
    reference.nodes[0].program = etcd;
    reference.start();
    let (_ours, url) = member(&[]);
    let too_large = |bytes| format!(r#"{{"key":"YQ==","value":"{}"}}"#, BASE64_STANDARD.encode(vec![0; bytes]));
    for (line, header, body, status) in [
        ("POST /v3/kv/put", "", PUT, 200),
        ("POST /v3beta/kv/put?a=b", "Content-Type: text/plain", PUT, 200),
        ("POST /v3/kv/lease/leases", "", "", 200),
        ("POST /v3/kv/put", "", r#" {"key":"YQ","value":null,"Unknown":[{}],"prevKv":false} trailing"#, 200),
        ("POST /v3/kv/put", "", r#"{"key":"-_8"}"#, 200),
        ("POST /v3/kv/range", "", r#"{"key":"YQ==","limit":1.0,"revision":"2","sort_order":"unknown"}"#, 200),
        ("POST /v3/lease/keepalive", "", "", 200),
        ("POST /v3/kv/put", "", "", 400),
        ("POST /v3/kv/put", "", "null", 400),
        ("POST /v3/kv/put", "", "[]", 400),
        ("POST /v3/kv/put", "", r#"{"key":"YQ==""#, 400),
        ("POST /v3/kv/put", "", r#"{"key":"a key"}"#, 400),
        ("POST /v3/kv/range", "", r#"{"key":"YQ==","limit":1.5}"#, 400),
        ("POST /v3/kv/range", "", r#"{"key":"YQ==","serializable":"true"}"#, 400),
        ("POST /v3/kv/txn", "", r#"{"compare":[{"key":"YQ==","version":1,"lease":2}]}"#, 400),
        ("POST /v3/kv/put", "Grpc-Timeout: soon", PUT, 400),
        ("POST /v3/kv/put", "", &too_large(1_600_000), 400),
        ("POST /v3/kv/put", "", &too_large(2_200_000), 429),
        ("POST /v3/lease/revoke", "", r#"{"ID":5}"#, 404),
        ("POST /v3/lock/lock", "", r#"{"name":"YQ==","lease":5}"#, 500),
        ("POST /v3/kv/put/", "", PUT, 404),
        ("POST /v3/unknown", "", PUT, 404),
        ("POST /v3alpha/kv/put", "", PUT, 404),
        ("GET /v3/kv/range", "", "", 501),
        ("OPTIONS /v3/kv/put", "", "", 200),
    ] {
        let [ours, etcds] = [&url, &reference.nodes[0].endpoint].map(|url| {
            let headers = Vec::from_iter(Some(header).filter(|header| !header.is_empty()));
            let mut response = send(connect(url), &format!("{line} HTTP/1.0"), &headers, body);
            let mut json = response.json();
            // Each server has its own IDs, and its own words for malformed input.
            if let Some(fields) = json.as_object_mut() {
                fields.retain(|name, _| name != "header" && (name != "message" || status != 400));
            }
            (response.status, json)
        });
        assert_eq!((ours.0, &ours), (status, &etcds), "{line} {body:.100}");
    }
}

#[test]
fn a_large_transaction_of_unknown_length_fits_into_a_small_budget() {
    let (_cluster, url) = member(&["--max-bytes-in-flight=8388608"]);
    let value = BASE64_STANDARD.encode([b'v'; 2_000]);
    let put = |number: u8| json!({"request_put": {"key": BASE64_STANDARD.encode([number]), "value": value}});
    let body = json!({"success": Vec::from_iter((0..100).map(put))}).to_string();
    let mut stream = connect(&url);
    let head = "POST /v3/kv/txn HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n";
    write!(stream, "{head}{:x}\r\n{body}\r\n0\r\n\r\n", body.len()).unwrap();
    assert_eq!(Response::read(stream).status, 200);
}

#[test]
fn bodies_are_bounded_and_a_malformed_watch_is_rejected() {
    let (_cluster, url) = member(&["--max-request-bytes=1000", "--max-bytes-in-flight=67108864"]);
    let nested = format!(r#"{{"a":{}{}}}"#, "[".repeat(200), "]".repeat(200));
    let numerous = format!(r#"{{"compare":[{}{{}}]}}"#, "{},".repeat(300_000));
    for (route, body, status, text) in [
        ("kv/put", &nested[..], 400, "nested more than 100 levels"),
        ("kv/txn", &numerous, 429, "too many bytes in flight"),
        ("watch", "{]", 400, "proto:"),
        ("watch", "", 400, "no watch request"),
    ] {
        let (found, response) = post(&url, route, &[], body);
        assert!(found == status && response.to_string().contains(text), "{route}: {found} {response}");
    }
    // The length alone decides, before any of the body is read.
    let mut stream = connect(&url);
    stream.write_all(b"POST /v3/kv/put HTTP/1.1\r\nHost: x\r\nContent-Length: 1000000000000\r\n\r\n").unwrap();
    assert_eq!(Response::read(stream).status, 429);
    // APISIX requires `http_code` in the error of a stream.
    assert_eq!(post(&url, "watch", &[], "{]").1["error"]["http_code"], 400);

    let (_cluster, url) = member(&["--enable-grpc-gateway=false"]);
    assert_eq!(post(&url, "kv/put", &[], PUT), (404, json!("404 page not found")));
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_deliver_each_message_at_once_and_end_with_their_client() {
    let (_cluster, url) = member(&[]);
    let two = format!("{WATCH}\n{WATCH}");
    let mut watches =
        ["1.0", "1.1"].map(|version| send(connect(&url), &format!("POST /v3/watch HTTP/{version}"), &[], &two));
    for watch in &mut watches {
        assert_eq!([watch.json(), watch.json()].map(|line| line["result"]["created"].clone()), [true, true]);
    }
    assert_eq!(post(&url, "kv/put", &[], PUT).0, 200);
    for watch in &mut watches {
        let event = json!({"kv": {"key": "YQ==", "create_revision": "2", "mod_revision": "2", "version": "1", "value": "Yg=="}});
        assert_eq!(
            [watch.json(), watch.json()].map(|line| line["result"]["events"][0].clone()),
            [event.clone(), event]
        );
    }
    assert_eq!(watchers(&url), 4.0);
    drop(watches);
    until("the watchers of closed connections are gone", async || watchers(&url) == 0.0).await;

    // A waiter that times out leaves the queue.
    assert_eq!(post(&url, "lock/lock", &[], r#"{"name":"bA=="}"#).0, 200);
    assert_eq!(post(&url, "lock/lock", &["Grpc-Timeout: 300m"], r#"{"name":"bA=="}"#).0, 504);
    let queue = r#"{"key":"bC8=","range_end":"bDA="}"#;
    until("only the holder is left", async || post(&url, "kv/range", &[], queue).1["count"] == "1").await;

    // A chunked request, after `Expect`, and another request on the same connection.
    let mut stream = connect(&url);
    stream
        .write_all(
            b"POST /v3/lease/grant HTTP/1.1\r\nHost: x\r\nExpect: 100-continue\r\nTransfer-Encoding: chunked\r\n\r\n",
        )
        .unwrap();
    assert_eq!(Response::read(&stream).status, 100);
    stream.write_all(b"8\r\n{\"ID\":7,\r\n9\r\n\"TTL\":60}\r\n0\r\n\r\n").unwrap();
    let mut granted = Response::read(&stream);
    let len = granted.head.split("content-length: ").nth(1).unwrap().lines().next().unwrap().parse().unwrap();
    granted.body.read_exact(&mut vec![0; len]).unwrap();
    let mut renewed = send(&stream, "POST /v3/lease/keepalive HTTP/1.1", &[], r#"{"ID":7}{"ID":8}"#);
    assert_eq!([(); 3].map(|()| renewed.json()["result"]["TTL"].clone()), [json!("60"), Value::Null, Value::Null]);
}

#[tokio::test(flavor = "multi_thread")]
async fn http2_carries_unary_calls_large_bodies_and_streams() {
    let (_cluster, url) = member(&[]);
    let socket = tokio::net::TcpStream::connect(url.trim_start_matches("http://")).await.unwrap();
    let (client, connection) = h2::client::handshake(socket).await.unwrap();
    tokio::spawn(connection);
    let call = async |route: &str, body: String, has_length: bool| {
        let mut request = hyper::Request::post(format!("{url}/v3/{route}"));
        if has_length {
            request = request.header("content-length", body.len());
        }
        let (response, mut sending) =
            client.clone().ready().await.unwrap().send_request(request.body(()).unwrap(), false).unwrap();
        // The member may reject a request by its head and end the stream before this. The response then still arrives.
        let sent = sending.send_data(body.into(), true);
        let response = response.await.unwrap();
        assert!(sent.is_ok() || response.status() == 404, "{route}: {sent:?}");
        response
    };
    let next = async |body: &mut h2::RecvStream| {
        let mut text = Vec::new();
        loop {
            let data = body.data().await.expect("more data").unwrap();
            body.flow_control().release_capacity(data.len()).unwrap();
            text.extend_from_slice(&data);
            if let Ok(json) = serde_json::from_slice::<Value>(&text) {
                return json;
            }
        }
    };
    let mut watch = call("watch", WATCH.into(), true).await.into_body();
    assert_eq!(next(&mut watch).await["result"]["created"], true);
    for (bytes, has_length) in [(1, true), (1, false), (1_000_000, true), (1_000_001, false)] {
        let value = BASE64_STANDARD.encode(vec![7; bytes]);
        assert_eq!(call("kv/put", format!(r#"{{"key":"YQ==","value":"{value}"}}"#), has_length).await.status(), 200);
        assert!(next(&mut watch).await["result"]["events"][0]["kv"]["value"] == value);
        let mut range = call("kv/range", r#"{"key":"YQ=="}"#.into(), has_length).await.into_body();
        assert!(next(&mut range).await["kvs"][0]["value"] == value);
    }
    assert_eq!(call("kv/put", String::new(), true).await.status(), 400);
    assert_eq!(call("unknown", PUT.into(), true).await.status(), 404);
    drop(watch);
    until("the watcher of the reset stream is gone", async || watchers(&url) == 0.0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn websockets_carry_calls_and_tokens_but_not_those_of_foreign_pages() {
    let (mut cluster, url) = member(&["--cors=https://console.example:443"]);
    let rpc = Rpc::to(&url);
    enable_auth(&rpc).await;
    let token = rpc.token("root", "a password").await;
    let open = async |route: &str, headers: &[(&'static str, &str)]| {
        let mut request = format!("{}/v3/{route}", url.replace("http", "ws")).into_client_request().unwrap();
        headers.iter().for_each(|(name, value)| _ = request.headers_mut().insert(*name, value.parse().unwrap()));
        let socket = tokio::net::TcpStream::connect(url.trim_start_matches("http://")).await.unwrap();
        tokio_tungstenite::client_async(request, socket).await.map(|(socket, _)| socket)
    };
    let json = |frame: Option<tungstenite::Result<Frame>>| -> Value {
        frame.unwrap().unwrap().to_text().unwrap().parse().unwrap()
    };

    let mut watch = open("watch", &[("sec-websocket-protocol", &format!("Bearer, {token}"))]).await.unwrap();
    watch.send(WATCH.into()).await.unwrap();
    assert_eq!(json(watch.next().await)["result"]["canceled"], Value::Null);
    watch.send(Frame::Ping("ping".into())).await.unwrap();
    assert_eq!(watch.next().await.unwrap().unwrap(), Frame::Pong("ping".into()));
    let cookie = format!("other=1; token={token}");
    for (revision, headers) in [
        ("2", &[("authorization", &token[..])][..]),
        ("3", &[("cookie", &cookie), ("origin", "https://console.example")]),
    ] {
        let mut put = open("kv/put", headers).await.unwrap();
        put.send(PUT.into()).await.unwrap();
        assert_eq!(json(put.next().await)["header"]["revision"], revision);
        assert!(put.next().await.unwrap().unwrap().is_close());
        assert_eq!(json(watch.next().await)["result"]["events"][0]["kv"]["mod_revision"], revision);
    }
    watch.close(Some(CloseFrame { code: 4321.into(), reason: "done".into() })).await.unwrap();
    assert!(matches!(watch.next().await, Some(Ok(Frame::Close(Some(frame)))) if frame.code == 4321.into()));
    until("the watcher of the closed socket is gone", async || watchers(&url) == 0.0).await;

    let foreign = open("kv/put", &[("cookie", &cookie), ("origin", "https://other.example")]).await;
    assert!(matches!(foreign, Err(tungstenite::Error::Http(response)) if response.status() == 403));
    let authorization = format!("Authorization: {token}");
    assert_eq!(post(&url, "kv/put", &[&authorization, "Origin: https://other.example"], PUT).0, 403);
    assert_eq!(post(&url, "kv/range", &[&authorization], r#"{"key":"YQ=="}"#).1["header"]["revision"], "3");
    assert_eq!(post(&url, "kv/put", &[&format!("Cookie: {cookie}")], PUT).0, 400);
    assert_eq!(post(&url, "kv/put", &["Authorization: Bearer wrong"], PUT).0, 401);

    let mut silent = open("kv/put", &[]).await.unwrap();
    cluster.nodes[0].terminate();
    assert_eq!(json(silent.next().await)["message"], "etcdserver: server stopped");
}

#[test]
fn a_certificate_is_a_login_except_for_a_page_that_cors_does_not_name() {
    let ca = Ca::new("ca");
    let root = ca.issue(|params| params.distinguished_name.push(rcgen::DnType::CommonName, "root"));
    for (cors, named, other) in [("*", 400, 400), ("https://console.example", 200, 403)] {
        let mut cluster = crate::tls::secured(1, &ca);
        cluster.nodes[0].add(&format!("--cors={cors}"));
        cluster.start();
        let post = |route: &str, headers: &[&str], body: &str| {
            let client = ca.client(Some(&root), &rustls::version::TLS13);
            let client = rustls::ClientConnection::new(client, "127.0.0.1".try_into().unwrap()).unwrap();
            let stream = rustls::StreamOwned::new(client, connect(&cluster.nodes[0].endpoint));
            send(stream, &format!("POST /v3/{route} HTTP/1.1"), headers, body).status
        };
        assert_eq!(post("auth/user/add", &[], r#"{"name":"root","options":{"no_password":true}}"#), 200);
        assert_eq!(post("auth/user/grant", &[], r#"{"user":"root","role":"root"}"#), 200);
        assert_eq!(post("auth/enable", &[], ""), 200);
        assert_eq!(post("kv/put", &["Accept: */*"], PUT), 200);
        for route in ["kv/put", "auth/user/list"] {
            assert_eq!(post(route, &["Origin: https://console.example"], PUT), named, "{cors} {route}");
            assert_eq!(post(route, &["Origin: https://other.example"], PUT), other, "{cors} {route}");
        }
    }
}

#[tokio::test]
async fn reflection_lists_the_client_services_with_etcds_field_names() {
    use tonic_reflection::pb::v1::ServerReflectionRequest;
    use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
    use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
    use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;

    let (_cluster, url) = member(&[]);
    let channel = tonic::transport::Endpoint::from_shared(url).unwrap().connect_lazy();
    let requests = [
        MessageRequest::ListServices(String::new()),
        MessageRequest::FileContainingSymbol("etcdserverpb.Cluster".into()),
    ];
    let requests = requests.map(|it| ServerReflectionRequest { host: String::new(), message_request: Some(it) });
    let responses =
        ServerReflectionClient::new(channel).server_reflection_info(futures_util::stream::iter(requests)).await;
    let responses: Vec<_> =
        responses.unwrap().into_inner().map(|it| it.unwrap().message_response.unwrap()).collect().await;
    let [MessageResponse::ListServicesResponse(list), MessageResponse::FileDescriptorResponse(files)] = &responses[..]
    else {
        panic!("{responses:?}")
    };
    let has = |name: &str| list.service.iter().any(|service| service.name.contains(name));
    assert!(has("etcdserverpb.KV") && has("v3lockpb.Lock") && !has("evenkeel.peer"), "{list:?}");
    let file = prost_types::FileDescriptorProto::decode(&files.file_descriptor_proto[0][..]).unwrap();
    assert!(file.message_type.iter().flat_map(|message| &message.field).any(|field| field.name() == "peerURLs"));
}
