//! Starts a member on a side machine with a mistake that operators make. The member must refuse, name the mistake, and leave its
//! disk usable.

use std::sync::Arc;

use evenkeel::config::Config;
use evenkeel::env::NoopObserver;
use evenkeel_disk_model::Crash;
use evenkeel_raft::NodeId;

use super::side_cluster::{MACHINES, SideCluster};
use crate::env::disk::SimDisk;

/// `restored` is the disk of the first machine, whose member has the ID `member`, and `empty` is a disk without data.
pub(super) async fn start_with_wrong_flags(
    side: &SideCluster<'_>,
    member: NodeId,
    restored: &SimDisk,
    empty: &SimDisk,
) -> Result<(), String> {
    let own = side.config(MACHINES[0]);
    let other = side.config(MACHINES[1]);
    let (expected, config, disk) = match side.below("mistake", 5) {
        0 => ("this data directory is empty", Config { force_new_cluster: true, ..own }, empty),
        1 => ("couldn't find local name", Config { name: "stranger".into(), ..own }, empty),
        2 => {
            let mut initial_cluster = own.initial_cluster.clone();
            initial_cluster[2].1 = other.initial_advertise_peer_urls;
            ("has duplicate url", Config { initial_cluster, ..own }, empty)
        }
        3 => {
            let initial_advertise_peer_urls = other.initial_advertise_peer_urls;
            ("make them equal", Config { initial_advertise_peer_urls, ..own }, empty)
        }
        _ => ("two processes must not run as one member", other, restored),
    };
    let started = side.start((MACHINES[0], member), config, disk, Arc::new(NoopObserver)).await;
    disk.crash(Crash::Kill);
    side.kill(member);
    match started {
        Err(error) if error.to_string().contains(expected) => Ok(()),
        other => Err(format!("a start with wrong flags must fail with \"{expected}\", but it ends with {other:?}")),
    }
}
