//! Fuzzes log entries that contain transactions and other key and lease requests. Each entry is decoded, validated and
//! applied to one store.
//!
//! Invariants: a rejected request changes nothing. Any other request creates at most one revision, whose events
//! describe every change, and does not alter the previous revision. A read-only transaction returns the same result
//! when it bypasses the Raft log. The store can be restored from its records.

use std::collections::BTreeMap;
use std::convert::Infallible;

use bytes::Bytes;
use evenkeel::state::from_wire;
use evenkeel_mvcc::{Command, EventKind, Interval, Key, RangeQuery, Row, Store, ValueRef, Values};
use evenkeel_proto::etcdserverpb::InternalRaftRequest;
use evenkeel_storage::{ValueLocation, value_crc};
use prost::Message;

use crate::{Verdict, parts};

/// Low enough for a small input to exceed it.
const OPERATIONS_MAX: usize = 16;

/// A stand-in for the WAL, with each entry in its own segment.
#[derive(Default)]
pub struct Entries(Vec<Bytes>);

impl Values for Entries {
    type Error = Infallible;

    fn load(&self, at: &ValueRef) -> Result<Vec<u8>, Infallible> {
        let value = &self.0[at.segment as usize][at.offset as usize..][..at.len as usize];
        assert!(at.is_empty() || value_crc(value) == at.crc, "the value must be at its recorded location");
        Ok(value.to_vec())
    }
}

fn rows(store: &Store, revision: i64) -> BTreeMap<Key, Row> {
    let query = RangeQuery { revision, ..RangeQuery::all(Interval::from_wire(&[0], &[0])) };
    let Ok(found) = store.range(&query, &Entries::default());
    found.expect("not compacted").rows.into_iter().map(|row| (row.key.clone(), row)).collect()
}

pub fn assert_restorable(store: &Store) {
    let back = evenkeel_mvcc::restore(store.header(), store.lease_records(), store.versions())
        .expect("a store can be restored from its own records");
    let counted = |store: &Store| {
        let attached: Vec<_> = store.leases().map(|(_, lease)| lease.key_count()).collect();
        (store.state_hash(), store.usage(), store.key_count(), attached)
    };
    assert_eq!(counted(&back), counted(store));
}

fn apply(store: &mut Store, entries: &mut Entries, payload: Bytes) -> Verdict {
    let place = ValueLocation { segment: entries.0.len() as u32, offset: 0, len: payload.len() as u32 };
    entries.0.push(payload.clone());
    let request = InternalRaftRequest::decode(payload.clone())?;
    let command = from_wire::command(&request, |value| from_wire::value_ref(place, &payload, value));
    let command = command.ok_or("not about keys or leases")?;
    if let Command::Txn(txn) = &command {
        Store::check_txn(txn, OPERATIONS_MAX)?;
    }
    let mut before = store.clone();
    let index = entries.0.len() as u64;
    let Ok(outcome) = store.apply(index, 1, &command, entries);
    if let Command::Txn(txn) = &command
        && txn.is_read_only()
    {
        assert_eq!(before.read_only_txn(txn, entries).as_ref(), Ok(&outcome.result));
    }
    // Sweep only one version, so that entries are applied to a partially swept store.
    store.sweep(1);
    assert_eq!(store.revision().0, before.revision().0 + i64::from(outcome.events.is_some()));
    let mut told = rows(&before, 0);
    assert_eq!(rows(store, before.revision().0), told, "the previous revision must not change");
    for event in outcome.events.iter().flat_map(|revision| &revision.events) {
        let Ok(_) = entries.load(&event.row.value);
        match event.kind {
            EventKind::Put => told.insert(event.row.key.clone(), event.row.clone()),
            EventKind::Delete => told.remove(&event.row.key),
        };
    }
    assert_eq!(rows(store, 0), told, "the events must describe every change");
    assert_restorable(store);
    before.note_applied(index, 1);
    outcome
        .result
        .inspect_err(|_| assert_eq!(store.state_hash(), before.state_hash(), "a rejected request changed the store"))?;
    Ok(())
}

fn play(input: &[u8]) -> (Store, Entries, Verdict) {
    let mut store = Store::new();
    let mut entries = Entries::default();
    let mut verdict = Ok(());
    for (_, payload) in parts::split(input) {
        verdict = verdict.and(apply(&mut store, &mut entries, payload.into()));
    }
    (store, entries, verdict)
}

pub fn check(input: &[u8]) -> Verdict {
    play(input).2
}

/// A store with a lease, history, a tombstone and a compaction.
pub fn example() -> (Store, Entries) {
    let (store, entries, _) = play(&seeds()[0]);
    (store, entries)
}

pub fn seeds() -> Vec<Vec<u8>> {
    let first =
        ["lease_grant { ID: 7 TTL: 60 }", "put { key: 'a' value: 'x' lease: 7 }", "put { key: 'b' value: 'y' }"];
    let stories: [&[&str]; 4] = [
        &[
            "txn { compare { key: 'a' target: MOD mod_revision: 2 }
                   success { request_put { key: 'a' value: 'z' ignore_lease: true prev_kv: true } }
                   success { request_delete_range { key: 'b' range_end: 'd' prev_kv: true } }
                   failure { request_range { key: 'a' } } }",
            "compaction { revision: 3 }",
        ],
        &[
            "txn { success { request_txn { compare { key: 'a' range_end: 'c' target: VALUE result: LESS value: 'z' }
                                           success { request_put { key: 'b' ignore_value: true lease: 7 } }
                                           failure { request_delete_range { key: 'b' } } } }
                   success { request_txn { success { request_delete_range { key: 'c' range_end: '\\0' } } } }
                   success { request_range { key: 'a' range_end: 'z' revision: 2 } } }",
            "lease_revoke { ID: 7 }",
        ],
        &[
            "lease_checkpoint { checkpoints { ID: 7 remaining_TTL: 9 } }",
            "txn { success { request_range { key: 'a' range_end: 'z' limit: 1 sort_order: DESCEND sort_target: VALUE } } }",
        ],
        &[
            "txn { success { request_put { key: 'a' value: 'z' } } success { request_put { key: 'b' value: 'z' } } }",
            "delete_range { key: 'a' range_end: 'c' }",
            "put { key: 'c' value: 'z' }",
            "compaction { revision: 6 }",
            "put { key: 'b' value: 'w' }",
            "put { key: 'a' value: 'w' lease: 7 }",
        ],
    ];
    let encode = parts::encoder("etcdserverpb.InternalRaftRequest");
    stories.map(|story| parts::join(first.iter().chain(story).map(|text| (1, encode(text))))).into()
}
