//! The reasons for which a member refuses to start or stops, with the advice that the operator gets.

/// The error with which a removed member stops.
pub const REMOVED: &str = "the member has been permanently removed from the cluster; to bring this machine back, \
                           move its data directory aside, add it with `etcdctl member add`, and start it with \
                           --initial-cluster-state existing";

/// The error with which a member stops if the entry that added it was never committed.
pub const NOT_A_MEMBER: &str = "this process is not a member of the cluster: the request that added its ID was lost \
                                before it was committed. Move its data directory aside, run `etcdctl member add` again \
                                unless `etcdctl member list` shows its peer URLs, and start it with \
                                --initial-cluster-state existing";

/// The error with which a member stops, and refuses to start, once a peer has reported a recovery from its cluster.
pub const SUPERSEDED: &str = "a peer was recovered from this member's cluster with --force-new-cluster or a restore, so this \
    member has stopped. Keep its data directory, which may have writes that the recovered cluster lacks. To join that cluster, \
    move the directory aside and add the member there. If that cluster was restored with this member in its \
    --initial-cluster, restore the same file with the same flags instead. If the recovery was a mistake, \
    stop the recovered members, run `evenkeel util resume DATA_DIR` here, and start this member again";

/// The error with which a member stops, and refuses to start, once the leader has contradicted its committed entries.
pub const LEADER_LACKS_ENTRIES: &str = "the leader lacks entries that this member has committed; the machine or data \
    directory of another member was probably rolled back. This data directory may hold the only copy of acknowledged writes, \
    so keep it. To go on without them, move it aside and start this member with --initial-cluster-state existing --replace. \
    To keep them instead of the cluster's newer writes, stop all members and start this one with --force-new-cluster";

/// The error with which a member stops if it has no entries, and a cluster with data has a member at its URLs.
pub const ABANDONED: &str = "a cluster with a member at these peer URLs has already been bootstrapped, according to a running \
    peer. This member has no entries, so it has stopped, and its data directory counts as empty. Check --data-dir and its mount. \
    To join that cluster, set --initial-cluster-state existing. If this member has lost its data, start all other members first, \
    and add --replace too";

/// What a restored member logs while it does not start.
pub const AWAITS_OLD_MEMBERS: &str = "this restored member waits, because the cluster that its snapshot file comes from still \
    runs. Stop or restore the other members. If the restore was a mistake, stop this member now, because it takes over as soon as \
    that cluster loses its quorum for a few seconds. Then move its data directory aside, list that cluster in --initial-cluster, \
    and set --initial-cluster-state existing --replace. To start regardless, which stops the other members once this one has a \
    leader, stop it and run `evenkeel util resume DATA_DIR`";

/// Why a member does not start, or stops. The numbers are member IDs unless stated otherwise.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The directory is empty, and a peer knows that a process has run under this ID.
    AlreadyBootstrapped(u64),
    /// The directory is empty, and a peer of any cluster has seen this member serve at the same URLs.
    ServedHere(u64),
    /// The directory is empty, the flags name no peer, and a cluster calls.
    Called,
    /// The directory is empty, and too few voters respond to show that the ID is unused.
    InDoubt(u64),
    /// The same, with `--replace`.
    ReplacementInDoubt(u64),
    /// The cluster has not added a successor, for this reason.
    NotReplaced(u64, String),
    /// The flags ask for a bootstrap, but a cluster expects this member to join.
    Expected(u64),
    /// `--initial-cluster`, as text, does not match the member list for this reason.
    OtherMembers(String, String),
    /// The peers belong to the clusters with these IDs.
    SeveralClusters(u64, u64),
    /// `--force-new-cluster` on an empty directory.
    NothingToForce,
    /// `--force-new-cluster` on a member that has never received an entry.
    NoEntryToForce,
    /// `--force-new-cluster` would split a cluster.
    Force(ForceObjection),
    /// The directory is a copy of this member, which runs at this URL.
    Copy(u64, String),
    /// See [`ABANDONED`].
    Abandoned,
    /// See [`REMOVED`].
    Removed,
    /// See [`SUPERSEDED`].
    Superseded,
    /// See [`LEADER_LACKS_ENTRIES`].
    LeaderLacksEntries,
}

/// Why a forced recovery would split a cluster. The texts are peer URLs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ForceObjection {
    /// The cluster was recovered already.
    RecoveredAt(String),
    /// The cluster has a leader.
    LeaderAt(String),
    /// A quorum responds without this member, although it has no leader at the moment.
    QuorumResponds,
    /// A quorum has not moved from etcd yet.
    QuorumRunsEtcd,
    /// The cluster has a quorum with this member, and a peer has a newer log.
    NewerDataAt(String),
}

impl Refusal {
    /// Whether the flags must change.
    pub fn is_about_flags(&self) -> bool {
        matches!(self, Refusal::OtherMembers(..) | Refusal::SeveralClusters(..) | Refusal::NothingToForce)
    }

    /// The text for the operator.
    pub fn message(&self, data_dir: &str) -> String {
        match self {
            Refusal::AlreadyBootstrapped(id) => format!(
                "member {id:x} has already been bootstrapped, but its data directory is empty. Check --data-dir and its \
                 mount. If the data is lost, it cannot rejoin under this ID: start it with --initial-cluster-state existing \
                 --replace to replace it with a new member, or run `etcdctl member remove {id:x}` and `etcdctl member add` \
                 first"
            ),
            Refusal::ServedHere(id) => format!(
                "member {id:x} has already been bootstrapped at these peer URLs, according to a running peer, but the data \
                 directory {data_dir} is empty. Check --data-dir and its mount. If the data is lost, replace the member. To \
                 create a new cluster on purpose, stop all members of the old one first"
            ),
            Refusal::Called => format!(
                "a cluster with a member at these peer URLs has already been bootstrapped and is running, but the data \
                 directory {data_dir} is empty. Check --data-dir and its mount. To join that cluster, list its members in \
                 --initial-cluster and set --initial-cluster-state existing, and add --replace if this member has lost its \
                 data. To create a new cluster on purpose, stop the old one first"
            ),
            Refusal::InDoubt(id) => format!(
                "member {id:x} may have been bootstrapped before: its data directory is empty, and too few voters respond to \
                 rule that out. Start the other members first, and check that this one can reach them. If this member has had \
                 data, start it with --initial-cluster-state existing --replace to replace it with a new member"
            ),
            Refusal::ReplacementInDoubt(id) => format!(
                "the replacement cannot start as member {id:x} yet, because too few voters respond. Check that the other \
                 members run and can be reached, and then start this member again"
            ),
            Refusal::NotReplaced(id, reason) => format!(
                "--replace cannot replace member {id:x}: {reason}. The other voters must be a quorum without it: start them, \
                 or, if they are lost too, start one that has data with --force-new-cluster. If they are running and one of \
                 them logs that it may have lost acknowledged entries, follow the advice in that message first"
            ),
            Refusal::Expected(id) => format!(
                "the cluster has already been bootstrapped and expects member {id:x} at this member's peer URLs, but the data \
                 directory {data_dir} is empty. Check --data-dir and its mount. If this member has never run in that \
                 cluster, start it with --initial-cluster-state existing. Otherwise start all other members first, and add \
                 --replace too, or acknowledged writes may be lost"
            ),
            Refusal::OtherMembers(flag, reason) => format!(
                "error validating peerURLs {{{flag}}}: {reason}; --initial-cluster must list the members that `etcdctl member \
                 list` shows, this one included, with their peer URLs"
            ),
            Refusal::SeveralClusters(one, other) => format!(
                "the members in --initial-cluster belong to different clusters, {one:x} and {other:x}, or to different \
                 incarnations of one; stop those whose data you do not want to keep"
            ),
            Refusal::NothingToForce => {
                "--force-new-cluster needs a member with data, and this data directory is empty; use \
                 the data directory of a member of the lost cluster"
                    .into()
            }
            Refusal::NoEntryToForce => {
                "--force-new-cluster needs a member with data, and this one has never received an \
                 entry; use the directory of another member"
                    .into()
            }
            Refusal::Force(objection) => objection.message(),
            Refusal::Copy(id, url) => format!(
                "data directory {data_dir} is a copy of member {id:x}, which is running at {url}; two processes must not run \
                 as one member. To repair another member, move the copy aside and start that member with --initial-cluster-state \
                 existing --replace. To look at the copy's data, start it with --force-new-cluster at URLs that no member has"
            ),
            Refusal::Abandoned => ABANDONED.into(),
            Refusal::Removed => REMOVED.into(),
            Refusal::Superseded => SUPERSEDED.into(),
            Refusal::LeaderLacksEntries => LEADER_LACKS_ENTRIES.into(),
        }
    }
}

impl ForceObjection {
    fn message(&self) -> String {
        let cause = match self {
            ForceObjection::RecoveredAt(url) => format!("the cluster was recovered already, at {url}"),
            ForceObjection::LeaderAt(url) => format!("the cluster has a leader, according to {url}"),
            ForceObjection::QuorumResponds => "a quorum of the other members is running".into(),
            ForceObjection::QuorumRunsEtcd => "a quorum of the members runs etcd".into(),
            ForceObjection::NewerDataAt(url) => {
                format!("{url} has newer data, and the cluster has a quorum with this member")
            }
        };
        let instead = match self {
            ForceObjection::RecoveredAt(_) => "Move this member's directory aside, and add the member to that cluster",
            _ => "Start without the flag",
        };
        format!(
            "--force-new-cluster is refused, and nothing was changed, because {cause}. {instead}. To go on with this member's \
             data instead, stop the other members first, or add --force-new-cluster-unchecked, which stops them permanently"
        )
    }
}
