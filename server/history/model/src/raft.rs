//! Raft, reduced to one step: some members elect the one with the newest log, and it commits that log on them.

use crate::directory::{Entry, Listed, Name, Replica, SPARE, Set};
use crate::properties;
use crate::world::{Checked, World};

/// A change of the members.
#[derive(Clone, Copy)]
pub enum Change {
    AddLearner(usize),
    AddVoter(usize),
    Remove(usize),
    Replace(usize),
    /// The member on this machine gets the URL of the spare one.
    Update(usize),
}

impl World {
    /// The running members that exchange messages with the one on `machine`, including itself.
    pub fn colleagues(&self, machine: usize) -> Set {
        if !self.machine(machine).is_running {
            return Set::default();
        }
        let own = self.directory(machine);
        let is_listed =
            |peer| own.replica.members.iter().any(|it| it.machine == peer && it.id == self.directory(peer).ids.member);
        let is_peer = |peer| is_listed(peer) && self.admits(peer, own) && self.admits(machine, self.directory(peer));
        self.running().filter(|peer| peer == machine || is_peer(peer))
    }

    /// The member that these machines elect, if they can.
    pub fn leader(&self, machines: Set) -> Option<usize> {
        let is_voter = |it: &&Listed| !it.is_learner;
        let candidates = machines.iter().filter(|it| !self.directory(*it).is_joining);
        let candidates = candidates.filter_map(|it| Some((it, self.directory(it).own().filter(is_voter)?)));
        let (leader, own) = candidates.max_by_key(|(it, _)| self.directory(*it).replica.end())?;
        let directory = self.directory(leader);
        let colleagues = self.colleagues(leader);
        // A member may run at another URL than its listed one, but then the others cannot respond to it.
        let voters = Set::of(machines.iter().map(|it| if it == leader { own.machine } else { it }));
        let is_reached = own.machine == leader || machines == Set::of([leader]);
        (is_reached && machines.iter().all(|it| colleagues.has(it)) && directory.replica.is_quorum(voters))
            .then_some(leader)
    }

    /// Does nothing if the machines cannot elect a leader.
    pub fn commit(&mut self, machines: Set, change: Option<Change>) -> Checked {
        let Some(leader) = self.leader(machines) else { return Ok(()) };
        // The followers may know different directories of a founder. The leader keeps the first nonce, and refuses the other one.
        let mut admitted = Set::default();
        for follower in machines.iter() {
            if follower != leader && !self.admits(leader, self.directory(follower)) {
                continue;
            }
            let theirs = self.directory(follower).record.id().clone();
            if theirs != *self.directory(leader).record.id() {
                self.change_directory(leader, |it| _ = it.record.learn(&theirs));
            }
            admitted = Set::of(admitted.iter().chain([follower]));
        }
        if admitted != machines {
            return self.commit(admitted, change);
        }
        machines.iter().try_for_each(|follower| properties::check_follower(self, follower, leader))?;
        let mut replica = self.directory(leader).replica.clone();
        if let Some(diverged) = machines.iter().find(|it| !replica.log.starts_with(&self.directory(*it).replica.log)) {
            self.change_directory(diverged, |it| it.is_contradicted = true);
            self.stop(diverged);
            return Ok(());
        }
        self.append(&mut replica, machines, change);
        let record = self.directory(leader).record.clone();
        for machine in machines.iter() {
            let own = self.directory(machine);
            if own.replica != replica || own.record.id() != record.id() {
                let has_seen_update = replica.awaits_move_to(SPARE) && !own.replica.awaits_move_to(SPARE);
                self.change(machine, |it| it.has_seen_update |= has_seen_update);
                self.change_directory(machine, |it| {
                    (it.replica, it.is_joining) = (replica.clone(), false);
                    it.joined.clear();
                    it.started.retain(|id| replica.lacks_name_of(*id));
                    it.record.learn(record.id());
                });
            }
            if self.directory(machine).own().is_none() {
                self.stop(machine);
            }
        }
        Ok(())
    }

    /// Appends an entry if there is news, or the operator has acted since the last one.
    fn append(&self, replica: &mut Replica, machines: Set, change: Option<Change>) {
        let is_new = |member: &Listed, machine| {
            member.name != Name::Published && member.id == self.directory(machine).ids.member
        };
        let new = machines.filter(|machine| replica.members.iter().any(|member| is_new(member, machine)));
        let is_current = matches!(replica.log.last(), Some(Entry::Written { epoch, .. }) if *epoch == self.epoch);
        if is_current && new == Set::default() && change.is_none() {
            return;
        }
        let removed = match change {
            Some(Change::Remove(machine) | Change::Replace(machine) | Change::Update(machine)) => Set::of([machine]),
            _ => Set::default(),
        };
        replica.log.push(Entry::Written { epoch: self.epoch, new, removed });
        for member in &mut replica.members {
            if new.iter().any(|machine| is_new(member, machine)) {
                member.name = Name::Published;
            }
        }
        let added =
            |machine, is_learner| Listed { id: self.random(machine) >> 24, machine, is_learner, name: Name::None };
        match change {
            None => {}
            Some(Change::AddLearner(machine)) => replica.members.push(added(machine, true)),
            Some(Change::AddVoter(machine)) => replica.members.push(added(machine, false)),
            Some(Change::Update(machine)) => {
                for member in replica.members.iter_mut().filter(|it| it.machine == machine) {
                    (member.machine, member.name) =
                        (SPARE, if member.has_served() { Name::Moved } else { member.name });
                }
            }
            Some(Change::Remove(machine) | Change::Replace(machine)) => {
                let Some(place) = replica.members.iter().position(|it| it.machine == machine) else { return };
                let old = replica.members.remove(place);
                replica.removed.push(old.id);
                if let Some(Change::Replace(_)) = change {
                    replica.members.push(added(machine, old.is_learner));
                }
            }
        }
    }
}
