//! Reconstructs the state of the members at one moment from the trace, and describes it.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_sim_base::record::trace_reader::Line;

use super::{member_list, seconds};

/// A member lags if it has not applied what was committed this long ago. Under load, healthy members trail by less.
const LAG_NS: u64 = 100_000_000;

/// What a member is doing.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Condition {
    #[default]
    NotStarted,
    /// The process is gone. The string is its error, if it exited with one.
    Down(String),
    Starting,
    Paused,
    Leaderless,
    Follows(u64),
    Leads,
}

#[derive(Clone, Debug, Default)]
struct Member {
    /// The condition, disregarding a pause, and the time at which it began.
    condition: (Condition, u64),
    paused_ns: Option<u64>,
    term: u64,
    last_index: u64,
    committed: u64,
    applied: u64,
    applied_ns: u64,
    state_hash: String,
}

impl Member {
    fn note(&mut self, line: &Line) {
        let kind = if line.kind() == "happened" { line.text("what") } else { line.kind() };
        let index = line.number("index");
        match kind {
            "starting" => self.enter(Condition::Starting, line),
            "booted" => {
                (self.term, self.last_index) = (line.number("term"), line.number("last"));
                self.committed = 0;
                self.apply(line.number("applied"), line);
                self.enter(Condition::Leaderless, line);
            }
            "standing" => {
                self.term = line.number("term");
                match (line.text("role"), line.number("leader")) {
                    ("leader", _) => self.enter(Condition::Leads, line),
                    (_, 0) => self.enter(Condition::Leaderless, line),
                    (_, leader) => self.enter(Condition::Follows(leader), line),
                }
            }
            "fatal" | "refused" if line.kind() == kind => {
                self.enter(Condition::Down(line.text("reason").to_owned()), line);
            }
            "fault.kill" | "fault.power_loss" | "exit" if !matches!(self.condition.0, Condition::Down(_)) => {
                self.paused_ns = None;
                self.enter(Condition::Down(String::new()), line);
            }
            "paused" => self.paused_ns = Some(line.at_ns),
            "resumed" => self.paused_ns = None,
            "appended" => self.last_index = line.number("last"),
            "committed" => self.committed = index,
            "applied" | "snapshot_installed" => self.apply(index, line),
            _ => {}
        }
    }

    fn enter(&mut self, condition: Condition, line: &Line) {
        if self.condition.0 != condition {
            self.condition = (condition, line.at_ns);
        }
    }

    fn apply(&mut self, index: u64, line: &Line) {
        (self.applied, self.applied_ns, self.state_hash) = (index, line.at_ns, line.text("state").to_owned());
        (self.committed, self.last_index) = (self.committed.max(index), self.last_index.max(index));
    }

    fn condition(&self) -> (Condition, u64) {
        self.paused_ns.map_or_else(|| self.condition.clone(), |since| (Condition::Paused, since))
    }

    fn is_running(&self) -> bool {
        Condition::Leaderless <= self.condition().0
    }
}

/// The members at one moment.
pub(super) struct Members<'a> {
    /// The trace up to that moment.
    trace: &'a [Line],
    at_ns: u64,
    all: BTreeMap<u64, Member>,
}

impl<'a> Members<'a> {
    /// Returns the members after all events up to the time `at_ns`.
    pub fn at(trace: &'a [Line], at_ns: u64) -> Members<'a> {
        let trace = &trace[..trace.partition_point(|line| line.at_ns <= at_ns)];
        let mut all: BTreeMap<u64, Member> = BTreeMap::new();
        for line in trace.iter().filter(|line| line.number("node") != 0) {
            all.entry(line.number("node")).or_default().note(line);
        }
        all.retain(|_, member| member.condition.0 != Condition::NotStarted);
        Members { trace, at_ns, all }
    }

    fn get(&self, number: u64) -> Member {
        self.all.get(&number).cloned().unwrap_or_default()
    }

    /// Returns the members that have ever been started.
    pub fn numbers(&self) -> BTreeSet<u64> {
        self.all.keys().copied().collect()
    }

    /// Returns the running leader of the highest term.
    pub fn leader(&self) -> Option<u64> {
        let leaders = self.all.iter().filter(|(_, member)| member.condition().0 == Condition::Leads);
        leaders.max_by_key(|(_, member)| member.term).map(|(number, _)| *number)
    }

    /// Returns the leader, and any other member that one of `subjects` considers the leader.
    pub fn leaders_of(&self, subjects: &BTreeSet<u64>) -> BTreeSet<u64> {
        let followed = subjects.iter().filter_map(|number| match self.get(*number).condition.0 {
            Condition::Follows(leader) => Some(leader),
            Condition::Leads => Some(*number),
            _ => None,
        });
        followed.chain(self.leader()).collect()
    }

    /// Describes `subjects` and their leaders in one sentence.
    pub fn in_words(&self, subjects: &BTreeSet<u64>) -> String {
        let mut alike: BTreeMap<(Condition, u64), (BTreeSet<u64>, u64)> = BTreeMap::new();
        for number in subjects.union(&self.leaders_of(subjects)) {
            let member = self.get(*number);
            let (condition, since) = member.condition();
            let term = if condition == Condition::Leads { member.term } else { 0 };
            let (numbers, latest) = alike.entry((condition, term)).or_default();
            numbers.insert(*number);
            *latest = since.max(*latest);
        }
        let clause = |((condition, term), (numbers, since)): (&(Condition, u64), &(BTreeSet<u64>, u64))| {
            let who = member_list(numbers);
            let since = seconds(*since);
            let (is, has, s) = if numbers.len() == 1 { ("is", "has", "s") } else { ("are", "have", "") };
            match condition {
                Condition::NotStarted => format!("{who} {has} not been started"),
                Condition::Down(error) if error.is_empty() => format!("{who} {is} down (since {since})"),
                Condition::Down(error) => format!("{who} {is} down after an error (at {since}: {error})"),
                Condition::Starting => format!("{who} {is} still starting (since {since})"),
                Condition::Paused => format!("{who} {is} paused (since {since})"),
                Condition::Leaderless => format!("{who} {has} no leader (since {since})"),
                Condition::Follows(leader) => format!("{who} follow{s} n{leader}"),
                Condition::Leads => format!("{who} {is} the leader of term {term}"),
            }
        };
        let mut clauses: Vec<String> = alike.iter().map(clause).collect();
        clauses.extend(self.leader().is_none().then(|| "no running member is the leader".to_owned()));
        format!("At {} {}.", seconds(self.at_ns), clauses.join("; "))
    }

    /// Says which members have rejected the vote requests of the leaderless `subjects`, and what their state was.
    pub fn rejected_votes(&self, subjects: &BTreeSet<u64>) -> Option<String> {
        let mut by_reason: BTreeMap<String, (BTreeSet<u64>, BTreeSet<u64>)> = BTreeMap::new();
        let is_response = |line: &&Line| line.kind() == "send" && line.text("say").ends_with("vote answer");
        let mut seen = BTreeSet::new();
        for line in self.trace.iter().rev().filter(is_response) {
            let from = line.number("from");
            let to = line.number("to");
            let voter = self.get(from);
            let candidate = self.get(to);
            let (condition, since) = candidate.condition();
            let is_current = seen.insert((from, to)) && condition == Condition::Leaderless && since <= line.at_ns;
            if !(is_current && subjects.contains(&to) && line.text("text") == "no") {
                continue;
            }
            let reason = match voter.condition.0 {
                Condition::Follows(leader) => format!(" (still following n{leader})"),
                Condition::Leads => " (still the leader)".to_owned(),
                _ if candidate.last_index < voter.last_index => " (longer log)".to_owned(),
                _ => String::new(),
            };
            let (voters, candidates) = by_reason.entry(reason).or_default();
            voters.insert(from);
            candidates.insert(to);
        }
        let clause = |(reason, (voters, candidates)): (&String, &(BTreeSet<u64>, BTreeSet<u64>))| {
            format!("of {} are rejected by {}{reason}", member_list(candidates), member_list(voters))
        };
        let clauses: Vec<String> = by_reason.iter().map(clause).collect();
        (!clauses.is_empty()).then(|| format!("The vote requests {}.", clauses.join(", and those ")))
    }

    /// Returns a clause about the latest Raft snapshot for a member, if the member is still behind that snapshot.
    fn pending_snapshot(&self, number: u64) -> Option<String> {
        let begun = self.trace.iter().rfind(|line| line.kind() == "snapshot_begun" && line.number("to") == number)?;
        let from = begun.number("node");
        let at = seconds(begun.at_ns);
        (self.get(number).applied < begun.number("index"))
            .then(|| format!(", and it has not installed the Raft snapshot that n{from} began to send at {at}"))
    }

    /// Returns those of `numbers` that keep the cluster from converging, each with a clause that says how it differs.
    pub fn stragglers(&self, numbers: &BTreeSet<u64>) -> BTreeMap<u64, String> {
        let committed = |members: &Members<'_>| numbers.iter().map(|it| members.get(*it).committed).max().unwrap_or(0);
        let Some(reference) = self.leader().or_else(|| numbers.iter().copied().max_by_key(|it| self.get(*it).applied))
        else {
            return BTreeMap::new();
        };
        let ahead = self.get(reference);
        let newest = committed(self);
        let differences = |due: u64| -> BTreeMap<u64, String> {
            let difference = |number: &u64| {
                let member = self.get(*number);
                let applied = member.applied;
                let since = seconds(member.applied_ns);
                let hashes = [&member.state_hash, &ahead.state_hash];
                let text = if applied < due.min(newest) {
                    let snapshot = self.pending_snapshot(*number).unwrap_or_default();
                    format!(
                        "lags: its applied index is {applied} (since {since}), but index {newest} is committed{snapshot}"
                    )
                } else if !member.is_running() {
                    "is not running".to_owned()
                } else if member.term != ahead.term {
                    format!("is in term {}, but n{reference} is in term {}", member.term, ahead.term)
                } else if applied == ahead.applied && hashes[0] != hashes[1] && hashes.iter().all(|it| !it.is_empty()) {
                    format!("has a different state than n{reference} at index {applied}")
                } else {
                    return None;
                };
                Some((*number, format!("n{number} {text}")))
            };
            numbers.iter().filter_map(difference).collect()
        };
        let clear = differences(committed(&Members::at(self.trace, self.at_ns.saturating_sub(LAG_NS))));
        if clear.is_empty() { differences(newest) } else { clear }
    }
}
