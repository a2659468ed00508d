//! A decoded header list, and its validation as a request, a response or trailers.
//!
//! The values of `:authority`, `:scheme` and `:path` are not interpreted. Of the connection-specific fields of
//! HTTP/1.1, only `connection` and a `te` other than `trailers` are rejected, because the grpc-go server accepts the
//! others.

use std::fmt;

use crate::limits::IDLE_BUFFER_BYTES;

/// The size that a field adds to a header list in addition to its name and value.
pub(crate) const FIELD_OVERHEAD_BYTES: usize = 32;

/// The role of a field in the validation of its list. Each variant is one bit.
#[derive(Clone, Copy)]
pub(crate) enum Kind {
    Method = 1,
    Scheme = 2,
    Path = 4,
    Authority = 8,
    Status = 16,
    Malformed = 32,
    Length = 64,
    Plain = 128,
}

const REGULAR: u8 = Kind::Length as u8 | Kind::Plain as u8;

impl Kind {
    pub fn of(name: &[u8], value: &[u8]) -> Self {
        // These loops have no early exit, so that the compiler can vectorize them.
        let is_foreign = |byte: &u8| !byte.is_ascii_graphic() | byte.is_ascii_uppercase() | (*byte == b':');
        let bad_name = name.strip_prefix(b":").unwrap_or(name).iter().fold(false, |bad, byte| bad | is_foreign(byte));
        let bad_value = value.iter().fold(false, |bad, byte| bad | (byte.is_ascii_control() & (*byte != b'\t')));
        if bad_name || bad_value { Self::Malformed } else { Self::of_validated(name, value) }
    }

    pub fn of_validated(name: &[u8], value: &[u8]) -> Self {
        match name {
            b":method" => Self::Method,
            b":scheme" => Self::Scheme,
            b":path" if !value.is_empty() => Self::Path,
            b":authority" => Self::Authority,
            b":status" => Self::Status,
            b"content-length" => Self::Length,
            b"te" if !value.eq_ignore_ascii_case(b"trailers") => Self::Malformed,
            b"connection" | [b':', ..] | [] => Self::Malformed,
            _ => Self::Plain,
        }
    }
}

/// The fields of one header list in order, including pseudo-header fields.
#[derive(Clone, Default)]
pub struct Headers {
    /// The names and values, concatenated alternately.
    pub(crate) text: Vec<u8>,
    /// The end offsets of each field's name and value in `text`.
    ends: Vec<(usize, usize)>,
    kinds: u8,
}

/// Builds a list that did not arrive on a connection. The fields are not validated.
impl<'a> FromIterator<(&'a [u8], &'a [u8])> for Headers {
    fn from_iter<I: IntoIterator<Item = (&'a [u8], &'a [u8])>>(fields: I) -> Headers {
        let mut headers = Headers::default();
        for (name, value) in fields {
            headers.text.extend_from_slice(name);
            headers.text.extend_from_slice(value);
            headers.end_field(value.len(), Kind::Plain);
        }
        headers
    }
}

impl Headers {
    /// Returns the value of the first field with this name. `name` must be lowercase.
    #[inline]
    pub fn get(&self, name: &str) -> Option<&[u8]> {
        self.iter().find(|field| field.0 == name.as_bytes()).map(|field| field.1)
    }

    /// Iterates over the names and values.
    #[inline]
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let mut start = 0;
        self.ends.iter().map(move |&(name, value)| {
            (&self.text[std::mem::replace(&mut start, value)..name], &self.text[name..value])
        })
    }

    /// Returns the size of the list as counted against [`crate::Limits::header_list_bytes`].
    pub fn size(&self) -> usize {
        self.text.len() + self.ends.len() * FIELD_OVERHEAD_BYTES
    }

    pub(crate) fn clear(&mut self) {
        self.text.clear();
        self.ends.clear();
        self.kinds = 0;
    }

    pub(crate) fn capacity(&self) -> usize {
        self.text.capacity() + self.ends.capacity() * size_of::<(usize, usize)>()
    }

    pub(crate) fn is_big(&self) -> bool {
        IDLE_BUFFER_BYTES < self.text.capacity().max(self.ends.capacity() * size_of::<(usize, usize)>())
    }

    /// Records a field whose name and value have just been appended to `text`.
    pub(crate) fn end_field(&mut self, value_len: usize, kind: Kind) {
        self.ends.push((self.text.len() - value_len, self.text.len()));
        let kind = kind as u8;
        let is_late_or_again = kind & REGULAR == 0 && self.kinds & (REGULAR | kind) != 0;
        self.kinds |= if is_late_or_again { Kind::Malformed as u8 } else { kind };
    }

    pub(crate) fn is_request(&self) -> bool {
        let pseudo = self.kinds & !REGULAR;
        pseudo & !(Kind::Authority as u8) == Kind::Method as u8 | Kind::Scheme as u8 | Kind::Path as u8
            || pseudo == Kind::Method as u8 | Kind::Authority as u8 && self.get(":method") == Some(b"CONNECT")
    }

    pub(crate) fn is_response(&self) -> bool {
        self.kinds & !REGULAR == Kind::Status as u8
    }

    pub(crate) fn is_trailers(&self) -> bool {
        self.kinds & !REGULAR == 0
    }

    /// Returns the value of `content-length`. A value that does not parse as a `u32` is ignored.
    pub(crate) fn content_length(&self) -> Option<u32> {
        if self.kinds & Kind::Length as u8 == 0 {
            return None;
        }
        str::from_utf8(self.get("content-length")?).ok()?.parse().ok()
    }
}

/// Prints only the names, because values may be secrets.
impl fmt::Debug for Headers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter().map(|(name, _)| String::from_utf8_lossy(name))).finish()
    }
}
