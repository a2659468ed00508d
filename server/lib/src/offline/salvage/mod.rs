//! Recovers all that can be read from a damaged data directory, without changing it.
//!
//! It starts from the newest checkpoint that its state hash confirms, or else from an empty store, and applies the readable
//! entries. The result is exact until something is missing. From there on, `replay` continues as well as it can, and `fragments`
//! adds what remains of newer, corrupt checkpoints.
//!
//! The [`Report`] accounts for every difference from the member's last state: a key is right unless [`Report::doubts`] it. The one
//! exception is a loss of the newest writes that the WAL's end file does not show, as in a copy of a running member.

mod fragments;
mod replay;

use std::collections::BTreeMap;
use std::sync::Arc;

use evenkeel_auth::Change;
use evenkeel_mvcc::{Interval, Key, Revision, Store};
use evenkeel_storage::checkpoint::remains::{Remains as CheckpointRemains, indexes};
use evenkeel_storage::wal::remains::Remains as WalRemains;
use evenkeel_storage::{Disk, without_advice};

use self::fragments::Fragments;
use self::replay::Replay;
use super::NO_WAL;
use crate::disk::backup::partial;
use crate::disk::delta::{self, Skipped};
use crate::disk::records::Rebuild;
use crate::state::State;
use crate::state::values::ValueReader;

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
        !self.is_approximate && self.lost_keys.is_empty() && self.history_from.is_none()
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
}

/// The error if nothing can be recovered.
pub const NOTHING_READABLE: &str =
    "no checkpoint and no WAL entry can be read; keep the directory, and restore a backup";
/// The error if a restored cluster might serve clients that the original one rejected.
pub const AUTH_IS_LOST: &str = "authentication may have been enabled, but the root user cannot be recovered. Repeat this \
    command with --allow-no-auth, and keep clients away from the restored cluster until you have set up its users";

/// Reads a damaged directory.
pub async fn salvage(disk: &Arc<dyn Disk>, options: Options) -> Result<Salvaged, String> {
    let (mut problems, mut corrupt, mut base, mut identity, mut first) = (Vec::new(), Vec::new(), None, None, 0);
    for index in indexes(&**disk).await.map_err(|error| error.to_string())?.into_iter().rev() {
        let read = |corrects| CheckpointRemains::read(&**disk, index, corrects);
        let file = read(true).await.map_err(|error| error.to_string())?;
        if file.header.is_some_and(|header| header.identity != *identity.get_or_insert(header.identity)) {
            return Err(format!(
                "{} belongs to another member than the newest checkpoint; separate them in a copy",
                file.file
            ));
        }
        base = confirmed(&file);
        problems.extend((base.is_none() || !file.is_intact).then(|| format!("{}: corrupt", file.file)));
        if let Some(state) = &mut base {
            if let Some(mut header) = file.header {
                if let Err(Skipped::Unreadable(problem) | Skipped::Inconsistent(problem)) =
                    delta::apply_all(disk, header.identity, state, &mut header.start).await
                {
                    problems.push(problem);
                }
                first = header.start.segment;
            }
            break;
        }
        // Without the state hash, nothing would confirm a corrected bit.
        corrupt.push(Fragments::of(index, &read(false).await.map_err(|error| error.to_string())?));
    }
    problems.extend((base.is_none() && corrupt.is_empty()).then(|| "there is no checkpoint".to_owned()));
    let mut wal = WalRemains::read(disk, identity, first).await.map_err(|error| without_advice(&error))?;
    problems.append(&mut wal.problems);
    problems.extend(wal.values.segments().is_empty().then(|| NO_WAL.to_owned()));
    if base.is_none() && wal.entries.is_empty() && corrupt.iter().all(Fragments::is_empty) {
        return Err(NOTHING_READABLE.into());
    }
    let values = ValueReader::new(wal.values.clone(), &Store::new()).map_err(|error| error.to_string())?;
    let mut replay = Replay::new(base, &wal, &values, options.stop_at_gap);
    for fragments in corrupt.into_iter().rev() {
        replay.advance_to(fragments.index).await?;
        fragments.add_to(&mut replay);
    }
    replay.finish().await?;
    let Replay { mut state, mut report, may_need_auth, .. } = replay;
    if may_need_auth && !options.allow_no_auth && !state.auth().is_some_and(|auth| auth.is_enabled()) {
        state.set_auth(state.auth().and_then(|auth| auth.apply(&Change::Enable).ok()).ok_or(AUTH_IS_LOST)?);
        report.has_enabled_auth = true;
    }
    let versions = state.store.version_count();
    report.lost_keys = partial::drop_unreadable(&mut state.store, &values).await;
    report.lost_keys.iter().for_each(|key| _ = report.uncertain_keys.remove(key));
    if state.store.version_count() < versions {
        report.history_from = Some(state.store.compacted());
    }
    Ok(Salvaged { state, values, report: Report { problems, ..report } })
}

/// Returns the state of a checkpoint if its hash shows that no record is missing or wrong.
fn confirmed(file: &CheckpointRemains) -> Option<State> {
    let mut rebuild = Rebuild::default();
    for (kind, record) in file.parts.iter().flatten().flat_map(|block| block.records()) {
        rebuild.take(kind, record).ok()?;
    }
    rebuild.finish().ok()
}
