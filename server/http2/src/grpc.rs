//! The gRPC layer on top of HTTP/2: length-prefixed messages, gzip compression, and the encoding of `grpc-timeout` and
//! `grpc-message`.
//!
//! Memory is allocated for the bytes that have arrived, never for the length that a prefix declares.

use std::fmt::{self, Write as _};
use std::io::{Read, Write as _};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use flate2::Compression;
use flate2::bufread::MultiGzDecoder;
use flate2::write::GzEncoder;

const PREFIX_BYTES: usize = 5;
const RESOURCE_EXHAUSTED: i32 = 8;
const INTERNAL: i32 = 13;

const TIMEOUT_DIGITS_MAX: usize = 8;
/// The timeout units and their lengths in nanoseconds.
const TIMEOUT_UNITS: [(u8, u64); 6] = [
    (b'n', 1),
    (b'u', 1_000),
    (b'm', 1_000_000),
    (b'S', 1_000_000_000),
    (b'M', 60_000_000_000),
    (b'H', 3_600_000_000_000),
];
/// About 292 years, as in Go. Adding it to a time does not overflow.
const TIMEOUT_MAX: Duration = Duration::from_nanos(i64::MAX as u64);

/// The reason why a message was rejected. End the RPC with this status, which matches that of grpc-go.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MessageError {
    /// The value for `grpc-status`.
    pub code: i32,
    /// The value for `grpc-message`, before percent-encoding.
    pub message: String,
}

#[doc(hidden)]
pub use self::MessageError as Refusal;

impl fmt::Display for MessageError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for MessageError {}

fn refuse<T>(code: i32, why: impl fmt::Display) -> Result<T, MessageError> {
    Err(MessageError { code, message: format!("grpc: {why}") })
}

#[derive(Debug)]
enum Held {
    /// A single chunk that has not been copied. It may be empty.
    Shared(Bytes),
    Copied(BytesMut),
}

/// Splits the data of one stream into gRPC messages.
#[derive(Debug)]
pub struct Deframer {
    held: Held,
    limit_bytes: u32,
    gzip: bool,
}

impl Deframer {
    /// Creates a deframer. `limit_bytes` applies to each message, both before and after decompression. `gzip` says
    /// whether `grpc-encoding` is gzip.
    pub fn new(limit_bytes: usize, gzip: bool) -> Self {
        Self { held: Held::Shared(Bytes::new()), limit_bytes: limit_bytes.try_into().unwrap_or(u32::MAX), gzip }
    }

    /// Appends the next chunk of data.
    pub fn push(&mut self, data: Bytes) {
        self.let_go_of_input();
        match &mut self.held {
            Held::Copied(copied) => copied.extend_from_slice(&data),
            Held::Shared(nothing) => *nothing = data,
        }
    }

    /// Returns the next complete message, decompressed. An uncompressed message that arrived in one chunk is not
    /// copied. After this returns `None`, the deframer holds no reference to a read buffer.
    pub fn next_message(&mut self) -> Result<Option<Bytes>, MessageError> {
        let limit = self.limit_bytes as usize;
        match self.prefix() {
            Some((_, len)) if limit < len => {
                refuse(RESOURCE_EXHAUSTED, format_args!("received message larger than max ({len} vs. {limit})"))
            }
            Some((format, len)) if self.missing() == 0 => match format {
                0 => Ok(Some(self.take(len))),
                1 if self.gzip => gunzip(&self.take(len), limit).map(Some),
                1 => refuse(INTERNAL, "compressed flag set with identity or empty encoding"),
                _ => refuse(INTERNAL, format_args!("received unexpected payload format {format}")),
            },
            _ => {
                self.let_go_of_input();
                Ok(None)
            }
        }
    }

    /// Returns the number of bytes that were pushed and not yet consumed, including prefixes.
    pub fn buffered(&self) -> usize {
        self.bytes().len()
    }

    /// Returns the number of bytes that the next message still lacks, or 0 if its prefix is incomplete.
    pub fn missing(&self) -> usize {
        self.prefix().map_or(0, |(_, len)| len.saturating_sub(self.buffered() - PREFIX_BYTES))
    }

    fn bytes(&self) -> &[u8] {
        match &self.held {
            Held::Shared(bytes) => bytes,
            Held::Copied(bytes) => bytes,
        }
    }

    fn prefix(&self) -> Option<(u8, usize)> {
        let [format, len @ ..] = *self.bytes().first_chunk::<PREFIX_BYTES>()?;
        Some((format, u32::from_be_bytes(len) as usize))
    }

    fn take(&mut self, len: usize) -> Bytes {
        let end = PREFIX_BYTES + len;
        let mut message = match &mut self.held {
            Held::Shared(bytes) if bytes.len() == end => std::mem::take(bytes),
            Held::Shared(bytes) => bytes.split_to(end),
            Held::Copied(bytes) if end < bytes.len() - end => bytes.split_to(end).freeze(),
            // Treat a small remainder as input, which is copied later, so that it does not keep a large buffer alive.
            Held::Copied(bytes) => {
                self.held = Held::Shared(std::mem::take(bytes).freeze());
                return self.take(len);
            }
        };
        message.advance(PREFIX_BYTES);
        message
    }

    fn let_go_of_input(&mut self) {
        if let Held::Shared(bytes) = &self.held {
            self.held = if bytes.is_empty() { Held::Shared(Bytes::new()) } else { Held::Copied(bytes[..].into()) };
        }
    }
}

fn gunzip(packed: &[u8], limit: usize) -> Result<Bytes, MessageError> {
    let decoder = MultiGzDecoder::new(packed);
    let mut message = Vec::new();
    if decoder.header().is_none() {
        return refuse(INTERNAL, "failed to decompress the message: gzip: invalid header");
    }
    match decoder.take(limit as u64 + 1).read_to_end(&mut message) {
        Ok(len) if len <= limit => Ok(message.into()),
        Ok(_) => {
            refuse(RESOURCE_EXHAUSTED, format_args!("received message after decompression larger than max {limit}"))
        }
        Err(error) => refuse(INTERNAL, format_args!("failed to read decompressed data: {error}")),
    }
}

/// Returns the prefix for a message of `len` bytes. `len` must be less than 4 GiB.
pub fn prefix(len: usize, compressed: bool) -> [u8; 5] {
    let len = u32::try_from(len).expect("a message is under 4 GiB").to_be_bytes();
    [compressed.into(), len[0], len[1], len[2], len[3]]
}

/// Compresses a message, favoring speed over size. Does not add a prefix.
pub fn gzip(message: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(message).and_then(|()| encoder.finish()).expect("writing to a Vec cannot fail")
}

/// Parses a `grpc-timeout` value: up to eight digits and a unit.
pub fn parse_timeout(text: &[u8]) -> Option<Duration> {
    let (unit, digits) = text.split_last().filter(|(_, digits)| (1..=TIMEOUT_DIGITS_MAX).contains(&digits.len()))?;
    let (_, nanos) = TIMEOUT_UNITS.iter().find(|(letter, _)| letter == unit)?;
    let count = digits.iter().try_fold(0, |count, digit| Some(count * 10 + char::from(*digit).to_digit(10)?))?;
    Some(Duration::from_nanos(nanos.saturating_mul(count.into())).min(TIMEOUT_MAX))
}

/// Formats a `grpc-timeout` value in the finest unit that fits, rounding up.
pub fn format_timeout(timeout: Duration) -> String {
    let nanos = timeout.min(TIMEOUT_MAX).as_nanos() as u64;
    let mut spellings = TIMEOUT_UNITS.iter().map(|(letter, unit)| (nanos.div_ceil(*unit), char::from(*letter)));
    let (count, unit) = spellings
        .find(|(count, _)| *count < 10u64.pow(TIMEOUT_DIGITS_MAX as u32))
        .expect("the maximum timeout fits in hours");
    format!("{count}{unit}")
}

/// Percent-encodes a `grpc-message` value. Leading and trailing spaces are also escaped, because strict peers reject a
/// field that has them.
pub fn encode_text(text: &str) -> String {
    let mut encoded = String::with_capacity(text.len());
    for (at, byte) in text.bytes().enumerate() {
        if byte.is_ascii_graphic() && byte != b'%' || byte == b' ' && 0 < at && at + 1 < text.len() {
            encoded.push(byte.into());
        } else {
            write!(encoded, "%{byte:02X}").expect("writing to a String cannot fail");
        }
    }
    encoded
}

/// Decodes a `grpc-message` value. Invalid escape sequences are left unchanged.
pub fn decode_text(mut text: &[u8]) -> String {
    let mut decoded = Vec::with_capacity(text.len());
    while let Some(&byte) = text.split_off_first() {
        let digit = |at: usize| char::from(*text.get(at)?).to_digit(16);
        if byte == b'%'
            && let (Some(high), Some(low)) = (digit(0), digit(1))
        {
            decoded.push((high * 16 + low) as u8);
            text = &text[2..];
        } else {
            decoded.push(byte);
        }
    }
    String::from_utf8_lossy(&decoded).into_owned()
}
