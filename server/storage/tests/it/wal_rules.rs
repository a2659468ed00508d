//! Tests of the WAL in normal operation and after its first I/O failure.

use std::collections::BTreeSet;
use std::io::ErrorKind;

use bytes::Bytes;
use evenkeel_raft::{HardState, Index, NodeId, Term};
use evenkeel_storage::{
    Batch, Committed, Disk, LogStart, Options, Purpose, Release, ValueError, ValueLocation, ValueRequest, Wal,
    WalError, value_crc,
};
use evenkeel_storage_fixtures::{Chance, Keep, TestDisk, entry, noise, options, payload, read, run};

const BEGINNING: LogStart = LogStart::BEGINNING;

async fn create(disk: &TestDisk) -> Wal {
    Wal::create(disk.shared(), options(8192)).await.unwrap()
}

async fn append(wal: &mut Wal, index: u64, len: usize) -> Committed {
    wal.commit(Batch { entries: &[entry(1, index, len, 0)], ..Batch::default() }).await.unwrap()
}

#[test]
fn what_was_committed_is_recovered_with_its_places() {
    let disk = TestDisk::new();
    run(async {
        let hard_state = HardState { term: Term(3), vote: Some(NodeId(2)) };
        let entries = [entry(2, 1, 0, 0), entry(2, 2, 50, 0), entry(3, 3, 7000, 0), entry(3, 4, 9000, 0)];
        let mut wal = create(&disk).await;
        let done =
            wal.commit(Batch { hard_state: Some(hard_state), entries: &entries, ..Batch::default() }).await.unwrap();
        assert_eq!(done.batches.iter().map(|batch| u64::from(batch.len)).sum::<u64>(), done.bytes_written);
        drop(wal);
        let (wal, recovered) = Wal::open(disk.shared(), options(8192), BEGINNING).await.unwrap();
        assert_eq!(recovered.hard_state, hard_state);
        assert_eq!(recovered.base, (Index(0), Term(0)));
        assert_eq!(recovered.entries, entries.into_iter().zip(done.places).collect::<Vec<_>>());
        assert_eq!(recovered.repaired, None);
        assert_eq!(wal.last(), (Index(4), Term(3)));
    });
}

#[test]
fn batch_is_one_write_and_one_sync_and_in_a_cluster_a_write_of_the_trailer() {
    for (is_only_member, changes) in [(true, 2), (false, 3)] {
        let disk = TestDisk::new();
        run(async {
            let mut wal = Wal::create(disk.shared(), options(1 << 20)).await.unwrap();
            if is_only_member {
                wal.set_only_member();
            }
            let before = disk.changes();
            let entries: Vec<_> = (1..=20).map(|index| entry(1, index, 30, 0)).collect();
            wal.commit(Batch { entries: &entries, ..Batch::default() }).await.unwrap();
            assert_eq!(disk.changes() - before, changes);
            wal.commit(Batch::default()).await.unwrap();
            assert_eq!(disk.changes() - before, changes, "an empty batch costs nothing");
        });
    }
}

#[test]
fn failed_write_or_sync_is_the_last() {
    for fuse in 0..8 {
        let disk = TestDisk::new();
        run(async {
            let mut wal = create(&disk).await;
            disk.set_fuse(fuse, ErrorKind::Other);
            let mut index = 0;
            let error = loop {
                index += 1;
                if let Err(error) = wal.commit(Batch { entries: &[entry(1, index, 3000, 0)], ..Batch::default() }).await
                {
                    break error;
                }
            };
            assert!(matches!(&error, WalError::Io { source, .. } if source.kind() == ErrorKind::Other), "{error}");
            disk.clear_fuse();
            let before = disk.changes();
            let again = wal.commit(Batch { carries: &[Bytes::from_static(b"x")], ..Batch::default() }).await;
            assert!(matches!(again, Err(WalError::Poisoned { .. })), "{again:?}");
            let unused = BTreeSet::new();
            let release = wal.release(Release { keep_from: Index(9), start: BEGINNING, unused: &unused }).await;
            assert!(matches!(release, Err(WalError::Poisoned { .. })), "{release:?}");
            assert_eq!(disk.changes(), before, "something was retried");
        });
    }
}

#[test]
fn record_that_is_too_long_is_refused_before_anything_is_written() {
    let disk = TestDisk::new();
    run(async {
        let mut wal = create(&disk).await;
        let before = disk.changes();
        let huge = Bytes::from(vec![0; evenkeel_storage::RECORD_BYTES_MAX]);
        let refused = wal.commit(Batch { carries: &[huge], ..Batch::default() }).await;
        assert!(matches!(refused, Err(WalError::TooLarge { .. })), "{refused:?}");
        assert_eq!(disk.changes(), before);
        append(&mut wal, 1, 10).await;
    });
}

#[test]
#[should_panic(expected = "would leave a gap")]
fn gap_never_reaches_the_disk() {
    let disk = TestDisk::new();
    run(async {
        let mut wal = create(&disk).await;
        append(&mut wal, 2, 10).await;
    });
}

#[test]
fn long_batch_is_cut_into_several() {
    let disk = TestDisk::new();
    run(async {
        let mut wal = Wal::create(disk.shared(), options(64 << 20)).await.unwrap();
        let carries: Vec<Bytes> = (0..10).map(|_| Bytes::from(vec![1; 1 << 20])).collect();
        let done = wal.commit(Batch { carries: &carries, ..Batch::default() }).await.unwrap();
        assert_eq!(done.batches.len(), 4);
        assert_eq!(wal.current_segment(), 1);
    });
}

#[test]
fn next_segment_is_prepared_while_the_current_one_fills() {
    let disk = TestDisk::new();
    run(async {
        let mut wal = create(&disk).await;
        let mut index = 0;
        let mut dearest = 0;
        while wal.current_segment() < 6 {
            index += 1;
            let before = disk.changes();
            append(&mut wal, index, 300).await;
            dearest = dearest.max(disk.changes() - before);
        }
        // Batch, header, each with its sync; name, directory; at most one piece of zeros, and a new spare.
        assert!(dearest <= 2 + 2 + 2 + 2 + 1, "a commit made {dearest} changes");
    });
}

#[test]
fn next_segment_is_there_in_time_for_large_entries() {
    let disk = TestDisk::new();
    run(async {
        let mut wal = Wal::create(disk.shared(), options(16 << 20)).await.unwrap();
        let mut index = 0;
        let mut dearest = 0;
        while wal.current_segment() < 3 {
            index += 1;
            let before = disk.changes();
            append(&mut wal, index, 3 << 19).await;
            dearest = dearest.max(disk.changes() - before);
        }
        // As above, but for three pieces of zeros and a rest, the batch's trailer, and the finished segment's with its sync.
        assert!(dearest <= 2 + 2 + 2 + 4 * 2 + 1 + 1 + 2, "a commit made {dearest} changes");
    });
}

#[test]
fn create_refuses_to_overwrite_a_log() {
    let disk = TestDisk::new();
    run(async {
        assert!(!Wal::exists(&disk).await.unwrap());
        let mut wal = create(&disk).await;
        assert!(Wal::exists(&disk).await.unwrap());
        Wal::discard(&disk).await.unwrap();
        drop(std::mem::replace(&mut wal, create(&disk).await));
        append(&mut wal, 1, 10).await;
        let again = Wal::create(disk.shared(), options(8192)).await.map(|_| ()).unwrap_err();
        assert!(matches!(again, WalError::Exists), "{again}");
        let discarded = Wal::discard(&disk).await.unwrap_err();
        assert!(matches!(discarded, WalError::NotEmpty { .. }), "{discarded}");
        Wal::open(disk.shared(), options(8192), BEGINNING).await.unwrap();
    });
}

#[test]
fn older_checkpoint_than_the_log_reaches_back_to_is_refused() {
    let disk = TestDisk::new();
    run(async {
        let mut wal = create(&disk).await;
        for index in 1..=60 {
            append(&mut wal, index, 500).await;
        }
        let unused = wal.values().unused_segments();
        let start = wal.values().log_start(Index(50), Term(1));
        let released = wal.release(Release { keep_from: Index(51), start, unused: &unused }).await.unwrap();
        assert!(!released.recycled.is_empty() && !released.removed.is_empty(), "{released:?}");
        drop(wal);
        let error = |start| run(Wal::open(disk.shared(), options(8192), start)).map(|_| ()).unwrap_err();
        assert!(matches!(error(BEGINNING), WalError::MissingSegment { .. }));
        let too_old = LogStart { index: Index(10), ..start };
        assert!(matches!(error(too_old), WalError::Gap { checkpoint: Index(10), .. }));
        Wal::open(disk.shared(), options(8192), start).await.unwrap();
    });
}

#[test]
fn segment_stays_while_anything_in_it_is_needed() {
    let disk = TestDisk::new();
    run(async {
        let mut wal = create(&disk).await;
        let mut places = Vec::new();
        for index in 1..=60 {
            places.extend(append(&mut wal, index, 500).await.places);
        }
        let values = wal.values();
        let all: BTreeSet<u32> = values.unused_segments();
        let start = values.log_start(Index(60), Term(1));
        let freed = async |wal: &mut Wal, keep_from, start, unused: &BTreeSet<u32>| {
            let released = wal.release(Release { keep_from: Index(keep_from), start, unused }).await.unwrap();
            [released.recycled, released.removed].concat()
        };
        assert_eq!(freed(&mut wal, 1, start, &all).await, [], "entries are needed");
        assert_eq!(freed(&mut wal, 61, BEGINNING, &all).await, [], "the checkpoint begins there");
        assert_eq!(freed(&mut wal, 61, start, &BTreeSet::new()).await, [], "the checkpoint points there");
        values.add_live(places[0].segment, 500).unwrap();
        let gone = freed(&mut wal, 61, start, &all).await;
        assert!(!gone.is_empty() && !gone.contains(&places[0].segment), "a value is needed");
        let dead = places[20];
        assert!(matches!(read(&values, dead, b""), Err(ValueError::Gone { .. })));
        assert!(matches!(values.add_live(dead.segment, 1), Err(ValueError::Gone { .. })));
        values.sub_live(places[0].segment, 500);
        assert_eq!(freed(&mut wal, 61, start, &all).await, [places[0].segment]);
    });
}

#[test]
fn disk_use_is_bounded_when_everything_is_released() {
    let disk = TestDisk::new();
    run(async {
        let mut wal = create(&disk).await;
        for index in 1..=300 {
            append(&mut wal, index, 700).await;
            let values = wal.values();
            let start = values.log_start(Index(index), Term(1));
            let unused = values.unused_segments();
            wal.release(Release { keep_from: Index(index + 1), start, unused: &unused }).await.unwrap();
            assert!(wal.disk_bytes() <= 4 * 8192, "{} bytes", wal.disk_bytes());
            assert!(disk.list("wal").await.unwrap().len() <= 4);
        }
    });
}

#[test]
fn values_can_be_moved_out_of_an_old_segment() {
    let disk = TestDisk::new();
    run(async {
        let mut wal = create(&disk).await;
        let mut kept = Vec::new();
        for index in 1..=60 {
            kept.extend(append(&mut wal, index, 500).await.places);
        }
        let old = kept.iter().take_while(|place| place.segment == 1).count();
        let carries: Vec<Bytes> =
            (1..=old as u64).map(|index| Bytes::copy_from_slice(payload(&entry(1, index, 500, 0)))).collect();
        assert!(5 < old, "{old} values");
        let moved = wal.commit(Batch { carries: &carries, ..Batch::default() }).await.unwrap().carry_places;
        drop(wal);
        disk.crash(Keep::None, &mut Chance::new(1));
        let (wal, _) = Wal::open(disk.shared(), options(8192), BEGINNING).await.unwrap();
        for (place, bytes) in moved.iter().zip(&carries) {
            assert_eq!(read(&wal.values(), *place, bytes).unwrap(), bytes);
        }
    });
}

#[test]
fn part_of_a_payload_is_a_value() {
    let disk = TestDisk::new();
    run(async {
        let mut wal = create(&disk).await;
        let whole = noise(1000, 9);
        let place =
            wal.commit(Batch { carries: std::slice::from_ref(&whole), ..Batch::default() }).await.unwrap().carry_places
                [0];
        let values = wal.values();
        let part = &whole[100..350];
        let inside = ValueLocation { offset: place.offset + 100, len: 250, ..place };
        for _ in 0..2 {
            assert_eq!(read(&values, inside, part).unwrap(), part);
        }
        let beside = ValueLocation { offset: inside.offset + 1, ..inside };
        assert!(matches!(read(&values, beside, part), Err(ValueError::Damaged { .. })));
        let endless = ValueLocation { offset: 8000, len: u32::MAX, ..place };
        assert!(matches!(read(&values, endless, part), Err(ValueError::Damaged { .. })));
        let nowhere = ValueLocation { segment: 9, offset: 0, len: 1 };
        assert!(matches!(read(&values, nowhere, part), Err(ValueError::Gone { segment: 9 })));
    });
}

#[test]
fn values_are_read_together_and_fail_alone() {
    let disk = TestDisk::new();
    run(async {
        let mut wal = Wal::create(disk.shared(), Options { cache_bytes: 0, ..options(1 << 20) }).await.unwrap();
        let bytes: Vec<Bytes> = (0..40).map(|number| noise(300, number)).collect();
        let places = wal.commit(Batch { carries: &bytes, ..Batch::default() }).await.unwrap().carry_places;
        let values = wal.values();
        // In any order, and some of them twice.
        let asked = || (0..80).map(|number| number * 7 % 40);
        let wanted: Vec<ValueRequest> =
            asked().map(|number| ValueRequest { place: places[number], crc: value_crc(&bytes[number]) }).collect();
        let before = disk.reads();
        let found = values.read(&wanted, Purpose::Serve).await;
        assert!(asked().zip(found).all(|(number, found)| found.unwrap() == bytes[number]));
        assert_eq!(disk.reads() - before, 1, "neighbours are one read");

        disk.set_bad_byte("wal/0000000000000001.seg", u64::from(places[5].offset) + 9);
        for (number, found) in asked().zip(values.read(&wanted, Purpose::Serve).await) {
            match found {
                Ok(found) => assert_eq!((number != 5, found), (true, bytes[number].clone())),
                Err(error) => assert!(number == 5 && matches!(error, ValueError::Io { .. }), "{number}: {error}"),
            }
        }
    });
}

#[test]
fn a_list_leaves_in_memory_only_what_is_dear_to_read_again() {
    let disk = TestDisk::new();
    run(async {
        let mut wal = Wal::create(disk.shared(), Options { cache_bytes: 1 << 20, ..options(1 << 20) }).await.unwrap();
        let bytes: Vec<Bytes> = (0..200).map(|number| noise(300, number)).collect();
        let places = wal.commit(Batch { carries: &bytes, ..Batch::default() }).await.unwrap().carry_places;
        let values = wal.values();
        let reads = async |asked: &[usize]| {
            let wanted = |&number: &usize| ValueRequest { place: places[number], crc: value_crc(&bytes[number]) };
            let before = disk.reads();
            let gathered = values.gather(&Vec::from_iter(asked.iter().map(wanted)), Purpose::List).await;
            assert!(asked.iter().enumerate().all(|(nth, number)| gathered.get(nth).unwrap() == bytes[*number]));
            disk.reads() - before
        };
        let nearly_one_run = Vec::from_iter((0..60).chain([199]));
        assert_eq!([reads(&nearly_one_run).await, reads(&nearly_one_run).await], [2, 2]);
        assert_eq!([reads(&[199, 0, 100]).await, reads(&[100, 150, 0, 199]).await], [3, 1]);
    });
}

#[test]
fn only_many_scattered_values_are_read_ahead() {
    let disk = TestDisk::new();
    run(async {
        let mut wal = Wal::create(disk.shared(), options(2 << 20)).await.unwrap();
        let bytes: Vec<Bytes> = (0..200).map(|number| noise(5_000, number)).collect();
        let places = wal.commit(Batch { carries: &bytes, ..Batch::default() }).await.unwrap().carry_places;
        for (step, is_announced) in [(1, false), (2, true), (50, false)] {
            let wanted = places.iter().copied().step_by(step);
            wal.values().read_ahead(wanted.clone().rev());
            let ranges = wanted.map(|place| u64::from(place.offset)..u64::from(place.offset + place.len));
            assert_eq!(disk.take_announced(), Vec::from_iter(ranges.filter(|_| is_announced)), "{step}");
        }
    });
}
