//! A scenario under construction, represented as tables of keys and TOML values.
//!
//! The generator fills a draft, mutations modify it, and its text is an ordinary scenario file. The values are already
//! TOML, so a draft needs no model of the scenario language. `Scenario::parse` validates the result.
//!
//! A draft keeps the old spelling of renamed keys, as saved corpus files do. Its text has the current spelling.

use std::fmt::{Display, Write};

use evenkeel_scenario::quote;
use evenkeel_scenario::renamed::current_line;
use serde::{Deserialize, Serialize};

/// Keys with their values as TOML, in the order in which they are written.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Table(Vec<(String, String)>);

impl Table {
    /// An empty table.
    pub fn new() -> Table {
        Table::default()
    }

    /// Adds or replaces a key. `value` must be TOML.
    #[must_use]
    pub fn with(mut self, key: &str, value: impl Display) -> Table {
        self.set(key, value);
        self
    }

    /// Adds or replaces a key with a string value.
    #[must_use]
    pub fn text(self, key: &str, value: impl AsRef<str>) -> Table {
        self.with(key, quote(value.as_ref()))
    }

    /// Sets a key. `value` must be TOML.
    pub fn set(&mut self, key: &str, value: impl Display) {
        let value = value.to_string();
        match self.0.iter_mut().find(|(known, _)| known == key) {
            Some((_, old)) => *old = value,
            None => self.0.push((key.to_owned(), value)),
        }
    }

    /// Removes a key.
    pub fn remove(&mut self, key: &str) {
        self.0.retain(|(known, _)| known != key);
    }

    /// The value of a key, as TOML.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.0.iter().find(|(known, _)| known == key).map(|(_, value)| value.as_str())
    }

    /// The value of a key that holds a string, without its quotes.
    pub fn get_text(&self, key: &str) -> Option<&str> {
        self.get(key)?.strip_prefix('"')?.strip_suffix('"')
    }

    /// The keys with their values.
    pub fn entries(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(key, value)| (key.as_str(), value.as_str()))
    }
}

/// A scenario with a single run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Draft {
    /// The name of the scenario.
    pub name: String,
    /// A one-sentence description.
    pub about: String,
    /// The seed of the run.
    pub seed: u64,
    /// `[run]`
    pub run: Table,
    /// `[cluster]`
    pub cluster: Table,
    /// `[[client]]`
    pub clients: Vec<Table>,
    /// `[[step]]`
    pub steps: Vec<Table>,
    /// `[[expect]]`
    pub expects: Vec<Table>,
}

impl Draft {
    /// Adds a feature to the description.
    pub(super) fn mention(&mut self, feature: &str) {
        self.about = format!("{}, {feature}.", self.about.trim_end_matches('.'));
    }

    /// Returns a client group that uses the same keys and timeout as the first one.
    pub(super) fn group_like_first(&self, id: &str) -> Table {
        let mut group = Table::new().text("id", id);
        for key in ["keys", "key_form", "timeout"] {
            group.set(key, self.clients[0].get(key).expect("every generated group has it"));
        }
        group
    }

    /// Removes the limits with these names from the cluster's settings.
    pub(super) fn lift_limits(cluster: &mut Table, names: &[&str]) {
        let Some(limits) = cluster.get("limits") else { return };
        let limits = limits.trim_matches(['{', '}', ' ']).split(", ");
        let kept: Vec<&str> = limits
            .filter(|it| it.split(' ').next().is_some_and(|name| !name.is_empty() && !names.contains(&name)))
            .collect();
        cluster.set("limits", format!("{{ {} }}", kept.join(", ")));
    }

    /// Sets a limit in the cluster's settings.
    pub(super) fn set_limit(cluster: &mut Table, name: &str, value: u64) {
        Draft::lift_limits(cluster, &[name]);
        let others = cluster.get("limits").map(|limits| limits.trim_matches(['{', '}', ' '])).unwrap_or_default();
        let separator = if others.is_empty() { "" } else { ", " };
        cluster.set("limits", format!("{{ {others}{separator}{name} = {value} }}"));
    }

    /// Returns the text of the scenario file.
    pub fn text(&self) -> String {
        let mut out = String::new();
        let mut line = |text: &str| writeln!(out, "{text}").expect("writing to a string cannot fail");
        line(&format!("scn = {}", evenkeel_scenario::VERSION));
        line(&format!("name = {}", quote(&self.name)));
        line(&format!("about = {}", quote(&self.about)));
        let seeds = Table::new().with("first", self.seed).with("count", 1);
        let single = [("[cluster]", &self.cluster), ("[seeds]", &seeds), ("[run]", &self.run)];
        let single = single.into_iter().filter(|(_, table)| !table.0.is_empty());
        let clients = self.clients.iter().map(|table| ("[[client]]", table));
        let steps = self.steps.iter().map(|table| ("[[step]]", table));
        let expects = self.expects.iter().map(|table| ("[[expect]]", table));
        for (head, table) in single.chain(clients).chain(steps).chain(expects) {
            line(&format!("\n{head}"));
            table.entries().for_each(|(key, value)| line(&current_line(key, value)));
        }
        out
    }
}

#[cfg(test)]
impl Draft {
    /// The number of machines that lose their disk, not counting the learner that an operator adds.
    pub(super) fn replaced_voters(&self) -> usize {
        let learner = format!("n{}", self.cluster.get("nodes").unwrap().parse::<u64>().unwrap() + 1);
        let replaced = self.steps.iter().filter(|step| step.get_text("change") == Some("replace"));
        let mut nodes: Vec<_> =
            replaced.filter_map(|step| step.get_text("node")).filter(|node| *node != learner).collect();
        // Only a name selects the same machine twice.
        nodes.dedup_by(|one, other| one == other && one.starts_with('n'));
        nodes.len()
    }
}
