//! The row that a restore with `--bump-revision` leaves in etcd's `key` bucket.
//!
//! The row has a revision and an empty value. etcd takes it for a version of the empty key, which no request can read
//! or delete. It therefore survives every compaction and counts in `HashKV`, until a later bump replaces it.
//!
//! Releases up to 0.3.0 do not know the row, and omit it from their checkpoints and Raft snapshots. To share a cluster
//! with them, it is outside the state's hashes and affects no entry's outcome. Once the members have agreed on an
//! incarnation, every proposal repeats it, so that a member that has lost it in a rollback gets it back.

use evenkeel_mvcc::Revision;

use super::to_wire;

/// The revision of the row, or 0 if there is none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Bump(pub i64);

impl Bump {
    /// Whether there is a row at or below `revision`.
    pub fn exists_at(self, revision: Revision) -> bool {
        (1..=revision.0).contains(&self.0)
    }

    /// Merges the row into a scan in revision order: returns its key once, as soon as the scan reaches its revision.
    pub fn take_at(&mut self, revision: Revision) -> Option<Vec<u8>> {
        self.exists_at(revision).then(|| {
            let mut key = Vec::new();
            to_wire::bucket_revision(Revision(std::mem::take(self).0), 0, &mut key);
            key
        })
    }
}
