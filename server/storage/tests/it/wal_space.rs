//! Tests of the WAL on a full disk, and after space becomes available again.

use std::io::ErrorKind;

use bytes::Bytes;
use evenkeel_raft::{Entry, HardState, Index, NodeId, Term};
use evenkeel_storage::{Batch, LogStart, Release, Wal, WalError};
use evenkeel_storage_fixtures::{TestDisk, entry, options, run};

const SEGMENT_BYTES: u32 = 64 << 10;

fn vote(term: u64) -> Batch<'static> {
    Batch { hard_state: Some(HardState { term: Term(term), vote: Some(NodeId(2)) }), ..Batch::default() }
}

fn batch(entries: &[Entry]) -> Batch<'_> {
    Batch { entries, ..Batch::default() }
}

/// Commits entries of 1,000 bytes until one does not fit. Gives that one, and how many went in since the log was short.
async fn fill(wal: &mut Wal) -> (Entry, usize) {
    let mut index = wal.last().0;
    let mut since_short = 0;
    loop {
        index = index.next();
        let next = entry(1, index.0, 1000, 0);
        since_short += usize::from(wal.lacks_next_segment());
        match wal.commit(batch(std::slice::from_ref(&next))).await {
            Ok(_) => {}
            Err(WalError::NoRoom { .. }) => return (next, since_short),
            Err(error) => panic!("{error}"),
        }
    }
}

async fn seek_all(wal: &mut Wal) {
    while wal.lacks_next_segment() {
        assert!(wal.retry_preallocation().await.unwrap(), "there is room");
    }
}

#[test]
fn full_disk_is_known_early_and_the_log_goes_on_when_there_is_room() {
    for reason in [ErrorKind::StorageFull, ErrorKind::QuotaExceeded] {
        let disk = TestDisk::new();
        run(async {
            let mut wal = Wal::create(disk.shared(), options(SEGMENT_BYTES)).await.unwrap();
            disk.set_full(Some(reason));
            let (waiting, since_short) = fill(&mut wal).await;
            assert!(20 < since_short, "it was short for the last {since_short} entries only");
            assert!(!wal.retry_preallocation().await.unwrap(), "the disk is still full");
            for term in 2..10 {
                wal.commit(vote(term)).await.unwrap();
            }
            let refused = wal.commit(batch(std::slice::from_ref(&waiting))).await;
            assert!(matches!(refused, Err(WalError::NoRoom { .. })), "{refused:?}");

            disk.set_full(None);
            seek_all(&mut wal).await;
            wal.commit(batch(std::slice::from_ref(&waiting))).await.unwrap();
            drop(wal);
            let (wal, recovered) = Wal::open(disk.shared(), options(SEGMENT_BYTES), LogStart::BEGINNING).await.unwrap();
            assert_eq!(recovered.hard_state.term, Term(9));
            assert_eq!(wal.last().0, waiting.index);
            let entries: Vec<Entry> = recovered.entries.into_iter().map(|(entry, _)| entry).collect();
            let expected = (1..=waiting.index.0).map(|index| entry(1, index, 1000, 0));
            assert_eq!(entries, expected.collect::<Vec<_>>());
        });
    }
}

/// Freed segments end a shortage for good: a full disk that has room by then is not one when they are used up.
#[test]
fn shortage_ends_with_the_first_segment_that_is_freed() {
    let disk = TestDisk::new();
    run(async {
        let mut wal = Wal::create(disk.shared(), options(SEGMENT_BYTES)).await.unwrap();
        for index in 1..100 {
            wal.commit(batch(&[entry(1, index, 1000, 0)])).await.unwrap();
        }
        disk.set_full(Some(ErrorKind::StorageFull));
        while !wal.lacks_next_segment() {
            wal.commit(batch(&[entry(1, wal.last().0.next().0, 1000, 0)])).await.unwrap();
        }
        let (last, term) = wal.last();
        let start = wal.values().log_start(last, term);
        let unused = wal.values().unused_segments();
        let released = wal.release(Release { keep_from: last.next(), start, unused: &unused }).await.unwrap();
        assert!(!released.recycled.is_empty());
        disk.set_full(None);
        for index in last.next().0..last.0 + 300 {
            assert!(!wal.lacks_next_segment(), "at entry {index}");
            wal.commit(batch(&[entry(1, index, 1000, 0)])).await.unwrap();
        }
    });
}

/// It may be started again meanwhile, and lead if it is alone.
#[test]
fn log_on_a_full_disk_opens_and_takes_what_a_leader_needs() {
    let disk = TestDisk::new();
    run(async {
        let mut wal = Wal::create(disk.shared(), options(SEGMENT_BYTES)).await.unwrap();
        disk.set_full(Some(ErrorKind::StorageFull));
        let (waiting, _) = fill(&mut wal).await;
        drop(wal);
        let (mut wal, recovered) = Wal::open(disk.shared(), options(SEGMENT_BYTES), LogStart::BEGINNING).await.unwrap();
        assert_eq!(recovered.entries.last().unwrap().0.index, waiting.index.prev());
        let refused = wal.commit(batch(std::slice::from_ref(&waiting))).await;
        assert!(matches!(refused, Err(WalError::NoRoom { .. })), "what is kept for votes is still kept: {refused:?}");
        wal.commit(vote(2)).await.unwrap();
        wal.commit(batch(&[entry(2, waiting.index.0, 0, 0)])).await.unwrap();
    });
}

#[test]
fn record_with_a_segment_of_its_own_leaves_nothing_behind_when_that_does_not_fit() {
    let disk = TestDisk::new();
    run(async {
        let mut wal = Wal::create(disk.shared(), options(SEGMENT_BYTES)).await.unwrap();
        let used = disk.used();
        let long = entry(1, 1, 2 * SEGMENT_BYTES as usize, 0);
        disk.set_full(Some(ErrorKind::StorageFull));
        let refused = wal.commit(batch(std::slice::from_ref(&long))).await;
        assert!(matches!(refused, Err(WalError::NoRoom { .. })), "{refused:?}");
        assert_eq!(disk.used(), used);
        disk.set_full(None);
        wal.commit(batch(&[long])).await.unwrap();
        assert_eq!(wal.last().0, Index(1));
    });
}

#[test]
fn room_held_for_later_segments_can_be_given_back() {
    let disk = TestDisk::new();
    run(async {
        let mut wal = Wal::create(disk.shared(), options(SEGMENT_BYTES)).await.unwrap();
        let used = disk.used();
        wal.commit(batch(&[entry(1, 1, 20_000, 0)])).await.unwrap();
        assert!(used < disk.used(), "the next segment is being prepared");
        disk.set_full(Some(ErrorKind::StorageFull));
        wal.free_spare().await.unwrap();
        assert_eq!(disk.used(), used);
        fill(&mut wal).await;
        disk.set_full(None);
        seek_all(&mut wal).await;
    });
}

/// Where a write needs room that was there before (a file system that never overwrites), what the disk holds is unknown.
#[test]
fn lack_of_space_for_what_was_written_through_before_is_final() {
    let disk = TestDisk::new();
    run(async {
        let mut wal = Wal::create(disk.shared(), options(SEGMENT_BYTES)).await.unwrap();
        disk.set_fuse(0, ErrorKind::StorageFull);
        let failed = wal.commit(Batch { carries: &[Bytes::from_static(b"x")], ..Batch::default() }).await;
        assert!(matches!(failed, Err(WalError::Io { .. })), "{failed:?}");
        disk.clear_fuse();
        assert!(matches!(wal.commit(vote(1)).await, Err(WalError::Poisoned { .. })));
        assert!(matches!(wal.retry_preallocation().await, Err(WalError::Poisoned { .. })));
    });
}
