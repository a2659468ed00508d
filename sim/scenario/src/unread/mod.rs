//! Finds the inputs of a valid file that have no effect on any run.
//!
//! These are warnings, because earlier releases ran such files. A rule reports an input only if it is ignored in every
//! cell and with every seed, so a key that matters for one alternative of a choice is not reported.
//!
//! - [`params`] checks the matrix parameters, and the conditions that select cells.
//! - [`keys`] checks the keys of `[cluster]`, `[run]`, clients and steps.
//! - [`conditions`] checks that triggers and conditions can become true.

mod conditions;
mod keys;
mod params;

use crate::decision::Decisions;
use crate::problem::Problem;
use crate::scenario::Scenario;
use crate::tree::{self, Node, Tree};

impl Scenario {
    /// Returns a warning for each input that has no effect, in file order.
    pub fn warnings(&self) -> Vec<Problem> {
        if self.is_saved_run() {
            return Vec::new();
        }
        let mut found = Findings { scenario: self, root: &self.root, warnings: Vec::new() };
        keys::check(&mut found);
        conditions::check(&mut found);
        for variant in &self.variants {
            let mut theirs = Findings { scenario: variant, root: &variant.root, warnings: Vec::new() };
            keys::check(&mut theirs);
            conditions::check(&mut theirs);
            found.warnings.retain(|warning| theirs.warnings.contains(warning));
        }
        params::check(&mut found);
        found.warnings.sort_by_key(|warning| (warning.line, warning.column));
        found.warnings
    }

    /// Returns whether the file is a resolved run that a tool has written. Such a file lists every key.
    fn is_saved_run(&self) -> bool {
        let resolved = || self.resolve(&self.cells()[0], &mut Decisions::new(self.seeds.first));
        self.seeds.count == 1 && self.source.text.contains(&resolved().to_toml())
    }
}

/// A file, and the warnings about it so far.
struct Findings<'a> {
    scenario: &'a Scenario,
    root: &'a Node,
    warnings: Vec<Problem>,
}

impl<'a> Findings<'a> {
    /// Returns the section `[name]`.
    fn section(&self, name: &str) -> Option<&'a Node> {
        self.root.entry(name).map(|entry| &entry.value)
    }

    /// Returns the tables of the array `[[name]]`.
    fn tables(&self, name: &str) -> &'a [Node] {
        match self.section(name).map(|node| &node.tree) {
            Some(Tree::List(tables)) => tables,
            _ => &[],
        }
    }

    /// Reports `key`, if the table has it. `why` continues the sentence "KEY has no effect".
    fn ignored(&mut self, table: &Node, key: &str, why: &str) {
        if let Some(entry) = table.entry(key) {
            self.warn(entry, format!("`{}` has no effect {why}", entry.key));
        }
    }

    fn warn(&mut self, entry: &tree::Entry, message: String) {
        self.warnings.push(self.scenario.source.problem(entry.key_span.clone(), format!("warning: {message}")));
    }
}
