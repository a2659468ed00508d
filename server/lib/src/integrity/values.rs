//! Repairs corrupt values by fetching them from other members and appending them to the WAL.
//!
//! The key index has the length and checksum of each value, so any member can supply it, even one with corruption of
//! its own. A cluster in which every member has lost different values can therefore recover fully. The member keeps
//! serving its other values during a repair, because checksums prevent it from returning wrong data. It turns clients
//! away only if the repair fails and another member is healthy. The only member of a cluster always serves what it can.
//!
//! If a write depends on a corrupt value, as in a comparison, and no peer supplies that value within 7 s, the member
//! exits. A single member checks up to 1,024 values or 4 MiB beforehand, and rejects such a write.

use std::time::Duration;

use evenkeel_mvcc::ValueRef;
use evenkeel_proto::peer;
use evenkeel_proto::peer::answer::Answer as Said;
use evenkeel_proto::peer::ask::Question;
use evenkeel_raft::NodeId;
use evenkeel_storage::{Purpose, ValueError, value_crc};
use evenkeel_types::thresholds;

use super::Integrity;
use super::verdict::Poll;
use crate::disk::log::WeakLog;
use crate::env::Event;
use crate::member::corruption::Values;
use crate::state::shared::Move;

/// After this many failed rounds, the member tries to fetch a Raft snapshot instead of individual values.
const ROUNDS: u32 = 3;
/// The bounds of the delay between rounds, which doubles after each failed round.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// A checksum mismatch counts as corruption immediately. An I/O error counts only if it persists for this long, because
/// it may be caused by a memory shortage or by a path failover of the volume. Entries that need a value wait for at
/// least 5 s.
const REFUSED_MAX: Duration = Duration::from_secs(2);

impl Integrity {
    pub(super) async fn run_value_repair(&self, log: &WeakLog) {
        loop {
            self.shared.values().suspected().await;
            self.repair_unreadable_values(log).await;
            self.context.timer(PAUSE_MIN).await;
        }
    }

    async fn repair_unreadable_values(&self, log: &WeakLog) {
        let damage = &self.context.damage;
        let config = &self.context.config;
        let most = config.limits.mended_values;
        let began = self.context.now();
        let mut failed = 0;
        loop {
            // A value that is still unreadable marks its segment as suspect again for the next round.
            let lost = self.unreadable(&self.shared.values().take_suspects(), most.max(1)).await;
            let Some((_, first)) = lost.first() else {
                if damage.values() == Values::Whole {
                    return;
                }
                // This is also needed if a compaction removed the corrupt values, because a restart must not read them.
                if self.make_durable(log).await {
                    damage.set_values(Values::Whole);
                    return self.repaired();
                }
                self.context.timer(config.election_timeout).await;
                continue;
            };
            if damage.values() == Values::Whole {
                let may_pass = lost.iter().all(|(_, error)| matches!(error, ValueError::Io { .. }));
                if may_pass && self.context.since(began) < REFUSED_MAX {
                    self.context.timer(PAUSE_MIN).await;
                    continue;
                }
                let reason = &finding(first);
                damage.set_values(Values::Damaged);
                self.context.metrics.corruption_checks.with_label_values(&["values", "damaged"]).inc();
                self.context.observe(Event::Distrusted { reason });
                let id = format!("{:x}", self.context.ids.member);
                tracing::error!(
                    local_member_id = id,
                    name = config.name,
                    values = lost.len(),
                    first = reason,
                    "found damaged values"
                );
            }
            let poll = self.poll(|_| false).await;
            let lost = lost.into_iter().map(|(one, _)| one).collect();
            failed =
                if config.checks.repair && 0 < most && self.fetch(lost, &poll, log).await { 0 } else { failed + 1 };
            if ROUNDS <= failed && self.withhold(&poll) && self.replace_state(&poll).await {
                failed = 0;
            }
            self.context.timer(PAUSE_MIN.saturating_mul(2u32.saturating_pow(failed)).min(PAUSE_MAX)).await;
        }
    }

    /// Stops serving data if another voter is healthy, so that clients switch to it. Returns whether there is one.
    fn withhold(&self, poll: &Poll) -> bool {
        let elsewhere = poll.voters.iter().any(|id| poll.is_healthy(*id));
        let before = self.context.damage.values();
        self.context.damage.set_values(if elsewhere { Values::Withheld } else { Values::Damaged });
        if elsewhere && before != Values::Withheld {
            tracing::error!(
                "failed to fetch corrupt values from peers; this member serves no data until it is repaired"
            );
        }
        elsewhere
    }

    /// Requests the missing values from each member in turn. Returns true if all were recovered.
    async fn fetch(&self, mut lost: Vec<Move>, poll: &Poll, log: &WeakLog) -> bool {
        for id in poll.damaged.keys() {
            let mut open = std::mem::take(&mut lost);
            while !open.is_empty() {
                let count = fitting(open.iter().map(|one| one.row.key.len() + one.from.len as usize));
                let version = |one: &Move| peer::values_wanted::Version {
                    key: one.row.key.to_vec().into(),
                    revision: one.row.main.0,
                };
                let question = Question::ValuesWanted(peer::ValuesWanted {
                    versions: open[..count].iter().map(version).collect(),
                });
                let Ok(Said::ValuesGiven(given)) = self.peer_rpcs.ask(&self.context, NodeId(*id), question).await
                else {
                    break;
                };
                let mut given = given.values.into_iter();
                let mut moves = Vec::new();
                let mut values = Vec::new();
                for one in open.drain(..count) {
                    match given
                        .next()
                        .filter(|value| (value.len(), value_crc(value)) == (one.from.len as usize, one.from.crc))
                    {
                        Some(value) => {
                            moves.push(one);
                            values.push(value);
                        }
                        None => lost.push(one),
                    }
                }
                let Some(log) = log.upgrade() else { return false };
                let Some((places, _pin)) = log.store(values, false).await else { return false };
                self.shared.relocate(&moves, &places);
            }
            lost.append(&mut open);
        }
        lost.is_empty()
    }

    /// Handles another member's request for values that it has lost.
    pub async fn give_values(&self, wanted: peer::ValuesWanted) -> peer::ValuesGiven {
        let (store, _hold) = self.shared.held_view();
        let place = |version: &peer::values_wanted::Version| {
            let row = store.get(&version.key, version.revision.max(store.compacted().0));
            row.filter(|row| version.revision <= row.modified.0).map_or(ValueRef::EMPTY, |row| row.value)
        };
        let mut places: Vec<ValueRef> =
            wanted.versions.iter().take(thresholds::FETCHED_VALUES.get()).map(place).collect();
        places.truncate(fitting(places.iter().map(|at| at.len as usize)));
        let values = self.shared.values().read(&places, Purpose::PassOn).await;
        peer::ValuesGiven { values: values.into_iter().map(Result::unwrap_or_default).collect() }
    }
}

/// How many items of these sizes fit into one message. The result is at least one.
fn fitting(sizes: impl Iterator<Item = usize>) -> usize {
    let sums = sizes.take(thresholds::FETCHED_VALUES.get()).scan(0, |sum, size| {
        *sum += size;
        Some(*sum)
    });
    sums.take_while(|sum| *sum <= thresholds::FETCHED_BYTES.get()).count().max(1)
}

/// Describes the error without its advice to the operator, because the repair may need no action.
fn finding(error: &ValueError) -> String {
    match error {
        ValueError::Damaged { file, offset, len } => format!("{file}: {len} bytes at offset {offset}"),
        other => other.to_string(),
    }
}
