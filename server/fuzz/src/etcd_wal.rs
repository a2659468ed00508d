//! The target `etcd-wal`: a WAL of etcd beside an empty database file, from the reader to the finished import.
//!
//! A part of the kinds 1 to 5 is a record of that type, which gets a valid frame and checksum. The other kinds start a
//! new file, append raw bytes, or corrupt the file.

use std::collections::BTreeMap;

use bytes::{BufMut, Bytes};
use evenkeel::config::Config;
use evenkeel::etcd_data::DATABASE;
use evenkeel::etcd_data::import::import;
use evenkeel::etcd_data::messages::{ConfChange, Entry, HardState, Metadata, Record, SnapshotRecord, V2Request};
use evenkeel::etcd_data::source::EtcdDirectory;
use evenkeel::offline::Directory;
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_storage::bbolt::{Layout, Writer};
use evenkeel_storage_fixtures::{TestDisk, run};
use prost::Message;

use crate::{Verdict, parts};

const NEW_FILE: u32 = 6;
const RAW: u32 = 7;
const CORRUPTION: u32 = 8;

fn wal_files(input: &[u8]) -> Vec<Vec<u8>> {
    let mut files = vec![Vec::new()];
    let mut crc = 0;
    for (kind, bytes) in parts::split(input) {
        let file = files.last_mut().expect("there is a first file");
        match kind {
            NEW_FILE => files.push(Vec::new()),
            RAW => file.extend(bytes),
            CORRUPTION => parts::corrupt(file, &bytes),
            _ => {
                crc = crc32c::crc32c_append(crc, &bytes);
                let record = Record { kind: kind.into(), crc, data: bytes.into() }.encode_to_vec();
                let padding = record.len().next_multiple_of(8) - record.len();
                file.put_u64_le(record.len() as u64 | (0x80 | padding as u64) << 56);
                file.put_slice(&record);
                file.put_bytes(0, padding);
            }
        }
    }
    files.iter_mut().for_each(|file| file.put_bytes(0, 1_024));
    files
}

fn empty_database() -> Bytes {
    let write = |layout| {
        let mut writer = Writer::new(layout);
        writer.close_bucket("key");
        (writer.finish(), writer.take())
    };
    write(write(Layout::default()).0).1
}

/// Requires that an accepted WAL yields a directory from which a member can start, with the same log.
pub fn check(input: &[u8]) -> Verdict {
    let name = |sequence: usize| format!("wal/{sequence:016x}-{sequence:016x}.wal");
    let mut files: BTreeMap<_, _> =
        wal_files(input).into_iter().enumerate().map(|(at, it)| (name(at), it.into())).collect();
    files.insert(DATABASE.into(), empty_database());
    let config = Config { wal_segment_bytes: 16 << 10, ..Config::default() };
    let disk = TestDisk::new();
    let source = EtcdDirectory::read(&config, &files, 0)?;
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    let imported = runtime.block_on(import(&config, &source, &disk.shared(), false)).map_err(|it| it.to_string())?;
    let directory = run(Directory::read(disk.shared())).expect("the imported directory can be read");
    assert_eq!(directory.refusal(), None);
    let wal = directory.wal.as_ref().expect("it has a WAL");
    let last = source.log.last();
    assert_eq!((wal.last().index.0, Some(wal.last().term.0)), (last, source.log.term(last)));
    assert!(wal.last().term <= wal.hard_state().term);
    assert_eq!(directory.checkpoint.state.hash(), imported.state.hash());
    Ok(())
}

/// The WAL of a member that has bootstrapped a cluster and written a few requests.
pub fn seeds() -> Vec<Vec<u8>> {
    let entry = |kind, term, index, data: Vec<u8>| (2, Entry { kind, term, index, data: data.into() }.encode_to_vec());
    let request = |index, request: pb::InternalRaftRequest| entry(Entry::NORMAL, 2, index, request.encode_to_vec());
    let added = ConfChange { kind: ConfChange::ADD, member: 9, context: r#"{"peerURLs":["http://a:1"]}"#.into() };
    let name =
        V2Request { method: "PUT".into(), path: "/0/members/9/attributes".into(), value: r#"{"name":"a"}"#.into() };
    let put = Some(pb::PutRequest { key: "k".into(), value: "v".into(), lease: 5, ..Default::default() });
    let head = [(4, Vec::new()), (1, Metadata { member: 9, cluster: 7 }.encode_to_vec())];
    let first = [
        (5, SnapshotRecord::default().encode_to_vec()),
        entry(Entry::CONF_CHANGE, 1, 1, added.encode_to_vec()),
        entry(Entry::NORMAL, 2, 2, Vec::new()),
        entry(Entry::NORMAL, 2, 3, name.encode_to_vec()),
        (3, HardState { term: 2, vote: 9, commit: 3 }.encode_to_vec()),
    ];
    let grant = Some(pb::LeaseGrantRequest { ttl: 1, id: 5 });
    let second = [
        request(4, pb::InternalRaftRequest { lease_grant: grant, ..Default::default() }),
        request(5, pb::InternalRaftRequest { put, ..Default::default() }),
        request(6, pb::InternalRaftRequest { auth_enable: Some(Default::default()), ..Default::default() }),
        (3, HardState { term: 2, vote: 9, commit: 5 }.encode_to_vec()),
    ];
    let all = [&head[..], &first, &second].concat();
    let split = [&head[..], &first, &[(NEW_FILE, Vec::new())], &head, &second].concat();
    [all, split].into_iter().map(parts::join).collect()
}
