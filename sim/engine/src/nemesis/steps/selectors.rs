//! Finds the members that a step's selector matches.

use std::collections::BTreeSet;

use evenkeel_scenario::Selector;
use evenkeel_sim_base::record::trace::Value;

use super::{AFTER, Nemesis, WHEN};
use crate::cluster::Cluster;

impl Nemesis {
    /// Returns the members that `selector` matches now, and logs the choice. `others` matches those not in `against`.
    pub fn members(&self, selector: &Selector, label: &str, against: &[u64]) -> Vec<u64> {
        let members = self.meant(selector, label, against);
        self.chosen(label, selector, &members);
        members
    }

    pub(in crate::nemesis) fn meant(&self, selector: &Selector, label: &str, against: &[u64]) -> Vec<u64> {
        let all: Vec<u64> = self.cluster.numbers().collect();
        let leader = self.cluster.leader();
        let followers = || all.iter().copied().filter(|n| Some(*n) != leader).collect::<Vec<u64>>();
        let draw = |mut from: Vec<u64>, count: usize| {
            let label = self.draws.label(&format!("step/{label}/members"));
            let mut chosen = Vec::new();
            while chosen.len() < count && !from.is_empty() {
                chosen.push(from.remove(self.draws.below(label, from.len() as u64) as usize));
            }
            chosen.sort_unstable();
            chosen
        };
        match selector {
            Selector::Node(number) => vec![*number],
            Selector::Leader => leader.into_iter().collect(),
            Selector::Follower => followers().into_iter().take(1).collect(),
            Selector::Followers => followers(),
            Selector::Others => all.into_iter().filter(|n| !against.contains(n)).collect(),
            Selector::All => all,
            Selector::Any => draw(all, 1),
            Selector::SelfNode => self.subjects.lock().expect("one thread").get(label).copied().into_iter().collect(),
            Selector::Random(count) => draw(all, *count as usize),
            Selector::RandomFollower => draw(followers(), 1),
            Selector::Minority => {
                let count = self.cluster.names().voters().len().saturating_sub(1) / 2;
                draw(all, count)
            }
            Selector::Bound(bound) => self.bound.get(&bound.name, &all, leader).unwrap_or_default(),
            Selector::Several(parts) => {
                let all: BTreeSet<u64> = parts.iter().flat_map(|part| self.meant(part, label, against)).collect();
                all.into_iter().collect()
            }
        }
    }

    /// Records whether a step has found a target. A step without a target does nothing, and does not count as an event.
    pub(in crate::nemesis) fn hits(&self, label: &str, somebody: bool) {
        let acting = self.acting.lock().expect("one thread");
        for place in acting.get(label).into_iter().flat_map(|step| &step.places) {
            self.run_log.misses(*place, !somebody);
        }
    }

    /// Logs the members that a step has selected.
    fn chosen(&self, label: &str, selector: &Selector, members: &[u64]) {
        if [WHEN, AFTER].contains(&label) {
            return;
        }
        self.hits(label, !members.is_empty());
        let selector = selector.to_string();
        let members = members.iter().map(|n| format!("n{n}")).collect::<Vec<_>>();
        let fields = [
            ("step", Value::Text(label)),
            ("selector", Value::Text(&selector)),
            ("members", Value::Text(&members.join(" "))),
        ];
        self.run_log.log("chosen", &fields);
    }
}
