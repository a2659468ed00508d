//! The leader's tasks that decide the cluster version and detect the end of a downgrade.
//!
//! The leader asks every member for its server version and proposes the lowest. It does so when it is elected, when the
//! cluster's metadata changes, and every `version_look` while a decision is pending. The cluster version increases only
//! if every member has responded. It decreases only to the target of an enabled downgrade, which needs no responses.
//! The downgrade ends when every member reports that it runs the target version.

use std::collections::BTreeMap;
use std::sync::Arc;

use evenkeel_proto::{etcdserverpb as pb, membershippb};
use evenkeel_raft::mutant;

use super::LeaderTasks;
use super::leader_term::LeaderTerm;
use crate::member::failpoint;
use crate::release::{Release, Version};

/// Returns the new cluster version, if it should change. `lowest` is the lowest server version among the members, or
/// `None` if any is unknown.
fn decide(agreed: Option<Version>, downgrade: Option<Version>, lowest: Option<Version>) -> Option<Version> {
    match (agreed, downgrade) {
        (None, _) => Some(lowest.unwrap_or(Version::LOWEST)),
        // Go down one minor version only: the cluster version may have increased since the downgrade was validated.
        (Some(agreed), Some(target)) => {
            let below = Release::turned_on_by(Some(agreed)).below().map(Release::version);
            Some(target).filter(|target| Some(*target) == below)
        }
        (Some(agreed), None) => lowest.filter(|lowest| agreed < *lowest),
    }
}

/// Updates the cluster version for as long as this member is the leader.
pub async fn agree(leader_tasks: Arc<LeaderTasks>, leader_term: LeaderTerm) {
    let mut changes = leader_tasks.shared.published().cluster_changes();
    // Apply the entries of earlier terms first, so that the decision is not based on stale state.
    while let Err(error) = leader_tasks.consensus.read_barrier().await {
        tracing::debug!(%error, "the new leader cannot check the cluster version yet");
        tokio::select! {
            biased;
            () = leader_tasks.context.lifecycle.stopped() => return,
            () = leader_term.ended() => return,
            () = leader_tasks.context.timer(leader_tasks.context.config.heartbeat_interval) => {}
        }
    }
    while leader_term.lasts() {
        changes.borrow_and_update();
        let decided = match open(&leader_tasks) {
            true => {
                let releases = leader_tasks.versions.releases().await;
                mutant!(leader_tasks.context.config.mutants, VersionWithoutAll =>
                    let releases = releases.into_iter().filter(|(_, release)| release.is_some()).collect());
                decide(
                    leader_tasks.shared.published().cluster_version(),
                    leader_tasks.shared.downgrade(),
                    lowest(&releases),
                )
            }
            false => None,
        };
        if let Some(version) = decided {
            match leader_tasks.shared.published().cluster_version() {
                None => tracing::info!(cluster_version = %version, "setting up initial cluster version"),
                Some(from) => tracing::info!(%from, to = %version, "updating cluster version"),
            }
            let ver = version.to_string();
            let request = pb::InternalRaftRequest {
                cluster_version_set: Some(membershippb::ClusterVersionSetRequest { ver }),
                ..Default::default()
            };
            failpoint!(leader_tasks.context, "version.before_propose");
            if let Err(error) = leader_term.propose(request).await {
                tracing::warn!(%error, cluster_version = %version, "failed to update cluster version");
            }
        }
        let open = open(&leader_tasks);
        tokio::select! {
            biased;
            () = leader_tasks.context.lifecycle.stopped() => return,
            () = leader_term.ended() => return,
            changed = changes.changed() => if changed.is_err() { return },
            () = leader_tasks.context.timer(leader_tasks.context.config.limits.version_look), if open => {}
        }
    }
}

/// Whether the cluster version may need to change. It cannot increase beyond this member's own version.
fn open(leader_tasks: &LeaderTasks) -> bool {
    match (leader_tasks.shared.published().cluster_version(), leader_tasks.shared.downgrade()) {
        (None, _) => true,
        (Some(agreed), Some(target)) => target < agreed,
        (Some(agreed), None) => agreed < leader_tasks.context.config.release.version(),
    }
}

/// Ends a downgrade when every member runs its target.
pub async fn complete(leader_tasks: Arc<LeaderTasks>, leader_term: LeaderTerm) {
    let mut changes = leader_tasks.shared.published().cluster_changes();
    loop {
        changes.borrow_and_update();
        let enabled = leader_tasks.shared.downgrade().is_some();
        tokio::select! {
            biased;
            () = leader_tasks.context.lifecycle.stopped() => return,
            () = leader_term.ended() => return,
            changed = changes.changed(), if !enabled => match changed {
                Ok(()) => continue,
                Err(_) => return,
            },
            () = leader_tasks.context.timer(leader_tasks.context.config.downgrade_check_time), if enabled => {}
        }
        let Some(target) = leader_tasks.shared.downgrade() else { continue };
        let releases = leader_tasks.versions.releases().await;
        let differs = releases.iter().find(|(_, release)| **release != Some(target));
        if let Some((id, release)) = differs {
            let current = release.map_or_else(|| "unknown".to_owned(), |release| release.to_string());
            tracing::warn!(
                remote_member_id = format!("{id:x}"),
                current_server_version = current,
                target_version = %target,
                "remotes server has mismatching etcd version"
            );
            continue;
        }
        tracing::info!(cluster_version = %target, "the cluster has been downgraded");
        if let Err(error) = leader_tasks.versions.set_downgrade(None, Some(leader_term.term())).await {
            tracing::warn!(%error, "failed to cancel downgrade");
        }
    }
}

/// The lowest of the versions, or `None` if any is unknown.
fn lowest(releases: &BTreeMap<u64, Option<Version>>) -> Option<Version> {
    releases.values().copied().min().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn v(minor: u32) -> Option<Version> {
        Some(Version { major: 3, minor })
    }

    #[test]
    fn the_version_rises_to_the_lowest_release_and_falls_to_a_target_only() {
        for (agreed, downgrade, lowest, decided, why) in [
            (None, None, v(7), v(7), "the first decision, all known"),
            (None, None, None, v(0), "the first decision, somebody is missing"),
            (v(0), None, v(7), v(7), "now they are there"),
            (v(6), None, v(7), v(7), "all are new"),
            (v(6), None, v(6), None, "not all are new"),
            (v(6), None, None, None, "not all have answered"),
            (v(7), None, v(6), None, "an old member does not pull it down"),
            (v(7), v(6), v(7), v(6), "a downgrade does"),
            (v(7), v(6), None, v(6), "whether or not all answer"),
            (v(6), v(6), v(7), None, "and holds it there"),
            (v(7), v(5), v(7), None, "by one level only"),
        ] {
            assert_eq!(decide(agreed, downgrade, lowest), decided, "{why}");
        }
    }

    #[test]
    fn the_lowest_release_is_known_when_all_are() {
        assert_eq!(lowest(&BTreeMap::from([(1, v(7)), (2, v(6))])), v(6));
        assert_eq!(lowest(&BTreeMap::from([(1, v(7)), (2, None)])), None);
        assert_eq!(lowest(&BTreeMap::new()), None);
    }
}
