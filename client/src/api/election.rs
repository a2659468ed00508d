//! Elections, shared with `etcdctl elect` and etcd's Election service: a lock whose holder shows a value.

use std::collections::VecDeque;

use evenkeel_proto::v3electionpb as pb;
use tonic::Status;

use super::queue::{by_age, events, prefix, revision};
use super::*;
use crate::messages::Messages;

/// Leaders and their values, as they change.
pub type ObserveStream = Messages<LeaderResponse>;

impl Client {
    /// Waits until elected. Leadership lasts until [`Client::resign`] or the end of the lease. Safe to cancel.
    /// After an error that leaves a doubt, revoke the lease.
    pub async fn campaign(
        &self,
        name: impl Into<Vec<u8>>,
        value: impl Into<Vec<u8>>,
        lease: i64,
    ) -> Result<CampaignResponse> {
        let (leader, header) = self.queue(bytes(name), bytes(value), lease).await?;
        Ok(CampaignResponse { header, leader: Some(leader) })
    }

    /// Shows another value. Refused with `election: not leader` if leadership has ended.
    pub async fn proclaim(
        &self,
        value: impl Into<Vec<u8>>,
        options: Option<ProclaimOptions>,
    ) -> Result<ProclaimResponse> {
        let leader = given(options.unwrap_or_default().request.leader)?;
        let put = TxnOp::put(leader.key(), value, Some(PutOptions::new().with_lease(leader.lease)));
        match self.txn(Txn::new().when([leader.is_held()]).and_then([put])).await? {
            answer if answer.succeeded() => Ok(ProclaimResponse { header: answer.header }),
            _ => Err(Error::Refused(Status::failed_precondition("election: not leader"))),
        }
    }

    /// Lets the next candidate lead.
    pub async fn resign(&self, options: Option<ResignOptions>) -> Result<ResignResponse> {
        let leader = given(options.unwrap_or_default().request.leader)?;
        Ok(ResignResponse { header: self.leave(&leader.key, Some(leader.rev)).await? })
    }

    /// Who leads. Refused with `election: no leader` if nobody does.
    pub async fn leader(&self, name: impl Into<Vec<u8>>) -> Result<LeaderResponse> {
        let first = self.first(&prefix(&name.into())).await?;
        if first.kv.is_some() { Ok(first) } else { Err(Error::Refused(Status::not_found("election: no leader"))) }
    }

    /// The present leader, what it proclaims, and then the next. One that has come and gone in between is not told.
    pub async fn observe(&self, name: impl Into<Vec<u8>>) -> Result<ObserveStream> {
        let mut observer = Observer {
            client: self.clone(),
            prefix: prefix(&name.into()),
            news: VecDeque::new(),
            leader: None,
            changes: None,
        };
        observer.step().await?;
        Ok(Messages::new(futures_util::stream::try_unfold(observer, Observer::next)))
    }

    async fn first(&self, prefix: &[u8]) -> Result<LeaderResponse> {
        let mut answer = self.get(prefix, Some(by_age(SortOrder::Ascend))).await?;
        Ok(LeaderResponse { kv: answer.kvs.pop(), header: answer.header })
    }
}

fn given(leader: Option<pb::LeaderKey>) -> Result<LeaderKey> {
    leader.map(LeaderKey::from).ok_or_else(|| Error::invalid("give the key of the campaign: with_leader"))
}

struct Observer {
    client: Client,
    prefix: Vec<u8>,
    /// Those of one response at most.
    news: VecDeque<LeaderResponse>,
    leader: Option<KeyValue>,
    /// Of the leader's key, or of all while nobody leads. None: look who leads.
    changes: Option<WatchStream>,
}

impl Observer {
    async fn next(mut self) -> Result<Option<(LeaderResponse, Observer)>> {
        let mut failures = 0;
        loop {
            if let Some(news) = self.news.pop_front() {
                return Ok(Some((news, self)));
            }
            if let Err(error) = self.step().await {
                self.client.sit_out(error, &mut failures).await?;
            }
        }
    }

    async fn step(&mut self) -> Result<()> {
        let Some(mut changes) = self.changes.take() else {
            let first = self.client.first(&self.prefix).await?;
            let since = WatchOptions::new().with_start_revision(revision(&first.header) + 1);
            let (key, since) = match &first.kv {
                Some(leader) => (leader.key(), since),
                None => (&self.prefix[..], since.with_prefix()),
            };
            self.changes = Some(self.client.watch(key, Some(since)).await?.1);
            self.learn(first);
            return Ok(());
        };
        let Some(response) = events(&mut changes).await? else { return Ok(()) };
        for event in response.events {
            if self.leader.is_none() || event.event_type == EventType::Delete {
                return Ok(());
            }
            self.learn(LeaderResponse { header: response.header.clone(), kv: event.kv });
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

options! {
    /// For [`Client::proclaim`].
    ProclaimOptions(pb::ProclaimRequest) {
        /// What the campaign gave. Must be given.
        with_leader(leader: LeaderKey) => leader = Some(leader.into_wire());
    }

    /// For [`Client::resign`].
    ResignOptions(pb::ResignRequest) {
        /// What the campaign gave. Must be given.
        with_leader(leader: LeaderKey) => leader = Some(leader.into_wire());
    }
}

views! {
    /// Proof of leadership: it lasts as long as the key exists that was created at `rev`.
    LeaderKey(pb::LeaderKey) { name: bytes, key: bytes, rev: i64, lease: i64 }
}

impl LeaderKey {
    /// An empty one, to rebuild one that was stored.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets `name`.
    pub fn with_name(self, name: impl Into<Vec<u8>>) -> Self {
        Self { name: bytes(name), ..self }
    }

    /// Sets `key`.
    pub fn with_key(self, key: impl Into<Vec<u8>>) -> Self {
        Self { key: bytes(key), ..self }
    }

    /// Sets `rev`.
    pub fn with_rev(self, rev: i64) -> Self {
        Self { rev, ..self }
    }

    /// Sets `lease`.
    pub fn with_lease(self, lease: i64) -> Self {
        Self { lease, ..self }
    }

    /// Guards a transaction against leadership that was lost unnoticed.
    pub fn is_held(&self) -> Compare {
        Compare::create_revision(self.key(), CompareOp::Equal, self.rev)
    }

    /// The name, if it is UTF-8.
    pub fn name_str(&self) -> Result<&str> {
        text(&self.name)
    }

    /// The key, if it is UTF-8.
    pub fn key_str(&self) -> Result<&str> {
        text(&self.key)
    }

    fn into_wire(self) -> pb::LeaderKey {
        pb::LeaderKey { name: self.name, key: self.key, rev: self.rev, lease: self.lease }
    }
}

answers! {
    /// Of [`Client::campaign`].
    CampaignResponse(pb::CampaignResponse) { leader: (LeaderKey) }
    /// Of [`Client::proclaim`].
    ProclaimResponse(pb::ProclaimResponse) {}
    /// Of [`Client::resign`].
    ResignResponse(pb::ResignResponse) {}
    /// A leader's key and value.
    LeaderResponse(pb::LeaderResponse) { kv: (KeyValue) }
}

impl CampaignResponse {
    /// Moves the proof out.
    pub fn take_leader(&mut self) -> Option<LeaderKey> {
        self.leader.take()
    }
}

impl LeaderResponse {
    /// Moves the key and value out.
    pub fn take_kv(&mut self) -> Option<KeyValue> {
        self.kv.take()
    }
}
