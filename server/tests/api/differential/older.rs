//! The additional differences from etcd 3.5.21 and 3.6.8 at their release levels, which `docs/etcd.md` lists.

use evenkeel::release::Release::{self, V3_5, V3_6, V3_7};
use serde_json::Value;

use super::fields::{messages, number, text};
use super::known::Known;
use super::listed::{Erase, all_if, any_value, depth, fails, refuses_caller};

/// The newest release with the difference, followed by a row as in [`super::listed::LISTED`].
const LISTED: &[(Release, &str, &str, Erase)] = &[
    (V3_6, "patch-version", "Maintenance/Status", |call, ours, etcds| {
        if ours["version"] == call.release.server() {
            any_value(ours, etcds, &["version"]);
        }
    }),
    (V3_6, "additions", "Health/List", |_, ours, etcds| all_if(fails(etcds, "unknown method"), ours, etcds)),
    (V3_5, "additions", "Maintenance/HashKV", |call, ours, etcds| {
        let is_stale = call.compacted_at_zero && call.request["revision"].is_null() && ours["hash"] != etcds["hash"];
        // `hash-after-zero` needs the field.
        if !is_stale {
            ours["hash_revision"] = Value::Null;
        }
    }),
    (V3_6, "status-without-root", "", |call, ours, etcds| {
        let is_status = call.method == "Auth/AuthStatus" || call.method == "Maintenance/Status" && call.release == V3_6;
        all_if(is_status && call.may_be_refused && ours["error"].is_null() && refuses_caller(etcds), ours, etcds)
    }),
    (V3_5, "any-token", "Maintenance/Alarm", |call, ours, etcds| {
        let is_listed = call.request["action"].is_null() && ours["error"].is_null();
        all_if(is_listed && fails(etcds, "invalid auth token"), ours, etcds)
    }),
    (V3_5, "maintenance-codes", "Maintenance/", |_, ours, etcds| {
        let reason = text(&etcds["error"]).strip_prefix("Unknown: auth: ");
        all_if(refuses_caller(ours) && reason.is_some_and(|reason| fails(ours, reason)), ours, etcds)
    }),
    (V3_5, "first-error", "KV/Txn", |_, ours, etcds| {
        all_if(fails(ours, "required revision") && fails(etcds, "not found"), ours, etcds)
    }),
];

pub fn listed(release: Release) -> impl Iterator<Item = (&'static str, &'static str, Erase)> {
    LISTED
        .iter()
        .filter(move |(newest, ..)| release <= *newest)
        .map(|(_, name, method, erase)| (*name, *method, *erase))
}

/// The difference by which etcd does not fully authorize this call.
pub fn unchecked(release: Release, known: &Known, method: &str, request: &Value) -> Option<&'static str> {
    let needs_more = |part: &&Value| part["request_put"]["lease"].is_number() || part["request_put"]["prev_kv"] == true;
    match method {
        _ if release == V3_7 => None,
        "Maintenance/Alarm" if request["action"].is_number() => Some("maintenance-permissions"),
        "Cluster/MemberList" | "Maintenance/Alarm" => (release == V3_6).then_some("member-list-login"),
        "KV/Compact" => Some("maintenance-permissions"),
        "Maintenance/MoveLeader" | "Maintenance/Downgrade" if release == V3_5 => Some("maintenance-permissions"),
        "KV/Txn" if 1 < depth(request) || messages(request).iter().any(needs_more) => Some("txn-permissions"),
        "Lock/Lock" | "Election/Campaign" | "Election/Proclaim" => Some("txn-permissions"),
        _ if method.starts_with("Lease/") => Some("lease-permissions"),
        "Maintenance/Status" => None,
        _ => (release == V3_5 && !known.alarms.is_empty()).then_some("alarm-checks"),
    }
}

/// The difference by which this call would end etcd, or leave the two servers with different states.
pub fn not_sent(release: Release, known: &Known, method: &str, request: &Value) -> Option<&'static str> {
    let is_unknown = |field: &Value, last| !(0..=last).contains(&number(field));
    let sorts_oddly = |range: &&Value| is_unknown(&range["sort_order"], 2) || is_unknown(&range["sort_target"], 4);
    let activates = method == "Maintenance/Alarm" && request["action"] == 1;
    let is_3_5 = release == V3_5;
    let has_alarm = !known.alarms.is_empty();
    match method {
        _ if release == V3_7 => None,
        "KV/Range" | "KV/Txn" if is_3_5 && messages(request).iter().any(sorts_oddly) => Some("invalid-options"),
        "Watch/Watch" if is_3_5 && number(&request["create_request"]["start_revision"]) < 0 => Some("invalid-options"),
        _ if is_3_5 && activates && is_unknown(&request["alarm"], 2) => Some("invalid-options"),
        _ if is_3_5 && activates && has_alarm => Some("alarm-checks"),
        "KV/Txn" if has_alarm && 1 < depth(request) => Some("alarm-checks"),
        "Cluster/MemberUpdate" if known.learners.contains(&request["ID"]) => Some("updated-learner"),
        "Maintenance/Downgrade" if request["action"] == 1 && request["version"] == "3.5" && !is_3_5 => {
            Some("downgrade-unknown-enum")
        }
        _ => None,
    }
}
