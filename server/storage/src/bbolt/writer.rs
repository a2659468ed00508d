//! Writes a bbolt file as a stream. Only one open page for each level of the tree is kept in memory.
//!
//! The meta pages at the start of the file refer to its last page, so a file is generated in two passes. The first pass
//! computes the [`Layout`] and needs only the correct length of each value. The second pass produces the file.

use bytes::{BufMut, Bytes, BytesMut};

use super::{ELEMENT, HEADER, IS_BUCKET, KIND_BRANCH, KIND_FREE_LIST, KIND_LEAF, KIND_META, MAGIC, VERSION, checksum};

const PAGE: usize = 4_096;
const FREE_LIST_PAGE: u64 = 2;
/// A leaf grows into overflow pages rather than leave more than 1/N of itself empty, because etcd's quota counts whole
/// pages.
const EMPTY_ONE_IN: usize = 6;

/// The root page and the page count, which the meta pages record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Layout {
    root: u64,
    pages: u64,
}

impl Layout {
    /// Returns the file's length in bytes.
    pub fn bytes(self) -> u64 {
        self.pages * PAGE as u64
    }
}

/// A streaming writer of one bbolt file.
#[derive(Default)]
pub struct Writer {
    out: BytesMut,
    pages: u64,
    /// The open leaf: the lengths of its keys and values. Their contents are in `bytes`.
    rows: Vec<(usize, usize)>,
    bytes: Vec<u8>,
    /// The bytes of the open leaf that [`Writer::put_length`] has counted but not stored.
    omitted: usize,
    last_key: Vec<u8>,
    /// The open branch of each level, lowest first, with the first key and the page number of each child.
    branches: Vec<Vec<(Vec<u8>, u64)>>,
    buckets: Vec<(&'static str, u64)>,
    is_root: bool,
}

impl Writer {
    /// Starts a file with this layout. Pass the default layout for the first pass, which computes the real one.
    pub fn new(layout: Layout) -> Writer {
        let mut writer = Writer::default();
        for transaction in 0..2 {
            let mut meta = Vec::new();
            [MAGIC, VERSION, PAGE as u32, 0].into_iter().for_each(|field| meta.put_u32_le(field));
            [layout.root, 0, FREE_LIST_PAGE, layout.pages, transaction]
                .into_iter()
                .for_each(|field| meta.put_u64_le(field));
            writer.page(KIND_META, 0, [&meta, &checksum(&meta).to_le_bytes()]);
        }
        writer.page(KIND_FREE_LIST, 0, [&[], &[]]);
        writer
    }

    /// Adds a row to the open bucket.
    ///
    /// # Panics
    ///
    /// Panics if the key is not greater than the previous key.
    pub fn put(&mut self, key: &[u8], value: &[u8]) {
        self.begin_row(key, value.len());
        self.bytes.put_slice(value);
    }

    /// Like [`Writer::put`], but only for the first pass: the layout is the same, and the pages are not valid.
    pub fn put_length(&mut self, key: &[u8], value_len: usize) {
        self.begin_row(key, value_len);
        self.omitted += value_len;
    }

    fn begin_row(&mut self, key: &[u8], value_len: usize) {
        assert!(self.last_key[..] < *key, "the keys of a bucket must be added in ascending order");
        key.clone_into(&mut self.last_key);
        let used = HEADER + self.rows.len() * ELEMENT + self.bytes.len() + self.omitted;
        let room = used.next_multiple_of(PAGE) - used;
        if room < ELEMENT + key.len() + value_len && room * EMPTY_ONE_IN <= used + room {
            self.close_leaf();
        }
        self.rows.push((key.len(), value_len));
        self.bytes.put_slice(key);
    }

    /// Closes the open bucket, which holds the rows added since the previous call, and names it `name`.
    pub fn close_bucket(&mut self, name: &'static str) {
        let top = self.close_tree();
        self.buckets.push((name, top));
    }

    /// Finishes the file and returns its layout. Call [`Writer::take`] for the remaining bytes.
    pub fn finish(&mut self) -> Layout {
        self.is_root = true;
        self.buckets.sort_unstable();
        for (name, top) in std::mem::take(&mut self.buckets) {
            self.put(name.as_bytes(), &u128::from(top).to_le_bytes());
        }
        Layout { root: self.close_tree(), pages: self.pages }
    }

    /// Takes the pages that are complete.
    pub fn take(&mut self) -> Bytes {
        self.out.split().freeze()
    }

    fn close_tree(&mut self) -> u64 {
        self.close_leaf();
        self.last_key.clear();
        let mut level = 0;
        loop {
            let children = std::mem::take(&mut self.branches[level]);
            if let [(_, top)] = children[..] {
                assert_eq!(
                    std::mem::take(&mut self.branches).len(),
                    level + 1,
                    "only the root level may have a single page"
                );
                return top;
            }
            self.close_branch(level, &children);
            level += 1;
        }
    }

    fn close_leaf(&mut self) {
        let mut elements = Vec::new();
        let mut data_at = self.rows.len() * ELEMENT;
        for (key, value) in &self.rows {
            let fields = [data_at - elements.len(), *key, *value];
            elements.put_u32_le(if self.is_root { IS_BUCKET } else { 0 });
            fields.into_iter().for_each(|field| elements.put_u32_le(field as u32));
            data_at += key + value;
        }
        let mut bytes = std::mem::take(&mut self.bytes);
        let page = self.page(KIND_LEAF, self.rows.len(), [&elements, &bytes]);
        self.adopt(0, &bytes[..self.rows.first().map_or(0, |(key, _)| *key)], page);
        self.rows.clear();
        bytes.clear();
        self.bytes = bytes;
    }

    fn adopt(&mut self, level: usize, key: &[u8], page: u64) {
        self.branches.resize_with(self.branches.len().max(level + 1), Vec::new);
        let open = &mut self.branches[level];
        open.push((key.to_vec(), page));
        // Split so that both branches have at least two children. bbolt panics when it deletes below a branch with one
        // child.
        if 4 <= open.len() && PAGE < HEADER + open.iter().map(|(key, _)| ELEMENT + key.len()).sum::<usize>() {
            let full: Vec<_> = open.drain(..open.len() - 2).collect();
            self.close_branch(level, &full);
        }
    }

    fn close_branch(&mut self, level: usize, children: &[(Vec<u8>, u64)]) {
        let mut elements = Vec::new();
        let mut keys = Vec::new();
        for (place, (key, page)) in children.iter().enumerate() {
            elements.put_u32_le(((children.len() - place) * ELEMENT + keys.len()) as u32);
            elements.put_u32_le(key.len() as u32);
            elements.put_u64_le(*page);
            keys.put_slice(key);
        }
        let page = self.page(KIND_BRANCH, children.len(), [&elements, &keys]);
        self.adopt(level + 1, &children[0].0, page);
    }

    fn page(&mut self, kind: u16, elements: usize, body: [&[u8]; 2]) -> u64 {
        let number = self.pages;
        let used = HEADER + body[0].len() + body[1].len() + std::mem::take(&mut self.omitted);
        self.out.put_u64_le(number);
        self.out.put_u16_le(kind);
        self.out.put_u16_le(u16::try_from(elements).expect("a node has fewer than 65,536 elements"));
        self.out.put_u32_le(used.div_ceil(PAGE) as u32 - 1);
        body.into_iter().for_each(|part| self.out.put_slice(part));
        self.out.put_bytes(0, used.next_multiple_of(PAGE) - used);
        self.pages += used.div_ceil(PAGE) as u64;
        number
    }
}
