//! Reads the state of all members for `sim inspect`.
//!
//! It happens between two tasks, when no member holds a lock. It starts no task, sets no timer and makes no random choice, so
//! the run continues exactly as it would have.

use std::sync::Arc;

use evenkeel::config::{ClusterState, Config};
use evenkeel::service::Inspector;
use evenkeel_mvcc::{Store, VersionKind};
use evenkeel_proto::etcdserverpb::AlarmMember;
use evenkeel_raft::{NodeId, Role};
use evenkeel_scenario::cluster::Build;
use evenkeel_sim_base::record::inspection::{File, Lease, Member, Request, State, VALUE_BYTES_SHOWN, Version};

use super::members::config::start_config;
use super::members::{SimCluster, SimHost};
use super::resources::inspector;
use crate::cluster::{Cluster, Host, Machine};
use crate::observe::names::Names;
use crate::observe::server_log;
use crate::observe::status::role_name;

/// Arranges for the state to be read at the requested time. The run must be traced.
pub fn schedule(cluster: &Arc<SimCluster>, request: &Request) {
    let cluster = Arc::downgrade(cluster);
    let request = request.clone();
    server_log::set_level(request.log_level.parse().expect("the command line offers only valid levels"));
    server_log::call_after(request.at, move || cluster.upgrade().into_iter().for_each(|it| read(&it, &request)));
}

/// Reads the state now, unless that has been done.
pub fn read(cluster: &SimCluster, request: &Request) {
    let machines = cluster.machines().iter().filter(|machine| machine.is_meant_to_run() || machine.has_data());
    request.result.get_or_init(|| machines.map(|machine| member(cluster.names(), machine, request)).collect());
}

fn member(names: &Names, machine: &Machine<SimHost>, request: &Request) -> Member {
    let inspector = inspector(machine);
    let error = machine.observer.with(|seen| seen.fatal.clone()).filter(|_| !machine.is_up());
    let role = match inspector.as_ref().map(|it| (it.standing().role, it.raft_status().is_learner)) {
        Some((Role::Follower, true)) => "learner",
        Some((role, _)) => role_name(role),
        None if machine.is_up() && machine.build() == Build::Current => "starting",
        None if machine.is_up() => "previous release",
        None if machine.is_meant_to_run() => "exited",
        None => "down",
    };
    let is_member = names.present().contains(&machine.number) && machine.has_data();
    Member {
        number: machine.number,
        role,
        is_paused: machine.is_up() && machine.is_paused(),
        error,
        state: inspector.map(|inspector| state(names, machine, &inspector)),
        flags: if is_member { flags(&start_config(machine)) } else { Vec::new() },
        files: if request.reads_files { files(machine) } else { Vec::new() },
    }
}

fn state(names: &Names, machine: &Machine<SimHost>, inspector: &Inspector) -> State {
    let status = inspector.raft_status();
    let state = inspector.shared().state();
    let store = &state.store;
    let configuration = &state.cluster().configuration;
    let [voters, outgoing_voters, learners] = [&configuration.voters, &configuration.outgoing, &configuration.learners]
        .map(|ids| {
            let mut numbers = Vec::from_iter(ids.iter().map(|id| names.number(id.0)));
            numbers.sort_unstable();
            numbers
        });
    let alarm = |it: &AlarmMember| format!("{} n{}", it.alarm().as_str_name(), names.number(it.member_id));
    let leases = store.leases().map(|(id, lease)| Lease {
        id: id.0,
        ttl_seconds: lease.ttl_seconds,
        checkpointed_seconds: lease.remaining_seconds,
        keys: lease.key_count(),
    });
    State {
        // A member that has just started has not published its term yet.
        term: inspector.standing().term.max(machine.observer.standing().term).0,
        leader: inspector.standing().leader.map(|NodeId(id)| names.number(id)),
        last_index: status.last_index,
        is_synced: status.is_synced,
        commit_index: status.committed,
        applied_index: store.applied().0,
        revision: store.revision().0,
        compact_revision: store.compacted().0,
        hash: format!("{:032x}", state.hash()),
        voters,
        outgoing_voters,
        learners,
        alarms: inspector.shared().alarms().iter().map(alarm).collect(),
        versions: versions(machine, store),
        leases: leases.collect(),
    }
}

fn versions(machine: &Machine<SimHost>, store: &Store) -> Vec<Version> {
    let versions = store.borrowed_versions().map(|row| {
        let value = if let VersionKind::Put(value) = row.kind { Some(value) } else { None };
        let bytes = value.and_then(|at| machine.observer.value(&at));
        Version {
            key: row.key.to_vec(),
            mod_revision: row.main.0,
            create_revision: row.create.0,
            version: row.version,
            lease: row.lease.0,
            value: value.map(|at| (at.len, at.crc)),
            beginning: bytes.map(|bytes| bytes[..bytes.len().min(VALUE_BYTES_SHOWN)].to_vec()),
        }
    });
    versions.collect()
}

/// The flags that identify the member, and those that decide what its data means.
fn flags(config: &Config) -> Vec<String> {
    let members = Vec::from_iter(config.initial_cluster.iter().map(|(name, urls)| format!("{name}={}", urls[0])));
    let joins = config.initial_cluster_state == ClusterState::Existing;
    vec![
        format!("--listen-peer-urls={}", config.listen_peer_urls[0]),
        format!("--initial-advertise-peer-urls={}", config.initial_advertise_peer_urls[0]),
        format!("--initial-cluster={}", members.join(",")),
        format!("--initial-cluster-state={}", if joins { "existing" } else { "new" }),
        format!("--initial-cluster-token={}", config.initial_cluster_token),
        format!("--release-level={}", config.release.minor()),
        format!("--quota-backend-bytes={}", config.quota_backend_bytes.map_or(-1, i128::from)),
    ]
}

fn files(machine: &Machine<SimHost>) -> Vec<File> {
    let files = machine.disk.images().into_iter().map(|(path, image)| {
        let mut bytes = vec![0; image.used_len() as usize];
        assert!(image.read(0, &mut bytes), "the used part is within the file");
        File { path, len: image.len(), bytes }
    });
    files.collect()
}
