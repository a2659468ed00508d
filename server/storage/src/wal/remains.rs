//! Finds every readable entry of a corrupt WAL, including those after a gap. This module is internal, and changes no file.
//!
//! Unlike recovery, it needs no checkpoint, end record or segment header, and it continues after I/O errors. It holds one segment
//! in memory, and keeps only the location and the checksum of each request.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use evenkeel_raft::{Index, NodeId, Position};

use super::end::EndRecord;
use super::format::{BATCH_HEADER, BatchHeader, Record, Records, SECTOR, SegmentHeader, sector_up};
use super::{END_FILE, FIRST_SEGMENT, Identity, ValueLocation, WalError, config_bytes, segment};
use crate::advice::BadHeader;
use crate::disk::{Disk, OpenMode, read_past_errors};
use crate::value_log::{SegmentEntry, ValueLog, ValueRequest, value_crc};

/// An entry from an intact batch.
#[non_exhaustive]
pub struct Found {
    /// Its index and term.
    pub position: Position,
    /// Its request, which is empty for other kinds of entries.
    pub request: ValueRequest,
    /// All members, if it changes the configuration.
    pub members: Option<BTreeSet<NodeId>>,
    /// Whether unreadable data lies between the previous entry and this one.
    pub follows_gap: bool,
}

/// What remains of a WAL.
#[non_exhaustive]
pub struct Remains {
    /// The entries that are not known to be replaced, by ascending index.
    pub entries: Vec<Found>,
    /// What looks like the requests of corrupt batches. Any byte of them may be wrong.
    pub unverified: BTreeMap<Index, ValueRequest>,
    /// The last index that the log is known to have reached.
    pub highest: Index,
    /// Whether the end file confirms that nothing is missing after the last readable batch.
    pub has_end: bool,
    /// Whether the WAL begins with the first entry of a cluster, and not with restored or imported values.
    pub starts_empty: bool,
    /// The corruption, with files and offsets.
    pub problems: Vec<String>,
    /// Reads the values of all segments.
    pub values: Arc<ValueLog>,
    identity: Option<Identity>,
    /// The checksum of the last batch, and the segment and the offset at which that batch ends.
    chain: u32,
    end: (u32, u32),
    is_after_gap: bool,
    trailer: Option<EndRecord>,
}

impl Remains {
    /// Reads the segments from `first` on. Fails if they belong to different members, or to another one than `identity`.
    pub async fn read(disk: &Arc<dyn Disk>, identity: Option<Identity>, first: u32) -> Result<Remains, WalError> {
        let segments = segment::list(&**disk).await?.segments;
        let mut remains = Remains {
            entries: Vec::new(),
            unverified: BTreeMap::new(),
            highest: Index(0),
            has_end: false,
            starts_empty: segments.first() == Some(&FIRST_SEGMENT),
            problems: Vec::new(),
            values: Arc::new(ValueLog::new(disk.clone(), 0)),
            identity,
            chain: 0,
            end: (0, 0),
            is_after_gap: false,
            trailer: None,
        };
        for segment in segments {
            let name = segment::path(segment);
            let used = u32::MAX;
            let entry = SegmentEntry {
                file: None,
                given_up: None,
                file_bytes: used,
                used,
                next_index: Index(1),
                live_bytes: 0,
            };
            remains.values.add_segment(segment, entry);
            let read = async {
                let file = disk.open(&name, OpenMode::Read).await?;
                if segment < first { Ok(None) } else { read_past_errors(&*file).await.map(Some) }
            };
            match read.await {
                Ok(None) => {}
                Ok(Some(bytes)) => remains.scan(segment, bytes)?,
                Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied => {
                    return Err(WalError::io(&name, "opening")(error));
                }
                Err(error) => remains.gap(format!("{name}: {error}")),
            }
        }
        let end_file = match remains.identity {
            Some(identity) => EndRecord::read(&**disk, identity).await.ok().flatten(),
            None => None,
        };
        remains.conclude(end_file);
        Ok(remains)
    }

    /// Returns the member that the files belong to, if any header is readable.
    pub fn identity(&self) -> Option<Identity> {
        self.identity
    }

    fn conclude(&mut self, end_file: Option<EndRecord>) {
        // Only a later entry shows how many entries a gap had. A batch with a vote or with moved values does not.
        self.has_end &= end_file.is_some() && !self.is_after_gap;
        self.problems.extend(end_file.is_none().then(|| format!("{END_FILE}: missing or corrupt")));
        let last = self.entries.last().map(|entry| entry.position);
        for record in self.trailer.into_iter().chain(end_file) {
            if self.end < (record.segment, record.in_flight) {
                self.highest = self.highest.max(record.last.index);
                let file = segment::path(record.segment);
                self.gap(format!("{file}: the writes before offset {} are missing or corrupt", record.in_flight));
            }
            if let Some(missing) = record.missing.filter(|missing| last < Some(missing.last)) {
                (self.highest, self.has_end) = (self.highest.max(missing.last.index), false);
            }
        }
    }

    fn gap(&mut self, problem: String) {
        self.starts_empty &= self.highest != Index(0);
        (self.is_after_gap, self.has_end) = (true, false);
        self.problems.push(problem);
        self.problems.dedup();
    }

    fn scan(&mut self, segment: u32, mut bytes: Vec<u8>) -> Result<(), WalError> {
        let name = segment::path(segment);
        let len = bytes.len().min(i32::MAX as usize);
        // A truncated batch may have lost only its padding.
        bytes.resize(sector_up(len.max(1) as u64) as usize, 0);
        let sector = bytes.first_chunk().expect("there is at least one sector");
        let header = match SegmentHeader::decode(sector) {
            Err(BadHeader::OtherFormat) => return Err(WalError::OtherFormat { file: name }),
            Ok(header) if header.0.segment == segment => Some(header),
            _ => {
                self.problems.push(format!("{name}: the header is corrupt"));
                SegmentHeader::decode_corrected(sector).filter(|(header, _)| header.segment == segment)
            }
        };
        if let Some((header, chain)) = &header {
            segment::check_identity(&name, header.identity, *self.identity.get_or_insert(header.identity))?;
            if self.end.0 != 0 && header.previous_end != 0 && header.previous_chain != self.chain {
                self.gap(format!("{name}: the writes before this segment are missing or corrupt"));
            }
            self.reach(Position { term: header.previous_term, index: header.next_index.prev() });
            (self.chain, self.end, self.has_end) = (*chain, (segment, SECTOR), true);
            self.trailer = EndRecord::decode(&bytes[bytes.len() - SECTOR as usize..], header.identity, header.seed);
        }
        match header.as_ref().map(|(header, _)| header.seed).or_else(|| only_seed(&bytes, segment)) {
            Some(seed) => self.scan_batches(segment, seed, &bytes),
            None => self.gap(format!("{name}: no batch can be read")),
        }
        if header.is_some_and(|(header, _)| len < header.file_bytes as usize) {
            self.gap(format!("{name}: truncated at offset {len}"));
        }
        Ok(())
    }

    fn scan_batches(&mut self, segment: u32, seed: u64, bytes: &[u8]) {
        let name = segment::path(segment);
        let mut at = SECTOR;
        while (at as usize) < bytes.len() {
            let Some((batch, chain)) = BatchHeader::decode(&bytes[at as usize..], seed, segment, at) else {
                at += SECTOR;
                continue;
            };
            if batch.previous_chain != self.chain && (segment, at) != (FIRST_SEGMENT, SECTOR) {
                self.gap(format!("{name}: corrupt before offset {at}"));
            }
            let is_intact = is_intact(&batch, seed, bytes);
            let rest = &bytes[(at + BATCH_HEADER) as usize..];
            for (offset, record) in Records::new(&rest[..rest.len().min(batch.payload_len as usize)]).flatten() {
                self.add(record, ValueLocation { segment, offset: at + BATCH_HEADER + offset, len: 0 }, is_intact);
            }
            self.chain = chain;
            if is_intact {
                at += batch.total_bytes() as u32;
                (self.end, self.has_end) = ((segment, at), true);
            } else {
                self.gap(format!("{name}: the batch at offset {at} is corrupt or torn"));
                at += SECTOR;
            }
        }
    }

    fn add(&mut self, record: Record<'_>, place: ValueLocation, is_intact: bool) {
        let request = |data: &[u8]| ValueRequest {
            place: ValueLocation { len: data.len() as u32, ..place },
            crc: value_crc(data),
        };
        let (term, index, data, config) = match record {
            Record::Entry { index, payload: Some(data), .. } if !is_intact => {
                self.unverified.insert(index, request(data));
                return;
            }
            _ if !is_intact => return,
            Record::HardState(_) => return,
            Record::Value(_) => return self.starts_empty &= self.highest != Index(0),
            Record::Snapshot(index, term) => return self.reach(Position { term, index }),
            Record::Entry { term, index, payload } => (term, index, payload.unwrap_or_default(), None),
            Record::Config { term, index, body } => (term, index, &[][..], config_bytes::decode(body)),
        };
        while self.entries.pop_if(|old| index <= old.position.index || term < old.position.term).is_some() {}
        self.highest = index;
        self.entries.push(Found {
            position: Position { term, index },
            request: request(data),
            members: config.map(|config| config.configuration.members()),
            follows_gap: std::mem::take(&mut self.is_after_gap),
        });
    }

    /// Records that the log ended with `last` at this point, and drops the entries that contradict that.
    fn reach(&mut self, last: Position) {
        while self.entries.pop_if(|old| last.index <= old.position.index && old.position != last).is_some() {}
        self.highest = last.index;
    }
}

fn is_intact(batch: &BatchHeader, seed: u64, segment: &[u8]) -> bool {
    let covered = segment[batch.offset as usize..].get(BATCH_HEADER as usize..batch.total_bytes() as usize);
    covered.is_some_and(|covered| {
        BatchHeader::payload_crc(seed, batch.segment, batch.offset, covered) == batch.payload_crc
    })
}

/// Recovers the seed of a segment whose header is lost. All batches must agree, because a client's value can look like one.
fn only_seed(bytes: &[u8], segment: u32) -> Option<u64> {
    let mut seeds = (SECTOR..bytes.len() as u32).step_by(SECTOR as usize).filter_map(|at| {
        let seed = BatchHeader::implied_seed(&bytes[at as usize..])?;
        let (batch, _) = BatchHeader::decode(&bytes[at as usize..], seed, segment, at)?;
        is_intact(&batch, seed, bytes).then_some(seed)
    });
    seeds.next().filter(|first| seeds.all(|seed| seed == *first))
}
