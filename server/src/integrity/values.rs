//! Values that the disk has lost are fetched from the others, and written to the log once more.
//!
//! The index knows length and checksum of each, so any member may give it, a damaged one too: a cluster in which every member has lost
//! other values becomes whole again. Meanwhile the rest is served, for nothing wrong can be. Only when mending fails, and another member
//! is sound, are clients sent there. The only member of a cluster serves what it has.

use std::time::Duration;

use evenkeel_mvcc::ValueRef;
use evenkeel_proto::peer;
use evenkeel_proto::peer::answer::Answer as Said;
use evenkeel_proto::peer::ask::Question;
use evenkeel_raft::NodeId;
use evenkeel_storage::{Purpose, ValueError, value_crc};

use super::Integrity;
use super::verdict::Poll;
use crate::disk::log::WeakLog;
use crate::env::Event;
use crate::env::damage::Values;
use crate::state::shared::Move;

/// Values in one question, and their bytes with those of their keys, unless one has more. They travel with the heartbeats.
const ASKED_VALUES: usize = 256;
const ASKED_BYTES: usize = 256 << 10;
/// After so many rounds in vain, the values are not to be had one by one.
const ROUNDS: u32 = 3;
/// The pause after a round doubles with each that fails.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// A wrong checksum is damage at once. A read that the system refuses is when it still does after this: memory may be short, or
/// the path to a volume may change. Entries that wait for a value have 5 s at least.
const REFUSED_MAX: Duration = Duration::from_secs(2);

impl Integrity {
    pub(super) async fn keep_mending(&self, log: &WeakLog) {
        loop {
            self.shared.values().suspected().await;
            self.until_whole(log).await;
            self.context.timer(PAUSE_MIN).await;
        }
    }

    async fn until_whole(&self, log: &WeakLog) {
        let (damage, config) = (&self.context.damage, &self.context.config);
        let (most, began, mut failed) = (config.limits.mended_values, self.context.now(), 0);
        loop {
            // What cannot be read now makes its segment a suspect again, for the next round.
            let lost = self.unreadable(Some(&self.shared.values().take_suspects()), most.max(1)).await;
            let Some((_, first)) = lost.first() else {
                if damage.values() == Values::Whole {
                    return;
                }
                // Also when a compaction has taken them: a restart must not meet their bytes.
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

    /// Sends clients elsewhere, if they are better off there.
    fn withhold(&self, poll: &Poll) -> bool {
        let elsewhere = poll.voters.iter().any(|id| poll.is_sound(*id));
        let before = self.context.damage.values();
        self.context.damage.set_values(if elsewhere { Values::Withheld } else { Values::Damaged });
        if elsewhere && before != Values::Withheld {
            tracing::error!("damaged values were not mended: this member serves no data until it is repaired");
        }
        elsewhere
    }

    /// Asks one member after the other for what is still missing. True when nothing is.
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
                let Ok(Said::ValuesGiven(given)) = self.asks.ask(&self.context, NodeId(*id), question).await else {
                    break;
                };
                let (mut given, mut moves, mut values) = (given.values.into_iter(), Vec::new(), Vec::new());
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

    /// Answers a member that has lost values.
    pub async fn give_values(&self, wanted: peer::ValuesWanted) -> peer::ValuesGiven {
        let (store, _hold) = self.shared.held_view();
        let place = |version: &peer::values_wanted::Version| {
            let row = store.get(&version.key, version.revision.max(store.compacted().0));
            row.filter(|row| version.revision <= row.modified.0).map_or(ValueRef::EMPTY, |row| row.value)
        };
        let mut places: Vec<ValueRef> = wanted.versions.iter().take(ASKED_VALUES).map(place).collect();
        places.truncate(fitting(places.iter().map(|at| at.len as usize)));
        let values = self.shared.values().read(&places, Purpose::PassOn).await;
        peer::ValuesGiven { values: values.into_iter().map(Result::unwrap_or_default).collect() }
    }
}

/// How many of these sizes go into one message. One always does.
fn fitting(sizes: impl Iterator<Item = usize>) -> usize {
    let sums = sizes.take(ASKED_VALUES).scan(0, |sum, size| {
        *sum += size;
        Some(*sum)
    });
    sums.take_while(|sum| *sum <= ASKED_BYTES).count().max(1)
}

/// Without the advice to an operator, who may have nothing to do.
fn finding(error: &ValueError) -> String {
    match error {
        ValueError::Damaged { file, offset, len } => format!("{file}: {len} bytes at offset {offset}"),
        other => other.to_string(),
    }
}
