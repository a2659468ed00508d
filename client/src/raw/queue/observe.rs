//! Follows the leader of an election.

use std::collections::VecDeque;

use bytes::Bytes;
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_proto::mvccpb::KeyValue;
use evenkeel_proto::mvccpb::event::EventType;
use evenkeel_proto::v3electionpb::LeaderResponse;

use super::{Queues, Store, all_keys, events, one, revision};
use crate::error::Result;
use crate::messages::Messages;

impl<S: Store> Queues<S> {
    /// Streams the current leader's value, each value that it proclaims, and then the same for later leaders. A leader
    /// whose leadership begins and ends between two reported leaders can be skipped.
    pub async fn observe(&self, name: Bytes) -> Result<Messages<LeaderResponse>> {
        let mut observer = Observer { queues: self.clone(), name, news: VecDeque::new(), leader: None, changes: None };
        observer.step().await?;
        Ok(Messages::new(futures_util::stream::try_unfold(observer, Observer::next)))
    }
}

struct Observer<S> {
    queues: Queues<S>,
    name: Bytes,
    /// Updates that have not been delivered yet. They come from at most one watch response.
    news: VecDeque<LeaderResponse>,
    leader: Option<KeyValue>,
    /// A watch on the leader's key, or on the whole queue while there is no leader. `None` means that the next step
    /// must look up the leader.
    changes: Option<Messages<pb::WatchResponse>>,
}

impl<S: Store> Observer<S> {
    async fn next(mut self) -> Result<Option<(LeaderResponse, Self)>> {
        let mut failures = 0;
        loop {
            if let Some(news) = self.news.pop_front() {
                return Ok(Some((news, self)));
            }
            if let Err(error) = self.step().await {
                self.queues.back_off(error, &mut failures).await?;
            }
        }
    }

    async fn step(&mut self) -> Result<()> {
        let Some(mut changes) = self.changes.take() else {
            let first = self.queues.first(&self.name).await?;
            let pb::RangeRequest { key, range_end, .. } =
                first.kv.as_ref().map_or_else(|| all_keys(&self.name), |leader| one(&leader.key));
            let start_revision = revision(&first.header) + 1;
            let create = pb::WatchCreateRequest { key, range_end, start_revision, ..Default::default() };
            self.changes = Some(self.queues.store.watch(create).await?);
            self.learn(first);
            return Ok(());
        };
        let Some(response) = events(&mut changes).await? else { return Ok(()) };
        for event in response.events {
            if self.leader.is_none() || event.r#type() == EventType::Delete {
                return Ok(());
            }
            let revision = event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
            let header = response.header.map(|header| pb::ResponseHeader { revision, ..header });
            self.learn(LeaderResponse { header, kv: event.kv });
        }
        self.changes = Some(changes);
        Ok(())
    }

    fn learn(&mut self, first: LeaderResponse) {
        if std::mem::replace(&mut self.leader, first.kv.clone()) != first.kv && first.kv.is_some() {
            self.news.push_back(first);
        }
    }
}
