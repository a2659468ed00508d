//! Compares a copy of the replicated state with its source, field by field.
//!
//! The state hash cannot reveal a field that both the copy and the hash leave out. This module therefore lists the
//! contents itself: every version of every key, the leases, the users and roles, and the alarms.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};

use evenkeel::env::StateView;
use evenkeel::state::State;
use evenkeel_auth::Auth;
use evenkeel_mvcc::{Store, VersionKind};
use evenkeel_sim_base::record::trace::Chain;

/// The maximum number of digests of copied states that are kept.
const DIGESTS_KEPT: usize = 1 << 12;

/// A member's replicated state at one log index. It shares its memory with the member's own.
#[derive(Clone)]
pub struct Contents {
    /// The keys and leases.
    pub store: Store,
    users: Auth,
}

/// One stored version: the key, the revision and position, the create revision, the version, the lease, and the value's
/// length and checksum unless it is a deletion.
type Row<'a> = (&'a [u8], i64, u32, i64, i64, i64, Option<(u32, u32)>);

fn rows(store: &Store) -> impl Iterator<Item = Row<'_>> {
    store.borrowed_versions().map(|row| {
        let value = if let VersionKind::Put(value) = row.kind { Some((value.len, value.crc)) } else { None };
        (&row.key[..], row.main.0, row.sub, row.create.0, row.version, row.lease.0, value)
    })
}

/// Describes everything that decides who may do what.
fn access(auth: &Auth) -> impl Iterator<Item = String> {
    let users = auth.users().map(|(name, user)| {
        let hash = user.hash.as_deref().map(String::from_utf8_lossy);
        format!("the user {name} with the roles {:?} and the password hash {hash:?}", user.roles)
    });
    let roles = auth.roles().map(|(name, role)| format!("the role {name} with {:?}", role.permissions()));
    let state = if auth.is_enabled() { "enabled" } else { "disabled" };
    let enabled = format!("authentication {state} at the auth revision {}", auth.revision());
    [enabled].into_iter().chain(users).chain(roles)
}

impl Contents {
    /// Keeps the state that a member shows.
    pub fn of(state: &StateView<'_>) -> Contents {
        Contents { store: state.store.clone(), users: state.users.cloned().unwrap_or_default() }
    }

    /// Keeps a state that the offline tools have computed.
    pub fn of_state(state: &State) -> Contents {
        Contents { store: state.store.clone(), users: state.auth().map(|auth| Auth::clone(auth)).unwrap_or_default() }
    }

    /// Lists what a backup must preserve. Without `history`, only the current keys count.
    fn preserved(&self, history: bool) -> BTreeSet<String> {
        let mut rows: Vec<Row<'_>> = rows(&self.store).collect();
        if !history {
            rows =
                rows.chunk_by(|a, b| a.0 == b.0).flat_map(<[_]>::last).filter(|row| row.6.is_some()).copied().collect();
        }
        let versions = rows.into_iter().map(|(key, main, sub, created, version, lease, value)| {
            let value = value.map_or("deleted".to_owned(), |(len, crc)| format!("{len} bytes, checksum {crc:08x}"));
            let key = key.escape_ascii();
            format!("\"{key}\" at r{main}.{sub} (created r{created}, version {version}, lease {lease}, {value})")
        });
        let leases =
            self.store.lease_records().map(|it| format!("lease{} with a TTL of {} s", it.id.0, it.ttl_seconds));
        let counters = format!("r{} with the compact revision {}", self.store.revision().0, self.store.compacted().0);
        versions.chain(leases).chain(access(&self.users)).chain(history.then_some(counters)).collect()
    }

    /// Describes a difference between these contents, which were restored from a backup, and the backup's `source`.
    /// `is_bumped` says that the restore has raised the revision and compacted the history.
    pub fn difference(&self, source: &Contents, is_bumped: bool) -> Option<String> {
        let ours = self.preserved(!is_bumped);
        let theirs = source.preserved(!is_bumped);
        let lacks = theirs.difference(&ours).next().map(|item| format!("lacks {item}"));
        let has = ours.difference(&theirs).next().map(|item| format!("has {item}"));
        [lacks, has].into_iter().flatten().reduce(|lacks, has| format!("{lacks}, and {has}"))
    }
}

/// The digests of the states that members have copied into checkpoints and Raft snapshots, by log index.
#[derive(Default)]
pub struct Digests(BTreeMap<u64, [u64; 4]>);

/// The states after each entry, with the time of their first appearance. After a rollback, an index has several.
pub type States = BTreeMap<(u64, u128), (Contents, std::time::Duration)>;

/// The parts of the state, in the order of their digests.
const PARTS: [&str; 4] = ["keys", "leases", "users and roles", "alarms"];

struct Digest(Chain);

impl Hasher for Digest {
    fn write(&mut self, bytes: &[u8]) {
        self.0.bytes(bytes);
    }

    fn write_u64(&mut self, word: u64) {
        self.0.word(word);
    }

    fn write_u32(&mut self, word: u32) {
        self.0.word(word.into());
    }

    fn finish(&self) -> u64 {
        self.0.hash().0 as u64
    }
}

fn digest(items: impl IntoIterator<Item = impl Hash>) -> u64 {
    let mut digest = Digest(Chain::default());
    items.into_iter().for_each(|item| item.hash(&mut digest));
    digest.finish()
}

impl Digests {
    /// Records a state that is being copied or was loaded. Returns the part in which it differs from an earlier state
    /// with the same index, if any.
    pub fn compare(&mut self, state: &StateView<'_>) -> Option<&'static str> {
        let leases = state.store.lease_records().map(|it| (it.id.0, it.ttl_seconds, it.remaining_seconds));
        let logins = state.users.into_iter().flat_map(Auth::users).map(|(_, user)| (user.added_at, user.logins_from));
        let digests = [
            digest(rows(state.store)) ^ digest([state.store.revision().0, state.store.compacted().0]),
            digest(leases),
            digest(state.users.into_iter().flat_map(access)) ^ digest(logins),
            digest(state.alarms),
        ];
        if DIGESTS_KEPT <= self.0.len() {
            self.0.pop_first();
        }
        let known = self.0.entry(state.store.applied().0).or_insert(digests);
        (0..PARTS.len()).find(|part| known[*part] != digests[*part]).map(|part| PARTS[part])
    }
}
