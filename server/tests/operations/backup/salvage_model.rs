//! Salvages randomly damaged directories, and compares each snapshot file with a model of what was written.
//!
//! `SALVAGE_SEEDS` sets the number of histories.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use evenkeel::disk::backup::pages::SnapshotFile;
use evenkeel::disk::backup::read::{self, Fault, Versions};
use evenkeel::disk::checkpoint::write_initial;
use evenkeel::member::Ids;
use evenkeel::offline::salvage::{AUTH_IS_LOST, NO_COMPLETE_STATE, Options, Salvaged, salvage};
use evenkeel::state::values::ValueReader;
use evenkeel::state::{Cluster, State, auth, format, replay};
use evenkeel_auth::{Caller, Proof};
use evenkeel_mvcc::{Key, Store, VersionKind, VersionRow};
use evenkeel_proto::etcdserverpb::{self as pb, InternalRaftRequest as Request, compare::TargetUnion};
use evenkeel_raft::{Entry, Index, Payload, Term};
use evenkeel_storage::wal::{END_FILE, segment_path};
use evenkeel_storage::{Batch, Disk, Wal};
use evenkeel_storage_fixtures::{Chance, IDENTITY, TestDisk, noise, options};
use prost::Message;

type Keys = BTreeMap<Key, Bytes>;

/// The model of one key.
struct Written {
    value: Bytes,
    revision: i64,
    has_lease: bool,
    /// The segment of the write, if it was an unconditional one.
    plain_in: Option<u32>,
}

/// A member's directory, and the model of its contents.
struct History {
    disk: TestDisk,
    wal: Wal,
    state: State,
    caller: Caller,
    checkpoint: String,
    model: BTreeMap<Key, Written>,
    revision: i64,
    /// The keys after each entry.
    past: Vec<Keys>,
    /// An earlier copy of the disk, whose files a copy of a running member would mix with later ones.
    earlier: TestDisk,
}

impl History {
    async fn random(seed: u64, chance: &mut Chance) -> History {
        let disk = TestDisk::new();
        let wal = Wal::create(disk.shared(), options(16 << 10)).await.unwrap();
        let state = State::new(Store::new(), Cluster::default());
        let earlier = disk.copy();
        let (checkpoint, model) = Default::default();
        let mut it = History {
            disk,
            wal,
            state,
            caller: Caller::Nobody,
            checkpoint,
            model,
            revision: 1,
            past: vec![Keys::new()],
            earlier,
        };
        it.wal.set_only_member();
        it.grant().await;
        let saved_at = 60 + chance.below(80);
        let secured_at = chance.below(60);
        let copied_at = chance.below(150);
        for step in 0..150 {
            // Long keys give the checkpoint several blocks.
            let key = format!("{:02}", chance.below(50)).repeat(if seed % 4 < 2 { 1 } else { 1_000 });
            it.write(key.as_bytes().into(), chance).await;
            if step == secured_at && seed % 2 == 1 {
                it.enable_auth().await;
            }
            if step == copied_at {
                it.earlier = it.disk.copy();
            }
            if step == saved_at {
                let ids = Ids { cluster: IDENTITY.cluster_id, member: IDENTITY.member_id };
                let (index, term) = it.wal.last();
                write_initial(&it.disk.shared(), ids, &it.state, it.wal.values().log_start(index, term)).await.unwrap();
                it.checkpoint = format!("checkpoint/{:016x}.ckpt", index.0);
            }
        }
        it.wal.sync_end_file().await.unwrap();
        it
    }

    async fn append(&mut self, request: Request) {
        let data = Request { header: Some(auth::header(&self.caller)), ..request }.encode_to_vec();
        let entries =
            [Entry { term: Term(1), index: Index(self.wal.last().0.0 + 1), payload: Payload::Data(data.into()) }];
        let place = self.wal.commit(Batch { entries: &entries, ..Batch::default() }).await.unwrap().places[0];
        let values = ValueReader::new(self.wal.values(), &Store::new()).unwrap();
        replay::apply(&mut self.state, &entries[0], place, &values).await.unwrap();
    }

    async fn grant(&mut self) {
        self.append(Request { lease_grant: Some(pb::LeaseGrantRequest { id: 7, ttl: 60 }), ..Request::default() })
            .await;
    }

    async fn enable_auth(&mut self) {
        let add = pb::AuthUserAddRequest { name: "root".into(), ..Default::default() };
        let grant = pb::AuthUserGrantRoleRequest { user: "root".into(), role: "root".into() };
        self.append(format::entry(format::USERS)).await;
        self.append(Request { auth_user_add: Some(add.into()), ..Request::default() }).await;
        self.append(Request { auth_user_grant_role: Some(grant.into()), ..Request::default() }).await;
        self.append(Request { auth_enable: Some(pb::AuthEnableRequest {}), ..Request::default() }).await;
        self.caller = Caller::User("root".into(), Proof::Login(3));
    }

    async fn write(&mut self, key: Key, chance: &mut Chance) {
        let name = Bytes::copy_from_slice(&key);
        let value = noise(8 + chance.below(200) as usize, chance.below(1 << 40));
        let has_lease = chance.one_in(8);
        let keys = self.model.len();
        let put = pb::PutRequest {
            key: name.clone(),
            value: value.clone(),
            lease: 7 * i64::from(has_lease),
            ..Default::default()
        };
        let mut written = Written { value, revision: self.revision + 1, has_lease, plain_in: None };
        let is_put = match chance.below(20) {
            0 => {
                self.model.retain(|_, it| !it.has_lease);
                self.append(Request { lease_revoke: Some(pb::LeaseRevokeRequest { id: 7 }), ..Request::default() })
                    .await;
                self.grant().await;
                false
            }
            1 => {
                let compaction = Some(pb::CompactionRequest { revision: self.revision / 2, physical: false });
                self.append(Request { compaction, ..Request::default() }).await;
                false
            }
            2 | 3 => {
                self.model.remove(&key);
                let delete_range = Some(pb::DeleteRangeRequest { key: name, ..Default::default() });
                self.append(Request { delete_range, ..Request::default() }).await;
                false
            }
            4..10 => {
                let holds = !chance.one_in(4);
                let (target, operand) = match self.model.get(&key) {
                    Some(old) if holds && chance.one_in(2) => {
                        (pb::compare::CompareTarget::Value, TargetUnion::Value(old.value.clone()))
                    }
                    old => (
                        pb::compare::CompareTarget::Mod,
                        TargetUnion::ModRevision(old.map_or(0, |old| old.revision) - i64::from(!holds)),
                    ),
                };
                let compare = vec![pb::Compare {
                    key: name,
                    target: target.into(),
                    target_union: Some(operand),
                    ..Default::default()
                }];
                let success = vec![pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put)) }];
                self.append(Request {
                    txn: Some(pb::TxnRequest { compare, success, failure: Vec::new() }),
                    ..Request::default()
                })
                .await;
                holds
            }
            _ => {
                self.append(Request { put: Some(put), ..Request::default() }).await;
                written.plain_in = (!has_lease).then(|| self.wal.current_segment());
                true
            }
        };
        self.revision += i64::from(is_put || self.model.len() < keys);
        self.model.extend(is_put.then_some((key, written)));
        self.past.push(self.model.iter().map(|(key, it)| (key.clone(), it.value.clone())).collect());
    }

    /// Returns a damaged copy, and the affected files.
    async fn damaged(&self, chance: &mut Chance) -> (TestDisk, BTreeSet<String>) {
        let disk = self.disk.copy();
        let newest = u64::from(self.wal.current_segment());
        let mut files =
            BTreeSet::from_iter((0..chance.below(3)).map(|_| segment_path(1 + chance.below(newest) as u32)));
        files.extend(chance.one_in(2).then(|| self.checkpoint.clone()));
        files.extend(chance.one_in(8).then(|| END_FILE.to_owned()));
        let older = self.earlier.list("wal").await.unwrap();
        for file in &files {
            let len = disk.bytes(file).len();
            let at = if chance.one_in(5) { 0 } else { chance.below(len as u64) as usize };
            let end = len.min(at + (1 << chance.below(13)));
            match chance.below(7) {
                0 => disk.remove_quietly(file),
                1 => disk.edit(file, |bytes| bytes.truncate(at)),
                2 => disk.edit(file, |bytes| bytes[at] ^= 1 << chance.below(8)),
                3 => disk.edit(file, |bytes| bytes[at..end].copy_from_slice(&noise(end - at, at as u64))),
                4 => disk.set_bad_byte(file, at as u64),
                5 if older.iter().any(|name| file.ends_with(name)) => {
                    disk.edit(file, |bytes| *bytes = self.earlier.bytes(file))
                }
                _ => disk.edit(file, |bytes| bytes[at..end].fill(0)),
            }
        }
        (disk, files)
    }
}

struct Current(Keys);

impl Versions for Current {
    type Error = Fault;

    async fn take(&mut self, row: VersionRow, value: Bytes) -> Result<(), Fault> {
        self.0.remove(&row.key);
        self.0.extend((row.kind != VersionKind::Tombstone).then_some((row.key, value)));
        Ok(())
    }
}

/// Returns the keys in the snapshot file, and whether it has authentication enabled.
async fn saved(salvaged: &Salvaged) -> (Keys, bool) {
    let mut snapshot = SnapshotFile::begin(&salvaged.state, &salvaged.values).await.unwrap();
    let mut file = Vec::new();
    while let Some(bytes) = snapshot.next_bytes().await.unwrap() {
        file.extend_from_slice(&bytes);
    }
    let mut current = Current(Keys::new());
    let contents = read::read(&Bytes::from(file), &mut current).await.unwrap();
    (current.0, contents.auth.enabled)
}

#[tokio::test]
async fn the_report_accounts_for_every_difference_from_the_model() {
    // With seed 136, a corrupt block has only an earlier version of a key, whose value is lost.
    for seed in (0..std::env::var("SALVAGE_SEEDS").map_or(4, |seeds| seeds.parse().unwrap())).chain([136]) {
        let chance = &mut Chance::new(seed);
        let history = History::random(seed, chance).await;
        let expected = history.past.last().unwrap();
        let has_auth = history.caller != Caller::Nobody;
        for round in 0..25 {
            let (disk, files) = history.damaged(chance).await;
            let stop_at_gap = chance.one_in(5);
            let case = format!("seed {seed}, round {round}, {files:?}");
            let changes = disk.changes();
            let salvaged = salvage(&disk.shared(), Options { stop_at_gap, allow_no_auth: false }).await;
            let is_refused = salvaged.as_ref().is_err_and(|reason| reason == AUTH_IS_LOST);
            let salvaged = if is_refused {
                salvage(&disk.shared(), Options { stop_at_gap, allow_no_auth: true }).await
            } else {
                salvaged
            };
            if stop_at_gap && salvaged.as_ref().is_err_and(|reason| reason == NO_COMPLETE_STATE) {
                assert!(files.iter().any(|file| file.ends_with(".seg")), "{case}");
                continue;
            }
            let salvaged = salvaged.expect(&case);
            let (found, is_enabled) = saved(&salvaged).await;
            let report = &salvaged.report;
            assert_eq!(disk.changes(), changes, "{case}");
            assert_eq!(is_enabled || is_refused, has_auth, "{case}");
            for key in expected.keys().chain(found.keys()).filter(|key| expected.get(*key) != found.get(*key)) {
                assert!(!report.is_complete() && report.doubts(&salvaged.state.store, key), "{case}: {:?}", &key[..2]);
            }
            assert!(report.is_complete() || files.iter().any(|file| *file != history.checkpoint), "{case}");
            if stop_at_gap {
                assert!(history.past.contains(&found), "{case}: the member never had this state");
                continue;
            }
            let last_damaged = files.iter().rfind(|file| file.ends_with(".seg"));
            for (key, written) in &history.model {
                let is_readable = last_damaged < written.plain_in.map(segment_path).as_ref();
                assert!(
                    !is_readable || found.get(key) == Some(&written.value) || report.uncertain_keys.contains_key(key),
                    "{case}: {:?} was written in segment {:?}, but the report is {report:?}",
                    &key[..2],
                    written.plain_in
                );
            }
        }
    }
}

#[tokio::test]
async fn nothing_is_lost_with_all_segment_headers_and_the_end_of_the_checkpoint() {
    let history = History::random(1, &mut Chance::new(1)).await;
    (1..=history.wal.current_segment())
        .for_each(|it| history.disk.edit(&segment_path(it), |bytes| bytes[..512].fill(0)));
    history.disk.edit(&history.checkpoint, |bytes| bytes.truncate(bytes.len() - 9));
    let salvaged = salvage(&history.disk.shared(), Options::default()).await.unwrap();
    assert!(salvaged.report.is_complete(), "{:?}", salvaged.report);
    assert_eq!(saved(&salvaged).await, (history.past.last().unwrap().clone(), true));
}
