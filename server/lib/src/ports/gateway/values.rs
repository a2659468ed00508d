//! Splits a request body into its JSON objects as the bytes arrive, and bounds the size and the depth of each before it
//! is parsed.

use bytes::{Buf, Bytes, BytesMut};
use tonic::Status;

use super::{json, schema};

/// The maximum nesting of objects and arrays. The deepest valid transaction has fewer than 30 levels.
const DEPTH_MAX: usize = 100;

/// One JSON object.
pub(super) struct Value {
    pub text: Bytes,
    /// An upper bound on the number of objects, arrays and members in it.
    pub items: usize,
}

/// The part of a body that has arrived and has not been returned yet.
#[derive(Default)]
pub(super) struct Values {
    bytes_max: usize,
    buffer: BytesMut,
    /// The bytes that have been written to the allocation of `buffer`, including those that were consumed.
    allocated: usize,
    /// How much of `buffer` belongs to the current object.
    scanned: usize,
    depth: usize,
    items: usize,
    in_string: bool,
}

pub(super) fn too_large(bytes: usize, bytes_max: usize) -> Status {
    Status::resource_exhausted(format!("grpc: received message larger than max ({bytes} vs. {bytes_max})"))
}

impl Values {
    pub fn new(bytes_max: usize) -> Values {
        Values { bytes_max, ..Values::default() }
    }

    pub fn push(&mut self, chunk: &[u8]) {
        self.buffer.extend_from_slice(chunk);
        self.allocated += chunk.len();
    }

    /// The bytes of an incomplete object, once [`Values::next`] has returned `None`.
    pub fn buffered(&self) -> usize {
        self.buffer.len()
    }

    /// Returns the next object, or `None` if more bytes are needed.
    pub fn next(&mut self) -> Result<Option<Value>, Status> {
        let value = self.split();
        // A small rest must not keep a large allocation alive, because a stream may stay idle for a long time.
        if 2 * self.buffer.len() < self.allocated {
            (self.allocated, self.buffer) = (self.buffer.len(), self.buffer[..].into());
        }
        value
    }

    fn split(&mut self) -> Result<Option<Value>, Status> {
        if self.scanned == 0 {
            self.buffer.advance(self.buffer.len() - self.buffer.trim_ascii_start().len());
            match self.buffer.first() {
                Some(b'{') => {}
                Some(_) => return Err(Status::invalid_argument("proto: syntax error: expected a JSON object")),
                None => return Ok(None),
            }
        }
        let is_complete = self.scan()?;
        if self.bytes_max < self.scanned {
            return Err(too_large(self.scanned, self.bytes_max));
        }
        Ok(is_complete.then(|| Value {
            text: self.buffer.split_to(std::mem::take(&mut self.scanned)).freeze(),
            items: std::mem::take(&mut self.items),
        }))
    }

    /// Advances to the end of the current object, and returns whether it has arrived.
    fn scan(&mut self) -> Result<bool, Status> {
        while let Some(&byte) = self.buffer.get(self.scanned) {
            self.scanned += 1;
            match byte {
                b'"' => self.in_string = !self.in_string,
                // Skip the escaped byte, even if it has not arrived yet.
                b'\\' if self.in_string => self.scanned += 1,
                // Strings make up most of a request, so their plain bytes are skipped in one step.
                _ if self.in_string => {
                    let rest = &self.buffer[self.scanned..];
                    self.scanned += memchr::memchr2(b'"', b'\\', rest).unwrap_or(rest.len());
                }
                b',' => self.items += 1,
                b'{' | b'[' if self.depth == DEPTH_MAX => {
                    return Err(Status::invalid_argument(format!("proto: nested more than {DEPTH_MAX} levels deep")));
                }
                b'{' | b'[' => (self.depth, self.items) = (self.depth + 1, self.items + 1),
                b'}' | b']' => {
                    self.depth -= 1;
                    if self.depth == 0 {
                        return Ok(true);
                    }
                }
                _ => {}
            }
        }
        Ok(false)
    }
}

/// The entry point for fuzzing. Converts a body, which arrives in `chunks`, to the requests of the route with this index.
/// Returns each request as protobuf and converted back to JSON, up to the first error.
pub fn fuzz_requests(route: usize, chunks: &[&[u8]], bytes_max: usize) -> Vec<(Bytes, Vec<u8>)> {
    let input =
        schema::rpcs().values().nth(route % schema::rpcs().len()).expect("the index is in range").method.input();
    let mut values = Values::new(bytes_max);
    let mut requests = Vec::new();
    for chunk in chunks {
        values.push(chunk);
        while let Some(value) = values.next().transpose() {
            let Ok(request) = value.and_then(|value| json::parse(&input, &value.text)) else { return requests };
            let mut text = Vec::new();
            json::write(&input, request.clone(), &mut text).expect("a parsed request can be written");
            requests.push((request, text));
        }
    }
    requests
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Feeds `body` one byte at a time. Returns the objects, and the code of the error that ended them.
    fn split(body: &str, bytes_max: usize) -> (Vec<String>, Option<tonic::Code>) {
        let mut values = Values::new(bytes_max);
        let mut found = Vec::new();
        for byte in body.bytes() {
            values.push(&[byte]);
            match values.next() {
                Ok(value) => found.extend(value.map(|value| String::from_utf8(value.text.into()).unwrap())),
                Err(status) => return (found, Some(status.code())),
            }
        }
        (found, None)
    }

    #[test]
    fn objects_end_at_their_own_brace() {
        let objects = [r#"{"a":"}\"}","b":[{}]}"#, r#"{"a":"\\"}"#, "{}"];
        for separator in ["", " \r\n"] {
            assert_eq!(split(&objects.join(separator), 100), (objects.map(String::from).into(), None));
        }
    }

    #[test]
    fn the_start_of_the_next_object_does_not_keep_a_large_buffer_alive() {
        let mut values = Values::new(1_000);
        values.push(br#"{"a":"a long text"}{"#);
        assert!(values.next().unwrap().unwrap().text.is_unique());
        assert_eq!(values.buffered(), 1);
    }

    #[test]
    fn size_and_depth_are_bounded_before_the_object_is_complete() {
        assert_eq!(
            split(r#"{"a":"12"}{"a":"12345"#, 10),
            (vec![r#"{"a":"12"}"#.into()], Some(tonic::Code::ResourceExhausted))
        );
        assert_eq!(split(&format!("{{{}", "[".repeat(DEPTH_MAX - 1)), 1_000).1, None);
        assert_eq!(split(&format!("{{{}", "[".repeat(DEPTH_MAX)), 1_000).1, Some(tonic::Code::InvalidArgument));
        for other in ["null", "[]", "}"] {
            assert_eq!(split(other, 100).1, Some(tonic::Code::InvalidArgument), "{other}");
        }
    }
}
