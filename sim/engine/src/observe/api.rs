//! Records which RPCs and request fields a run has used, according to the descriptors of the API.
//!
//! A campaign reports the parts of the API that no run has used. Because the list comes from the `.proto` files, a new
//! RPC or field is reported until the workload sends it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{LazyLock, Mutex};

use prost::Message;
use prost::encoding::{DecodeContext, decode_key, decode_varint, skip_field};
use prost_types::FileDescriptorSet;

struct Field {
    name: String,
    /// The index of its message type, if it has one.
    message: Option<usize>,
}

struct Schema {
    /// The index of each RPC's request type, by path.
    rpcs: BTreeMap<String, usize>,
    /// The fields of each message type, by tag.
    messages: Vec<BTreeMap<u32, Field>>,
}

static SCHEMA: LazyLock<Schema> = LazyLock::new(|| {
    let files = FileDescriptorSet::decode(evenkeel_proto::DESCRIPTORS).expect("the descriptors are valid").file;
    let types: Vec<_> = files.iter().flat_map(|file| file.message_type.iter().map(move |it| (file, it))).collect();
    let indexes: BTreeMap<String, usize> =
        types.iter().map(|(file, it)| format!(".{}.{}", file.package(), it.name())).zip(0..).collect();
    let fields = |of: &prost_types::DescriptorProto| {
        let field = |it: &prost_types::FieldDescriptorProto| {
            let name = format!("field {}.{}", of.name(), it.name());
            let message = indexes.get(it.type_name()).copied();
            (it.number().unsigned_abs(), Field { name, message })
        };
        of.field.iter().map(field).collect()
    };
    let mut rpcs = BTreeMap::new();
    for file in files.iter().filter(|file| evenkeel_proto::CLIENT_PACKAGES.contains(&file.package())) {
        for (service, method) in file.service.iter().flat_map(|it| it.method.iter().map(move |method| (it, method))) {
            rpcs.insert(
                format!("/{}.{}/{}", file.package(), service.name(), method.name()),
                indexes[method.input_type()],
            );
        }
    }
    Schema { rpcs, messages: types.iter().map(|(_, it)| fields(it)).collect() }
});

/// Returns the counter names of all RPCs and of all fields that their requests can contain.
pub fn all() -> Vec<String> {
    let (mut open, mut seen): (Vec<usize>, _) = (SCHEMA.rpcs.values().copied().collect(), BTreeSet::new());
    while let Some(message) = open.pop() {
        if seen.insert(message) {
            open.extend(SCHEMA.messages[message].values().filter_map(|field| field.message));
        }
    }
    let fields = seen.into_iter().flat_map(|message| SCHEMA.messages[message].values().map(|it| it.name.clone()));
    SCHEMA.rpcs.keys().map(|path| rpc_name(path)).chain(fields).collect()
}

fn rpc_name(path: &str) -> String {
    format!("rpc {}", path.rsplit('.').next().unwrap_or(path))
}

/// The RPCs and fields that one run has used.
#[derive(Default)]
pub struct ApiUse(Mutex<Used>);

#[derive(Default)]
struct Used {
    rpcs: BTreeSet<&'static str>,
    /// Pairs of a message type and a tag.
    fields: BTreeSet<(usize, u32)>,
}

impl ApiUse {
    /// Records an encoded request to the RPC with this path.
    pub fn record(&self, path: &'static str, request: &[u8]) {
        let mut used = self.0.lock().expect("one thread");
        used.rpcs.insert(path);
        used.walk(SCHEMA.rpcs[path], request).expect("the simulator's requests are well-formed");
    }

    /// Returns the counter names of what was used.
    pub fn names(&self) -> Vec<String> {
        let used = self.0.lock().expect("one thread");
        let fields = used.fields.iter().map(|(message, tag)| SCHEMA.messages[*message][tag].name.clone());
        used.rpcs.iter().map(|path| rpc_name(path)).chain(fields).collect()
    }
}

impl Used {
    fn walk(&mut self, message: usize, mut bytes: &[u8]) -> Result<(), prost::DecodeError> {
        while !bytes.is_empty() {
            let (tag, wire_type) = decode_key(&mut bytes)?;
            self.fields.insert((message, tag));
            if let Some(nested) = SCHEMA.messages[message][&tag].message {
                let len = decode_varint(&mut bytes)? as usize;
                self.walk(nested, &bytes[..len])?;
                bytes = &bytes[len..];
            } else {
                skip_field(wire_type, tag, &mut bytes, DecodeContext::default())?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use evenkeel_proto::etcdserverpb as pb;

    use super::*;

    #[test]
    fn nested_fields_count_and_default_values_do_not() {
        let put = pb::PutRequest { key: "k".into(), ignore_lease: true, ..Default::default() };
        let op = pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put)) };
        let used = ApiUse::default();
        used.record(
            "/etcdserverpb.KV/Txn",
            &pb::TxnRequest { failure: vec![op], ..Default::default() }.encode_to_vec(),
        );
        let expected = [
            "field PutRequest.ignore_lease",
            "field PutRequest.key",
            "field RequestOp.request_put",
            "field TxnRequest.failure",
            "rpc KV/Txn",
        ];
        assert_eq!(BTreeSet::from_iter(used.names()), expected.map(String::from).into());
        assert!(
            expected
                .iter()
                .chain(&["field Compare.range_end", "rpc Health/Watch"])
                .all(|it| all().contains(&it.to_string()))
        );
    }
}
