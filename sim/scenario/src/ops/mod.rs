//! The `ops` key of a `[[client]]`: an explicit list of operations that replaces the random workload.
//!
//! Each operation is one line of text with a time, a member and a request, such as `"1200ms n2 put k/0003"`. Repro
//! files use this syntax for the few operations that cause a failure. The event log uses it for all client requests, so
//! a logged request can be copied into a scenario. A printed operation parses back to the same operation.
//!
//! Operations do not specify values. Each put writes a unique value, so that the checkers can identify its writer.

mod parse;
mod print;

use crate::field::{Plain, plain_fields, quote};
use crate::read::Cx;
use crate::select::Selector;
use crate::time::Nanos;
use crate::tree::{Node, Tree};
use serde_json::{Value, json};

/// The maximum number of operations in one client group.
pub const OPS_MAX: usize = 100_000;
/// The maximum nesting depth of transactions.
pub const DEPTH_MAX: usize = 4;
/// The default size of a value in bytes.
pub const SIZE_DEFAULT: u64 = 16;

/// The description of the operation syntax in the reference.
pub const GRAMMAR: &str = "\
Each entry of `ops` has the form `AT [MEMBER] WHAT`, such as `\"1200ms n2 put k/0003\"`. AT is the simulated time.
Without a MEMBER, the request can go to any member. WHAT is one of the following:

- `put KEY [lease=NAME] [size=BYTES] [prev_kv]`, `get KEY`, `range KEYS` or `delete KEYS [prev_kv]`. Reads accept the
  options `serializable`, `count_only`, `keys_only`, `descending` and `limit=N`. `rev=N` reads at revision N, and
  `back=N` reads N revisions before the newest revision that any client has seen.
- `cas KEY` reads the key and then writes it if it has not changed. `cas KEY delete` deletes it instead.
- `txn CLAUSE ; CLAUSE …` is a transaction. A clause is an operation, a comparison
  (`if KEY version|created|modified = | > | < | != N`), a nested transaction in `( … )`, or `else`. The operations after
  `else` run if a comparison fails.
- `compact back=N` or `compact rev=N`.
- `grant NAME ttl=SECONDS [id=N]`, `keep_alive NAME`, `revoke NAME` and `time_to_live NAME` operate on a lease. NAME
  identifies the lease within this list. `leases` lists all leases.
- `watch KEYS [back=N | ahead=N | rev=N] [for=TIME] [prev_kv] [progress] [fragment] [no_put] [no_delete]`.

KEYS is `KEY`, `FROM..TO`, `FROM..` or `..`. In a key, `%XX` is the byte with the hexadecimal value XX.";

/// A single key or a key range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Keys {
    /// The key, or the start of the range.
    pub from: Vec<u8>,
    /// The exclusive end of the range. It is empty for a single key, and one zero byte for a range without an end.
    pub to: Vec<u8>,
}

impl Keys {
    /// Creates a `Keys` for a single key.
    pub fn one(key: &[u8]) -> Keys {
        Keys { from: key.to_vec(), to: Vec::new() }
    }
    /// Returns whether this is a single key.
    pub fn is_one(&self) -> bool {
        self.to.is_empty()
    }
}

/// A revision of the store, given as an absolute or relative number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RevisionSpec {
    /// The current revision.
    #[default]
    Now,
    /// This revision.
    Revision(i64),
    /// This many revisions before the newest revision that any client has seen.
    Back(i64),
    /// This many revisions after the newest revision that any client has seen.
    Ahead(i64),
}

#[doc(hidden)]
pub use self::RevisionSpec as When;

impl RevisionSpec {
    /// Returns the absolute revision, given the `newest` known one. `Now` yields 0.
    pub fn revision(self, newest: i64) -> i64 {
        match self {
            RevisionSpec::Now => 0,
            RevisionSpec::Revision(revision) => revision,
            RevisionSpec::Back(back) => (newest - back).max(1),
            RevisionSpec::Ahead(ahead) => newest + ahead,
        }
    }
}

/// A range request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Read {
    /// The keys to read.
    pub keys: Keys,
    /// The revision to read at.
    pub when: RevisionSpec,
    /// The maximum number of keys to return, or 0 for no limit.
    pub limit: i64,
    /// Whether the read is serializable, so that a member can serve it from its local state.
    pub serializable: bool,
    /// Whether to return only the number of keys.
    pub count_only: bool,
    /// Whether to omit the values.
    pub keys_only: bool,
    /// Whether to sort by modification revision, newest first.
    pub descending: bool,
}

/// The field that a transaction's comparison examines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompareTarget {
    /// The key's version: the number of puts since it was created, or 0 if it does not exist.
    Version,
    /// The key's create revision.
    Created,
    /// The key's modification revision.
    Modified,
}

#[doc(hidden)]
pub use self::CompareTarget as Of;

/// The operator of a comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    /// Equal to the number.
    Equal,
    /// Greater than the number.
    Greater,
    /// Less than the number.
    Less,
    /// Not equal to the number.
    NotEqual,
}

/// A comparison in a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Guard {
    /// The key.
    pub key: Vec<u8>,
    /// The field to compare.
    pub of: CompareTarget,
    /// The operator.
    pub relation: Relation,
    /// The number to compare with.
    pub number: i64,
}

/// A transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Txn {
    /// The comparisons.
    pub guards: Vec<Guard>,
    /// The operations that run if all comparisons succeed.
    pub then: Vec<ScriptedRequest>,
    /// The operations that run if any comparison fails.
    pub otherwise: Vec<ScriptedRequest>,
}

/// A watch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScriptedWatch {
    /// The keys to watch.
    pub keys: Keys,
    /// The start revision.
    pub when: RevisionSpec,
    /// How long the watch stays open.
    pub hold: Nanos,
    /// Whether events include the previous key-value pair.
    pub prev_kv: bool,
    /// Whether to request progress notifications.
    pub progress: bool,
    /// Whether large responses can be fragmented.
    pub fragment: bool,
    /// Whether to filter out put events.
    pub no_put: bool,
    /// Whether to filter out delete events.
    pub no_delete: bool,
}

#[doc(hidden)]
pub use self::ScriptedWatch as WatchFor;

/// The default time for which a watch stays open.
pub const WATCH_FOR: Nanos = Nanos::from_secs(10);

/// A client request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ScriptedRequest {
    /// Writes a key.
    Put {
        /// The key.
        key: Vec<u8>,
        /// The name of the lease to attach the key to.
        lease: Option<String>,
        /// The size of the value in bytes.
        size: u64,
        /// Whether to return the previous key-value pair.
        prev_kv: bool,
    },
    /// Reads keys.
    Read(Read),
    /// Deletes keys.
    Delete {
        /// The keys to delete.
        keys: Keys,
        /// Whether to return the deleted key-value pairs.
        prev_kv: bool,
    },
    /// A compare-and-swap: reads a key, then changes it if it has not been modified since.
    Cas {
        /// The key.
        key: Vec<u8>,
        /// Whether to delete the key instead of writing it.
        delete: bool,
    },
    /// A transaction.
    Txn(Txn),
    /// Compacts the revision history.
    Compact(RevisionSpec),
    /// Grants a lease.
    Grant {
        /// The name by which other operations refer to the lease.
        name: String,
        /// The TTL in seconds.
        ttl: i64,
        /// The requested lease ID. With 0, the server chooses one.
        id: i64,
    },
    /// Sends a keep-alive for a lease.
    KeepAlive(String),
    /// Revokes a lease.
    Revoke(String),
    /// Queries the remaining TTL of a lease.
    TimeToLive(String),
    /// Lists all leases.
    Leases,
    /// Watches keys.
    Watch(ScriptedWatch),
}

#[doc(hidden)]
pub use self::ScriptedRequest as Ask;

/// One operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Op {
    /// The time at which the request is sent.
    pub at: Nanos,
    /// The member to which the request is sent.
    pub on: Selector,
    /// The request.
    pub ask: ScriptedRequest,
}

/// The operations of a group of clients, in any order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ops(pub Vec<Op>);

impl Plain for Ops {
    const KIND: &'static str = "a list of operations such as \"1200ms n2 put k/0003\"";

    fn plain_schema() -> Value {
        json!({ "type": "array", "maxItems": OPS_MAX, "items": { "type": "string", "minLength": 1 } })
    }

    fn read_plain(cx: &mut Cx<'_>, node: &Node) -> Option<Ops> {
        let Tree::List(items) = &node.tree else { return cx.wrong_type(node, Self::KIND) };
        if OPS_MAX < items.len() {
            cx.problem(node.span.clone(), format!("more than {OPS_MAX} operations"));
        }
        let ops: Vec<Option<Op>> = items
            .iter()
            .map(|item| {
                let text = cx.text(item, "an operation")?;
                let read = Op::parse(text, cx.names.nodes, &cx.names.bound);
                read.map_err(|message| cx.problem(item.span.clone(), message)).ok()
            })
            .collect();
        ops.into_iter().collect::<Option<Vec<Op>>>().map(Ops)
    }

    fn toml_plain(&self) -> Option<String> {
        if self.0.is_empty() {
            return None;
        }
        let lines: Vec<String> = self.0.iter().map(|op| format!("    {},\n", quote(&op.to_string()))).collect();
        Some(format!("[\n{}]", lines.concat()))
    }
}

plain_fields!(Ops);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_printed_reads_back() {
        for text in [
            "1200ms n2 put k/0003",
            "1s any put k lease=a size=100 prev_kv",
            "1s leader get k serializable back=3",
            "0s n1 range a..b limit=3 count_only keys_only descending rev=9",
            "0s n1 range ..",
            "0s n1 delete a.. prev_kv",
            "0s n1 cas k delete",
            "0s n1 txn if k version > 1 ; if %20 modified != 7 ; put k ; ( get k ; else ; delete a..b ) ; else ; range ..",
            "0s n1 compact back=2",
            "0s n1 grant a ttl=3",
            "0s n1 keep_alive a",
            "0s n1 revoke a",
            "0s n1 time_to_live a",
            "0s n1 watch a..b ahead=2 for=5s prev_kv progress fragment no_put no_delete",
        ] {
            let op = Op::parse(text, 3, &[]).unwrap_or_else(|message| panic!("{text}: {message}"));
            assert_eq!(op.to_string(), text);
        }
        assert_eq!(Op::parse("1s put k", 3, &[]).unwrap().to_string(), "1s any put k");
    }

    #[test]
    fn slips_are_named() {
        for (text, message) in [
            ("", "an operation must have the form `AT [MEMBER] WHAT`, such as \"1200ms n2 put k/0003\""),
            (
                "soon n1 put k",
                "bad duration \"soon\": write a number and a unit, such as \"250us\", \"10ms\" or \"2s\"",
            ),
            ("-1s n1 put k", "the time of an operation must not be negative"),
            ("1s n4 put k", "there is no member n4: the cluster may have only 3 members"),
            ("1s n1 putt k", "unknown operation \"putt\", did you mean \"put\"?"),
            ("1s n1 put", "`put` needs a key"),
            ("1s n1 put a..b", "`put` takes a single key, not \"a..b\""),
            ("1s n1 get k leese=a", "`get` does not take \"leese=a\""),
            ("1s n1 grant a", "`grant` needs `ttl=SECONDS`"),
            ("1s n1 txn put k ; compact back=1", "`compact` cannot be part of a transaction"),
            ("1s n1 txn ( put k", "a `(` has no matching `)`"),
            ("1s n1 txn if k size = 1", "a comparison must have the form `if KEY version|created|modified =|>|<|!= N`"),
        ] {
            assert_eq!(Op::parse(text, 3, &[]).unwrap_err(), message, "{text}");
        }
    }
}
