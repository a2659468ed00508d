//! A minimal gRPC client for etcd's API. It shares neither its HTTP/2 implementation nor its messages with the server.

use std::error::Error;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use h2::client::SendRequest;
use prost::Message;
use tokio::net::TcpStream;

pub type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

/// The compression flag and the length that precede each message.
const PREFIX_BYTES: usize = 5;

#[derive(Message)]
pub struct Header {
    #[prost(uint64, tag = 2)]
    pub member_id: u64,
    #[prost(int64, tag = 3)]
    pub revision: i64,
}

#[derive(Message)]
pub struct KeyValue {
    #[prost(string, tag = 1)]
    pub key: String,
    #[prost(int64, tag = 3)]
    pub mod_revision: i64,
    #[prost(int64, tag = 4)]
    pub version: i64,
    #[prost(string, tag = 5)]
    pub value: String,
}

#[derive(Message)]
struct PutRequest {
    #[prost(string, tag = 1)]
    key: String,
    #[prost(string, tag = 2)]
    value: String,
}

#[derive(Message)]
pub struct PutResponse {
    #[prost(message, required, tag = 1)]
    pub header: Header,
}

#[derive(Message)]
struct RangeRequest {
    #[prost(string, tag = 1)]
    key: String,
    #[prost(string, tag = 2)]
    range_end: String,
}

#[derive(Message)]
pub struct RangeResponse {
    #[prost(message, repeated, tag = 2)]
    pub kvs: Vec<KeyValue>,
}

#[derive(Message)]
pub struct StatusResponse {
    #[prost(message, required, tag = 1)]
    pub header: Header,
    #[prost(uint64, tag = 4)]
    pub leader: u64,
}

/// A connection to one member.
#[derive(Clone)]
pub struct Client {
    endpoint: String,
    requests: SendRequest<Bytes>,
}

impl Client {
    pub async fn connect(endpoint: &str) -> Result<Client> {
        let stream = TcpStream::connect(endpoint.trim_start_matches("http://")).await?;
        stream.set_nodelay(true)?;
        let (requests, connection) = h2::client::handshake(stream).await?;
        tokio::spawn(connection);
        Ok(Client { endpoint: endpoint.to_owned(), requests })
    }

    pub async fn put(&self, key: &str, value: &str) -> Result<PutResponse> {
        self.call("KV/Put", PutRequest { key: key.into(), value: value.into() }).await
    }

    pub async fn get_all(&self) -> Result<RangeResponse> {
        self.call("KV/Range", RangeRequest { key: "\0".into(), range_end: "\0".into() }).await
    }

    pub async fn status(&self) -> Result<StatusResponse> {
        self.call("Maintenance/Status", ()).await
    }

    async fn call<R: Message + Default>(&self, method: &str, request: impl Message) -> Result<R> {
        let head = http::Request::post(format!("{}/etcdserverpb.{method}", self.endpoint))
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .body(())?;
        let (response, mut sender) = self.requests.clone().ready().await?.send_request(head, false)?;
        let mut sent = BytesMut::new();
        sent.put_u8(0);
        sent.put_u32(request.encoded_len().try_into()?);
        request.encode(&mut sent)?;
        sender.send_data(sent.freeze(), true)?;

        let (head, mut body) = response.await?.into_parts();
        let mut received = BytesMut::new();
        while let Some(data) = body.data().await.transpose()? {
            body.flow_control().release_capacity(data.len())?;
            received.put(data);
        }
        // An error without a message has its status in the headers.
        let trailers = body.trailers().await?.unwrap_or(head.headers);
        if trailers["grpc-status"] != "0" {
            return Err(format!("{method} failed: {trailers:?}").into());
        }
        received.advance(PREFIX_BYTES);
        Ok(R::decode(received)?)
    }
}
