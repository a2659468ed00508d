//! Registers the queues of the three tasks as resources.

use tokio::sync::mpsc;

use super::apply::ApplyWork;
use crate::config::REQUEST_OVERHEAD_BYTES;
use crate::disk::log::LogWork;
use crate::env::Inbound;
use crate::env::queue::Sender;
use crate::member::Context;
use crate::member::resources::Usage;
use crate::peers::snapshot::send::PIECE_BYTES_MAX;

pub(super) fn track_queues(
    context: &Context,
    inbox: &Sender<Inbound>,
    log: &mpsc::Sender<LogWork>,
    apply: &mpsc::Sender<ApplyWork>,
) {
    let limits = context.config.limits;
    let inbox = inbox.clone();
    let message_bytes =
        limits.append_bytes.max(PIECE_BYTES_MAX) + context.config.max_request_bytes + REQUEST_OVERHEAD_BYTES;
    context.resources.add(move |all| {
        all.push(Usage::of("inbox", inbox.held_items()).at_most(limits.inbox));
        all.push(Usage::of("inbox_bytes", inbox.held_bytes()).at_most(limits.inbox_bytes.max(message_bytes)));
    });
    track_queue(context, "log_queue", log);
    track_queue(context, "apply_queue", apply);
}

/// The handle is weak, because a task ends when its queue has no sender left.
fn track_queue<T: Send + 'static>(context: &Context, name: &'static str, queue: &mpsc::Sender<T>) {
    let queue = queue.downgrade();
    context.resources.add(move |all| {
        all.extend(queue.upgrade().map(|queue| Usage::of(name, queue.max_capacity() - queue.capacity())))
    });
}
