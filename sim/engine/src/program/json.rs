//! Converts the bodies of the JSON gateway to protobuf messages, so that its calls are recorded like those of gRPC.

use std::sync::LazyLock;

use bytes::Bytes;
use prost::Message;
use prost_reflect::{DescriptorPool, DeserializeOptions, DynamicMessage, MessageDescriptor};
use serde_json::{Value, json};
use tonic::{Code, Status};

use super::HISTORY_BYTES_MAX;
use super::wire::Opaque;

/// The ends of the routes whose messages the checks read, each with its method.
const ROUTES: [(&str, &str); 13] = [
    ("kv/range", "Range"),
    ("kv/put", "Put"),
    ("kv/deleterange", "DeleteRange"),
    ("kv/txn", "Txn"),
    ("kv/compaction", "Compact"),
    ("watch", "Watch"),
    ("lease/grant", "LeaseGrant"),
    ("lease/revoke", "LeaseRevoke"),
    ("lease/keepalive", "LeaseKeepAlive"),
    ("lock/lock", "Lock"),
    ("lock/unlock", "Unlock"),
    ("election/campaign", "Campaign"),
    ("election/resign", "Resign"),
];

/// Stands for an invalid request. It is no protobuf message either, so the call is recorded without its arguments.
const UNREADABLE: Bytes = Bytes::from_static(&[0xff]);

static POOL: LazyLock<DescriptorPool> = LazyLock::new(|| {
    DescriptorPool::decode(evenkeel_proto::DESCRIPTORS).expect("the build generated valid descriptors")
});

/// Returns the method behind a path of the gateway, and the bodies of its requests and its responses.
pub(super) fn route(path: &str) -> Option<(String, Body, Body)> {
    let (_, route) = path.split('?').next()?.trim_matches('/').strip_prefix("v3")?.split_once('/')?;
    let name = ROUTES.iter().find(|(end, _)| route.ends_with(end)).map_or(route, |(_, name)| name);
    let mut services = POOL.services().filter(|service| !service.full_name().starts_with("grpc."));
    let method = services.find_map(|service| service.methods().find(|method| method.name() == name));
    let (input, output) = method.map(|it| (it.input(), it.output())).unzip();
    let requests = Body { descriptor: input, is_empty_request: true, ..Body::default() };
    Some((name.to_owned(), requests, Body { descriptor: output, ..Body::default() }))
}

/// A sequence of JSON values.
#[derive(Default)]
pub(super) struct Body {
    /// Without it, each value counts as an empty message.
    descriptor: Option<MessageDescriptor>,
    text: Vec<u8>,
    /// Whether a value may have ended since the last attempt to parse one.
    may_be_complete: bool,
    /// Whether this is a request body without a value so far, which means an empty request.
    is_empty_request: bool,
    /// The HTTP status, unless it is 200.
    failure: Option<String>,
}

impl Body {
    pub fn set_status(&mut self, status: Option<&String>) {
        self.failure = status.filter(|status| *status != "200").cloned().or(self.failure.take());
    }

    pub fn push(&mut self, data: &[u8]) {
        self.text.extend_from_slice(data);
        self.may_be_complete |= data.contains(&b'\n') || data.trim_ascii_end().ends_with(b"}");
    }

    pub fn next(&mut self, is_last: bool) -> Result<Option<Result<Bytes, Status>>, Opaque> {
        if HISTORY_BYTES_MAX < self.text.len() {
            return Err(Opaque);
        } else if !is_last && !std::mem::take(&mut self.may_be_complete) {
            return Ok(None);
        }
        let mut values = serde_json::Deserializer::from_slice(&self.text).into_iter::<Value>();
        let mut value = match (values.next(), &self.failure) {
            (Some(Ok(value)), _) => value,
            (_, Some(status)) => return Ok(is_last.then(|| Err(Status::unknown(format!("HTTP status {status}"))))),
            (Some(Err(_)), _) if self.is_empty_request && is_last => {
                *self = Body::default();
                return Ok(Some(Ok(UNREADABLE)));
            }
            (Some(Err(error)), _) if !error.is_eof() => return Err(Opaque),
            (None, _) if is_last && self.is_empty_request => json!({}),
            _ => return Ok(None),
        };
        let unreadable = self.is_empty_request.then_some(UNREADABLE);
        let used = values.byte_offset();
        self.text.drain(..used);
        (self.may_be_complete, self.is_empty_request) = (true, false);
        // A stream wraps each response and its error.
        if let Some(error) = value.get("error").filter(|it| it.is_object()).or(self.failure.as_ref().map(|_| &value)) {
            let code = error["code"].as_i64().or(error["grpc_code"].as_i64()).filter(|code| *code != 0);
            let code = code.map_or(Code::Unknown, |code| Code::from_i32(code as i32));
            return Ok(Some(Err(Status::new(code, error["message"].as_str().unwrap_or_default()))));
        }
        let Some(descriptor) = self.descriptor.clone() else { return Ok(Some(Ok(Bytes::new()))) };
        let value = value.get_mut("result").map(Value::take).unwrap_or(value);
        let options = DeserializeOptions::new();
        let message = DynamicMessage::deserialize_with_options(descriptor, value, &options.deny_unknown_fields(false));
        Ok(Some(Ok(message.ok().map(|it| it.encode_to_vec().into()).or(unreadable).ok_or(Opaque)?)))
    }
}
