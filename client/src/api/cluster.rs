//! The Cluster service: lists and changes the cluster's membership.

use evenkeel_proto::etcdserverpb as pb;
use tonic::Status;

use super::{Client, read, texts, write};
use crate::address::Address;
use crate::call::Call;
use crate::error::{Error, Result};

const LIST: &str = "/etcdserverpb.Cluster/MemberList";

impl Client {
    /// Lists the members, as known to the member that serves the call. The call does not need a leader.
    pub async fn member_list(&self) -> Result<MemberListResponse> {
        self.call(Call::read(LIST), pb::MemberListRequest { linearizable: false }).await
    }

    /// Replaces the client's endpoints with the client URLs that the voting members advertise.
    pub async fn sync_endpoints(&self) -> Result<()> {
        let list: MemberListResponse = self.call(read(LIST), pb::MemberListRequest { linearizable: true }).await?;
        let urls = list.members.into_iter().filter(|member| !member.is_learner).flat_map(|member| member.client_urls);
        let has_tls =
            |url: &String| Address::parse(url, &self.channel.balancer.options).ok().map(|address| address.has_tls);
        // If all current endpoints use TLS, do not add plaintext endpoints.
        let needs_tls = self.endpoints().iter().all(|url| has_tls(url) == Some(true));
        let urls: Vec<String> = urls.filter(|url| has_tls(url).is_some_and(|has| has || !needs_tls)).collect();
        if urls.is_empty() {
            return Err(Error::Refused(Status::failed_precondition(
                "no member advertises a URL that this client can use",
            )));
        }
        self.channel.set_endpoints(&urls);
        Ok(())
    }

    /// Adds a member with these peer URLs.
    pub async fn member_add<E: AsRef<str>, S: AsRef<[E]>>(
        &self,
        urls: S,
        options: Option<MemberAddOptions>,
    ) -> Result<MemberAddResponse> {
        let request = pb::MemberAddRequest { peer_urls: texts(urls.as_ref()), ..options.unwrap_or_default().request };
        self.call(write("/etcdserverpb.Cluster/MemberAdd"), request).await
    }

    /// Removes a member permanently.
    pub async fn member_remove(&self, id: u64) -> Result<MemberRemoveResponse> {
        self.call(write("/etcdserverpb.Cluster/MemberRemove"), pb::MemberRemoveRequest { id }).await
    }

    /// Changes the peer URLs of a member.
    pub async fn member_update(&self, id: u64, urls: impl Into<Vec<String>>) -> Result<MemberUpdateResponse> {
        self.call(write("/etcdserverpb.Cluster/MemberUpdate"), pb::MemberUpdateRequest { id, peer_urls: urls.into() })
            .await
    }

    /// Promotes a learner to a voting member. The learner must have caught up with the leader.
    pub async fn member_promote(&self, id: u64) -> Result<MemberPromoteResponse> {
        self.call(write("/etcdserverpb.Cluster/MemberPromote"), pb::MemberPromoteRequest { id }).await
    }
}

options! {
    /// Options for [`Client::member_add`].
    MemberAddOptions(pb::MemberAddRequest) {
        /// Adds the member as a learner, which does not vote until it is promoted.
        with_is_learner() => is_learner = true;
    }
}

views! {
    /// A cluster member. Its name and client URLs are empty until it has started.
    Member(pb::Member) { id: u64, name: str, peer_urls: [String], client_urls: [String], is_learner: bool }
}

responses! {
    /// The response of [`Client::member_list`].
    MemberListResponse(pb::MemberListResponse) { members: [Member] }
    /// The response of [`Client::member_add`].
    MemberAddResponse(pb::MemberAddResponse) { member: (Member), member_list = members: [Member] }
    /// The response of [`Client::member_remove`].
    MemberRemoveResponse(pb::MemberRemoveResponse) { members: [Member] }
    /// The response of [`Client::member_update`].
    MemberUpdateResponse(pb::MemberUpdateResponse) { members: [Member] }
    /// The response of [`Client::member_promote`].
    MemberPromoteResponse(pb::MemberPromoteResponse) { members: [Member] }
}
