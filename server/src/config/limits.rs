//! The limits that shape what a member does under load: how much waits, how much goes at once, how often it looks.
//!
//! Nobody sets them in a server: each has one value that serves. They stand here together because each hides code that
//! runs only when it is reached, and a simulation that reaches none of them finds no bug there: it draws them, down to
//! the least that is legal ([`Limits::check`]). Where that is more than one, a member with less would not only be slow: it
//! would refuse or lose what a healthy cluster is asked for.
//!
//! Not here: what refuses bad input (sizes of requests, watchers per stream), and how long something is worked on before
//! others have a turn. A simulation cannot tell those values apart.

use std::time::Duration;

/// One limit, as a table shows it. Times are in milliseconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limit {
    /// Its name.
    pub name: &'static str,
    /// What it bounds.
    pub about: String,
    /// Its value in a server.
    pub usual: u64,
    /// The least that is legal.
    pub least: u64,
}

/// What a limit is made of.
trait Quantity: Copy {
    fn number(self) -> u64;
    fn of(number: u64) -> Self;
}

impl Quantity for usize {
    fn number(self) -> u64 {
        self as u64
    }
    fn of(number: u64) -> usize {
        usize::try_from(number).unwrap_or(usize::MAX)
    }
}

impl Quantity for Duration {
    fn number(self) -> u64 {
        u64::try_from(self.as_millis()).unwrap_or(u64::MAX)
    }
    fn of(number: u64) -> Duration {
        Duration::from_millis(number)
    }
}

macro_rules! limits {
    ($($(#[doc = $doc:literal])+ $name:ident: $kind:ty = $usual:expr, least $least:expr;)+) => {
        /// The limits of one member.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub struct Limits {
            $($(#[doc = $doc])+ pub $name: $kind,)+
        }

        impl Limits {
            /// Of a server as it ships.
            pub const USUAL: Limits = Limits { $($name: $usual,)+ };

            /// All of them.
            pub fn all() -> Vec<Limit> {
                vec![$(Limit {
                    name: stringify!($name),
                    about: [$($doc),+].concat().trim().to_owned(),
                    usual: Quantity::number(Limits::USUAL.$name),
                    least: $least,
                },)+]
            }

            /// Sets one by its name; false when there is none of this name.
            pub fn set(&mut self, name: &str, value: u64) -> bool {
                match name {
                    $(stringify!($name) => self.$name = Quantity::of(value),)+
                    _ => return false,
                }
                true
            }

            /// Panics when one is less than is legal.
            pub fn check(&self) {
                let values = [$(Quantity::number(self.$name)),+];
                for (Limit { name, least, .. }, value) in Limits::all().iter().zip(values) {
                    assert!(*least <= value, "the limit {name} is {value}: {least} is the least that is legal");
                }
            }
        }
    };
}

limits! {
    /// Payload bytes in one append to a follower; one entry always goes. With this and the window at their least a follower
    /// gets one entry in a round trip.
    append_bytes: usize = 1 << 20, least 1;
    /// Appends under way to one follower.
    inflight_appends: usize = 512, least 1;
    /// Their payload bytes. They must fit several times into what waits for a connection (`ports/peers/link.rs`), or one
    /// break makes a follower with a long way to go be sent the same entries again and again.
    inflight_bytes: usize = 16 << 20, least 1;
    /// Payload bytes that a leader holds uncommitted before it refuses more; one proposal is always taken. What followers
    /// forward beyond that is lost without a word, so there must be room for all that clients have under way.
    uncommitted_bytes: usize = 256 << 20, least 1 << 20;
    /// Payload bytes of committed entries that are applied together; one entry always goes.
    committed_bytes: usize = 4 << 20, least 1;
    /// Questions for a read index that wait at a leader, or at a follower for its leader. Each member has one.
    read_indexes: usize = 4_096, least 16;

    /// Requests and completions waiting for the driver; more are refused. They come while it waits for the log task.
    inputs: usize = 16_384, least 64;
    /// Their bytes: as many as the core takes in before it refuses. One always fits.
    input_bytes: usize = 256 << 20, least 1 << 20;
    /// Messages from other members waiting for the driver; more are lost.
    inbox: usize = 4_096, least 16;
    /// Their bytes: several times what a leader has under way to one follower. One always fits.
    inbox_bytes: usize = 128 << 20, least 64 << 10;
    /// Inputs taken before the core is asked what it owes.
    burst: usize = 1_024, least 1;
    /// Hand-overs waiting for the log task. The driver waits when this is full: back-pressure, bounded by
    /// `uncommitted_bytes`.
    log_queue: usize = 4_096, least 1;
    /// Hand-overs in one group commit. The core has 64 under way: with much fewer, each waits for many syncs.
    group_commit: usize = 4_096, least 16;
    /// Bytes of entries in one group commit, unless a single hand-over has more.
    group_commit_bytes: usize = 16 << 20, least 64 << 10;
    /// Batches of committed entries waiting to be applied.
    apply_queue: usize = 1_024, least 1;
    /// Bytes of committed entries that the apply task has no room for; beyond, further entries are left to be sent again.
    unapplied_bytes: usize = 64 << 20, least 1;
    /// Entries between what is committed and what is applied, beyond which requests are refused (etcd's).
    apply_backlog: usize = 5_000, least 1;
    /// Dead versions dropped in one step after a compaction, beside two for each new one. Entries and reads wait for it.
    swept_versions: usize = 1_024, least 4;

    /// Bytes of a list that is made at once. A larger one is made in parts, as its client takes them.
    whole_list_bytes: usize = 4 << 20, least 1;
    /// Linearizable reads waiting for an index; more are refused.
    waiting_reads: usize = 65_536, least 64;
    /// Requests waiting for a leader.
    parked: usize = 4_096, least 1;
    /// Their bytes; one request may always wait.
    parked_bytes: usize = 16 << 20, least 1;
    /// Questions to other members without an answer yet. A leader asks all of them at once.
    open_asks: usize = 16_384, least 16;
    /// Renewals of one stream that wait together.
    stream_renewals: usize = 1_024, least 1;

    /// Between two looks for leases that are due.
    lease_look: Duration = Duration::from_millis(500), least 10;
    /// Leases revoked after one look. With fewer, leases outlive their time where many end.
    revoked_per_look: usize = 500, least 100;
    /// Revocations under way at once: each takes as long as a write.
    revoking: usize = 16, least 8;
    /// Leases whose remaining time goes into the log together (etcd's).
    lease_checkpoints: usize = 1_000, least 1;

    /// Pieces of a snapshot under way to one receiver, and held by it behind a gap.
    snapshot_pieces: usize = 16, least 1;
    /// Their bytes; one piece always goes. In a round trip a snapshot gets no further.
    snapshot_bytes: usize = 4 << 20, least 64 << 10;
    /// Bytes of a received snapshot whose values are stored together.
    snapshot_store_bytes: usize = 1 << 20, least 1;
    /// Bytes of entries that stay for receivers of snapshots; beyond, they have to start over. They must hold what is
    /// written while a snapshot travels, or it is followed by another one for ever.
    retained_bytes: usize = 256 << 20, least 4 << 20;

    /// Between two looks for log segments that are mostly garbage.
    collect_look: Duration = Duration::from_secs(5), least 10;
    /// The log may always be this many segments larger than twice its live bytes.
    collect_slack: usize = 4, least 0;
    /// Segments emptied in one round.
    collect_segments: usize = 8, least 1;
    /// Values moved together.
    collect_values: usize = 1_024, least 1;
    /// Damaged values that are fetched in one round; with 0, the whole state is fetched instead.
    mended_values: usize = 65_536, least 0;

    /// A member counts as connected when it was heard without a break for this long (etcd's).
    healthy_for: Duration = Duration::from_secs(5), least 0;
    /// Between two looks for learners that can be promoted.
    promote_look: Duration = Duration::from_secs(1), least 10;
    /// Between two looks at the members' releases (etcd's).
    version_look: Duration = Duration::from_secs(4), least 10;
    /// A leader whose disk has confirmed nothing for so long, although it was asked to, gives its leadership away.
    disk_patience: Duration = Duration::from_secs(10), least 1_000;
    /// A leader that hears the others, but whose entries none of them gets for so long, does the same.
    following_patience: Duration = Duration::from_secs(5), least 1_000;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_of_each_is_legal_and_nothing_below() {
        let mut least = Limits::USUAL;
        for limit in Limits::all() {
            assert!(limit.least <= limit.usual && !limit.about.is_empty(), "{limit:?}");
            assert!(least.set(limit.name, limit.least));
        }
        least.check();
        for limit in Limits::all().into_iter().filter(|limit| 0 < limit.least) {
            let mut below = least;
            below.set(limit.name, limit.least - 1);
            assert!(std::panic::catch_unwind(|| below.check()).is_err(), "{} may be less", limit.name);
        }
        assert!(!least.set("patience", 1));
    }
}
