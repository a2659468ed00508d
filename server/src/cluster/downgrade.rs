//! Downgrades, as clients ask for them: etcd's rules in etcd's order, with etcd's errors.
//!
//! A target is one minor version below the cluster's. While a job is enabled the cluster version does not rise; the
//! leader lowers it to the target and ends the job when every member runs that (`leader/version.rs`).

use evenkeel_auth::Caller;
use evenkeel_proto::{etcdserverpb as pb, membershippb};
use evenkeel_raft::Mutant;

use super::version::Versions;
use crate::error::RequestError;
use crate::release::{Release, Version};

impl Versions {
    /// Whether a downgrade to `target` could be enabled now. The cluster version, as `3.7`.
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

    /// Ends the downgrade that is enabled. Without one, releases from 3.6 on answer as if there had been.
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
        if below != Some(target) && !self.context.config.mutants.on(Mutant::DowngradeUnchecked) {
            return Err(RequestError::InvalidDowngradeTargetVersion);
        }
        if self.shared.downgrade().is_some() {
            return Err(RequestError::DowngradeInProcess);
        }
        Ok((target, cluster))
    }

    /// Catches up, and checks `caller` against the users and roles that are current then.
    async fn authorise(&self, caller: &Caller) -> Result<(), RequestError> {
        self.consensus.read_barrier().await?;
        self.shared.state().authorise(caller, &pb::DowngradeRequest::default())
    }

    /// Enables a downgrade to a version, or ends the one that is enabled, on this member's own behalf.
    pub async fn set_downgrade(&self, to: Option<Version>, term: Option<u64>) -> Result<(), RequestError> {
        self.propose_downgrade(&Caller::Member, to, term).await
    }

    /// The entry names `caller`, so every member authorizes it when it is applied.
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
