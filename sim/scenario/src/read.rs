//! Helpers for parsing TOML tables. The parser requests each key by name, and any key that it never requests is
//! reported as unknown.
//!
//! `Cx` collects the errors of the entire file, so that one run of `lint` shows all of them. It also holds the names
//! that the file defines: clients, steps, bound selectors and matrix parameters.

use crate::matrix::Param;
use crate::problem::{Problem, Source, unknown};
use crate::renamed::KEYS;
use crate::select::Bound;
use crate::tree::{Entry, Node, Tree};
use crate::value::Value;
use std::collections::BTreeMap;
use std::ops::Range;

/// The names a file defines.
#[derive(Clone, Debug, Default)]
pub struct Names {
    /// The smallest cluster size of any run. A selector such as `n3` must be valid at that size.
    pub nodes: u64,
    /// The largest number of members in any run, including those that steps add.
    pub nodes_max: u64,
    pub clients: Vec<String>,
    pub steps: Vec<String>,
    pub verbs: Vec<String>,
    pub bound: Vec<Bound>,
    pub params: Vec<Param>,
    /// Settings of the cluster that a `compare` may use: those with one fixed value.
    pub constants: BTreeMap<String, Value>,
}

/// The parsing context: the file, the errors found so far, and the names that the file defines.
pub struct Cx<'s> {
    pub source: &'s Source,
    pub problems: Vec<Problem>,
    pub names: Names,
    /// The failpoints that the file refers to, with their positions.
    pub points: Vec<(String, Range<usize>)>,
}

impl Cx<'_> {
    pub fn problem(&mut self, span: Range<usize>, message: impl Into<String>) {
        self.problems.push(self.source.problem(span, message));
    }

    /// Reports that `node` is not of the `expected` type. Always returns `None`, so that callers can return the result.
    pub fn wrong_type<T>(&mut self, node: &Node, expected: &str) -> Option<T> {
        self.problem(node.span.clone(), format!("expected {expected}, found {}", node.found()));
        None
    }

    pub fn text<'n>(&mut self, node: &'n Node, expected: &str) -> Option<&'n str> {
        match &node.tree {
            Tree::Text(text) => Some(text),
            _ => self.wrong_type(node, expected),
        }
    }

    /// Parses a list of strings or a single string.
    pub fn texts<'n>(&mut self, node: &'n Node, expected: &str) -> Option<Vec<(&'n str, &'n Node)>> {
        match &node.tree {
            Tree::List(items) => items.iter().map(|item| Some((self.text(item, expected)?, item))).collect(),
            _ => Some(vec![(self.text(node, expected)?, node)]),
        }
    }

    /// Returns the file offset at which the string of `node` starts, if the string is written without escapes.
    pub fn text_start(&self, node: &Node) -> Option<usize> {
        let Tree::Text(text) = &node.tree else { return None };
        Some(node.span.start + self.source.text.get(node.span.clone())?.find(text.as_str())?)
    }

    /// Parses an identifier that expressions can refer to: a letter followed by letters, digits and `_`.
    pub fn ident(&mut self, node: &Node, what: &str) -> Option<String> {
        let text = self.text(node, what)?;
        if is_ident(text) {
            return Some(text.to_owned());
        }
        self.problem(
            node.span.clone(),
            format!("bad {what} \"{text}\": use letters, digits and _, beginning with a letter, so that expressions can name it"),
        );
        None
    }
}

pub fn is_ident(text: &str) -> bool {
    text.chars().next().is_some_and(|first| first.is_ascii_alphabetic())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
}

/// Reads one table and tracks which keys have been requested.
pub struct Reader<'n> {
    entries: &'n [Entry],
    what: String,
    span: Range<usize>,
    asked: Vec<String>,
}

impl<'n> Reader<'n> {
    /// Starts reading `node`. `what` names the table in error messages.
    pub fn new(cx: &mut Cx<'_>, node: &'n Node, what: impl Into<String>) -> Option<Reader<'n>> {
        let what = what.into();
        match &node.tree {
            Tree::Table(entries) => Some(Reader { entries, what, span: node.span.clone(), asked: Vec::new() }),
            _ => cx.wrong_type(node, &format!("a table ({what})")),
        }
    }

    /// Returns the table's name for error messages.
    pub fn what(&self) -> &str {
        &self.what
    }

    /// Replaces the table's name in error messages with a more specific one.
    pub fn rename(&mut self, what: impl Into<String>) {
        self.what = what.into();
    }

    /// Returns the table's position. For a section, this is the position of its header.
    pub fn span(&self) -> Range<usize> {
        self.span.clone()
    }

    /// Returns the value of `key` and records the key as known.
    pub fn get(&mut self, key: &str) -> Option<&'n Node> {
        self.entry(key).map(|entry| &entry.value)
    }

    /// Returns the entry of `key`, in either of its spellings, and records the key as known.
    pub fn entry(&mut self, key: &str) -> Option<&'n Entry> {
        let key = KEYS.current(key);
        if !self.asked.iter().any(|asked| asked == key) {
            self.asked.push(key.to_owned());
        }
        self.entries.iter().find(|entry| KEYS.current(&entry.key) == key)
    }

    /// Like `get`, but reports an error if the key is missing.
    pub fn need(&mut self, cx: &mut Cx<'_>, key: &str) -> Option<&'n Node> {
        let node = self.get(key);
        if node.is_none() {
            cx.problem(self.span(), format!("{} needs the key `{key}`", self.what));
        }
        node
    }

    /// Returns all entries that have not been requested yet, and records their keys as known.
    pub fn rest(&mut self) -> Vec<&'n Entry> {
        let rest: Vec<&Entry> = self.entries.iter().filter(|entry| !self.asked.contains(&entry.key)).collect();
        self.asked.extend(rest.iter().map(|entry| entry.key.clone()));
        rest
    }

    /// Reports every key that was never requested as unknown, and every key that is set in both of its spellings.
    pub fn finish(self, cx: &mut Cx<'_>) {
        for entry in self.entries.iter().filter(|entry| !self.asked.contains(&entry.key)) {
            let current = KEYS.current(&entry.key);
            if self.asked.iter().any(|asked| asked == current) {
                if self.entries.iter().any(|other| other.key == current) {
                    cx.problem(entry.key_span.clone(), KEYS.given_twice(current));
                }
            } else {
                let message =
                    unknown(&format!("key in {}", self.what), &entry.key, self.asked.iter().map(String::as_str));
                cx.problem(entry.key_span.clone(), message);
            }
        }
    }
}
