//! Converts a protobuf message of any size to JSON while its bytes arrive, and holds no more than one field of it.
//!
//! The items of a repeated field must be adjacent, as in every message that a member encodes.

use bytes::{Buf, Bytes};
use evenkeel_types::thresholds;
use prost::encoding::{DecodeContext, decode_key, decode_varint, skip_field};
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use tonic::Status;

use super::json;

/// The conversion of one message.
pub(super) struct Converter {
    input: Bytes,
    /// The offset of `input` in the message.
    offset: usize,
    /// The incomplete messages, outermost first.
    objects: Vec<Object>,
    is_starved: bool,
}

struct Object {
    descriptor: MessageDescriptor,
    /// The offset at which the message ends.
    end: usize,
    is_open: bool,
    last_field: Option<FieldDescriptor>,
}

impl Object {
    fn new(descriptor: MessageDescriptor, end: usize) -> Object {
        Object { descriptor, end, is_open: false, last_field: None }
    }

    /// Writes what precedes the next value of `field`.
    fn begin_value(&mut self, field: FieldDescriptor, out: &mut Vec<u8>) {
        if field.is_list() && self.last_field.as_ref() == Some(&field) {
            return out.push(b',');
        }
        self.end_field(out);
        out.extend(self.last_field.is_some().then_some(b','));
        out.extend(format!("\"{}\":{}", field.name(), if field.is_list() { "[" } else { "" }).bytes());
        self.last_field = Some(field);
    }

    fn end_field(&self, out: &mut Vec<u8>) {
        out.extend(self.last_field.as_ref().is_some_and(FieldDescriptor::is_list).then_some(b']'));
    }
}

impl Converter {
    /// Begins a message of `len` bytes.
    pub fn new(descriptor: MessageDescriptor, len: usize) -> Converter {
        Converter { input: Bytes::new(), offset: 0, objects: vec![Object::new(descriptor, len)], is_starved: false }
    }

    /// Appends the next bytes of the message.
    pub fn push(&mut self, bytes: Bytes) {
        if self.input.is_empty() {
            self.input = bytes;
        } else if !bytes.is_empty() {
            self.input = [&self.input[..], &bytes].concat().into();
        }
        self.is_starved = false;
    }

    pub fn buffered(&self) -> usize {
        self.input.len()
    }

    /// Returns whether all bytes of the message are buffered.
    pub fn is_whole(&self) -> bool {
        self.objects.first().is_some_and(|object| object.end == self.input.len())
    }

    /// Returns whether more bytes are needed.
    pub fn is_starved(&self) -> bool {
        self.is_starved
    }

    /// Appends JSON to `out` until it has `most` bytes or the input is used up. Returns whether the message is complete.
    pub fn write(&mut self, out: &mut Vec<u8>, most: usize) -> Result<bool, Status> {
        while let Some(object) = self.objects.last_mut() {
            let left = object.end.saturating_sub(self.offset);
            let before = self.input.len();
            if !object.is_open && left <= before.min(thresholds::JSON_WHOLE_BYTES.get()) {
                json::write(&object.descriptor, self.input.split_to(left), out)?;
                self.objects.pop();
            } else if !std::mem::replace(&mut object.is_open, true) {
                out.push(b'{');
            } else if left == 0 {
                object.end_field(out);
                out.push(b'}');
                self.objects.pop();
            } else if most <= out.len() {
                return Ok(false);
            } else if !self.write_field(out)? {
                // The copy frees the buffer that has been converted.
                (self.input, self.is_starved) = (Bytes::copy_from_slice(&self.input), true);
                return Ok(false);
            }
            self.offset += before - self.input.len();
        }
        Ok(true)
    }

    /// Converts a scalar field or enters a nested message. Returns false if that needs more input.
    fn write_field(&mut self, out: &mut Vec<u8>) -> Result<bool, Status> {
        let object = self.objects.last_mut().expect("a message is incomplete");
        let mut rest = &self.input[..];
        let Ok((number, wire_type)) = decode_key(&mut rest) else { return Ok(false) };
        let field = object.descriptor.get_field(number);
        if let Some(field) = &field
            && let Kind::Message(nested) = field.kind()
        {
            let Ok(len) = decode_varint(&mut rest) else { return Ok(false) };
            let key_bytes = self.input.len() - rest.len();
            object.begin_value(field.clone(), out);
            self.objects.push(Object::new(nested, self.offset + key_bytes + len as usize));
            self.input.advance(key_bytes);
            return Ok(true);
        }
        if skip_field(wire_type, number, &mut rest, DecodeContext::default()).is_err() {
            return Ok(false);
        }
        let encoded = self.input.split_to(self.input.len() - rest.len());
        let mut text = Vec::new();
        let Some(field) = field else { return Ok(true) };
        // A message with only this field gives `{"name":value}` or `{"name":[values]}`, or `{}` for a default value.
        json::write(&object.descriptor, encoded, &mut text)?;
        if let Some(colon) = text.iter().position(|byte| *byte == b':') {
            let margin = 1 + usize::from(field.is_list());
            object.begin_value(field, out);
            out.extend_from_slice(&text[colon + margin..text.len() - margin]);
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use evenkeel_proto::{etcdserverpb as pb, mvccpb};
    use prost::Message;

    use super::*;

    #[test]
    fn a_message_gives_the_same_json_in_parts_as_at_once() {
        let row =
            |n: usize| mvccpb::KeyValue { key: n.to_string().into(), value: vec![7; n].into(), ..Default::default() };
        let header = Some(pb::ResponseHeader::default());
        let range = |rows: Vec<_>| pb::RangeResponse { header, count: rows.len() as i64, kvs: rows, more: false };
        let ranges = [
            range((0..400).map(row).collect()),
            range(Vec::new()),
            range(vec![row(thresholds::JSON_WHOLE_BYTES.get())]),
        ];
        let responses =
            ranges.map(|it| pb::ResponseOp { response: Some(pb::response_op::Response::ResponseRange(it)) });
        let txn = pb::TxnResponse { header, succeeded: true, responses: responses.into() };
        let users = pb::AuthUserListResponse { header, users: ["a:", "", "[b]"].map(String::from).into() };
        for (route, message) in [("kv/txn", txn.encode_to_vec()), ("auth/user/list", users.encode_to_vec())] {
            let output = super::super::schema::find(route).unwrap().method.output();
            let mut at_once = Vec::new();
            json::write(&output, message.clone().into(), &mut at_once).unwrap();
            for part_bytes in [7, 1_000, usize::MAX] {
                let mut converter = Converter::new(output.clone(), message.len());
                let mut text = Vec::new();
                let mut parts = message.chunks(part_bytes);
                let mut most = 0;
                while !converter.write(&mut text, most).unwrap() {
                    most = text.len() + 100;
                    if converter.is_starved() {
                        converter.push(Bytes::copy_from_slice(parts.next().unwrap()));
                    }
                }
                assert!(text == at_once, "{route} in parts of {part_bytes}");
            }
        }
    }
}
