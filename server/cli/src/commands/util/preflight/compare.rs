//! Compares a rehearsed import with the running cluster, which keeps changing in the meantime.

use std::collections::BTreeSet;

use evenkeel_auth::ROOT;
use evenkeel_client::Client;
use evenkeel_client::raw::Call;
use evenkeel_mvcc::{LeaseId, Store};
use evenkeel_proto::{authpb, etcdserverpb as pb};
use evenkeel_server::offline::Directory;
use evenkeel_server::release::{Release, Version};
use evenkeel_server::state::State;
use evenkeel_server::state::auth::stored;
use prost::Message;

use super::{Report, proxies};

/// The oldest etcd whose data directory can be imported.
const OLDEST: Version = Version { major: 3, minor: 4 };
/// The number of leases whose TTL is compared. Each takes one request.
const LEASES_MAX: usize = 1_000;

/// A voter that responds.
pub struct Member {
    name: String,
    client: Client,
    pub version: Option<Version>,
}

async fn call<A: Message + Default>(client: &Client, method: &str, request: impl Message) -> Result<A, String> {
    let response = client.channel().unary(&Call::read(&format!("/etcdserverpb.{method}")), &request).await;
    response.map_err(|error| format!("{method} failed: {}", error.message()))
}

/// Checks the status of each member, and the alarms. Returns the voters that can be compared.
pub async fn members(client: &Client, report: &mut Report) -> Result<Vec<Member>, String> {
    let list: pb::MemberListResponse = call(client, "Cluster/MemberList", ()).await?;
    let peer_urls = Vec::from_iter(list.members.iter().flat_map(|member| &member.peer_urls).cloned());
    if 1 < list.members.len() {
        report.warnings = proxies::warnings(&peer_urls).await;
        report.differences.push(proxies::REQUIREMENT.into());
    }
    let mut voters = Vec::new();
    for member in list.members {
        let name = format!("{} ({:x})", member.name, member.id);
        let mut outcome = Err("it has never started; start or remove it".into());
        for url in &member.client_urls {
            // A learner accepts no login, and serves no other request that is used here.
            if member.is_learner {
                outcome = Ok("a learner, which is not compared".into());
                break;
            }
            let client = client.at(url);
            let status: Result<pb::StatusResponse, _> = call(&client, "Maintenance/Status", ()).await;
            outcome =
                status.as_ref().map_err(|why| format!("at {url}, {why}")).and_then(|it| check_status(it, member.id));
            if let (Ok(_), Ok(status)) = (&outcome, status) {
                voters.push(Member { name: name.clone(), client, version: status.version.parse().ok() });
                break;
            }
        }
        report.check(format!("member {name}"), outcome);
    }
    let alarms: pb::AlarmResponse = call(client, "Maintenance/Alarm", ()).await?;
    let is_active = |kind| alarms.alarms.iter().any(|alarm| alarm.alarm() == kind);
    report.check(
        "alarms",
        match [pb::AlarmType::Corrupt, pb::AlarmType::Nospace].map(is_active) {
            [true, _] => Err("CORRUPT is active; repair the cluster and disarm the alarm".into()),
            [false, true] => Ok("NOSPACE is active, and stays so until you disarm it".into()),
            [false, false] => Ok("none".into()),
        },
    );
    Ok(voters)
}

fn check_status(status: &pb::StatusResponse, id: u64) -> Result<String, String> {
    let version = &status.version;
    if status.header.is_some_and(|header| header.member_id != id) {
        return Err("another member responds at its client URL; correct --advertise-client-urls".into());
    }
    if !version.parse().is_ok_and(|version| (OLDEST..=Release::NEWEST.version()).contains(&version)) {
        return Err(format!("it runs version {version}, but only 3.4 to {} can be imported", Release::NEWEST));
    }
    if status.downgrade_info.as_ref().is_some_and(|downgrade| downgrade.enabled) {
        return Err("a downgrade is enabled; complete it, or run `etcdctl downgrade cancel`".into());
    }
    match status.leader {
        0 => Err("it has no leader".into()),
        leader => Ok(format!("version {version}{}", if leader == id { ", leader" } else { "" })),
    }
}

/// Compares each member's `HashKV` at the revision of the backup with that of the imported data.
pub async fn hashes(members: &[Member], directory: &Directory, report: &mut Report) {
    let revision = directory.checkpoint.state.store.revision().0;
    // The hash of the imported data, and the compact revision for which it was computed.
    let mut own = None;
    for Member { name, client, .. } in members {
        let compared = async {
            // A linearizable read waits until the member has reached the revision.
            let key = pb::RangeRequest { key: "\0".into(), count_only: true, ..Default::default() };
            let header = call::<pb::RangeResponse>(client, "KV/Range", key).await?.header.unwrap_or_default();
            // etcd cannot hash up to its compact revision unless that is requested as "the latest".
            let request = pb::HashKvRequest { revision: if header.revision == revision { 0 } else { revision } };
            let mut theirs: pb::HashKvResponse = call(client, "Maintenance/HashKV", request).await?;
            if request.revision == 0 && theirs.header.is_some_and(|header| header.revision != revision) {
                theirs = call(client, "Maintenance/HashKV", pb::HashKvRequest { revision }).await?;
            }
            let hash = match own {
                Some((hash, compacted)) if compacted == theirs.compact_revision => hash,
                _ => directory.hash_kv(revision, theirs.compact_revision).await?,
            };
            own = Some((hash, theirs.compact_revision));
            if hash != theirs.hash {
                return Err(format!(
                    "its hash at revision {revision} is {}, but the imported data has {hash}. If a compaction was in \
                     progress, repeat the command; otherwise compare the members with `etcdctl endpoint hashkv`",
                    theirs.hash
                ));
            }
            Ok(format!("{hash} at revision {revision}, as imported"))
        };
        let outcome = compared.await;
        report.check(format!("HashKV of {name}"), outcome);
    }
}

/// The IDs of the cluster's leases.
pub async fn lease_ids(client: &Client) -> Result<BTreeSet<i64>, String> {
    let list: pb::LeaseLeasesResponse = call(client, "Lease/LeaseLeases", ()).await?;
    Ok(list.leases.iter().map(|lease| lease.id).collect())
}

/// Requires the leases that have existed both `before` the backup and now.
pub async fn leases(client: &Client, store: &Store, before: &BTreeSet<i64>) -> Result<String, String> {
    let lasting = Vec::from_iter(lease_ids(client).await?.intersection(before).copied());
    for (number, id) in lasting.iter().enumerate() {
        let ttl =
            store.lease(LeaseId(*id)).ok_or_else(|| format!("the imported data lacks the lease {id:x}"))?.ttl_seconds;
        if number < LEASES_MAX {
            let request = pb::LeaseTimeToLiveRequest { id: *id, keys: false };
            let theirs: pb::LeaseTimeToLiveResponse = call(client, "Lease/LeaseTimeToLive", request).await?;
            if 0 <= theirs.ttl && theirs.granted_ttl != ttl {
                return Err(format!(
                    "the lease {id:x} has a TTL of {} s, but {ttl} s in the imported data",
                    theirs.granted_ttl
                ));
            }
        }
    }
    Ok(format!(
        "{} as imported; {} others began or ended during the check",
        lasting.len(),
        store.lease_count() - lasting.len()
    ))
}

/// Compares the users, their roles and the permissions, as each member has them.
pub async fn users(client: &Client, members: &[Member], state: &State) -> Result<String, String> {
    let auth = state.auth().cloned().unwrap_or_default();
    let differs =
        |what: String| format!("{what} differs from the imported data; if it has just changed, repeat the command");
    // etcd 3.4 has no such request.
    for Member { name, client, .. } in members.iter().filter(|member| Some(OLDEST) < member.version) {
        let status: pb::AuthStatusResponse = call(client, "Auth/AuthStatus", ()).await?;
        if (status.enabled, status.auth_revision.max(1)) != (auth.is_enabled(), auth.revision()) {
            return Err(differs(format!("the auth revision of {name}")));
        }
    }
    let users: pb::AuthUserListResponse = call(client, "Auth/UserList", ()).await?;
    let roles: pb::AuthRoleListResponse = call(client, "Auth/RoleList", ()).await?;
    if !users.users.iter().eq(auth.users().map(|(name, _)| name))
        || !roles.roles.iter().eq(auth.roles().map(|(name, _)| name))
    {
        return Err(differs("the list of users or roles".into()));
    }
    for (name, user) in auth.users() {
        let theirs: pb::AuthUserGetResponse =
            call(client, "Auth/UserGet", pb::AuthUserGetRequest { name: name.into() }).await?;
        if BTreeSet::from_iter(theirs.roles) != user.roles {
            return Err(differs(format!("the user {name:?}")));
        }
    }
    // The root role has all permissions, whatever it was granted. The import drops the permissions that etcd ignores.
    let honored = |permissions: Vec<authpb::Permission>| {
        BTreeSet::from_iter(
            permissions.into_iter().filter(|it| !it.key.is_empty()).map(|it| (it.key, it.range_end, it.perm_type)),
        )
    };
    for (name, role) in auth.roles().filter(|(name, _)| *name != ROOT) {
        let theirs: pb::AuthRoleGetResponse =
            call(client, "Auth/RoleGet", pb::AuthRoleGetRequest { role: name.into() }).await?;
        if honored(theirs.perm) != honored(stored::permissions(role)) {
            return Err(differs(format!("the role {name:?}")));
        }
    }
    Ok(format!("{} users and {} roles, as imported", users.users.len(), roles.roles.len()))
}
