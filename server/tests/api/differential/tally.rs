//! Counts what a run has compared, and collects the differences that are not listed as known.

use std::collections::BTreeMap;
use std::fmt;

use serde_json::Value;

use super::fields::{differences, list, text};
use super::listed::{Call, LISTED};
use super::older;

/// Of one answer.
const FIELDS_SHOWN_MAX: usize = 5;

#[derive(Default)]
pub struct Tally {
    pub calls: usize,
    pub through_gateway: usize,
    pub events: usize,
    /// By method, as etcd answered.
    pub outcomes: BTreeMap<String, BTreeMap<String, usize>>,
    pub listed: BTreeMap<&'static str, usize>,
    pub not_sent: BTreeMap<&'static str, usize>,
    pub left: Vec<String>,
}

impl Tally {
    /// `told` says how to find the call again.
    pub fn compare(&mut self, call: &Call<'_>, answers: &[Value; 2], told: impl FnOnce() -> String) {
        self.calls += 1;
        let outcome = ["error", "cancel_reason"].iter().find_map(|name| answers[1].get(name)).map_or("ok", text);
        let outcome = outcome.split(" (").next().unwrap();
        *self.outcomes.entry(call.method.into()).or_default().entry(outcome.into()).or_default() += 1;
        let watchers = answers[1]["events"].as_object().into_iter().flatten();
        self.events += watchers.map(|(_, events)| list(events).len()).sum::<usize>();
        let mut left = differences("", &answers[0], &answers[1]);
        if left.is_empty() {
            return;
        }
        let [mut ours, mut etcds] = answers.clone();
        for (name, method, erase) in older::listed(call.release).chain(LISTED.iter().copied()) {
            if !left.is_empty() && call.method.starts_with(method) {
                erase(call, &mut ours, &mut etcds);
                let before = std::mem::replace(&mut left, differences("", &ours, &etcds));
                *self.listed.entry(name).or_default() += usize::from(before != left);
            }
        }
        if !left.is_empty() {
            left.truncate(FIELDS_SHOWN_MAX);
            self.left.push(format!("{}\n    {}", told(), left.join("\n    ")));
        }
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (method, outcomes) in &self.outcomes {
            writeln!(f, "{:7} {method}", outcomes.values().sum::<usize>())?;
            outcomes.iter().try_for_each(|(outcome, count)| writeln!(f, "{count:15} {outcome}"))?;
        }
        writeln!(f, "Listed in docs/etcd.md:")?;
        self.listed.iter().try_for_each(|(name, count)| writeln!(f, "{count:7} {name}"))?;
        self.not_sent.iter().try_for_each(|(name, count)| writeln!(f, "{count:7} {name}: drawn, not sent"))?;
        writeln!(f, "{} calls went through the JSON gateway", self.through_gateway)?;
        write!(f, "{} calls, {} watch events, {} not listed", self.calls, self.events, self.left.len())
    }
}
