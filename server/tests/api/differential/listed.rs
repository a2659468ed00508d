//! The known differences that `docs/etcd.md` lists. Each one removes from a pair of responses only the part that it
//! explains.

use evenkeel::release::Release;
use serde_json::{Value, json};

use super::fields::{has_empty_range, items, list, messages, number, text};

/// What was asked, and what an entry may have to know of the state.
pub struct Call<'a> {
    pub release: Release,
    pub method: &'a str,
    pub request: &'a Value,
    /// Of the same lease or member.
    pub ids: &'a [[Value; 2]],
    /// Authentication is on, and the caller is not root.
    pub may_be_refused: bool,
    pub compacted_at_zero: bool,
}

pub type Erase = fn(&Call<'_>, &mut Value, &mut Value);

/// Its name, how the names of its methods begin, and what it does with our answer and etcd's.
pub const LISTED: &[(&str, &str, Erase)] = &[
    ("chosen-ids", "Lease/", chosen_ids),
    ("chosen-ids", "Cluster/", chosen_ids),
    ("chosen-ids", "Auth/Authenticate", |_, ours, etcds| any_value(ours, etcds, &["token"])),
    ("own-files", "Maintenance/Status", |_, ours, etcds| {
        any_value(ours, etcds, &["dbSize", "dbSizeInUse", "raftIndex", "raftAppliedIndex"])
    }),
    ("own-files", "Maintenance/Hash", |call, ours, etcds| {
        if call.method == "Maintenance/Hash" {
            any_value(ours, etcds, &["hash"]);
        }
    }),
    ("own-files", "Maintenance/Snapshot", |_, ours, etcds| [ours, etcds].into_iter().for_each(ends_of_backup)),
    ("snapshot-header", "Maintenance/Snapshot", |_, ours, _| {
        items(ours, "pieces").iter_mut().for_each(|piece| piece["header"] = Value::Null)
    }),
    ("declared-code", "Cluster/", |_, ours, _| {
        if fails(ours, "not enough started members") {
            ours["error"] = text(&ours["error"]).replace("FailedPrecondition", "Unknown").into();
        }
    }),
    ("time-left", "Lease/LeaseTimeToLive", |_, ours, etcds| {
        if number(&ours["TTL"]).abs_diff(number(&etcds["TTL"])) <= 2 && 0 < number(&etcds["TTL"]) {
            any_value(ours, etcds, &["TTL"]);
        }
    }),
    ("random-order", "Lease/LeaseTimeToLive", |_, ours, etcds| any_order(ours, etcds, "keys")),
    ("random-order", "Maintenance/Alarm", |_, ours, etcds| any_order(ours, etcds, "alarms")),
    ("alarm-spaces", "Maintenance/Status", |_, _, etcds| {
        items(etcds, "errors").iter_mut().for_each(|error| *error = text(error).replace("  ", " ").into())
    }),
    ("random-order", "Maintenance/Status", |_, ours, etcds| any_order(ours, etcds, "errors")),
    ("ties", "KV/", |call, ours, etcds| [ours, etcds].into_iter().for_each(|answer| ties(call.request, answer))),
    ("stream-sorted", "KV/RangeStream", stream_sorted),
    ("stream-negative-limit", "KV/RangeStream", |call, ours, _| {
        if number(&call.request["limit"]) < 0 && 1 < list(&ours["pieces"]).len() {
            let mut whole = list(&ours["pieces"]).last().unwrap().clone();
            whole["range_response"]["kvs"] = streamed(ours).cloned().collect();
            ours["pieces"] = json!([whole]);
        }
    }),
    ("depth", "KV/Txn", |call, ours, etcds| {
        all_if(8 < depth(call.request) && fails(ours, "too many operations"), ours, etcds)
    }),
    ("hash-after-zero", "Maintenance/HashKV", |call, ours, etcds| {
        let is_stale = call.compacted_at_zero && call.request["revision"].is_null() && etcds["hash_revision"].is_null();
        all_if(
            is_stale && etcds["hash"].is_number() && ours["hash_revision"] == etcds["header"]["revision"],
            ours,
            etcds,
        )
    }),
    ("compacted-watcher", "Watch/", |call, ours, etcds| {
        all_if(call.request["was_compacted"] == true && *ours == json!({}) && etcds["canceled"] == true, ours, etcds)
    }),
    ("url-order", "Cluster/", |_, _, etcds| {
        items(etcds, "members").iter_mut().for_each(|member| items(member, "peer_urls").sort_by_key(Value::to_string))
    }),
    ("update-bad-urls", "Cluster/MemberUpdate", |_, ours, etcds| {
        all_if(fails(ours, "URLs are invalid") && fails(etcds, "member not found"), ours, etcds)
    }),
    ("caller-first", "", |call, ours, etcds| {
        let other_fault = FAULTS_BEFORE_CALLER.iter().any(|fault| fails(etcds, fault))
            || number(&call.request["create_request"]["start_revision"]) < 0;
        all_if(call.may_be_refused && refuses_caller(ours) && other_fault, ours, etcds)
    }),
    ("empty-range-right", "KV/", |call, ours, etcds| {
        let one_denies = fails(ours, "permission denied") != fails(etcds, "permission denied");
        all_if(call.may_be_refused && has_empty_range(call.request) && one_denies, ours, etcds)
    }),
    ("keyless-txn", "KV/Txn", |call, ours, etcds| {
        let has_keys = messages(call.request).iter().any(|part| part["key"].is_string());
        all_if(call.may_be_refused && !has_keys && fails(ours, "user name is empty"), ours, etcds)
    }),
    ("status-any-token", "Auth/AuthStatus", |call, ours, etcds| {
        all_if(call.may_be_refused && ours["enabled"] == true && fails(etcds, "invalid auth token"), ours, etcds)
    }),
    ("no-password", "Auth/Authenticate", |_, ours, etcds| {
        all_if(fails(ours, "invalid user ID or password") && fails(etcds, "no password user"), ours, etcds)
    }),
    ("bad-hash", "Auth/UserChangePassword", |_, ours, etcds| {
        all_if(
            fails(ours, "not in base64") && (fails(etcds, "no password user") || fails(etcds, "not found")),
            ours,
            etcds,
        )
    }),
];

/// What etcd looks at before it looks at the caller.
const FAULTS_BEFORE_CALLER: &[&str] = &[
    "key is not provided",
    "key not found",
    "is provided",
    "invalid sort option",
    "too many operations",
    "duplicate key",
    "RangeStream does not support",
    "request is too large",
    "database space exceeded",
    "corrupt cluster",
    "URLs are invalid",
    "password length exceeds",
];

pub fn fails(answer: &Value, with: &str) -> bool {
    text(&answer["error"]).contains(with) || text(&answer["cancel_reason"]).contains(with)
}

pub fn refuses_caller(answer: &Value) -> bool {
    ["permission denied", "user name is empty", "invalid auth token"].iter().any(|refusal| fails(answer, refusal))
}

pub fn all_if(explained: bool, ours: &mut Value, etcds: &Value) {
    if explained {
        ours.clone_from(etcds);
    }
}

/// Both must have the fields.
pub fn any_value(ours: &mut Value, etcds: &Value, names: &[&str]) {
    for name in names {
        if let (Some(ours), Some(etcds)) = (ours.get_mut(name), etcds.get(name)) {
            ours.clone_from(etcds);
        }
    }
}

fn any_order(ours: &mut Value, etcds: &mut Value, name: &str) {
    [ours, etcds].into_iter().for_each(|answer| items(answer, name).sort_by_key(Value::to_string));
}

fn chosen_ids(call: &Call<'_>, ours: &mut Value, _: &mut Value) {
    let translate = |message: &mut Value| {
        if let Some([_, etcds]) = call.ids.iter().find(|[ours, _]| *ours == message["ID"]) {
            message["ID"] = etcds.clone();
        }
    };
    translate(ours);
    ours.get_mut("member").into_iter().for_each(translate);
    let members = items(ours, "members");
    if members.is_sorted_by_key(|member| member["ID"].as_u64()) {
        members.iter_mut().for_each(translate);
        members.sort_by_key(|member| member["ID"].as_u64());
    }
}

/// The first piece and the last, which is a checksum, without their bytes. `tests/operations/backup` looks at those.
fn ends_of_backup(answer: &mut Value) {
    if let [first, .., last] = items(answer, "pieces") {
        (first["blob"], first["remaining_bytes"]) = (Value::Null, Value::Null);
        last["blob"] = text(&last["blob"]).chars().count().into();
        answer["pieces"] = json!([first, last]);
    }
}

/// Puts rows that are equal in the sort target into key order. Which of the last ones a limit leaves is open.
fn ties(request: &Value, answer: &mut Value) {
    /// Up to so many rows Go's sort is stable.
    const STABLE_ROWS_MAX: i64 = 12;
    let branch = if answer["succeeded"] == true { "success" } else { "failure" };
    for (op, response) in list(&request[branch]).iter().zip(items(answer, "responses")) {
        for (asked, answered) in [("request_range", "response_range"), ("request_txn", "response_txn")] {
            response.get_mut(answered).into_iter().for_each(|inner| ties(&op[asked], inner));
        }
    }
    let target @ 1..=4 = number(&request["sort_target"]) else { return };
    let field = ["version", "create_revision", "mod_revision", "value"][target as usize - 1];
    if STABLE_ROWS_MAX < number(&answer["count"]) {
        let is_cut = answer["more"] == true;
        let mut equals = items(answer, "kvs").chunk_by_mut(|a, b| a[field] == b[field]);
        if is_cut {
            equals.next_back().into_iter().flatten().for_each(|row| *row = row[field].clone());
        }
        equals.for_each(|rows| rows.sort_by(|a, b| text(&a["key"]).cmp(text(&b["key"]))));
    }
}

fn streamed(answer: &Value) -> impl Iterator<Item = &Value> {
    list(&answer["pieces"]).iter().flat_map(|piece| list(&piece["range_response"]["kvs"]))
}

/// Ours is sorted as a whole.
fn stream_sorted(call: &Call<'_>, ours: &mut Value, etcds: &mut Value) {
    let ascends = match number(&call.request["sort_target"]) {
        target @ 1..=3 => {
            let field = ["version", "create_revision", "mod_revision"][target as usize - 1];
            streamed(ours).is_sorted_by_key(|row| number(&row[field]))
        }
        _ => streamed(ours).is_sorted_by_key(|row| text(&row["value"])),
    };
    let both_have_rows = streamed(ours).zip(streamed(etcds)).next().is_some();
    all_if(number(&call.request["sort_target"]) != 0 && ascends && both_have_rows, ours, etcds);
}

pub fn depth(txn: &Value) -> usize {
    let ops = list(&txn["success"]).iter().chain(list(&txn["failure"]));
    1 + ops.filter_map(|op| op.get("request_txn")).map(depth).max().unwrap_or(0)
}

/// The puts of a transaction whose keys it may also delete. See `changed-twice`.
pub fn changed_twice(txn: &Value) -> Vec<&Value> {
    let all = messages(txn);
    let ops = |name| all.iter().filter_map(move |op| op.get(name));
    let covers = |delete: &Value, key: &str| match (text(&delete["key"]), text(&delete["range_end"])) {
        (start, "") => start == key,
        (start, end) => start <= key && (end == "\0" || key < end),
    };
    ops("request_put")
        .filter(|put| ops("request_delete_range").any(|delete| covers(delete, text(&put["key"]))))
        .collect()
}
