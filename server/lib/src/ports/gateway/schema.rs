//! The gateway's routes, and the RPC behind each.

use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use prost::Message;
use prost_reflect::{DescriptorPool, MethodDescriptor};
use prost_types::FileDescriptorSet;

/// The maximum number of copies of the descriptors, which is a member's maximum number of worker threads.
const COPIES_MAX: usize = 16;

/// Each service with its routes below `/v3/` and their methods.
const ROUTES: &[(&str, &[(&str, &str)])] = &[
    (
        "etcdserverpb.KV",
        &[
            ("kv/range", "Range"),
            ("kv/put", "Put"),
            ("kv/deleterange", "DeleteRange"),
            ("kv/txn", "Txn"),
            ("kv/compaction", "Compact"),
        ],
    ),
    ("etcdserverpb.Watch", &[("watch", "Watch")]),
    (
        "etcdserverpb.Lease",
        &[
            ("lease/grant", "LeaseGrant"),
            ("lease/revoke", "LeaseRevoke"),
            ("lease/keepalive", "LeaseKeepAlive"),
            ("lease/timetolive", "LeaseTimeToLive"),
            ("lease/leases", "LeaseLeases"),
            ("kv/lease/revoke", "LeaseRevoke"),
            ("kv/lease/timetolive", "LeaseTimeToLive"),
            ("kv/lease/leases", "LeaseLeases"),
        ],
    ),
    (
        "etcdserverpb.Cluster",
        &[
            ("cluster/member/add", "MemberAdd"),
            ("cluster/member/remove", "MemberRemove"),
            ("cluster/member/update", "MemberUpdate"),
            ("cluster/member/list", "MemberList"),
            ("cluster/member/promote", "MemberPromote"),
        ],
    ),
    (
        "etcdserverpb.Maintenance",
        &[
            ("maintenance/alarm", "Alarm"),
            ("maintenance/status", "Status"),
            ("maintenance/defragment", "Defragment"),
            ("maintenance/hash", "Hash"),
            ("maintenance/hashkv", "HashKV"),
            ("maintenance/snapshot", "Snapshot"),
            ("maintenance/transfer-leadership", "MoveLeader"),
            ("maintenance/downgrade", "Downgrade"),
        ],
    ),
    (
        "etcdserverpb.Auth",
        &[
            ("auth/enable", "AuthEnable"),
            ("auth/disable", "AuthDisable"),
            ("auth/status", "AuthStatus"),
            ("auth/authenticate", "Authenticate"),
            ("auth/user/add", "UserAdd"),
            ("auth/user/get", "UserGet"),
            ("auth/user/list", "UserList"),
            ("auth/user/delete", "UserDelete"),
            ("auth/user/changepw", "UserChangePassword"),
            ("auth/user/grant", "UserGrantRole"),
            ("auth/user/revoke", "UserRevokeRole"),
            ("auth/role/add", "RoleAdd"),
            ("auth/role/get", "RoleGet"),
            ("auth/role/list", "RoleList"),
            ("auth/role/delete", "RoleDelete"),
            ("auth/role/grant", "RoleGrantPermission"),
            ("auth/role/revoke", "RoleRevokePermission"),
        ],
    ),
    ("v3lockpb.Lock", &[("lock/lock", "Lock"), ("lock/unlock", "Unlock")]),
    (
        "v3electionpb.Election",
        &[
            ("election/campaign", "Campaign"),
            ("election/proclaim", "Proclaim"),
            ("election/leader", "Leader"),
            ("election/observe", "Observe"),
            ("election/resign", "Resign"),
        ],
    ),
];

/// The RPC behind a route.
pub(super) struct Rpc {
    /// The gRPC path.
    pub path: String,
    pub method: MethodDescriptor,
}

impl Rpc {
    /// Whether a call can last for as long as its client stays connected.
    pub fn may_wait(&self) -> bool {
        self.method.is_server_streaming() || matches!(self.method.name(), "Lock" | "Campaign")
    }
}

/// Returns the RPC of each route. A conversion changes the reference count of its descriptors for every field, so each
/// thread has a copy of its own, as long as there are enough.
pub(super) fn rpcs() -> &'static BTreeMap<&'static str, Rpc> {
    static COPIES: [LazyLock<BTreeMap<&str, Rpc>>; COPIES_MAX] = [const { LazyLock::new(build) }; COPIES_MAX];
    static THREADS: AtomicUsize = AtomicUsize::new(0);
    thread_local!(static COPY: usize = THREADS.fetch_add(1, Ordering::Relaxed) % COPIES_MAX);
    &COPIES[COPY.with(|copy| *copy)]
}

/// Returns the descriptors of the client API, with etcd's names for the fields that our `.proto` files rename.
pub fn descriptors() -> FileDescriptorSet {
    let mut set =
        FileDescriptorSet::decode(evenkeel_proto::DESCRIPTORS).expect("the build generated valid descriptors");
    set.file.retain(|file| !file.package().starts_with("evenkeel."));
    set.file.retain(|file| !["etcd/raft_internal.proto", "etcd/membership.proto"].contains(&file.name()));
    for field in set.file.iter_mut().flat_map(|file| &mut file.message_type).flat_map(|message| &mut message.field) {
        if field.json_name().ends_with("URLs") {
            field.name.clone_from(&field.json_name);
        }
    }
    set
}

fn build() -> BTreeMap<&'static str, Rpc> {
    let pool = DescriptorPool::from_file_descriptor_set(descriptors());
    let pool = pool.expect("the build generated valid descriptors");
    let rpc = |service: &str, name: &str| {
        let method =
            pool.get_service_by_name(service).and_then(|service| service.methods().find(|it| it.name() == name));
        Rpc { path: format!("/{service}/{name}"), method: method.expect("every route names an RPC") }
    };
    ROUTES
        .iter()
        .flat_map(|(service, routes)| routes.iter().map(|(route, name)| (*route, rpc(service, name))))
        .collect()
}

pub(super) fn find(route: &str) -> Option<&'static Rpc> {
    rpcs().get(route)
}

/// Returns the routes below `/v3/` of the RPC with this gRPC path, each with the RPC's descriptor.
pub fn routes_of(path: &[u8]) -> Vec<(&'static str, &'static MethodDescriptor)> {
    rpcs().iter().filter(|(_, rpc)| rpc.path.as_bytes() == path).map(|(route, rpc)| (*route, &rpc.method)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_rpc_of_etcd_except_range_stream_has_a_route() {
        let pool = rpcs()["watch"].method.parent_pool();
        let services = pool.services().filter(|service| service.package_name() != "grpc.health.v1");
        let methods = services.flat_map(|service| Vec::from_iter(service.methods()));
        let missing = methods.filter(|method| rpcs().values().all(|rpc| rpc.method != *method));
        assert_eq!(Vec::from_iter(missing.map(|method| method.name().to_owned())), ["RangeStream"]);
    }
}
