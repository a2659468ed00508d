//! Tests of encoding and rebuilding the same state at every storage version.

use evenkeel_mvcc::{Command, LeaseCheckpoint, LeaseId, Put, Store, Values};
use evenkeel_proto::store as storepb;
use evenkeel_storage::{ValueLocation, value_crc};

use super::*;
use crate::state::{Cluster, feature_gates};

/// No value is read here.
struct Nothing;

impl Values for Nothing {
    type Error = std::convert::Infallible;

    fn load(&self, at: &ValueRef) -> Result<Vec<u8>, Self::Error> {
        panic!("{at:?} is read")
    }
}

/// A state with a lease that was checkpointed and a compaction, as a cluster of `version` would have it.
fn state(version: Release) -> State {
    let cluster = Cluster {
        version: Some(version.version()),
        downgrade: version.below().map(Release::version),
        ..Default::default()
    };
    let mut state = State::new(Store::new(), cluster);
    let checkpoint = LeaseCheckpoint { id: LeaseId(7), remaining_seconds: 40, granted_at: None };
    let mut commands = vec![Command::LeaseGrant { id: LeaseId(7), ttl_seconds: 60 }];
    commands.extend((feature_gates::LEASE_TIME <= version).then(|| Command::LeaseCheckpoint(vec![checkpoint])));
    for (index, command) in (1..).zip(commands) {
        let outcome = state.store.apply(index, 1, &command, &Nothing).expect("nothing is read");
        assert!(outcome.result.is_ok());
    }
    feature_gates::compacted(&mut state, version);
    state
}

fn written(state: &State, level: Release) -> Vec<(u8, Vec<u8>)> {
    let encode = |record: Record<'_>| {
        let mut bytes = Vec::new();
        (record.encode(&mut bytes), bytes)
    };
    of(state, level).map(encode).collect()
}

fn rebuild(records: &[(u8, Vec<u8>)]) -> Rebuild {
    let mut rebuild = Rebuild::default();
    records.iter().for_each(|(kind, bytes)| rebuild.take(*kind, bytes).expect("as it was written"));
    rebuild
}

#[test]
fn a_state_is_the_same_after_every_level_that_stores_it() {
    for version in Release::ALL {
        let state = state(version);
        for level in Release::ALL.into_iter().filter(|level| version <= *level) {
            let rebuilt = rebuild(&written(&state, level));
            assert_eq!(rebuilt.storage().expect("a version"), level.version());
            let back = rebuilt.finish().expect("whole");
            assert_eq!((back.hash(), back.cluster().downgrade), (state.hash(), state.cluster().downgrade));
        }
    }
}

#[test]
fn levels_differ_in_stored_bytes() {
    let state = state(Release::V3_5);
    let at = Release::ALL.map(|level| written(&state, level));
    assert!(at[0] != at[1] && at[1] != at[2]);
    let kinds = |records: &[(u8, Vec<u8>)]| records.iter().map(|(kind, _)| *kind).collect::<Vec<u8>>();
    assert_eq!(
        at.each_ref().map(|records| kinds(records)),
        [vec![CLUSTER, HEADER, LEASE_WITHOUT_TIME], vec![CLUSTER, HEADER, LEASE], vec![CLUSTER, HEADER, LEASE]]
    );
    let stored = |records: &[(u8, Vec<u8>)]| storepb::CheckpointMeta::decode(&records[0].1[..]).expect("a record");
    assert_eq!(at.each_ref().map(|records| stored(records).storage_version), ["", "3.6.0", "3.7.0"]);
    let newest = self::state(Release::V3_7);
    assert!(stored(&written(&newest, Release::V3_7)).compaction.is_some());
}

#[test]
#[should_panic(expected = "the storage version must not be below the cluster version")]
fn nothing_is_written_below_the_cluster_version() {
    written(&state(Release::V3_7), Release::V3_6);
}

#[test]
#[cfg(not(madsim))]
fn values_in_wal_order_reach_their_versions_exactly_once() {
    let mut state = state(Release::V3_7);
    // Each value is its key, and the WAL has them in descending order.
    for (index, key) in (10..).zip([3, 2, 1]) {
        let value = ValueRef { segment: 1, offset: 9 - u32::from(key), len: 1, crc: value_crc(&[key]) };
        let key = vec![key].into();
        let lease = LeaseId::NONE;
        let put = Put { key, value, lease, prev_kv: false, ignore_value: false, ignore_lease: false };
        let Ok(_) = state.store.apply(index, 1, &Command::Put(put), &Nothing);
    }
    let encode = |record: Record<'_>| {
        let mut bytes = Vec::new();
        (record.encode_with_value(&[9 - record.value().offset as u8], &mut bytes), bytes)
    };
    let clock = crate::env::real::clock::RealClock::new();
    let records = Vec::from_iter(in_wal_order(&state, Release::V3_7, &clock, Mutants::NONE).map(encode));
    let received = |records: &[(u8, Vec<u8>)]| {
        let mut rebuild = rebuild(records);
        let place = |it: &Arrived| ValueLocation { segment: 7, offset: it.bytes[0].into(), len: 1 };
        rebuild.placed(&Vec::from_iter(rebuild.arrived().iter().map(place)));
        rebuild.finish()
    };
    assert!(rebuild(&records).arrived().iter().map(|it| it.bytes[0]).eq([3, 2, 1]));
    let store = received(&records).unwrap().store;
    let places = [1, 2, 3].map(|key| store.get(&[key], 0).unwrap().value).map(|at| (at.segment, at.offset));
    assert_eq!(places, [(7, 1), (7, 2), (7, 3)]);

    let ((kind, last), others) = records.split_last().unwrap();
    assert!(received(others).is_err(), "a value is missing");
    assert!(rebuild(&records).take(*kind, last).is_err(), "a value is repeated");
    for wrong in [&[0, 0, 0, 0, 2][..], &[3, 0, 0, 0, 1], &[0, 0]] {
        assert!(rebuild(others).take(*kind, wrong).is_err(), "{wrong:?}");
    }
}
