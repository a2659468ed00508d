//! The calls of locks and elections. Either the client library runs the algorithm, or a member's Lock or Election service.

use std::time::Duration;

use bytes::Bytes;
use evenkeel_client::raw::Call;
use evenkeel_client::{
    CampaignResponse, Client as Library, Compare, CompareOp, Error, LeaderKey, LeaderResponse, LockOptions,
    ObserveStream, ProclaimOptions, ProclaimResponse, ResignOptions, ResignResponse, ResponseHeader, UnlockResponse,
};
use evenkeel_proto::{v3electionpb as election, v3lockpb as lock};
use futures_util::stream;
use prost::Message;

use crate::observe::run_log::RunLog;

/// The calls of one client, for the lock or the election with one name.
pub(super) struct LockCalls<'a> {
    pub library: Library,
    pub uses_services: bool,
    pub run_log: &'a RunLog,
    pub name: String,
    pub lease: i64,
}

/// A lock that has been acquired.
pub(super) struct Held {
    pub header: Option<ResponseHeader>,
    pub key: Bytes,
    /// The conditions that are true while it is held.
    pub conditions: Vec<Compare>,
}

fn wire(key: &LeaderKey) -> Option<election::LeaderKey> {
    let name = key.name().to_vec().into();
    let rev = key.rev();
    let lease = key.lease();
    Some(election::LeaderKey { name, key: key.key().to_vec().into(), rev, lease })
}

impl LockCalls<'_> {
    async fn call<A: Message + Default>(&self, path: &'static str, request: impl Message) -> Result<A, Error> {
        self.run_log.api().record(path, &request.encode_to_vec());
        let call = match path.rsplit('/').next() {
            // A wait may be repeated with the same lease. The library then moves it off a failed member, whose cleanup
            // races with the new attempt.
            Some("Lock" | "Campaign") => Call::read(path).with_timeout(Duration::MAX),
            Some("Leader") => Call::read(path),
            _ => Call::write(path),
        };
        self.library.channel().unary(&call.with_leader(true), &request).await
    }

    fn name(&self) -> Bytes {
        self.name.clone().into()
    }

    pub async fn lock(&self) -> Result<Held, Error> {
        if !self.uses_services {
            let lock = self.library.lock(self.name.as_str(), Some(LockOptions::new().with_lease(self.lease))).await?;
            return Ok(Held {
                header: lock.header().cloned(),
                key: lock.key().to_vec().into(),
                conditions: vec![lock.is_held()],
            });
        }
        let request = lock::LockRequest { name: self.name(), lease: self.lease };
        let lock::LockResponse { header, key } = self.call("/v3lockpb.Lock/Lock", request).await?;
        // The response does not say when the key was created, only that it existed at the header's revision.
        let bounds = [(CompareOp::Greater, 0), (CompareOp::Less, header.unwrap_or_default().revision + 1)];
        let conditions = bounds.map(|(op, revision)| Compare::create_revision(&key[..], op, revision)).into();
        Ok(Held { header: header.map(Into::into), key, conditions })
    }

    pub async fn unlock(&self, key: Bytes) -> Result<UnlockResponse, Error> {
        match self.uses_services {
            true => self
                .call::<lock::UnlockResponse>("/v3lockpb.Lock/Unlock", lock::UnlockRequest { key })
                .await
                .map(Into::into),
            false => self.library.unlock(key).await,
        }
    }

    pub async fn campaign(&self, value: Bytes) -> Result<CampaignResponse, Error> {
        if !self.uses_services {
            return self.library.campaign(self.name.as_str(), value, self.lease).await;
        }
        let request = election::CampaignRequest { name: self.name(), lease: self.lease, value };
        self.call::<election::CampaignResponse>("/v3electionpb.Election/Campaign", request).await.map(Into::into)
    }

    pub async fn proclaim(&self, key: &LeaderKey, value: Bytes) -> Result<ProclaimResponse, Error> {
        if !self.uses_services {
            return self.library.proclaim(value, Some(ProclaimOptions::new().with_leader(key.clone()))).await;
        }
        let request = election::ProclaimRequest { leader: wire(key), value };
        self.call::<election::ProclaimResponse>("/v3electionpb.Election/Proclaim", request).await.map(Into::into)
    }

    pub async fn resign(&self, key: &LeaderKey) -> Result<ResignResponse, Error> {
        if !self.uses_services {
            return self.library.resign(Some(ResignOptions::new().with_leader(key.clone()))).await;
        }
        let request = election::ResignRequest { leader: wire(key) };
        self.call::<election::ResignResponse>("/v3electionpb.Election/Resign", request).await.map(Into::into)
    }

    pub async fn leader(&self) -> Result<LeaderResponse, Error> {
        if !self.uses_services {
            return self.library.leader(self.name.as_str()).await;
        }
        let request = election::LeaderRequest { name: self.name() };
        self.call::<election::LeaderResponse>("/v3electionpb.Election/Leader", request).await.map(Into::into)
    }

    pub async fn observe(&self) -> Result<ObserveStream, Error> {
        if !self.uses_services {
            return self.library.observe(self.name.as_str()).await;
        }
        let path = "/v3electionpb.Election/Observe";
        let request = election::LeaderRequest { name: self.name() };
        self.run_log.api().record(path, &request.encode_to_vec());
        let (requests, responses) = self.library.channel().stream(&Call::read(path).with_leader(true)).await?;
        requests.send(&request)?;
        Ok(ObserveStream::new(stream::try_unfold(responses, |mut responses| async {
            Ok(responses.message::<election::LeaderResponse>().await?.map(|leader| (leader.into(), responses)))
        })))
    }
}
