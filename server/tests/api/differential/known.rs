//! A session's knowledge of its servers' state, derived from their responses so far.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::fields::{list, number, text};
use super::listed::changed_twice;

/// Ids are etcd's.
#[derive(Default)]
pub struct Known {
    pub revision: i64,
    pub floors: Vec<i64>,
    /// Revisions that may have changed a key twice.
    pub doubled: BTreeSet<i64>,
    pub own_id: Value,
    pub learners: Vec<Value>,
    pub removed: Option<Value>,
    pub ids: Vec<[Value; 2]>,
    pub alarms: Vec<Value>,
    pub has_auth: bool,
    pub tokens: BTreeMap<String, [Value; 2]>,
    pub users: BTreeSet<String>,
    pub failed_logins: BTreeMap<String, usize>,
}

impl Known {
    /// Both have done what was asked.
    pub fn learn(&mut self, method: &str, request: &Value, answers: &[Value; 2]) {
        let both = |path| answers.each_ref().map(|answer| answer.pointer(path).cloned().unwrap_or_default());
        let before = self.revision;
        let name = text(&request["name"]).to_owned();
        self.revision = before.max(number(&answers[1]["header"]["revision"]));
        match method {
            "KV/Txn" if before < self.revision && !changed_twice(request).is_empty() => {
                _ = self.doubled.insert(self.revision)
            }
            "KV/Compact" => self.floors.push(number(&request["revision"])),
            "Lease/LeaseGrant" if request["ID"].is_null() => self.ids.push(both("/ID")),
            "Cluster/MemberAdd" => {
                self.ids.push(both("/member/ID"));
                self.learners.push(answers[1]["member"]["ID"].clone());
            }
            "Cluster/MemberRemove" => {
                self.learners.retain(|id| *id != request["ID"]);
                self.removed = Some(request["ID"].clone());
            }
            "Maintenance/Alarm" if request["action"] == 1 => self.alarms.extend_from_slice(list(&answers[1]["alarms"])),
            "Auth/AuthEnable" | "Auth/AuthDisable" => self.has_auth = method == "Auth/AuthEnable",
            "Auth/Authenticate" => _ = self.tokens.insert(name, both("/token")),
            "Auth/UserAdd" => _ = self.users.insert(name),
            "Auth/UserDelete" => _ = self.users.remove(&name),
            _ => {}
        }
    }
}
