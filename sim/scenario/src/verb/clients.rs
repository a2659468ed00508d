//! The arguments of the steps that act on clients and their users.

use super::Name;
use crate::permissions::Permissions;
use crate::section::{needed, section};
use crate::time::Nanos;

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
