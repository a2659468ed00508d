//! The deliberately wrong code that the pipeline's `mutant!` statements call.

use bytes::Bytes;
use evenkeel_auth::{Auth, Role};
use evenkeel_mvcc::{Command, ValueRef};
use evenkeel_raft::{Mutant, Mutants};
use evenkeel_storage::{Batch, Committed, Wal, WalError, value_crc};

use super::locations::PayloadLocations;
use crate::env::{InjectedFault, Observer};
use crate::state::State;

/// Removes the reads from a transaction that also writes.
pub(super) fn strip_reads(command: &mut Option<Command>, mutants: Mutants) {
    if let Some(Command::Txn(txn)) = command
        && mutants.bites(Mutant::TxnStrip, || txn.reads_and_writes())
    {
        txn.strip_reads();
    }
}

/// Publishes the locations of a batch before the fsync, so that a sole voter applies entries that are not durable.
pub(super) async fn publish_before_sync(
    wal: &mut Wal,
    locations: &PayloadLocations,
    batch: Batch<'_>,
) -> Result<Committed, WalError> {
    let committed = wal.write_planted(batch).await?;
    locations.put(batch.entries.iter().map(|entry| entry.index), &committed.places);
    wal.sync_planted().await?;
    Ok(committed)
}

/// Changes a command on this member only, if the observer injects a fault. `value` is the value of a put.
pub(super) fn corrupt_command(observer: &dyn Observer, command: &mut Option<Command>, value: Option<&Bytes>) {
    match (&mut *command, value) {
        (Some(Command::Put(put)), Some(value)) if 1 < value.len() && observer.injects(InjectedFault::WrongValue) => {
            let shorter = &value[..value.len() - 1];
            put.value = ValueRef { len: shorter.len() as u32, crc: value_crc(shorter), ..put.value };
        }
        (Some(Command::Put(_)), _) if observer.injects(InjectedFault::LostWrite) => {
            *command = Some(Command::LeaseCheckpoint(Vec::new()));
        }
        (Some(Command::LeaseGrant { ttl_seconds, .. }), _) if observer.injects(InjectedFault::WrongTtl) => {
            *ttl_seconds += 1;
        }
        _ => {}
    }
}

/// Adds a role on this member only, if the observer injects that fault.
pub(super) fn corrupt_roles(observer: &dyn Observer, state: &mut State) {
    let Some(auth) = state.auth().filter(|_| observer.injects(InjectedFault::ExtraRole)) else { return };
    let users = auth.users().map(|(name, user)| (name.to_owned(), user.clone()));
    let roles = auth.roles().map(|(name, role)| (name.to_owned(), role.clone()));
    let roles = roles.chain([("corrupt".to_owned(), Role::default())]);
    let auth = Auth::restore(auth.is_enabled(), auth.revision(), users, roles).expect("one more role is valid");
    state.set_auth(auth);
}
