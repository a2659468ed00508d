//! A scenario under construction, represented as tables of typed values.
//!
//! The generator fills a draft, and [`Draft::text`] prints it as an ordinary scenario file, which
//! `Scenario::parse` validates.
//!
//! A draft keeps the old spelling of renamed keys, as the labels of random choices do. Its text has the current spelling.

use evenkeel_scenario::renamed::KEYS;
use evenkeel_scenario::{Selector, VERSION, quote};

use super::value::{Unit, Value, ms};
use super::verb::Verb;

/// Builds a [`Table`] from `key = value` pairs.
macro_rules! table {
    ($($key:ident = $value:expr),* $(,)?) => {
        $crate::generate::draft::Table::new()$(.with(stringify!($key), $value))*
    };
}
pub(super) use table;

/// Keys with their values, in the order in which they are printed.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Table(Vec<(String, Value)>);

impl Table {
    pub fn new() -> Table {
        Table::default()
    }

    /// Begins a step that fires at a fixed time.
    pub fn step(at_ms: f64, verb: Verb) -> Table {
        table! { at = ms(at_ms), do = verb }
    }

    #[must_use]
    pub fn with(mut self, key: &str, value: impl Into<Value>) -> Table {
        self.set(key, value);
        self
    }

    /// Adds or replaces a key.
    pub fn set(&mut self, key: &str, value: impl Into<Value>) {
        self.replace(key, Some(value.into()));
    }

    /// Gives a key the value that it has in `source`, or removes it if it has none.
    pub fn copy(&mut self, key: &str, source: &Table) {
        self.replace(key, source.get(key).cloned());
    }

    fn replace(&mut self, key: &str, value: Option<Value>) {
        match (self.get_mut(key), value) {
            (Some(old), Some(value)) => *old = value,
            (None, Some(value)) => self.0.push((key.to_owned(), value)),
            (_, None) => self.remove(key),
        }
    }

    pub fn remove(&mut self, key: &str) {
        self.0.retain(|(known, _)| known != key);
    }

    pub fn entries(&self) -> impl Iterator<Item = (&str, &Value)> {
        self.0.iter().map(|(key, value)| (key.as_str(), value))
    }

    pub fn get(&self, key: &str) -> Option<&Value> {
        self.entries().find(|(known, _)| *known == key).map(|(_, value)| value)
    }

    fn get_mut(&mut self, key: &str) -> Option<&mut Value> {
        self.0.iter_mut().find(|(known, _)| known == key).map(|(_, value)| value)
    }

    pub fn has(&self, key: &str) -> bool {
        self.get(key).is_some()
    }

    pub fn is(&self, key: &str, value: impl Into<Value>) -> bool {
        self.get(key).is_some_and(|own| *own == value.into())
    }

    pub fn number(&self, key: &str) -> Option<f64> {
        if let Value::Number(number, _) = self.get(key)? { Some(*number) } else { None }
    }

    /// Returns a duration that was set in milliseconds.
    pub fn millis(&self, key: &str) -> Option<f64> {
        self.get(key)?.amount(Unit::Millis)
    }

    pub fn members(&self, key: &str) -> Option<&Selector> {
        if let Value::Members(selector) = self.get(key)? { Some(selector) } else { None }
    }

    pub fn verb(&self) -> Option<Verb> {
        if let Value::Verb(verb) = self.get("do")? { Some(*verb) } else { None }
    }

    pub fn does(&self, verb: Verb) -> bool {
        self.verb() == Some(verb)
    }

    /// Returns the value of `key` in the inline table `table`.
    pub fn inner(&self, table: &str, key: &str) -> Option<&Value> {
        if let Value::Table(inner) = self.get(table)? { inner.get(key) } else { None }
    }

    /// Sets `key` as the last key of the inline table `table`.
    pub fn set_inner(&mut self, table: &str, key: &str, value: u64) {
        let Some(Value::Table(inner)) = self.get_mut(table) else {
            return self.set(table, Table::new().with(key, value));
        };
        inner.remove(key);
        inner.set(key, value);
    }
}

/// A scenario with a single run.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Draft {
    /// The name of the scenario.
    pub name: String,
    /// A one-sentence description.
    pub about: String,
    /// The features that the description will list when the draft is complete.
    pub(super) features: Vec<String>,
    /// The seed of the run.
    pub seed: u64,
    pub(super) run: Table,
    pub(super) cluster: Table,
    pub(super) clients: Vec<Table>,
    pub(super) steps: Vec<Table>,
    pub(super) expects: Vec<Table>,
}

impl Draft {
    /// Adds a feature to the description.
    pub(super) fn mention(&mut self, feature: &str) {
        self.features.push(feature.to_owned());
    }

    /// Returns a client group that uses the same keys and timeout as the first one.
    pub(super) fn group_like_first(&self, id: &str) -> Table {
        let mut group = table! { id = id };
        ["keys", "key_form", "timeout"].iter().for_each(|key| group.copy(key, &self.clients[0]));
        group
    }

    /// Restores the defaults of these server limits.
    pub(super) fn lift_limits(&mut self, names: &[&str]) {
        if let Some(Value::Table(limits)) = self.cluster.get_mut("limits") {
            names.iter().for_each(|name| limits.remove(name));
        }
    }

    pub(super) fn set_limit(&mut self, name: &str, value: u64) {
        self.cluster.set_inner("limits", name, value);
    }

    /// Returns the text of the scenario file.
    pub fn text(&self) -> String {
        let section = |header: &str, table: &Table| {
            let lines = table.entries().map(|(key, value)| format!("{} = {}\n", KEYS.current(key), value.toml()));
            if table.0.is_empty() { String::new() } else { format!("\n{header}\n{}", String::from_iter(lines)) }
        };
        let mut text = format!("scn = {VERSION}\nname = {}\nabout = {}\n", quote(&self.name), quote(&self.about));
        let seeds = format!("\n[seeds]\nfirst = {}\ncount = 1\n", self.seed);
        text.extend([section("[cluster]", &self.cluster), seeds, section("[run]", &self.run)]);
        text.extend(self.clients.iter().map(|table| section("[[client]]", table)));
        text.extend(self.steps.iter().map(|table| section("[[step]]", table)));
        text.extend(self.expects.iter().map(|table| section("[[expect]]", table)));
        text
    }
}

#[cfg(test)]
impl Draft {
    /// The number of machines that lose their disk, not counting the learner that an operator adds.
    pub(super) fn replaced_voters(&self) -> usize {
        let learner = Selector::Node(self.cluster.number("nodes").unwrap() as u64 + 1);
        let replaced = self.steps.iter().filter(|step| step.is("change", "replace"));
        let mut nodes = Vec::from_iter(replaced.filter_map(|step| step.members("node")).filter(|it| **it != learner));
        // Only a number selects the same machine twice.
        nodes.dedup_by(|one, other| one == other && matches!(one, Selector::Node(_)));
        nodes.len()
    }
}
