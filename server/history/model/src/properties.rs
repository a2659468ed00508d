//! The properties. They judge by the true histories in the logs, and never look at an incarnation.

use crate::Beginning;
use crate::directory::{Entry, MEMBERS, Replica, SPARE, Set, Tool, history, is_same_history};
use crate::operator::{Layout, Operation};
use crate::world::{Checked, Mode, World};

fn require(holds: bool, violation: impl FnOnce() -> String) -> Checked {
    if holds { Ok(()) } else { Err(violation()) }
}

fn replica(world: &World, machine: usize) -> &Replica {
    &world.directory(machine).replica
}

/// The directories that exist, whether their members run or not.
fn replicas(world: &World) -> impl Iterator<Item = &Replica> {
    Set::ALL.iter().filter_map(|machine| Some(&world.machine(machine).directory.as_ref()?.replica))
}

/// Whether the history on `machine` is a recovery from `old`, as opposed to a rehearsal or an unrelated cluster.
fn is_recovery(world: &World, machine: usize, old: &Replica) -> bool {
    // If both have forgotten the member that served there, it looks like a rehearsal to both.
    let new = replica(world, machine);
    let is_known = old.has_served_on(machine) || new.knowingly_replaces(old, machine);
    // What ran on a machine before it was added is a separate cluster.
    let was_added = matches!(world.done.iter().rfind(|it| it.machine() == machine), Some(Operation::Add(..)));
    new.descends_from(old) && old.machines().has(machine) && is_known && !was_added
}

/// Properties 3 and 4 need this release on all machines, and a recovery by its own tools.
fn is_protected(world: &World, machine: usize) -> bool {
    let is_etcdutl = |entry: &Entry| matches!(entry, Entry::Restored { tool: Tool::Etcdutl, .. });
    !Set::ALL.iter().any(|it| world.machine(it).is_older) && !replica(world, machine).log.iter().any(is_etcdutl)
}

/// Properties 1 and 2, before a member votes for a leader and takes its entries.
pub fn check_follower(world: &World, follower: usize, leader: usize) -> Checked {
    let own = world.directory(follower);
    let theirs = replica(world, leader);
    require(is_same_history(&own.replica.log, &theirs.log), || format!("mixing: m{follower} follows m{leader}"))?;
    // An outdated copy of the member's own directory is a rollback, which no rule about IDs can notice.
    let is_new = !own.replica.log.last().is_some_and(Entry::is_written) && !is_copy(world, follower);
    require(!is_new || !has_served(theirs, own.ids.member), || {
        format!("silent loss: m{follower} votes under a used ID")
    })
}

/// Whether the directory on `machine` is one that the operator has copied there.
fn is_copy(world: &World, machine: usize) -> bool {
    use Operation::*;
    let last_put = world.done.iter().rfind(|it| matches!(it, Copy(..) | Wipe(SPARE, _) | Restore(SPARE, ..)));
    machine == SPARE && matches!(last_put, Some(Copy(..))) && !world.machine(machine).has_discarded
}

fn has_served(replica: &Replica, id: u64) -> bool {
    replica.log.last().is_some_and(Entry::is_written)
        && replica.members.iter().any(|member| member.id == id && member.has_served())
}

/// Property 2, when an empty directory has taken an ID. A member that reaches no peer with a leader's entries cannot tell that from
/// the first start of its cluster.
pub fn check_unused(world: &World, machine: usize, reached: Set) -> Checked {
    let id = world.directory(machine).ids.member;
    let is_used = |peer: usize| {
        let log = &replica(world, peer).log;
        let mut same = replicas(world).filter(|it| history(&it.log) == history(log));
        world.admits(peer, world.directory(machine)) && same.any(|it| has_served(it, id))
    };
    let asked = reached.filter(|peer| world.machine(machine).initial_cluster.has(peer));
    require(!asked.iter().any(is_used), || format!("silent loss: m{machine} takes a used ID"))
}

/// Property 2.
pub fn check_discard(world: &World, machine: usize) -> Checked {
    require(replica(world, machine).log.is_empty(), || format!("silent loss: m{machine} discards entries"))
}

/// Property 4, before a member stops for a peer.
pub fn check_stop(world: &World, machine: usize, peer: usize) -> Checked {
    let own = replica(world, machine);
    // A member that lags does not know where its history has served.
    let mut same = replicas(world).filter(|it| is_same_history(&own.log, &it.log));
    let has_nothing = !own.log.last().is_some_and(Entry::is_written);
    let sources = || world.directory(peer).sources();
    let is_recovered = sources().any(|source| source == history(&own.log));
    let has_served = replica(world, peer).knowingly_replaces(own, peer) || same.any(|old| old.has_ever_served_on(peer));
    // A directory does not show whether its member has moved since a `member update`. Only a process that has seen it knows.
    let is_later_copy =
        world.has_done(|it| matches!(it, Operation::Update(..)), |it| matches!(it, Operation::Copy(..)));
    let may_have_served = own.awaits_move_to(peer) && (is_later_copy || !world.machine(machine).has_seen_update);
    let is_recovery = is_recovered && (has_served || may_have_served);
    // A founder without entries may have met the founders of two bootstraps. They then look alike, and property 3 comes first.
    let is_bootstrap = |history: &[Entry]| matches!(history, [Entry::Written { .. }]);
    let is_second_bootstrap = is_bootstrap(history(&own.log))
        && sources().any(|source| is_bootstrap(source) && source != history(&own.log))
        && has_wiped_founder(world);
    let is_right = has_nothing || is_second_bootstrap || world.machine(machine).is_older || is_recovery;
    require(is_right, || format!("false stop: m{machine} stops for m{peer}, which is no recovery from its cluster"))
}

/// Property 4, when a restored or forced member has decided to start. It could reach the machines `reached`.
pub fn check_recovery_begins(world: &World, machine: usize, reached: Set) -> Checked {
    let is_working = |peer: &usize| {
        let quorum = world.colleagues(*peer).filter(|it| reached.has(it) && !replica(world, it).log.is_empty());
        let Some(old) = world.leader(quorum).map(|leader| replica(world, leader)) else { return false };
        // With older data, the member cannot tell its start from a rehearsal. The old members can, and property 3 comes first.
        is_recovery(world, machine, old) && replica(world, machine).knowingly_replaces(old, machine)
    };
    // A rollback can bring a removed voter back, so that the members disagree about what a quorum is.
    let has_one_quorum =
        !world.has_done(|it| matches!(it, Operation::Remove(..)), |it| matches!(it, Operation::RollBack(_)));
    match reached.iter().find(is_working).filter(|_| has_one_quorum && is_protected(world, machine)) {
        Some(peer) => Err(format!("false stop: m{machine} begins a recovery while the quorum of m{peer} responds")),
        None => Ok(()),
    }
}

/// Property 5, when a member has bootstrapped.
pub fn check_bootstrap(world: &World, machine: usize, reached: Set) -> Checked {
    let is_shadowed = |peer: &usize| {
        let theirs = replica(world, *peer);
        theirs.machines().has(machine) && theirs.log.iter().any(|entry| !entry.is_written())
    };
    let asked = reached.filter(|peer| world.machine(machine).initial_cluster.has(peer));
    match asked.iter().find(is_shadowed).filter(|_| !world.machine(machine).is_older) {
        Some(peer) => Err(format!("false start: m{machine} begins an empty store beside the data of m{peer}")),
        None => Ok(()),
    }
}

/// Property 6, before a member is told that its directory is disposable.
pub fn check_removal(world: &World, machine: usize, peer: usize) -> Checked {
    let own = replica(world, machine);
    let theirs = replica(world, peer);
    require(is_same_history(&own.log, &theirs.log), || {
        format!("unsafe advice: m{machine} is told that it was removed, by another history on m{peer}")
    })
}

/// Properties 3, 5 and 6, once all members have been started and can communicate.
pub fn check_settled(world: &World) -> Checked {
    let serving = world.running().filter(|machine| world.leader(world.colleagues(machine)).is_some());
    for (old, new) in serving.iter().flat_map(|old| serving.iter().map(move |new| (old, new))) {
        // The copy of a sole member runs elsewhere, and has no peer to ask.
        let is_peer = world.directory(old).own().is_some_and(|own| own.machine != new);
        let is_split = is_peer && is_protected(world, new) && is_recovery(world, new, replica(world, old));
        require(!is_split, || format!("lasting split: m{old} serves beside the recovery on m{new}"))?;
    }
    for (machine, peer) in world.running().iter().flat_map(|machine| serving.iter().map(move |peer| (machine, peer))) {
        let own = world.directory(machine);
        let theirs = replica(world, peer);
        let is_removed = theirs.removed.contains(&own.ids.member) && theirs.log.starts_with(&own.replica.log);
        let is_told =
            own.replica.machines().has(peer) && !own.replica.log.is_empty() && !world.machine(machine).is_older;
        // If the two know different directories of a founder, the lost one may have committed entries with this member alone.
        let may_be_only_copy = has_wiped_founder(world) && !world.admits(peer, own);
        let is_told = is_told && !may_be_only_copy;
        require(!(is_removed && is_told && is_same_history(&own.replica.log, &theirs.log)), || {
            format!("no advice: m{machine} keeps running although m{peer} has removed it")
        })?;
    }
    let expected = must_serve(world);
    require(expected.iter().all(|machine| serving.has(machine) && world.colleagues(machine).has(0)), || {
        format!("false refusal: {expected:?} must serve together, but only {serving:?} serve")
    })
}

fn has_wiped_founder(world: &World) -> bool {
    world.beginning == Beginning::Empty && world.done.iter().any(|it| matches!(it, Operation::Wipe(..MEMBERS, _)))
}

/// The machines that must serve in one cluster, if the operator has followed a safe procedure.
fn must_serve(world: &World) -> Set {
    use Operation::*;
    let has_served =
        replicas(world).any(|it| it.machines().has(0) && it.machines().has(SPARE) && it.has_served_on(SPARE));
    let is_harmless = |it: &&Operation| match it {
        Copy(..) | Restore(SPARE, ..) => !has_served,
        Add(SPARE, _) | Wipe(SPARE, _) => true,
        _ => false,
    };
    let done = Vec::from_iter(world.done.iter().filter(|it| !is_harmless(it)).copied());
    let is_safe = match done[..] {
        [] | [Restart(_, Mode::Replace)] => true,
        [Downgrade(_)] => world.done.len() == 1,
        _ if world.beginning == Beginning::Empty => false,
        [Wipe(_, Mode::Replace)] => true,
        // After any other action, the member may have been one of only two that have an entry.
        [RollBack(_)] => world.beginning == Beginning::Serving && world.done.len() == 1,
        [Wipe(wiped, _), Restart(restarted, Mode::Replace) | Wipe(restarted, Mode::Replace)] => wiped == restarted,
        _ => [Tool::Own, Tool::Etcdutl].into_iter().any(|tool| is_restore_of_all(&done, tool)),
    };
    if is_safe { Set::CLUSTER } else { Set::default() }
}

/// Whether at least one member was restored, and all others were restored alike or join it.
fn is_restore_of_all(done: &[Operation], tool: Tool) -> bool {
    let is_restored = |machine| done.contains(&Operation::Restore(machine, Layout::Cluster, tool));
    let joins = |machine| done.contains(&Operation::Wipe(machine, Mode::Existing));
    done.len() == MEMBERS && (0..MEMBERS).any(is_restored) && (0..MEMBERS).all(|it| is_restored(it) || joins(it))
}
