//! Sessions, locks and elections in generated runs, and clients that are paused.

use super::choice::Choices;
use super::draft::{Draft, table};
use super::knobs::Frame;
use super::operations::moment;
use super::value::{list, ms, secs};
use super::verb::Verb;

/// The fraction of runs with locks and elections.
const SHARE: f64 = 0.12;
/// The fraction of those runs that use the Lock and Election services.
const SERVICES: f64 = 0.6;
/// The fraction of runs in which the first client group is paused.
const PAUSES: f64 = 0.08;
/// The range of the length of a pause. A long one outlasts the sessions' leases.
const PAUSE_MS: (f64, f64) = (500.0, 5_000.0);

/// Adds a group that competes for locks to some runs, and pauses of that group or of the first one.
pub(super) fn add(draft: &mut Draft, frame: &Frame, choices: &mut Choices) {
    let mut paused = Vec::from_iter(choices.chance("pause_clients", PAUSES).then_some("w"));
    if choices.chance("locks", SHARE) {
        let mixes = [table! { lock = 1 }, table! { election = 1 }, table! { lock = 1, election = 1 }];
        let group = draft.group_like_first("l").with("mix", choices.pick("locks/mix", &mixes)).with("balanced", true);
        let mut group = group
            .with("rate", 10)
            .with("count", choices.range("locks/count", 2, 5))
            .with("lease_ttl", secs(1.0)..secs(2.0));
        group.set("lock_services", choices.chance("locks/services", SERVICES));
        // The sessions then depend on the library's logins. The user's password may change, too.
        if draft.clients.iter().any(|client| client.has("user")) {
            group = group.with("user", "locker").with("permissions", list(["readwrite"]));
        }
        draft.clients.push(group);
        // The library's own watches are not counted by the check of errors, and a waiter cannot proceed without them.
        draft.lift_limits(&["watchers", "watch_streams"]);
        paused.extend(choices.chance("locks/paused", 0.6).then_some("l"));
        draft.mention("locks");
    }
    for group in paused {
        let label = format!("pause_clients/{group}");
        let hold = ms(choices.log(&format!("{label}/for"), PAUSE_MS.0, PAUSE_MS.1));
        draft.steps.insert(
            0,
            moment(frame, &label, choices).with("do", Verb::PauseClients).with("client", group).with("for", hold),
        );
    }
}
