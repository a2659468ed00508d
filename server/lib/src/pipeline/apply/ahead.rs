//! Prefetches keys and values for upcoming entries, so that their cache misses and disk reads overlap.
//!
//! Prefetching never affects the result of an entry.

use evenkeel_mvcc::{FETCHED_KEYS_MAX, Store, ValueRef};
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_raft::{Entry, Payload};
use evenkeel_types::thresholds;
use prost::Message;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

use crate::state::shared::Shared;
use crate::state::{from_wire, lookup};

/// Prefetching fewer keys than this has no benefit.
const FETCHED_KEYS_MIN: usize = 3;

/// The fields of `InternalRaftRequest` that contain a key, each with the path of field numbers to that key.
const KEY_PATHS: [(u32, &[u32]); 3] = [(4, &[1]), (5, &[1]), (6, &[1, 3])];

/// Appends to `values` the values that `entries` are going to compare.
pub(super) fn values(store: &Store, mut values: Vec<ValueRef>, entries: &[Entry]) -> Vec<ValueRef> {
    for data in entries.iter().filter_map(data) {
        if thresholds::READ_AHEAD_VALUES.get() <= values.len() {
            break;
        }
        if let Ok(pb::InternalRaftRequest { txn: Some(txn), .. }) = pb::InternalRaftRequest::decode(data)
            && let Ok(txn) = from_wire::txn(&txn, &from_wire::unplaced)
        {
            values.extend(lookup::values_to_prefetch(store, &txn, lookup::FIRST_COMPARED_KEYS));
        }
    }
    values
}

/// Prefetches the key index nodes of the first entries' keys into the CPU cache. Returns the number of entries after
/// which it should be called again.
pub(super) fn fetch_keys(shared: &Shared, entries: &[Entry]) -> usize {
    if FETCHED_KEYS_MIN <= entries.len() {
        let payloads = || entries.iter().take(FETCHED_KEYS_MAX).filter_map(data);
        std::hint::black_box(payloads().fold(0, |all, data| all ^ data.first().unwrap_or(&0)));
        let mut keys = [&[][..]; FETCHED_KEYS_MAX];
        let mut found = 0;
        for key in payloads().filter_map(first_key) {
            (keys[found], found) = (key, found + 1);
        }
        shared.fetch_keys(&keys[..found]);
    }
    FETCHED_KEYS_MAX
}

fn data(entry: &Entry) -> Option<&[u8]> {
    if let Payload::Data(data) = &entry.payload { Some(data) } else { None }
}

/// The key of a put or a delete, or the first key that a transaction compares.
fn first_key(request: &[u8]) -> Option<&[u8]> {
    let (tag, _) = decode_key(&mut &*request).ok()?;
    let (_, path) = KEY_PATHS.iter().find(|(first, _)| *first == tag)?;
    path.iter().try_fold(field(request, tag)?, |message, tag| field(message, *tag))
}

fn field(mut message: &[u8], wanted: u32) -> Option<&[u8]> {
    loop {
        let (tag, kind) = decode_key(&mut message).ok()?;
        if (tag, kind) == (wanted, WireType::LengthDelimited) {
            let len = decode_varint(&mut message).ok()?;
            return message.get(..usize::try_from(len).ok()?);
        }
        skip_field(kind, tag, &mut message, DecodeContext::default()).ok()?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_of_a_write_is_found_and_no_cut_entry_is_a_trouble() {
        let key = || "k".into();
        let none = pb::InternalRaftRequest::default;
        let compare = pb::Compare { key: key(), target: pb::compare::CompareTarget::Mod.into(), ..Default::default() };
        let put = Some(pb::PutRequest { key: key(), value: "v".into(), ..Default::default() });
        let delete_range = Some(pb::DeleteRangeRequest { key: key(), ..Default::default() });
        let txn = Some(pb::TxnRequest { compare: vec![compare], ..Default::default() });
        for write in [
            pb::InternalRaftRequest { put, ..none() },
            pb::InternalRaftRequest { delete_range, ..none() },
            pb::InternalRaftRequest { txn, ..none() },
        ] {
            let bytes = write.encode_to_vec();
            assert!((0..bytes.len()).all(|cut| first_key(&bytes[..cut]).is_none()));
            let header = Some(pb::RequestHeader { id: 7, ..Default::default() });
            assert_eq!(first_key(&pb::InternalRaftRequest { header, ..write }.encode_to_vec()), Some(&b"k"[..]));
        }
        let lease_revoke = Some(pb::LeaseRevokeRequest { id: 7 });
        assert_eq!(first_key(&pb::InternalRaftRequest { lease_revoke, ..none() }.encode_to_vec()), None);
    }
}
