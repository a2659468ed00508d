//! Tests of a member whose own store fills a disk of limited size.

use std::collections::BTreeMap;
use std::future::ready;
use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use evenkeel_auth::Caller;
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_storage::{Disk, File, OpenMode, Pending, ReadPriority, Reading};
use tonic::Code;

use super::rig::{self, Rig, StillClock};
use crate::member::space::FreeSpace;

const SEGMENT_BYTES: u32 = 64 << 10;
/// The log may have three segments, and there is some room for a checkpoint.
const DISK_BYTES: u64 = 220 << 10;

/// How long its files are, by name.
type Lengths = Arc<Mutex<BTreeMap<String, u64>>>;

struct SmallDisk {
    disk: Arc<dyn Disk>,
    lengths: Lengths,
    /// As when they are large.
    refuses_checkpoints: Arc<AtomicBool>,
}

struct SmallFile {
    file: Arc<dyn File>,
    name: String,
    lengths: Lengths,
}

impl SmallFile {
    /// Whether the disk takes a write that ends there. What was renamed had its full length before.
    fn admit(&self, end: u64) -> io::Result<()> {
        let mut lengths = self.lengths.lock().unwrap();
        let used: u64 = lengths.values().sum();
        let Some(length) = lengths.get_mut(&self.name) else { return Ok(()) };
        let grows = end.saturating_sub(*length);
        if 0 < grows && DISK_BYTES < used + grows {
            return Err(io::ErrorKind::StorageFull.into());
        }
        *length += grows;
        Ok(())
    }
}

impl Disk for SmallDisk {
    fn create_dir_all(&self, dir: &str) -> Pending {
        self.disk.create_dir_all(dir)
    }
    fn list(&self, dir: &str) -> Pending<Vec<String>> {
        self.disk.list(dir)
    }
    fn open(&self, path: &str, mode: OpenMode) -> Pending<Arc<dyn File>> {
        if path.ends_with(".tmp") && self.refuses_checkpoints.load(Ordering::Relaxed) {
            return Box::pin(ready(Err(io::ErrorKind::StorageFull.into())));
        }
        let opened = self.disk.open(path, mode);
        let lengths = Arc::clone(&self.lengths);
        let name = path.to_owned();
        lengths.lock().unwrap().entry(name.clone()).or_default();
        Box::pin(async move {
            let file: Arc<dyn File> = Arc::new(SmallFile { file: opened.await?, name, lengths });
            Ok(file)
        })
    }
    fn rename(&self, from: &str, to: &str) -> Pending {
        let mut lengths = self.lengths.lock().unwrap();
        let length = lengths.remove(from).unwrap_or_default();
        lengths.insert(to.to_owned(), length);
        self.disk.rename(from, to)
    }
    fn remove(&self, path: &str) -> Pending {
        self.lengths.lock().unwrap().remove(path);
        self.disk.remove(path)
    }
    fn sync_dir(&self, dir: &str) -> Pending {
        self.disk.sync_dir(dir)
    }
}

impl File for SmallFile {
    fn len(&self) -> Pending<u64> {
        self.file.len()
    }
    fn read(&self, ranges: Vec<Range<u64>>, reader: ReadPriority) -> Reading {
        self.file.read(ranges, reader)
    }
    fn write_at(&self, offset: u64, data: Bytes) -> Pending {
        match self.admit(offset + data.len() as u64) {
            Ok(()) => self.file.write_at(offset, data),
            Err(error) => Box::pin(ready(Err(error))),
        }
    }
    fn set_len(&self, len: u64) -> Pending {
        self.file.set_len(len)
    }
    fn sync(&self) -> Pending {
        self.file.sync()
    }
    fn write_at_and_sync(&self, offset: u64, data: Bytes) -> Pending {
        match self.admit(offset + data.len() as u64) {
            Ok(()) => self.file.write_at_and_sync(offset, data),
            Err(error) => Box::pin(ready(Err(error))),
        }
    }
}

#[tokio::test]
async fn store_that_has_filled_its_disk_is_compacted_and_goes_on() {
    let rig = Rig::start_on(
        |disk| Arc::new(SmallDisk { disk, lengths: Lengths::default(), refuses_checkpoints: Arc::default() }),
        |config| config.wal_segment_bytes = SEGMENT_BYTES,
    )
    .await;
    let kv = &rig.services.kv;
    let value = "x".repeat(2_000);
    for round in 0..2 {
        let refused = loop {
            if let Err(refused) = kv.answer_put(rig::put("key", &value), Caller::Nobody, &Default::default()).await {
                break refused;
            }
        };
        assert_eq!(
            (refused.code(), rig.context.space.room()),
            (Code::ResourceExhausted, FreeSpace::Low),
            "round {round}"
        );
        let revision = rig.shared.view().revision().0;
        kv.answer_compact(pb::CompactionRequest { revision, physical: false }, Caller::Nobody, &Default::default())
            .await
            .expect("it makes room");
        let relief = async {
            while rig.context.space.room() != FreeSpace::Enough {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(30), relief).await.expect("there is room again");
    }
    assert_eq!(rig.context.lifecycle.outcome(), None);
    rig.stop();
}

#[tokio::test]
async fn a_checkpoint_that_comes_to_fit_in_the_middle_of_a_sweep_is_not_the_last() {
    let clock = Arc::new(StillClock::default());
    let refuses = Arc::new(AtomicBool::new(false));
    let rig = Rig::start_in(
        clock.clone(),
        |disk| Arc::new(SmallDisk { disk, lengths: Lengths::default(), refuses_checkpoints: refuses.clone() }),
        |config| (config.wal_segment_bytes, config.limits.swept_versions) = (SEGMENT_BYTES, 4),
    );
    let rig = rig.await;
    let kv = &rig.services.kv;
    let value = "x".repeat(500);
    // By key, as the sweep goes, every segment has something until the end.
    for number in (0..20).cycle() {
        refuses.store(1 < rig.shared.view().revision().0, Ordering::Relaxed);
        clock.pass(Duration::from_millis(10));
        if kv.answer_put(rig::put(&number.to_string(), &value), Caller::Nobody, &Default::default()).await.is_err() {
            break;
        }
    }
    let revision = rig.shared.view().revision().0;
    kv.answer_compact(pb::CompactionRequest { revision, physical: false }, Caller::Nobody, &Default::default())
        .await
        .expect("it is taken");
    assert_eq!((rig.shared.is_swept(), rig.context.space.room()), (false, FreeSpace::Low));
    refuses.store(false, Ordering::Relaxed);
    let relief = async {
        // One step of the sweep for each look of the checkpointer.
        while rig.context.space.room() != FreeSpace::Enough {
            clock.pass(Duration::from_secs(2));
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), relief).await.expect("there is room again");
    rig.stop();
}
