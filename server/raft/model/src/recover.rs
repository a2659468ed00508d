//! The liveness check: once faults end, the cluster must elect a leader and commit within a bounded number of steps.
//!
//! The check follows one fair schedule, not all possible ones. Every message is delivered and every write completes, in
//! order, and leaders' clocks tick. While there is no leader, the members time out one after another, each twice in a
//! row. Otherwise two members that split the vote could keep doing so forever.

use evenkeel_raft::{NodeId, Role, quorum};

use crate::scope::{Budget, EventKind, Scope};
use crate::world::{Action, Outcome, World};

/// The number of rounds within which a leader must be elected and all members must catch up.
const TURNS_MAX: usize = 24;

/// Checks that the cluster recovers from this state.
pub fn try_from(world: &World, scope: &Scope, outcome: &mut Outcome) -> Result<(), String> {
    let mut world = world.clone();
    let mut act = |world: &mut World, kind: EventKind, action: Action| {
        world.set_budget(Budget::of(&[(kind, 1)]));
        world.act(scope, action, outcome);
        if !world.settle(scope, outcome) {
            return Err("the members never stop sending messages".to_owned());
        }
        outcome.violation.clone().map_or(Ok(()), Err)
    };
    for turn in 0..TURNS_MAX {
        let leaders: Vec<NodeId> = world.ids().filter(|&id| world.member(id).role() == Role::Leader).collect();
        for &leader in &leaders {
            act(&mut world, EventKind::Beat, Action::Beat(leader))?;
        }
        match leader(&world) {
            Some(leader) if turn == TURNS_MAX / 2 => act(&mut world, EventKind::Propose, Action::Propose(leader))?,
            Some(_) => {}
            None => {
                let members: Vec<NodeId> = world.ids().collect();
                for &id in &members {
                    act(&mut world, EventKind::Lapse, Action::Lapse(id))?;
                }
                act(&mut world, EventKind::Campaign, Action::Campaign(members[turn / 2 % members.len()]))?;
            }
        }
    }
    let Some(leader) = leader(&world) else {
        return Err("no leader emerges after all faults have ended".to_owned());
    };
    let raft = &world.member(leader).raft;
    if raft.configuration().is_joint() {
        return Err(format!("after all faults have ended, leader n{leader} stays in a joint configuration"));
    }
    let last = raft.last_index();
    for member in raft.configuration().members() {
        let applied = world.member(member).raft.applied();
        if applied != last {
            return Err(format!("after all faults, n{member} has applied {applied}, leader n{leader} holds {last}"));
        }
    }
    Ok(())
}

/// Returns the leader that a quorum of its configuration follows, if any.
fn leader(world: &World) -> Option<NodeId> {
    let follows = |id: NodeId, leader: NodeId| {
        let standing = world.member(id).raft.soft_state();
        standing.leader == Some(leader) && standing.term == world.member(leader).term()
    };
    let is_leader = |&id: &NodeId| {
        let member = world.member(id);
        member.role() == Role::Leader && quorum::is_quorum(member.raft.configuration(), |voter| follows(voter, id))
    };
    world.ids().find(is_leader)
}
