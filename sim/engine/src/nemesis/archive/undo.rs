//! Starts a cluster from one restored state, compares it with the reference model, and undoes a prefix to another state.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel::config::Config;
use evenkeel::env::NoopObserver;
use evenkeel::restore::forward::RolledForward;
use evenkeel::restore::{Options, restore};
use evenkeel::state::quota::{PUT_OVERHEAD_BYTES, used_bytes};
use evenkeel_archive::Error;
use evenkeel_archive::undo::{Lineage, Undo, added_bytes};
use evenkeel_check::{MemberId, Observation};
use evenkeel_client::raw::Channel;
use evenkeel_client::{Client, GetOptions};
use evenkeel_disk_model::{Crash, Keep};
use evenkeel_mvcc::Store;
use evenkeel_raft::NodeId;
use evenkeel_storage::value_crc;

use super::{Trial, Verdict};
use crate::cluster::connection::ROOT;
use crate::env::disk::SimDisk;
use crate::env::net::ClientFault;
use crate::nemesis::backup::Comparison;
use crate::nemesis::side_cluster::{MACHINES, QUICK_DISK, SideCluster, client_url};
use crate::observe::copies::Contents;

/// The value that another client writes between the preview and the undo.
const CONCURRENT: &[u8] = b"written after the preview";
/// The first attempt is interrupted within this time.
const INTERRUPTION_MAX: Duration = Duration::from_millis(4);

/// The share of undos whose cluster has at most `ROOM_BYTES_MAX` of its quota left.
const SMALL_QUOTA_SHARE: f64 = 0.25;
const ROOM_BYTES_MAX: u64 = 6_000;

struct Member {
    id: NodeId,
    config: Config,
    disk: SimDisk,
}

/// The checksum of each key's value, or `None` if the key has a lease, which may end at any time.
fn keys(store: &Store) -> BTreeMap<Vec<u8>, Option<u32>> {
    let rows = store.borrowed_versions().filter_map(|version| store.get(version.key, 0));
    rows.map(|row| (row.key.to_vec(), (row.lease.0 == 0).then_some(row.value.crc))).collect()
}

impl Trial<'_> {
    pub(super) async fn undo(&self, id: &str, live: &RolledForward, earlier: &RolledForward) -> Verdict {
        let side = SideCluster::new(self.nemesis, id).await;
        let verdict = async {
            let store = &live.state.store;
            if self.nemesis.chance("undo quota", SMALL_QUOTA_SHARE) {
                let room = 1 + self.env.draws.below(self.env.draws.label("undo room"), ROOM_BYTES_MAX);
                let member = self.start(&side, live, Some(used_bytes(store) + room)).await?;
                return self.undo_within_quota(&side, &member, earlier).await;
            }
            let member = self.start(&side, live, None).await?;
            self.undo_prefix(&side, &member, store, earlier).await
        };
        let verdict = verdict.await;
        side.kill_all();
        verdict
    }

    async fn start(&self, side: &SideCluster<'_>, live: &RolledForward, quota: Option<u64>) -> Verdict<Member> {
        let mut snapshot = live.snapshot_file().await?;
        let mut file = Vec::new();
        let run_log = &self.nemesis.run_log;
        while let Some(bytes) = snapshot.next_bytes().await? {
            file.extend_from_slice(&bytes);
        }
        let mut config = side.config(MACHINES[0]);
        let disk = SimDisk::new("undo", &self.env.draws, QUICK_DISK);
        config.initial_cluster.truncate(1);
        config.quota_backend_bytes = quota.or(config.quota_backend_bytes);
        let made = restore(&config, &disk.mount(), &Bytes::from(file), Options::default()).await?;
        let observer = Arc::new(Comparison { source: Contents::of_state(&live.state), run_log: run_log.clone() });
        side.add(MACHINES[0], NodeId(made.ids.member));
        side.start((MACHINES[0], NodeId(made.ids.member)), config.clone(), &disk, observer).await?;
        let (connection, hash) = side.serving(MACHINES[0]).await?;
        let found = side.read(&connection, hash.compact_revision.clamp(1, made.revision), made.revision).await;
        if run_log.is_checked(self.began) {
            run_log.observe(Observation::Restored { member: MemberId::ANY, found });
        }
        Ok(Member { id: NodeId(made.ids.member), config, disk })
    }

    /// Lets the member lose its power or its connections, or does nothing.
    async fn disturb(&self, side: &SideCluster<'_>, member: &Member) -> Verdict {
        match self.env.below(3) {
            0 => {}
            1 => {
                side.net.streams().start_fault(member.id, ClientFault::Lost);
                self.env.time.sleep(INTERRUPTION_MAX).await;
                side.net.streams().end_faults(member.id, |_| true);
                self.env.time.sleep(INTERRUPTION_MAX).await;
            }
            _ => {
                member.disk.crash(Crash::PowerLoss(Keep::Drawn));
                side.kill(member.id);
                side.start((MACHINES[0], member.id), member.config.clone(), &member.disk, Arc::new(NoopObserver))
                    .await?;
                side.serving(MACHINES[0]).await?;
            }
        }
        Ok(())
    }

    /// An undo must never make the cluster read-only, and may refuse only if the room is tight.
    async fn undo_within_quota(&self, side: &SideCluster<'_>, member: &Member, earlier: &RolledForward) -> Verdict {
        self.disturb(side, member).await?;
        let channel = &Channel::pinned(&client_url(MACHINES[0]), side.client_options(Some(ROOT)));
        let client = Client::from(channel.clone());
        let mutants = member.config.mutants;
        let undo = Undo { channel, earlier, host: &*self.env, only_deleted: false, detaches: true, mutants };
        let first_bytes = earlier.state.store.borrowed_versions().filter_map(|version| version.key.first().copied());
        let prefix = self.env.pick(&Vec::from_iter(first_bytes)).unwrap_or(b'k');
        let steps = undo.plan(&[prefix]).await?.0;
        // The restored store need not have exactly the size of its source.
        let before = client.status().await?;
        let outcome = undo.apply(&steps, &mut Vec::new()).await;
        let quota = member.config.quota_backend_bytes.expect("the member has a quota");
        let room = quota.saturating_sub(before.raft_used_db_size() as u64);
        if client.status().await?.errors() != before.errors() {
            return Err(
                format!("an undo of {} keys has exhausted the last {room} bytes of the quota", steps.len()).into()
            );
        }
        let is_tight = room < added_bytes(&steps) + PUT_OVERHEAD_BYTES * steps.len() as u64 + quota / 50;
        match outcome {
            Err(Error::Refused(_)) if is_tight => Ok(()),
            outcome => Ok(outcome?),
        }
    }

    async fn undo_prefix(
        &self,
        side: &SideCluster<'_>,
        member: &Member,
        live: &Store,
        earlier: &RolledForward,
    ) -> Verdict {
        let env = &*self.env;
        let then = keys(&earlier.state.store);
        let mut expected = keys(live);
        let key = env.pick(&Vec::from_iter(then.keys().chain(expected.keys()))).cloned().unwrap_or(vec![b'k']);
        let prefix = &key[..=env.below(key.len() as u64) as usize];
        let [channel, second] =
            &[(); 2].map(|()| Channel::pinned(&client_url(MACHINES[0]), side.client_options(Some(ROOT))));
        let client = Client::from(second.clone());
        let mutants = member.config.mutants;
        let undo = Undo { channel, earlier, host: env, only_deleted: false, detaches: env.below(2) == 1, mutants };
        if undo.lineage().await? == Lineage::Unrelated {
            return Err("a cluster that was restored from a timeline counts as unrelated to it".into());
        }
        expected.retain(|key, _| !key.starts_with(prefix));
        expected.extend(then.into_iter().filter(|(key, _)| key.starts_with(prefix)));

        let steps = undo.plan(prefix).await?.0;
        let mut left = Vec::new();
        let first_attempt = async {
            // Its result is unknown after a fault, and the second attempt must succeed in any case.
            let _ = undo.apply(&steps[..env.below(steps.len() as u64 + 1) as usize], &mut left).await;
            std::future::pending().await
        };
        let interruption = async {
            env.time.sleep(Duration::from_micros(env.below(INTERRUPTION_MAX.as_micros() as u64))).await;
            self.disturb(side, member).await
        };
        tokio::select! {
            biased;
            () = first_attempt => {}
            disturbed = interruption => disturbed?,
        }
        let undo = Undo { channel: second, ..undo };
        let steps = undo.plan(prefix).await?.0;
        if let Some(step) = env.pick(&Vec::from_iter(&steps)) {
            client.put(step.key.to_vec(), CONCURRENT, None).await?;
            expected.insert(step.key.to_vec(), Some(value_crc(CONCURRENT)));
        }
        undo.apply(&steps, &mut left).await?;
        // A key that expires after the preview has changed too.
        let leased = keys(live).into_iter().filter(|(key, crc)| crc.is_none() && left.iter().any(|it| it.0 == *key));
        expected.extend(leased);

        let all = client.get("", Some(GetOptions::new().with_all_keys())).await?;
        let found = BTreeMap::from_iter(all.kvs().iter().map(|kv| (kv.key().to_vec(), Some(value_crc(kv.value())))));
        match found
            .keys()
            .chain(expected.keys())
            .find(|key| ![found.get(*key), Some(&None)].contains(&expected.get(*key)))
        {
            Some(key) => {
                Err(format!("after an undo of \"{}\", \"{}\" is wrong", prefix.escape_ascii(), key.escape_ascii())
                    .into())
            }
            None => Ok(()),
        }
    }
}
