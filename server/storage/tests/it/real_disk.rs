//! Tests of the WAL and checkpoints on a real file system.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "looks behind the seam")]

use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;

use bytes::Bytes;
use evenkeel_raft::{Index, Term};
use evenkeel_storage::checkpoint::newest;
use evenkeel_storage::real::{OpenError, RealDisk};
use evenkeel_storage::{
    Batch, CheckpointHeader, CheckpointWriter, Disk, LogStart, OPEN_SEGMENTS_MAX, OpenMode, Purpose, ReadPriority,
    Release, ValueRequest, Wal, value_crc,
};
use evenkeel_storage_fixtures::{IDENTITY, entry, options, payload, run};

fn open(dir: &tempfile::TempDir) -> Arc<dyn Disk> {
    Arc::new(RealDisk::open(dir.path().join("data"), false).unwrap())
}

#[test]
fn log_and_checkpoint_survive_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let entries: Vec<_> = (1..=200).map(|index| entry(1, index, 900, 0)).collect();
    let start = run(async {
        let mut wal = Wal::create(open(&dir), options(64 << 10)).await.unwrap();
        for entry in &entries {
            wal.commit(Batch { entries: std::slice::from_ref(entry), ..Batch::default() }).await.unwrap();
        }
        wal.values().log_start(Index(150), Term(1))
    });
    run(async {
        let disk = open(&dir);
        let mut writer =
            CheckpointWriter::create(disk.clone(), CheckpointHeader { format: 1, identity: IDENTITY, start })
                .await
                .unwrap();
        assert!(!writer.push(1, b"record"));
        writer.finish().await.unwrap();
    });
    run(async {
        let disk = open(&dir);
        let found = newest(&*disk, IDENTITY).await.unwrap().reader.unwrap().header().start;
        assert_eq!(found, start);
        let (mut wal, recovered) = Wal::open(disk, options(64 << 10), found).await.unwrap();
        let base = recovered.base.0.0 as usize;
        let found: Vec<_> = recovered.entries.into_iter().map(|(entry, _)| entry).collect();
        assert_eq!(found, entries[base..]);
        let unused = wal.values().unused_segments();
        let released = wal.release(Release { keep_from: Index(151), start, unused: &unused }).await.unwrap();
        assert!(!released.recycled.is_empty());
    });
    let files = run(open(&dir).list("wal")).unwrap();
    assert!(files.iter().all(|file| file.ends_with(".seg") || file.ends_with(".spare")), "{files:?}");
}

/// Segments of this directory that the process has open.
#[cfg(target_os = "linux")]
fn open_segments(dir: &tempfile::TempDir) -> usize {
    let descriptors = std::fs::read_dir("/proc/self/fd").unwrap().map(|entry| entry.unwrap().path());
    let files = descriptors.filter_map(|path| std::fs::read_link(path).ok());
    files.filter(|file| file.starts_with(dir.path()) && file.to_string_lossy().ends_with(".seg")).count()
}

/// Another thread closes the files, so this waits for it.
#[cfg(target_os = "linux")]
fn assert_open_at_most(dir: &tempfile::TempDir, most: usize) {
    let began = std::time::Instant::now();
    while most < open_segments(dir) {
        assert!(began.elapsed().as_secs() < 10, "{} segments stay open", open_segments(dir));
        std::thread::yield_now();
    }
}

/// Returns whether this file system can read from the page cache without waiting. tmpfs, for example, may not.
#[cfg(target_os = "linux")]
fn supports_cached_reads(dir: &tempfile::TempDir) -> bool {
    use rustix::io::{Errno, ReadWriteFlags, preadv2};
    let path = dir.path().join("probe");
    std::fs::write(&path, "x").unwrap();
    let file = std::fs::File::open(path).unwrap();
    let mut byte = [0];
    preadv2(file, &mut [std::io::IoSliceMut::new(&mut byte)], 0, ReadWriteFlags::NOWAIT) != Err(Errno::OPNOTSUPP)
}

#[cfg(target_os = "linux")]
#[test]
fn a_direct_read_appends_the_right_value_or_reports_a_gap() {
    let dir = tempfile::tempdir().unwrap();
    run(async {
        let mut wal = Wal::create(open(&dir), options(64 << 10)).await.unwrap();
        let entries = [entry(1, 1, 4_000, 0)];
        let place = wal.commit(Batch { entries: &entries, ..Batch::default() }).await.unwrap().places[0];
        let right = ValueRequest { place, crc: value_crc(payload(&entries[0])) };
        let elsewhere = |segment, offset| ValueRequest {
            place: evenkeel_storage::ValueLocation { segment, offset, ..place },
            ..right
        };
        let wanted = [
            ValueRequest { crc: right.crc ^ 1, ..right },
            elsewhere(place.segment, place.offset + 1),
            elsewhere(place.segment, u32::MAX),
            elsewhere(place.segment + 9, place.offset),
            right,
        ];
        let began = std::time::Instant::now();
        let is_supported = supports_cached_reads(&dir);
        let len = place.len as usize + 1;
        // An attempt can fail while the disk is busy with the next segment, or if the page has been evicted.
        loop {
            let mut out = Vec::new();
            let gaps = wal.values().append_cached(&wanted, &mut out, |number, out| out.push(number as u8));
            assert_eq!(gaps[..4], [0, 1, 2, 3].map(|number| (number, number * len + 1..(number + 1) * len)));
            assert_eq!(Vec::from_iter(out.iter().step_by(len).copied()), [0, 1, 2, 3, 4]);
            if gaps.len() == 4 {
                break assert_eq!(&out[4 * len + 1..], payload(&entries[0]));
            } else if !is_supported {
                break;
            }
            assert!(began.elapsed().as_secs() < 30, "the value is never read from the page cache");
            wal.values().read(&[right], Purpose::Verify).await.pop().unwrap().unwrap();
        }
    });
}

#[cfg(target_os = "linux")]
#[test]
fn a_log_of_many_segments_keeps_few_of_them_open() {
    let dir = tempfile::tempdir().unwrap();
    let entries: Vec<_> = (1..=300).map(|index| entry(1, index, 2_000, 0)).collect();
    let mut places = Vec::new();
    run(async {
        let mut wal = Wal::create(open(&dir), options(4 << 10)).await.unwrap();
        for entry in &entries {
            let batch = Batch { entries: std::slice::from_ref(entry), ..Batch::default() };
            places.extend(wal.commit(batch).await.unwrap().places);
        }
        assert_open_at_most(&dir, OPEN_SEGMENTS_MAX);
    });
    run(async {
        let (wal, _) = Wal::open(open(&dir), options(4 << 10), LogStart::BEGINNING).await.unwrap();
        let wanted: Vec<_> = places
            .iter()
            .zip(&entries)
            .map(|(place, entry)| ValueRequest { place: *place, crc: value_crc(payload(entry)) })
            .collect();
        assert!(2 * OPEN_SEGMENTS_MAX < wal.values().segments().len());
        for wanted in &wanted {
            wal.values().read(std::slice::from_ref(wanted), Purpose::PassOn).await.pop().unwrap().unwrap();
        }
        // The one being written has a second file, its writer's.
        assert_open_at_most(&dir, OPEN_SEGMENTS_MAX + 1);
        for value in wal.values().read(&wanted, Purpose::PassOn).await {
            value.unwrap();
        }
    });
}

#[test]
fn second_user_of_a_directory_is_told_so() {
    let dir = tempfile::tempdir().unwrap();
    let first = open(&dir);
    let second = RealDisk::open(dir.path().join("data"), false).map(|_| ()).unwrap_err();
    assert!(matches!(second, OpenError::Locked { .. }));
    let text = second.to_string();
    assert!(
        text.contains("data is in use by another process: stop that process, or choose another --data-dir"),
        "{text}"
    );
    drop(first);
    drop(open(&dir));
}

#[test]
fn unusable_directory_is_named() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("file"), b"").unwrap();
    let error = RealDisk::open(dir.path().join("file/data"), false).map(|_| ()).unwrap_err().to_string();
    assert!(error.contains("file/data"), "{error}");
}

#[test]
fn nobody_else_may_read_the_data() {
    let dir = tempfile::tempdir().unwrap();
    let disk = open(&dir);
    run(disk.create_dir_all("a/b")).unwrap();
    run(disk.open("a/b/file", OpenMode::Create)).unwrap();
    for (path, mode) in [("data", 0o700), ("data/a", 0o700), ("data/a/b", 0o700), ("data/a/b/file", 0o600)] {
        let found = std::fs::metadata(dir.path().join(path)).unwrap().permissions().mode() & 0o777;
        assert_eq!(found, mode, "{path}: {found:o}");
    }
}

#[test]
fn writes_are_seen_at_once_and_in_order() {
    let dir = tempfile::tempdir().unwrap();
    let disk = open(&dir);
    run(disk.create_dir_all("d")).unwrap();
    let file = run(disk.open("d/f", OpenMode::Create)).unwrap();
    let mut pending = Vec::new();
    for round in 0..50u8 {
        pending.push(file.write_at_and_sync(0, Bytes::from(vec![round; 4096])));
        pending.push(file.write_at(4096 * u64::from(round), Bytes::from(vec![round; 4096])));
        let end = 4096 * (u64::from(round) + 1);
        let found = run(file.read(vec![0..4096, end - 4096..end], ReadPriority::One));
        assert!(found.into_iter().all(|bytes| bytes.unwrap()[..] == [round; 4096]));
        assert_eq!(run(file.len()).unwrap(), end);
    }
    pending.push(file.set_len(10));
    assert_eq!(run(file.len()).unwrap(), 10);
    let found = run(file.read(vec![5..11, 5..10], ReadPriority::All));
    assert_eq!(found[0].as_ref().unwrap_err().kind(), ErrorKind::UnexpectedEof);
    assert_eq!(found[1].as_ref().unwrap().len(), 5);
    pending.reverse();
    run(async {
        for pending in pending {
            pending.await.unwrap();
        }
        file.sync().await.unwrap();
        disk.sync_dir("d").await.unwrap();
        disk.sync_dir("").await.unwrap();
    });
}

#[test]
fn names_behave() {
    let dir = tempfile::tempdir().unwrap();
    let disk = open(&dir);
    assert_eq!(run(disk.list("d")).unwrap_err().kind(), ErrorKind::NotFound);
    run(disk.create_dir_all("d/sub")).unwrap();
    assert_eq!(run(disk.open("d/f", OpenMode::Write)).map(|_| ()).unwrap_err().kind(), ErrorKind::NotFound);
    for name in ["d/b", "d/a", "d/c"] {
        run(disk.open(name, OpenMode::Create)).unwrap();
    }
    run(disk.rename("d/c", "d/a")).unwrap();
    assert_eq!(run(disk.list("d")).unwrap(), ["a", "b"]);
    run(disk.remove("d/b")).unwrap();
    assert_eq!(run(disk.list("d")).unwrap(), ["a"]);
    let file = run(disk.open("d/a", OpenMode::Read)).unwrap();
    assert!(run(file.write_at(0, Bytes::from_static(b"x"))).is_err());
}

#[test]
fn many_reads_are_answered_in_order() {
    let dir = tempfile::tempdir().unwrap();
    let disk = open(&dir);
    let file = run(disk.open("f", OpenMode::Create)).unwrap();
    let bytes: Vec<u8> = (0..=u8::MAX).cycle().take(1 << 20).collect();
    run(file.write_at(0, bytes.clone().into())).unwrap();
    let ranges: Vec<_> = (0..5_000).map(|number| number * 7919 % 1_000_000).map(|at| at..at + at % 300).collect();
    let reads: Vec<_> = (0..4).map(|_| file.read(ranges.clone(), ReadPriority::One)).collect();
    // Nobody waits for this one.
    drop(file.read(ranges.clone(), ReadPriority::One));
    for read in reads {
        for (range, found) in ranges.iter().zip(run(read)) {
            assert_eq!(found.unwrap(), bytes[range.start as usize..range.end as usize]);
        }
    }
}

#[cfg(target_os = "linux")]
#[test]
fn announced_ranges_are_loaded_into_the_page_cache() {
    const STRIDE: u64 = 64 << 10;
    const RANGES: u64 = 500;
    let dir = tempfile::tempdir().unwrap();
    run(async {
        let disk = open(&dir);
        let file = disk.open("file", OpenMode::Create).await.unwrap();
        file.write_at_and_sync(0, vec![7; (STRIDE * (RANGES + 1)) as usize].into()).await.unwrap();
        // The second round needs the background job to start again.
        for _ in 0..2 {
            let same = std::fs::File::open(dir.path().join("data/file")).unwrap();
            rustix::fs::fadvise(same, 0, None, rustix::fs::Advice::DontNeed).unwrap();
            let offsets = (1..=RANGES).map(|number| number * STRIDE);
            offsets.clone().for_each(|offset| file.read_ahead(offset..offset + 100));
            // A miss makes the kernel load the page, so each range is tried only once.
            let is_hit = |offset: &u64| {
                let is_hit = file.read_cached(*offset, &mut [0; 100]);
                std::thread::sleep(std::time::Duration::from_millis(if is_hit { 0 } else { 40 }));
                is_hit
            };
            if supports_cached_reads(&dir) {
                assert!(RANGES / 2 < offsets.rev().filter(is_hit).count() as u64);
            }
        }
    });
}
