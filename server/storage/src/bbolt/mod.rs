//! The bbolt file format, which etcd uses for its database and its snapshot files. This module has a streaming writer
//! and a reader for untrusted input.
//!
//! A file is a sequence of pages. A *bucket* is a B+tree of pages, and the *root* is the tree that maps bucket names to
//! buckets. All numbers are little-endian, the byte order of all supported platforms. Each field below is given as
//! offset, length and meaning.
//!
//! ```text
//! page:    0 8 its number   8 2 kind   10 2 elements   12 4 further pages that belong to it   16 elements, then their bytes
//! leaf:    0 4 1 for a bucket   4 4 from here to the key   8 4 key's length   12 4 value's length
//! branch:  0 4 from here to the key   4 4 key's length   8 8 page whose keys begin there
//! bucket:  0 8 its top page, or 0 when that follows here   8 8 a counter
//! meta:    0 4 magic   4 4 version   8 4 page size   12 4 flags   16 16 the root, as a bucket   32 8 page of the free list
//!         40 8 pages in use   48 8 transaction   56 8 FNV-1a of all before
//! ```
//!
//! Pages 0 and 1 are meta pages. The intact one with the higher transaction ID is current. No other page has a
//! checksum.
//!
//! Existing libraries are not used because they open a file as a database, and so cannot send the first byte before
//! they have written the last.

mod reader;
mod writer;

pub use reader::{Bucket, ReadError, Reader, Rows, Source};
pub use writer::{Layout, Writer};

const MAGIC: u32 = 0xED0C_DAED;
const VERSION: u32 = 2;
const HEADER: usize = 16;
const ELEMENT: usize = 16;
const BUCKET: usize = 16;
/// The length of the meta structure, without its checksum.
const META: usize = 56;

const KIND_BRANCH: u16 = 0x01;
const KIND_LEAF: u16 = 0x02;
const KIND_META: u16 = 0x04;
const KIND_FREE_LIST: u16 = 0x10;
const IS_BUCKET: u32 = 1;

fn checksum(meta: &[u8]) -> u64 {
    meta.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
}
