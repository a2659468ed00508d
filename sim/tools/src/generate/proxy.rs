//! Clients that reach the cluster through the gRPC proxy, in generated runs.

use super::choice::Choices;
use super::draft::{Draft, table};
use super::knobs::Frame;
use super::load::limit_rate;

/// The fraction of runs with a proxy.
const SHARE: f64 = 0.1;

/// Adds a group of clients behind a proxy to some runs. The group has few keys, so that its watches often coalesce.
pub(super) fn add(draft: &mut Draft, frame: &Frame, choices: &mut Choices) {
    if !choices.chance("proxy", SHARE) {
        return;
    }
    let mix = table! {
        put = 3, get = 3, range = 0.5, txn = 0.5, txn_any = 0.5, delete = 0.5, watch = 3, lease = 0.5, compact = 0.05
    };
    let group = draft.group_like_first("p").with("balanced", true).with("proxy", true).with("mix", mix);
    let group = group.with("rate", limit_rate(30.0, 0.5, frame)).with("count", choices.range("proxy/count", 2, 4));
    draft.clients.push(group.with("watch_cancels", 0.1).with("rare_options", 0.2));
    draft.mention("proxy");
}
