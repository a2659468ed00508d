//! Users in generated runs: authentication is enabled and permissions change, usually while one member's disk is full.

use super::choice::{Choices, ms};
use super::draft::{Draft, Table};
use super::knobs::Frame;
use super::profile::Family;

/// The fraction of suitable runs that have users.
const SHARE: f64 = 0.5;
/// The fraction of those runs in which a disk is full.
const FULL_DISK: f64 = 0.8;
/// Segments this small fill within a second or two of load.
const SEGMENT_BYTES: u64 = 4_096;

/// Adds users to some of the runs that have disk faults. Creating the first user requires every member to respond and
/// to run the newest release, so runs that change members or releases are skipped.
pub(super) fn add(draft: &mut Draft, frame: &Frame, choices: &mut Choices) {
    let is_suitable = frame.has(Family::BadDisk) && !frame.has(Family::Membership) && !frame.has(Family::Releases);
    if !is_suitable || frame.nodes < 3 || !choices.chance("users", SHARE) {
        return;
    }
    let group = Table::new().text("id", "u").text("user", "app").with("rate", 30).with("count", 3);
    let mut group =
        group.with("mix", "{ put = 2, get = 2, lease_any = 4, lease = 1, watch = 0.3 }").with("serializable", 0.5);
    for key in ["keys", "key_form", "timeout"] {
        group.set(key, draft.clients[0].get(key).expect("every generated group has it"));
    }
    draft.clients.push(group);
    // A member with a full disk forwards calls to the leader, which may have forgotten a simple token. The checker does
    // not model that.
    draft.cluster.set("auth_token", "\"jwt\"");

    let window = frame.until_ms - frame.from_ms;
    let begin = frame.from_ms + window * 0.7 * choices.unit("users/at");
    let mut steps =
        vec![Table::new().with("at", ms(begin)).text("do", "users").with("for", ms(frame.until_ms - begin))];
    // A member cannot bootstrap on a full disk.
    if frame.election_ms < frame.from_ms && choices.chance("users/full", FULL_DISK) {
        let node = format!("n{}", choices.range("users/full/node", 1, frame.nodes));
        let full = Table::new().with("at", ms(frame.from_ms)).text("do", "disk").text("node", node);
        steps.push(full.text("error", "enospc").with("for", ms(window)));
        draft.cluster.set("segment_bytes", SEGMENT_BYTES);
    }
    draft.steps.splice(0..0, steps);
    draft.about = format!("{}, users.", draft.about.trim_end_matches('.'));
}
