//! Determines the members of an etcd cluster, with the roles that they have in etcd's Raft configuration.
//!
//! The member list can contradict that configuration. For example, many releases list a learner as a voter after
//! `member update`, and then reject its promotion. Up to 3.6, etcd takes the configuration from its newest `.snap` file
//! and the later entries. etcd 3.7 instead rebuilds it from the member list at every start.
//!
//! | Version of the data | Roles |
//! |---|---|
//! | up to 3.5 | From the `.snap` file and the later entries |
//! | 3.6 | Both sources must agree, because the files do not show whether the members run 3.6 or 3.7 |
//! | 3.7 | From the member list |

use std::collections::BTreeSet;

use evenkeel_raft::mutant;
use serde_json::Value;

use super::members::{self, Snap};
use super::messages::ConfChange;
use super::source::{Database, EtcdDirectory, LET_ETCD_APPLY};
use super::translate::{self, Translated};
use super::{DATABASE, Files, SNAP_DIR};
use crate::config::Config;
use crate::disk::backup::schema;
use crate::release::Release;
use crate::state::{Cluster, MemberInfo};

/// The message for a member on which the two sources disagree.
pub fn disagreement(id: u64) -> String {
    format!(
        "etcd's member list and its Raft configuration disagree about member {id:x}, probably because it was updated \
         as a learner; while etcd runs, remove that member and add it again"
    )
}

/// The oldest entry that [`read`] may need.
pub fn first_needed(files: &dyn Files, database: &Database) -> Result<u64, String> {
    if Release::V3_7 <= release(database) {
        return Ok(database.index);
    }
    Ok(members::newest_snapshot(files, |index, _| index <= database.index)?.map_or(0, |snap| snap.metadata.index))
}

/// The version of the data. etcd 3.5 leaves the storage version of a restored file as it is, so that alone can be too high.
fn release(database: &Database) -> Release {
    let cluster = members::of_database(&database.contents).ok().and_then(|stored| stored.version);
    let cluster = cluster.filter(|version| Release::V3_5.version() <= *version);
    let storage = database.contents.version.parse().ok();
    Release::turned_on_by(storage.min(cluster.or(storage)))
}

/// Returns the cluster as of the last committed entry, and the learners that etcd lists as voters. Fails at an entry
/// that cannot be imported.
pub fn read(config: &Config, files: &dyn Files, source: &EtcdDirectory) -> Result<(Cluster, Vec<u64>), String> {
    let stored = members::of_database(&source.database.contents).map_err(|why| format!("member/{DATABASE}: {why}"))?;
    let replay = Replay { config, source, stored: &stored, release: release(&source.database) };
    let cluster = match replay.release {
        Release::V3_5 => replay.after_snapshot(files)?,
        _ => replay.after(source.database.index, stored.clone(), BTreeSet::new())?,
    };
    // Up to 3.5, the database file can also list the members from before a restore. But each member that has served since is in it.
    let is_known = |id| cluster.members.contains_key(id) || cluster.removed.contains(id);
    if !source.is_restored && !stored.members.is_empty() && !stored.members.keys().any(is_known) {
        return Err(format!(
            "the database file lists none of the members in the WAL, so the two are from different clusters. Only if the \
             cluster has not served since it was restored, {LET_ETCD_APPLY}"
        ));
    }
    if replay.release == Release::V3_6 {
        let roles = |of: &Cluster| BTreeSet::from_iter(of.members.iter().map(|(id, info)| (*id, info.is_learner)));
        if let Some((id, _)) = (&roles(&cluster) ^ &roles(&replay.after_snapshot(files)?)).first() {
            return Err(disagreement(*id));
        }
    }
    if let Some((id, _)) = cluster.members.iter().find(|(_, info)| info.peer_urls.is_empty()) {
        return Err(format!(
            "member {id:x} of etcd's Raft configuration has no peer URL; migrate with a snapshot file"
        ));
    }
    let mislisted = stored.voters().map(|(id, _)| id).filter(|id| cluster.is_learner(*id)).collect();
    let configuration = Cluster::bootstrap(cluster.members.clone()).configuration;
    Ok((Cluster { configuration, ..cluster }, mislisted))
}

struct Replay<'a> {
    config: &'a Config,
    source: &'a EtcdDirectory,
    /// The member list in the database file.
    stored: &'a Cluster,
    release: Release,
}

impl Replay<'_> {
    /// Begins with the Raft configuration in the newest `.snap` file, or with the first entry.
    fn after_snapshot(&self, files: &dyn Files) -> Result<Cluster, String> {
        let EtcdDirectory { log, committed, .. } = self.source;
        let is_usable = |index, term| {
            (log.first() - 1..=*committed).contains(&index) && log.term(index).is_none_or(|logged| logged == term)
        };
        match members::newest_snapshot(files, is_usable)? {
            Some(snap) if self.release == Release::V3_5 && members::has_v2_keys(&snap) => {
                Err("the cluster has keys in the v2 API, which Evenkeel lacks, like etcd 3.6; delete them first".into())
            }
            Some(snap) => self.after_file(&snap),
            None if log.first() == 1 => self.after(0, Cluster::default(), BTreeSet::new()),
            None => Err(format!(
                "the newest .snap file in member/{SNAP_DIR} is corrupt or missing, and the WAL does not reach back to \
                 an older one; replace this member, or restore member/{DATABASE} as a snapshot file if it is the only one"
            )),
        }
    }

    fn after_file(&self, snap: &Snap) -> Result<Cluster, String> {
        let listed = members::of_snapshot(snap)?;
        let raft = &snap.metadata.conf_state;
        let member = |id: &u64, is_learner| {
            let info = listed.members.get(id).or(self.stored.members.get(id)).cloned().unwrap_or_default();
            (*id, MemberInfo { is_learner, ..info })
        };
        let voters = raft.voters.iter().map(|id| member(id, false));
        let members = voters.chain(raft.learners.iter().map(|id| member(id, true))).collect();
        let updated = BTreeSet::from_iter(raft.learners.iter().copied().filter(|id| listed.is_voter(*id)));
        mutant!(self.config.mutants, ImportTrustsMemberList, differs !updated.is_empty() =>
            let members = listed.members.clone());
        self.after(snap.metadata.index, Cluster { members, ..listed }, updated)
    }

    /// Applies the entries after `from`. `updated` has the learners that etcd may list as voters.
    fn after(&self, from: u64, mut cluster: Cluster, mut updated: BTreeSet<u64>) -> Result<Cluster, String> {
        let Replay { config, source, stored, release } = *self;
        // etcd's limit may have been higher than it is now.
        let may_learn = |id, learners| {
            learners < config.max_learners || stored.members.contains_key(&id) || stored.removed.contains(&id)
        };
        for index in from + 1..=source.log.last() {
            let is_unapplied = source.database.index < index;
            match source.entry(index)? {
                Translated::Members(change) if index <= source.committed => {
                    let id = change.member;
                    if release < Release::V3_7 && change.kind == ConfChange::UPDATE && cluster.is_learner(id) {
                        updated.insert(id);
                    }
                    if !updated.contains(&id) || !members::is_promotion(&change) || self.was_promoted(id, index)? {
                        members::change(&mut cluster, &change, may_learn);
                    }
                }
                Translated::Members(_) => {
                    mutant!(config.mutants, ImportIgnoresChange => continue);
                    return Err(format!(
                        "entry {index} changes the membership, and is not known to be committed; {LET_ETCD_APPLY}. If \
                         most members already run Evenkeel, replace this member instead"
                    ));
                }
                Translated::Request(request, _) if index <= source.committed => {
                    members::publish(&mut cluster, &request)
                }
                Translated::Unsupported(why @ translate::V2_DATA) if is_unapplied || release == Release::V3_5 => {
                    return Err(format!(
                        "entry {index} {why}; stop its clients, delete their keys, and wait until etcd has saved a snapshot"
                    ));
                }
                Translated::Unsupported(why) if is_unapplied => {
                    return Err(format!("entry {index} {why}; {LET_ETCD_APPLY}"));
                }
                Translated::Empty | Translated::Request(..) | Translated::Unsupported(_) => {}
            }
        }
        Ok(cluster)
    }

    /// Whether etcd accepts the entry `index`, which promotes an updated learner. That depends on its patch release, so
    /// the voters in the database file decide. etcd 3.4 stores none, and rejects such a promotion.
    fn was_promoted(&self, id: u64, index: u64) -> Result<bool, String> {
        let database = &self.source.database;
        let json = database.contents.other.get(schema::META).and_then(|rows| rows.get(schema::CONF_STATE));
        let raft: Value = json.and_then(|json| serde_json::from_slice(json).ok()).unwrap_or_default();
        let is_voter = raft["voters"].as_array().is_some_and(|voters| voters.contains(&id.into()));
        if is_voter || index <= database.index || self.stored.is_voter(id) {
            return Ok(is_voter);
        }
        Err(format!("etcd may give entry {index} another outcome than Evenkeel; {LET_ETCD_APPLY}"))
    }
}
