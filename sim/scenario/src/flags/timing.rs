//! The flags `heartbeat-interval` and `election-timeout`, which together determine the three keys that count ticks.
//!
//! As in the server, a flag that is not given keeps its default, and the same combinations are rejected.

use super::table::{ELECTION_TIMEOUT, HEARTBEAT_INTERVAL};
use super::{Section, find};
use crate::cluster::{ClusterSpec, TICKS_MAX};
use crate::field::Setting;
use crate::matrix::Cell;
use crate::read::Cx;
use crate::time::Nanos;
use crate::tree::{Node, Tree};
use std::ops::Range;

/// The keys that the two flags replace.
pub(crate) const KEYS: [&str; 3] = ["tick", "election_ticks", "heartbeat_ticks"];

const DEFAULT_HEARTBEAT_MS: u64 = 100;
const DEFAULT_ELECTION_MS: u64 = 1_000;
/// The server's longest election timeout.
const ELECTION_MS_MAX: u64 = 50_000;
/// The server requires at least this many heartbeats in one election timeout.
const HEARTBEATS_MIN: u64 = 5;
const NANOS_PER_MS: i64 = 1_000_000;

/// The values of the two flags, as far as they are given.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Timing {
    heartbeat_ms: Option<u64>,
    election_ms: Option<u64>,
}

/// Reads the value of either flag: a number of milliseconds, or a duration with a unit.
pub(crate) fn read_milliseconds(cx: &mut Cx<'_>, node: &Node) -> Option<u64> {
    let read = match &node.tree {
        Tree::Integer(number) => milliseconds(&number.to_string()),
        Tree::Text(text) => milliseconds(text),
        _ => None,
    };
    if read.is_none() {
        cx.problem(node.span.clone(), "expected one whole number of milliseconds above 0, such as 1000");
    }
    read
}

/// Returns the value of either flag in milliseconds, or `None` if `key` is another one.
pub(crate) fn in_milliseconds(key: &str, text: &str) -> Option<u64> {
    let flag = find(key.strip_prefix("cluster.").unwrap_or(key))?;
    milliseconds(text).filter(|_| [HEARTBEAT_INTERVAL, ELECTION_TIMEOUT].contains(&flag.name))
}

fn milliseconds(text: &str) -> Option<u64> {
    let with_unit = || Nanos::parse(text).ok().filter(|time| time.0 % NANOS_PER_MS == 0);
    let whole = text.parse().ok().or_else(|| Some(with_unit()?.0 / NANOS_PER_MS))?;
    u64::try_from(whole).ok().filter(|whole| 0 < *whole)
}

/// Returns why the real server cannot run with these settings, in at least some runs.
pub(crate) fn refusal(spec: &ClusterSpec) -> Option<String> {
    let most = |setting: &Setting<u64>| setting.extremes().into_iter().copied().max().unwrap_or(1);
    let fewest_ticks = spec.election_ticks.extremes().into_iter().copied().min()?;
    let longest = spec.tick.extremes().into_iter().max()?.times(most(&spec.election_ticks) as f64);
    if fewest_ticks < HEARTBEATS_MIN * most(&spec.heartbeat_ticks) {
        Some(format!("it refuses an election timeout of fewer than {HEARTBEATS_MIN} heartbeat intervals"))
    } else if Nanos::from_millis(ELECTION_MS_MAX as i64) < longest {
        Some(format!("it refuses an election timeout above {} s", ELECTION_MS_MAX / 1_000))
    } else if spec.tick.extremes().into_iter().min()?.times(most(&spec.heartbeat_ticks) as f64).0 < NANOS_PER_MS {
        Some("its shortest heartbeat interval is 1 ms".to_owned())
    } else {
        spec.check_quorum.extremes().contains(&&false).then(|| "no flag turns off `check_quorum`".to_owned())
    }
}

impl Timing {
    /// Reads the flags of `[cluster]`.
    pub fn read(cx: &mut Cx<'_>, cluster: Section<'_>) -> Timing {
        let mut read = |flag| read_milliseconds(cx, &cluster.flag(flag)?.value);
        Timing { heartbeat_ms: read(HEARTBEAT_INTERVAL), election_ms: read(ELECTION_TIMEOUT) }
    }

    /// Returns the position of one of the flags in a section.
    pub fn span(section: Section<'_>) -> Option<Range<usize>> {
        let entry = section.flag(ELECTION_TIMEOUT).or(section.flag(HEARTBEAT_INTERVAL))?;
        Some(entry.value.span.clone())
    }

    /// Adds the flags among the parameters of `cell` for which `is_setting` is true.
    pub fn in_cell(mut self, cell: &Cell, is_setting: impl Fn(&str) -> bool) -> Timing {
        for (name, value) in cell.0.iter().filter(|(name, _)| is_setting(name)) {
            match find(name).map(|flag| flag.name) {
                Some(HEARTBEAT_INTERVAL) => self.heartbeat_ms = milliseconds(&value.plain()),
                Some(ELECTION_TIMEOUT) => self.election_ms = milliseconds(&value.plain()),
                _ => {}
            }
        }
        self
    }

    /// Returns the heartbeat interval, the election timeout and the longest tick that divides both, in milliseconds.
    fn values(self) -> (u64, u64, u64) {
        let heartbeat = self.heartbeat_ms.unwrap_or(DEFAULT_HEARTBEAT_MS);
        let election = self.election_ms.unwrap_or(DEFAULT_ELECTION_MS);
        let mut tick = election;
        let mut rest = heartbeat;
        while rest != 0 {
            (tick, rest) = (rest, tick % rest);
        }
        (heartbeat, election, tick)
    }

    /// Returns why the server or the simulator cannot use these values.
    pub fn objection(self) -> Option<String> {
        let (heartbeat, election, tick) = self.values();
        let demand = if election < heartbeat.saturating_mul(HEARTBEATS_MIN) {
            format!("at least {HEARTBEATS_MIN} times {HEARTBEAT_INTERVAL} ({heartbeat} ms), as in the server")
        } else if ELECTION_MS_MAX < election {
            format!("at most {ELECTION_MS_MAX} ms, as in the server")
        } else if TICKS_MAX < election / tick {
            format!(
                "at most {TICKS_MAX} ticks in the simulator, unlike in the server. Its tick ({tick} ms) must also divide \
                 {HEARTBEAT_INTERVAL} ({heartbeat} ms): choose rounder values"
            )
        } else {
            return None;
        };
        Some(format!("{ELECTION_TIMEOUT} ({election} ms) must be {demand}"))
    }

    /// Sets the three keys, if either flag is given and the values are valid.
    pub fn apply(self, spec: &mut ClusterSpec) {
        if self == Timing::default() || self.objection().is_some() {
            return;
        }
        let (heartbeat, election, tick) = self.values();
        spec.tick = Setting::Fixed(Nanos::from_millis(tick as i64));
        spec.heartbeat_ticks = Setting::Fixed(heartbeat / tick);
        spec.election_ticks = Setting::Fixed(election / tick);
    }
}
