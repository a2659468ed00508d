//! The `Downgrade` RPC. It uses etcd's checks, in the same order and with the same errors.
//!
//! The target must be one minor version below the cluster version. While a downgrade is enabled, the cluster version
//! does not increase. The leader lowers it to the target, and ends the downgrade when every member runs that version
//! (`leader/version.rs`).

use evenkeel_auth::Caller;
use evenkeel_proto::{etcdserverpb as pb, membershippb};
use evenkeel_raft::mutant;

use super::version::Versions;
use crate::error::RequestError;
use crate::release::{Release, Version};

impl Versions {
    /// Checks that a downgrade to `target` could be enabled now. Returns the cluster version, such as `3.7`.
    pub async fn downgrade_validate(&self, caller: &Caller, target: &str) -> Result<String, RequestError> {
        let (_, cluster) = self.check_downgrade(caller, target).await?;
        Ok(minor(cluster))
    }

    /// Enables a downgrade to `target`.
    pub async fn downgrade_enable(&self, caller: &Caller, target: &str) -> Result<String, RequestError> {
        let (target, cluster) = self.check_downgrade(caller, target).await?;
        self.propose_downgrade(caller, Some(target), None).await?;
        Ok(minor(cluster))
    }

    /// Cancels the enabled downgrade. From release 3.6 on, this also succeeds if none is enabled.
    pub async fn downgrade_cancel(&self, caller: &Caller) -> Result<String, RequestError> {
        self.authorise(caller).await?;
        let cluster = self.shared.published().cluster_version().ok_or(RequestError::ClusterVersionUnavailable)?;
        if self.shared.downgrade().is_some() {
            self.propose_downgrade(caller, None, None).await?;
        } else if self.context.config.release < Release::V3_6 {
            return Err(RequestError::NoInflightDowngrade);
        } else {
            tracing::warn!(error = %RequestError::NoInflightDowngrade, "failed to cancel downgrade");
        }
        Ok(minor(cluster))
    }

    async fn check_downgrade(&self, caller: &Caller, target: &str) -> Result<(Version, Version), RequestError> {
        let target: Version = target.parse().map_err(|_| RequestError::WrongDowngradeVersionFormat)?;
        self.authorise(caller).await?;
        let cluster = self.shared.published().cluster_version().ok_or(RequestError::ClusterVersionUnavailable)?;
        let below = Release::turned_on_by(Some(cluster)).below().map(Release::version);
        let is_valid = below == Some(target);
        mutant!(self.context.config.mutants, DowngradeUnchecked, when !is_valid => let is_valid = true);
        if !is_valid {
            return Err(RequestError::InvalidDowngradeTargetVersion);
        }
        if self.shared.downgrade().is_some() {
            return Err(RequestError::DowngradeInProcess);
        }
        Ok((target, cluster))
    }

    /// Waits for a read barrier, and then authorizes `caller` against the current users and roles.
    async fn authorise(&self, caller: &Caller) -> Result<(), RequestError> {
        self.consensus.read_barrier().await?;
        self.shared.state().authorise(caller, &pb::DowngradeRequest::default())
    }

    /// Enables a downgrade to version `to`, or cancels the enabled one if that is `None`, on this member's own behalf.
    pub async fn set_downgrade(&self, to: Option<Version>, term: Option<u64>) -> Result<(), RequestError> {
        self.propose_downgrade(&Caller::Member, to, term).await
    }

    /// Proposes the change. The entry identifies `caller`, so every member authorizes it at apply time.
    async fn propose_downgrade(
        &self,
        caller: &Caller,
        to: Option<Version>,
        term: Option<u64>,
    ) -> Result<(), RequestError> {
        let ver = to.map(|version| version.to_string()).unwrap_or_default();
        let set = membershippb::DowngradeInfoSetRequest { enabled: to.is_some(), ver };
        let request = pb::InternalRaftRequest { downgrade_info_set: Some(set), ..Default::default() };
        self.consensus.submit(&self.consensus.prepare(caller, request), term).await.map(|_| ())
    }
}

fn minor(version: Version) -> String {
    format!("{}.{}", version.major, version.minor)
}
