//! Applies the readable entries of a damaged WAL, and records what the missing ones make uncertain.
//!
//! After a loss, an unconditional write still determines its keys. The outcome of any other write depends on the lost state, so
//! it is estimated and its keys are reported as uncertain:
//!
//! - Revision numbers have shifted. A comparison with a mod revision that cannot be checked is assumed to hold for the first
//!   transaction that makes it, because clients compare with what they have just read.
//! - A missing lease is created.
//! - Permissions and alarms reject no write of a key, because the member checked them before it proposed the entry.

use std::collections::BTreeMap;

use bytes::Bytes;
use evenkeel_auth::{Caller, Change, Proof};
use evenkeel_mvcc::{
    Command, CompareResult, CompareTarget, End, Interval, Key, LeaseId, Op, Outcome, RangeQuery, Revision, Store, Txn,
};
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_raft::{Entry, Index, NodeId, Payload, Position, Term};
use evenkeel_storage::wal::remains::{Found, Remains};
use evenkeel_storage::{Purpose, ValueRequest};

use super::Report;
use crate::disk::backup::partial::{self, UNKNOWN_TTL_SECONDS};
use crate::state::format::{self, Unreadable};
use crate::state::lookup::{self, Memory, NoValues};
use crate::state::values::ValueReader;
use crate::state::{Cluster, State, auth, from_wire, imported, replay};

const DEPENDS_ON_LOSS: &str = "a write depends on lost data";
const IN_CORRUPT_ENTRY: &str = "a corrupt entry seems to have written it";

/// A replay in progress.
pub(super) struct Replay<'a> {
    pub state: State,
    pub report: Report,
    /// Whether there are signs that the lost data has enabled authentication.
    pub may_need_auth: bool,
    pub stops_at_gap: bool,
    /// Once an outcome has been estimated, the last revision that has its original number.
    pub renumbered_after: Option<Revision>,
    wal: &'a Remains,
    pub values: &'a ValueReader,
    /// The last entry that was applied or found missing, and the entries after it.
    last: Position,
    entries: &'a [Found],
    /// Whether the store is only presumed to have been empty before the first entry.
    lacks_base: bool,
    /// The highest mod revision of each key that a comparison was assumed to match.
    assumed: BTreeMap<Key, i64>,
}

impl<'a> Replay<'a> {
    pub fn new(base: Option<State>, wal: &'a Remains, values: &'a ValueReader, stops_at_gap: bool) -> Self {
        let lacks_base = base.is_none();
        let state = base.unwrap_or_else(|| State::new(Store::new(), Cluster::default()));
        let (index, term) = state.store.applied();
        let last = Position { index: Index(index), term: Term(term) };
        let report = Report { has_other_members: 1 < state.cluster().members.len(), ..Report::default() };
        let entries = &wal.entries[wal.entries.partition_point(|entry| entry.position.index < last.index)..];
        // The checkpoint may be a Raft snapshot that has replaced the log, without a readable marker.
        let is_replaced = entries.first().is_some_and(|it| it.position.index == last.index && it.position != last);
        let replaced = if is_replaced { 1 + entries[1..].iter().take_while(|it| !it.follows_gap).count() } else { 0 };
        let entries = &entries[replaced..];
        let assumed = BTreeMap::new();
        Replay {
            state,
            report,
            may_need_auth: false,
            stops_at_gap,
            renumbered_after: None,
            wal,
            values,
            last,
            entries,
            lacks_base,
            assumed,
        }
    }

    /// Applies the remaining entries.
    pub async fn finish(&mut self) -> Result<(), String> {
        self.advance_to(self.wal.highest).await?;
        // A WAL that ends before its checkpoint is older than the checkpoint.
        if !self.wal.has_end || self.wal.highest < self.last.index {
            self.report.may_lack_end = true;
            self.note_loss();
            self.inspect_corrupt(Index(u64::MAX)).await;
        }
        if self.renumbered_after.is_some() {
            let store = &mut self.state.store;
            *store = partial::store_of(store.header(), store.lease_records(), partial::current(store).collect());
            self.report.history_from = Some(store.compacted());
            self.state.bump = Default::default();
        }
        Ok(())
    }

    /// Applies the entries up to `index`.
    pub async fn advance_to(&mut self, index: Index) -> Result<(), String> {
        while let Some((entry, rest)) = self.entries.split_first().filter(|(entry, _)| entry.position.index <= index) {
            self.entries = rest;
            if self.last.index < entry.position.index
                && self.last.term <= entry.position.term
                && let Some((payload, request)) = self.read(entry.request).await?
            {
                self.skip_to(entry.position.index.prev()).await;
                self.apply(entry, &payload, &request).await;
            }
        }
        self.skip_to(index).await;
        Ok(())
    }

    /// Returns `None` if the request is unreadable, and fails if it needs a newer build.
    async fn read(&self, at: ValueRequest) -> Result<Option<(Bytes, pb::InternalRaftRequest)>, String> {
        let Some(Ok(payload)) = self.values.log().read(&[at], Purpose::PassOn).await.pop() else { return Ok(None) };
        let mut request = Default::default();
        match format::read(payload.clone(), &mut request) {
            Err(Unreadable::Later(reason)) => Err(reason),
            read => Ok(read.ok().map(|()| (payload, request))),
        }
    }

    /// Records the entries up to `index` as lost, unless they have been applied.
    async fn skip_to(&mut self, index: Index) {
        if self.last.index < index {
            self.note_loss();
            self.inspect_corrupt(index).await;
            self.omit(index);
        }
    }

    fn omit(&mut self, index: Index) {
        let adjacent = self.report.lost_entries.pop_if(|(_, last)| *last == self.last.index.0);
        self.report.lost_entries.push((adjacent.map_or(self.last.index.0 + 1, |(first, _)| first), index.0));
        self.last.index = index;
    }

    /// Records that anything may have happened at this point.
    fn note_loss(&mut self) {
        let has_users = self.state.auth().is_some_and(|auth| !auth.is_imported() || auth.users().next().is_some());
        self.may_need_auth |= has_users || self.lacks_base && self.last.index == Index(0);
        (self.report.is_approximate, self.report.outdated_up_to) = (true, Some(self.state.store.revision()));
    }

    /// Reports what the corrupt entries up to `index` seem to have changed. They are never applied.
    async fn inspect_corrupt(&mut self, index: Index) {
        for (_, at) in self.wal.unverified.range(self.last.index.next()..=index) {
            if let Ok(Some((_, request))) = self.read(*at).await {
                self.may_need_auth |= self.suggests_auth(&request);
                if let Some(command) = from_wire::command(&request, from_wire::unplaced) {
                    let keys = self.keys_of(&Writes::of(&command));
                    self.report.uncertain_keys.extend(keys.into_iter().map(|key| (key, IN_CORRUPT_ENTRY)));
                }
            }
        }
    }

    fn suggests_auth(&self, request: &pb::InternalRaftRequest) -> bool {
        let is_named = match auth::caller(request) {
            Caller::User(_, Proof::Login(_)) => true,
            // A member names itself only once the data format has users.
            Caller::Member => self.state.auth().is_none(),
            _ => false,
        };
        is_named || request.login.is_some() || changes_users(request)
    }

    async fn apply(&mut self, entry: &Found, payload: &Bytes, request: &pb::InternalRaftRequest) {
        let Position { index, term } = entry.position;
        // etcd's first entries may follow a restore, and another leader may have replaced entries in an unreadable write.
        let had_data = self.lacks_base && (!self.wal.starts_empty || imported::is_imported(request));
        if had_data && !self.report.is_approximate {
            self.may_need_auth = true;
            self.note_loss();
        } else if entry.follows_gap && self.last.term < term && self.report.has_other_members {
            self.note_loss();
        }
        if self.report.is_approximate {
            self.watch_auth(request);
        }
        self.follow_members(entry, request);
        let mut whole = Entry { index, term, payload: Payload::Data(payload[..].into()) };
        let place = entry.request.place;
        if self.report.is_approximate || replay::apply(&mut self.state, &whole, place, self.values).await.is_err() {
            self.report.is_approximate = true;
            if self.stops_at_gap {
                self.report.outdated_up_to = Some(self.state.store.revision());
                return self.omit(index);
            }
            self.renumbered_after.get_or_insert(self.state.store.revision());
            if let Some(command) = from_wire::command(request, |value| from_wire::value_ref(place, payload, value)) {
                self.estimate(command, request).await;
            } else {
                if self.state.auth().is_none() && changes_users(request) {
                    self.state.set_auth(Default::default());
                }
                whole.index = Index(self.state.store.applied().0 + 1);
                // Only a command can need a value.
                let _ = replay::apply(&mut self.state, &whole, place, self.values).await;
            }
        }
        self.last = entry.position;
    }

    /// Draws conclusions about authentication from an entry after a loss.
    fn watch_auth(&mut self, request: &pb::InternalRaftRequest) {
        // Unlike etcd, a member proposes an anonymous write only while authentication is off. The write may still have been
        // concurrent with enabling it, so it counts only if that is not known to have been possible.
        let is_write = request.put.is_some() || request.txn.is_some() || request.delete_range.is_some();
        let is_open = is_write
            && auth::caller(request) == Caller::Nobody
            && self.state.auth().is_none_or(|auth| auth.apply(&Change::Enable).is_err());
        let is_off = !imported::is_imported(request) && (is_open || request.auth_disable.is_some());
        self.may_need_auth = !is_off && (self.may_need_auth || self.suggests_auth(request));
    }

    /// Tracks only which members exist, because the removal of a member clears its alarms.
    fn follow_members(&mut self, entry: &Found, request: &pb::InternalRaftRequest) {
        if let Some(set) = request.cluster_member_attr_set.as_ref().filter(|_| self.lacks_base) {
            self.state.change_cluster(|cluster| _ = cluster.members.entry(set.member_id).or_default());
        }
        if let Some(now) = &entry.members {
            self.state.change_cluster(|Cluster { members, alarms, .. }| {
                alarms.retain(|(id, _)| !members.contains_key(id) || now.contains(&NodeId(*id)));
                *members = now.iter().map(|id| (id.0, members.remove(&id.0).unwrap_or_default())).collect();
            });
        }
        self.report.has_other_members |= 1 < self.state.cluster().members.len();
    }

    /// Applies a command to a state that may be wrong.
    async fn estimate(&mut self, mut command: Command, request: &pb::InternalRaftRequest) {
        let writes = Writes::of(&command);
        let is_admitted = self.state.cluster().alarms.is_empty()
            && !imported::is_imported(request)
            && self.state.authorise(&auth::caller(request), request).is_ok();
        let mut keys = self.keys_of(&writes);
        match &mut command {
            Command::Compact { .. } => return,
            Command::LeaseRevoke { granted_at, .. } => *granted_at = None,
            Command::Txn(txn) => self.assume_revisions(txn),
            _ => {}
        }
        for &id in &writes.leases {
            // This changes nothing if the lease exists.
            let _ = self.execute(Command::LeaseGrant { id, ttl_seconds: UNKNOWN_TTL_SECONDS }).await;
        }
        let outcome = self.execute(command).await.filter(|outcome| outcome.result.is_ok());
        if outcome.is_some() && is_admitted && !writes.is_conditional {
            keys.iter().for_each(|key| _ = self.report.uncertain_keys.remove(key));
        } else {
            let events = outcome.iter().flat_map(|outcome| &outcome.events).flat_map(|revision| &revision.events);
            keys.extend(events.map(|event| event.row.key.clone()));
            self.report.uncertain_keys.extend(keys.into_iter().map(|key| (key, DEPENDS_ON_LOSS)));
        }
    }

    /// Decides the comparisons with mod revisions that the store has lost or renumbered.
    fn assume_revisions(&mut self, txn: &mut Txn) {
        for compare in
            txn.compare.iter_mut().filter(|it| it.result == CompareResult::Equal && it.interval.end == End::Single)
        {
            let (key, CompareTarget::Mod(revision @ 1..)) = (&compare.interval.start, &compare.target) else {
                continue;
            };
            let is_lost = self.report.lost_ranges.iter().any(|range| range.contains(key));
            if is_lost || self.renumbered_after < Some(Revision(*revision)) {
                let highest = self.assumed.entry(key.clone()).or_default();
                let result = if *highest < *revision { CompareResult::NotEqual } else { CompareResult::Equal };
                *highest = (*highest).max(*revision);
                // No key has this version.
                (compare.result, compare.target) = (result, CompareTarget::Version(-1));
            }
        }
    }

    /// Returns `None` if the command needs a lost value.
    async fn execute(&mut self, mut command: Command) -> Option<Outcome> {
        let store = &mut self.state.store;
        let mut memory = Memory::new(self.values, Purpose::PassOn);
        let (index, term) = store.applied();
        loop {
            match (store.apply(index + 1, term, &command, &memory), &mut command) {
                (Err(absent), Command::Txn(txn)) => lookup::prepare(store, txn, absent, &mut memory).await.ok()?,
                (outcome, _) => return outcome.ok(),
            }
        }
    }

    fn keys_of(&self, writes: &Writes) -> Vec<Key> {
        let mut keys = writes.puts.clone();
        for interval in &writes.deletions {
            let Ok(found) = self.state.store.range(&RangeQuery::all(interval.clone()), &NoValues);
            keys.extend(found.into_iter().flat_map(|found| found.rows).map(|row| row.key));
        }
        keys
    }
}

fn changes_users(request: &pb::InternalRaftRequest) -> bool {
    auth::after(&Default::default(), request).is_some()
}

/// What a command may write, in any of its branches.
#[derive(Default)]
struct Writes {
    puts: Vec<Key>,
    deletions: Vec<Interval>,
    leases: Vec<LeaseId>,
    /// Whether its effect depends on the state.
    is_conditional: bool,
}

impl Writes {
    fn of(command: &Command) -> Writes {
        let mut writes = Writes::default();
        match command.clone() {
            Command::Put(put) => writes.add(Op::Put(put)),
            Command::DeleteRange(delete) => writes.add(Op::DeleteRange(delete)),
            Command::Txn(txn) => writes.add(Op::Txn(txn)),
            _ => writes.is_conditional = true,
        }
        writes
    }

    fn add(&mut self, op: Op) {
        match op {
            Op::Range(query) => self.is_conditional |= query.revision != 0,
            Op::DeleteRange(delete) => self.deletions.push(delete.interval),
            Op::Put(put) => {
                self.is_conditional |= put.ignore_value || put.ignore_lease || put.lease != LeaseId::NONE;
                self.leases.extend(Some(put.lease).filter(|id| *id != LeaseId::NONE));
                self.puts.push(put.key);
            }
            Op::Txn(txn) => {
                self.is_conditional |= !txn.compare.is_empty() || !txn.failure.is_empty();
                txn.success.into_iter().chain(txn.failure).for_each(|op| self.add(op));
            }
        }
    }
}
