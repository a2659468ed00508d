//! Clients that reach the cluster through the gRPC proxy, in generated runs.

use super::choice::Choices;
use super::draft::Draft;
use super::knobs::Frame;
use super::load::limit_rate;

/// The fraction of runs with a proxy.
const SHARE: f64 = 0.1;

/// Adds a group of clients behind a proxy to some runs. The group has few keys, so that its watches often coalesce.
pub(super) fn add(draft: &mut Draft, frame: &Frame, choices: &mut Choices) {
    if !choices.chance("proxy", SHARE) {
        return;
    }
    let mix = "{ put = 3, get = 3, range = 0.5, txn = 0.5, txn_any = 0.5, delete = 0.5, watch = 3, lease = 0.5, compact = 0.05 }";
    let group = draft.group_like_first("p").with("balanced", true).with("proxy", true).with("mix", mix);
    let group = group.with("rate", limit_rate(30.0, 0.5, frame)).with("count", choices.range("proxy/count", 2, 4));
    draft.clients.push(group.with("watch_cancels", 0.1).with("rare_options", 0.2));
    draft.mention("proxy");
}

/// Gives the clients behind a proxy a user if the run enables authentication. Root's certificate does not pass a proxy.
pub(super) fn log_in_if_required(draft: &mut Draft) {
    let has_users = draft.steps.iter().any(|step| step.get_text("do") == Some("users"));
    for group in draft.clients.iter_mut().filter(|group| has_users && group.get("proxy").is_some()) {
        group.set("user", "\"proxied\"");
    }
}
