//! One directed link between members: its fault rules, its lanes, and the delivery decision for each message.

use std::collections::BTreeMap;
use std::time::Duration;

use evenkeel_scenario::Label;
use evenkeel_types::env::MessageKind;

use super::router::Delivery;
use super::rule::{Effect, KINDS, Kinds, Quality, Rule, RuleId};
use crate::env::rng::Draws;

/// The size of a voter's report to its leader. Every real network carries 576 bytes.
const SMALL_REQUEST_BYTES: usize = 300;

/// The maximum number of messages in flight on one link.
const UNDER_WAY_MAX: usize = 4096;

/// The maximum number of bytes in flight on one link.
const UNDER_WAY_BYTES_MAX: usize = 64 << 20;

/// The time after which a sender detects a cut link, as a keep-alive timeout would.
const CUT_SHOWS_AFTER: Duration = Duration::from_secs(2);

/// Added delay builds up like a queue, by one second in every `GROWTH` seconds, so that a link that becomes slow does
/// not go silent first.
const GROWTH: u32 = 2;

/// The minimum interval between notifications that a receiver is dead.
const DOWN_EVERY: Duration = Duration::from_millis(100);

/// Messages in different lanes do not wait for each other.
#[derive(Clone, Copy)]
enum Lane {
    Control,
    Data,
    Bulk,
}

const fn lane(kind: MessageKind) -> Lane {
    match kind {
        MessageKind::Vote | MessageKind::Heartbeat | MessageKind::Read | MessageKind::Ask => Lane::Control,
        MessageKind::Append | MessageKind::Propose => Lane::Data,
        MessageKind::Snapshot => Lane::Bulk,
    }
}

struct KindLabels {
    latency: Label,
    slow: Label,
    drop: Label,
    duplicate: Label,
    reorder: Label,
}

/// How a message travels once it has been transmitted.
#[derive(Clone, Copy)]
pub(super) struct Flight {
    latency: Duration,
    /// Whether later messages may overtake it.
    overtaken: bool,
    /// The time by which a duplicate follows it, if there is one.
    pub duplicate: Option<Duration>,
}

impl Flight {
    /// Returns the delivery of a message that arrives at `due`.
    pub fn arriving(self, due: Duration) -> Delivery {
        if self.duplicate.is_some() { Delivery::ArrivesTwice(due) } else { Delivery::Arrives(due) }
    }

    /// Returns the earliest possible delivery of a message that is sent at `now`.
    pub fn delivery(self, now: Duration) -> Delivery {
        self.arriving(now + self.latency)
    }
}

/// A link's delivery decision for one message.
pub(super) enum Passage {
    Arrives(Flight),
    Lost,
    Cut,
    Full,
}

pub(super) struct Link {
    quality: Quality,
    rules: Vec<(RuleId, Rule)>,
    /// For each rule that adds delay, the time at which it first applied to a message.
    slow_since: BTreeMap<RuleId, Duration>,
    labels: [KindLabels; KINDS.len()],
    /// The label for the latency of transport packets, which carry no message.
    transport: Label,
    /// For each lane, the arrival time of the last message that was not reordered.
    last_due: [Duration; 3],
    under_way: usize,
    under_way_bytes: usize,
    /// The time since which a cut has blocked all messages.
    cut_since: Option<Duration>,
    last_down: Option<Duration>,
}

impl Link {
    pub fn new(from: &str, to: &str, quality: Quality, draws: &Draws) -> Link {
        let labels = KINDS.map(|kind| {
            let label = |what: &str| draws.label(&format!("net/{from}>{to}/{}{what}", kind.name()));
            KindLabels {
                latency: label(""),
                slow: label(".slow"),
                drop: label(".drop"),
                duplicate: label(".dup"),
                reorder: label(".reorder"),
            }
        });
        Link {
            quality,
            rules: Vec::new(),
            slow_since: BTreeMap::new(),
            labels,
            transport: draws.label(&format!("net/{from}>{to}/transport")),
            last_due: [Duration::ZERO; 3],
            under_way: 0,
            under_way_bytes: 0,
            cut_since: None,
            last_down: None,
        }
    }

    pub fn set_quality(&mut self, quality: Quality) {
        self.quality = quality;
    }

    pub fn add(&mut self, id: RuleId, rule: Rule) {
        self.rules.push((id, rule));
    }

    pub fn remove(&mut self, id: RuleId) -> bool {
        let before = self.rules.len();
        self.rules.retain(|(known, _)| *known != id);
        self.slow_since.remove(&id);
        self.rules.len() < before
    }

    pub fn rule(&self, id: RuleId) -> Option<&Rule> {
        self.rules.iter().find(|(known, _)| *known == id).map(|(_, rule)| rule)
    }

    /// Returns the lowest of the link's bandwidth limits, in bytes per second.
    pub fn bandwidth(&self) -> Option<u64> {
        let limit = |(_, rule): &(RuleId, Rule)| match rule.effect {
            Effect::Throttle(bandwidth) => Some(bandwidth),
            _ => None,
        };
        self.rules.iter().filter_map(limit).chain(self.quality.bandwidth).min()
    }

    /// Returns whether the link is cut for this kind of message.
    pub fn blocks(&self, kind: MessageKind) -> bool {
        self.rules.iter().any(|(_, rule)| rule.kinds.contains(kind) && rule.effect == Effect::Cut)
    }

    /// Returns whether the link is cut for all kinds of message.
    pub fn is_dead(&self) -> bool {
        self.rules.iter().any(|(_, rule)| rule.kinds == Kinds::ALL && rule.effect == Effect::Cut)
    }

    /// Returns whether the link has a fault that a new connection would meet too.
    pub(super) fn has_rules(&self) -> bool {
        self.rules.iter().any(|(_, rule)| !matches!(rule.effect, Effect::Hang(_)))
    }

    pub fn least_delay(&self) -> Duration {
        let rules = self.rules.iter().filter(|(_, rule)| rule.kinds == Kinds::ALL);
        rules.filter_map(|(_, rule)| if let Effect::Slow(add) = &rule.effect { Some(add.start) } else { None }).sum()
    }

    pub fn loses_small_requests(&self) -> bool {
        let small = [MessageKind::Heartbeat, MessageKind::Read, MessageKind::Ask];
        let is_selective =
            |kinds: Kinds| (1..small.len()).contains(&small.iter().filter(|it| kinds.contains(**it)).count());
        let drops = |rule: &Rule| matches!(rule.effect, Effect::Cut | Effect::Drop(_)) && is_selective(rule.kinds);
        self.drops_size(SMALL_REQUEST_BYTES) || self.rules.iter().any(|(_, rule)| drops(rule))
    }

    pub fn is_throttled(&self) -> bool {
        self.rules.iter().any(|(_, rule)| matches!(rule.effect, Effect::Throttle(_)))
    }

    /// Returns whether the link drops a message, or a write to a connection, because of its size.
    pub fn drops_size(&self, bytes: usize) -> bool {
        self.rules.iter().any(|(_, rule)| matches!(rule.effect, Effect::CutLarge(most) if most < bytes))
    }

    /// Draws the latency of a transport packet, such as one of a connection attempt.
    pub fn travel(&self, draws: &Draws) -> Duration {
        let slow = self.rules.iter().filter(|(_, rule)| rule.kinds == Kinds::ALL).filter_map(|(_, rule)| {
            if let Effect::Slow(add) = &rule.effect { Some(draws.within(self.transport, add)) } else { None }
        });
        draws.within(self.transport, &self.quality.latency) + slow.sum::<Duration>()
    }

    /// Decides whether and when a message arrives. Rules apply in the order in which they were added, and each kind of
    /// effect draws from its own label.
    pub fn pass(&mut self, now: Duration, kind: MessageKind, bytes: usize, draws: &Draws) -> Passage {
        let labels = &self.labels[kind as usize];
        let mut under_way = draws.within(labels.latency, &self.quality.latency);
        let mut lost = draws.chance(labels.drop, self.quality.loss);
        let mut twice = draws.chance(labels.duplicate, self.quality.duplicate);
        let mut overtaken = draws.chance(labels.reorder, self.quality.reorder);
        for (id, rule) in self.rules.iter().filter(|(_, rule)| rule.kinds.contains(kind)) {
            match &rule.effect {
                Effect::Cut => {
                    self.cut_since.get_or_insert(now);
                    return Passage::Cut;
                }
                Effect::Slow(add) => {
                    let begun = *self.slow_since.entry(*id).or_insert(now);
                    under_way += draws.within(labels.slow, add).min((now - begun) / GROWTH);
                }
                Effect::CutLarge(most) => lost |= *most < bytes,
                Effect::Throttle(_) | Effect::Hang(_) => {}
                Effect::Drop(share) => lost |= draws.chance(labels.drop, *share),
                Effect::Duplicate(share) => twice |= draws.chance(labels.duplicate, *share),
                Effect::Reorder(share, by) => {
                    if draws.chance(labels.reorder, *share) {
                        overtaken = true;
                        under_way += draws.within(labels.reorder, by);
                    }
                }
            }
        }
        if lost {
            return Passage::Lost;
        }
        self.cut_since = None;
        if UNDER_WAY_MAX <= self.under_way || UNDER_WAY_BYTES_MAX < self.under_way_bytes + bytes {
            return Passage::Full;
        }
        // The `Network` trait guarantees that a forwarded proposal never arrives twice.
        twice &= kind != MessageKind::Propose;
        let duplicate = twice.then(|| draws.within(labels.duplicate, &self.quality.latency));
        Passage::Arrives(Flight { latency: under_way, overtaken, duplicate })
    }

    /// Records that the last byte of a message was transmitted at `at`, and returns the message's arrival time.
    pub fn depart(&mut self, at: Duration, kind: MessageKind, bytes: usize, flight: Flight) -> Duration {
        let mut due = at + flight.latency;
        let last_due = &mut self.last_due[lane(kind) as usize];
        if !flight.overtaken {
            due = due.max(*last_due);
            *last_due = due;
        }
        let copies = 1 + usize::from(flight.duplicate.is_some());
        self.under_way += copies;
        self.under_way_bytes += copies * bytes;
        due
    }

    pub fn arrived(&mut self, bytes: usize) {
        self.under_way -= 1;
        self.under_way_bytes -= bytes;
    }

    /// Returns whether to notify the sender now that the receiver is unreachable.
    pub fn should_report_down(&mut self, now: Duration, dead: bool) -> bool {
        let silent = self.cut_since.is_some_and(|since| since + CUT_SHOWS_AFTER <= now);
        let told = self.last_down.is_some_and(|last| now < last + if dead { DOWN_EVERY } else { CUT_SHOWS_AFTER });
        let tell = (dead || silent) && !told;
        if tell {
            self.last_down = Some(now);
        }
        tell
    }
}
