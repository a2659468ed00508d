//! Converts between protobuf and JSON with `prost-reflect`, in the dialect of etcd's gateway: fields have their names
//! from the `.proto` files, default values are omitted, and unknown fields are ignored.

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::{Buf, Bytes};
use prost::Message;
use prost::encoding::{DecodeContext, decode_key, decode_varint, skip_field};
use prost_reflect::{DeserializeOptions, DynamicMessage, Kind, MessageDescriptor, SerializeOptions};
use serde_json::Value;
use tonic::Status;

/// A larger message is converted one nested message at a time, because the reflected form of many small rows takes
/// over ten times the memory of their encoding.
const WHOLE_BYTES_MAX: usize = 64 << 10;
/// The parser's errors may quote the input, so they are truncated to this length.
const ERROR_CHARS_MAX: usize = 256;

const READING: DeserializeOptions = DeserializeOptions::new().deny_unknown_fields(false);
const WRITING: SerializeOptions = SerializeOptions::new().use_proto_field_name(true);

/// Converts one JSON object to an encoded message.
pub(super) fn parse(descriptor: &MessageDescriptor, text: &[u8]) -> Result<Bytes, Status> {
    let mut deserializer = serde_json::Deserializer::from_slice(text);
    match DynamicMessage::deserialize_with_options(descriptor.clone(), &mut deserializer, &READING) {
        Ok(message) => Ok(message.encode_to_vec().into()),
        Err(error) => Err(Status::invalid_argument(format!("proto: {:.ERROR_CHARS_MAX$}", error.to_string()))),
    }
}

/// Like [`parse`], but also accepts the forms of bytes that etcd 3.5 does: base64 with line breaks, and arrays of numbers.
pub(super) fn parse_as_3_5(descriptor: &MessageDescriptor, text: &[u8]) -> Result<Bytes, Status> {
    parse(descriptor, text).or_else(|error| {
        let mut message = serde_json::from_slice(text).map_err(|_| error)?;
        normalize_bytes(&Kind::Message(descriptor.clone()), &mut message);
        let text = message.to_string();
        drop(message);
        parse(descriptor, text.as_bytes())
    })
}

/// No request has a repeated field of bytes. The JSON parser has limited the depth.
fn normalize_bytes(kind: &Kind, value: &mut Value) {
    match (kind, &mut *value) {
        (Kind::Bytes, Value::String(text)) => text.retain(|it| !matches!(it, '\r' | '\n')),
        (Kind::Bytes, Value::Array(items)) => {
            if let Some(bytes) = items.iter().map(|it| it.as_u64()?.try_into().ok()).collect::<Option<Vec<u8>>>() {
                *value = BASE64_STANDARD.encode(bytes).into();
            }
        }
        (Kind::Message(_), Value::Array(items)) => items.iter_mut().for_each(|item| normalize_bytes(kind, item)),
        (Kind::Message(message), Value::Object(fields)) => {
            for (name, value) in fields {
                if let Some(field) = message.get_field_by_name(name).or_else(|| message.get_field_by_json_name(name)) {
                    normalize_bytes(&field.kind(), value);
                }
            }
        }
        _ => {}
    }
}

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
