//! Translates the events of the previous release, so that the white-box checks cover its members too.
//!
//! The exceptions are the `resources` check and the field-by-field comparison of checkpoints and snapshots. The state
//! hash is still compared at every index.

use std::collections::BTreeSet;
use std::sync::Arc;

use evenkeel::config::CompactionRetention;
use evenkeel::env::{Event, Observer, Occasion};
use evenkeel::release::{Release, Version};
use evenkeel_check::rejections::Admission;
use evenkeel_mvcc::{self as mvcc, LeaseId, Revision};
use evenkeel_proto::etcdserverpb::AlarmType;
use evenkeel_raft::{self as raft, Index, NodeId, Term};
use evenkeel_sim::cluster::simulated::observer::MemberObserver;
use futures_util::future::BoxFuture;
use prost::Message;

pub struct OldObserver(pub Arc<MemberObserver>);

impl old::env::Observer for OldObserver {
    fn point(&self, name: &'static str) -> Option<BoxFuture<'static, ()>> {
        self.0.point(name)
    }

    fn state(&self, occasion: old::env::Occasion, state: old::env::StateView<'_>) {
        let admission = Admission {
            index: evenkeel_check::Index(state.store.applied().0),
            compacted: evenkeel_check::Revision(state.store.compacted().0),
            leases: state.store.lease_count() as u64,
            is_alarmed: state.alarms.iter().any(|(_, alarm)| *alarm == AlarmType::Nospace as i32),
            is_learner: state.is_learner,
        };
        if occasion != old::env::Occasion::BackedUp {
            self.0.on_admission(occasion.current(), admission);
        }
    }

    fn observe(&self, event: old::env::Event<'_>) {
        use old::env::Event as Old;
        /// The fields before the semicolon are translated. Those after it are passed as the given expressions.
        macro_rules! translate {
            ($($name:ident { $($field:ident)* $(; $($other:ident: $value:expr),*)? })*) => {
                match event {
                    Old::Standing(state) => self.0.observe(Event::Standing(state.current())),
                    $(Old::$name { $($field,)* $($($other,)*)? } => {
                        self.0.observe(Event::$name { $($field: $field.current(),)* $($($other: $value,)*)? })
                    })*
                }
            };
        }
        translate! {
            Booted { hard_state last_index last_term applied revision state_hash storage release; log: &log.current() }
            Placed { segment offset len hard_state snapshot; entries: &entries.current() }
            Applied { index term revision state_hash request lease_revoked; changes: changes.map(Current::current).as_ref() }
            Appended { ; entries: &entries.current() }
            UsersChanged { index revision; request: &Message::decode(&*request.encode_to_vec()).expect("messages only grow") }
            Distrusted { ; reason: reason }
            Fatal { ; reason: reason }
            Committed { index }
            LogHeld { entries bytes }
            Checkpoint { index storage }
            SnapshotBegun { to index }
            SnapshotSent { to index }
            SnapshotInstalled { index term revision }
            StateReplaced { index revision state_hash }
            StateRepaired { index revision state_hash }
            LeaseExpired { lease }
            RenewalAsked { lease }
            RenewalAnswered { lease }
            Compacting { revision keep }
            ClusterVersion { version downgrade }
            Migrating { from to }
            Migrated { to }
            LastBatchDropped {}
            Repaired {}
            Ready {}
        }
    }
}

/// A type of the previous release that has an equivalent in the current one.
trait Current {
    type Type;

    fn current(&self) -> Self::Type;
}

impl<T: Current> Current for Option<T> {
    type Type = Option<T::Type>;

    fn current(&self) -> Self::Type {
        self.as_ref().map(T::current)
    }
}

impl<T: Current> Current for [T] {
    type Type = Vec<T::Type>;

    fn current(&self) -> Self::Type {
        self.iter().map(T::current).collect()
    }
}

/// Implements [`Current`] field by field, variant by variant, or with an expression.
macro_rules! equivalent {
    ($(struct $old:ty => $new:ty { $($field:ident)* })+) => {
        $(equivalent!(|it: $old| -> $new { Self::Type { $($field: it.$field.current()),* } });)+
    };
    ($(enum $old:ty => $new:ty { $($variant:ident)* })+) => {
        $(equivalent!(|it: $old| -> $new { match it { $(Self::$variant => <$new>::$variant),* } });)+
    };
    ($(|$it:ident: $old:ty| -> $new:ty $body:block)+) => {
        $(impl Current for $old {
            type Type = $new;

            fn current(&self) -> $new {
                let $it = self;
                $body
            }
        })+
    };
}

equivalent! {
    struct old::release::Version => Version { major minor }
    struct old_raft::HardState => raft::HardState { term vote }
    struct old_raft::SoftState => raft::SoftState { term role leader }
    struct old_raft::Entry => raft::Entry { term index payload }
    struct old_raft::ConfigEntry => raft::ConfigEntry { configuration data }
    struct old_raft::Configuration => raft::Configuration { voters outgoing learners }
    struct old_mvcc::RevisionEvents => mvcc::RevisionEvents { revision events }
    struct old_mvcc::Event => mvcc::Event { kind row prev }
    struct old_mvcc::Row => mvcc::Row { key create modified version lease value }
    struct old_mvcc::ValueRef => mvcc::ValueRef { segment offset len crc }
}

equivalent! {
    enum old::env::Occasion => Occasion { Changed Loaded Copied BackedUp }
    enum old::release::Release => Release { V3_5 V3_6 V3_7 }
    enum old_raft::Role => raft::Role { Follower PreCandidate Candidate Leader }
    enum old_mvcc::EventKind => mvcc::EventKind { Put Delete }
}

equivalent! {
    |it: u32| -> u32 { *it }
    |it: u64| -> u64 { *it }
    |it: u128| -> u128 { *it }
    |it: i64| -> i64 { *it }
    |it: Arc<[u8]>| -> Arc<[u8]> { it.clone() }
    |it: old_raft::Index| -> Index { Index(it.0) }
    |it: old_raft::Term| -> Term { Term(it.0) }
    |it: old_raft::NodeId| -> NodeId { NodeId(it.0) }
    |it: old_mvcc::Revision| -> Revision { Revision(it.0) }
    |it: old_mvcc::LeaseId| -> LeaseId { LeaseId(it.0) }
    |it: (old_raft::Index, old_raft::Term)| -> (Index, Term) { (it.0.current(), it.1.current()) }
    |it: BTreeSet<old_raft::NodeId>| -> BTreeSet<NodeId> { it.iter().map(Current::current).collect() }
    |it: old_raft::Payload| -> raft::Payload {
        match it {
            Self::Empty => raft::Payload::Empty,
            Self::Data(data) => raft::Payload::Data(data.clone()),
            Self::Config(entry) => raft::Payload::Config(Arc::new(entry.current())),
        }
    }
    |it: old::config::CompactionRetention| -> CompactionRetention {
        match *it {
            Self::Time(time) => CompactionRetention::Time(time),
            Self::Revisions { count, every } => CompactionRetention::Revisions { count, every },
        }
    }
}
