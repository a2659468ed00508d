//! Lets the callers of one client take turns with a key, so that the cleanup of one call cannot disturb the next.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use tokio::sync::Notify;

use crate::locked;

/// The keys that callers are queuing with. A second caller with the same key waits until the first has cleaned up.
#[derive(Default)]
pub(crate) struct Turns {
    taken: Mutex<BTreeSet<Bytes>>,
    freed: Notify,
}

pub(super) struct Turn(Arc<Turns>, Bytes);

impl Turn {
    pub(super) async fn take(turns: &Arc<Turns>, key: &Bytes) -> Turn {
        loop {
            let freed = turns.freed.notified();
            if locked(&turns.taken).insert(key.clone()) {
                return Turn(turns.clone(), key.clone());
            }
            freed.await;
        }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        locked(&self.0.taken).remove(&self.1);
        self.0.freed.notify_waiters();
    }
}
