//! Whether a stream may leave its watchers to the [feed](super::hub::feed), which asks nobody's right.

use std::sync::Arc;

use super::hub::StreamId;
use super::hub::feed::{Feed, Trust};
use super::right::Right;
use crate::state::published::Published;

/// Of one stream.
pub(super) struct Rest {
    feed: Arc<Feed>,
    call: u32,
    trust: Trust,
    /// All its watchers had their rights then.
    has_rights: bool,
    has_pulled: bool,
}

impl Rest {
    /// Of a stream without watchers, on a member that has found damage so many times.
    pub fn new(feed: Arc<Feed>, call: u32, damages: u64) -> Rest {
        Rest { feed, call, trust: Trust { auth_changes: 0, damages }, has_rights: true, has_pulled: false }
    }

    /// The stream has one more watcher.
    pub fn add(&mut self, right: &Right, published: &Published) {
        self.has_rights &= right.holds(published).is_ok();
    }

    pub fn pulled(&mut self) {
        self.has_pulled = true;
    }

    /// Whether the stream has pulled since the last call.
    pub fn take_pulled(&mut self) -> bool {
        std::mem::take(&mut self.has_pulled)
    }

    /// Rests, unless one of these rights is lost. They are looked at once for each change of users and roles.
    pub fn begin<'a>(&mut self, stream: StreamId, published: &Published, mut rights: impl Iterator<Item = &'a Right>) {
        let auth_changes = published.auth_changes();
        if std::mem::replace(&mut self.trust.auth_changes, auth_changes) != auth_changes {
            self.has_rights = rights.all(|right| right.holds(published).is_ok());
        }
        if self.has_rights {
            self.feed.rest(stream, self.call, self.trust);
        }
    }
}
