//! Uses the replicated state that a member shows: for the check of errors, for the comparison of copies with their
//! source, and for steps that need to know what the member stores.

use std::collections::VecDeque;

use evenkeel::env::{Occasion, StateView};
use evenkeel_check::rejections::{Admission, Condition};
use evenkeel_check::{Index, Observation, Revision, backup, state_hash};
use evenkeel_mvcc::Store;
use evenkeel_proto::etcdserverpb::AlarmType;

use super::MemberObserver;
use crate::observe::copies::Contents;

/// The number of recent backups whose source is remembered.
const BACKUPS_KEPT: usize = 4;
/// The number of states that are remembered for an `archive` step.
const STATES_KEPT: usize = 4_096;

/// What is remembered about one member's state.
#[derive(Default)]
pub(super) struct Shown {
    admission: Option<Admission>,
    /// The newest applied index that the member has certainly published.
    published: u64,
    has_backlog: bool,
    /// The sources of the most recent backups, newest last, and whether the member knew a leader.
    backups: VecDeque<(Contents, bool)>,
    /// The backup's source that the next loaded state must equal, and whether the revision was bumped.
    restored: Option<(Contents, bool)>,
    /// The member's store, while a step follows it.
    followed: Option<Option<Store>>,
}

impl MemberObserver {
    pub(super) fn on_state(&self, occasion: Occasion, state: &StateView<'_>) {
        let mut shown = self.shown.lock().expect("one thread");
        let member = self.number;
        let index = state.store.applied().0;
        match occasion {
            Occasion::BackedUp => {
                shown.backups.push_back((Contents::of(state), self.with(|seen| seen.standing.leader.is_some())));
                let surplus = shown.backups.len().saturating_sub(BACKUPS_KEPT);
                shown.backups.drain(..surplus);
                return;
            }
            Occasion::Loaded => {
                let restored = shown.restored.take();
                if let Some(difference) =
                    restored.and_then(|(it, is_bumped)| Contents::of(state).difference(&it, is_bumped))
                {
                    self.run_log
                        .report(backup::NAME, format!("{member} was restored from a backup, but it {difference}"));
                }
            }
            Occasion::Changed | Occasion::Copied => {}
        }
        // A joining member has no data at index 0, and an injected divergence is checked separately.
        if occasion != Occasion::Changed && 0 < index && !self.run_log.divergence().has_diverged(member.0) {
            let part = self.run_log.lock().digests.compare(state);
            if let Some(part) = part {
                let message =
                    format!("{member} has a state at i{index}, but an earlier copy at that index had other {part}");
                self.run_log.report(state_hash::NAME, message);
            }
        }
        if let Some(states) = self.run_log.lock().states.upgrade() {
            let mut states = states.lock().expect("one thread");
            let key = (index, state.store.state_hash());
            states.entry(key).or_insert_with(|| (Contents::of(state), self.run_log.now()));
            if STATES_KEPT < states.len() {
                states.pop_first();
            }
        }
        if let Some(followed) = &mut shown.followed {
            *followed = Some(state.store.clone());
        }
        let admission = Admission {
            index: Index(index),
            compacted: Revision(state.store.compacted().0),
            leases: state.store.lease_count() as u64,
            is_alarmed: state.alarms.iter().any(|(_, alarm)| *alarm == AlarmType::Nospace as i32),
            is_learner: state.is_learner,
        };
        drop(shown);
        self.on_admission(occasion, admission);
    }

    /// Reports the parts of the state that decide which requests the member accepts.
    pub fn on_admission(&self, occasion: Occasion, admission: Admission) {
        let before = self.shown.lock().expect("one thread").admission.replace(admission);
        let member = self.number;
        let before = before.map(|before| Admission { index: admission.index, ..before });
        if occasion == Occasion::Loaded || before != Some(admission) {
            self.run_log.observe(Observation::Admission { member, state: admission });
        }
        if occasion == Occasion::Changed && admission.is_alarmed && before.is_some_and(|before| !before.is_alarmed) {
            self.run_log.happened("alarm", Some(member.0));
        }
    }

    /// Reports whether the member's backlog may exceed its limit. `has_published` says that it has just published its
    /// applied index.
    pub(super) fn note_backlog(&self, has_published: bool) {
        let mut shown = self.shown.lock().expect("one thread");
        let (committed, applied) = self.with(|seen| (seen.committed, seen.applied));
        if has_published {
            shown.published = applied;
        }
        let has_backlog = shown.published + self.backlog_max < committed;
        if std::mem::replace(&mut shown.has_backlog, has_backlog) != has_backlog {
            self.condition(Condition::Backlog, has_backlog);
        }
    }

    pub(super) fn condition(&self, condition: Condition, holds: bool) {
        self.run_log.observe(Observation::Condition { member: self.number, condition, holds });
    }

    /// Returns the state from which the member made its newest backup at this revision and index, and whether it knew a leader.
    pub fn backup_source(&self, revision: i64, index: u64) -> Option<(Contents, bool)> {
        let shown = self.shown.lock().expect("one thread");
        let position = |source: &Contents| (source.store.revision().0, source.store.applied().0);
        shown.backups.iter().rfind(|(source, _)| position(source) == (revision, index)).cloned()
    }

    /// Forgets what was known about the member's disk, which is being replaced. With `restored`, the next state that the
    /// member loads must equal that source of a backup.
    pub fn disk_replaced(&self, restored: Option<(Contents, bool)>) {
        *self.tail.lock().expect("one thread") = Default::default();
        self.shown.lock().expect("one thread").restored = restored;
        self.change(|seen| (seen.dropped, seen.revision) = (None, 0));
    }

    /// Records that the disk was erased, so that a restored state that the member has not loaded yet is gone.
    pub fn forget_restored(&self) {
        self.shown.lock().expect("one thread").restored = None;
    }

    /// Returns the member's store as of its last change since the first call. With `is_last`, stops following it.
    pub fn follow_store(&self, is_last: bool) -> Option<Store> {
        let followed = &mut self.shown.lock().expect("one thread").followed;
        if is_last { followed.take().flatten() } else { followed.get_or_insert_default().clone() }
    }
}
