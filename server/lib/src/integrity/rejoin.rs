//! Automatic rejoin of a member whose WAL or checkpoint is unreadable. The member has lost its votes and the entries
//! that it acknowledged, so it joins under a new ID, as with `--replace`.
//!
//! This happens only if the cluster has a leader without this member. Until then, the member does not tell its peers
//! that its log is gone. A peer that has lost its last write may be waiting for exactly that report, and this member's
//! WAL may hold the only other copy of that write. Only an operator may give it up, with `--replace`.
//!
//! Nothing is deleted: the old files are renamed with the suffix [`ASIDE`]. While such files exist the member does not
//! rejoin again, because a disk that keeps failing needs an operator's attention.
//!
//! The steps are:
//!
//! 1. The cluster adds the replacement member. If it is asked again, it returns the same replacement.
//! 2. A marker file records the rejoin. A startup that finds this file resumes the procedure.
//! 3. The WAL segments are renamed, and then the checkpoints.
//! 4. The data directory is initialized, and the marker file is removed.

use std::io;
use std::time::Duration;

use evenkeel_proto::peer::query::Question;
use evenkeel_proto::peer::{Query, QueryAnswer, WhoIsThere};
use evenkeel_proto::store as pb;
use evenkeel_raft::{Entry, Index, Payload};
use evenkeel_storage::checkpoint::{CHECKPOINT_DIR, DELTA_SUFFIX};
use evenkeel_storage::wal::{Dump, Dumped, WAL_DIR};
use evenkeel_storage::{Disk, LogStart, OpenMode, ReadPriority};
use prost::Message;

use crate::cluster::{apply, join};
use crate::config::Config;
use crate::env::Env;
use crate::error::ServeError;
use crate::member::incarnation::{Record, files};
use crate::member::{Ids, address};
use crate::state::Cluster;

/// The suffix given to the corrupt member's files.
pub const ASIDE: &str = ".damaged";
const CANNOT_REJOIN: &str = "this member cannot rejoin automatically";
const NOTE: &str = "rejoining";
/// How many times to query the peers. They may be holding an election, if this member was the leader.
const ROUNDS: u32 = 3;
/// How long to wait for one peer's response.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

/// The membership as reported by a peer, with this member's old ID in `from`.
pub struct Plan(QueryAnswer);

impl Plan {
    /// Queries the members that the `checkpoint`, the WAL and `--initial-cluster` name. Returns `None` if this member must
    /// not rejoin automatically.
    pub async fn make(config: &Config, env: &Env, ids: Ids, checkpoint: Option<(LogStart, Cluster)>) -> Option<Plan> {
        let allowed = config.checks.repair && config.checks.rejoin && !config.force_new_cluster;
        if !allowed {
            return None;
        }
        let names = [env.disk.list(CHECKPOINT_DIR).await.ok()?, env.disk.list(WAL_DIR).await.unwrap_or_default()];
        if names.iter().flatten().any(|name| name.ends_with(ASIDE)) {
            tracing::error!(
                "this member was corrupt before, and does not rejoin automatically while its *{ASIDE} files exist"
            );
            return None;
        }
        let own = &config.initial_advertise_peer_urls;
        let mut urls = stored_peer_urls(env, checkpoint).await;
        urls.extend(config.initial_cluster.iter().flat_map(|(_, urls)| urls.clone()));
        urls.retain(|url| !own.contains(url));
        urls.sort_unstable();
        urls.dedup();
        let Some(answer) = confirmed_members(config, env, ids, &urls).await else {
            match urls.is_empty() {
                true => {
                    tracing::warn!(
                        "{CANNOT_REJOIN}: it knows no other member; if there is one, add it to --initial-cluster"
                    )
                }
                false => tracing::error!(
                    asked = ?urls,
                    "{CANNOT_REJOIN}: none of the other members has a leader. Start those that are down, and then start this \
                     member again. If they are all running and wait for this member, replace it with --replace"
                ),
            }
            return None;
        };
        // A copy of the data directory that is started at other URLs must not replace the member. A learner is removed
        // as soon as its replacement is added, so an earlier startup that stopped before it wrote the marker file has
        // left an unnamed learner at these URLs.
        let is_successor = |member: &pb::Member| answer.removed && member.is_learner && member.name.is_empty();
        let mut here = answer.members.iter().filter(|member| address::same(own, &member.peer_urls));
        if !here.any(|member| member.id == ids.member || is_successor(member)) {
            tracing::error!(urls = ?own, "{CANNOT_REJOIN}: the others do not list it at its --initial-advertise-peer-urls");
            return None;
        }
        Some(Plan(QueryAnswer { from: ids.member, ..answer }))
    }

    /// Loads the plan of a rejoin that an earlier startup did not finish, if there is one.
    pub async fn unfinished(disk: &dyn Disk) -> io::Result<Option<Plan>> {
        let file = match disk.open(NOTE, OpenMode::Read).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            file => file?,
        };
        let all = 0..file.len().await?;
        let bytes = file.read(vec![all], ReadPriority::One).await.pop().expect("an outcome for each range")?;
        Ok(Some(Plan(QueryAnswer::decode(bytes)?)))
    }

    /// The old ID of the corrupt member.
    pub fn predecessor(&self) -> u64 {
        self.0.from
    }

    /// Asks the cluster to add the replacement member. Returns the new IDs and the membership.
    pub async fn join(&self, config: &Config, env: &Env) -> Result<(Ids, Cluster, Record), ServeError> {
        let own = &config.initial_advertise_peer_urls;
        let mut initial_cluster = join::initial_cluster(config, own, &self.0);
        // This member's URLs may have been updated since the marker file was written.
        if initial_cluster.iter().all(|(name, _)| *name != config.name) {
            initial_cluster.push((config.name.clone(), own.clone()));
        }
        join::existing(&Config { replace: true, initial_cluster, ..config.clone() }, env, self.0.cluster_id).await
    }

    /// Writes the marker file and renames the WAL and checkpoint files, so that the data directory counts as empty.
    pub async fn set_aside(&self, disk: &dyn Disk) -> io::Result<()> {
        let draft = format!("{NOTE}.tmp");
        let file = disk.open(&draft, OpenMode::Create).await?;
        file.set_len(0).await?;
        file.write_at_and_sync(0, self.0.encode_to_vec().into()).await?;
        disk.rename(&draft, NOTE).await?;
        disk.sync_dir("").await?;
        for (folder, ending) in [(WAL_DIR, ".seg"), (CHECKPOINT_DIR, DELTA_SUFFIX), (CHECKPOINT_DIR, ".ckpt")] {
            for name in disk.list(folder).await?.iter().filter(|name| name.ends_with(ending)) {
                disk.rename(&format!("{folder}/{name}"), &format!("{folder}/{name}{ASIDE}")).await?;
            }
            disk.sync_dir(folder).await?;
        }
        Ok(())
    }

    /// Removes the marker file, once the data directory belongs to the replacement member.
    pub async fn finish(self, disk: &dyn Disk) -> io::Result<()> {
        disk.remove(NOTE).await?;
        disk.sync_dir("").await
    }
}

/// The peer URLs of the members in the checkpoint, and of those that the readable entries of the WAL have added since.
async fn stored_peer_urls(env: &Env, checkpoint: Option<(LogStart, Cluster)>) -> Vec<String> {
    let (segment, index) = checkpoint.as_ref().map_or((0, Index(0)), |(start, _)| (start.segment, start.index));
    let known = checkpoint.map(|(_, cluster)| cluster).unwrap_or_default();
    let mut changes = Vec::new();
    if let Ok(mut dump) = Dump::open(env.disk.clone(), segment).await {
        while let Ok(Some((_, item))) = dump.next_item().await {
            if let Dumped::Entry(entry @ Entry { payload: Payload::Config(_), .. }) = item {
                changes.push(entry);
            }
        }
    }
    let newest = apply::logged((index, &known), changes.iter()).last().unwrap_or_default();
    known.members.values().chain(newest.members.values()).flat_map(|info| info.peer_urls.clone()).collect()
}

/// The first response from one of `urls` that a leader has confirmed.
async fn confirmed_members(config: &Config, env: &Env, ids: Ids, urls: &[String]) -> Option<QueryAnswer> {
    // The corrupt files may be all that is left of another history.
    let incarnation = Some(files::read(&*env.disk, ids.cluster).await.ok()?.0.shared());
    let question = Query {
        cluster_id: ids.cluster,
        from: ids.member,
        incarnation,
        question: Some(Question::WhoIsThere(WhoIsThere {})),
    };
    let mut pause = Duration::ZERO;
    for _ in (0..ROUNDS).filter(|_| !urls.is_empty()) {
        env.clock.sleep(std::mem::replace(&mut pause, config.election_timeout)).await;
        for url in urls {
            if let Ok(answer) = join::ask_repeatedly(env, url, &question, QUERY_TIMEOUT).await
                && answer.confirmed
            {
                return Some(answer);
            }
        }
    }
    None
}
