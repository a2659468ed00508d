//! Registers the resources of the components that the services share.

use super::Dependencies;
use crate::config::REQUEST_OVERHEAD_BYTES;
use crate::member::resources::Usage;
use crate::metrics::limits::{WATCH_STREAM_BYTES, WATCHER_BYTES};
use crate::peers::rpcs::OPEN_PROBES_MAX;
use crate::state::shared::Shared;

pub(super) fn track(parts: &Dependencies<'_>) {
    let resources = &parts.context.resources;
    let config = &parts.context.config;
    let limits = config.limits;
    let entry_bytes = config.max_request_bytes + REQUEST_OVERHEAD_BYTES;
    resources.track(parts.consensus, move |consensus| {
        [
            Usage::of("waiting_proposals", consensus.waiters().count()),
            Usage::of("inputs", consensus.inputs().held_items()).at_most(limits.inputs),
            Usage::of("input_bytes", consensus.inputs().held_bytes()).at_most(limits.input_bytes.max(entry_bytes)),
        ]
    });
    resources.track(parts.peer_rpcs, move |rpcs| {
        [
            Usage::of("open_asks", rpcs.count()).at_most(limits.open_asks),
            Usage::of("open_probes", rpcs.probe_count()).at_most(OPEN_PROBES_MAX),
        ]
    });
    resources.track(parts.leases, |leases| leases.deadlines().usage());
    resources.track(parts.shared, Shared::usage);
    resources.track(parts.hub, |hub| hub.usage());
    let budget = parts.context.budget.clone();
    resources.track(parts.hub, move |hub| {
        let (watchers, streams) = hub.counts();
        let bytes = watchers * WATCHER_BYTES + streams * WATCH_STREAM_BYTES;
        [Usage::of("watcher_bytes_not_charged", bytes.saturating_sub(budget.watch_bytes())).at_most(0)]
    });
}
