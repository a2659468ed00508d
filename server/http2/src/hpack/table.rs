//! The HPACK index space: the static table starting at index 1, followed by the dynamic table, newest entry first.

use std::collections::VecDeque;

use crate::headers::{FIELD_OVERHEAD_BYTES, Kind};

/// The initial size of the dynamic table. We neither advertise nor use a larger one.
pub(super) const TABLE_BYTES_MAX: usize = 4096;
/// The number of pseudo-header fields at the start of the static table.
const FIXED_PSEUDO: usize = 14;

/// The static table (RFC 7541, appendix A).
const FIXED: &[(&[u8], &[u8]); 61] = &[
    (b":authority", b""),
    (b":method", b"GET"),
    (b":method", b"POST"),
    (b":path", b"/"),
    (b":path", b"/index.html"),
    (b":scheme", b"http"),
    (b":scheme", b"https"),
    (b":status", b"200"),
    (b":status", b"204"),
    (b":status", b"206"),
    (b":status", b"304"),
    (b":status", b"400"),
    (b":status", b"404"),
    (b":status", b"500"),
    (b"accept-charset", b""),
    (b"accept-encoding", b"gzip, deflate"),
    (b"accept-language", b""),
    (b"accept-ranges", b""),
    (b"accept", b""),
    (b"access-control-allow-origin", b""),
    (b"age", b""),
    (b"allow", b""),
    (b"authorization", b""),
    (b"cache-control", b""),
    (b"content-disposition", b""),
    (b"content-encoding", b""),
    (b"content-language", b""),
    (b"content-length", b""),
    (b"content-location", b""),
    (b"content-range", b""),
    (b"content-type", b""),
    (b"cookie", b""),
    (b"date", b""),
    (b"etag", b""),
    (b"expect", b""),
    (b"expires", b""),
    (b"from", b""),
    (b"host", b""),
    (b"if-match", b""),
    (b"if-modified-since", b""),
    (b"if-none-match", b""),
    (b"if-range", b""),
    (b"if-unmodified-since", b""),
    (b"last-modified", b""),
    (b"link", b""),
    (b"location", b""),
    (b"max-forwards", b""),
    (b"proxy-authenticate", b""),
    (b"proxy-authorization", b""),
    (b"range", b""),
    (b"referer", b""),
    (b"refresh", b""),
    (b"retry-after", b""),
    (b"server", b""),
    (b"set-cookie", b""),
    (b"strict-transport-security", b""),
    (b"transfer-encoding", b""),
    (b"user-agent", b""),
    (b"vary", b""),
    (b"via", b""),
    (b"www-authenticate", b""),
];

/// The offsets of a field in the table's `text`.
struct Entry {
    name: u16,
    value: u16,
    end: u16,
    kind: Kind,
}

pub(super) struct Table {
    /// The names and values, oldest first. Evicted entries remain until the buffer reaches twice the maximum table
    /// size.
    text: Vec<u8>,
    entries: VecDeque<Entry>,
    size: usize,
    capacity: usize,
}

impl Default for Table {
    fn default() -> Self {
        Self { text: Vec::new(), entries: VecDeque::new(), size: 0, capacity: TABLE_BYTES_MAX }
    }
}

impl Table {
    fn field(&self, entry: &Entry) -> (&[u8], &[u8]) {
        let name = entry.name as usize;
        let value = entry.value as usize;
        let end = entry.end as usize;
        (&self.text[name..value], &self.text[value..end])
    }

    pub fn get(&self, index: usize) -> Option<(&[u8], &[u8], Kind)> {
        if let Some(&(name, value)) = FIXED.get(index.checked_sub(1)?) {
            return Some((name, value, Kind::of_validated(name, value)));
        }
        let entry = &self.entries[self.entries.len().checked_sub(index - FIXED.len())?];
        let (name, value) = self.field(entry);
        Some((name, value, entry.kind))
    }

    pub fn find(&self, name: &[u8], value: &[u8]) -> Option<usize> {
        if name.starts_with(b":")
            && let Some(at) = FIXED[..FIXED_PSEUDO].iter().position(|field| field.1 == value && field.0 == name)
        {
            return Some(at + 1);
        }
        let len = name.len() + value.len();
        let is_it = |entry: &Entry| usize::from(entry.end - entry.name) == len && self.field(entry) == (name, value);
        self.entries.iter().position(is_it).map(|at| FIXED.len() + self.entries.len() - at)
    }

    pub fn find_fixed_name(name: &[u8]) -> Option<usize> {
        FIXED.iter().position(|field| field.0 == name).map(|at| at + 1)
    }

    /// Inserts a field into the dynamic table. A field that is larger than the table empties it.
    pub fn insert(&mut self, name: &[u8], value: &[u8], kind: Kind) {
        let size = name.len() + value.len() + FIELD_OVERHEAD_BYTES;
        self.evict_to(self.capacity.saturating_sub(size));
        if self.capacity < size {
            return;
        }
        if 2 * TABLE_BYTES_MAX < self.text.len() + size {
            let evicted = self.entries.front().map_or(self.text.len() as u16, |entry| entry.name);
            self.text.drain(..usize::from(evicted));
            for entry in &mut self.entries {
                entry.name -= evicted;
                entry.value -= evicted;
                entry.end -= evicted;
            }
        }
        let at = self.text.len() as u16;
        self.text.extend_from_slice(name);
        self.text.extend_from_slice(value);
        self.entries.push_back(Entry { name: at, value: at + name.len() as u16, end: self.text.len() as u16, kind });
        self.size += size;
    }

    pub fn capacity(&self) -> usize {
        self.capacity
    }

    pub fn resize(&mut self, capacity: usize) {
        assert!(capacity <= TABLE_BYTES_MAX, "a table of {capacity} bytes");
        self.capacity = capacity;
        self.evict_to(capacity);
    }

    fn evict_to(&mut self, size: usize) {
        while size < self.size {
            let oldest = self.entries.pop_front().expect("a table of nonzero size has entries");
            self.size -= usize::from(oldest.end - oldest.name) + FIELD_OVERHEAD_BYTES;
        }
    }
}
