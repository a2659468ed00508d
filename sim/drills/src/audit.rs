//! A drill that recomputes what a member says about its data. The usual checkers only compare the members' hashes with each
//! other, so they cannot notice a mistake that all members make.

use evenkeel_client::{AlarmAction, AlarmOptions, AlarmType, CompactionOptions, PutOptions, ResponseHeader};
use evenkeel_proto::mvccpb::KeyValue;
use evenkeel_sim_engine::nemesis::recover::require;
use evenkeel_sim_engine::nemesis::side_cluster::SideCluster;
use prost::Message;

use super::cluster::{DrillCluster, key, value};
use super::{MustSucceed, require_equal, require_no_warning, require_within};

const KEYS: u64 = 4;
/// The range of the memory that a recent event with a short key may need. Its values stay in the WAL.
const EVENT_BYTES: std::ops::Range<u64> = 64..512;

/// One revision, as etcd stores it. A deletion has only its key.
struct Row {
    revision: i64,
    kv: KeyValue,
}

impl Row {
    fn is_deletion(&self) -> bool {
        self.kv.version == 0
    }
}

/// Computes etcd's `HashKV`: the CRC-32C of the bucket's name and rows. Of the compacted rows, only the live ones count.
fn hash_kv(history: &[Row], revision: i64, compacted: i64) -> u32 {
    let rows = &history[..history.partition_point(|row| row.revision <= revision)];
    let is_live =
        |row: &Row| !row.is_deletion() && rows.iter().all(|it| it.revision <= row.revision || it.kv.key != row.kv.key);
    rows.iter().filter(|row| compacted < row.revision || is_live(row)).fold(crc32c::crc32c(b"key"), |hash, row| {
        let mark: &[u8] = if row.is_deletion() { b"t" } else { b"" };
        crc32c::crc32c_append(
            hash,
            &[&row.revision.to_be_bytes()[..], b"_", &[0; 8], mark, &row.kv.encode_to_vec()].concat(),
        )
    })
}

/// `HashKV` equals etcd's for the same history, every response has the current revision, and every kind of change alters the hashes
/// that the members compare.
pub async fn data_audit(side: &SideCluster<'_>) -> Result<(), String> {
    let cluster = DrillCluster::bootstrap(side, 1, |_| {}).await?;
    cluster.leader_first().await?;
    let client = cluster.client(0);
    let lease = client.lease_grant(1_000, None).await.must_succeed("`lease grant`")?.id();
    let mut history = Vec::<Row>::new();
    let newest = 20 + side.below("revisions", 20) as i64;
    for revision in 2..=newest {
        // The first key is never deleted, because etcd hashes a store without live keys differently.
        let number = if revision == 2 { KEYS } else { side.below("key", KEYS) };
        let mut kv = KeyValue { key: key(number).into(), ..KeyValue::default() };
        let before = history.iter().rfind(|row| row.kv.key == kv.key).filter(|row| !row.is_deletion());
        if before.is_some() && side.below("delete", 3) == 0 {
            client.delete(key(number), None).await.must_succeed("a delete")?;
        } else {
            (kv.create_revision, kv.version) =
                before.map_or((revision, 1), |row| (row.kv.create_revision, row.kv.version + 1));
            (kv.mod_revision, kv.lease) = (revision, lease * side.below("lease", 2) as i64);
            let repeats = [0, 1, side.below("size", 1_500) as usize][side.below("size", 3) as usize];
            kv.value = value(number).repeat(repeats).into();
            let options = Some(PutOptions::new().with_lease(kv.lease));
            client.put(key(number), kv.value.to_vec(), options).await.must_succeed("a put")?;
        }
        history.push(Row { revision, kv });
    }
    let (events, memory) = (history.len() as u64, cluster.metric(0, "evenkeel_memory_bytes{part=\"events\"")?);
    require_within("the memory of the recent events", memory, events * EVENT_BYTES.start..events * EVENT_BYTES.end)?;
    for (previous, compacted) in [(0, 0), (0, newest / 3), (newest / 3, 2 * newest / 3)] {
        if 0 < compacted {
            client
                .compact(compacted, Some(CompactionOptions::new().with_physical()))
                .await
                .must_succeed("a compaction")?;
            // The member remembers this hash from before the compaction, and computes it without reading the values.
            let hash = client.hash_kv(compacted).await.must_succeed("HashKV")?.hash();
            require_equal("the hash of a compaction", hash, hash_kv(&history, compacted, previous))?;
        }
        for revision in [compacted + 2 + side.below("revision", (newest - compacted - 2) as u64) as i64, newest] {
            let what = format!("the hash at revision {revision} with the compact revision {compacted}");
            let hash = client.hash_kv(revision).await.must_succeed("HashKV")?.hash();
            require_equal(&what, hash, hash_kv(&history, revision, compacted))?;
        }
    }

    client.hash().await.must_succeed("Hash")?;
    client.defragment().await.must_succeed("`defrag`")?;
    cluster.require_metrics(
        0,
        &[
            ("etcd_mvcc_hash_duration_seconds_count", 1),
            ("etcd_mvcc_hash_rev_duration_seconds_count", 8),
            ("etcd_disk_backend_defrag_duration_seconds_count", 1),
        ],
    )?;

    let mut hashes = cluster.state_hashes(0);
    let mut require_current = |request: &str, is_change: bool, header: Option<&ResponseHeader>| {
        require_equal(&format!("the revision of {request}"), header.map_or(0, ResponseHeader::revision), newest)?;
        let before = std::mem::replace(&mut hashes, cluster.state_hashes(0));
        require((before.0 != hashes.0, before.1 != hashes.1) == (is_change, is_change), || {
            format!("the state hashes are {before:x?} before {request}, and {hashes:x?} afterwards")
        })
    };
    let granted = client.lease_grant(100, None).await.must_succeed("`lease grant`")?;
    require_current("a grant", true, granted.header())?;
    require_current(
        "a TTL request",
        false,
        client.lease_time_to_live(lease, None).await.must_succeed("`timetolive`")?.header(),
    )?;
    require_current("a list of leases", false, client.leases().await.must_succeed("`lease list`")?.header())?;
    require_current(
        "a revocation",
        true,
        client.lease_revoke(granted.id()).await.must_succeed("`lease revoke`")?.header(),
    )?;
    for role in ["first", "second"] {
        require_current("a new role", true, client.role_add(role).await.must_succeed("`role add`")?.header())?;
    }
    require_current("a list of roles", false, client.role_list().await.must_succeed("`role list`")?.header())?;
    require_current("a status request", false, client.status().await.must_succeed("`endpoint status`")?.header())?;
    let member = Some(AlarmOptions::new().with_member(cluster.id(0).0));
    let raised = client.alarm(AlarmAction::Activate, AlarmType::Nospace, member).await.must_succeed("an alarm")?;
    require_current("an alarm", true, raised.header())?;
    let alarms = Vec::from_iter(raised.alarms().iter().map(|alarm| (alarm.member_id(), alarm.alarm())));
    require_equal("the response to an alarm", alarms, vec![(cluster.id(0).0, AlarmType::Nospace)])?;

    let (version, _) = cluster.backup(0).await.must_succeed("a backup")?;
    require_equal("the storage version of a backup", &version[..], "3.7.0")?;
    require_no_warning("snapshot")
}
