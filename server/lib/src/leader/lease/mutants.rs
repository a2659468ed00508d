//! The deliberately wrong lease expiry that a `mutant!` statement calls.

use super::Leases;
use super::deadlines::Due;
use super::expiry::revoke;
use crate::member::failpoint;

/// Revokes leases without confirming leadership or that they are still due. Any leader may accept the proposals.
pub(super) async fn revoke_unchecked(leases: &Leases, due: &[Due], at_once: usize) {
    failpoint!(leases.context, "lease.before_revoke");
    for chunk in due.chunks(at_once) {
        tokio::select! {
            biased;
            _ = futures_util::future::join_all(chunk.iter().map(|due| revoke(leases, *due, None))) => {}
            () = leases.context.lifecycle.stopped() => return,
        }
        failpoint!(leases.context, "lease.revoked");
    }
}
