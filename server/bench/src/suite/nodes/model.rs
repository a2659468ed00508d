//! The traffic model: which objects a Kubernetes cluster stores, and when its API servers change them.
//!
//! `docs/benchmarks.md` states the source of each number.

use std::ops::Range;
use std::time::Duration;

use crate::client::kubernetes::Resource;
use crate::client::workload::PAGE_KEYS;

pub const MEMBERS: usize = 3;
/// Each API server connects to its own member.
pub const API_SERVERS: usize = 3;
/// At this interval, an API server compacts the history up to the revision of its previous compaction request.
pub const COMPACTION_INTERVAL: Duration = Duration::from_secs(300);
/// The default limit of an API server is 400 read requests and 200 mutating requests.
pub const IN_FLIGHT_MAX: usize = API_SERVERS * 600;
/// The number of resources that each API server watches although they do not change.
pub const IDLE_WATCHES: usize = 53;

pub const LEASES: usize = 0;
pub const NODES: usize = 1;
pub const PODS: usize = 2;
/// The resources that the API servers watch, indexed by the constants above.
pub const WATCHED: [Resource; 3] = [
    Resource { prefix: "/registry/leases/", value_bytes: 500 },
    Resource { prefix: "/registry/minions/", value_bytes: 6_700 },
    Resource { prefix: "/registry/pods/", value_bytes: 6_700 },
];
pub const EVENTS: Resource = Resource { prefix: "/registry/events/", value_bytes: 600 };
pub const EVENT_TTL_SECONDS: i64 = 3_660;
pub const EVENTS_PER_LEASE: u64 = 1_000;

/// The updates of a new pod: its binding to a node, and its status.
pub const POD_START_UPDATES: usize = 2;
pub const EVENTS_PER_POD: usize = 2;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Action {
    RenewLease,
    UpdateNode,
    /// Creates and starts a pod, and then terminates and deletes its predecessor.
    ReplacePod,
    ListPage,
}

#[derive(Clone, Copy)]
pub struct Size {
    pub nodes: u64,
    pub pods_per_node: u64,
}

impl Size {
    /// Returns the number of objects of a watched resource.
    pub fn objects(self, resource: usize) -> u64 {
        if resource == PODS { self.nodes * self.pods_per_node } else { self.nodes }
    }

    pub fn events_per_second(self) -> f64 {
        self.rates()[PODS].1 * EVENTS_PER_POD as f64
    }

    /// Returns the size of all values just before a compaction.
    pub fn value_bytes(self) -> u64 {
        let history = 2.0 * COMPACTION_INTERVAL.as_secs_f64();
        let puts =
            |index: usize| self.rates()[index].1 * if index == PODS { POD_START_UPDATES as f64 + 2.0 } else { 1.0 };
        let bytes = |index| (self.objects(index) as f64 + history * puts(index)) * WATCHED[index].value_bytes as f64;
        let events = self.events_per_second() * EVENT_TTL_SECONDS as f64 * EVENTS.value_bytes as f64;
        ((0..WATCHED.len()).map(bytes).sum::<f64>() + events) as u64
    }

    /// Returns each action with its frequency per second. The first ones are in the order of the watched resources.
    fn rates(self) -> [(Action, f64); 4] {
        let nodes = self.nodes as f64;
        [
            (Action::RenewLease, nodes / 10.0),
            (Action::UpdateNode, nodes / 300.0),
            (Action::ReplacePod, nodes / 500.0),
            (Action::ListPage, self.objects(PODS) as f64 / PAGE_KEYS as f64 / 60.0),
        ]
    }

    /// Returns the actions of a period in the order in which they are due. Each has its time since the start
    /// and its number among the actions of its kind, which are evenly spaced.
    pub fn schedule_in(self, period: Range<Duration>) -> impl Iterator<Item = (Duration, Action, u64)> {
        let rates = self.rates();
        let mut counts = [0_u64; 4];
        std::iter::from_fn(move || {
            let due = (0..rates.len()).map(|kind| (kind, (counts[kind] as f64 + 0.5) / rates[kind].1));
            let (kind, seconds) = due.min_by(|a, b| a.1.total_cmp(&b.1))?;
            counts[kind] += 1;
            Some((Duration::from_secs_f64(seconds), rates[kind].0, counts[kind] - 1))
        })
        .skip_while(move |(due, ..)| *due < period.start)
        .take_while(move |(due, ..)| *due < period.end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn five_minutes_of_the_schedule_have_the_documented_actions_in_order() {
        let size = Size { nodes: 5_000, pods_per_node: 2 };
        let middle = Duration::from_secs(77);
        let actions = Vec::from_iter(
            size.schedule_in(Duration::ZERO..middle).chain(size.schedule_in(middle..COMPACTION_INTERVAL)),
        );
        assert!(actions.is_sorted_by_key(|(due, ..)| *due));
        for (action, expected) in [
            (Action::RenewLease, 30 * 5_000),
            (Action::UpdateNode, 5_000),
            (Action::ReplacePod, 10 * 300),
            (Action::ListPage, 5 * 20),
        ] {
            assert!(actions.iter().filter(|it| it.1 == action).map(|it| it.2).eq(0..expected), "{action:?}");
        }
    }
}
