//! Determines the part of the state that etcd's database file does not record.
//!
//! After an entry that etcd wrote, that part is normalized (`state/imported.rs`). After an entry that Evenkeel wrote,
//! it is not, and members that have stayed with Evenkeel rely on it. An export therefore stores it in an extra bucket,
//! which is valid until etcd applies another request. The bucket also has the member's start records, which stay valid.

use evenkeel_mvcc::LeaseId;
use prost::Message;

use super::messages::Exported;
use super::translate::{Translated, to_evenkeel};
use super::wal::Log;
use crate::disk::backup::read::Contents;
use crate::disk::backup::schema::{self, Rows};
use crate::state::auth::stored;
use crate::state::{State, format};

const KEY: &[u8] = b"exported";

/// Which program wrote the last request up to some index.
pub enum Origin {
    /// etcd did, so the state is normalized.
    Etcd,
    /// Evenkeel did, and has exported the state after it.
    Exported(Exported),
    /// Evenkeel did or may have, and etcd has applied it. The state is unknown until etcd's next own request.
    Unknown,
}

/// The extra bucket of a database file, if the last export of this cluster has written it.
pub fn exported(log: &Log, contents: &Contents) -> Option<Exported> {
    let exported = Exported::decode(&contents.other.get(schema::EXPORTED)?.get(KEY)?[..]).ok();
    exported.filter(|exported| exported.cluster == log.ids.cluster)
}

/// Finds the origin of the state at `index`. `contents` is the current database file.
pub fn at(log: &Log, contents: &Contents, mut index: u64) -> Result<Origin, String> {
    let exported = exported(log, contents);
    loop {
        let entry = (log.first()..=log.last()).contains(&index).then(|| log.entry(index)).transpose()?;
        let entry = entry.map(|entry| to_evenkeel(&entry, 1));
        let is_exported = |it: &&Exported| it.index == index && log.term(index).is_none_or(|term| term == it.term);
        match (entry, exported.as_ref().filter(is_exported)) {
            (Some(Translated::Request(_, None) | Translated::Unsupported(_)), _) => return Ok(Origin::Etcd),
            (_, Some(exported)) => return Ok(Origin::Exported(exported.clone())),
            (Some(Translated::Request(..)), None) => return Ok(Origin::Unknown),
            (Some(Translated::Empty | Translated::Members(_)), None) => index -= 1,
            (None, None) => return Ok(if exported.is_some() { Origin::Unknown } else { Origin::Etcd }),
        }
    }
}

/// The extra bucket for `state`.
pub fn bucket(state: &State, cluster: u64, started: Vec<u64>) -> Rows {
    let (index, term) = state.store.applied();
    let users = state.auth().into_iter().flat_map(|auth| auth.users());
    let leases =
        state.store.lease_records().flat_map(|it| [it.id.0 as u64, it.remaining_seconds as u64, it.granted_at]);
    let compaction = state.cluster().compaction.map(|(at, hash)| vec![at as u64, (hash >> 64) as u64, hash as u64]);
    let exported = Exported {
        cluster,
        index,
        term,
        data_hash: state.data_hash(),
        data_format: state.format(),
        leases: leases.collect(),
        users: users.flat_map(|(_, user)| [user.added_at, user.logins_from]).collect(),
        compaction: compaction.unwrap_or_default(),
        started,
    };
    Rows::from([(KEY.into(), exported.encode_to_vec())])
}

/// Completes a state without users that was loaded from `contents`. Returns whether it equals the exported one.
pub fn restore(state: &mut State, contents: &Contents, exported: &Exported) -> bool {
    for [id, remaining_seconds, granted_at] in exported.leases.as_chunks().0 {
        state.store.rewrite_lease(LeaseId(*id as i64), *remaining_seconds as i64, *granted_at);
    }
    let mut auth = contents.auth.clone();
    auth.imported = exported.data_format == format::IMPORTED;
    for (user, [added_at, logins_from]) in auth.users.iter_mut().zip(exported.users.as_chunks().0) {
        (user.added_at, user.logins_from) = (*added_at, *logins_from);
    }
    if let Some(auth) = stored::from_proto(auth).ok().filter(|_| format::USERS <= exported.data_format) {
        state.set_auth(auth);
    }
    if let [revision, high, low] = exported.compaction[..] {
        state.change_cluster(|it| it.compaction = Some((revision as i64, u128::from(high) << 64 | u128::from(low))));
    }
    state.data_hash() == exported.data_hash
}
