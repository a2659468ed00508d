//! Tests of the comparison of incarnations, and of their files.

use evenkeel_proto::store::IncarnationId;

use super::Record;

const CLUSTER: u64 = 7;

/// Adds the nonces of these founders, each with its random part.
fn with(mut record: Record, founders: &[(u64, u64)]) -> Record {
    record.learn(&IncarnationId { origin: 0, nonces: founders.iter().map(|(id, random)| id << 32 | random).collect() });
    record
}

fn bootstrapped(founders: &[(u64, u64)]) -> Record {
    with(Record::bootstrapped(CLUSTER), founders)
}

#[test]
fn members_match_unless_the_origin_or_a_founders_directory_differs() {
    let (unknown, restored) = (Record::unknown(CLUSTER), |hash| Record::restored(CLUSTER, Some(hash), None));
    for (first, second, expected) in [
        (bootstrapped(&[(1, 5)]), bootstrapped(&[(2, 6), (3, 7)]), true),
        (bootstrapped(&[(1, 5), (3, 8)]), bootstrapped(&[(2, 6), (3, 7)]), false),
        (with(restored(1), &[(1, 5)]), with(restored(1), &[(2, 6)]), true),
        (with(restored(1), &[(1, 5)]), with(restored(2), &[(2, 6)]), false),
        (unknown.clone(), bootstrapped(&[(2, 6)]), false),
        (unknown.clone(), with(unknown.clone(), &[(2, 6)]), true),
        (unknown.clone(), with(unknown.clone(), &[(1, 5), (2, 6)]), false),
    ] {
        assert_eq!(
            [first.matches(1, (2, second.id())), second.matches(2, (1, first.id()))],
            [expected; 2],
            "{first:?} {second:?}"
        );
    }
}

#[test]
fn a_recovery_supersedes_only_its_source_until_it_is_overruled() {
    let recover = |source: &Record, hash| with(Record::restored(CLUSTER, Some(hash), Some(source)), &[(1, hash)]);
    let source = bootstrapped(&[(1, 5), (2, 6)]);
    let recovery = recover(&source, 1);
    assert!(recovery.supersedes(&source) && !source.supersedes(&recovery));
    assert!(!recovery.supersedes(&bootstrapped(&[(1, 5), (2, 9)])) && !recovery.supersedes(&bootstrapped(&[(3, 7)])));
    assert!(source.clone().resumed().is_none());
    let resumed = source.clone().superseded_by(&recovery).resumed().unwrap();
    assert!(!resumed.is_superseded() && !recovery.supersedes(&resumed) && recover(&source, 2).supersedes(&resumed));
    let distant = (2..100).fold(recovery, |record, hash| recover(&record, hash));
    assert!(distant.supersedes(&source) && distant.shared().ancestors.len() == 16);
}

#[cfg(not(madsim))]
#[tokio::test]
async fn one_intact_file_is_enough() {
    use evenkeel_storage::{Disk, OpenMode};
    let dir = tempfile::tempdir().unwrap();
    let disk = evenkeel_storage::real::RealDisk::open(dir.path().join("member"), true).unwrap();
    let corrupt = async |name| disk.open(name, OpenMode::Write).await.unwrap().write_at(9, "x".into()).await.unwrap();
    let (record, read) = (bootstrapped(&[(1, 5)]), async || Record::read(&disk, CLUSTER).await);
    assert_eq!(read().await.unwrap(), (Record::unknown(CLUSTER), true));
    for name in super::record::FILES {
        record.write(&disk).await.unwrap();
        assert_eq!(read().await.unwrap(), (record.clone(), true));
        disk.remove(name).await.unwrap();
        assert_eq!(read().await.unwrap(), (record.clone(), false));
        record.write(&disk).await.unwrap();
        corrupt(name).await;
        assert_eq!(read().await.unwrap(), (record.clone(), false));
    }
    corrupt(super::record::FILES[0]).await;
    assert!(read().await.unwrap_err().to_string().contains("member/incarnation"));
}
