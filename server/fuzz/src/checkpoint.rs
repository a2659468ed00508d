//! Fuzzes checkpoint files, and the same records received as a Raft snapshot. The state hash is fixed up along with the
//! checksums.
//!
//! Invariants: a state that was read can be written and read back unchanged, and commands can be applied to it. Blocks
//! decode to the same result however the input is split.

use evenkeel::disk::records::{self, BadRecords, Rebuild};
use evenkeel::release::Release;
use evenkeel::state::{Cluster, State};
use evenkeel_mvcc::{Command, DeleteRange, Interval, Revision, Values};
use evenkeel_proto::store::CheckpointMeta;
use evenkeel_raft::Mutants;
use evenkeel_storage::ValueLocation;
use evenkeel_storage::checkpoint::{BlockDecoder, BlockEncoder, BlockError};
use evenkeel_storage_fixtures::{IDENTITY, TestDisk, run};
use prost::Message;

use crate::txn::{self, Entries};
use crate::{Verdict, parts, plant};

// A part whose kind is below `HEADER` is a checkpoint record of that kind.
const CLUSTER: u8 = 1;
/// An XOR mask for the file header.
const HEADER: u32 = 12;
/// Ends a block.
const BLOCK: u32 = 13;
/// Corruption of the file that is applied before the block checksums are computed.
const FORGERY: u32 = 14;
/// Corruption that is applied after the checksums are computed.
const DAMAGE: u32 = 15;

type Parts = Vec<(u32, Vec<u8>)>;

/// Rebuilds the state as the receiver of a Raft snapshot does, assigning WAL locations to the included values.
fn received(parts: &Parts) -> Result<Rebuild, BadRecords> {
    let mut rebuild = Rebuild::default();
    for (kind, record) in parts.iter().filter(|(kind, _)| *kind < HEADER) {
        rebuild.take(*kind as u8, record)?;
    }
    let places =
        rebuild.arrived().iter().map(|arrived| ValueLocation { segment: 1, offset: 0, len: arrived.value.len });
    rebuild.placed(&places.collect::<Vec<_>>());
    Ok(rebuild)
}

fn parts_of(state: &State, values: Option<&Entries>) -> Parts {
    let part = |record: records::Record<'_>| {
        let mut bytes = Vec::new();
        let kind = match values.map(|values| values.load(&record.value())) {
            Some(Ok(value)) => record.encode_with_value(&value, &mut bytes),
            None => record.encode(&mut bytes),
        };
        (kind.into(), bytes)
    };
    records::of(state, state.cluster().level().max(Release::V3_7)).map(part).collect()
}

fn file_of(parts: &Parts, state: &State) -> Vec<u8> {
    let of_kind = |wanted| parts.iter().filter(move |(kind, _)| *kind == wanted).map(|(_, bytes)| bytes);
    let (index, term) = state.store.applied();
    let numbers = [IDENTITY.cluster_id, IDENTITY.member_id, index, term].map(u64::to_le_bytes).concat();
    let mut header = [&state.format().to_le_bytes()[..], &numbers, &1u32.to_le_bytes()].concat();
    of_kind(HEADER).for_each(|mask| parts::flip(&mut header, mask));
    let mut blocks = BlockEncoder::new(index);
    blocks.push(u8::MAX, &header);
    blocks.close_block();
    // If a protobuf field occurs twice the last value wins, so appending the hash overrides the one in the input.
    let hash = CheckpointMeta { state_hash: state.hash().to_le_bytes().to_vec().into(), ..Default::default() };
    for (kind, record) in parts {
        match *kind {
            kind if kind == u32::from(CLUSTER) => {
                blocks.push(CLUSTER, &[record.clone(), hash.encode_to_vec()].concat())
            }
            kind if kind < HEADER => blocks.push(kind as u8, record),
            BLOCK => blocks.close_block(),
            _ => {}
        }
    }
    let mut file = blocks.finish().to_vec();
    of_kind(FORGERY).for_each(|forgery| parts::corrupt(&mut file, forgery));
    let mut rest = &mut file[..];
    while let Some(&len) = rest.get(20..).and_then(<[u8]>::first_chunk)
        && let Some(block) = rest.split_off_mut(..24 + u32::from_le_bytes(len) as usize)
    {
        let crc = crc32c::crc32c(&[&index.to_le_bytes(), &block[8..]].concat());
        block[4..8].copy_from_slice(&crc.to_le_bytes());
    }
    of_kind(DAMAGE).for_each(|damage| parts::corrupt(&mut file, damage));
    file
}

fn in_pieces(file: &[u8], salt: u64, piece_bytes: usize) -> Result<(usize, bool), BlockError> {
    let mut decoder = BlockDecoder::new(salt);
    let mut records = 0;
    for piece in file.chunks(piece_bytes) {
        decoder.feed(piece);
        while let Some(block) = decoder.next_block()? {
            records += block.records().count();
        }
    }
    Ok((records, decoder.ended()))
}

/// Revokes all leases, deletes all keys and compacts the store.
fn empty(State { mut store, .. }: State) {
    let (index, term) = store.applied();
    if u64::MAX / 2 < index || Revision::MAX.0 / 2 < store.revision().0 {
        return; // A member deliberately stops when a counter overflows.
    }
    let mut commands: Vec<_> = store.leases().map(|(id, _)| Command::LeaseRevoke { id, granted_at: None }).collect();
    commands.push(Command::DeleteRange(DeleteRange { interval: Interval::from_wire(&[0], &[0]), prev_kv: true }));
    commands.push(Command::Compact { revision: store.revision() });
    for (command, index) in commands.iter().zip(index + 1..) {
        let Ok(_) = store.apply(index, term, command, &Entries::default());
    }
    assert_eq!((store.key_count(), store.lease_count()), (0, 0));
    txn::assert_restorable(&store);
}

pub fn check(input: &[u8]) -> Verdict {
    let parts: Parts = parts::split(input).collect();
    let state = received(&parts)?.unverified()?;
    let written = parts_of(&state, None);
    let back = received(&written).and_then(Rebuild::finish).expect("written records can be read back");
    assert_eq!(parts_of(&back, None), written);
    empty(back);

    let disk = TestDisk::new();
    let file = file_of(&parts, &state);
    let index = state.store.applied().0;
    assert_eq!(in_pieces(&file, index, 23), in_pieces(&file, index, usize::MAX));
    plant(&disk, &format!("checkpoint/{index:016x}.ckpt"), &file);
    match run(evenkeel::disk::checkpoint::newest(&(std::sync::Arc::new(disk) as _), IDENTITY, Mutants::NONE)) {
        Ok(found) => assert_eq!(found.expect("a directory with a checkpoint is not new").state.hash(), state.hash()),
        // Only a Raft snapshot may contain values, so a checkpoint file with such a record is rightly rejected.
        Err(_) if parts.iter().any(|(kind, _)| [5, 8, 9].contains(kind)) => {}
        Err(refusal) => return Err(refusal.into()),
    }
    Ok(())
}

pub fn seeds() -> Vec<Vec<u8>> {
    let cluster = parts::encoder("evenkeel.store.CheckpointMeta")(
        "members { id: 1 name: 'a' peer_urls: 'http://a:1' } voters: 1 learners: 2 removed: 3 cluster_version: '3.7.0'
         downgrade_target: '3.6.0' alarms { member_id: 1 kind: 1 } compaction { revision: 2 state_hash: '0123456789abcdef' }",
    );
    let users = parts::encoder("evenkeel.store.Auth")(
        "enabled: true revision: 5 users { user { name: 'root' password: 'x' roles: 'r' roles: 'root' } added_at: 1 }
         roles { name: 'r' keyPermission { key: 'a' range_end: 'c' } }",
    );
    let (store, entries) = txn::example();
    let state = State::new(store, Cluster::from_proto(CheckpointMeta::decode(&cluster[..]).expect("just encoded")));
    let more =
        vec![(BLOCK, vec![]), (7, users), (HEADER, vec![0; 40]), (FORGERY, vec![12, 0, 0]), (DAMAGE, vec![90, 0, 0])];
    vec![parts::join([parts_of(&state, None), more].concat()), parts::join(parts_of(&state, Some(&entries)))]
}
