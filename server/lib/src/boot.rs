//! Startup: bootstraps a new cluster, joins an existing one, or recovers a member from its data directory.
//!
//! A directory counts as initialized once it contains a checkpoint. Initialization creates the WAL first and writes the
//! checkpoint of the empty state last, so a crash in between leaves the directory uninitialized.
//!
//! Recovery loads the newest intact checkpoint without reading any values, and then reads the WAL from the segment that
//! the checkpoint names. `integrity/wal.rs` decides what happens if the end of the WAL is lost. The member's identity
//! comes from its data, so the bootstrap flags are ignored. The commit index is not stored: the member starts at the
//! checkpoint's index, and applies the later entries again once a leader reports them as committed.

mod blank;
mod open_wal;
#[cfg(all(test, not(madsim)))]
mod tests;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_history::table::{self, Start, Startup};
use evenkeel_mvcc::{Store, ValueRef};
use evenkeel_raft::types::SnapshotMeta;
use evenkeel_raft::{Entry, HardState, Index, Raft, Restored, Term, mutant};
use evenkeel_storage::checkpoint::{CHECKPOINT_DIR, stored_identity};
use evenkeel_storage::wal::{Identity, Options};
use evenkeel_storage::{LogStart, Recovered, ValueLocation, Wal, WalError, guard, is_out_of_space};
use evenkeel_types::thresholds;

use crate::cluster::join::{self, Others};
use crate::cluster::{self, bootstrap, force_check, force_new, refused, restore_check};
use crate::config::{ClusterState, Config};
use crate::disk::checkpoint;
use crate::disk::delta::Skipped;
use crate::env::{Env, Event};
use crate::error::ServeError;
use crate::integrity::contradiction;
use crate::integrity::log_samples::{self, LogSamples};
use crate::integrity::rejoin::{ASIDE, Plan};
use crate::integrity::wal;
use crate::member::incarnation::{Record, files, random};
use crate::member::{Ids, failpoint, space};
use crate::release::{self, Release};
use crate::state::{Cluster, State};

/// How often a starting member whose disk is full tries again.
const FULL_DISK_PAUSE: Duration = Duration::from_secs(1);

/// A member that has been recovered or initialized, and is ready to run.
pub struct Booted {
    /// Its cluster ID and member ID.
    pub ids: Ids,
    /// Its cluster incarnation.
    pub incarnation: Record,
    /// The samples of its committed entries.
    pub samples: LogSamples,
    /// Its Raft state machine.
    pub raft: Raft,
    /// Its WAL.
    pub wal: Wal,
    /// Its state as of its newest checkpoint.
    pub state: State,
    /// The storage version of that checkpoint.
    pub storage: Release,
    /// The WAL location of the payload of each Raft entry.
    pub places: Vec<(Index, ValueLocation)>,
    /// The entries whose payloads are only in the WAL.
    pub evicted: Vec<(Index, ValueRef)>,
    /// Whether it has just rejoined the cluster as the replacement for a corrupt member.
    pub has_rejoined: bool,
}

/// The ID of an initial member, computed as in etcd.
pub fn member_id(peer_urls: &[String], token: &str) -> u64 {
    cluster::member_id(peer_urls, token, None)
}

/// What the flags ask for in a directory with this state.
fn startup(config: &Config, state: table::State) -> Startup {
    let start = match config.initial_cluster_state {
        _ if config.force_new_cluster => Start::Force,
        ClusterState::New => Start::New,
        ClusterState::Existing => Start::Existing,
    };
    table::on_start(state, start)
}

/// Bootstraps a cluster, joins one, or recovers from the data directory.
pub async fn boot(config: &Config, env: &Env) -> Result<Booted, ServeError> {
    if !guard::install(&*env.disk).await.map_err(|e| bad_data(config, format!("{}: {e}", guard::GUARD)))? {
        tracing::warn!(
            "the disk is too full to create the file member/snap; if etcd is started on this directory, it erases it"
        );
    }
    if contradiction::was_found(config, &*env.disk).await.map_err(|e| bad_data(config, e))?
        && let Startup::Refuse(refusal) = startup(config, table::State::Contradicted)
    {
        return Err(bad_data(config, refusal.message(&config.data_dir)));
    }
    if config.checks.rejoin
        && let Some(plan) = Plan::unfinished(&*env.disk).await.map_err(|e| bad_data(config, e))?
    {
        match stored_identity(&*env.disk).await.map_err(|e| bad_data(config, e))? {
            Some(stored) if stored.member_id != plan.predecessor() => {
                plan.finish(&*env.disk).await.map_err(|e| bad_data(config, e))?
            }
            stored => return rejoin(config, env, plan, stored.is_some()).await,
        }
    }
    let Identified { ids, cluster, incarnation, needs_repair } = identify(config, env).await?;
    let identity = Identity { cluster_id: ids.cluster, member_id: ids.member };
    let (booted, known) = match checkpoint::newest(&env.disk, identity, config.mutants).await {
        Ok(None) => return initialise(config, env, ids, cluster, incarnation).await,
        Ok(Some(found)) => {
            let known = (found.start, found.state.cluster().clone());
            (recover(config, env, ids, incarnation, needs_repair, found).await, Some(known))
        }
        Err(error) if config.checks.rejoin && checkpoint::all_damaged(&*env.disk, identity).await => {
            (Err(damaged(config, error)), None)
        }
        Err(error) => return Err(bad_data(config, error)),
    };
    let Err(ServeError::Damaged(reason)) = booted else { return booted };
    let Some(plan) = Plan::make(config, env, ids, known).await else { return Err(ServeError::Damaged(reason)) };
    let id = format!("{:x}", ids.member);
    tracing::error!(
        local_member_id = id,
        reason,
        "this member cannot start from its data, which is corrupt; it comes back by itself, rejoining the cluster as \
         a new member"
    );
    rejoin(config, env, plan, true).await
}

/// Joins the cluster as a replacement for the corrupt member that owned this directory.
async fn rejoin(config: &Config, env: &Env, plan: Plan, has_its_files: bool) -> Result<Booted, ServeError> {
    let (ids, cluster, incarnation) = plan.join(config, env).await?;
    if has_its_files {
        let set_aside =
            || async { plan.set_aside(&*env.disk).await.map_err(|e| (bad_data(config, &e), is_out_of_space(&e))) };
        mutant!(config.mutants, RejoinExitsWhenFull => set_aside().await.map_err(|(error, _)| error)?);
        while_disk_is_full(env, set_aside).await?;
    }
    let booted = initialise(config, env, ids, cluster, incarnation).await?;
    mutant!(config.mutants, RejoinKeepsMarker => return Ok(Booted { has_rejoined: true, ..booted }));
    plan.finish(&*env.disk).await.map_err(|e| bad_data(config, e))?;
    tracing::warn!(
        "the corrupt files have been kept; check the disk, then move this member's *{ASIDE} files elsewhere"
    );
    Ok(Booted { has_rejoined: true, ..booted })
}

/// Who a starting member is.
struct Identified {
    ids: Ids,
    /// The initial cluster. It is empty if the member has data.
    cluster: Cluster,
    incarnation: Record,
    /// Whether one of the two stored copies of the incarnation needs a repair.
    needs_repair: bool,
}

/// Takes the identity from the directory, or else from the flags and the peers.
async fn identify(config: &Config, env: &Env) -> Result<Identified, ServeError> {
    if let Some(stored) = stored_identity(&*env.disk).await.map_err(|e| bad_data(config, e))? {
        let ids = Ids { cluster: stored.cluster_id, member: stored.member_id };
        let (incarnation, is_intact) = stored_incarnation(config, env, ids).await?;
        // Reading the WAL takes time, and otherwise makes no difference here.
        let log_is_empty = incarnation.is_superseded() && blank::is_blank(config, env, ids).await;
        match startup(config, table::State::of(&incarnation, log_is_empty)) {
            Startup::Discard => blank::discard(&*env.disk).await.map_err(|e| bad_data(config, e))?,
            Startup::Refuse(refusal) => return Err(refused(config, refusal)),
            _ => return Ok(Identified { ids, cluster: Cluster::default(), incarnation, needs_repair: !is_intact }),
        }
    }
    let identified = identify_new(config, env).await;
    // The advice for an empty directory would destroy the WAL of a member that has lost only its checkpoint.
    if identified.is_err()
        && let Err(error @ WalError::NotEmpty { .. }) = Wal::discard(&*env.disk).await
    {
        return Err(bad_data(config, error));
    }
    let (ids, cluster, incarnation) = identified?;
    Ok(Identified { ids, cluster, incarnation, needs_repair: false })
}

/// Determines the IDs, the initial cluster and the incarnation for a directory without a checkpoint.
async fn identify_new(config: &Config, env: &Env) -> Result<(Ids, Cluster, Record), ServeError> {
    match startup(config, table::State::Empty) {
        Startup::Bootstrap => found_cluster(config, env).await,
        Startup::Join => {
            // As in etcd, --initial-advertise-peer-urls is not checked: the cluster already knows this member's URLs.
            let config = &join::without_repeated_urls(config);
            bootstrap::own_urls(config)?;
            join::existing(config, env, 0).await
        }
        Startup::Refuse(refusal) => Err(refused(config, refusal)),
        other => unreachable!("{other:?} needs data"),
    }
}

/// Derives the IDs, the initial cluster and the incarnation from the flags, unless a peer objects.
async fn found_cluster(config: &Config, env: &Env) -> Result<(Ids, Cluster, Record), ServeError> {
    let ask = async |ids| join::may_bootstrap(config, env, ids).await.map_err(|refusal| refused(config, refusal));
    bootstrap::check_own_urls(config, env).await?;
    let initial_members = bootstrap::initial_members(config)?;
    // Earlier builds derived IDs from URLs as they were spelled, not from their canonical form. The other members may have
    // bootstrapped the cluster with those IDs.
    let spelled = bootstrap::initial_members_as_spelled(config)?;
    let others = ask(initial_members.0).await?;
    let is_spelled =
        others == Others::Silent && spelled.0 != initial_members.0 && ask(spelled.0).await? == Others::There;
    let (ids, cluster) = if is_spelled { spelled } else { initial_members };
    Ok((ids, cluster, Record::bootstrapped(ids.cluster).with_founder(ids.member, random(env))))
}

/// Reads the incarnation of a member that has data, and whether both copies were intact.
async fn stored_incarnation(config: &Config, env: &Env, ids: Ids) -> Result<(Record, bool), ServeError> {
    let unreadable = |error| {
        bad_data(
            config,
            format!(
                "{error}; check the disk, and copy member/incarnation from a peer. In a cluster of one member, delete both copies"
            ),
        )
    };
    files::read(&*env.disk, ids.cluster).await.map_err(unreadable)
}

async fn store_incarnation(config: &Config, env: &Env, record: &Record) -> Result<(), ServeError> {
    let write =
        || async { files::write(&*env.disk, record).await.map_err(|e| (bad_data(config, &e), is_out_of_space(&e))) };
    while_disk_is_full(env, write).await
}

/// Recovers from a checkpoint and the WAL that follows it.
async fn recover(
    config: &Config,
    env: &Env,
    ids: Ids,
    mut incarnation: Record,
    repairs_incarnation: bool,
    found: checkpoint::Loaded,
) -> Result<Booted, ServeError> {
    let disk = &env.disk;
    if startup(config, table::State::of(&incarnation, false)) == Startup::AwaitOldMembers {
        let record =
            restore_check::await_old_members(config, env, &incarnation, ids.member, found.state.cluster()).await;
        incarnation = record.with_founder(ids.member, random(env));
        store_incarnation(config, env, &incarnation).await?;
    }
    // The checkpoint is visible, but the directory sync that should have made it durable may have failed and ended the
    // previous process. Sync it now, because WAL segments will be deleted in reliance on it.
    let directory = CHECKPOINT_DIR;
    mutant!(config.mutants, CheckpointNameNotSynced => let directory = "");
    disk.sync_dir(directory).await.map_err(|e| bad_data(config, e))?;
    let storage = release::admit(config.release, found.storage, found.state.cluster().version)
        .map_err(|e| bad_data(config, e))?;
    report_skipped_delta(env, &found);
    failpoint!(env, "boot.before_wal");
    let survey = open_wal::read(config, env, ids, found.start).await?;
    let before = cluster_after(&found.state, survey.entries());
    let left = match config.force_new_cluster {
        true => force_check::check(config, env, ids, &incarnation, &before, survey.last()).await,
        false => Ok(force_check::Left::default()),
    };
    let left = left.map_err(|refusal| refused(config, refusal))?;
    // A start without the flag only completes an interrupted recovery, whose own entry is no data.
    let last_without_data = if config.force_new_cluster { Index(0) } else { Index(1) };
    let has_data = last_without_data < survey.last().index;
    let has_peers = !config.force_new_cluster && wal::has_other_voters(&before.configuration, ids.member);
    let (mut wal, mut recovered, mut evicted) = open_wal::open(config, env, ids, survey, &found, has_peers).await?;
    let missing = wal.missing_entries().filter(|_| has_peers);
    failpoint!(env, "boot.wal_read");
    if repairs_incarnation
        && let Err(error) = files::write(&**disk, &incarnation).await
        && !is_out_of_space(&error)
    {
        return Err(bad_data(config, error));
    }
    repair_checkpoint(config, env, ids, &found, storage, &recovered).await?;
    let proven = proven_hard_state(recovered.hard_state, found.start.term, ids);
    mutant!(config.mutants, CheckpointTermIgnored, differs proven != recovered.hard_state =>
        let proven = recovered.hard_state);
    recovered.hard_state = proven;
    if config.force_new_cluster {
        force_new::begin(ids, config, &found.state, &mut wal, &mut recovered).await?;
    }
    if config.force_new_cluster
        || force_new::just_forced(ids.member, &recovered).is_some_and(|it| incarnation.forced_term() < it)
    {
        let forced = incarnation.forced(random(env), recovered.hard_state.term.0, has_data, left.peer_urls);
        incarnation = forced.taking_over(&left.taken_over).with_founder(ids.member, random(env));
        store_incarnation(config, env, &incarnation).await?;
        contradiction::resolve(&*env.disk).await.map_err(|e| bad_data(config, e))?;
    }
    // After this member was removed, it may have become a cluster of its own through --force-new-cluster.
    let newest = force_new::newest_configuration(&found.state, &recovered);
    if found.state.cluster().removed.contains(&ids.member)
        && !newest.members().contains(&evenkeel_raft::NodeId(ids.member))
    {
        return Err(ServeError::Refused(cluster::REMOVED.into()));
    }
    let known = cluster_after(&found.state, &recovered.entries);
    bootstrap::check_not_running(config, env, ids, &incarnation, &known).await?;
    bootstrap::compare(config, env, ids, &known).await?;
    let places = recovered.entries.iter().map(|(entry, place)| (entry.index, *place)).collect();
    let restored = Restored {
        hard_state: recovered.hard_state,
        snapshot: meta(&found.state),
        entries: recovered.entries.into_iter().map(|(entry, _)| entry).collect(),
        first_prev_term: recovered.base.1,
        applied: found.start.index,
    };
    let mut raft = Raft::new(core_config(config, ids, env.seed), restored);
    evicted.retain(|(index, _)| (raft.first_index()..=raft.last_index()).contains(index));
    evicted.iter().for_each(|(index, payload)| raft.mark_evicted(*index, payload.len as usize));
    missing.into_iter().for_each(|missing| raft.set_missing_entries(missing));
    note_if_only_member(&raft, ids, &mut wal);
    let samples = LogSamples::load(&**disk, &raft).await;
    let committed = samples.newest();
    mutant!(config.mutants, enabled LogSamplesIgnored | RestartForgetsCommits => let committed = Index(0));
    raft.protect_committed(committed);
    Ok(Booted {
        ids,
        incarnation,
        samples,
        raft,
        wal,
        state: found.state,
        storage,
        places,
        evicted,
        has_rejoined: false,
    })
}

fn report_skipped_delta(env: &Env, found: &checkpoint::Loaded) {
    if let Some(Skipped::Unreadable(problem) | Skipped::Inconsistent(problem)) = &found.skipped {
        tracing::error!(
            problem,
            "an incremental checkpoint cannot be used, so its entries are replayed. Check the disk"
        );
    }
    if let Some(Skipped::Inconsistent(reason)) = &found.skipped {
        env.observer.observe(Event::Distrusted { reason });
    }
}

/// Rewrites a checkpoint that had a flipped bit, or that the `recovered` WAL no longer continues.
async fn repair_checkpoint(
    config: &Config,
    env: &Env,
    ids: Ids,
    found: &checkpoint::Loaded,
    storage: Release,
    recovered: &Recovered,
) -> Result<(), ServeError> {
    let disk = &env.disk;
    if found.was_corrected {
        let identity = options(config, ids).identity;
        checkpoint::rewrite(disk, identity, found.base).await.map_err(|e| bad_data(config, e))?;
    }
    // If the WAL has lost entries that a delta covers, the full checkpoint is no longer enough.
    if found.base < found.start.index && recovered.base.0 == found.start.index {
        Box::pin(checkpoint::merge_deltas(disk, ids, found, storage)).await.map_err(|e| bad_data(config, e))?;
    }
    Ok(())
}

/// The membership at the end of the Raft log.
fn cluster_after(state: &State, entries: &[(Entry, ValueLocation)]) -> Cluster {
    let logged = cluster::apply::logged(state.members(), entries.iter().map(|(entry, _)| entry));
    logged.last().expect("there is at least the applied configuration")
}

fn note_if_only_member(raft: &Raft, ids: Ids, wal: &mut Wal) {
    if raft.configuration().members().into_iter().eq([evenkeel_raft::NodeId(ids.member)]) {
        wal.set_only_member();
    }
}

/// Creates the WAL and writes the first checkpoint.
async fn initialise(
    config: &Config,
    env: &Env,
    ids: Ids,
    cluster: Cluster,
    incarnation: Record,
) -> Result<Booted, ServeError> {
    let state = State::new(Store::new(), cluster);
    let storage = state.cluster().level();
    let mut wal = while_disk_is_full(env, || create_files(config, env, ids, &state, &incarnation)).await?;
    let restored = Restored {
        hard_state: HardState::default(),
        snapshot: meta(&state),
        entries: Vec::new(),
        first_prev_term: Term(0),
        applied: Index(0),
    };
    let raft = Raft::new(core_config(config, ids, env.seed), restored);
    note_if_only_member(&raft, ids, &mut wal);
    Ok(Booted {
        ids,
        incarnation,
        samples: LogSamples::default(),
        raft,
        wal,
        state,
        storage,
        places: Vec::new(),
        evicted: Vec::new(),
        has_rejoined: false,
    })
}

/// Repeats `attempt` while it fails because the disk is full, which the second part of its error says. Like a running member,
/// a new one waits for the operator to free space.
async fn while_disk_is_full<T, F>(env: &Env, attempt: impl Fn() -> F) -> Result<T, ServeError>
where
    F: Future<Output = Result<T, (ServeError, bool)>>,
{
    loop {
        match attempt().await {
            Err((error, true)) => {
                tracing::error!(%error, "the disk is full, so this member cannot create its files yet; free some space");
                env.clock.sleep(FULL_DISK_PAUSE).await;
            }
            outcome => return outcome.map_err(|(error, _)| error),
        }
    }
}

/// Creates the WAL, the incarnation files and the first checkpoint. The error says whether the disk was full.
async fn create_files(
    config: &Config,
    env: &Env,
    ids: Ids,
    state: &State,
    incarnation: &Record,
) -> Result<Wal, (ServeError, bool)> {
    let disk = &env.disk;
    // A WAL without a checkpoint is left over from an interrupted initialization. Nothing in it was ever acknowledged.
    Wal::discard(&**disk).await.map_err(|e| (bad_data(config, e), false))?;
    let is_joining = state.cluster().configuration.members().is_empty();
    let wal = match is_joining {
        true => Wal::create_for_large_commits(Arc::clone(disk), options(config, ids)).await,
        false => Wal::create(Arc::clone(disk), options(config, ids)).await,
    };
    let wal = wal.map_err(|error| {
        let is_full = matches!(&error, WalError::NoRoom { .. })
            || matches!(&error, WalError::Io { source, .. } if is_out_of_space(source));
        (bad_data(config, error), is_full)
    })?;
    // Only now is it certain that the directory has no data. The samples of a previous member may be left.
    _ = disk.remove(log_samples::FILE).await;
    files::write(&**disk, incarnation).await.map_err(|e| (bad_data(config, &e), is_out_of_space(&e)))?;
    let written = checkpoint::write_initial(disk, ids, state, LogStart::BEGINNING).await;
    written.map_err(|error| (bad_data(config, &error), space::is_checkpoint_out_of_space(&error)))?;
    Ok(wal)
}

/// Wraps an error with the path of the data directory.
pub(crate) fn bad_data(config: &Config, error: impl fmt::Display) -> ServeError {
    ServeError::Data(format!("data directory {}: {error}", config.data_dir))
}

fn damaged(config: &Config, error: impl fmt::Display) -> ServeError {
    ServeError::Damaged(bad_data(config, error).to_string())
}

pub(crate) fn options(config: &Config, ids: Ids) -> Options {
    Options {
        segment_bytes: config.wal_segment_bytes,
        identity: Identity { cluster_id: ids.cluster, member_id: ids.member },
        cache_bytes: config.value_cache_bytes,
        mutants: config.mutants,
    }
}

fn meta(state: &State) -> SnapshotMeta {
    let (index, term) = state.store.applied();
    SnapshotMeta { index: Index(index), term: Term(term), configuration: state.cluster().configuration.clone() }
}

fn core_config(config: &Config, ids: Ids, seed: u64) -> evenkeel_raft::Config {
    let limits = &config.limits;
    // A window that overflows the send queue is lost, and the follower then gets only one probe per heartbeat interval.
    let queued_messages = thresholds::PEER_QUEUE.get() / 2;
    let queued_bytes = thresholds::PEER_QUEUE_BYTES.get() / 4;
    mutant!(config.mutants, WindowOverflowsQueue => let (queued_messages, queued_bytes) = (usize::MAX, usize::MAX));
    evenkeel_raft::Config {
        id: evenkeel_raft::NodeId(ids.member),
        election_ticks: config.election_ticks(),
        heartbeat_ticks: 1,
        pre_vote: config.pre_vote,
        check_quorum: config.check_quorum,
        max_message_bytes: limits.append_bytes,
        max_inflight_messages: limits.inflight_appends.min(queued_messages),
        max_inflight_bytes: limits.inflight_bytes.min(queued_bytes),
        max_uncommitted_bytes: limits.uncommitted_bytes,
        max_committed_batch_bytes: limits.committed_bytes,
        max_waiting_reads: limits.read_indexes,
        seed,
        mutants: config.mutants,
    }
}

/// Combines the WAL's hard state with the term of the checkpoint. The batch with the term can be lost while the
/// checkpoint survives, for example if it is the last write of a restore. The vote is then unknown, so the member must
/// not cast another one in that term.
pub(crate) fn proven_hard_state(stored: HardState, term: Term, ids: Ids) -> HardState {
    if stored.term < term { HardState { term, vote: Some(evenkeel_raft::NodeId(ids.member)) } } else { stored }
}

impl Booted {
    /// Reports the recovered state to the observer.
    pub fn announce(&self, config: &Config, env: &Env) {
        tracing::info!(
            incarnation = %self.incarnation,
            term = self.raft.hard_state().term.0,
            last_index = self.raft.last_index().0,
            checkpoint_index = self.raft.applied().0,
            "opened the data directory"
        );
        let base = self.raft.first_index().prev().0;
        let log: Vec<_> = (base..=self.raft.last_index().0)
            .filter_map(|index| Some((Index(index), self.raft.term_at(Index(index))?)))
            .collect();
        env.observer.observe(Event::Booted {
            hard_state: self.raft.hard_state(),
            last_index: self.raft.last_index(),
            last_term: self.raft.term_at(self.raft.last_index()).unwrap_or_default(),
            applied: self.raft.applied(),
            revision: self.state.store.revision().0,
            state_hash: self.state.content_hash(),
            storage: self.storage,
            release: config.release,
            log: &log,
        });
    }
}
