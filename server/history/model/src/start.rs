//! The start of a member. It does what `boot.rs` does in the server, with one round of queries.

use evenkeel_history::empty::{self, Flags, Step};
use evenkeel_history::recovery::{self, Force, Source};
use evenkeel_history::table::{self, Start, Startup, State};
use evenkeel_history::{Ids, Record, Verdict};
use evenkeel_proto::peer::QueryAnswer;

use crate::directory::{Directory, Entry, Listed, Name, Replica, Set, name, urls};
use crate::properties;
use crate::raft::Change;
use crate::world::{Checked, Mode, World};

/// A forced start has stopped waiting by this round.
const FORCE_ROUND: usize = 100;

impl World {
    /// Leaves the member stopped if it refuses to start, or has to wait.
    pub fn start(&mut self, machine: usize, reached: Set) -> Checked {
        let state = match &self.machine(machine).directory {
            None => State::Empty,
            Some(directory) if directory.is_contradicted => State::Contradicted,
            Some(directory) => State::of(&directory.record, directory.replica.log.is_empty()),
        };
        let start = match self.machine(machine).mode {
            Mode::New => Start::New,
            Mode::Existing | Mode::Replace => Start::Existing,
            Mode::Force | Mode::ForceUnchecked => Start::Force,
        };
        match table::on_start(state, start) {
            Startup::Bootstrap => self.bootstrap(machine, reached),
            Startup::Join => self.join(machine, reached, self.machine(machine).mode == Mode::Replace),
            Startup::Run => self.run(machine, reached),
            Startup::Force => self.force(machine, reached),
            Startup::AwaitOldMembers => self.await_old_members(machine, reached),
            Startup::Discard => {
                properties::check_discard(self, machine)?;
                self.change(machine, |it| (it.directory, it.has_discarded) = (None, true));
                self.start(machine, reached)
            }
            Startup::Refuse(_) => Ok(()),
        }
    }

    fn with_flags<T>(&self, machine: usize, decide: impl FnOnce(&Flags) -> T) -> T {
        let own = self.machine(machine);
        let mutants = self.mutants(machine);
        let initial_cluster = Vec::from_iter(own.initial_cluster.iter().map(|it| (name(it), urls(it))));
        decide(&Flags {
            name: &name(machine),
            initial_cluster: &initial_cluster,
            initial_id: Listed::initial(machine, Name::None).id,
            replace: own.mode == Mode::Replace,
            mutants,
        })
    }

    fn ask_all(&self, asked: Set, reached: Set, ids: Ids) -> Vec<QueryAnswer> {
        let responders = asked.filter(|peer| reached.has(peer) && self.machine(peer).is_running);
        responders.iter().map(|peer| self.respond(peer, ids.cluster, ids.member, reached)).collect()
    }

    /// The machine that has given this response to a joining member.
    fn responder(&self, answer: &QueryAnswer, reached: Set) -> usize {
        reached.iter().find(|peer| self.respond(*peer, 0, 0, reached) == *answer).expect("it has responded")
    }

    fn install(&mut self, machine: usize, directory: Directory) {
        self.change(machine, |it| (it.directory, it.is_running, it.has_seen_update) = (Some(directory), true, false));
    }

    fn bootstrap(&mut self, machine: usize, reached: Set) -> Checked {
        let members = self.machine(machine).initial_cluster;
        let ids = Ids { cluster: members.cluster_id(), member: Listed::initial(machine, Name::None).id };
        let (ours, others): (Vec<_>, Vec<_>) =
            self.ask_all(members, reached, ids).into_iter().partition(|answer| answer.error.is_empty());
        let verdict = self.with_flags(machine, |flags| {
            others.iter().try_for_each(|answer| empty::check_place(flags, ids, answer))?;
            empty::may_bootstrap(flags, ids, &ours)
        });
        if verdict != Ok(Verdict::Start) {
            return Ok(());
        }
        let record = Record::bootstrapped(ids.cluster).with_founder(ids.member, self.random(machine));
        let members = members.iter().map(|it| Listed::initial(it, Name::None)).collect();
        self.install(machine, Directory::new(ids, record, Replica { members, ..Replica::default() }));
        properties::check_unused(self, machine, reached)?;
        properties::check_bootstrap(self, machine, reached)
    }

    fn join(&mut self, machine: usize, reached: Set, wants_replacement: bool) -> Checked {
        // A replacement corrects an outdated member list.
        let has_leader = |peer: &usize| self.respond(*peer, 0, 0, reached).confirmed;
        let lists = reached.filter(|it| self.machine(machine).initial_cluster.has(it)).iter().filter(has_leader);
        let newer = lists.map(|peer| self.directory(peer).replica.machines()).find(|members| members.has(machine));
        if let Some(members) = newer.filter(|_| wants_replacement) {
            self.change(machine, |it| it.initial_cluster = members);
        }
        let asked = self.machine(machine).initial_cluster;
        let answers = self.ask_all(asked, reached, Ids { cluster: 0, member: 0 });
        let stepped = self.with_flags(machine, |flags| {
            let found = empty::identify(flags, empty::judge(flags, &answers)?, &answers).ok()?;
            Some((found.step(flags, wants_replacement, found.judge.confirmed), found))
        });
        match stepped {
            Some((Step::Start, found)) => {
                let listed = |member: &evenkeel_proto::store::Member| Listed {
                    id: member.id,
                    machine: asked.iter().find(|it| urls(*it) == member.peer_urls).expect("the flags list it"),
                    is_learner: member.is_learner,
                    name: if member.name.is_empty() { Name::None } else { Name::Published },
                };
                let replica =
                    Replica { members: found.judge.members.iter().map(listed).collect(), ..Replica::default() };
                let record = self.with_flags(machine, |flags| found.record(flags, self.random(machine)));
                let directory = Directory::new(found.ids, record, replica);
                let joined = self.directory(self.responder(&found.judge, reached)).lineage().to_vec();
                self.install(machine, Directory { is_joining: true, joined, ..directory });
                properties::check_unused(self, machine, reached)
            }
            Some((Step::Replace, found)) => {
                let judge = self.responder(&found.judge, reached);
                self.commit(self.colleagues(judge).filter(|it| reached.has(it)), Some(Change::Replace(machine)))?;
                self.join(machine, reached, false)
            }
            _ => Ok(()),
        }
    }

    fn run(&mut self, machine: usize, reached: Set) -> Checked {
        let directory = self.directory(machine);
        let Some(own) = directory.own() else { return Ok(()) };
        let has_moved = own.machine != machine && 1 < directory.replica.members.len();
        let listed = if has_moved { Set::of([own.machine]) } else { Set::default() };
        let answers = self.ask_all(listed, reached, directory.ids);
        let is_original = |answer| recovery::is_original(own.id, &directory.record, answer);
        if !answers.iter().filter(|answer| answer.error.is_empty()).any(is_original) {
            self.change(machine, |it| (it.is_running, it.has_seen_update) = (true, false));
        }
        Ok(())
    }

    fn await_old_members(&mut self, machine: usize, reached: Set) -> Checked {
        let Directory { ids, record, replica, .. } = self.directory(machine).clone();
        let is_checked = self.machine(machine).mode != Mode::ForceUnchecked;
        let reached = reached.filter(|_| is_checked);
        let anybody = Ids { cluster: 0, member: 0 };
        let flags = self.machine(machine).initial_cluster;
        let first = Set::ALL.filter(|it| flags.has(it) || record.source_peer_urls().contains(&name(it)));
        let is_listed =
            |it| first.iter().any(|peer| reached.has(peer) && self.directory(peer).replica.machines().has(it));
        let asked = Set::ALL.filter(|it| first.has(it) || is_listed(it));
        let answers = self.ask_all(asked, reached, anybody);
        let is_called = recovery::must_listen(&record, replica.members.len() == 1, &answers)
            && reached.iter().any(|peer| self.directory(peer).replica.machines().has(machine));
        let source = || recovery::source(&record, &urls(machine), &answers, is_called, self.mutants(machine));
        let record = match record.source_peer_urls().contains(&name(machine)).then(source) {
            Some(Source::Works | Source::Calls) => return Ok(()),
            Some(Source::IsLost) => record.taking_over(&urls(machine)),
            Some(Source::HasMovedOn) | None => record,
        };
        if is_checked {
            // A member at a URL that nobody lists can only call. That shows nothing if another peer may be the caller.
            let is_old = |it| asked.has(it) && replica.descends_from(&self.directory(it).replica);
            let hears_callers = replica.members.len() == 1 && !reached.iter().any(is_old);
            properties::check_recovery_begins(self, machine, reached.filter(|it| asked.has(it) || hears_callers))?;
        }
        let record = record.with_founder(ids.member, self.random(machine));
        self.change_directory(machine, |it| it.record = record);
        self.start(machine, reached)
    }

    fn force(&mut self, machine: usize, reached: Set) -> Checked {
        let directory = self.directory(machine).clone();
        let Directory { ids, record, replica, .. } = &directory;
        let own = directory.own().copied().unwrap_or(Listed { id: ids.member, ..Listed::initial(machine, Name::None) });
        let is_copy = own.machine != machine && !replica.machines().has(machine);
        let left = replica.machines().filter(|it| it != machine && !is_copy);
        let force = Force {
            member: ids.member,
            record,
            last: replica.end(),
            configuration: &replica.configuration(),
            has_peers: left != Set::default(),
            is_unchecked: self.machine(machine).mode == Mode::ForceUnchecked,
            mutants: self.mutants(machine),
        };
        let asked = reached.filter(|it| left.has(it) || self.machine(machine).initial_cluster.has(it));
        let names = Vec::from_iter(asked.iter().map(name));
        let answers = self.ask_all(asked, reached, Ids { member: 0, ..*ids }).into_iter().map(Ok);
        let verdict = match force.must_ask() {
            Ok(true) if !is_copy => force.judge(FORCE_ROUND, &Vec::from_iter(names.iter().zip(answers))),
            Err(refusal) if !is_copy => Err(refusal),
            _ => Ok(Verdict::Start),
        };
        if verdict != Ok(Verdict::Start) {
            return Ok(());
        }
        let random = self.random(machine);
        let left = Vec::from_iter(left.iter().map(name));
        let place = if directory.own().is_some_and(|own| own.machine == machine) && !left.is_empty() {
            urls(machine)
        } else {
            Vec::new()
        };
        let record = record
            .forced(random, 0, !replica.log.is_empty(), left)
            .taking_over(&place)
            .with_founder(ids.member, random);
        let others = replica.members.iter().map(|it| it.id).filter(|id| *id != ids.member);
        let replica = Replica {
            log: [&replica.log[..], &[Entry::Forced { epoch: self.epoch }]].concat(),
            members: vec![Listed { is_learner: false, name: Name::Given, ..own }],
            removed: others.chain(replica.removed.iter().copied().filter(|id| *id != ids.member)).collect(),
        };
        let is_unchecked = force.is_unchecked;
        self.install(machine, Directory::new(*ids, record, replica));
        self.change(machine, |it| it.mode = Mode::New);
        if is_unchecked { Ok(()) } else { properties::check_recovery_begins(self, machine, asked) }
    }
}
