//! Fuzzes WAL recovery. This module builds segments in the format that `storage/src/wal/format.rs` describes.
//!
//! Invariants: a rejected WAL is not modified. A WAL that opens has no gaps, and its payloads are at the reported
//! locations. It accepts another entry, and then reopens with the previous entries, the new entry, and nothing to
//! repair.

use bytes::BufMut;
use crc32c::crc32c;
use evenkeel_raft::{Index, Payload, Term};
use evenkeel_storage::{Batch, LogStart, Wal};
use evenkeel_storage_fixtures::{self as fixtures, IDENTITY, TestDisk, run};

use crate::{Verdict, parts, plant};

// A part of kind 1 to 6 is the body of a WAL record of that kind.
/// A raw record, including its header.
const RAW: u32 = 7;
/// Ends a batch. The part is an XOR mask for the batch header from the segment ID on, applied before the checksum is
/// computed.
const BATCH: u32 = 8;
/// Starts a segment. The part is an XOR mask for the segment header, applied before the checksum is computed.
const SEGMENT: u32 = 9;
/// Corruption of the segment that is applied after the checksums are computed.
const DAMAGE: u32 = 10;
/// The start of the WAL according to the checkpoint: segment, index and term.
const START: u32 = 11;

const SECTOR: usize = 512;
const SEGMENT_BYTES: usize = 4_096;
const SEGMENTS_MAX: usize = 4;
const SEED: [u8; 8] = [0; 8];

#[derive(Default)]
struct Layout {
    files: Vec<Vec<u8>>,
    records: Vec<Vec<u8>>,
    end: usize,
    chain: u32,
}

impl Layout {
    fn segment(&mut self, mask: &[u8]) {
        let mut file = b"EKWALSEG".to_vec();
        file.extend([1, self.files.len() as u32 + 1].map(u32::to_le_bytes).concat());
        file.extend(numbers([IDENTITY.cluster_id, IDENTITY.member_id, SEGMENT_BYTES as u64, 0, 0, 0, 0, 0]));
        file.extend([self.end as u32, self.chain].map(u32::to_le_bytes).concat());
        file.extend([0; SECTOR - 92].as_slice());
        parts::flip(&mut file, mask);
        (self.end, self.chain) = (SECTOR, crc32c(&file));
        file.put_u32_le(self.chain);
        file.extend([0; SEGMENT_BYTES - SECTOR].as_slice());
        self.files.push(file);
    }

    fn batch(&mut self, mask: &[u8]) {
        let records = std::mem::take(&mut self.records);
        let mut payload = records.concat();
        let segment = self.files.len() as u32;
        let at = self.end as u32;
        let len = payload.len();
        payload.put_bytes(0, (40 + len).next_multiple_of(SECTOR) - 40 - len);
        let crc = crc32c(&[&SEED[..], &segment.to_le_bytes(), &at.to_le_bytes(), &payload].concat());
        let header = [segment, at, len as u32, records.len() as u32, self.chain, at, crc, 0];
        let mut header = header.map(u32::to_le_bytes).concat();
        parts::flip(&mut header, mask);
        let chain = crc32c(&[&SEED[..], &header].concat());
        let batch = [&b"EKwb"[..], &chain.to_le_bytes(), &header, &payload].concat();
        if let Some(room) = self.files.last_mut().and_then(|file| file.get_mut(self.end..self.end + batch.len())) {
            room.copy_from_slice(&batch);
            (self.end, self.chain) = (self.end + batch.len(), chain);
        }
    }
}

fn numbers<const N: usize>(numbers: [u64; N]) -> Vec<u8> {
    numbers.map(u64::to_le_bytes).concat()
}

fn disk_of(input: &[u8]) -> (TestDisk, LogStart) {
    let mut layout = Layout::default();
    let mut start = LogStart::BEGINNING;
    for (kind, body) in parts::split(input) {
        match kind {
            ..RAW => layout.records.push([[kind, body.len() as u32].map(u32::to_le_bytes).concat(), body].concat()),
            RAW => layout.records.push(body),
            BATCH => layout.batch(&body),
            SEGMENT if layout.files.len() < SEGMENTS_MAX => layout.segment(&body),
            DAMAGE if let Some(file) = layout.files.last_mut() => parts::corrupt(file, &body),
            START if let Some(said) = body.as_chunks().0.first_chunk() => {
                let [segment, index, term] = said.map(u64::from_le_bytes);
                // This target does not fuzz the checkpoint, so the index is limited to one that a cluster can reach.
                start = LogStart { segment: segment as u32, index: Index(index % (1 << 61)), term: Term(term) };
            }
            _ => {}
        }
    }
    let disk = TestDisk::new();
    for (file, segment) in layout.files.iter().zip(1..) {
        plant(&disk, &format!("wal/{segment:016x}.seg"), file);
    }
    (disk, start)
}

pub fn check(input: &[u8]) -> Verdict {
    let (disk, start) = disk_of(input);
    let open = || run(Wal::open(disk.shared(), fixtures::options(SEGMENT_BYTES as u32), start));
    let changes = disk.changes();
    let (mut wal, mut found) =
        open().inspect_err(|_| assert_eq!(disk.changes(), changes, "a rejected WAL was modified"))?;
    for ((entry, place), index) in found.entries.iter().zip(found.base.0.0 + 1..) {
        assert_eq!(entry.index.0, index);
        if let Payload::Data(data) = &entry.payload {
            assert_eq!(
                fixtures::read(&wal.values(), *place, data).expect("the payload is at its reported location"),
                data[..]
            );
        }
    }
    let last = wal.last().0;
    assert_eq!(last.0, found.base.0.0 + found.entries.len() as u64);
    assert!((found.base.0..=last).contains(&start.index), "the log reaches its checkpoint");

    let next = [fixtures::entry(9, last.0 + 1, 8, 0)];
    let committed =
        run(wal.commit(Batch { entries: &next, ..Batch::default() })).expect("the WAL accepts another entry");
    found.entries.extend(next.into_iter().zip(committed.places));
    drop(wal);
    let (_, again) = open().expect("the WAL can be reopened");
    assert_eq!((again.hard_state, again.base, again.repaired), (found.hard_state, found.base, None));
    assert_eq!(again.entries, found.entries);
    found.repaired.map_or(Ok(()), |_| Err("the WAL ended in a torn write".into()))
}

pub fn seeds() -> Vec<Vec<u8>> {
    let segment = |next, term, vote| (SEGMENT, numbers([0, 0, 0, 0, 0, 0, next, term, term, vote, 0]));
    let batch = || (BATCH, vec![0; 28]);
    let entry = |term, index| (4, numbers([term, index, 0x5eed]));
    let one_voter = [1, 7, 0, 0, 0].map(u32::to_le_bytes).concat();
    let first = vec![
        segment(1, 0, 0),
        (1, numbers([1, 7])),
        (3, numbers([1, 1])),
        batch(),
        (6, [numbers([1, 2]), one_voter].concat()),
        entry(1, 3),
        (5, b"carried".into()),
        batch(),
        (DAMAGE, vec![48, 4, 0]),
    ];
    let replaced = vec![segment(4, 1, 7), entry(2, 3), batch(), (START, numbers([2, 3, 2]))];
    let snapshot = vec![segment(4, 1, 7), (2, numbers([8, 1])), entry(1, 9), batch(), (START, numbers([1, 8, 1]))];
    [Vec::new(), replaced, snapshot].map(|more| parts::join([first.clone(), more].concat())).into()
}
