//! Recovers all that can be read from a damaged data directory, without changing it.
//!
//! It starts from the newest checkpoint that its state hash confirms, or else from an empty store, and applies the readable
//! entries. The result is exact until something is missing. From there on, `replay` continues as well as it can, and `fragments`
//! adds what remains of newer checkpoints. A key whose value is unreadable gets an earlier one if possible.
//!
//! [`Options::stop_at_gap`] needs a state without unreadable values, so it goes back to earlier checkpoints until it has one.
//!
//! The [`Report`] accounts for every difference from the member's last state: a key is right unless [`Report::doubts`] it. The one
//! exception is a loss of the newest writes that the WAL's end file does not show, as in a copy of a running member.

mod checkpoints;
mod fragments;
mod replay;
mod values;

use std::collections::BTreeMap;
use std::sync::Arc;

use evenkeel_auth::{Auth, Change};
use evenkeel_mvcc::{Interval, Key, Revision, Store, VersionRow};
use evenkeel_storage::wal::remains::Remains;
use evenkeel_storage::{Disk, without_advice};

use self::checkpoints::{Base, Checkpoints};
use self::fragments::Fragments;
use self::replay::Replay;
use super::NO_WAL;
use crate::disk::backup::partial;
use crate::member::incarnation::{Record, files};
use crate::state::State;
use crate::state::values::ValueReader;

const HAS_EARLIER_VALUE: &str = "its value is unreadable, so it has an earlier one";

/// The choices of the operator.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// Ignore everything after the first loss, so that the result is a state that the member once had.
    pub stop_at_gap: bool,
    /// Leave authentication disabled, even if the lost data may have enabled it.
    pub allow_no_auth: bool,
}

/// What is lost or uncertain.
#[derive(Debug, Default)]
pub struct Report {
    /// The damage to the files. It does not always cause a loss.
    pub problems: Vec<String>,
    /// The first and the last index of each run of entries that were not applied.
    pub lost_entries: Vec<(u64, u64)>,
    /// Whether there may have been entries after the last known one.
    pub may_lack_end: bool,
    /// Keys whose mod revision is not above this one may be outdated or deleted, and any key may be missing.
    pub outdated_up_to: Option<Revision>,
    /// The ranges in which keys may be missing, because a part of a checkpoint is lost.
    pub lost_ranges: Vec<Interval>,
    /// The keys that were left out because their values are unreadable, in order.
    pub lost_keys: Vec<Key>,
    /// The keys whose existence or value may be wrong, with the reason.
    pub uncertain_keys: BTreeMap<Key, &'static str>,
    /// The revision before which the history was dropped.
    pub history_from: Option<Revision>,
    /// Whether users, roles, leases and revision numbers may differ from the member's.
    pub is_approximate: bool,
    /// Whether authentication was enabled as a precaution.
    pub has_enabled_auth: bool,
    /// Whether the cluster had other members. They may have later entries, and may have replaced the last ones.
    pub has_other_members: bool,
}

impl Report {
    /// Whether the result equals the member's state after all of its entries.
    pub fn is_complete(&self) -> bool {
        !self.is_approximate
            && self.lost_keys.is_empty()
            && self.uncertain_keys.is_empty()
            && self.history_from.is_none()
    }

    /// Whether the report warns that the salvaged `store` may be wrong about `key`.
    pub fn doubts(&self, store: &Store, key: &Key) -> bool {
        let is_affected = match store.get(key, 0) {
            Some(row) => Some(row.modified) <= self.outdated_up_to,
            None => self.outdated_up_to.is_some() || self.lost_ranges.iter().any(|range| range.contains(key)),
        };
        is_affected || self.uncertain_keys.contains_key(key) || self.lost_keys.binary_search(key).is_ok()
    }
}

/// The recovered data.
pub struct Salvaged {
    /// The state, all of whose values are readable.
    pub state: State,
    /// Reads those values.
    pub values: ValueReader,
    /// What is lost or uncertain.
    pub report: Report,
    /// The incarnation of the data, if it is readable.
    pub incarnation: Option<Record>,
}

/// The error if nothing can be recovered.
pub const NOTHING_READABLE: &str =
    "no checkpoint and no WAL entry can be read; keep the directory, and restore a backup";
/// The error if a restored cluster might serve clients that the original one rejected.
pub const AUTH_IS_LOST: &str = "authentication may have been enabled, but the root user cannot be recovered. Repeat this \
    command with --allow-no-auth, and keep clients away from the restored cluster until you have set up its users";

/// The error if [`Options::stop_at_gap`] cannot be honored.
pub const NO_COMPLETE_STATE: &str = "every state that can be reconstructed has unreadable values. Repeat this command without \
    --stop-at-gap to recover the other keys, or restore a backup";

/// Reads a damaged directory.
pub async fn salvage(disk: &Arc<dyn Disk>, options: Options) -> Result<Salvaged, String> {
    let checkpoints = Checkpoints::read(disk).await?;
    let mut found = Attempt::run(disk, &checkpoints, checkpoints.bases.last(), options).await?;
    if options.stop_at_gap {
        found.go_back(disk, &checkpoints, options).await?;
    } else {
        found.use_earlier_values(&checkpoints).await;
    }
    let Attempt { mut salvaged, lost, may_need_auth, .. } = found;
    let Salvaged { state, report, .. } = &mut salvaged;
    if may_need_auth && !options.allow_no_auth && !state.auth().is_some_and(|auth| auth.is_enabled()) {
        state.set_auth(state.auth().and_then(|auth| auth.apply(&Change::Enable).ok()).ok_or(AUTH_IS_LOST)?);
        report.has_enabled_auth = true;
    }
    report.lost_keys = lost.into_iter().map(|row| row.key).collect();
    report.lost_keys.iter().for_each(|key| _ = report.uncertain_keys.remove(key));
    Ok(salvaged)
}

/// The result of a replay from one base.
struct Attempt {
    salvaged: Salvaged,
    /// The store before the versions with unreadable values were removed, and the current ones among those.
    unfiltered: Store,
    lost: Vec<VersionRow>,
    may_need_auth: bool,
}

impl Attempt {
    async fn run(
        disk: &Arc<dyn Disk>,
        checkpoints: &Checkpoints,
        base: Option<&Base>,
        options: Options,
    ) -> Result<Attempt, String> {
        let wal = Remains::read(disk, checkpoints.identity, base.map_or(0, |base| base.segment)).await;
        let wal = wal.map_err(|error| without_advice(&error))?;
        let mut problems = [&checkpoints.problems[..], &wal.problems].concat();
        problems.extend(wal.values.segments().is_empty().then(|| NO_WAL.to_owned()));
        if checkpoints.bases.is_empty()
            && wal.entries.is_empty()
            && checkpoints.fragments.iter().all(Fragments::is_empty)
        {
            return Err(NOTHING_READABLE.into());
        }
        let values = ValueReader::new(wal.values.clone(), &Store::new()).map_err(|error| error.to_string())?;
        let mut replay = Replay::new(base.map(|base| base.state.clone()), &wal, &values, options.stop_at_gap);
        // If this replay does not reach the newest base, the entries up to it are lost.
        replay.advance_to(checkpoints.bases.last().map(Base::index).unwrap_or_default()).await?;
        for fragments in &checkpoints.fragments {
            replay.advance_to(fragments.index).await?;
            fragments.add_to(&mut replay).await;
        }
        replay.finish().await?;
        let Replay { mut state, report, may_need_auth, .. } = replay;
        let mut report = Report { problems, ..report };
        let unfiltered = state.store.clone();
        let keys = partial::drop_unreadable(&mut state.store, &values).await;
        let lost = partial::current(&unfiltered).filter(|row| keys.binary_search(&row.key).is_ok()).collect();
        if state.store.version_count() < unfiltered.version_count() {
            report.history_from = Some(state.store.compacted());
        }
        // Data without an entry is no recovery, and must not stop the members that have some.
        let incarnation = match wal.identity().filter(|_| 0 < state.store.applied().0) {
            Some(identity) => files::read(&**disk, identity.cluster_id).await.ok().map(|(record, _)| record),
            None => None,
        };
        Ok(Attempt { salvaged: Salvaged { state, values, report, incarnation }, unfiltered, lost, may_need_auth })
    }

    /// Repeats the replay from earlier bases until no value is lost. The users stay the newest known ones, so that no revoked
    /// access returns.
    async fn go_back(
        &mut self,
        disk: &Arc<dyn Disk>,
        checkpoints: &Checkpoints,
        options: Options,
    ) -> Result<(), String> {
        let auth = self.salvaged.state.auth().map(|auth| Auth::clone(auth));
        let may_need_auth = self.may_need_auth;
        let mut bases = checkpoints.bases.iter().rev().skip(1).map(Some).chain([None]);
        while let Some(first_lost) = self.lost.iter().map(|row| row.main).min() {
            let base = bases.find(|base| base.is_none_or(|base| base.state.store.revision() < first_lost));
            *self = Attempt::run(disk, checkpoints, base.ok_or(NO_COMPLETE_STATE)?, options).await?;
            if self.salvaged.state.store.applied().0 == 0 {
                return Err(NO_COMPLETE_STATE.into());
            }
            auth.iter().for_each(|auth| self.salvaged.state.set_auth(auth.clone()));
            self.may_need_auth = may_need_auth;
        }
        Ok(())
    }

    async fn use_earlier_values(&mut self, checkpoints: &Checkpoints) {
        let Salvaged { state, values, report, .. } = &mut self.salvaged;
        let stores = checkpoints.bases.iter().map(|base| &base.state.store).chain([&self.unfiltered]);
        let earlier = values::earlier_versions(&self.lost, stores, values).await;
        if earlier.is_empty() {
            return;
        }
        self.lost.retain(|lost| earlier.binary_search_by(|row| row.key.cmp(&lost.key)).is_err());
        report.uncertain_keys.extend(earlier.iter().map(|row| (row.key.clone(), HAS_EARLIER_VALUE)));
        let mut rows = Vec::from_iter(partial::current(&state.store).chain(earlier));
        rows.sort_by(|one, other| one.key.cmp(&other.key));
        state.store = partial::store_of(state.store.header(), state.store.lease_records(), rows);
    }
}
