//! Reads and writes etcd's write-ahead log (WAL). The reader treats its input as untrusted.
//!
//! A file `wal/SEQUENCE-INDEX.wal` is a series of frames, which ends with the file or at a length of zero. A frame is 8
//! bytes of length, a [`Record`], and padding to a multiple of 8 bytes. The lower 56 bits of the length count the
//! record, and if the top bit is set, bits 56 to 58 count the padding. The CRC-32C of a record covers the data of all
//! records so far, across files.
//!
//! The reader keeps only the position of each entry, so its memory does not depend on their sizes.

use std::sync::Mutex;

use bytes::{Buf, BufMut, Bytes};
use evenkeel_storage::wal::WAL_DIR;
use prost::Message;

use super::messages::{Entry, HardState, Metadata, Record, SnapshotRecord};
use super::{File, Files, numbers_in};
use crate::env::Ids;

/// The name of the first file of a WAL.
pub const FIRST_FILE: &str = "0000000000000000-0000000000000000.wal";
/// The length to which etcd preallocates a file.
pub const FILE_BYTES: u64 = 64_000_000;
const SECTOR: u64 = 512;
const READ_BYTES: u64 = 1 << 20;
/// etcd's limit for a message between members.
const FRAME_BYTES_MAX: u64 = 512 << 20;
/// Larger than any index or term of a real log, and far from overflow.
const INDEX_MAX: u64 = 1 << 62;

/// One file of the WAL.
struct Segment {
    name: String,
    file: File,
}

/// The bytes that were read last: the number of their file, their offset and the bytes.
#[derive(Default)]
struct Window(usize, u64, Bytes);

/// Where an entry is stored.
#[derive(Clone, Copy)]
struct Location {
    term: u64,
    segment: usize,
    offset: u64,
    len: u64,
}

/// The Raft log and the hard state in a WAL.
pub struct Log {
    /// The IDs of the member that wrote the WAL.
    pub ids: Ids,
    /// The last recorded term, vote and commit index. etcd does not sync a change of the commit index alone.
    pub hard_state: HardState,
    /// The index and the term of the newest snapshot that is committed.
    pub snapshot: (u64, u64),
    /// The index that precedes `entries`.
    base: u64,
    entries: Vec<Location>,
    segments: Vec<Segment>,
    window: Mutex<Window>,
}

/// What the records so far add up to, besides the log.
#[derive(Default)]
struct Scan {
    crc: Option<u32>,
    metadata: Option<Metadata>,
    /// Each snapshot's index and term, and the file and offset of its record.
    snapshots: Vec<(u64, u64, (usize, u64))>,
}

impl Log {
    /// Reads the WAL, beginning with the file that contains the entry `from`, or with the oldest file. If `is_live`,
    /// etcd may be writing, so the log ends at the first unreadable frame of the last file.
    pub fn read(files: &dyn Files, from: u64, is_live: bool) -> Result<Log, String> {
        let names = files.list(WAL_DIR).map_err(|error| format!("cannot list the WAL directory: {error}"))?;
        let mut found = Vec::from_iter(names.iter().filter_map(|name| Some((numbers_in(name, ".wal")?, name))));
        found.sort_unstable();
        let found = &found[found.iter().rposition(|((_, index), _)| *index <= from).unwrap_or(0)..];
        if let Some(pair) = found.windows(2).find(|pair| pair[0].0.0.checked_add(1) != Some(pair[1].0.0)) {
            return Err(format!("a WAL file is missing between {} and {}", pair[0].1, pair[1].1));
        }
        let open = |(_, name): &(_, &String)| match files.open(&format!("{WAL_DIR}/{name}")) {
            Ok(file) => Ok(Segment { name: (*name).clone(), file }),
            Err(error) => Err(format!("cannot open the WAL file {name}: {error}")),
        };
        let segments = found.iter().map(open).collect::<Result<Vec<_>, _>>()?;
        let newest = segments.len().checked_sub(1).ok_or("there is no WAL file; if etcd used --wal-dir, set it too")?;
        // After a repair, etcd continues in a file that is no longer preallocated.
        let is_repaired = names.contains(&format!("{}.broken", segments[newest].name));
        let (hard_state, snapshot, base, entries, window) = Default::default();
        let mut log = Log { ids: Ids { cluster: 0, member: 0 }, hard_state, snapshot, base, entries, segments, window };
        let mut scan = Scan::default();
        for segment in 0..=newest {
            let (offset, problem) = log.scan(segment, &mut scan)?;
            let ending =
                if segment == newest && !is_live { log.check_end(offset, problem, is_repaired)? } else { problem };
            if let Some(problem) = ending.filter(|_| segment < newest || !is_live) {
                return Err(log.corrupt(segment, offset, problem));
            }
        }
        let Metadata { member, cluster } =
            scan.metadata.filter(|it| it.member != 0).ok_or("the WAL names no member")?;
        log.ids = Ids { cluster, member };
        log.settle(&scan);
        Ok(log)
    }

    /// The index of the oldest entry that can be read. It is after [`Log::last`] if there is none.
    pub fn first(&self) -> u64 {
        self.base + 1
    }

    /// The index of the last entry.
    pub fn last(&self) -> u64 {
        self.base + self.entries.len() as u64
    }

    /// The term of an entry, if the WAL records it.
    pub fn term(&self, index: u64) -> Option<u64> {
        let of_snapshot = [self.snapshot, (0, 0)].into_iter().find(|(at, _)| *at == index);
        self.location(index).map(|location| location.term).or(of_snapshot.map(|(_, term)| term))
    }

    /// The encoded length of an entry, or 0 if the WAL lacks it.
    pub fn bytes(&self, index: u64) -> u64 {
        self.location(index).map_or(0, |location| location.len)
    }

    /// Reads an entry.
    pub fn entry(&self, index: u64) -> Result<Entry, String> {
        let Location { segment, offset, len, .. } =
            self.location(index).ok_or_else(|| format!("the WAL lacks entry {index}"))?;
        let entry = Record::decode(self.bytes_at(segment, offset + 8, len)?).and_then(|it| Entry::decode(it.data));
        let changed = || self.corrupt(segment, offset, "the file has changed while it was being read");
        entry.ok().filter(|entry| entry.index == index).ok_or_else(changed)
    }

    fn location(&self, index: u64) -> Option<Location> {
        self.entries.get(usize::try_from(index.checked_sub(self.first())?).ok()?).copied()
    }

    fn corrupt(&self, segment: usize, offset: u64, problem: &str) -> String {
        format!("the WAL file {} is corrupt at offset {offset}: {problem}", self.segments[segment].name)
    }

    /// Reads bytes that lie within the file.
    fn bytes_at(&self, segment: usize, offset: u64, len: u64) -> Result<Bytes, String> {
        let Segment { name, file } = &self.segments[segment];
        let window = &mut *self.window.lock().expect("not poisoned");
        if window.0 != segment || offset < window.1 || window.1 + (window.2.len() as u64) < offset + len {
            let read = file.read(offset, len.max(READ_BYTES).min(file.size() - offset) as usize);
            *window =
                Window(segment, offset, read.map_err(|error| format!("cannot read the WAL file {name}: {error}"))?);
        }
        let start = (offset - window.1) as usize;
        Ok(window.2.slice(start..start + len as usize))
    }

    /// Returns the length of the record in the frame at `offset` and the end of the frame, if it lies within the file.
    fn frame(&self, segment: usize, offset: u64) -> Result<Option<(u64, u64)>, String> {
        let size = self.segments[segment].file.size();
        if size - offset < 8 {
            return Ok(None);
        }
        let length = self.bytes_at(segment, offset, 8)?.get_u64_le();
        let len = length & ((1 << 56) - 1);
        let padding = (length >> 63) * ((length >> 56) & 7);
        Ok(Some((len, offset + 8 + len + padding)).filter(|(len, end)| *len <= FRAME_BYTES_MAX && *end <= size))
    }

    /// Reads one file. Returns the end of its last valid frame, and what is wrong with the frame after it, if any.
    fn scan(&mut self, segment: usize, scan: &mut Scan) -> Result<(u64, Option<&'static str>), String> {
        let mut offset = 0;
        loop {
            let (len, end) = match self.frame(segment, offset)? {
                None if offset < self.segments[segment].file.size() => return Ok((offset, Some(TRUNCATED))),
                None | Some((0, _)) => return Ok((offset, (offset == 0).then_some("the file is empty"))),
                Some(frame) => frame,
            };
            let Ok(record) = Record::decode(self.bytes_at(segment, offset + 8, len)?) else {
                return Ok((offset, Some("a record cannot be decoded")));
            };
            if record.kind == Record::CRC && scan.crc.is_some_and(|crc| crc != record.crc) {
                return Err(self.corrupt(
                    segment,
                    offset,
                    "it does not continue the previous file, which may be truncated",
                ));
            }
            let crc = crc32c::crc32c_append(scan.crc.unwrap_or(0), &record.data);
            if record.kind != Record::CRC && crc != record.crc {
                return Ok((offset, Some("a checksum does not match")));
            }
            scan.crc = Some(record.crc);
            let location = Location { term: 0, segment, offset, len };
            self.take(record, location, scan).map_err(|problem| self.corrupt(segment, offset, problem))?;
            offset = end;
        }
    }

    fn take(&mut self, record: Record, location: Location, scan: &mut Scan) -> Result<(), &'static str> {
        const INVALID: &str = "a record is invalid";
        match record.kind {
            Record::ENTRY => {
                let Entry { index, term, .. } = Entry::decode(record.data).or(Err(INVALID))?;
                if ![index, term].iter().all(|number| (1..INDEX_MAX).contains(number)) {
                    return Err(INVALID);
                }
                // An entry replaces the one with its index and all later ones. A gap follows a received snapshot.
                if index <= self.base || self.last() + 1 < index {
                    self.base = index - 1;
                }
                self.entries.truncate((index - self.first()) as usize);
                self.entries.push(Location { term, ..location });
            }
            Record::STATE => {
                let state = HardState::decode(record.data).ok();
                self.hard_state = state.filter(|state| state.term.max(state.commit) < INDEX_MAX).ok_or(INVALID)?;
            }
            Record::SNAPSHOT => {
                let SnapshotRecord { index, term, .. } = SnapshotRecord::decode(record.data).or(Err(INVALID))?;
                scan.snapshots.push((index, term, (location.segment, location.offset)));
            }
            Record::METADATA => {
                let metadata = Metadata::decode(record.data).or(Err(INVALID))?;
                if scan.metadata.replace(metadata).is_some_and(|earlier| earlier != metadata) {
                    return Err("it belongs to another member than the previous file");
                }
            }
            Record::CRC => {}
            _ => return Err("a record has an unknown type"),
        }
        Ok(())
    }

    /// Decides whether the last file ends as it does after a crash. Returns the problem otherwise.
    ///
    /// A frame is torn if one of its sectors is still zero. etcd would also drop any frames after it, but those may
    /// have been acknowledged, so this is stricter.
    fn check_end(
        &self,
        offset: u64,
        problem: Option<&'static str>,
        is_repaired: bool,
    ) -> Result<Option<&'static str>, String> {
        let segment = self.segments.len() - 1;
        let size = self.segments[segment].file.size();
        let is_zero = |from: u64, to: u64| -> Result<bool, String> {
            for at in (from..to).step_by(READ_BYTES as usize) {
                if self.bytes_at(segment, at, READ_BYTES.min(to - at))?.iter().fold(0, |all, byte| all | byte) != 0 {
                    return Ok(false);
                }
            }
            Ok(true)
        };
        let Some((_, end)) = self.frame(segment, offset)?.filter(|_| 0 < offset) else {
            // Only a write that passes the preallocated length can end with the file.
            let may_grow = 0 < offset && (is_repaired || FILE_BYTES <= size);
            let is_plausible = size - offset < 8
                || self.bytes_at(segment, offset, 8)?.get_u64_le() & ((1 << 56) - 1) <= FRAME_BYTES_MAX
                    && !is_zero(size - 8, size)?;
            return Ok(problem.or(Some(TRUNCATED)).filter(|_| !may_grow || !is_plausible));
        };
        let mut is_torn = problem.is_none();
        let mut at = offset + 8;
        while !is_torn && at < end {
            let next = (at + 1).next_multiple_of(SECTOR).min(end);
            (is_torn, at) = (is_zero(at, next)?, next);
        }
        let hole = "there is data after a gap. If the machine has lost power, start etcd once, which repairs that";
        Ok(if is_torn { (is_zero(end, size) != Ok(true)).then_some(hole) } else { problem })
    }

    /// Drops the entries that a snapshot from the leader has replaced.
    fn settle(&mut self, scan: &Scan) {
        let committed = scan.snapshots.iter().filter(|(index, ..)| *index <= self.hard_state.commit);
        let Some(&(index, term, recorded)) = committed.max_by_key(|(index, _, recorded)| (*index, *recorded)) else {
            return;
        };
        if self.first() <= index && self.term(index) != Some(term) {
            self.entries.drain(..self.entries.len().min((index - self.base) as usize));
            self.entries.retain(|entry| recorded < (entry.segment, entry.offset));
            self.base = index;
        }
        self.snapshot = (index, term);
    }
}

const TRUNCATED: &str = "the file is truncated";

/// Encodes one WAL file.
pub struct Encoder {
    crc: u32,
    /// The frames so far.
    pub bytes: Vec<u8>,
}

impl Encoder {
    /// Begins the first file of a WAL.
    pub fn new(ids: Ids) -> Encoder {
        let mut encoder = Encoder { crc: 0, bytes: Vec::new() };
        encoder.push(Record::CRC, &());
        encoder.push(Record::METADATA, &Metadata { member: ids.member, cluster: ids.cluster });
        encoder.push(Record::SNAPSHOT, &SnapshotRecord::default());
        encoder
    }

    /// Appends a record.
    pub fn push(&mut self, kind: i64, message: &impl Message) {
        let data = Bytes::from(message.encode_to_vec());
        self.crc = crc32c::crc32c_append(self.crc, &data);
        let record = Record { kind, crc: self.crc, data }.encode_to_vec();
        let padding = record.len().next_multiple_of(8) - record.len();
        self.bytes.put_u64_le(record.len() as u64 | if padding == 0 { 0 } else { (0x80 | padding as u64) << 56 });
        self.bytes.put_slice(&record);
        self.bytes.put_bytes(0, padding);
    }

    /// Returns the file, with the frame of length zero that ends it.
    pub fn finish(mut self) -> Bytes {
        self.bytes.put_u64_le(0);
        self.bytes.into()
    }
}

#[cfg(test)]
mod tests;
