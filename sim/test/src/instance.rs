//! The handle of one instance: how it finds the cluster, and the assertions that it can state.

use evenkeel_test_protocol::Kind;
use serde_json::{Map, Value, json};

use crate::guest;

/// One instance of a program under test.
#[derive(Clone, Debug)]
pub struct Instance {
    pub(crate) name: String,
    pub(crate) number: u64,
    pub(crate) endpoints: Vec<String>,
}

impl Instance {
    /// Returns its name, such as `worker2`.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns its number among the instances of its program, starting at 1.
    pub fn number(&self) -> u64 {
        self.number
    }

    /// Returns the client URLs of the members. Pass them to any client library that runs on tokio.
    pub fn endpoints(&self) -> &[String] {
        &self.endpoints
    }

    fn state(&self, assertion: &Value) {
        guest::send(Kind::Assert, 0, assertion.to_string());
    }

    /// States the instance's copy of the keys with a prefix, with complete keys. Call it after each list and after each
    /// watch response. The copy must have been the store's content at some revision, and must catch up after the faults.
    pub fn view<K: AsRef<[u8]>, V: AsRef<[u8]>>(&self, prefix: &str, entries: impl IntoIterator<Item = (K, V)>) {
        let entry = |(key, value): (K, V)| {
            let value = str::from_utf8(value.as_ref()).map_or_else(|_| json!(value.as_ref()), Value::from);
            (String::from_utf8_lossy(key.as_ref()).into_owned(), value)
        };
        self.state(
            &json!({"assert": "view", "prefix": prefix, "entries": Map::from_iter(entries.into_iter().map(entry))}),
        );
    }

    /// States that the instance has just taken a role, such as that of the leader, and that its later writes below
    /// `prefix` are made in that role. The writes of two holders must not interleave.
    pub fn acts_as(&self, role: &str, prefix: &str) {
        self.state(&json!({"assert": "acts_as", "role": role, "prefix": prefix}));
    }

    /// States that the instance's later writes below `prefix` belong to the operation `id`, until it names the next one.
    /// The writes of one operation, by all instances, must change the store at most once.
    pub fn once(&self, id: &str, prefix: &str) {
        self.state(&json!({"assert": "once", "id": id, "prefix": prefix}));
    }

    /// States that a key exists for as long as the instance runs. It is checked after the faults.
    pub fn present(&self, key: &str) {
        self.state(&json!({"assert": "present", "key": key}));
    }

    /// Fails the run if `holds` is false.
    pub fn always(&self, name: &str, holds: bool) {
        self.state(&json!({"assert": "always", "name": name, "holds": holds}));
    }

    /// Requires that `holds` is true at least once in some run, which shows that the faults reach this code.
    pub fn sometimes(&self, name: &str, holds: bool) {
        self.state(&json!({"assert": "sometimes", "name": name, "holds": holds}));
    }
}
