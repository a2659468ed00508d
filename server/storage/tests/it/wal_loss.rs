//! Tests of data loss at the end of the WAL. The loss must be detected, bounded and remembered, and an operator must be
//! able to accept it.

use std::collections::BTreeMap;
use std::io::ErrorKind;

use evenkeel_raft::{ConfigEntry, Entry, HardState, Index, MissingEntries, NodeId, Payload, Position, Term};
use evenkeel_storage::wal::remains::Remains;
use evenkeel_storage::wal::{END_FILE, LossKind, Salvage, Survey, segment_path};
use evenkeel_storage::{Batch, LogStart, ValueLocation, Wal, WalError};
use evenkeel_storage_fixtures::{Chance, IDENTITY, Keep, TestDisk, entry, options, payload, read, run};
use proptest::prelude::*;

const SEGMENT_BYTES: u32 = 64 << 10;
const BLOCK: usize = 4096;
const VOTE: HardState = HardState { term: Term(1), vote: Some(NodeId(7)) };

/// A WAL whose process was killed after it had acknowledged all its entries.
struct Killed {
    disk: TestDisk,
    entries: Vec<(Entry, ValueLocation)>,
    last_batch: ValueLocation,
    /// The disk before the last batch.
    earlier: TestDisk,
}

/// Each entry is a batch, and the last one has a vote too. The end file covers the last batch only if it is `recorded`.
fn killed(count: u64, recorded: bool) -> Killed {
    let disk = TestDisk::new();
    let mut killed =
        Killed { disk: disk.clone(), entries: Vec::new(), last_batch: ValueLocation::default(), earlier: disk.copy() };
    run(async {
        let mut wal = Wal::create(disk.shared(), options(SEGMENT_BYTES)).await.unwrap();
        for index in 1..=count {
            wal.sync_end_file().await.unwrap();
            killed.earlier = disk.copy();
            let entries = [entry(1, index, 2_500, 0)];
            let hard_state = Some(if index == count { VOTE } else { HardState { vote: None, ..VOTE } });
            let done = wal.commit(Batch { hard_state, entries: &entries, ..Batch::default() }).await.unwrap();
            killed.last_batch = done.batches[0];
            killed.entries.extend(entries.into_iter().zip(done.places));
        }
        if recorded {
            wal.update_end_file().await.unwrap();
        }
    });
    killed
}

fn survey(disk: &TestDisk) -> Survey {
    run(Wal::survey(disk.shared(), options(SEGMENT_BYTES), LogStart::BEGINNING)).unwrap()
}

fn open(disk: &TestDisk) -> Result<(Wal, evenkeel_storage::Recovered), WalError> {
    run(Wal::open(disk.shared(), options(SEGMENT_BYTES), LogStart::BEGINNING))
}

fn flip(disk: &TestDisk, at: ValueLocation) {
    disk.edit(&segment_path(at.segment), |bytes| bytes[at.offset as usize] ^= 1);
}

fn position(index: u64) -> Position {
    Position { term: Term(1), index: Index(index) }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, failure_persistence: None, ..ProptestConfig::default() })]

    /// Whatever happens to one file, the member either refuses, or knows its vote and how far its log had reached.
    #[test]
    fn no_fault_of_one_file_goes_unnoticed(count in 1..60_u64, recorded: bool, seed: u64) {
        let Killed { disk, last_batch, earlier, .. } = killed(count, recorded);
        let chance = &mut Chance::new(seed);
        let segment = if chance.one_in(3) { 1 + chance.below(last_batch.segment.into()) as u32 } else { last_batch.segment };
        let file = if chance.one_in(8) { END_FILE.to_owned() } else { segment_path(segment) };
        let older = if segment < last_batch.segment || 512 < last_batch.offset || count == 1 { earlier.bytes(&file) } else { vec![] };
        let len = disk.bytes(&file).len();
        let near_the_end = (last_batch.offset as usize + chance.below(last_batch.len.into()) as usize).min(len - 1);
        let at = if chance.one_in(2) { near_the_end } else { chance.below(len as u64) as usize };
        let block = at / BLOCK * BLOCK..len.min(at / BLOCK * BLOCK + BLOCK);
        let source = chance.below((len - block.len()) as u64 / BLOCK as u64 + 1) as usize * BLOCK;
        match chance.below(7) {
            0 => disk.edit(&file, |bytes| bytes[at] ^= 1 << (at % 8)),
            1 => disk.edit(&file, |bytes| bytes[block].fill(0)),
            2 if older.len() == len => disk.edit(&file, |bytes| bytes[block.clone()].copy_from_slice(&older[block])),
            3 => disk.edit(&file, |bytes| bytes.copy_within(source..source + block.len(), block.start)),
            4 => disk.edit(&file, |bytes| bytes.truncate(at)),
            // Without the end file's record, this would be a consistent rollback of the whole directory.
            5 if recorded => disk.edit(&file, |bytes| *bytes = older),
            _ => disk.remove_quietly(&file),
        }
        let opened = run(async { Wal::survey(disk.shared(), options(SEGMENT_BYTES), LogStart::BEGINNING).await?.open().await });
        if let Ok((wal, recovered)) = opened {
            let reached = wal.missing_entries().map_or(wal.last().0, |missing| missing.last.index);
            prop_assert_eq!((reached, recovered.hard_state), (Index(count), VOTE));
        }
    }

    #[test]
    fn a_salvage_can_be_repeated_after_a_power_loss(changes in 0..40_u64, seed: u64) {
        let Killed { disk, entries, .. } = killed(50, true);
        flip(&disk, entries[39].1);
        disk.set_fuse(changes, ErrorKind::Other);
        let _ = salvage(&disk, LogStart::BEGINNING, &[]);
        disk.crash(Keep::Some, &mut Chance::new(seed));
        prop_assert!(open(&disk).is_err(), "nothing takes effect before the checkpoint is published");
        let start = salvage(&disk, LogStart::BEGINNING, &[]).unwrap();
        let (wal, recovered) = run(Wal::open(disk.shared(), options(SEGMENT_BYTES), start)).unwrap();
        prop_assert_eq!((wal.last().0, wal.missing_entries(), recovered.hard_state), (Index(39), None, VOTE));
    }
}

#[test]
fn a_corrupt_last_batch_is_refused_once_the_end_file_covers_it() {
    let Killed { disk, entries, last_batch, .. } = killed(3, true);
    flip(&disk, entries[2].1);
    let error = open(&disk).map(|_| ()).unwrap_err().to_string();
    let place = format!("{}: corrupt at offset {}: ", segment_path(1), last_batch.offset);
    assert!(error.starts_with(&place) && error.contains("affects entry 3.") && error.contains("util check"), "{error}");
    assert_eq!(survey(&disk).loss().unwrap().kind, LossKind::LastBatch);
}

#[test]
fn a_missing_newest_segment_is_refused_even_before_the_end_file_names_it() {
    let count = (1..).find(|count| killed(*count, false).last_batch.segment == 2).unwrap();
    let Killed { disk, .. } = killed(count, false);
    disk.remove_quietly(&segment_path(2));
    let error = open(&disk).map(|_| ()).unwrap_err().to_string();
    assert!(error.starts_with(&segment_path(2)) && error.contains(&format!("entries from {count} on")), "{error}");
}

#[test]
fn older_builds_are_fenced_off_until_missing_entries_are_back() {
    let Killed { disk, entries, .. } = killed(3, true);
    let has_fence = || run(disk.shared().list("wal")).unwrap().contains(&"0000000000000000.seg".to_owned());
    flip(&disk, entries[2].1);
    for _ in 0..2 {
        run(survey(&disk).open()).unwrap();
        disk.crash(Keep::Some, &mut Chance::new(0));
        assert!(has_fence());
    }
    let (mut wal, _) = open(&disk).unwrap();
    run(wal.commit(Batch { entries: &[entries[2].0.clone()], ..Batch::default() })).unwrap();
    run(wal.update_end_file()).unwrap();
    assert!(!has_fence());
}

#[test]
fn a_lost_end_file_is_noticed() {
    let Killed { disk, .. } = killed(3, true);
    assert!(!survey(&disk).has_lost_end_file());
    disk.remove_quietly(END_FILE);
    assert!(survey(&disk).has_lost_end_file());
}

#[test]
fn missing_entries_are_remembered_across_power_losses_until_they_are_back() {
    for (is_certain, changes) in [false, true].into_iter().flat_map(|certain| (0..12).map(move |n| (certain, n))) {
        let Killed { disk, entries, .. } = killed(3, is_certain);
        flip(&disk, entries[2].1);
        disk.set_fuse(changes, ErrorKind::Other);
        let _ = run(survey(&disk).open());
        for _ in 0..2 {
            disk.crash(Keep::Some, &mut Chance::new(changes));
            let (wal, recovered) = run(survey(&disk).open()).unwrap();
            let missing = MissingEntries { last: position(3), is_certain };
            assert_eq!((wal.missing_entries(), recovered.hard_state), (Some(missing), VOTE), "{changes}");
        }
        let (mut wal, _) = open(&disk).unwrap();
        run(wal.commit(Batch { entries: &[entries[2].0.clone()], ..Batch::default() })).unwrap();
        assert_eq!((wal.missing_entries(), open(&disk).unwrap().0.missing_entries()), (None, None));
    }
}

#[test]
fn a_lost_change_of_membership_is_never_taken_for_a_torn_write() {
    let Killed { disk, .. } = killed(1, true);
    let (mut wal, _) = open(&disk).unwrap();
    wal.set_only_member();
    let mut config = ConfigEntry::default();
    config.configuration.voters.extend([NodeId(1), NodeId(2)]);
    let entries = [Entry { term: Term(1), index: Index(2), payload: Payload::Config(config.into()) }];
    flip(&disk, run(wal.commit(Batch { entries: &entries, ..Batch::default() })).unwrap().places[0]);
    assert_eq!(survey(&disk).loss().unwrap().kind, LossKind::Unbounded);
}

#[test]
fn a_log_is_not_created_over_the_end_file_of_one_that_is_gone() {
    let Killed { disk, .. } = killed(1, true);
    disk.remove_quietly(&segment_path(1));
    let error = run(Wal::create(disk.shared(), options(SEGMENT_BYTES))).map(|_| ()).unwrap_err();
    assert!(matches!(&error, WalError::Damaged { what, .. } if what.contains(END_FILE)), "{error}");
}

#[test]
fn a_full_disk_does_not_keep_a_log_without_an_end_file_from_opening() {
    let Killed { disk, .. } = killed(3, true);
    disk.remove_quietly(END_FILE);
    disk.set_full(Some(ErrorKind::StorageFull));
    let (mut wal, _) = open(&disk).unwrap();
    disk.set_full(None);
    run(wal.commit(Batch { entries: &[entry(1, 4, 10, 0)], ..Batch::default() })).unwrap();
    run(wal.update_end_file()).unwrap();
    assert!(survey(&disk).has_end_file());
}

fn salvage(disk: &TestDisk, start: LogStart, values: &[(Entry, ValueLocation)]) -> Result<LogStart, WalError> {
    let ends: BTreeMap<u32, u32> = values.iter().map(|(_, at)| (at.segment, at.offset + at.len)).collect();
    run(async {
        Salvage::read(&disk.shared(), IDENTITY, start).await?.write(&disk.shared(), options(SEGMENT_BYTES), ends).await
    })
}

#[test]
fn a_salvage_loses_no_entry_to_one_flipped_bit_in_a_segment_header() {
    // The magic number, the seed, the padding and the checksum.
    for (segment, byte) in (1..=3).flat_map(|segment| [0, 41, 300, 511].map(|byte| (segment, byte))) {
        let Killed { disk, entries, .. } = killed(50, true);
        disk.edit(&segment_path(segment), |bytes| bytes[byte] ^= 4);
        // The first salvage is interrupted before its checkpoint is published.
        salvage(&disk, LogStart::BEGINNING, &[]).unwrap();
        let start = salvage(&disk, LogStart::BEGINNING, &[]).unwrap();
        let (_, recovered) = run(Wal::open(disk.shared(), options(SEGMENT_BYTES), start)).unwrap();
        let kept = recovered.entries.iter().map(|(entry, _)| entry);
        assert!(kept.eq(entries.iter().map(|(entry, _)| entry)), "segment {segment}, byte {byte}");
    }
}

#[test]
fn a_salvage_loses_only_what_the_checkpoint_does_not_cover() {
    let first = segment_path(1);
    type Fault<'a> = &'a dyn Fn(&Killed);
    // The checkpoint is at entry 30, in the second of three segments. Each fault with the last entry and the values that are left.
    let faults: [(Fault, u64, std::ops::RangeInclusive<usize>); 6] = [
        (&|it| it.disk.edit(&first, |bytes| bytes[..512].fill(0)), 50, 30..=30),
        (&|it| flip(&it.disk, it.entries[27].1), 50, 29..=29),
        (&|it| flip(&it.disk, it.entries[34].1), 34, 30..=30),
        (&|it| it.disk.edit(&first, |bytes| bytes[0] ^= 1), 50, 30..=30),
        (&|it| it.disk.edit(&first, |bytes| bytes.truncate(it.entries[10].1.offset as usize)), 50, 11..=29),
        (&|it| it.disk.remove_quietly(&first), 50, 1..=20),
    ];
    for (number, (fault, last, values_left)) in faults.into_iter().enumerate() {
        let killed = killed(50, true);
        let (covered, after) = killed.entries.split_at(30);
        let start = LogStart { segment: covered[29].1.segment, index: Index(30), term: Term(1) };
        assert_eq!((start.segment, covered[27].1.segment, killed.last_batch.segment), (2, 2, 3));
        fault(&killed);
        let start = salvage(&killed.disk, start, covered).unwrap();
        let (wal, recovered) = run(Wal::open(killed.disk.shared(), options(SEGMENT_BYTES), start)).unwrap();
        let kept: Vec<&Entry> = recovered.entries.iter().map(|(entry, _)| entry).collect();
        assert_eq!(kept, Vec::from_iter(after[..last as usize - 30].iter().map(|(entry, _)| entry)), "fault {number}");
        let readable = covered.iter().filter(|(entry, at)| read(&wal.values(), *at, payload(entry)).is_ok()).count();
        assert!(values_left.contains(&readable), "fault {number}: {readable} values are left");
    }
}

#[test]
fn a_later_batch_without_entries_does_not_hide_a_loss_from_salvage() {
    let Killed { disk, entries, .. } = killed(3, true);
    let (mut wal, _) = open(&disk).unwrap();
    let hard_state = Some(HardState { term: Term(2), vote: None });
    run(wal.commit(Batch { hard_state, ..Batch::default() })).unwrap();
    run(wal.sync_end_file()).unwrap();
    let remains = || run(Remains::read(&disk.shared(), Some(IDENTITY), 0)).unwrap();
    assert!(remains().has_end);
    flip(&disk, entries[2].1);
    assert_eq!((remains().entries.len(), remains().has_end), (2, false));
}
