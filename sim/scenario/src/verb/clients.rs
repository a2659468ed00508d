//! The arguments of the steps that act on clients and their users.

use super::Name;
use crate::field::words;
use crate::permissions::Permissions;
use crate::section::{needed, section};
use crate::select::Selector;
use crate::time::Nanos;

words! {
    /// What the client of a `misbehave` step does.
    pub enum Misbehavior, "misbehavior" {
        /// It sends unusual and invalid HTTP/2 frames and gRPC requests, and checks the member's reaction to each.
        Protocol = "protocol",
        /// It leaves large responses unread and large requests unfinished. The member must still serve other clients.
        Stall = "stall",
        /// It reads the responses to large reads late. The member must serve other large reads, and end every call properly.
        Unread = "unread",
    }
}

words! {
    /// The calls that a `limit_clients` step limits.
    pub enum LimitedCalls, "kind of call" {
        /// All calls that are not exempt.
        All = "all",
        /// Puts.
        Put = "put",
        /// Transactions.
        Txn = "txn",
        /// Ranges.
        Range = "range",
        /// Lease grants.
        LeaseGrant = "lease_grant",
    }
}

section! {
    /// The arguments of `limit_clients`, which sets a rule as in `--client-limits-file`.
    LimitClientsSpec => LimitClients, "the step `limit_clients`" {
        /// The members that enforce the limit.
        node: Selector = needed(),
        /// The calls to which it applies.
        calls: LimitedCalls = Some(LimitedCalls::All),
        /// The calls per second that each client address may make. 0 blocks them.
        rate: u64 = needed(),
        /// Duration of the limit.
        hold as "for": Nanos = needed(),
    }
}
section! {
    /// The arguments of `pause_clients`, which suspends the process of a client group and later resumes it.
    PauseClientsSpec => PauseClients, "the step `pause_clients`" {
        /// The ID of the client group.
        client: Name = needed(),
        /// Duration of the pause.
        hold as "for": Nanos = needed(),
    }
}
section! {
    /// The arguments of `permit`, which replaces the permissions of a user whose client group states `permissions`.
    PermitSpec => Permit, "the step `permit`" {
        /// The user.
        user: Name = needed(),
        /// The user's new permissions. An empty list revokes all of them.
        permissions: Permissions = needed(),
    }
}
section! {
    /// The arguments of `misbehave`, which connects a faulty client to a member.
    MisbehaveSpec => Misbehave, "the step `misbehave`" {
        /// The member that the client connects to.
        node: Selector = Some(Selector::Any),
        /// With `protocol`, the client sends unusual and invalid frames. With `stall`, it stops in the middle of large
        /// calls, which matters if the limit `bytes_in_flight` is low.
        how: Misbehavior = needed(),
    }
}
section! {
    /// The arguments of `archive`, which runs the agent of `evenkeel-backup`.
    ArchiveSpec => Archive, "the step `archive`" {
        /// How long the agents run among their faults.
        hold as "for": Nanos = needed(),
        /// How long a point must stay restorable.
        retention: Nanos = needed(),
    }
}
