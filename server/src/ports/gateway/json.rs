//! Converts between protobuf and JSON with `prost-reflect`, in the dialect of etcd's gateway: fields have their names
//! from the `.proto` files, default values are omitted, and unknown fields are ignored.

mod read;

use bytes::{Buf, Bytes};
use prost::encoding::{DecodeContext, decode_key, decode_varint, skip_field};
use prost_reflect::{DynamicMessage, MessageDescriptor, SerializeOptions};
use tonic::Status;

pub(super) use read::{parse, parse_as_3_5};

/// A larger message is converted one nested message at a time, because the reflected form of many small rows takes
/// over ten times the memory of their encoding.
const WHOLE_BYTES_MAX: usize = 64 << 10;

const WRITING: SerializeOptions = SerializeOptions::new().use_proto_field_name(true);

/// Appends an encoded message to `out` as JSON.
pub(super) fn write(descriptor: &MessageDescriptor, message: Bytes, out: &mut Vec<u8>) -> Result<(), Status> {
    if message.len() <= WHOLE_BYTES_MAX {
        return write_whole(descriptor, message, out);
    }
    let mut scalars = Vec::new();
    for field in fields(message.clone()) {
        let (number, field) = field?;
        if descriptor.get_field(number).is_none_or(|known| known.kind().as_message().is_none()) {
            scalars.extend_from_slice(&field);
        }
    }
    write_whole(descriptor, scalars.into(), out)?;
    out.pop();
    for field in descriptor.fields() {
        let Some(nested) = field.kind().as_message().cloned() else { continue };
        let mut is_present = false;
        for (_, mut item) in fields(message.clone()).flatten().filter(|(number, _)| *number == field.number()) {
            out.extend((out.last() != Some(&b'{')).then_some(b','));
            if !std::mem::replace(&mut is_present, true) {
                out.extend(format!("\"{}\":{}", field.name(), if field.is_list() { "[" } else { "" }).bytes());
            }
            decode_key(&mut item).and_then(|_| decode_varint(&mut item)).map_err(internal)?;
            write(&nested, item, out)?;
        }
        out.extend((is_present && field.is_list()).then_some(b']'));
    }
    out.push(b'}');
    Ok(())
}

fn write_whole(descriptor: &MessageDescriptor, message: Bytes, out: &mut Vec<u8>) -> Result<(), Status> {
    let message = DynamicMessage::decode(descriptor.clone(), message).map_err(internal)?;
    message.serialize_with_options(&mut serde_json::Serializer::new(out), &WRITING).map_err(internal)
}

/// Iterates over the fields of an encoded message: the number of each, and its encoding including the key.
fn fields(mut message: Bytes) -> impl Iterator<Item = Result<(u32, Bytes), Status>> {
    std::iter::from_fn(move || {
        let mut rest = message.has_remaining().then_some(&message[..])?;
        let number = decode_key(&mut rest)
            .and_then(|(number, kind)| skip_field(kind, number, &mut rest, DecodeContext::default()).map(|()| number));
        let field = message.split_to(message.len() - if number.is_ok() { rest.len() } else { 0 });
        Some(number.map(|number| (number, field)).map_err(internal))
    })
}

fn internal(error: impl std::fmt::Display) -> Status {
    Status::internal(format!("evenkeel: cannot convert a response to JSON: {error}"))
}

#[cfg(test)]
mod tests {
    use evenkeel_proto::{etcdserverpb as pb, mvccpb};
    use prost::Message;

    use super::*;

    #[test]
    fn a_large_message_gives_the_same_json_in_parts_as_at_once() {
        let row =
            |n: usize| mvccpb::KeyValue { key: n.to_string().into(), value: vec![7; n].into(), ..Default::default() };
        let header = Some(pb::ResponseHeader::default());
        let range = |rows: Vec<_>| pb::RangeResponse { header, count: rows.len() as i64, kvs: rows, more: false };
        let ranges = [range((0..600).map(row).collect()), range(Vec::new()), range(vec![row(2 * WHOLE_BYTES_MAX)])];
        let responses =
            ranges.map(|it| pb::ResponseOp { response: Some(pb::response_op::Response::ResponseRange(it)) });
        let txn =
            Bytes::from(pb::TxnResponse { header, succeeded: false, responses: responses.into() }.encode_to_vec());
        let output = super::super::schema::find("kv/txn").unwrap().method.output();
        let [in_parts, at_once] = [write, write_whole].map(|convert| {
            let mut text = Vec::new();
            convert(&output, txn.clone(), &mut text).unwrap();
            serde_json::from_slice::<serde_json::Value>(&text).unwrap()
        });
        assert!(in_parts == at_once);
    }
}
