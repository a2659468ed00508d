//! Mixes the files that a member had at two moments, with or without damage, and compares a start and a salvage with a model.
//!
//! The members run in this process, on in-memory disks. `MOMENTS_SEEDS` sets the number of histories.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel::config::Config;
use evenkeel::config::checks::Checks;
use evenkeel::env::real::clock::RealClock;
use evenkeel::env::real::secrets::RealSecrets;
use evenkeel::env::{Env, NoopObserver};
use evenkeel::offline::Directory;
use evenkeel::offline::older_copy::OlderCopy;
use evenkeel::offline::salvage::{NO_COMPLETE_STATE, NOTHING_READABLE, Options, salvage};
use evenkeel::ports::peers::RealNetwork;
use evenkeel::state::values::ValueReader;
use evenkeel_client::Client;
use evenkeel_harness::free_port;
use evenkeel_mvcc::{Key, Store, VersionKind};
use evenkeel_storage::{Disk, OpenMode, Purpose};
use evenkeel_storage_fixtures::{Chance, TestDisk, noise};
use futures_util::future::{join_all, try_join_all};

const ROLE: &str = "reader";

/// The value of each key, or `None` if it is unreadable.
type Keys = BTreeMap<Key, Option<Bytes>>;
type Files = BTreeMap<String, Vec<u8>>;

/// The directory of the first member while the cluster was stopped.
struct Moment {
    files: Files,
    revision: i64,
}

struct History {
    /// The configuration of the first member.
    config: Config,
    /// The keys at each revision.
    past: BTreeMap<i64, Keys>,
    moments: Vec<Moment>,
}

impl History {
    fn random(size: usize, chance: &mut Chance) -> History {
        evenkeel_thresholds::DELTA_VERSIONS.set(1);
        let members = Vec::from_iter(configs(size, chance).into_iter().map(|config| (config, TestDisk::new())));
        let config = Config { listen_peer_urls: Vec::new(), ..members[0].0.clone() };
        let mut history = History { config, past: [(1, Keys::new())].into(), moments: Vec::new() };
        for _ in 0..4 {
            in_new_runtime(async {
                let starts = members.iter().map(|(config, disk)| evenkeel::serve(config.clone(), env(config, disk)));
                let servers = try_join_all(starts).await.unwrap();
                join_all(servers.iter().map(|server| server.ready())).await;
                history.write(chance).await;
                join_all(servers.into_iter().map(|server| server.stop())).await;
            });
            let revision = *history.past.keys().last().unwrap();
            history.moments.push(Moment { files: files(&members[0].1), revision });
        }
        history
    }

    async fn write(&mut self, chance: &mut Chance) {
        let client = Client::connect(self.config.listen_client_urls.clone(), None).await.unwrap();
        if self.moments.is_empty() {
            client.role_add(ROLE).await.unwrap();
        }
        // After deletions alone, a newer checkpoint lacks no value in an older WAL.
        let only_deletes = !self.moments.is_empty() && chance.one_in(3);
        let (mut revision, mut keys) = self.past.last_key_value().map(|(at, keys)| (*at, keys.clone())).unwrap();
        for step in 0..10 + chance.below(60) {
            let key = format!("{:02}", chance.below(40));
            if step == 40 {
                _ = client.compact(revision - 1, None).await;
            } else if only_deletes || chance.one_in(6) {
                client.delete(key.clone(), None).await.unwrap();
                revision += i64::from(keys.remove(key.as_bytes()).is_some());
            } else {
                let value = noise(8 + chance.below(1_500) as usize, chance.below(1 << 40));
                client.put(key.clone(), value.to_vec(), None).await.unwrap();
                keys.insert(key.as_bytes().into(), Some(value));
                revision += 1;
            }
            self.past.insert(revision, keys.clone());
        }
    }
}

/// The end of the runtime closes all ports.
fn in_new_runtime<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(future)
}

fn local_url() -> String {
    format!("http://127.0.0.1:{}", free_port())
}

fn configs(size: usize, chance: &mut Chance) -> Vec<Config> {
    let initial_cluster = Vec::from_iter((0..size).map(|member| (format!("m{member}"), vec![local_url()])));
    let common = Config {
        initial_cluster: initial_cluster.clone(),
        heartbeat_interval: Duration::from_millis(50),
        election_timeout: Duration::from_millis(500),
        snapshot_count: 4 + chance.below(30),
        wal_segment_bytes: 32 << 10 << chance.below(4),
        checks: Checks::NONE,
        ..Config::default()
    };
    let member = |(name, urls): (String, Vec<String>)| Config {
        name,
        listen_client_urls: vec![local_url()],
        listen_peer_urls: urls.clone(),
        initial_advertise_peer_urls: urls,
        ..common.clone()
    };
    initial_cluster.into_iter().map(member).collect()
}

fn env(config: &Config, disk: &TestDisk) -> Env {
    Env {
        disk: disk.shared(),
        network: Arc::new(RealNetwork::bind(config).unwrap()),
        clock: Arc::new(RealClock::new()),
        seed: config.name.bytes().map(u64::from).sum(),
        secrets: Arc::new(RealSecrets::open(&config.auth).unwrap()),
        observer: Arc::new(NoopObserver),
    }
}

fn files(disk: &TestDisk) -> Files {
    disk.paths().into_iter().map(|path| (path.clone(), disk.bytes(&path))).collect()
}

async fn disk_with(files: &Files) -> TestDisk {
    let disk = TestDisk::new();
    for (path, contents) in files {
        disk.create_dir_all(path.rsplit_once('/').map_or("", |(dir, _)| dir)).await.unwrap();
        disk.open(path, OpenMode::Create).await.unwrap();
        disk.edit(path, |bytes| bytes.clone_from(contents));
    }
    disk
}

async fn keys_of(store: &Store, values: &ValueReader) -> Keys {
    let rows = BTreeMap::from_iter(store.versions().map(|row| (row.key, row.kind)));
    let mut keys = Keys::new();
    for (key, kind) in rows {
        if let VersionKind::Put(at) = kind {
            keys.insert(key, values.read(&[at], Purpose::PassOn).await.remove(0).ok());
        }
    }
    keys
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Mixture {
    OlderOverNewer,
    NewerOverOlder,
    /// Each file is as it was at one of the moments, which may mean that it does not exist.
    FileByFile,
}

/// One mixed directory.
struct Case<'a> {
    name: String,
    history: &'a History,
    /// The revisions of the older and the newer moment.
    revisions: [i64; 2],
    mixture: Mixture,
    files: Files,
    is_damaged: bool,
}

impl Case<'_> {
    fn random<'a>(name: String, history: &'a History, chance: &mut Chance) -> Case<'a> {
        let first = chance.below(3);
        let [older, newer] = [first, first + 1 + chance.below(3 - first)].map(|at| &history.moments[at as usize]);
        let over =
            |top: &Moment, below: &Moment| Files::from_iter(below.files.clone().into_iter().chain(top.files.clone()));
        let (mixture, mut files) = match chance.below(6) {
            0 | 1 => (Mixture::OlderOverNewer, over(older, newer)),
            2 => (Mixture::NewerOverOlder, over(newer, older)),
            _ => {
                let paths = over(older, newer).into_keys();
                let rarity = 2 + chance.below(6);
                let (usual, rare) = if chance.one_in(2) { (older, newer) } else { (newer, older) };
                let pick = |path: String| {
                    let contents = if chance.one_in(rarity) { rare } else { usual }.files.get(&path)?;
                    Some((path, contents.clone()))
                };
                (Mixture::FileByFile, paths.filter_map(pick).collect())
            }
        };
        let damaged = chance.one_in(3).then(|| damage(&mut files, chance));
        let origin =
            |(path, bytes): (&String, &Vec<u8>)| match [older, newer].map(|it| it.files.get(path) == Some(bytes)) {
                [true, false] => format!("older {path}"),
                [false, true] => format!("newer {path}"),
                _ => path.clone(),
            };
        let revisions = [older.revision, newer.revision];
        let origins = Vec::from_iter(files.iter().map(origin));
        let name = format!("{name}, revisions {revisions:?}, damaged {damaged:?}, {origins:#?}");
        Case { name, history, revisions, mixture, files, is_damaged: damaged.is_some() }
    }

    /// Returns the revision that a start serves, or `None` if it refuses.
    async fn start(&self, disk: &TestDisk) -> Option<i64> {
        let name = &self.name;
        let config = &self.history.config;
        let before = files(disk);
        if evenkeel::boot::boot(config, &env(config, disk)).await.is_err() {
            assert!(files(disk) == before, "a refusal has changed the files: {name}");
            return None;
        }
        let directory = Directory::read(disk.shared()).await.expect(name);
        let saved = directory.checkpoint.state.store.revision().0;
        let store = directory.replay().await.expect(name).store;
        let values = ValueReader::new(directory.wal.expect(name).values(), &Store::new()).unwrap();
        let revision = store.revision().0;
        let found = keys_of(&store, &values).await;
        let expected = &self.history.past[&revision];
        assert!(found.keys().eq(expected.keys()), "revision {revision} never had these keys: {name}");
        for (key, value) in &found {
            // A member reports a damaged value when it is read.
            let is_reported = self.is_damaged && value.is_none();
            assert!(is_reported || *value == expected[key], "revision {revision} lacks the value of {key:?}: {name}");
        }
        // A member whose WAL ends before its checkpoint gets the later entries from its peers.
        let catches_up = self.mixture == Mixture::FileByFile && 1 < config.initial_cluster.len() && revision == saved;
        assert!(self.is_damaged || catches_up || self.revisions.contains(&revision), "{revision} is no moment: {name}");
        Some(revision)
    }

    /// Returns whether the first start has succeeded.
    async fn check_start(&self) -> bool {
        let name = &self.name;
        let disk = disk_with(&self.files).await;
        let first = self.start(&disk).await;
        if self.mixture == Mixture::NewerOverOlder && !self.is_damaged {
            assert_eq!(first, Some(self.revisions[1]), "{name}");
        }
        if first.is_none() && self.return_to_copy(&disk).await {
            assert!(self.start(&disk).await.is_some(), "the advice does not lead to a start: {name}");
        }
        first.is_some()
    }

    /// Does what `accept-loss` does, if there is an intact copy. Returns false if there is none.
    async fn return_to_copy(&self, disk: &TestDisk) -> bool {
        let has_copy = self.mixture == Mixture::OlderOverNewer && !self.is_damaged;
        let directory = match Directory::read(disk.shared()).await {
            Err(_) if !has_copy => return false,
            read => read.expect(&self.name),
        };
        match OlderCopy::find(&disk.shared(), &directory).await {
            Some(copy) => drop(copy.accept(true).await.expect(&self.name)),
            None if has_copy => drop(directory.accept_loss(true).await.expect(&self.name)),
            None => return false,
        }
        true
    }

    async fn check_salvage(&self, stop_at_gap: bool) {
        let name = &self.name;
        let past = &self.history.past;
        let disk = disk_with(&self.files).await;
        let salvaged = match salvage(&disk.shared(), Options { stop_at_gap, allow_no_auth: true }).await {
            Ok(salvaged) => salvaged,
            Err(error) => {
                assert!(error == NOTHING_READABLE || (stop_at_gap && error == NO_COMPLETE_STATE), "{error}: {name}");
                assert!(self.is_damaged || self.mixture == Mixture::FileByFile, "{error}: {name}");
                return;
            }
        };
        let store = &salvaged.state.store;
        let report = &salvaged.report;
        let found = keys_of(store, &salvaged.values).await;
        if stop_at_gap || report.is_complete() {
            assert!(past.values().any(|keys| *keys == found), "the salvaged state never existed: {name}");
        }
        if self.mixture == Mixture::NewerOverOlder && !self.is_damaged {
            assert!(report.is_complete() && found == past[&self.revisions[1]], "readable data is lost: {name}");
        }
        let is_explained = |last: &Keys| {
            last.keys().chain(found.keys()).all(|key| last.get(key) == found.get(key) || report.doubts(store, key))
        };
        assert!(past.range(self.revisions[0]..).any(|(_, keys)| is_explained(keys)), "a loss is not reported: {name}");
    }
}

/// Damages one file, and returns its path.
fn damage(files: &mut Files, chance: &mut Chance) -> String {
    let candidates = Vec::from_iter(files.iter_mut().filter(|(_, bytes)| !bytes.is_empty()));
    let chosen = chance.below(candidates.len() as u64) as usize;
    let (path, bytes) = candidates.into_iter().nth(chosen).unwrap();
    let at = if chance.one_in(5) { 0 } else { chance.below(bytes.len() as u64) as usize };
    let end = bytes.len().min(at + (1 << chance.below(13)));
    match chance.below(3) {
        0 => bytes.truncate(at),
        1 => bytes[at] ^= 1 << chance.below(8),
        _ => bytes[at..end].fill(0),
    }
    format!("{path} at {at}")
}

#[test]
fn a_start_serves_one_moment_or_changes_nothing_and_a_salvage_names_its_losses() {
    let mut starts = 0;
    let mut cases = 0;
    for seed in 0..std::env::var("MOMENTS_SEEDS").map_or(4, |seeds| seeds.parse().unwrap()) {
        let chance = &mut Chance::new(seed);
        let history = History::random(if seed % 2 == 0 { 1 } else { 3 }, chance);
        for round in 0..40 {
            let case = Case::random(format!("seed {seed}, round {round}"), &history, chance);
            starts += u32::from(in_new_runtime(case.check_start()));
            cases += 1;
            in_new_runtime(case.check_salvage(chance.one_in(2)));
        }
    }
    assert!(cases < 8 * starts && cases < 8 * (cases - starts), "{starts} of {cases} starts have succeeded");
}

#[test]
fn a_salvage_takes_the_roles_from_a_delta_whose_base_is_corrupt() {
    let moments = (0..20).flat_map(|seed| History::random(1, &mut Chance::new(seed)).moments);
    let mut files = moments.map(|it| it.files).find(|it| it.keys().any(|path| path.ends_with(".delta"))).unwrap();
    files.retain(|path, _| !path.ends_with(".seg"));
    files.iter_mut().filter(|(path, _)| path.ends_with(".ckpt")).for_each(|(_, bytes)| bytes.fill(0));
    let options = Options { stop_at_gap: false, allow_no_auth: true };
    let salvaged = in_new_runtime(async { salvage(&disk_with(&files).await.shared(), options).await });
    assert!(salvaged.unwrap().state.auth().is_some_and(|auth| auth.role(ROLE).is_ok()));
}
