//! Reads the buckets of an untrusted bbolt file. Every length is validated before use, and no page is visited twice.

use std::{fmt, io};

use bytes::{Buf, Bytes};

use super::{BUCKET, ELEMENT, HEADER, IS_BUCKET, KIND_BRANCH, KIND_LEAF, MAGIC, META, VERSION, checksum};

/// The accepted page sizes, as powers of two. A file uses the page size of the machine that created it.
const PAGE_SIZES: std::ops::RangeInclusive<u32> = 10..=16;
/// The maximum size of a page together with its overflow pages.
const NODE_BYTES_MAX: u64 = 1 << 30;
const DEPTH_MAX: usize = 64;
const READ_AHEAD_MAX: u64 = 128 << 10;

/// Random access to the bytes of a file. Reads may block, because a member never uses them while it serves requests.
pub trait Source: Sync {
    /// Returns the file's length in bytes.
    fn size(&self) -> u64;
    /// Reads `len` bytes at `offset`.
    fn read(&self, offset: u64, len: usize) -> io::Result<Bytes>;
}

impl Source for Bytes {
    fn size(&self) -> u64 {
        self.len() as u64
    }

    fn read(&self, offset: u64, len: usize) -> io::Result<Bytes> {
        part(self, offset as usize, len).ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
    }
}

/// Why a file cannot be read.
#[derive(Debug)]
pub enum ReadError {
    /// An I/O error.
    Io(io::Error),
    /// The file has no intact meta page.
    NoDatabase,
    /// The file is truncated: it ends before its last page.
    CutShort {
        /// The file's length in bytes.
        has: u64,
        /// The length that its meta page requires.
        needs: u64,
    },
    /// A page is corrupt. The fields are the page number and the reason.
    Damaged(u64, &'static str),
}

impl fmt::Display for ReadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ReadError::Io(error) => write!(f, "cannot read the file: {error}"),
            ReadError::NoDatabase => f.write_str(
                "invalid database: no valid bbolt meta page found; if the file is compressed or encrypted, decompress or decrypt it first",
            ),
            ReadError::CutShort { has, needs } => write!(f, "the file is truncated: it has {has} of {needs} bytes"),
            ReadError::Damaged(page, what) => write!(f, "page {page} is corrupt: {what}"),
        }
    }
}

impl std::error::Error for ReadError {}

/// A reader of one bbolt file.
pub struct Reader<'a> {
    source: &'a dyn Source,
    meta: Meta,
    seen: Vec<bool>,
    /// The bytes of the last read, and their offset in the file.
    buffer: Bytes,
    buffer_start: u64,
}

struct Meta {
    page_bytes: u64,
    root: Bytes,
    pages: u64,
    transaction: u64,
}

/// One of a file's buckets.
pub struct Bucket {
    /// The bucket's name.
    pub name: Bytes,
    top: Bytes,
}

/// A cursor over the rows (key-value pairs) of one bucket, in key order.
pub struct Rows<'r, 'a> {
    reader: &'r mut Reader<'a>,
    /// The nodes from the bucket's root down to the current page.
    path: Vec<Node>,
    last_key: Bytes,
    flags: u32,
}

struct Node {
    page: u64,
    bytes: Bytes,
    next: usize,
}

fn part(bytes: &Bytes, at: usize, len: usize) -> Option<Bytes> {
    Some(bytes.slice_ref(bytes.get(at..)?.get(..len)?))
}

impl Meta {
    fn parse(page: &Bytes) -> Option<Meta> {
        let mut fields = page.slice(HEADER..);
        let expected = (MAGIC, VERSION, checksum(&fields[..META]));
        let [magic, version, page_bytes, _flags] = [(); 4].map(|()| fields.get_u32_le());
        let root = fields.split_to(BUCKET);
        let [_free_list, pages, transaction, sum] = [(); 4].map(|()| fields.get_u64_le());
        let is_intact = (magic, version, sum) == expected
            && page_bytes.is_power_of_two()
            && PAGE_SIZES.contains(&page_bytes.ilog2());
        is_intact.then_some(Meta { page_bytes: page_bytes.into(), root, pages, transaction })
    }
}

impl<'a> Reader<'a> {
    /// Opens a file and selects its current meta page.
    pub fn open(source: &'a dyn Source) -> Result<Reader<'a>, ReadError> {
        let mut metas = Vec::<Meta>::new();
        let len = HEADER + META + 8;
        let has = source.size();
        for at in [0].into_iter().chain(PAGE_SIZES.map(|power| 1 << power)).filter(|at| at + len as u64 <= has) {
            // Once the page size is known, look only at page 1. Later pages hold user values, which could imitate a
            // meta page.
            if metas.first().is_none_or(|first| first.page_bytes == at) {
                let meta = Meta::parse(&source.read(at, len).map_err(ReadError::Io)?);
                metas.extend(meta.filter(|meta| at == 0 || at == meta.page_bytes));
            }
        }
        let meta = metas.into_iter().max_by_key(|meta| meta.transaction).ok_or(ReadError::NoDatabase)?;
        let needs = meta.pages.saturating_mul(meta.page_bytes);
        if has < needs {
            return Err(ReadError::CutShort { has, needs });
        }
        Ok(Reader { source, seen: vec![false; meta.pages as usize], meta, buffer: Bytes::new(), buffer_start: 0 })
    }

    /// Returns the size of all pages in bytes, including free pages.
    pub fn size(&self) -> u64 {
        self.meta.pages * self.meta.page_bytes
    }

    /// Returns the buckets, sorted by name. Call it only once, because a page that is visited again counts as corrupt.
    pub fn buckets(&mut self) -> Result<Vec<Bucket>, ReadError> {
        let mut rows = self.walk(self.meta.root.clone(), IS_BUCKET)?;
        let mut buckets = Vec::new();
        while let Some((name, top)) = rows.next_row()? {
            buckets.push(Bucket { name, top });
        }
        Ok(buckets)
    }

    /// Returns the rows of a bucket that has no nested buckets. Call it only once for each bucket.
    pub fn rows(&mut self, bucket: &Bucket) -> Result<Rows<'_, 'a>, ReadError> {
        self.walk(bucket.top.clone(), 0)
    }

    /// Returns the rows of a bucket from the first key that is not less than `from`. It can be called repeatedly.
    pub fn rows_from(&mut self, bucket: &Bucket, from: &[u8]) -> Result<Rows<'_, 'a>, ReadError> {
        self.seen.fill(false);
        let mut rows = self.walk(bucket.top.clone(), 0)?;
        rows.seek(from)?;
        Ok(rows)
    }

    fn walk(&mut self, top: Bytes, flags: u32) -> Result<Rows<'_, 'a>, ReadError> {
        let root = self.meta.root.clone().get_u64_le();
        let top = match top.clone().try_get_u64_le() {
            Ok(0) if BUCKET + HEADER <= top.len() => Node { page: root, bytes: top.slice(BUCKET..), next: 0 },
            Ok(0) | Err(_) => return Err(ReadError::Damaged(root, "a bucket header is truncated")),
            Ok(page) => self.node(root, page)?,
        };
        Ok(Rows { reader: self, path: vec![top], last_key: Bytes::new(), flags })
    }

    fn node(&mut self, parent: u64, page: u64) -> Result<Node, ReadError> {
        let Meta { pages, page_bytes, .. } = self.meta;
        if pages <= page {
            return Err(ReadError::Damaged(parent, "it refers to a page beyond the end of the file"));
        }
        let first = self.read(page, 1)?;
        let count = u64::from((&first[12..]).get_u32_le()) + 1;
        if (&first[..]).get_u64_le() != page {
            return Err(ReadError::Damaged(page, "its header has the wrong page number"));
        }
        if pages - page < count || NODE_BYTES_MAX < count * page_bytes {
            return Err(ReadError::Damaged(page, "it is too long"));
        }
        if self.seen[page as usize..][..count as usize].iter_mut().any(|seen| std::mem::replace(seen, true)) {
            return Err(ReadError::Damaged(page, "it is referenced twice"));
        }
        Ok(Node { page, bytes: if count == 1 { first } else { self.read(page, count)? }, next: 0 })
    }

    /// Reads `count` pages. While the requests are sequential, each system call reads twice as much as the last.
    fn read(&mut self, page: u64, count: u64) -> Result<Bytes, ReadError> {
        let start = page * self.meta.page_bytes;
        let len = count * self.meta.page_bytes;
        let buffered = self.buffer_start..=self.buffer_start + self.buffer.len() as u64;
        if !buffered.contains(&start) || !buffered.contains(&(start + len)) {
            let ahead = if buffered.contains(&start) { READ_AHEAD_MAX.min(2 * self.buffer.len() as u64) } else { 0 };
            let read = self.source.read(start, len.max(ahead).min(self.size() - start) as usize);
            (self.buffer_start, self.buffer) = (start, read.map_err(ReadError::Io)?);
        }
        let at = (start - self.buffer_start) as usize;
        Ok(self.buffer.slice(at..at + len as usize))
    }
}

impl Node {
    /// Returns the key of an element, or `None` if it lies outside the page.
    fn key(&self, element: usize, is_leaf: bool) -> Option<&[u8]> {
        let at = HEADER + element * ELEMENT;
        let mut fields = &self.bytes.get(at..at + ELEMENT)?[if is_leaf { 4 } else { 0 }..];
        let [distance, len] = [(); 2].map(|()| fields.get_u32_le() as usize);
        self.bytes.get(at + distance..)?.get(..len)
    }
}

impl Rows<'_, '_> {
    /// Descends towards `from`. It stops at a corrupt page, which [`Rows::next_row`] then reports.
    fn seek(&mut self, from: &[u8]) -> Result<(), ReadError> {
        while self.path.len() < DEPTH_MAX {
            let node = self.path.last_mut().expect("a new cursor is at the root");
            let kind = (&node.bytes[8..]).get_u16_le();
            let count = (&node.bytes[10..]).get_u16_le();
            let is_before = |element: &usize| node.key(*element, kind == KIND_LEAF).is_some_and(|key| key < from);
            let before = (0..count.into()).take_while(is_before).count();
            node.next = before;
            if kind != KIND_BRANCH || before == 0 {
                break;
            }
            let child = (&node.bytes[HEADER + (before - 1) * ELEMENT + 8..]).get_u64_le();
            let child = self.reader.node(node.page, child)?;
            self.path.push(child);
        }
        Ok(())
    }

    /// Returns the next key and its value.
    pub fn next_row(&mut self) -> Result<Option<(Bytes, Bytes)>, ReadError> {
        while let Some(node) = self.path.last_mut() {
            let page = node.page;
            let kind = (&node.bytes[8..]).get_u16_le();
            let count = (&node.bytes[10..]).get_u16_le();
            let damaged = |what| ReadError::Damaged(page, what);
            if ![KIND_LEAF, KIND_BRANCH].contains(&kind) {
                return Err(damaged("it is neither a leaf nor a branch"));
            }
            if node.next == usize::from(count) {
                self.path.pop();
                if count == 0 && (kind == KIND_BRANCH || !self.path.is_empty()) {
                    return Err(damaged("it is empty"));
                }
                continue;
            }
            let at = HEADER + node.next * ELEMENT;
            node.next += 1;
            let mut element = node.bytes.get(at..at + ELEMENT).ok_or(damaged("its element count exceeds its size"))?;
            if kind == KIND_BRANCH {
                let child = self.reader.node(page, (&element[8..]).get_u64_le())?;
                self.path.push(child);
                if DEPTH_MAX < self.path.len() {
                    return Err(damaged("the tree is too deep"));
                }
                continue;
            }
            let [flags, distance, key, value] = [(); 4].map(|()| element.get_u32_le() as usize);
            let mut value = part(&node.bytes, at + distance, key + value)
                .ok_or(damaged("a key or value extends beyond the page"))?;
            let key = value.split_to(key);
            if flags != self.flags as usize {
                return Err(damaged("an element has unexpected flags"));
            }
            if key <= std::mem::replace(&mut self.last_key, key.clone()) {
                return Err(damaged("its keys are not in order"));
            }
            return Ok(Some((key, value)));
        }
        Ok(None)
    }
}
