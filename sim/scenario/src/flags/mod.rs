//! The server's flag names as settings of `[cluster]` and `[matrix]`.
//!
//! A flag is translated into the key that it corresponds to before the section is read, so both names give the same run,
//! and a resolved run contains only keys. A flag's name may have hyphens or underscores.
//!
//! - [`table`] lists the flags, and [`convert`] translates their values.
//! - [`timing`] handles the two flags that together determine three keys.

mod convert;
pub(crate) mod table;
pub(crate) mod timing;

use self::table::{COMPACTION_MODE, COMPACTION_RETENTION, FLAGS, Flag, NOT_SIMULATED, Target};
use crate::cluster::Cluster;
use crate::problem::nearest;
use crate::read::Cx;
use crate::renamed::KEYS;
use crate::tree::{Entry, Node, Tree};
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// The key of `[cluster]` that contains the server's limits.
pub(crate) const LIMITS_KEY: &str = "limits";

/// The keys of `[cluster]` that earlier releases did not have, and that take no plain value. A matrix parameter with such a name is free.
pub(crate) const TABLE_KEYS: [&str; 2] = ["sites", "round_trips"];

/// The keys of `[cluster]`. They are listed once, because `Cluster::keys` also builds their schemas.
static CLUSTER_KEYS: LazyLock<Vec<&str>> = LazyLock::new(|| Cluster::keys().iter().map(|key| key.key).collect());

/// Returns the spelling of a matrix parameter's name that cells and expressions use.
pub fn with_underscores(name: &str) -> String {
    name.replace('-', "_")
}

fn with_hyphens(name: &str) -> String {
    name.trim_start_matches('-').replace('_', "-")
}

/// Returns the simulated flag with this name, in either spelling.
pub(crate) fn find(name: &str) -> Option<&'static Flag> {
    static BY_NAME: LazyLock<BTreeMap<String, &Flag>> = LazyLock::new(|| {
        FLAGS.iter().flat_map(|flag| [(flag.name.to_owned(), flag), (with_underscores(flag.name), flag)]).collect()
    });
    BY_NAME.get(name).copied()
}

/// Returns whether `name` is a key of `[cluster]`, in its old or its current spelling.
pub(crate) fn is_key(name: &str) -> bool {
    CLUSTER_KEYS.contains(&KEYS.old(name))
}

/// Returns the key or the flag of which `name` is probably a misspelling.
pub(crate) fn nearest_setting(name: &str) -> Option<&'static str> {
    let keys = CLUSTER_KEYS.iter().map(|key| KEYS.current(key));
    nearest(name, keys).or_else(|| nearest(&with_hyphens(name), FLAGS.iter().map(|flag| flag.name)))
}

/// Returns the message for a name that is a flag of the server, but has no setting in the simulator.
pub(crate) fn not_simulated(name: &str) -> Option<String> {
    let flag = with_hyphens(name);
    let is_flag = NOT_SIMULATED.split_whitespace().any(|known| known == flag);
    is_flag.then(|| format!("the simulator does not model the server's flag --{flag}: remove `{name}`"))
}

/// Returns the message for two names that set the same thing.
pub(crate) fn given_twice(first: &str, second: &str) -> String {
    format!("`{first}` and `{second}` set the same thing, and both are given: remove one of them")
}

/// The section `[cluster]` or `[matrix]`, as it is written.
#[derive(Clone, Copy)]
pub(crate) struct Section<'n>(pub &'n Node);

impl<'n> Section<'n> {
    /// Returns the entry that has the name of this flag.
    fn flag(self, name: &str) -> Option<&'n Entry> {
        self.0.entries().iter().find(|entry| find(&entry.key).is_some_and(|flag| flag.name == name))
    }

    /// Returns whether `auto-compaction-retention` counts revisions.
    fn compacts_by_revision(self) -> bool {
        self.flag(COMPACTION_MODE).is_some_and(|mode| matches!(&mode.value.tree, Tree::Text(it) if it == "revision"))
    }

    /// Returns the key that a name sets. For a limit, this is `limits`.
    pub fn key_of(self, name: &str) -> &str {
        match find(name).map(|flag| flag.target) {
            Some(Target::Key(key, _)) => key,
            Some(Target::Limit(_)) => LIMITS_KEY,
            Some(Target::CompactionRetention) if self.compacts_by_revision() => "auto_compaction_revisions",
            Some(Target::CompactionRetention) => "auto_compaction",
            Some(Target::Timing | Target::CompactionMode) | None => KEYS.old(name),
        }
    }

    /// Returns whether two names set the same thing, so that a file may have only one of them.
    pub fn overlap(self, a: &str, b: &str) -> bool {
        let is_timing = |name: &str| find(name).is_some_and(|flag| flag.target == Target::Timing);
        match (find(a), find(b)) {
            (Some(a), Some(b)) => a.name == b.name,
            _ if is_timing(a) => timing::KEYS.contains(&b),
            _ if is_timing(b) => timing::KEYS.contains(&a),
            _ => self.key_of(a) == self.key_of(b) && self.key_of(a) != LIMITS_KEY,
        }
    }

    /// Returns the names of all entries.
    pub fn names(self) -> impl Iterator<Item = &'n str> {
        self.0.entries().iter().map(|entry| entry.key.as_str())
    }

    /// Returns the names of the entries that precede `entry`.
    pub fn names_before(self, entry: &Entry) -> impl Iterator<Item = &'n str> {
        self.names().take_while(|name| *name != entry.key)
    }

    /// Returns the name among `others`, or in the section's `limits`, that sets the same thing as `name`.
    pub fn rival(self, mut others: impl Iterator<Item = &'n str>, name: &str) -> Option<&'n str> {
        let limit = match find(name).map(|flag| flag.target) {
            Some(Target::Limit(limit)) => self.0.entry(LIMITS_KEY).and_then(|limits| limits.value.entry(limit)),
            _ => None,
        };
        others.find(|other| self.overlap(other, name)).or(limit.map(|entry| entry.key.as_str()))
    }

    /// Returns the key and the value that an entry stands for. An entry that is not a flag stands for itself.
    pub fn translate(self, cx: &mut Cx<'_>, entry: &Entry) -> Option<Entry> {
        let Some(flag) = find(&entry.key) else { return Some(entry.clone()) };
        let value = match flag.target {
            Target::Key(_, unit) => unit.convert(&entry.value),
            Target::Limit(limit) => {
                let limit = Entry { key: limit.to_owned(), ..entry.clone() };
                Node { span: entry.value.span.clone(), tree: Tree::Table(vec![limit]) }
            }
            Target::CompactionRetention if self.compacts_by_revision() => convert::Unit::Same.convert(&entry.value),
            Target::CompactionRetention => convert::Unit::Hours.convert(&entry.value),
            Target::CompactionMode => {
                if !matches!(&entry.value.tree, Tree::Text(mode) if mode == "periodic" || mode == "revision") {
                    cx.problem(entry.value.span.clone(), "expected \"periodic\" or \"revision\"");
                }
                return None;
            }
            Target::Timing => return None,
        };
        Some(Entry { key: self.key_of(&entry.key).to_owned(), key_span: entry.key_span.clone(), value })
    }

    /// Returns the section with keys in place of flags, and without the flags that [`timing`] reads.
    pub fn translated(self, cx: &mut Cx<'_>) -> Node {
        let Tree::Table(written) = &self.0.tree else { return self.0.clone() };
        let mut entries: Vec<Entry> = Vec::new();
        for entry in written {
            if let Some(message) = self.objection(entry) {
                cx.problem(entry.key_span.clone(), message);
                continue;
            }
            let Some(entry) = self.translate(cx, entry) else { continue };
            let earlier = entries.iter_mut().find(|earlier| earlier.key == entry.key);
            match (earlier.map(|earlier| &mut earlier.value.tree), &entry.value.tree) {
                (Some(Tree::Table(limits)), Tree::Table(more)) => limits.extend_from_slice(more),
                (Some(_), _) => cx.problem(entry.key_span.clone(), "`limits` must be a table"),
                (None, _) => entries.push(entry),
            }
        }
        Node { span: self.0.span.clone(), tree: Tree::Table(entries) }
    }

    /// Returns what is wrong with the name of an entry, unless the reader of the keys reports it.
    fn objection(self, entry: &Entry) -> Option<String> {
        let name = entry.key.as_str();
        let is_flag = find(name).is_some();
        let others = self.names_before(entry).filter(|other| is_flag || find(other).is_some());
        if let Some(rival) = self.rival(others, name) {
            return Some(given_twice(rival, name));
        }
        if is_flag || is_key(name) {
            return None;
        }
        let misspelled = || {
            nearest_setting(name).map(|near| format!("unknown key in [cluster] \"{name}\", did you mean \"{near}\"?"))
        };
        not_simulated(name).or_else(misspelled)
    }

    /// Reports an `auto-compaction-mode` without the flag whose meaning it determines.
    pub fn check_compaction_mode(self, cx: &mut Cx<'_>, matrix: Option<&Node>) {
        let retention = matrix.into_iter().chain([self.0]).find_map(|node| Section(node).flag(COMPACTION_RETENTION));
        if let Some(mode) = self.flag(COMPACTION_MODE).filter(|_| retention.is_none()) {
            cx.problem(mode.key_span.clone(), format!("`{}` needs `{COMPACTION_RETENTION}`", mode.key));
        }
    }
}
