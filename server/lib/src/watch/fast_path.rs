//! Decides whether an idle stream may delegate its watchers to the [fast path](super::hub::feed), which does not check
//! permissions.

use std::sync::Arc;

use super::hub::StreamId;
use super::hub::feed::{Feed, ValidatedAt};
use super::permission::WatchPermission;
use crate::state::published::Published;

/// The fast-path state of one stream.
pub(super) struct FastPathState {
    feed: Arc<Feed>,
    call: u32,
    trust: ValidatedAt,
    /// Whether all watchers of the stream had their permissions at `trust.auth_changes`.
    has_rights: bool,
    has_pulled: bool,
}

impl FastPathState {
    /// Creates the state for a stream without watchers. `damages` is how often the member has detected corruption.
    pub fn new(feed: Arc<Feed>, call: u32, damages: u64) -> FastPathState {
        FastPathState {
            feed,
            call,
            trust: ValidatedAt { auth_changes: 0, damages },
            has_rights: true,
            has_pulled: false,
        }
    }

    /// Checks the permission of a watcher that was added to the stream.
    pub fn add(&mut self, right: &WatchPermission, published: &Published) {
        self.has_rights &= right.holds(published).is_ok();
    }

    pub fn pulled(&mut self) {
        self.has_pulled = true;
    }

    /// Whether the stream has pulled since the last call.
    pub fn take_pulled(&mut self) -> bool {
        std::mem::take(&mut self.has_pulled)
    }

    /// Delegates the stream to the fast path, unless a watcher has lost its permission. The permissions are checked
    /// again only after users or roles have changed.
    pub fn begin<'a>(
        &mut self,
        stream: StreamId,
        published: &Published,
        mut rights: impl Iterator<Item = &'a WatchPermission>,
    ) {
        let auth_changes = published.auth_changes();
        if std::mem::replace(&mut self.trust.auth_changes, auth_changes) != auth_changes {
            self.has_rights = rights.all(|right| right.holds(published).is_ok());
        }
        if self.has_rights {
            self.feed.rest(stream, self.call, self.trust);
        }
    }
}
