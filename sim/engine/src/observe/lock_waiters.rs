//! Tracks the proposals of clients that wait for a lock.
//!
//! A member does not repeat a forwarded proposal whose result it never learns, so the client waits until its request times out.
//! Each such proposal excuses its own waiter once.

use std::collections::BTreeMap;

use bytes::Bytes;
use evenkeel_check::excuses::Cause;

#[derive(Default)]
struct Waiter {
    /// The member that last forwarded a proposal with the waiter's key.
    proposer: Option<u64>,
    excuse: Option<Cause>,
}

/// The waiters, by their keys.
#[derive(Default)]
pub struct LockWaiters(BTreeMap<Bytes, Waiter>);

impl LockWaiters {
    /// Tracks a waiter, and returns the excuse that it has gained since the last call.
    pub fn take_excuse(&mut self, key: Bytes) -> Option<Cause> {
        self.0.entry(key).or_default().excuse.take()
    }

    /// Stops tracking a waiter.
    pub fn forget(&mut self, key: &Bytes) {
        self.0.remove(key);
    }

    /// Records that a member has forwarded this message with proposals.
    pub fn forwarded(&mut self, member: u64, message: &[u8]) {
        self.named_in(message).for_each(|waiter| waiter.proposer = Some(member));
    }

    /// Records that the network has lost this message with proposals.
    pub fn lost(&mut self, message: &[u8]) {
        self.named_in(message).for_each(|waiter| waiter.excuse = Some(Cause::MessageLoss));
    }

    /// Records that a member has installed a Raft snapshot. It never learns the results of the entries in it.
    pub fn snapshot_installed(&mut self, member: u64) {
        for waiter in self.0.values_mut().filter(|waiter| waiter.proposer == Some(member)) {
            *waiter = Waiter { proposer: None, excuse: Some(Cause::Snapshot) };
        }
    }

    fn named_in(&mut self, message: &[u8]) -> impl Iterator<Item = &mut Waiter> {
        let is_named = move |key: &Bytes| message.windows(key.len()).any(|window| window == key);
        self.0.iter_mut().filter(move |(key, _)| is_named(key)).map(|(_, waiter)| waiter)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn excuses(waiters: &mut LockWaiters) -> [Option<Cause>; 2] {
        ["queue/a/1", "queue/a/2"].map(|key| waiters.take_excuse(key.into()))
    }

    #[test]
    fn a_lost_proposal_excuses_only_its_waiter_and_only_once() {
        let mut waiters = LockWaiters::default();
        assert_eq!(excuses(&mut waiters), [None, None]);
        waiters.lost(b"put queue/a/2 and other keys");
        assert_eq!(excuses(&mut waiters), [None, Some(Cause::MessageLoss)]);
        assert_eq!(excuses(&mut waiters), [None, None]);
    }

    #[test]
    fn snapshots_excuse_only_the_proposals_of_their_member_and_only_once() {
        let mut waiters = LockWaiters::default();
        excuses(&mut waiters);
        waiters.forwarded(1, b"put queue/a/1");
        waiters.forwarded(2, b"put queue/a/2");
        for expected in [Some(Cause::Snapshot), None] {
            waiters.snapshot_installed(1);
            assert_eq!(excuses(&mut waiters), [expected, None]);
        }
    }
}
