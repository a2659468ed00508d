//! Tests of the WAL reader on files that real etcd produces only rarely.

use std::collections::BTreeMap;

use super::*;

const IDS: Ids = Ids { cluster: 7, member: 9 };

/// Encodes records such as `e3@2` (entry 3 of term 2), `s3@2` (a snapshot) and `c3@2` (commit index 3 in term 2).
fn encode(records: &str) -> Vec<u8> {
    let mut wal = Encoder::new(IDS);
    for record in records.split(' ') {
        let (index, term) = record[1..].split_once('@').unwrap();
        let index = index.parse().unwrap();
        let term = term.parse().unwrap();
        match &record[..1] {
            "e" => wal.push(Record::ENTRY, &Entry { kind: 0, term, index, data: vec![1; 1_500].into() }),
            "s" => wal.push(Record::SNAPSHOT, &SnapshotRecord { index, term, conf_state: None }),
            _ => wal.push(Record::STATE, &HardState { term, vote: 0, commit: index }),
        }
    }
    wal.bytes
}

fn read(bytes: Vec<u8>, is_live: bool) -> Result<String, String> {
    let log = Log::read(&BTreeMap::from([(format!("wal/{FIRST_FILE}"), bytes.into())]), 0, is_live)?;
    assert_eq!(log.ids, IDS);
    let entries = (log.first()..=log.last()).map(|index| format!("{index}@{}", log.entry(index).unwrap().term));
    Ok(format!("{} | last {}", Vec::from_iter(entries).join(" "), log.last()))
}

fn preallocated(mut bytes: Vec<u8>) -> Vec<u8> {
    bytes.resize(1 << 16, 0);
    bytes
}

#[test]
fn later_records_replace_earlier_ones() {
    for (records, log) in [
        ("e1@1 e2@1 e3@1 e2@2 c1@2", "1@1 2@2 | last 2"),
        ("e1@1 e2@1 c2@1 s1@1 e3@1", "1@1 2@1 3@1 | last 3"),
        ("e1@1 s5@2 c5@2 e6@2", "6@2 | last 6"),
        ("e1@1 s5@2 c5@2", " | last 5"),
        ("e1@1 c1@1 s5@2", "1@1 | last 1"),
        ("e1@1 e2@1 e3@1 s2@2 c2@2", " | last 2"),
        ("e1@1 e2@1 e3@1 e4@1 s2@2 e3@2 c2@2", "3@2 | last 3"),
    ] {
        assert_eq!(read(preallocated(encode(records)), false).as_deref(), Ok(log), "{records}");
    }
}

#[test]
fn a_torn_last_frame_is_dropped() {
    let intact = encode("e1@1").len();
    let all = encode("e1@1 e2@1");
    for written in (intact..all.len()).filter(|offset| offset % 512 == 0) {
        assert_eq!(read(preallocated(all[..written].to_vec()), false).unwrap(), "1@1 | last 1", "{written}");
    }
}

#[test]
fn corruption_and_truncation_are_not_mistaken_for_a_torn_frame() {
    let second = encode("e1@1").len();
    let all = encode("e1@1 e2@1 e3@1");
    let changed = |change: &dyn Fn(&mut Vec<u8>)| {
        let mut bytes = preallocated(all.clone());
        change(&mut bytes);
        assert!(read(bytes.clone(), true).is_ok(), "a running etcd may be writing");
        read(bytes, false).unwrap_err()
    };
    for (error, expected) in [
        (changed(&|bytes| bytes[second + 100] ^= 2), "a checksum does not match"),
        (changed(&|bytes| bytes[all.len() - 100] ^= 2), "a checksum does not match"),
        (changed(&|bytes| bytes[2_048..2_560].fill(0)), "data after a gap"),
        (changed(&|bytes| bytes[second..second + 8].fill(0)), "data after a gap"),
        (changed(&|bytes| bytes[second + 3] = 1), "truncated"),
        (changed(&|bytes| bytes.truncate(second + 100)), "truncated"),
        (changed(&|bytes| bytes.truncate(second)), "truncated"),
    ] {
        assert!(error.contains(expected) && error.contains(FIRST_FILE), "{error}");
    }
}
