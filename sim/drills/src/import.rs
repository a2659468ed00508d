//! Drills that read etcd's file formats. The steps `move` and `restore` have only the files that a running member writes.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel::config::Config;
use evenkeel::etcd_data::export::{Export, known_committed};
use evenkeel::etcd_data::import::{import, prepare};
use evenkeel::etcd_data::messages::{Entry, HardState, Record};
use evenkeel::etcd_data::source::{Database, EtcdDirectory};
use evenkeel::etcd_data::wal::FIRST_FILE;
use evenkeel::etcd_data::{DATABASE, snapshot_file};
use evenkeel::offline::Directory;
use evenkeel::release::Release;
use evenkeel::restore::{Options, RestoreError, restore};
use evenkeel::state::{Bump, MemberInfo};
use evenkeel_client::GetOptions;
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_raft::NodeId;
use evenkeel_sim_engine::cluster::connection::ROOT;
use evenkeel_sim_engine::env::disk::SimDisk;
use evenkeel_sim_engine::nemesis::migrate::files_of;
use evenkeel_sim_engine::nemesis::recover::require;
use evenkeel_sim_engine::nemesis::side_cluster::{MACHINES, QUICK_DISK, SideCluster};
use evenkeel_storage::OpenMode;
use evenkeel_storage::bbolt::{Layout, Writer};
use pb::InternalRaftRequest as Request;
use pb::request_op::Request as Op;
use prost::Message;

use super::cluster::{DrillCluster, key, value};
use super::{MustSucceed, require_equal, writes};

/// etcd is killed before it has applied a transaction. The import applies it, unless the releases of etcd disagree on its outcome.
/// It keeps the earlier entries, including a compaction, for members that lag. It also keeps the record that a member has started.
pub async fn imported_log(side: &SideCluster<'_>) -> Result<(), String> {
    const FUTURE: i64 = 1_000;
    const START_RECORD: &str = "started-abc";
    let mut cluster = DrillCluster::bootstrap(side, 1, |_| {}).await?;
    let keys = writes(side);
    cluster.leader_first().await?;
    cluster.write(0, 0..keys).await?;
    cluster.client(0).compact(2, None).await.must_succeed("a compaction")?;
    cluster.stop(0).await;
    cluster.disk(0).mount().open(START_RECORD, OpenMode::Create).await.must_succeed("creating a start record")?;
    let directory = Directory::read(cluster.disk(0).mount()).await?;
    let export = Export::of(&directory, known_committed(&directory, None)).await?;
    let files = files_of(&export).await?;
    let mut config = side.config(MACHINES[0]);
    config.initial_cluster.truncate(1);
    administrative_past(side, &config, &directory).await?;

    for revision in [FUTURE, 0] {
        let mut wal = export.wal_head();
        for entry in &export.entries {
            // Decoding drops the copy of Evenkeel's entry, which etcd's own entries do not have.
            let request = pb::InternalRaftRequest::decode(entry.data.clone()).must_succeed("decoding an entry")?;
            wal.push(Record::ENTRY, &Entry { data: request.encode_to_vec().into(), ..entry.clone() });
        }
        let put = pb::PutRequest { key: key(keys).into(), value: value(keys).into(), ..Default::default() };
        let range = pb::RangeRequest { key: key(0).into(), revision, ..Default::default() };
        let success = [Op::RequestPut(put), Op::RequestRange(range)].map(|op| pb::RequestOp { request: Some(op) });
        let txn = Some(pb::TxnRequest { success: success.into(), ..Default::default() });
        let data = pb::InternalRaftRequest { id: 1, txn, ..Default::default() }.encode_to_vec().into();
        let index = export.hard_state.commit + 1;
        let term = export.hard_state.term;
        wal.push(Record::ENTRY, &Entry { kind: Entry::NORMAL, term, index, data });
        wal.push(Record::STATE, &HardState { commit: index, ..export.hard_state });
        // The file ends in the middle of a further write, which is possible only after etcd has repaired its WAL.
        wal.push(Record::ENTRY, &Entry { kind: Entry::NORMAL, term, index: index + 1, data: vec![1; 100].into() });
        wal.bytes.truncate(wal.bytes.len() - 16 - side.below("cut", 80) as usize);
        let mut files = files.clone();
        let path = format!("wal/{:016x}-{:016x}.wal", 2, 0);
        // A later file has all entries that are needed, so neither this file nor the gap after it matters.
        files.insert(format!("wal/{FIRST_FILE}"), "obsolete".into());
        files.insert(path.clone(), wal.bytes.into());
        require_failure("reading a truncated WAL", EtcdDirectory::read(&config, &files, 0), "truncated")?;
        files.insert(format!("{path}.broken"), Bytes::new());

        let source = EtcdDirectory::read(&config, &files, 0)?;
        let disk = empty_disk(side);
        let outcome = import(&config, &source, &disk.mount(), false).await;
        if revision == FUTURE {
            require_failure("the import of a transaction that reads a future revision", outcome, "another outcome")?;
            continue;
        }
        outcome.must_succeed("the import")?;
        let directory = Directory::read(disk.mount()).await?;
        let entries = directory.wal.as_ref().must_succeed("reading the WAL")?.entries();
        require_equal("the number of entries in the imported log", entries.len(), export.entries.len() + 1)?;

        let backup = Database::read(Arc::new(files[DATABASE].clone()))?;
        let live = EtcdDirectory::read_live(&config, &files, backup)?;
        let disk = empty_disk(side);
        prepare(&config, &live, &disk.mount()).await.must_succeed("`prepare-import`")?;
        import(&config, &source, &disk.mount(), true).await.must_succeed("the import into a prepared directory")?;
        cluster.disk(0).replace_with(&disk);
    }
    cluster
        .disk(0)
        .mount()
        .open(START_RECORD, OpenMode::Read)
        .await
        .must_succeed("opening the imported start record")?;
    let offline = Directory::read(cluster.disk(0).mount()).await?.hash_kv(0, 2).await?;
    cluster.start(0, |_| {}).await?;
    cluster.require_keys(0, keys + 1).await?;
    let online = cluster.client(0).hash_kv(0).await.must_succeed("HashKV")?.hash();
    require_equal("the hash of the imported data before its first start", offline, online)
}

/// etcd 3.5 was restored with a revision bump, lists a learner as a voter, and has left its newest `.snap` file empty.
async fn administrative_past(side: &SideCluster<'_>, config: &Config, directory: &Directory) -> Result<(), String> {
    const LEARNER: u64 = 0xdef;
    let mut export = Export::of(directory, known_committed(directory, None)).await?;
    export.state.bump = Bump(1);
    export.state.change_cluster(|cluster| {
        (cluster.version, cluster.compaction) = (Some(Release::V3_5.version()), None);
        cluster
            .members
            .insert(LEARNER, MemberInfo { peer_urls: vec!["http://learner:2380".into()], ..Default::default() });
        cluster.configuration.learners.insert(NodeId(LEARNER));
    });
    let mut files = files_of(&export).await?;
    let (index, term) = export.state.store.applied();
    for index in [index - 1, index] {
        let (name, bytes) = snapshot_file(export.state.cluster(), (index, term));
        files.insert(name, if index < export.hard_state.commit { bytes.into() } else { Bytes::new() });
    }
    let source = EtcdDirectory::read(config, &files, 0)?;
    let disk = empty_disk(side);
    import(config, &source, &disk.mount(), false).await.must_succeed("the import")?;
    let state = Directory::read(disk.mount()).await?.checkpoint.state;
    require_equal("the imported configuration", &state.cluster().configuration, &export.state.cluster().configuration)?;
    require_equal("the imported revision bump", state.bump, export.state.bump)?;

    // At version 3.6, the same member may be a voter in etcd.
    export.state.change_cluster(|cluster| cluster.version = Some(Release::V3_6.version()));
    files.insert(DATABASE.into(), files_of(&export).await?[DATABASE].clone());
    require_failure("reading a wrong member list of etcd 3.6", EtcdDirectory::read(config, &files, 0), "disagree")
}

/// etcd has committed requests of several users without applying them. The import must authorize them by etcd's rules, which differ
/// from Evenkeel's, and must stop at an entry whose effect it cannot reproduce.
pub async fn imported_users(side: &SideCluster<'_>) -> Result<(), String> {
    const PASSWORD: &str = "a long password";
    let mut cluster = DrillCluster::bootstrap(side, 1, |_| {}).await?;
    cluster.leader_first().await?;
    let client = cluster.client(0);
    for user in [ROOT, "guest"] {
        client.user_add(user, PASSWORD, None).await.must_succeed("`user add`")?;
    }
    client.user_grant_role(ROOT, ROOT).await.must_succeed("`user grant-role`")?;
    let current = client.auth_status().await.must_succeed("`auth status`")?.auth_revision() + 1;
    client.auth_enable().await.must_succeed("`auth enable`")?;
    cluster.stop(0).await;
    let directory = Directory::read(cluster.disk(0).mount()).await?;
    let export = Export::of(&directory, known_committed(&directory, None)).await?;

    let by = |user: &str, auth_revision| Request {
        header: Some(pb::RequestHeader { id: 1, username: user.into(), auth_revision, ..Default::default() }),
        ..Default::default()
    };
    let put = |key: &'static str| Some(pb::PutRequest { key: key.into(), ..Default::default() });
    let role = |name: &str| Some(pb::AuthRoleAddRequest { name: name.into() });
    let grant = |id| Some(pb::LeaseGrantRequest { id, ttl: 100 });
    let requests = [
        Request { put: put("by root"), ..by(ROOT, current) },
        Request { put: put("with an outdated token"), ..by(ROOT, 1) },
        Request { put: put("by a guest"), ..by("guest", current) },
        Request { put: put("without a user"), ..by("", 0) },
        // When it applies an entry, etcd checks neither who grants a lease nor who revokes an empty one.
        Request { lease_grant: grant(1), ..by("", 0) },
        Request { lease_grant: grant(2), ..by("", 0) },
        Request { lease_revoke: Some(pb::LeaseRevokeRequest { id: 2 }), ..by("guest", 1) },
        // It also ignores the age of a token when it checks for the root role.
        Request { auth_role_add: role("by root"), ..by(ROOT, 1) },
        Request { auth_role_add: role("by a guest"), ..by("guest", current + 1) },
    ];
    let plain = pb::AuthUserAddRequest { name: "old".into(), password: PASSWORD.into(), ..Default::default() };
    let unsupported = [Request { auth_user_add: Some(plain.into()), ..by(ROOT, current) }];
    require_failure(
        "the import of an entry of etcd 3.4",
        import_with(side, &export, &unsupported).await,
        "plain text",
    )?;
    cluster.disk(0).replace_with(&import_with(side, &export, &requests).await?);

    cluster.start(0, |_| {}).await?;
    let root = cluster.client_with(0, |options| options.with_user(ROOT, PASSWORD));
    let read = cluster.retry("a read", || root.get("", Some(GetOptions::new().with_all_keys()))).await?;
    let keys = Vec::from_iter(read.kvs().iter().map(|kv| kv.key().escape_ascii().to_string()));
    require_equal("the imported keys", keys, vec!["by root".to_owned()])?;
    let leases = root.leases().await.must_succeed("`lease list`")?;
    require_equal("the imported leases", Vec::from_iter(leases.leases().iter().map(|lease| lease.id())), vec![1])?;
    require_equal(
        "the imported roles",
        root.role_list().await.must_succeed("`role list`")?.roles(),
        &["by root".to_owned()],
    )
}

/// Imports the files of a single member whose WAL has further committed requests.
async fn import_with(side: &SideCluster<'_>, export: &Export, requests: &[Request]) -> Result<SimDisk, String> {
    let mut files = files_of(export).await?;
    let mut wal = export.wal_head();
    let mut state = export.hard_state;
    export.entries.iter().for_each(|entry| wal.push(Record::ENTRY, entry));
    for request in requests {
        state.commit += 1;
        let data = request.encode_to_vec().into();
        wal.push(Record::ENTRY, &Entry { kind: Entry::NORMAL, term: state.term, index: state.commit, data });
    }
    wal.push(Record::STATE, &state);
    files.insert(format!("wal/{FIRST_FILE}"), wal.finish());
    let mut config = side.config(MACHINES[0]);
    let disk = empty_disk(side);
    config.initial_cluster.truncate(1);
    import(&config, &EtcdDirectory::read(&config, &files, 0)?, &disk.mount(), false)
        .await
        .must_succeed("the import")?;
    Ok(disk)
}

/// A member names the peers that still run etcd and says which side can serve, until their requests stop.
pub async fn incomplete_migration(side: &SideCluster<'_>) -> Result<(), String> {
    const EXPIRY: Duration = Duration::from_secs(3);
    let mut cluster = DrillCluster::bootstrap(side, 3, |_| {}).await?;
    let [leader, first, second] = cluster.leader_first().await?;
    let status = cluster.client(leader).status().await.must_succeed("`endpoint status`")?;
    let id = status.header().map_or(0, |header| header.cluster_id());
    for (cluster_id, member) in [(id ^ 1, cluster.id(first).0), (id, 1), (id, cluster.id(leader).0)] {
        cluster.etcd_peers(leader).note(cluster_id, member);
    }
    require_equal("the notice after requests of unknown peers", cluster.etcd_peers(leader).notice(), None)?;
    for (member, verdict) in [(first, "The members that run etcd have no quorum"), (second, "etcd has the quorum")] {
        cluster.power_off(member);
        cluster.etcd_peers(leader).note(id, cluster.id(member).0);
        let notice = cluster.etcd_peers(leader).notice().unwrap_or_default();
        let name = cluster.id(member).to_string();
        require(notice.contains(&name) && notice.contains(verdict), || {
            format!("the notice must name {name} and say {verdict:?}, but it is {notice:?}")
        })?;
        cluster.sleep(EXPIRY * 2 / 3).await;
    }
    require_equal("the members that run etcd", cluster.etcd_peers(leader).current(), vec![cluster.id(second).0])
}

/// Members that are restored from different backups get different cluster IDs, even at the same revision. A file that is corrupt,
/// truncated or not etcd's is rejected.
pub async fn wrong_backups(side: &SideCluster<'_>) -> Result<(), String> {
    let cluster = DrillCluster::bootstrap(side, 1, |_| {}).await?;
    let config = side.config(MACHINES[0]);
    cluster.write(0, 0..writes(side)).await?;
    let (_, first) = cluster.backup(0).await.must_succeed("a backup")?;
    cluster.client(0).lease_grant(100, None).await.must_succeed("`lease grant`")?;
    let (_, second) = cluster.backup(0).await.must_succeed("a backup")?;
    let restored = async |file: &Bytes, skip_hash_check| {
        let options = Options { skip_hash_check, ..Options::default() };
        restore(&config, &empty_disk(side).mount(), file, options).await.map(|restored| restored.ids.cluster)
    };
    let id = restored(&first, false).await.must_succeed("a restore")?;
    for (file, is_same) in [(&first, true), (&second, false)] {
        let has_same_id = restored(file, false).await.must_succeed("a restore")? == id;
        require_equal("whether two restores have the same cluster ID", has_same_id, is_same)?;
    }

    let mut corrupt = first.to_vec();
    let offset = side.below("offset", first.len() as u64) as usize;
    corrupt[offset] ^= 1 << side.below("bit", 8);
    for (what, file) in [("corrupt", corrupt.into()), ("truncated", first.slice(..offset))] {
        let outcome = restored(&file, false).await;
        let is_rejected = matches!(outcome, Err(RestoreError::Backup(_)));
        require(is_rejected, || format!("a restore must blame a {what} file, but its result is {outcome:?}"))?;
    }
    let mut wrong_hash = first.to_vec();
    *wrong_hash.last_mut().expect("a backup ends with its hash") ^= 1;
    let wrong_hash = wrong_hash.into();
    require_failure(
        "the restore of a file with a wrong hash",
        restored(&wrong_hash, false).await,
        "sha256 does not match",
    )?;
    restored(&wrong_hash, true).await.must_succeed("a restore with `--skip-hash-check`")?;
    let mut writer = Writer::new(Layout::default());
    writer.put(b"name", b"value");
    writer.close_bucket("another program");
    let layout = writer.finish();
    let mut foreign = writer.take().to_vec();
    let head = Writer::new(layout).take();
    foreign[..head.len()].copy_from_slice(&head);
    require_failure(
        "the restore of another program's file",
        restored(&foreign.into(), true).await,
        "not an etcd database",
    )
}

fn empty_disk(side: &SideCluster<'_>) -> SimDisk {
    SimDisk::new("staging", &side.nemesis.draws, QUICK_DISK)
}

fn require_failure<T>(action: &str, outcome: Result<T, impl Display>, cause: &str) -> Result<(), String> {
    match outcome.map_err(|error| error.to_string()) {
        Err(error) => {
            require(error.contains(cause), || format!("{action} must fail with {cause:?}, not with {error:?}"))
        }
        Ok(_) => Err(format!("{action} must fail, but it succeeds")),
    }
}
