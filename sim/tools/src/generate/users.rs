//! Users in generated runs: authentication is enabled while other faults happen, and permissions and passwords change.

use super::choice::{Choices, ms};
use super::draft::{Draft, Table};
use super::knobs::Frame;
use super::operations::moment;
use super::profile::Family;

/// The fraction of runs that have users, without and with disk errors.
const SHARES: [f64; 2] = [0.15, 0.35];
/// The fraction of the runs with users and disk errors in which a disk is full while authentication is enabled.
const FULL_DISK: f64 = 0.6;
/// Segments this small fill within a second or two of load.
const SEGMENT_BYTES: u64 = 4_096;
/// The fraction of the runs with users in which the user has stated permissions instead of random ones.
const STATED: f64 = 0.25;

/// Adds users to some runs.
pub(super) fn add(draft: &mut Draft, frame: &Frame, choices: &mut Choices) {
    if choices.chance("users", SHARES[usize::from(frame.has(Family::BadDisk))]) {
        add_always(draft, frame, choices);
    }
}

/// Adds a client group that logs in, and the steps that manage its user, unless the draft has them.
pub(super) fn add_always(draft: &mut Draft, frame: &Frame, choices: &mut Choices) {
    if draft.clients.iter().any(|client| client.get("user").is_some()) {
        return;
    }
    let rate = super::load::limit_rate(30.0, 0.5, frame);
    let mut group = draft.group_like_first("u").text("user", "app").with("rate", rate).with("count", 3);
    let mix = "{ put = 2, get = 2, range = 0.5, txn = 0.5, txn_any = 0.5, delete = 0.5, watch = 0.5, lease = 1, lease_any = 3, compact = 0.1, inspect = 1.5 }";
    group = group.with("mix", mix).with("serializable", 0.5).with("attach", 0.2).with("rare_options", 0.3);
    group.set("balanced", choices.chance("users/balanced", 0.3));
    draft.cluster.set("auth_token", choices.pick("users/token", &["\"simple\"", "\"jwt\""]));
    if choices.chance("users/ttl", 0.4) {
        draft.cluster.set("auth_token_ttl", choices.pick("users/ttl/value", &["\"2s\"", "\"4s\""]));
    }

    let window = frame.until_ms - frame.from_ms;
    let begin = frame.from_ms + window * 0.7 * choices.unit("users/at").powi(2);
    let users = Table::new().text("id", "secured").with("at", ms(begin)).text("do", "users");
    let mut steps = Vec::new();
    if choices.chance("users/stated", STATED) {
        let permissions =
            ["[\"readwrite\"]", "[\"read\", \"write 0..4\"]", "[\"readwrite 0..8\"]", "[\"write\"]", "[]"];
        group.set("permissions", choices.pick("users/permissions", &permissions));
        let permit = moment(frame, "users/permit", choices).text("do", "permit").text("user", "app");
        steps.extend([users, permit.with("permissions", choices.pick("users/permit/permissions", &permissions))]);
    } else {
        steps.push(users.with("for", ms(frame.until_ms - begin)));
    }
    // A member cannot bootstrap on a full disk.
    let may_fill = frame.has(Family::BadDisk) && 3 <= frame.nodes && frame.election_ms < frame.from_ms;
    if may_fill && choices.chance("users/full", FULL_DISK) {
        let node = format!("n{}", choices.range("users/full/node", 1, frame.nodes));
        let full = Table::new().with("at", ms(frame.from_ms)).text("do", "disk").text("node", node);
        steps.push(full.text("error", "enospc").with("for", ms(window)));
        draft.cluster.set("segment_bytes", SEGMENT_BYTES);
    }
    draft.clients.push(group);
    draft.steps.splice(0..0, steps);
    draft.mention("users");
}
