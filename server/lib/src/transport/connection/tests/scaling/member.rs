//! The preparations and operations of the scaling test.

use std::time::Duration;

use bytes::Bytes;
use evenkeel_http2::StreamId;
use evenkeel_proto::{authpb, etcdserverpb as pb};
use evenkeel_raft::mutant::Mutants;
use pb::range_request::{SortOrder, SortTarget};
use pb::watch_request::RequestUnion;
use prost::Message;

use super::super::bench::{Bench, Client, WIDE, create, key, list, put, uncounted};
use super::super::counted::counting;
use crate::config::Config;

/// The number of calls that are sent together.
const BATCH: usize = 100;
const VALUE_BYTES: usize = 16;
const LARGE_VALUE_BYTES: usize = 16 << 10;
const LEASE: i64 = 1;
const TTL_SECONDS: i64 = 1_000;

/// A member with `size` of something, and its clients.
pub struct Member {
    pub bench: Bench,
    size: usize,
    client: Client,
    watcher: Client,
    idle: Vec<Client>,
    token: Option<String>,
}

/// Lowers the limits at which work is split, so that the smaller size already exceeds them.
fn configure(config: &mut Config, mutants: Mutants) {
    config.mutants = mutants;
    config.watch_limits.batch.events = 16;
    config.watch_limits.slice_events = 16;
    config.raft_log_bytes = 2 << 20;
    config.value_cache_bytes = 1 << 20;
    config.auth.bcrypt_cost = 4;
    config.capacity.calls_per_connection = usize::MAX / 2;
}

/// The interval with all keys that begin with this one.
fn prefix(number: usize) -> pb::WatchCreateRequest {
    pb::WatchCreateRequest { key: key(number), range_end: key(number + 1), ..Default::default() }
}

fn single(number: usize) -> pb::WatchCreateRequest {
    pb::WatchCreateRequest { key: key(number), ..Default::default() }
}

fn from_start(request: pb::WatchCreateRequest) -> pb::WatchCreateRequest {
    pb::WatchCreateRequest { start_revision: 1, ..request }
}

fn op(request: pb::request_op::Request) -> Vec<pb::RequestOp> {
    vec![pb::RequestOp { request: Some(request) }]
}

/// The means.
impl Member {
    pub async fn start(size: usize, mutants: Mutants) -> Member {
        let bench = Bench::start_on(counting, |config| configure(config, mutants)).await;
        let client = bench.connect(WIDE);
        let watcher = bench.connect(WIDE);
        Member { bench, size, client, watcher, idle: Vec::new(), token: None }
    }

    pub async fn stop(self) {
        self.bench.shut_down();
        self.bench.rig.context.lifecycle.stop(Ok(()));
    }

    fn revision(&self) -> i64 {
        self.bench.rig.shared.view().revision().0
    }

    /// Makes `count` calls, all of which must succeed.
    async fn calls<Q: Message>(&mut self, name: &str, count: usize, request: impl Fn(usize) -> Q) {
        let headers = Vec::from_iter(self.token.iter().map(|token| ("token", token.as_str())));
        for first in (0..count).step_by(BATCH) {
            (first..count.min(first + BATCH)).for_each(|at| _ = self.client.ask_with(name, &headers, || request(at)));
            self.client.until(|answers| answers.values().all(|answer| answer.end.is_some())).await;
            for answer in self.client.answers.values() {
                assert!(answer.has_message(), "{name} has ended with {:?}", answer.end);
            }
            uncounted(|| self.client.answers.clear());
        }
    }

    async fn call(&mut self, name: &str, request: impl Message + Clone) {
        self.calls(name, 1, |_| request.clone()).await;
    }

    /// Makes a call that waits for background work, and lets the member's clock run meanwhile.
    async fn long_call(&mut self, name: &str, request: impl Message) {
        let stream = self.client.ask(name, || request);
        let has_ended = std::cell::Cell::new(false);
        let waiting = async { has_ended.set(self.client.end(stream).await.has_message()) };
        futures_util::future::join(waiting, Member::pass_time_until(&self.bench, || has_ended.get())).await;
    }

    /// Opens a stream with these watchers, without waiting for them.
    fn open(&mut self, watchers: impl IntoIterator<Item = pb::WatchCreateRequest>) -> StreamId {
        let stream = self.watcher.ask("Watch/Watch", pb::WatchRequest::default);
        uncounted(|| watchers.into_iter().for_each(|request| self.watcher.say(stream, &create(request), false)));
        stream
    }

    /// Reads the responses of all streams, until `weigh` has added up to `total`.
    async fn receive(&mut self, mut total: usize, weigh: impl Fn(&pb::WatchResponse) -> usize) {
        while 0 < total {
            self.watcher.until(|answers| answers.values().any(|answer| answer.has_message())).await;
            uncounted(|| {
                for answer in self.watcher.answers.values_mut() {
                    while answer.has_message() {
                        total -= weigh(&answer.message());
                    }
                }
            });
        }
    }

    async fn receive_events(&mut self, count: usize) {
        self.receive(count, |response| response.events.len()).await;
    }

    async fn receive_creations(&mut self, count: usize) {
        self.receive(count, |response| usize::from(response.created && !response.canceled)).await;
    }

    /// Replaces the connection of the watchers, which ends them.
    async fn end_watchers(&mut self) {
        uncounted(|| self.watcher = self.bench.connect(WIDE));
        while 0 < self.bench.rig.hub.counts().1 {
            tokio::task::yield_now().await;
        }
    }

    /// Lets the member's clock run until `is_done`.
    async fn pass_time_until(bench: &Bench, is_done: impl Fn() -> bool) {
        for _ in 0..10_000 {
            if is_done() {
                return;
            }
            bench.clock.pass(Duration::from_millis(10));
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        panic!("the background work has not ended");
    }
}

/// The preparations.
impl Member {
    pub async fn keys(&mut self) {
        self.calls("KV/Put", self.size, |number| put(number, VALUE_BYTES)).await;
    }

    pub async fn versions(&mut self) {
        self.calls("KV/Put", self.size, |_| put(0, VALUE_BYTES)).await;
    }

    pub async fn large_versions(&mut self) {
        self.calls("KV/Put", self.size, |_| put(0, LARGE_VALUE_BYTES)).await;
    }

    pub async fn watchers_of_one_key(&mut self) {
        self.open((0..self.size).map(|_| single(0)));
        self.receive_creations(self.size).await;
    }

    pub async fn watchers_of_each_key(&mut self) {
        self.keys().await;
        self.open((0..self.size).map(single));
        self.receive_creations(self.size).await;
        self.grow_table_of_encodings().await;
    }

    pub async fn watchers_of_each_prefix(&mut self) {
        self.keys().await;
        self.open((0..self.size).map(prefix));
        self.receive_creations(self.size).await;
        self.grow_table_of_encodings().await;
    }

    /// With a watcher, the ring keeps all of the events.
    pub async fn prefixes_with_recent_changes(&mut self) {
        self.add_watcher().await;
        self.keys().await;
    }

    pub async fn streams(&mut self) {
        self.keys().await;
        for first in (0..self.size).step_by(BATCH) {
            (first..first + BATCH).for_each(|number| _ = self.open([single(number)]));
            self.receive_creations(BATCH).await;
        }
        self.grow_table_of_encodings().await;
    }

    /// The table doubles up to its limit as the revision grows. The first event would pay for all doublings so far.
    async fn grow_table_of_encodings(&mut self) {
        self.put_and_receive_one().await;
    }

    pub async fn leases(&mut self) {
        let grant = |number| pb::LeaseGrantRequest { id: LEASE + number as i64, ttl: TTL_SECONDS };
        self.calls("Lease/LeaseGrant", self.size, grant).await;
    }

    pub async fn keys_of_one_lease(&mut self) {
        self.call("Lease/LeaseGrant", pb::LeaseGrantRequest { id: LEASE, ttl: TTL_SECONDS }).await;
        self.calls("KV/Put", self.size, |number| pb::PutRequest { lease: LEASE, ..put(number, VALUE_BYTES) }).await;
    }

    /// A user has one role for each key of a lease. There are fewer of them, because each change of a role copies all.
    pub async fn roles(&mut self) {
        self.size /= 5;
        self.keys_of_one_lease().await;
        let name = |number| format!("role{number}");
        let size = self.size;
        for user in ["root", "user"] {
            let add =
                pb::AuthUserAddRequest { name: user.into(), password: "a long password".into(), ..Default::default() };
            self.call("Auth/UserAdd", add).await;
        }
        self.calls("Auth/RoleAdd", size, |number| pb::AuthRoleAddRequest { name: name(number) }).await;
        let perm_type = authpb::permission::Type::Readwrite.into();
        let permission = |number| Some(authpb::Permission { perm_type, key: key(number), ..Default::default() });
        let permit = |number| pb::AuthRoleGrantPermissionRequest { name: name(number), perm: permission(number) };
        self.calls("Auth/RoleGrantPermission", size, permit).await;
        let grant = |user: &str, role| pb::AuthUserGrantRoleRequest { user: user.into(), role };
        self.calls("Auth/UserGrantRole", size, |number| grant("user", name(number))).await;
        self.call("Auth/UserGrantRole", grant("root", "root".into())).await;
        self.call("Auth/AuthEnable", pb::AuthEnableRequest {}).await;
        self.log_in("user").await;
    }

    async fn log_in(&mut self, user: &str) {
        let login = pb::AuthenticateRequest { name: user.into(), password: "a long password".into() };
        self.token = Some(self.client.call::<pb::AuthenticateResponse>("Auth/Authenticate", login).await.token);
    }

    pub async fn connections(&mut self) {
        self.size /= 5;
        for _ in 0..self.size {
            self.connect_and_get().await;
        }
    }
}

/// The operations.
impl Member {
    pub async fn put(&mut self) {
        self.call("KV/Put", put(0, VALUE_BYTES)).await;
    }

    pub async fn put_elsewhere(&mut self) {
        self.call("KV/Put", put(self.size, VALUE_BYTES)).await;
    }

    pub async fn get(&mut self) {
        self.call("KV/Range", pb::RangeRequest { key: key(0), ..Default::default() }).await;
    }

    pub async fn get_old_version(&mut self) {
        let revision = self.revision() / 2;
        self.call("KV/Range", pb::RangeRequest { key: key(0), revision, ..Default::default() }).await;
    }

    async fn compare_and_put(&mut self, range_end: Bytes) {
        let compare = pb::Compare {
            key: key(0),
            range_end,
            result: pb::compare::CompareResult::Greater.into(),
            target_union: Some(pb::compare::TargetUnion::Version(0)),
            ..Default::default()
        };
        let success = op(pb::request_op::Request::RequestPut(put(0, VALUE_BYTES)));
        self.call("KV/Txn", pb::TxnRequest { compare: vec![compare], success, failure: Vec::new() }).await;
    }

    pub async fn update(&mut self) {
        self.compare_and_put(Bytes::new()).await;
    }

    pub async fn compare_all_keys(&mut self) {
        self.compare_and_put(key(self.size)).await;
    }

    pub async fn first_page(&mut self) {
        self.call("KV/Range", pb::RangeRequest { limit: 10, ..list(self.size) }).await;
    }

    pub async fn count_keys(&mut self) {
        self.call("KV/Range", pb::RangeRequest { count_only: true, ..list(self.size) }).await;
    }

    pub async fn list(&mut self) {
        self.call("KV/Range", list(self.size)).await;
    }

    pub async fn list_as_stream(&mut self) {
        self.call("KV/RangeStream", list(self.size)).await;
    }

    pub async fn list_by_value(&mut self) {
        let sort_target = SortTarget::Value.into();
        let sort_order = SortOrder::Ascend.into();
        self.call("KV/Range", pb::RangeRequest { sort_target, sort_order, ..list(self.size) }).await;
    }

    pub async fn last_modified_key(&mut self) {
        let sort_target = SortTarget::Mod.into();
        let sort_order = SortOrder::Descend.into();
        self.call("KV/Range", pb::RangeRequest { sort_target, sort_order, limit: 1, ..list(self.size) }).await;
    }

    pub async fn recently_modified_keys(&mut self) {
        self.call("KV/Range", pb::RangeRequest { min_mod_revision: self.revision() - 10, ..list(self.size) }).await;
    }

    pub async fn delete_one_key(&mut self) {
        self.call("KV/DeleteRange", pb::DeleteRangeRequest { key: key(1), ..Default::default() }).await;
    }

    pub async fn delete_all_keys(&mut self) {
        let all = pb::DeleteRangeRequest { key: key(0), range_end: key(self.size), ..Default::default() };
        self.call("KV/DeleteRange", all).await;
    }

    pub async fn status(&mut self) {
        self.call("Maintenance/Status", pb::StatusRequest {}).await;
    }

    pub async fn hash(&mut self) {
        self.call("Maintenance/HashKV", pb::HashKvRequest::default()).await;
    }

    pub async fn backup(&mut self) {
        self.call("Maintenance/Snapshot", pb::SnapshotRequest {}).await;
    }

    pub async fn compact(&mut self) {
        self.long_call("KV/Compact", pb::CompactionRequest { revision: self.revision(), physical: true }).await;
    }

    pub async fn collect_garbage_and_checkpoint(&mut self) {
        let stored = &self.bench.rig.stored;
        crate::disk::checkpoint::write(
            stored,
            &self.bench.rig.shared.state(),
            crate::disk::checkpoint::Source::Wal,
            None,
        )
        .await
        .expect("the disk has space");
        self.long_call("Maintenance/Defragment", pb::DefragmentRequest {}).await;
    }

    /// Starts another member on a copy of the files, as after a crash, and waits until it serves.
    #[allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "the directories are the test's own")]
    pub async fn restart(&mut self) {
        let copy = |config: &mut Config| {
            configure(config, self.bench.rig.context.config.mutants);
            let copied =
                std::process::Command::new("cp").arg("-r").arg(&self.bench.rig.dir).arg(&config.data_dir).status();
            assert!(copied.unwrap().success());
        };
        let restarted = Bench::start_on(counting, copy).await;
        assert_eq!(restarted.rig.shared.view().revision().0, self.revision());
        restarted.rig.stop();
    }

    pub async fn add_watcher(&mut self) {
        self.open([single(self.size + 1)]);
        self.receive_creations(1).await;
    }

    async fn resume(&mut self, streams: usize) {
        let all = pb::WatchCreateRequest { key: key(0), range_end: key(self.size), ..Default::default() };
        (0..streams).for_each(|_| _ = self.open([from_start(all.clone())]));
        self.receive_events(streams * (self.revision() as usize - 1)).await;
        self.end_watchers().await;
    }

    pub async fn resume_watch(&mut self) {
        self.forget_recent_events();
        self.resume(1).await;
    }

    pub async fn resume_watch_of_20_streams(&mut self) {
        self.forget_recent_events();
        self.resume(20).await;
    }

    fn forget_recent_events(&self) {
        self.bench.rig.hub.reset(&self.bench.rig.shared.view(), Default::default());
    }

    async fn resume_each(&mut self, watcher: fn(usize) -> pb::WatchCreateRequest) {
        self.open((0..self.size).map(watcher).map(from_start));
        self.receive_events(self.revision() as usize - 1).await;
        self.end_watchers().await;
    }

    pub async fn resume_watch_of_each_key(&mut self) {
        self.resume_each(single).await;
    }

    pub async fn resume_watch_of_each_prefix(&mut self) {
        self.resume_each(prefix).await;
    }

    pub async fn put_and_receive_one(&mut self) {
        self.put().await;
        self.receive_events(1).await;
    }

    pub async fn put_and_receive_all(&mut self) {
        self.put().await;
        self.receive_events(self.size).await;
    }

    pub async fn delete_all_keys_and_receive_all(&mut self) {
        self.delete_all_keys().await;
        self.receive_events(self.size).await;
    }

    fn say(&mut self, request: RequestUnion) {
        let stream = *self.watcher.answers.keys().next().expect("there is a stream");
        uncounted(|| self.watcher.say(stream, &pb::WatchRequest { request_union: Some(request) }, false));
    }

    pub async fn request_progress(&mut self) {
        self.say(RequestUnion::ProgressRequest(pb::WatchProgressRequest {}));
        self.receive(1, |_| 1).await;
    }

    pub async fn cancel_all_watchers(&mut self) {
        (0..self.size as i64)
            .for_each(|watch_id| self.say(RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id })));
        self.receive(self.size, |response| usize::from(response.canceled)).await;
    }

    pub async fn grant_lease(&mut self) {
        self.call("Lease/LeaseGrant", pb::LeaseGrantRequest { id: 0, ttl: TTL_SECONDS }).await;
    }

    pub async fn renew_lease(&mut self) {
        self.call("Lease/LeaseKeepAlive", pb::LeaseKeepAliveRequest { id: LEASE }).await;
    }

    pub async fn put_with_lease(&mut self) {
        self.call("KV/Put", pb::PutRequest { lease: LEASE, ..put(0, VALUE_BYTES) }).await;
    }

    pub async fn revoke_lease(&mut self) {
        self.call("Lease/LeaseRevoke", pb::LeaseRevokeRequest { id: LEASE }).await;
    }

    pub async fn list_leases(&mut self) {
        self.call("Lease/LeaseLeases", pb::LeaseLeasesRequest {}).await;
    }

    pub async fn list_keys_of_lease(&mut self) {
        self.call("Lease/LeaseTimeToLive", pb::LeaseTimeToLiveRequest { id: LEASE, keys: true }).await;
    }

    pub async fn expire_leases(&mut self) {
        self.bench.pass(2 * TTL_SECONDS as u64);
        Member::pass_time_until(&self.bench, || self.bench.rig.shared.view().lease_count() == 0).await;
    }

    pub async fn add_role(&mut self) {
        self.log_in("root").await;
        self.call("Auth/RoleAdd", pb::AuthRoleAddRequest { name: "another".into() }).await;
    }

    pub async fn connect_and_get(&mut self) {
        let mut client = uncounted(|| self.bench.connect(WIDE));
        client.call::<()>("KV/Range", pb::RangeRequest { key: key(0), ..Default::default() }).await;
        uncounted(|| self.idle.push(client));
    }
}
