//! Offline access to the data directory of a stopped member: inspects it, verifies it ([`check`]), and makes it usable
//! again after data loss. [`salvage`] reads a directory that is too damaged for that.

pub mod check;
pub mod older_copy;
pub mod salvage;

use std::collections::BTreeSet;
use std::error::Error;
use std::sync::Arc;

use evenkeel_mvcc::{Command, Revision, Store};
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_raft::{Entry, Index, Mutants, Payload, Position};
use evenkeel_storage::checkpoint::stored_identity;
use evenkeel_storage::wal::{Dump, Identity, Salvage, Survey};
use evenkeel_storage::{Disk, Options, Wal, WalError, guard};
use prost::Message;

use crate::cluster::apply::logged;
use crate::cluster::started;
use crate::disk::checkpoint::{self, Loaded};
use crate::integrity::contradiction;
use crate::integrity::wal::{has_other_voters, last_values, refusal};
use crate::member::Ids;
use crate::member::incarnation::{ABANDONED, Record, SUPERSEDED, files};
use crate::metrics::RequestKind;
use crate::state::hash_kv::hash_kv;
use crate::state::lookup::NoValues;
use crate::state::replay::{ReplayError, replay};
use crate::state::values::ValueReader;
use crate::state::{Cluster, State, auth};

/// The advice for a directory that [lacks its WAL](Directory::lacks_wal).
pub const NO_WAL: &str =
    "member/wal has no segment at all. If the WAL is on a disk of its own (--wal-dir), mount that disk.";

/// A directory whose checkpoint has been read.
pub struct Directory {
    disk: Arc<dyn Disk>,
    /// The cluster ID and member ID of its owner.
    pub ids: Ids,
    /// Its cluster incarnation.
    pub incarnation: Record,
    /// The newest intact checkpoint.
    pub checkpoint: Loaded,
    /// The WAL from the checkpoint onward, or the error if not even its first segment can be read.
    pub wal: Result<Survey, WalError>,
    /// If the member has stopped because the cluster has continued with another history: the error, with advice.
    pub contradiction: Option<&'static str>,
    refusal: Option<String>,
}

/// What [`Directory::accept_loss`] has done.
pub struct Accepted {
    /// The newest entry that was kept.
    pub last: Position,
    /// The highest index that the log is known to have reached.
    pub highest: Index,
    /// The kinds of the changes to users, roles and authentication that are known to be discarded.
    pub auth_changes: BTreeSet<String>,
}

impl Directory {
    /// Reads the checkpoint and the WAL, and changes nothing. Fails if there is no usable checkpoint.
    pub async fn read(disk: Arc<dyn Disk>) -> Result<Directory, String> {
        const NO_CHECKPOINT: &str =
            "there is no checkpoint; either no member has started here, or member/checkpoint is lost";
        let identity = stored_identity(&*disk).await.map_err(|error| error.to_string())?.ok_or(NO_CHECKPOINT)?;
        let checkpoint = checkpoint::newest(&disk, identity, Mutants::NONE).await?.ok_or(NO_CHECKPOINT)?;
        let wal = Wal::survey(disk.clone(), Options::new(identity), checkpoint.start).await;
        let is_marked = contradiction::is_marked(&*disk).await.map_err(|error| error.to_string())?;
        let ids = Ids { cluster: identity.cluster_id, member: identity.member_id };
        let contradiction = is_marked.then_some(contradiction::LEADER_LACKS_ENTRIES);
        let (incarnation, _) = files::read(&*disk, ids.cluster).await.map_err(|error| error.to_string())?;
        let is_blank = incarnation.is_superseded() && checkpoint.is_blank(&disk, Options::new(identity)).await;
        let stop = if is_blank { ABANDONED } else { SUPERSEDED };
        let contradiction = contradiction.or(incarnation.is_superseded().then_some(stop));
        let mut directory = Directory { disk, ids, incarnation, checkpoint, wal, contradiction, refusal: None };
        let has_other_voters = directory.has_other_voters();
        directory.refusal = match &directory.wal {
            Ok(survey) => refusal(survey, &directory.checkpoint, has_other_voters).await.map(|error| error.to_string()),
            Err(error) => Some(error.to_string()),
        };
        Ok(directory)
    }

    /// See [`Record::resumed`]. Returns false if there is nothing to do.
    pub async fn resume(self) -> Result<bool, String> {
        let Some(record) = self.incarnation.resumed() else { return Ok(false) };
        files::write(&*self.disk, &record).await.map(|()| true).map_err(|error| error.to_string())
    }

    /// The members whose [first start](started) this one has recorded.
    pub(crate) async fn recorded_starts(&self) -> Result<BTreeSet<u64>, String> {
        started::recorded_on(&*self.disk).await.map_err(|error| error.to_string())
    }

    /// The cluster as the newest readable entry describes it, committed or not.
    pub fn cluster(&self) -> Cluster {
        let entries = self.wal.iter().flat_map(Survey::entries).map(|(entry, _)| entry);
        self.cluster_after(entries)
    }

    /// Whether the cluster has another voting member, which may have the entries that this one has lost.
    pub fn has_other_voters(&self) -> bool {
        has_other_voters(&self.cluster().configuration, self.ids.member)
    }

    /// Whether the cluster has any other member. A learner cannot repair this one, but may have what it has lost.
    pub fn has_other_members(&self) -> bool {
        self.cluster().configuration.members().iter().any(|id| id.0 != self.ids.member)
    }

    /// Whether no WAL segment is there at all, as when the disk of `--wal-dir` is not mounted.
    pub async fn lacks_wal(&self) -> bool {
        Dump::open(self.disk.clone(), 0).await.is_ok_and(|dump| dump.segments_left() == 0)
    }

    /// The newest entry that can be read. That includes intact entries beyond a corruption, which accepting the loss keeps.
    pub async fn last(&self) -> Result<Position, String> {
        match &self.wal {
            Ok(survey) if survey.loss().is_none() => Ok(survey.last()),
            _ => Ok(self.readable().await?.last()),
        }
    }

    /// The state after all readable entries, committed or not.
    pub async fn replay(&self) -> Result<State, String> {
        self.try_replay().await?.map_err(|error| error.to_string())
    }

    async fn try_replay(&self) -> Result<Result<State, ReplayError>, String> {
        let survey = self.wal.as_ref().map_err(ToString::to_string)?;
        let mut state = self.checkpoint.state.clone();
        let values = ValueReader::new(survey.values(), &Store::new()).map_err(|error| error.to_string())?;
        // Insert the final members first, so that the entries in which they publish their names can be applied.
        state.change_cluster(|cluster| cluster.members = self.cluster().members);
        Ok(replay(state, survey.entries(), &values).await)
    }

    /// Computes `HashKV` of the checkpoint up to `revision`, as a member would whose compact revision is `compacted`.
    pub async fn hash_kv(&self, revision: i64, compacted: i64) -> Result<u32, String> {
        let survey = self.wal.as_ref().map_err(ToString::to_string)?;
        let mut store = self.checkpoint.state.store.clone();
        let (index, term) = store.applied();
        let Ok(_) = store.apply(index + 1, term, &Command::Compact { revision: Revision(compacted) }, &NoValues);
        let values = ValueReader::new(survey.values(), &Store::new()).map_err(|error| error.to_string())?;
        hash_kv(&store, self.checkpoint.state.bump, revision, &values)
            .await
            .map(|found| found.hash)
            .map_err(|error| error.to_string())
    }

    /// The first entry that needs a lost value. A member stops at this entry unless a peer supplies the value. The entries
    /// can be applied only if there is no [refusal](Directory::refusal), so accepting another loss may reveal such an entry.
    pub async fn blocking_entry(&self) -> Option<Index> {
        if self.refusal().is_some() {
            return None;
        }
        self.try_replay().await.ok()?.err().filter(|error| error.needs_lost_value).map(|error| error.index)
    }

    /// The reason why a member cannot start from this directory, if there is one.
    pub fn refusal(&self) -> Option<String> {
        self.refusal.clone()
    }

    /// Discards what cannot be read, so that a member can start from the rest. Returns `None` if nothing has to be
    /// discarded. Unless `force` is set, it fails when the entries may exist elsewhere: on other members, or on a disk
    /// that is not mounted. It also fails then if it would undo a change to users, roles or authentication.
    pub async fn accept_loss(self, force: bool) -> Result<Option<Accepted>, String> {
        // A WAL that ends before the checkpoint keeps only a member without peers from starting, as a forced one is.
        let is_outdated = |survey: &Survey| force && self.checkpoint.follows_wal && survey.is_superseded();
        let is_complete =
            |survey: &Survey| survey.loss().is_none() && survey.missing_entries().is_none() && !is_outdated(survey);
        match &self.wal {
            Ok(survey) if is_complete(survey) && self.refusal().is_none() && self.blocking_entry().await.is_none() => {
                return self.contradiction.map_or(Ok(None), |why| Err(why.to_owned()));
            }
            Err(error @ (WalError::Io { .. } | WalError::OtherFormat { .. } | WalError::Foreign { .. })) => {
                return Err(error.to_string());
            }
            _ => {}
        }
        let salvage = self.salvage().await?;
        let configuration = self.cluster_after(salvage.entries().iter()).configuration;
        if !force && (self.has_other_members() || configuration.members().iter().any(|id| id.0 != self.ids.member)) {
            return Err("the cluster has other members, and accepting this loss can lose acknowledged writes that they still have. \
                        `evenkeel util check` says how to recover from them. If they have lost their data too, or if they have no quorum \
                        and this is the newest directory, repeat this command with --force"
                .into());
        }
        if !force && self.lacks_wal().await {
            return Err(format!("{NO_WAL} If the whole WAL is permanently lost, repeat this command with --force"));
        }
        let auth_changes = auth_changes(&salvage);
        if !force && !auth_changes.is_empty() {
            return Err(format!("{} To accept that, repeat this command with --force", auth_warning(&auth_changes)));
        }
        let accepted = Accepted { last: salvage.last(), highest: salvage.highest(), auth_changes };
        guard::install(&*self.disk).await.map_err(|error| format!("{}: {error}", guard::GUARD))?;
        self.continue_with(salvage).await.map_err(|error| error.to_string())?;
        Ok(Some(accepted))
    }

    /// Writes the kept entries to a new segment, and a checkpoint that starts there.
    async fn continue_with(&self, salvage: Salvage) -> Result<(), Box<dyn Error + Send + Sync>> {
        let values = last_values(&self.checkpoint.state);
        let ends = values.iter().map(|it| (it.place.segment, it.place.offset.saturating_add(it.place.len))).collect();
        let start = salvage.write(&self.disk, Options::new(self.identity()), ends).await?;
        checkpoint::write_initial(&self.disk, self.ids, &self.checkpoint.state, start).await?;
        for value in values {
            Salvage::accept_segment(&*self.disk, value, start).await?;
        }
        Ok(())
    }

    fn identity(&self) -> Identity {
        Identity { cluster_id: self.ids.cluster, member_id: self.ids.member }
    }

    fn cluster_after<'a>(&self, entries: impl Iterator<Item = &'a Entry>) -> Cluster {
        logged(self.checkpoint.state.members(), entries).last().unwrap_or_default()
    }

    /// The entries that accepting the loss keeps.
    async fn salvage(&self) -> Result<Salvage, String> {
        let mut salvage = self.readable().await?;
        if let Some(index) = self.blocking_entry().await {
            salvage.discard_from(index);
        }
        Ok(salvage)
    }

    async fn readable(&self) -> Result<Salvage, String> {
        Salvage::read(&self.disk, self.identity(), self.checkpoint.start).await.map_err(|error| error.to_string())
    }
}

/// The kinds of the discarded entries that change users, roles or authentication.
fn auth_changes(salvage: &Salvage) -> BTreeSet<String> {
    let request = |entry: &Entry| match &entry.payload {
        Payload::Data(data) => pb::InternalRaftRequest::decode(&data[..]).ok(),
        Payload::Empty | Payload::Config(_) => None,
    };
    let changes = salvage.discarded().filter_map(request).filter(|it| auth::after(&Default::default(), it).is_some());
    changes.map(|request| format!("{:?}", RequestKind::of(&request))).collect()
}

/// The warning for discarded entries. `changes` are the kinds of the readable ones that change users, roles or authentication.
pub fn auth_warning(changes: &BTreeSet<String>) -> String {
    let cause = match Vec::from_iter(changes.iter().map(String::as_str)).join(", ") {
        kinds if kinds.is_empty() => "If you use authentication, the unreadable entries may have changed it".to_owned(),
        kinds => format!("The lost entries change users, roles or authentication ({kinds})"),
    };
    format!(
        "{cause}. Without them, authentication may be off, and old passwords and permissions may work again. Keep clients \
         away until you have checked `etcdctl auth status`, the users and the roles."
    )
}
