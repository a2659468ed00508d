//! What the operator can do. Each action on a machine stops its member.

use std::hash::{DefaultHasher, Hash, Hasher};

use evenkeel_history::{Ids, Record};

use crate::Scope;
use crate::directory::{Directory, Entry, LOCALHOST, Listed, MEMBERS, Name, Replica, SPARE, Set, Tool, name};
use crate::raft::Change;
use crate::world::{Checked, Mode, World};

/// The members that a restore lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Layout {
    Cluster,
    Alone,
    /// Only `--data-dir` is given, so the member is listed at the default URL.
    Plain,
}

/// An action of the operator. The first field is the machine that it concerns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Operation {
    Wipe(usize, Mode),
    /// Changes only the flags.
    Restart(usize, Mode),
    Restore(usize, Layout, Tool),
    /// Restores the machine alone, from a file that is made of its directory.
    Salvage(usize),
    /// Copies the directory to the spare machine.
    Copy(usize, Mode),
    RollBack(usize),
    /// These members add the machine as a learner.
    Add(usize, Set),
    /// These members remove the one on the machine.
    Remove(usize, Set),
    /// These members give the one on the machine the URL of the spare machine.
    Update(usize, Set),
    /// The machine goes back to release 0.4.0.
    Downgrade(usize),
}

impl Operation {
    pub fn machine(&self) -> usize {
        use Operation::*;
        let (Wipe(machine, _)
        | Restart(machine, _)
        | Restore(machine, ..)
        | Salvage(machine)
        | Copy(machine, _)
        | RollBack(machine)
        | Add(machine, _)
        | Remove(machine, _)
        | Update(machine, _)
        | Downgrade(machine)) = *self;
        machine
    }

    /// The actions that the scope still allows.
    pub fn all(scope: &Scope, world: &World) -> Vec<Operation> {
        if scope.operations <= world.done.len() {
            return Vec::new();
        }
        // The machines that the operator has not touched are interchangeable, so only the first of them is offered.
        let untouched = world.done.iter().map(|it| it.machine() + 1).filter(|next| *next <= MEMBERS).max().unwrap_or(0);
        let machines = (0..MEMBERS).filter(|machine| *machine <= untouched).chain([SPARE]);
        let is_in_scope = |operation: &Operation| {
            let is_restore =
                matches!(operation, Operation::Restore(_, Layout::Cluster, _) | Operation::Wipe(..MEMBERS, _));
            // Without a snapshot file, only a forced start is a recovery.
            let is_force = matches!(operation, Operation::Restart(_, Mode::Force)) && world.saved.is_empty();
            is_restore || is_force || !scope.only_restores
        };
        machines.flat_map(|machine| Operation::on(machine, world)).filter(is_in_scope).collect()
    }

    fn on(machine: usize, world: &World) -> Vec<Operation> {
        use Operation::*;
        let has_data = world.machine(machine).directory.is_some();
        let has_backup = !world.saved.is_empty();
        let mut all = vec![Wipe(machine, Mode::Existing)];
        let quorums =
            world.running().subsets().filter_map(|set| Some((set, &world.directory(world.leader(set)?).replica)));
        for (set, replica) in quorums {
            let is_listed = replica.machines().has(machine);
            all.extend((!is_listed).then_some(Add(machine, set)));
            all.extend((is_listed && 1 < replica.configuration().voters.len()).then_some(Remove(machine, set)));
            all.extend((is_listed && !replica.machines().has(SPARE)).then_some(Update(machine, set)));
        }
        let layouts =
            if machine == SPARE { &[Layout::Alone][..] } else { &[Layout::Cluster, Layout::Alone, Layout::Plain] };
        for layout in layouts.iter().filter(|_| has_backup) {
            all.extend([Tool::Own, Tool::Etcdutl].map(|tool| Restore(machine, *layout, tool)));
        }
        if machine == SPARE {
            return all;
        }
        all.extend([Wipe(machine, Mode::New), Wipe(machine, Mode::Replace), Downgrade(machine)]);
        all.extend((machine < world.saved.len()).then_some(RollBack(machine)));
        if has_data {
            all.extend([Mode::Replace, Mode::Force, Mode::ForceUnchecked].map(|mode| Restart(machine, mode)));
            all.extend([Salvage(machine), Copy(machine, Mode::New), Copy(machine, Mode::Force)]);
        }
        all
    }
}

impl World {
    pub fn operate(&mut self, operation: Operation) -> Checked {
        self.done.push(operation);
        self.epoch += 1;
        match operation {
            Operation::Wipe(SPARE, mode) => self.put(SPARE, None, mode, Set::ALL),
            Operation::Wipe(machine, mode) => self.put(machine, None, mode, Set::CLUSTER),
            Operation::Restart(machine, mode) => self.change(machine, |it| (it.mode, it.is_running) = (mode, false)),
            Operation::Restore(machine, layout, tool) => self.restore(machine, &self.saved[0].clone(), layout, tool),
            Operation::Salvage(machine) => {
                self.restore(machine, &self.directory(machine).clone(), Layout::Alone, Tool::Own)
            }
            Operation::Copy(machine, mode) => {
                self.put(SPARE, Some(self.directory(machine).clone()), mode, Set::of([SPARE]))
            }
            Operation::RollBack(machine) => {
                self.put(machine, Some(self.saved[machine].clone()), Mode::New, Set::CLUSTER)
            }
            Operation::Add(machine, through) => return self.commit(through, Some(Change::AddLearner(machine))),
            Operation::Remove(machine, through) => return self.commit(through, Some(Change::Remove(machine))),
            Operation::Update(machine, through) => return self.commit(through, Some(Change::Update(machine))),
            Operation::Downgrade(machine) => self.change(machine, |it| (it.is_older, it.is_running) = (true, false)),
        }
        Ok(())
    }

    /// Whether the operator has taken two such actions in this order.
    pub fn has_done(&self, first: fn(&Operation) -> bool, later: fn(&Operation) -> bool) -> bool {
        self.done.iter().skip_while(|it| !first(it)).any(later)
    }

    fn put(&mut self, machine: usize, directory: Option<Directory>, mode: Mode, initial_cluster: Set) {
        self.change(machine, |it| {
            (it.directory, it.mode, it.initial_cluster) = (directory, mode, initial_cluster);
            (it.is_running, it.has_discarded) = (false, false);
        });
    }

    fn restore(&mut self, machine: usize, file: &Directory, layout: Layout, tool: Tool) {
        let (own, members) = match layout {
            Layout::Cluster => (machine, Set::CLUSTER),
            Layout::Alone => (machine, Set::of([machine])),
            Layout::Plain => (LOCALHOST, Set::of([LOCALHOST])),
        };
        let mut hasher = DefaultHasher::new();
        file.replica.log.hash(&mut hasher);
        let data = hasher.finish();
        let from_flags = members.cluster_id();
        let served = file.replica.members.iter().filter(|it| it.has_served()).map(|it| name(it.machine));
        let source = (!file.replica.log.is_empty()).then_some(&file.record);
        let (record, given) = match tool {
            Tool::Own => (Record::restored(from_flags ^ data, None, source).with_source(served.collect()), Name::None),
            Tool::Etcdutl => (Record::restored(from_flags, Some(data), source), Name::Given),
        };
        let replica = Replica {
            log: [&file.replica.log[..], &[Entry::Restored { tool, members }]].concat(),
            members: members.iter().map(|it| Listed::initial(it, given)).collect(),
            removed: Vec::new(),
        };
        let ids = Ids { cluster: record.cluster_id(), member: Listed::initial(own, given).id };
        let flags = if layout == Layout::Alone { members } else { Set::CLUSTER };
        self.put(machine, Some(Directory::new(ids, record, replica)), Mode::New, flags);
    }
}
