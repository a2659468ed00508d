//! The baseline quality of a link, and the rules that inject faults into it or into the connections of clients.

use std::ops::Range;
use std::time::Duration;

use evenkeel_raft::NodeId;
use evenkeel_types::env::MessageKind;

/// Every kind, in the order of the enum.
pub(super) const KINDS: [MessageKind; 7] = [
    MessageKind::Vote,
    MessageKind::Heartbeat,
    MessageKind::Append,
    MessageKind::Read,
    MessageKind::Propose,
    MessageKind::Snapshot,
    MessageKind::Ask,
];

/// A set of message kinds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Kinds(u8);

impl Kinds {
    /// Every message.
    pub const ALL: Kinds = Kinds(0x7f);

    /// Parses names as [`MessageKind::name`] spells them. The error is the first unknown name.
    pub fn named<'a>(names: impl IntoIterator<Item = &'a str>) -> Result<Kinds, &'a str> {
        names.into_iter().try_fold(Kinds(0), |kinds, name| {
            let kind = KINDS.into_iter().find(|kind| kind.name() == name).ok_or(name)?;
            Ok(Kinds(kinds.0 | 1 << kind as u8))
        })
    }

    /// Returns the names of the kinds in this set, as [`MessageKind::name`] spells them.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        KINDS.into_iter().filter(move |kind| self.contains(*kind)).map(MessageKind::name)
    }

    /// Returns whether the set contains `kind`.
    pub fn contains(self, kind: MessageKind) -> bool {
        self.0 & (1 << kind as u8) != 0
    }
}

/// The behavior of a link without fault rules.
#[derive(Clone, Debug, PartialEq)]
pub struct Quality {
    /// The range of a message's latency.
    pub latency: Range<Duration>,
    /// The fraction of messages that are lost.
    pub loss: f64,
    /// The fraction of messages that arrive twice.
    pub duplicate: f64,
    /// The fraction of messages that later ones may overtake.
    pub reorder: f64,
    /// The bytes per second that all connections on the link share, or `None` for no limit.
    pub bandwidth: Option<u64>,
}

impl Default for Quality {
    fn default() -> Quality {
        let latency = Duration::from_micros(200)..Duration::from_millis(2);
        Quality { latency, loss: 0.0, duplicate: 0.0, reorder: 0.0, bandwidth: None }
    }
}

/// The effect of a fault on messages.
#[derive(Clone, Debug, PartialEq)]
pub enum Effect {
    /// No message arrives.
    Cut,
    /// No message of more than this many bytes arrives. A connection stalls at such a write.
    CutLarge(usize),
    /// This fraction of the existing connections silently stops carrying data. They are reset when the fault ends.
    Hang(f64),
    /// Each message is delayed by a duration in this range.
    Slow(Range<Duration>),
    /// The link carries at most this many bytes per second, whatever kinds the rule names.
    Throttle(u64),
    /// This fraction of messages is lost.
    Drop(f64),
    /// This fraction of messages arrives twice.
    Duplicate(f64),
    /// This fraction of messages is delayed by a duration in this range, and later messages may overtake them.
    Reorder(f64, Range<Duration>),
}

impl Effect {
    /// Returns the effect's name in traces.
    pub const fn name(&self) -> &'static str {
        match self {
            Effect::Cut | Effect::CutLarge(_) | Effect::Hang(_) => "cut",
            Effect::Slow(_) | Effect::Throttle(_) => "slow",
            Effect::Drop(_) => "drop",
            Effect::Duplicate(_) => "dup",
            Effect::Reorder(..) => "reorder",
        }
    }
}

/// A fault on one directed link.
#[derive(Clone, Debug, PartialEq)]
pub struct Rule {
    /// The sender.
    pub from: NodeId,
    /// The receiver.
    pub to: NodeId,
    /// The kinds of message that are affected.
    pub kinds: Kinds,
    /// What happens to those messages.
    pub effect: Effect,
}

/// Identifies a rule, so that it can be removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RuleId(pub u64);

/// An end of a connection, and the direction in which that end writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// The end that dialled.
    Client,
    /// The end that accepted.
    Member,
}

impl Side {
    /// Both ends.
    pub const BOTH: [Side; 2] = [Side::Client, Side::Member];
}

/// A fault between a member and its clients.
#[derive(Clone, Debug, PartialEq)]
pub enum ClientFault {
    /// The bytes that this side writes are held back.
    Cut(Side),
    /// The bytes that this side writes are delayed by a duration in this range.
    Slow(Side, Range<Duration>),
    /// This side of all connections together writes at most this many bytes per second.
    Throttle(Side, u64),
    /// The existing connections silently stop carrying data. They are reset when the fault ends.
    Lost,
}
