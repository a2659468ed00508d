//! Reads a JSON request as Go's `protojson` does.
//!
//! `serde_json` checks and unescapes the scalars, but this module walks the objects and arrays. A serde visitor would get
//! a number with a fraction or an exponent only as an `f64`, which cannot hold a lease ID. The caller limits the depth.

use std::borrow::Cow;

use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use base64::{Engine, alphabet};
use bytes::Bytes;
use prost::Message;
use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, Value};
use serde::de::IgnoredAny;
use tonic::Status;

const BASE64: GeneralPurposeConfig = GeneralPurposeConfig::new()
    .with_decode_allow_trailing_bits(true)
    .with_decode_padding_mode(DecodePaddingMode::Indifferent);
static ALPHABETS: [GeneralPurpose; 2] =
    [GeneralPurpose::new(&alphabet::STANDARD, BASE64), GeneralPurpose::new(&alphabet::URL_SAFE, BASE64)];

/// Converts one JSON object to an encoded message.
pub fn parse(descriptor: &MessageDescriptor, text: &[u8]) -> Result<Bytes, Status> {
    Reader { rest: text, is_3_5: false }.request(descriptor)
}

/// Like [`parse`], but also accepts what only etcd 3.5 does: bytes as an array of numbers, and spaces in a quoted number.
pub fn parse_as_3_5(descriptor: &MessageDescriptor, text: &[u8]) -> Result<Bytes, Status> {
    Reader { rest: text, is_3_5: true }.request(descriptor)
}

struct Reader<'a> {
    rest: &'a [u8],
    is_3_5: bool,
}

impl<'a> Reader<'a> {
    fn request(mut self, descriptor: &MessageDescriptor) -> Result<Bytes, Status> {
        let len = self.rest.len();
        match self.message(descriptor) {
            Ok(message) => Ok(message.encode_to_vec().into()),
            Err(why) => Err(Status::invalid_argument(format!("proto: {why} (near byte {})", len - self.rest.len()))),
        }
    }

    fn skip_whitespace(&mut self) {
        while let [b' ' | b'\t' | b'\r' | b'\n', rest @ ..] = self.rest {
            self.rest = rest;
        }
    }

    /// Consumes `token` if it is next.
    fn accept(&mut self, token: &str) -> bool {
        self.skip_whitespace();
        let rest = self.rest.strip_prefix(token.as_bytes());
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn require(&mut self, token: &str) -> Result<(), String> {
        if self.accept(token) { Ok(()) } else { Err(format!("syntax error: expected '{token}'")) }
    }

    /// Consumes one value of any type, and returns it as it was written.
    fn raw(&mut self) -> Result<&'a [u8], String> {
        self.skip_whitespace();
        let mut values = serde_json::Deserializer::from_slice(self.rest).into_iter::<IgnoredAny>();
        values.next().and_then(Result::ok).ok_or("syntax error: invalid JSON value")?;
        let (raw, rest) = self.rest.split_at(values.byte_offset());
        self.rest = rest;
        Ok(raw)
    }

    /// Consumes an object or an array, whose items `read` consumes.
    fn items(
        &mut self,
        open: &str,
        close: &str,
        mut read: impl FnMut(&mut Self) -> Result<(), String>,
    ) -> Result<(), String> {
        self.require(open)?;
        if self.accept(close) {
            return Ok(());
        }
        read(self)?;
        while self.accept(",") {
            read(self)?;
        }
        self.require(close)
    }

    fn message(&mut self, descriptor: &MessageDescriptor) -> Result<DynamicMessage, String> {
        let mut message = DynamicMessage::new(descriptor.clone());
        self.items("{", "}", |reader| {
            let name = string(reader.raw()?).ok_or("syntax error: expected the name of a field")?;
            reader.require(":")?;
            match descriptor.get_field_by_json_name(&name).or_else(|| descriptor.get_field_by_name(&name)) {
                Some(field) => reader.field(&field, &mut message),
                None => reader.raw().map(drop),
            }
        })?;
        Ok(message)
    }

    fn field(&mut self, field: &FieldDescriptor, message: &mut DynamicMessage) -> Result<(), String> {
        if self.accept("null") {
            return Ok(());
        }
        if let Some(oneof) = field.containing_oneof().filter(|oneof| oneof.fields().any(|it| message.has_field(&it))) {
            return Err(format!("error parsing {}, oneof {} is already set", field.name(), oneof.full_name()));
        }
        if field.is_list() {
            let mut list = Vec::new();
            self.items("[", "]", |reader| reader.value(field).map(|value| list.extend(value)))?;
            message.set_field(field, Value::List(list));
        } else if let Some(value) = self.value(field)? {
            message.set_field(field, value);
        }
        Ok(())
    }

    /// Returns `None` for an unknown name of an enum value, which is ignored like an unknown field.
    fn value(&mut self, field: &FieldDescriptor) -> Result<Option<Value>, String> {
        let kind = field.kind();
        if let Kind::Message(descriptor) = &kind {
            return Ok(Some(Value::Message(self.message(descriptor)?)));
        }
        let raw = self.raw()?;
        let (value, expected) = match kind {
            Kind::Bool => (serde_json::from_slice(raw).ok().map(Value::Bool), "true or false"),
            Kind::String => (string(raw).map(|text| Value::String(text.into())), "a string in UTF-8"),
            Kind::Bytes => (self.bytes(raw).map(|bytes| Value::Bytes(bytes.into())), "a string in base64"),
            Kind::Int64 => (self.number(raw).map(Value::I64), "a signed 64-bit integer"),
            Kind::Uint64 => (self.number(raw).map(Value::U64), "an unsigned 64-bit integer"),
            Kind::Enum(values) => match string(raw) {
                Some(name) => return Ok(values.get_value_by_name(&name).map(|it| Value::EnumNumber(it.number()))),
                None => (self.number(raw).map(Value::EnumNumber), "the name or the number of an enum value"),
            },
            // No request has a field of another type.
            _ => (None, "null"),
        };
        value.map(Some).ok_or_else(|| format!("invalid value for field {}: expected {expected}", field.name()))
    }

    fn number<T: TryFrom<i128>>(&self, raw: &[u8]) -> Option<T> {
        let text = string(raw).or_else(|| str::from_utf8(raw).ok().map(Cow::from))?;
        integer(if self.is_3_5 { text.trim_ascii() } else { &text })?.try_into().ok()
    }

    fn bytes(&self, raw: &[u8]) -> Option<Vec<u8>> {
        if self.is_3_5 && raw.starts_with(b"[") {
            return serde_json::from_slice(raw).ok();
        }
        let mut text = string(raw)?;
        // Only a string with escapes can have line breaks.
        if let Cow::Owned(text) = &mut text {
            text.retain(|it| !matches!(it, '\r' | '\n'));
        }
        ALPHABETS.iter().find_map(|alphabet| alphabet.decode(text.as_bytes()).ok())
    }
}

/// Returns the content of a valid JSON value, if it is a string.
fn string(raw: &[u8]) -> Option<Cow<'_, str>> {
    let [b'"', content @ .., b'"'] = raw else { return None };
    match memchr::memchr(b'\\', content) {
        None => str::from_utf8(content).ok().map(Cow::Borrowed),
        Some(_) => serde_json::from_slice(raw).ok().map(Cow::Owned),
    }
}

/// Returns the exact value of a decimal number such as `-1.50e+3`, if it is an integer.
fn integer(text: &str) -> Option<i128> {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, "0"));
    let parts = [whole, fraction, exponent.strip_prefix(['+', '-']).unwrap_or(exponent)];
    if parts.iter().any(|part| part.is_empty() || !part.bytes().all(|it| it.is_ascii_digit())) {
        return None;
    }
    let digits = [whole, fraction].concat();
    let significant = digits.trim_end_matches('0');
    if significant.is_empty() {
        return Some(0);
    }
    let zeros = exponent.parse::<i64>().ok()?.checked_add(whole.len() as i64 - significant.len() as i64)?;
    let size = significant.parse::<i128>().ok()?.checked_mul(10i128.checked_pow(zeros.try_into().ok()?)?)?;
    Some(if text.starts_with('-') { -size } else { size })
}
