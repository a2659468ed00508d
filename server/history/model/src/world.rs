//! The state of all machines, and the queries between running members.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::rc::Rc;

use evenkeel_history::table::{self, Reaction};
use evenkeel_history::{Record, Refusal, peer};
use evenkeel_proto::peer::QueryAnswer;
use evenkeel_raft::Mutants;

use crate::directory::{Directory, MEMBERS, SPARE, Set, Tool, name, urls};
use crate::operator::{Layout, Operation};
use crate::raft::Change;
use crate::{Beginning, SINCE_0_4, Scope, properties};

/// [`World::settle`] ends after so many rounds, because members may exit and restart for ever.
const ROUNDS_MAX: usize = 8;

/// A violated property.
pub type Checked = Result<(), String>;

/// The flags that say how a member starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Mode {
    New,
    Existing,
    Replace,
    Force,
    ForceUnchecked,
}

#[derive(Clone, Debug, PartialEq, Hash)]
pub struct Machine {
    pub directory: Option<Directory>,
    pub mode: Mode,
    pub initial_cluster: Set,
    pub is_running: bool,
    /// It runs release 0.4.0.
    pub is_older: bool,
    /// Its member has discarded a directory, so its next nonce differs.
    pub has_discarded: bool,
    /// Its process has received the entry of a `member update`.
    pub has_seen_update: bool,
}

#[derive(Clone, Copy, Debug)]
pub enum Action {
    /// A stopped member starts, and reaches these machines.
    Start(usize, Set),
    /// The first member queries the second.
    Ask(usize, usize),
    /// These members elect a leader, which commits its log on them.
    Commit(Set),
    Operate(Operation),
}

#[derive(Clone)]
pub struct World {
    /// Each machine with its hash.
    machines: [Rc<(Machine, u64)>; SPARE + 1],
    /// The operator's actions in this search.
    pub done: Vec<Operation>,
    /// Distinguishes the entries and the random numbers before and after each action.
    pub epoch: usize,
    /// A copy of each member's directory. The first one is the snapshot file too.
    pub saved: Rc<Vec<Directory>>,
    pub beginning: Beginning,
    mutants: Mutants,
}

fn hash_of(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

fn hashed(machine: Machine) -> Rc<(Machine, u64)> {
    let hash = hash_of(&machine);
    Rc::new((machine, hash))
}

impl World {
    pub fn new(scope: &Scope) -> World {
        let machine = |machine| Machine {
            directory: None,
            mode: Mode::New,
            initial_cluster: if machine == SPARE { Set::default() } else { Set::CLUSTER },
            is_running: false,
            is_older: false,
            has_discarded: false,
            has_seen_update: false,
        };
        let machines = std::array::from_fn(|number| hashed(machine(number)));
        let beginning = scope.beginning;
        let mutants = scope.mutants;
        let mut world = World { machines, done: Vec::new(), epoch: 0, saved: Rc::default(), beginning, mutants };
        world.prepare().expect("the beginning violates no property");
        World { done: Vec::new(), ..world }
    }

    fn prepare(&mut self) -> Checked {
        if self.beginning == Beginning::Empty {
            return Ok(());
        }
        if self.beginning == Beginning::Grown {
            return self.grow();
        }
        self.settle()?;
        self.saved = Rc::new((0..MEMBERS).map(|machine| self.directory(machine).clone()).collect());
        self.epoch += 1;
        self.settle()?;
        if self.beginning == Beginning::Restored {
            (0..MEMBERS)
                .try_for_each(|machine| self.operate(Operation::Restore(machine, Layout::Cluster, Tool::Own)))?;
        }
        self.settle()
    }

    fn grow(&mut self) -> Checked {
        (1..MEMBERS).for_each(|machine| self.change(machine, |it| it.initial_cluster = Set::default()));
        self.change(0, |it| it.initial_cluster = Set::of([0]));
        self.settle()?;
        self.saved = Rc::new(vec![self.directory(0).clone()]);
        for machine in 1..MEMBERS {
            self.epoch += 1;
            self.commit(self.running(), Some(Change::AddVoter(machine)))?;
            self.change(machine, |it| (it.mode, it.initial_cluster) = (Mode::Existing, Set::of(0..=machine)));
            self.settle()?;
        }
        Ok(())
    }

    pub fn fingerprint(&self) -> u64 {
        let mut done = self.done.clone();
        done.sort_by_key(Operation::machine);
        hash_of(&(self.machines.each_ref().map(|it| it.1), done))
    }

    pub fn machine(&self, machine: usize) -> &Machine {
        &self.machines[machine].0
    }

    pub fn directory(&self, machine: usize) -> &Directory {
        self.machine(machine).directory.as_ref().expect("the machine has a directory")
    }

    pub fn change(&mut self, machine: usize, change: impl FnOnce(&mut Machine)) {
        let mut changed = self.machine(machine).clone();
        change(&mut changed);
        self.machines[machine] = hashed(changed);
    }

    pub fn change_directory(&mut self, machine: usize, change: impl FnOnce(&mut Directory)) {
        self.change(machine, |it| change(it.directory.as_mut().expect("the machine has a directory")));
    }

    pub fn stop(&mut self, machine: usize) {
        self.change(machine, |it| it.is_running = false);
    }

    pub fn running(&self) -> Set {
        Set::ALL.filter(|machine| self.machine(machine).is_running)
    }

    /// The machines that have flags, but no process.
    fn stopped(&self) -> Set {
        Set::ALL.filter(|it| !self.machine(it).is_running && self.machine(it).initial_cluster != Set::default())
    }

    pub fn mutants(&self, machine: usize) -> Mutants {
        let lacking = SINCE_0_4.into_iter().filter(|_| self.machine(machine).is_older);
        lacking.fold(self.mutants, Mutants::with)
    }

    /// A number that this machine has not drawn before.
    pub fn random(&self, machine: usize) -> u64 {
        let is_second = self.machine(machine).has_discarded;
        (1 + machine as u64 + 8 * u64::from(is_second) + 16 * self.epoch as u64) << 32
    }

    /// All that can happen without the operator.
    pub fn steps(&self) -> Vec<Action> {
        let running = self.running();
        let starts = self.stopped().iter().flat_map(|it| running.subsets().map(move |set| Action::Start(it, set)));
        let queries = running.iter().flat_map(|it| self.silent_peers(it).iter().map(move |peer| Action::Ask(it, peer)));
        let commits = running.subsets().filter(|set| self.leader(*set).is_some()).map(Action::Commit);
        starts.chain(queries).chain(commits).collect()
    }

    pub fn act(&mut self, action: Action) -> Checked {
        match action {
            Action::Start(machine, reached) => self.start(machine, reached),
            Action::Ask(machine, peer) => self.ask(machine, peer),
            Action::Commit(machines) => self.commit(machines, None),
            Action::Operate(operation) => self.operate(operation),
        }
    }

    /// Starts all members and lets them communicate, until nothing changes.
    pub fn settle(&mut self) -> Checked {
        for _ in 0..ROUNDS_MAX {
            let before = self.fingerprint();
            self.stopped().iter().try_for_each(|machine| self.start(machine, self.running()))?;
            for machine in Set::ALL.iter() {
                self.silent_peers(machine).iter().try_for_each(|peer| self.ask(machine, peer))?;
            }
            for machine in Set::ALL.iter() {
                self.commit(self.colleagues(machine), None)?;
            }
            if self.fingerprint() == before {
                break;
            }
        }
        Ok(())
    }

    /// The running members that a member may have to query. It learns nothing from one that has the same data.
    fn silent_peers(&self, machine: usize) -> Set {
        let Some(own) = self.machine(machine).directory.as_ref() else { return Set::default() };
        let differs = |peer: &Directory| peer.replica != own.replica || peer.record.id() != own.record.id();
        let others = Set::of(own.replica.members.iter().filter(|it| it.id != own.ids.member).map(|it| it.machine));
        self.running().filter(|peer| peer != machine && others.has(peer) && differs(self.directory(peer)))
    }

    /// Whether the member on `machine` accepts a message from `peer`.
    pub fn admits(&self, machine: usize, peer: &Directory) -> bool {
        let own = self.directory(machine);
        own.ids.cluster == peer.ids.cluster
            && peer::admits(&own.record, own.ids.member, (peer.ids.member, peer.record.id()), self.mutants(machine))
    }

    /// The response of a member to a caller of the cluster `cluster_id`, or of any if that is 0. It has a leader if it has a
    /// quorum among the machines `reached`.
    pub fn respond(&self, machine: usize, cluster_id: u64, caller: u64, reached: Set) -> QueryAnswer {
        let Directory { ids, record, replica, is_joining, started, .. } = self.directory(machine);
        let end = replica.end();
        let is_refused = cluster_id != 0 && cluster_id != ids.cluster;
        let in_step = self.colleagues(machine).filter(|it| reached.has(it) && self.directory(it).replica == *replica);
        let mut members = Vec::from_iter(replica.members.iter().map(|member| member.to_proto()));
        members.iter_mut().for_each(|member| peer::hide_given_name(record, member, self.mutants(machine)));
        QueryAnswer {
            error: if is_refused { "mismatch".into() } else { String::new() },
            cluster_id: ids.cluster,
            members,
            removed: replica.removed.contains(&caller),
            from: if *is_joining { 0 } else { ids.member },
            confirmed: !is_refused
                && replica.log.last().is_some_and(|it| it.is_written())
                && replica.is_quorum(in_step),
            started: started.iter().copied().collect(),
            log_is_empty: replica.log.is_empty(),
            last_term: end.term.0,
            last_index: end.index.0,
            incarnation: Some(record.shared()),
            is_in_use: peer::is_in_use(record, end),
            taken_over_urls: if self.machine(machine).is_older {
                Vec::new()
            } else {
                record.taken_over_urls().to_vec()
            },
            peer_urls: peer::claimed_urls(&urls(machine), self.mutants(machine)),
            ..QueryAnswer::default()
        }
    }

    fn ask(&mut self, machine: usize, peer: usize) -> Checked {
        if !self.machine(machine).is_running || !self.machine(peer).is_running {
            return Ok(());
        }
        let own = self.directory(machine).clone();
        let url = name(peer);
        let is_admitted = self.admits(peer, &own);
        if is_admitted {
            self.change_directory(peer, |it| {
                it.record.learn(own.record.id());
                it.started.extend(Some(own.ids.member).filter(|id| it.replica.lacks_name_of(*id)));
            });
        }
        let mut answer = self.respond(peer, own.ids.cluster, own.ids.member, Set::default());
        if !is_admitted {
            answer.error = "mismatch".into();
        }
        let member = peer::Member {
            ids: own.ids,
            record: &own.record,
            urls: &own.own().map_or_else(Vec::new, |it| urls(it.machine)),
            end: own.replica.end(),
            is_joining: own.is_joining,
            takes_part: true,
            mutants: self.mutants(machine),
        };
        let members = Vec::from_iter(own.replica.members.iter().map(|member| member.to_proto()));
        let response = peer::Response {
            url: &url,
            answer: &answer,
            is_configured: true,
            claims_url: peer::claims(&answer).contains(&url),
            is_untried: self.machine(machine).has_seen_update && own.replica.awaits_move_to(peer),
            members: &members,
            is_known: false,
        };
        match table::on_response(member.state(), member.classify(&response)) {
            Reaction::Continue | Reaction::Report => {}
            Reaction::Adopt(_) => unreachable!("every member has an incarnation"),
            Reaction::Leave => {
                properties::check_removal(self, machine, peer)?;
                self.stop(machine);
            }
            Reaction::Yield(reason) => {
                if reason == Refusal::Superseded {
                    properties::check_stop(self, machine, peer)?;
                }
                let theirs = Record::from(answer.incarnation.expect("every member has an incarnation"));
                self.change_directory(machine, |it| it.record = own.record.superseded_by(&theirs));
                self.stop(machine);
            }
        }
        Ok(())
    }

    pub fn describe(&self) -> Vec<String> {
        let describe = |machine| {
            let Machine { directory, mode, is_running, .. } = self.machine(machine);
            let data = directory.as_ref().map_or("empty".into(), |it| {
                let superseded = if it.record.is_superseded() { ", superseded" } else { "" };
                format!(
                    "member {} of {:?}, {}{superseded}, {:?}",
                    it.ids.member,
                    it.replica.machines(),
                    it.record,
                    it.replica.log
                )
            });
            format!("{}: {}, {mode:?}, {data}", name(machine), if *is_running { "running" } else { "stopped" })
        };
        Set::ALL.iter().map(describe).collect()
    }
}
