//! Dumps everything that clients can read from a cluster as text. The recorded files use this format, so it must not
//! change.

use std::time::Duration;

use evenkeel_proto::{etcdserverpb as pb, mvccpb};
use pb::cluster_client::ClusterClient;
use pb::kv_client::KvClient;
use pb::lease_client::LeaseClient;
use pb::maintenance_client::MaintenanceClient;
use tonic::transport::{Channel, Endpoint};

use crate::support::{Cluster, TIMEOUT};

/// The prefix of keys that only make the store large. They sort after all others, and only the hash in the dump covers them.
pub const BALLAST: &[u8] = &[0xff, 0xff];

/// What the members hold, of which the first are `voters`. Each is asked, and all must say the same.
pub async fn of(cluster: &Cluster, voters: usize) -> String {
    let mut channels = Vec::new();
    for endpoint in cluster.endpoints() {
        channels.push(Endpoint::from_shared(endpoint).unwrap().connect().await.unwrap());
    }
    let (agreed, hash) = agreed_on(&channels[0]).await;
    let history = history_of(&channels[0], &hash).await;
    for (index, channel) in channels.iter().enumerate().skip(1) {
        // A learner answers only for its status, and reads that may be stale.
        if index < voters {
            assert_eq!(agreed_on(channel).await.0, agreed, "member {index}");
        }
        assert_eq!(history_of(channel, &hash).await, history, "member {index}");
    }
    [agreed, history].concat().join("\n") + "\n"
}

/// Members, alarms, leases, and the hash of the history.
async fn agreed_on(channel: &Channel) -> (Vec<String>, pb::HashKvResponse) {
    let mut maintenance = MaintenanceClient::new(channel.clone());
    let mut leases = LeaseClient::new(channel.clone());
    let list = ClusterClient::new(channel.clone()).member_list(pb::MemberListRequest { linearizable: true }).await;
    let list = list.unwrap().into_inner();
    let mut lines = vec![format!("cluster {:x}", list.header.unwrap().cluster_id)];
    for pb::Member { id, name, peer_urls, is_learner, .. } in list.members {
        lines.push(format!("member {id:x} {name} {} learner={is_learner}", peer_urls.join(",")));
    }
    let alarms = maintenance.alarm(pb::AlarmRequest::default()).await.unwrap().into_inner().alarms;
    lines.push(format!("alarms {}", alarms.len()));
    let listed = leases.lease_leases(pb::LeaseLeasesRequest {}).await.unwrap().into_inner().leases;
    let mut ids: Vec<i64> = listed.iter().map(|lease| lease.id).collect();
    ids.sort_unstable();
    for id in ids {
        let lease =
            leases.lease_time_to_live(pb::LeaseTimeToLiveRequest { id, keys: true }).await.unwrap().into_inner();
        let mut keys: Vec<String> = lease.keys.iter().map(|key| key.escape_ascii().to_string()).collect();
        keys.sort_unstable();
        lines.push(format!("lease {id} granted={} keys={}", lease.granted_ttl, keys.join(",")));
    }
    let hash = maintenance.hash_kv(pb::HashKvRequest { revision: 0 }).await.unwrap().into_inner();
    lines.push(format!("revision {} compacted={} hash={}", hash.hash_revision, hash.compact_revision, hash.hash));
    (lines, hash)
}

/// The keys as of the compaction, and what each later revision changed, from this member's own disk.
async fn history_of(channel: &Channel, hash: &pb::HashKvResponse) -> Vec<String> {
    let mut kv = KvClient::new(channel.clone());
    let all = |revision| pb::RangeRequest {
        key: "\0".into(),
        range_end: BALLAST.into(),
        revision,
        serializable: true,
        ..Default::default()
    };
    let applied = async {
        while kv.range(all(hash.hash_revision)).await.is_err() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, applied).await.expect("the member gets to the newest revision");
    // A restored member serves before the cluster has set its version.
    let mut status = pb::StatusResponse::default();
    crate::support::until("the member has a storage version", async || {
        status = MaintenanceClient::new(channel.clone()).status(pb::StatusRequest {}).await.unwrap().into_inner();
        !status.storage_version.is_empty()
    })
    .await;
    let mut lines = vec![format!("storage {}", status.storage_version)];
    let mut before: Vec<mvccpb::KeyValue> = Vec::new();
    for revision in hash.compact_revision..=hash.hash_revision {
        let now = kv.range(all(revision)).await.unwrap().into_inner().kvs;
        let gone = before.iter().filter(|old| now.iter().all(|new| new.key != old.key));
        lines.extend(gone.map(|old| format!("{revision}: {} deleted", old.key.escape_ascii())));
        lines.extend(now.iter().filter(|new| !before.contains(new)).map(|new| format!("{revision}: {}", text(new))));
        before = now;
    }
    lines
}

fn text(mvccpb::KeyValue { key, value, create_revision, mod_revision, version, lease }: &mvccpb::KeyValue) -> String {
    let key = key.escape_ascii();
    let bytes = value.len();
    let crc = crc32c::crc32c(value);
    format!(
        "{key} bytes={bytes} crc={crc:08x} created={create_revision} modified={mod_revision} version={version} lease={lease}"
    )
}
