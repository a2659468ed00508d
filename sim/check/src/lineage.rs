//! The true history of each directory, and the checks of one history.
//!
//! Every new directory begins a history of its own. It joins its leader's history with the first entry that it gets, which
//! is correct only if both have the same origin and the directory holds nothing that its own history has committed.
//!
//! Clients never write a key twice, so a history is a sequence of keys. It is linearizable if each response agrees with
//! that sequence, and includes all that was returned before the request.

use std::collections::{BTreeMap, BTreeSet};

/// Fails with the message of `otherwise` unless the condition holds.
pub fn require(holds: bool, otherwise: impl FnOnce() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(otherwise()) }
}

/// The key that each revision has written.
pub type Keys = BTreeMap<i64, Vec<u8>>;

/// How a history began.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum Origin {
    #[default]
    Empty,
    Restored(Keys),
    Forced,
    RolledBack,
}

#[derive(Default)]
pub struct History {
    pub origin: Origin,
    /// The history whose data this one began with.
    parent: Option<usize>,
    /// The machines on which a directory of this history has run beside another.
    machines: BTreeSet<usize>,
    /// The other restores of the same file that it has met on a machine on which it had no directory of its own. Its members may
    /// have taken such a directory for their missing founder.
    mistaken_twins: BTreeSet<usize>,
    /// It runs only on the spare machine.
    pub is_rehearsal: bool,
    pub has_committed: bool,
    has_served: bool,
    /// The highest revision that a client has seen, or with which the history must have begun.
    pub revision: i64,
    keys: Keys,
    /// The state hash after each entry.
    hashes: BTreeMap<u64, u128>,
    leaders: BTreeMap<u64, u64>,
}

/// What is known about a data directory.
#[derive(Clone, Copy, Debug, Default)]
pub struct Lineage {
    pub history: usize,
    /// It has durably stored an entry of that history.
    pub has_stored: bool,
    /// The highest revision that it has applied.
    pub revision: i64,
    /// The operator has told it to keep serving beside all recoveries with a lower number than this.
    pub overrules_below: usize,
    /// An interrupted start has already written the entry of `--force-new-cluster`.
    pub is_forced: bool,
}

/// A directory whose member is running.
#[derive(Clone, Copy)]
pub struct Running {
    pub machine: usize,
    pub history: usize,
}

#[derive(Default)]
pub struct Histories(pub Vec<History>);

impl Histories {
    /// Begins a history with the data of `source`, and returns the lineage of its first directory.
    pub fn begin(&mut self, origin: Origin, source: Option<Lineage>, is_rehearsal: bool) -> Lineage {
        let keys = source.map(|source| self.0[source.history].keys_up_to(source.revision)).unwrap_or_default();
        let parent = source.map(|it| it.history);
        let revision = source.map_or(0, |it| it.revision);
        self.0.push(History { origin, parent, is_rehearsal, revision, keys, ..History::default() });
        Lineage { history: self.0.len() - 1, revision, ..Lineage::default() }
    }

    /// Whether a directory may take part in `history`.
    pub fn may_join(&self, directory: Lineage, history: usize) -> bool {
        let own = &self.0[directory.history];
        let is_same_origin = match &own.origin {
            Origin::Empty => true,
            Origin::Restored(_) => own.origin == self.0[history].origin,
            Origin::Forced | Origin::RolledBack => false,
        };
        // A rolled-back history that has written nothing of its own is still a prefix of the one that it came from.
        let is_prefix = own.origin == Origin::RolledBack
            && self.incarnation(directory.history) == self.incarnation(history)
            && own.keys.iter().all(|(revision, key)| self.0[history].keys.get(revision) == Some(key));
        directory.history == history || is_prefix || is_same_origin && !(directory.has_stored && own.has_committed)
    }

    /// The history in which a rolled-back one began. Both are the same incarnation.
    pub fn incarnation(&self, history: usize) -> usize {
        match &self.0[history] {
            History { origin: Origin::RolledBack, parent: Some(parent), .. } => self.incarnation(*parent),
            _ => history,
        }
    }

    fn ancestors(&self, history: usize) -> impl Iterator<Item = usize> {
        std::iter::successors(self.0[self.incarnation(history)].parent, |history| self.0[*history].parent)
    }

    /// Whether `new` has taken the place of `old`.
    pub fn is_recovery(&self, new: usize, old: usize) -> bool {
        self.is_in_use(new) && self.is_source(new, old)
    }

    /// Whether `new` began with the data of `old`, directly or not.
    pub fn is_source(&self, new: usize, old: usize) -> bool {
        self.ancestors(new).any(|ancestor| ancestor == self.incarnation(old))
    }

    /// Whether `own` was forced beside another recovery of the same history, and has accepted no write.
    pub fn has_lost_race(&self, own: usize) -> bool {
        let History { origin: Origin::Forced, parent: Some(source), has_served: false, .. } = self.0[own] else {
            return false;
        };
        self.recoveries(source).any(|new| new != own)
    }

    /// Records that two directories run at the same time.
    pub fn run_together(&mut self, one: Running, other: Running) {
        let origin = &self.0[one.history].origin;
        let is_same_file = matches!(origin, Origin::Restored(_)) && *origin == self.0[other.history].origin;
        let are_twins = is_same_file && one.history != other.history;
        for (own, peer) in [(one, other), (other, one)] {
            let history = &mut self.0[own.history];
            history.machines.insert(own.machine);
            if are_twins && !history.machines.contains(&peer.machine) {
                history.mistaken_twins.insert(peer.history);
            }
        }
    }

    /// Moves a directory to its leader's history. Those that have met it still know it.
    pub fn join(&mut self, directory: &mut Lineage, history: usize) {
        let machines = self.0[directory.history].machines.clone();
        let mistaken_twins = self.0[directory.history].mistaken_twins.clone();
        self.0[history].machines.extend(machines);
        self.0[history].mistaken_twins.extend(mistaken_twins);
        for other in self.0.iter_mut().filter(|it| it.mistaken_twins.contains(&directory.history)) {
            other.mistaken_twins.insert(history);
        }
        (directory.history, directory.has_stored) = (history, false);
    }

    /// Whether another restore of the same file may have taken a directory of `own` for its founder, and has been forced since.
    pub fn has_forced_twin(&self, own: usize) -> bool {
        let forced = self.0.iter().filter(|it| it.origin == Origin::Forced && !it.is_rehearsal);
        forced.filter_map(|it| it.parent).any(|source| self.0[source].mistaken_twins.contains(&own))
    }

    fn is_in_use(&self, history: usize) -> bool {
        let history = &self.0[history];
        !history.is_rehearsal && (history.has_committed || history.origin == Origin::Forced)
    }

    /// Whether a recovery may stop the members of `old`. A directory that has met its peers, but has no committed entry yet,
    /// is one of those members.
    pub fn has_recovery(&self, old: usize) -> bool {
        self.recoveries(old).next().is_some()
    }

    fn recoveries(&self, old: usize) -> impl Iterator<Item = usize> {
        let old = self.incarnation(old);
        let is_joining =
            move |history, other| self.may_join(Lineage { history, has_stored: true, ..Lineage::default() }, other);
        let is_old = move |source| is_joining(old, source) || is_joining(source, old);
        // A restored cluster may stop the old members as soon as it has a leader, just before its first commit.
        let has_leader = move |new: usize| !self.0[new].is_rehearsal && !self.0[new].leaders.is_empty();
        (0..self.0.len())
            .filter(move |new| (self.is_in_use(*new) || has_leader(*new)) && self.ancestors(*new).any(is_old))
    }
}

impl History {
    pub fn keys_up_to(&self, revision: i64) -> Keys {
        self.keys.range(..=revision).map(|(revision, key)| (*revision, key.clone())).collect()
    }

    pub fn elected(&mut self, term: u64, member: u64) -> Result<(), String> {
        require(*self.leaders.entry(term).or_insert(member) == member, || format!("is a second leader of term {term}"))
    }

    pub fn reached(&mut self, index: u64, hash: u128) -> Result<(), String> {
        self.has_committed = true;
        require(*self.hashes.entry(index).or_insert(hash) == hash, || {
            format!("has another state after entry {index} than its history")
        })
    }

    pub fn written(&mut self, revision: i64, key: &[u8]) -> Result<(), String> {
        let known = self.keys.entry(revision).or_insert_with(|| key.to_vec());
        require(known == key, || {
            format!(
                "writes {} at revision {revision}, where its history has {}",
                key.escape_ascii(),
                known.escape_ascii()
            )
        })
    }

    /// Checks the revision of a response, which must be at least `minimum`.
    pub fn returned(&mut self, revision: i64, minimum: i64) -> Result<(), String> {
        (self.revision, self.has_served) = (self.revision.max(revision), true);
        require(minimum <= revision, || format!("returns revision {revision} instead of at least {minimum}"))
    }

    pub fn read(&self, revision: i64, keys: &Keys) -> Result<(), String> {
        require(self.keys.range(..=revision).eq(keys), || {
            format!("has other keys at revision {revision} than its history")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn restored(histories: &mut Histories, key: &str) -> Lineage {
        histories.begin(Origin::Restored(Keys::from([(2, key.into())])), None, false)
    }

    fn on(machine: usize, directory: Lineage) -> Running {
        Running { machine, history: directory.history }
    }

    #[test]
    fn a_forced_twin_explains_a_stop_only_if_the_directories_have_met() {
        for (key, meets, is_explained) in [("a", true, true), ("a", false, false), ("b", true, false)] {
            let mut histories = Histories::default();
            let own = restored(&mut histories, "a");
            let mut twin = restored(&mut histories, key);
            let leader = restored(&mut histories, key);
            if meets {
                histories.run_together(on(0, twin), on(1, own));
            }
            histories.join(&mut twin, leader.history);
            assert!(!histories.has_forced_twin(own.history));
            histories.begin(Origin::Forced, Some(twin), false);
            assert_eq!(histories.has_forced_twin(own.history), is_explained, "{key}, {meets}");
        }
    }

    #[test]
    fn a_forced_twin_explains_a_stop_only_if_it_had_a_vacant_place_for_the_directory() {
        for (machine, key, explains) in [(2, "a", true), (1, "a", false), (2, "b", false)] {
            let mut histories = Histories::default();
            let [earlier, mut founder] = ["a", "a"].map(|key| restored(&mut histories, key));
            histories.run_together(on(0, earlier), on(1, founder));
            histories.join(&mut founder, earlier.history);
            let [leader, mut own] = [key, key].map(|key| restored(&mut histories, key));
            histories.run_together(on(0, earlier), on(machine, own));
            histories.join(&mut own, leader.history);
            histories.begin(Origin::Forced, Some(earlier), false);
            assert_eq!(histories.has_forced_twin(leader.history), explains, "file {key} on machine {machine}");
        }
    }

    #[test]
    fn a_directory_joins_only_a_history_of_its_origin_and_only_before_it_has_committed() {
        let mut histories = Histories::default();
        let [own, twin, other] = ["a", "a", "b"].map(|key| restored(&mut histories, key));
        assert!(histories.may_join(own, twin.history));
        assert!(!histories.may_join(own, other.history));
        histories.0[own.history].reached(1, 7).unwrap();
        assert!(!histories.may_join(Lineage { has_stored: true, ..own }, twin.history));
        let forced = histories.begin(Origin::Forced, Some(twin), false);
        assert!(!histories.may_join(forced, twin.history));
    }

    #[test]
    fn a_rehearsal_explains_no_stop() {
        let mut histories = Histories::default();
        let old = histories.begin(Origin::Empty, None, false);
        histories.begin(Origin::Forced, Some(old), true);
        assert!(!histories.has_recovery(old.history));
        histories.begin(Origin::Forced, Some(old), false);
        assert!(histories.has_recovery(old.history));
    }

    #[test]
    fn a_history_rejects_what_contradicts_it() {
        let mut history = History::default();
        for _ in 0..2 {
            history.elected(1, 1).and(history.reached(1, 7)).and(history.written(2, b"a")).unwrap();
            history.returned(2, 2).and(history.read(2, &Keys::from([(2, "a".into())]))).unwrap();
        }
        assert!(history.elected(1, 2).is_err());
        assert!(history.reached(1, 8).is_err());
        assert!(history.written(2, b"b").is_err());
        assert!(history.returned(1, 2).is_err());
        assert!(history.read(2, &Keys::new()).is_err());
    }
}
