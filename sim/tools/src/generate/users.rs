//! Users in generated runs: authentication is enabled while other faults happen, and permissions and passwords change.

use evenkeel_scenario::Selector::Node;

use super::choice::Choices;
use super::draft::{Draft, Table, table};
use super::knobs::Frame;
use super::operations::moment;
use super::profile::Family;
use super::value::{list, ms, secs};
use super::verb::Verb;

/// The fraction of runs that have users, without and with disk errors.
const SHARES: [f64; 2] = [0.15, 0.35];
/// The fraction of the runs with users and disk errors in which a disk is full while authentication is enabled.
const FULL_DISK: f64 = 0.6;
/// Segments this small fill within a second or two of load.
const SEGMENT_BYTES: u64 = 4_096;
/// The fraction of the runs with users in which the user has stated permissions instead of random ones.
const STATED: f64 = 0.25;
/// The fraction of the upgrades with users that start at release level 3.5, where some calls need no login.
const OLDEST_RELEASE: f64 = 0.7;

/// Adds users to some runs.
pub(super) fn add(draft: &mut Draft, frame: &Frame, choices: &mut Choices) {
    if choices.chance("users", SHARES[usize::from(frame.has(Family::BadDisk))]) {
        add_always(draft, frame, choices);
        if frame.has(Family::Releases) && choices.chance("users/oldest", OLDEST_RELEASE) {
            draft.cluster.set("release", "3.5");
        }
    }
}

/// Adds a client group that logs in, and the steps that manage its user, unless the draft has them.
pub(super) fn add_always(draft: &mut Draft, frame: &Frame, choices: &mut Choices) {
    if draft.clients.iter().any(|client| client.has("user")) {
        return;
    }
    let rate = super::load::limit_rate(30.0, 0.5, frame);
    let mut group = draft.group_like_first("u").with("user", "app").with("rate", rate).with("count", 3);
    let mix = table! {
        put = 2, get = 2, range = 0.5, txn = 0.5, txn_any = 0.5, delete = 0.5, watch = 0.5, lease = 1, lease_any = 3,
        compact = 0.1, inspect = 1.5
    };
    group = group.with("mix", mix).with("serializable", 0.5).with("attach", 0.2).with("rare_options", 0.3);
    group.set("balanced", choices.chance("users/balanced", 0.3));
    draft.cluster.set("auth_token", choices.pick("users/token", &["simple", "jwt"]));
    if choices.chance("users/ttl", 0.4) {
        draft.cluster.set("auth_token_ttl", choices.pick("users/ttl/value", &[secs(2.0), secs(4.0)]));
    }

    let window = frame.until_ms - frame.from_ms;
    let begin = frame.from_ms + window * 0.7 * choices.unit("users/at").powi(2);
    let users = table! { id = "secured", at = ms(begin), do = Verb::Users };
    let mut steps = Vec::new();
    if choices.chance("users/stated", STATED) {
        let permissions = [&["readwrite"][..], &["read", "write 0..4"], &["readwrite 0..8"], &["write"], &[]];
        let permissions = permissions.map(|grants| list(grants.iter().copied()));
        group.set("permissions", choices.pick("users/permissions", &permissions));
        let permit = moment(frame, "users/permit", choices).with("do", Verb::Permit).with("user", "app");
        steps.extend([users, permit.with("permissions", choices.pick("users/permit/permissions", &permissions))]);
    } else {
        steps.push(users.with("for", ms(frame.until_ms - begin)));
    }
    // A member cannot bootstrap on a full disk.
    let may_fill = frame.has(Family::BadDisk) && 3 <= frame.nodes && frame.election_ms < frame.from_ms;
    if may_fill && choices.chance("users/full", FULL_DISK) {
        let node = Node(choices.range("users/full/node", 1, frame.nodes));
        let full = Table::step(frame.from_ms, Verb::Disk).with("node", node);
        steps.push(full.with("error", "enospc").with("for", ms(window)));
        draft.cluster.set("segment_bytes", SEGMENT_BYTES);
    }
    draft.clients.push(group);
    draft.steps.splice(0..0, steps);
    draft.mention("users");
}

/// In some runs with users, one of them loses a part of its permissions while its calls and watches are open.
pub(super) fn narrow(draft: &mut Draft, frame: &Frame, choices: &mut Choices) {
    if draft.steps.iter().any(|step| step.is("id", "secured")) && choices.chance("users/narrow", 0.4) {
        let group = draft.group_like_first("n").with("user", "viewer").with("permissions", list(["read"]));
        let kept = format!("read 0..{}", group.number("keys").map_or(1, |keys| (keys as u64).div_ceil(2)));
        draft
            .clients
            .push(group.with("mix", table! { watch = 2, get = 1, range = 1 }).with("rate", 15).with("count", 3));
        let permit = moment(frame, "users/narrow", choices).with("do", Verb::Permit).with("user", "viewer");
        draft.steps.insert(0, permit.with("permissions", list([kept])));
    }
}
