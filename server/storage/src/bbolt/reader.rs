//! Walks the buckets of a file that may be anything. Every length is checked before it is used, and no page is read twice.

use std::{fmt, io};

use bytes::{Buf, Bytes};

use super::{BUCKET, ELEMENT, HEADER, IS_BUCKET, KIND_BRANCH, KIND_LEAF, MAGIC, META, VERSION, checksum};

/// Powers of two: a file has those of the machine that made it.
const PAGE_SIZES: std::ops::RangeInclusive<u32> = 10..=16;
/// Of a page with those that belong to it.
const NODE_BYTES_MAX: u64 = 1 << 30;
const DEPTH_MAX: usize = 64;

/// The bytes of a file. Reading may block: no member that serves does it.
pub trait Source: Sync {
    /// How many there are.
    fn size(&self) -> u64;
    /// Some of them.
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
    /// The system says so.
    Io(io::Error),
    /// It has no intact meta page.
    NoDatabase,
    /// It ends before its last page.
    CutShort {
        /// Its bytes,
        has: u64,
        /// and those of its pages.
        needs: u64,
    },
    /// This page is not what it must be.
    Damaged(u64, &'static str),
}

impl fmt::Display for ReadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ReadError::Io(error) => write!(f, "it cannot be read: {error}"),
            ReadError::NoDatabase => f.write_str(
                "invalid database: it does not begin like one; if it is packed or encrypted, undo that first",
            ),
            ReadError::CutShort { has, needs } => write!(f, "it is cut short: {has} of {needs} bytes are there"),
            ReadError::Damaged(page, what) => write!(f, "page {page} is damaged: {what}"),
        }
    }
}

impl std::error::Error for ReadError {}

/// An open file.
pub struct Reader<'a> {
    source: &'a dyn Source,
    meta: Meta,
    seen: Vec<bool>,
}

struct Meta {
    page_bytes: u64,
    root: Bytes,
    pages: u64,
    transaction: u64,
}

/// One of a file's buckets.
pub struct Bucket {
    /// What it is called.
    pub name: Bytes,
    top: Bytes,
}

/// The rows of one bucket.
pub struct Rows<'r, 'a> {
    reader: &'r mut Reader<'a>,
    /// From the top down to the page at hand.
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
    /// Finds the meta that counts.
    pub fn open(source: &'a dyn Source) -> Result<Reader<'a>, ReadError> {
        let (mut metas, len, has) = (Vec::<Meta>::new(), HEADER + META + 8, source.size());
        for at in [0].into_iter().chain(PAGE_SIZES.map(|power| 1 << power)).filter(|at| at + len as u64 <= has) {
            // Further on there are values, in which anybody may have put what looks like a meta.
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
        Ok(Reader { source, seen: vec![false; meta.pages as usize], meta })
    }

    /// The bytes of its pages, free ones included.
    pub fn size(&self) -> u64 {
        self.meta.pages * self.meta.page_bytes
    }

    /// Its buckets, by name. Once.
    pub fn buckets(&mut self) -> Result<Vec<Bucket>, ReadError> {
        let (mut rows, mut buckets) = (self.walk(self.meta.root.clone(), IS_BUCKET)?, Vec::new());
        while let Some((name, top)) = rows.next_row()? {
            buckets.push(Bucket { name, top });
        }
        Ok(buckets)
    }

    /// The rows of a bucket that has no buckets in it. Once.
    pub fn rows(&mut self, bucket: &Bucket) -> Result<Rows<'_, 'a>, ReadError> {
        self.walk(bucket.top.clone(), 0)
    }

    fn walk(&mut self, top: Bytes, flags: u32) -> Result<Rows<'_, 'a>, ReadError> {
        let root = self.meta.root.clone().get_u64_le();
        let top = match top.clone().try_get_u64_le() {
            Ok(0) if BUCKET + HEADER <= top.len() => Node { page: root, bytes: top.slice(BUCKET..), next: 0 },
            Ok(0) | Err(_) => return Err(ReadError::Damaged(root, "a bucket is cut short")),
            Ok(page) => self.node(root, page)?,
        };
        Ok(Rows { reader: self, path: vec![top], last_key: Bytes::new(), flags })
    }

    fn node(&mut self, parent: u64, page: u64) -> Result<Node, ReadError> {
        let Meta { pages, page_bytes, .. } = self.meta;
        if pages <= page {
            return Err(ReadError::Damaged(parent, "it points beyond the file"));
        }
        let read =
            |count: u64| self.source.read(page * page_bytes, (count * page_bytes) as usize).map_err(ReadError::Io);
        let first = read(1)?;
        let count = u64::from((&first[12..]).get_u32_le()) + 1;
        if (&first[..]).get_u64_le() != page {
            return Err(ReadError::Damaged(page, "it has another page's number"));
        }
        if pages - page < count || NODE_BYTES_MAX < count * page_bytes {
            return Err(ReadError::Damaged(page, "it is too long"));
        }
        if self.seen[page as usize..][..count as usize].iter_mut().any(|seen| std::mem::replace(seen, true)) {
            return Err(ReadError::Damaged(page, "it is used twice"));
        }
        Ok(Node { page, bytes: if count == 1 { first } else { read(count)? }, next: 0 })
    }
}

impl Rows<'_, '_> {
    /// The next key, and its value.
    pub fn next_row(&mut self) -> Result<Option<(Bytes, Bytes)>, ReadError> {
        while let Some(node) = self.path.last_mut() {
            let (page, kind, count) = (node.page, (&node.bytes[8..]).get_u16_le(), (&node.bytes[10..]).get_u16_le());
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
            let mut element = node.bytes.get(at..at + ELEMENT).ok_or(damaged("it has more elements than room"))?;
            if kind == KIND_BRANCH {
                let child = self.reader.node(page, (&element[8..]).get_u64_le())?;
                self.path.push(child);
                if DEPTH_MAX < self.path.len() {
                    return Err(damaged("the tree is too deep"));
                }
                continue;
            }
            let [flags, distance, key, value] = [(); 4].map(|()| element.get_u32_le() as usize);
            let mut value = part(&node.bytes, at + distance, key + value).ok_or(damaged("a row lies outside of it"))?;
            let key = value.split_to(key);
            if flags != self.flags as usize {
                return Err(damaged("a row is of the wrong kind"));
            }
            if key <= std::mem::replace(&mut self.last_key, key.clone()) {
                return Err(damaged("its keys are not in order"));
            }
            return Ok(Some((key, value)));
        }
        Ok(None)
    }
}
