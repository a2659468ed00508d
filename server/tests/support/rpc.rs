//! Calls any RPC by name, such as `KV/Put`, with the request and response in protobuf text format.

use std::sync::LazyLock;

use futures_util::{Stream, StreamExt, stream};
use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, MessageDescriptor, MethodDescriptor, Value};
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status, Streaming};

use super::TIMEOUT;

/// Every call that a client of etcd may know, by name.
pub static METHODS: LazyLock<Vec<(String, MethodDescriptor)>> = LazyLock::new(|| {
    let pool = DescriptorPool::decode(evenkeel_proto::DESCRIPTORS).unwrap();
    let services: Vec<_> = pool.services().filter(|service| !service.package_name().starts_with("evenkeel.")).collect();
    let methods = services.iter().flat_map(|service| service.methods());
    methods.map(|method| (format!("{}/{}", method.parent_service().name(), method.name()), method)).collect()
});

pub fn method(name: &str) -> &'static MethodDescriptor {
    &METHODS.iter().find(|(known, _)| known == name).expect(name).1
}

/// A request of the call with this name.
pub fn parsed(name: &str, request: &str) -> DynamicMessage {
    DynamicMessage::parse_text_format(method(name).input(), request).expect(request)
}

/// A client of one member.
#[derive(Clone)]
pub struct Rpc {
    channel: Channel,
    metadata: Vec<(&'static str, String)>,
}

impl From<Channel> for Rpc {
    fn from(channel: Channel) -> Rpc {
        Rpc { channel, metadata: Vec::new() }
    }
}

impl Rpc {
    pub fn to(url: &str) -> Rpc {
        Endpoint::from_shared(url.to_owned()).unwrap().connect_lazy().into()
    }

    /// The same, with this in the metadata of each call.
    pub fn with(&self, name: &'static str, value: &str) -> Rpc {
        let mut more = self.clone();
        more.metadata.push((name, value.to_owned()));
        more
    }

    pub async fn token(&self, name: &str, password: &str) -> String {
        let answer = self.ok("Auth/Authenticate", &format!("name: {name:?} password: {password:?}")).await;
        answer.split('"').nth(1).unwrap().to_owned()
    }

    /// The answers to one request. A stream of requests stays open behind it.
    pub async fn open(&self, name: &str, request: &str) -> Result<Answers, Status> {
        let open = stream::pending().take(method(name).is_client_streaming().into());
        self.stream(name, stream::iter([parsed(name, request)]).chain(open)).await
    }

    /// The answers to any number of requests.
    pub async fn stream(
        &self,
        name: &str,
        requests: impl Stream<Item = DynamicMessage> + Send + 'static,
    ) -> Result<Answers, Status> {
        let method = method(name);
        let mut request = Request::new(requests);
        self.metadata.iter().for_each(|(name, value)| _ = request.metadata_mut().insert(*name, value.parse().unwrap()));
        let path = format!("/{}/{}", method.parent_service().full_name(), method.name());
        let mut grpc = tonic::client::Grpc::new(self.channel.clone()).max_decoding_message_size(usize::MAX);
        grpc.ready().await.unwrap();
        let opened =
            tokio::time::timeout(TIMEOUT, grpc.streaming(request, path.parse().unwrap(), Dynamic(method.output())));
        Ok(Answers(opened.await.expect(name)?.into_inner()))
    }

    /// The first answer, or `Code: text`.
    pub async fn call(&self, name: &str, request: &str) -> Result<String, String> {
        self.open(name, request).await.map_err(words)?.text().await
    }

    pub async fn ok(&self, name: &str, request: &str) -> String {
        self.call(name, request).await.unwrap_or_else(|error| panic!("{name} {request:.200}: {error}"))
    }

    /// A call in each line: its name, and its request.
    pub async fn script(&self, lines: &str) {
        for line in lines.lines().map(str::trim).filter(|line| !line.is_empty()) {
            let (name, request) = line.split_once(' ').unwrap_or((line, ""));
            self.ok(name, request).await;
        }
    }
}

pub fn words(status: Status) -> String {
    format!("{:?}: {}", status.code(), status.message())
}

pub struct Answers(pub Streaming<DynamicMessage>);

impl Answers {
    /// The next one, without what tells members apart.
    pub async fn text(&mut self) -> Result<String, String> {
        let answer = tokio::time::timeout(TIMEOUT, self.0.message()).await.expect("an answer in time");
        let mut answer = answer.map_err(words)?.ok_or("the stream has ended")?;
        unsign(&mut answer);
        Ok(answer.to_text_format())
    }
}

fn unsign(message: &mut DynamicMessage) {
    for (field, value) in message.fields_mut() {
        let Value::Message(inner) = value else { continue };
        match field.name() {
            "header" => {
                ["cluster_id", "member_id", "raft_term"].iter().for_each(|name| inner.clear_field_by_name(name))
            }
            _ => unsign(inner),
        }
    }
}

#[derive(Clone)]
struct Dynamic(MessageDescriptor);

impl Codec for Dynamic {
    type Encode = DynamicMessage;
    type Decode = DynamicMessage;
    type Encoder = Dynamic;
    type Decoder = Dynamic;

    fn encoder(&mut self) -> Dynamic {
        self.clone()
    }

    fn decoder(&mut self) -> Dynamic {
        self.clone()
    }
}

impl Encoder for Dynamic {
    type Item = DynamicMessage;
    type Error = Status;

    fn encode(&mut self, message: DynamicMessage, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        message.encode(out).map_err(|error| Status::internal(error.to_string()))
    }
}

impl Decoder for Dynamic {
    type Item = DynamicMessage;
    type Error = Status;

    fn decode(&mut self, bytes: &mut DecodeBuf<'_>) -> Result<Option<DynamicMessage>, Status> {
        DynamicMessage::decode(self.0.clone(), bytes).map(Some).map_err(|error| Status::internal(error.to_string()))
    }
}
