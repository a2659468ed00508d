//! The two files in which a member keeps its incarnation.
//!
//! The files have the same contents, and are overwritten one after the other. One of them is therefore intact after a crash
//! or a fault of the disk, and an update needs no free space.

use std::io;

use evenkeel_proto::store::Incarnation;
use evenkeel_storage::{Disk, OpenMode};
use prost::Message;

use super::Record;
use crate::member::small_file;

/// The names of the files.
pub const FILES: [&str; 2] = ["incarnation", "incarnation.copy"];

/// Reads the record of a member of this cluster. Also returns whether both files are in order.
pub async fn read(disk: &dyn Disk, cluster_id: u64) -> io::Result<(Record, bool)> {
    let mut copies = Vec::new();
    let mut errors = Vec::new();
    for name in FILES {
        match small_file::read::<Incarnation>(disk, name).await {
            Ok(copy) => copies.push(copy.filter(|copy| copy.cluster_id == cluster_id)),
            Err(error) => errors.push(io::Error::new(error.kind(), format!("member/{name}: {error}"))),
        }
    }
    let is_intact = errors.is_empty() && copies[0] == copies[1];
    match copies.into_iter().flatten().next() {
        Some(record) => Ok((record.into(), is_intact)),
        // A crash during the very first write leaves one invalid file.
        None if errors.len() < 2 && errors.iter().all(|it| it.kind() == io::ErrorKind::InvalidData) => {
            Ok((Record::unknown(cluster_id), true))
        }
        None => Err(errors.remove(0)),
    }
}

/// Stores the record durably.
pub async fn write(disk: &dyn Disk, record: &Record) -> io::Result<()> {
    let bytes = small_file::encode(&record.stored().encode_to_vec());
    let mut is_new = false;
    for name in FILES {
        let file = disk.open(name, OpenMode::Create).await?;
        is_new |= file.len().await? == 0;
        file.write_at_and_sync(0, bytes.clone()).await?;
    }
    if is_new { disk.sync_dir("").await } else { Ok(()) }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;

    const CLUSTER: u64 = 7;

    #[tokio::test]
    async fn one_intact_file_is_enough() {
        let dir = tempfile::tempdir().unwrap();
        let disk = evenkeel_storage::real::RealDisk::open(dir.path().join("member"), true).unwrap();
        let corrupt =
            async |name| disk.open(name, OpenMode::Write).await.unwrap().write_at(9, "x".into()).await.unwrap();
        let record = Record::bootstrapped(CLUSTER).with_founder(1, 5 << 32);
        let read = async || super::read(&disk, CLUSTER).await;
        assert_eq!(read().await.unwrap(), (Record::unknown(CLUSTER), true));
        for name in FILES {
            write(&disk, &record).await.unwrap();
            assert_eq!(read().await.unwrap(), (record.clone(), true));
            disk.remove(name).await.unwrap();
            assert_eq!(read().await.unwrap(), (record.clone(), false));
            write(&disk, &record).await.unwrap();
            corrupt(name).await;
            assert_eq!(read().await.unwrap(), (record.clone(), false));
        }
        corrupt(FILES[0]).await;
        assert!(read().await.unwrap_err().to_string().contains("member/incarnation"));
    }
}
