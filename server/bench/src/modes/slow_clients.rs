//! Clients on slow links that never pause, for the memory-pressure matrix. None of their calls may fail.

use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_raw_client::misbehavior;
use futures_util::future::{try_join, try_join_all};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tonic::transport::Endpoint;

use crate::error::Error;
use crate::options::SlowClient;

/// Each link carries this many bytes per interval in each direction, which is 200 kB/s.
const LINK_BYTES: usize = 10_000;
const LINK_INTERVAL: Duration = Duration::from_millis(50);
/// A larger buffer would take a whole response from the server at once.
const RECEIVE_BUFFER_BYTES: u32 = 64 << 10;
/// The size of a response and of an upload. Each takes longer than a stalled call may pause.
const CALL_BYTES: usize = 1_000_000;
/// Only a few uploads fit into the budget at a time, so so many fewer clients keep the queue below the limit of 60 s.
const UPLOADERS_DIVISOR: usize = 10;

/// Makes one call on each of `connections` links to `address`.
pub async fn run(address: &str, kind: SlowClient, connections: usize) -> Result<(), Error> {
    let count = if kind.uploads { connections.div_ceil(UPLOADERS_DIVISOR) } else { connections };
    let call = async |_| {
        let link = TcpListener::bind("127.0.0.1:0").await?;
        let near = link.local_addr()?.to_string();
        tokio::spawn(carry(link, address.to_owned()));
        if kind.is_grpc { grpc_call(&near, kind.uploads).await } else { json_call(&near, kind.uploads).await }
    };
    try_join_all((0..count).map(call)).await.map(drop)
}

async fn carry(link: TcpListener, address: String) -> Result<(), Error> {
    let ((mut client, _), socket) = (link.accept().await?, TcpSocket::new_v4()?);
    socket.set_recv_buffer_size(RECEIVE_BUFFER_BYTES)?;
    let mut server = socket.connect(address.parse()?).await?;
    let (from_client, to_client) = client.split();
    let (from_server, to_server) = server.split();
    try_join(copy_slowly(from_client, to_server), copy_slowly(from_server, to_client)).await?;
    Ok(())
}

async fn copy_slowly(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) -> std::io::Result<()> {
    let mut buffer = vec![0; LINK_BYTES];
    while let read @ 1.. = from.read(&mut buffer).await? {
        to.write_all(&buffer[..read]).await?;
        tokio::time::sleep(LINK_INTERVAL).await;
    }
    to.shutdown().await
}

async fn grpc_call(address: &str, uploads: bool) -> Result<(), Error> {
    let channel = Endpoint::from_shared(format!("http://{address}"))?.connect().await?;
    let mut client = pb::kv_client::KvClient::new(channel);
    if uploads {
        client
            .put(pb::PutRequest { key: "slow".into(), value: vec![1; CALL_BYTES].into(), ..Default::default() })
            .await?;
    } else {
        client.range(pb::RangeRequest { limit: 10, ..misbehavior::all() }).await?;
    }
    Ok(())
}

async fn json_call(address: &str, uploads: bool) -> Result<(), Error> {
    let (route, body) = match uploads {
        true => ("put", format!(r#"{{"key":"cw==","value":"{}"}}"#, BASE64_STANDARD.encode(vec![1; CALL_BYTES]))),
        false => ("range", r#"{"key":"YmlnLw==","range_end":"YmlnMA==","limit":10}"#.into()),
    };
    let mut socket = TcpStream::connect(address).await?;
    let mut response = String::new();
    let request = format!("POST /v3/kv/{route} HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    socket.write_all(request.as_bytes()).await?;
    socket.read_to_string(&mut response).await?;
    match response.starts_with("HTTP/1.0 200") && response.ends_with('}') {
        true => Ok(()),
        false => Err(format!("a slow client got {} bytes: {:.40}", response.len(), response).into()),
    }
}
