//! Adds the timeline of an unrelated cluster to the archive. The agents must leave it alone, however old it becomes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel::env::NoopObserver;
use evenkeel_archive::Archive;
use evenkeel_archive::agent::{Agent, Settings};
use evenkeel_raft::NodeId;
use evenkeel_types::ids::member_id;

use super::env::Environment;
use super::{POLL_INTERVAL, Trial, Verdict};
use crate::cluster::connection::ROOT;
use crate::cluster::settings;
use crate::env::disk::SimDisk;
use crate::nemesis::side_cluster::{MACHINES, QUICK_DISK, SideCluster, client_url};

/// The time in which an agent must back up an empty cluster without faults.
const BACKUP_TIMEOUT: Duration = Duration::from_secs(10);

type Objects = BTreeMap<String, Bytes>;

impl Trial<'_> {
    /// Returns the added objects. It waits until the archive belongs to the agents' cluster, because they would otherwise need
    /// most of their endpoints to begin a timeline.
    pub(super) async fn add_unrelated_timeline(&self, id: &str) -> Verdict<Objects> {
        if !self.is_shared {
            return Ok(Objects::new());
        }
        let side = SideCluster::new(self.nemesis, id).await;
        let objects = self.back_up_new_cluster(&side).await;
        side.kill_all();
        drop(side);
        let objects = objects?;
        while self.env.time.now() < self.env.faults_until {
            if !self.reported.lock().expect("one thread").is_empty() {
                self.env.objects().extend(objects.clone());
                return Ok(objects);
            }
            self.env.time.sleep(POLL_INTERVAL).await;
        }
        Ok(Objects::new())
    }

    async fn back_up_new_cluster(&self, side: &SideCluster<'_>) -> Verdict<Objects> {
        let machine = MACHINES[0];
        let mut config = side.config(machine);
        config.initial_cluster.truncate(1);
        let member = NodeId(member_id(&config.initial_advertise_peer_urls, &config.initial_cluster_token, None));
        side.add(machine, member);
        let disk = SimDisk::new("unrelated", &self.env.draws, QUICK_DISK);
        side.start((machine, member), config, &disk, Arc::new(NoopObserver)).await?;
        side.serving(machine).await?;

        let env = Arc::new(Environment::new(&self.env.draws, &self.env.time, self.env.is_encrypted));
        let archive = Archive { storage: env.clone(), cipher: env.clone(), mutants: self.archive.mutants };
        let settings = Settings {
            endpoints: vec![client_url(machine)],
            options: side.client_options(Some(ROOT)),
            ..settings::of_agent(&|what, count| side.below(what, count))
        };
        let agent = Agent::new(archive, settings, env.clone());
        let restorable = async {
            while agent.status().restorable.is_none() {
                env.time.sleep(POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            ended = agent.run() => Err(format!("the agent of a new cluster has exited with {ended:?}").into()),
            () = restorable => Ok(env.objects().clone()),
            () = env.time.sleep(BACKUP_TIMEOUT) => Err(format!("the agent of a new cluster is stuck at {:?}", agent.status()).into()),
        }
    }

    /// Checks that the added objects are unchanged, and removes them.
    pub(super) fn remove_unrelated_timeline(&self, added: &Objects) -> Verdict {
        for (name, bytes) in added {
            if self.env.objects().remove(name).as_ref() != Some(bytes) {
                return Err(
                    format!("an agent has deleted or changed {name}, which belongs to an unrelated cluster").into()
                );
            }
        }
        Ok(())
    }
}
