//! Checks that all members return the same HashKV result for the same revision and compact revision.
//!
//! This is the black-box counterpart of [`crate::state_hash`]. It detects divergence later and covers only the keys,
//! but it needs no reports from inside a member.

use std::collections::BTreeMap;

use crate::history::KeyRange;
use crate::ids::*;
use crate::model::Model;
use crate::violation::{Related, Verdict, Violation};

/// The checker's name.
pub const NAME: &str = "hash-kv";

/// One member's HashKV response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HashKv {
    /// The member that responded.
    pub member: MemberId,
    /// The newest revision that the hash covers.
    pub revision: Revision,
    /// The compact revision, at which the hashed history begins.
    pub compacted: Revision,
    /// The hash.
    pub hash: u32,
}

impl HashKv {
    /// Returns whether all members must agree on this hash. As in etcd, a compaction at a revision without live keys changes the hash
    /// of that revision if there was an earlier compaction, and a member may not have applied it yet.
    pub(crate) fn is_comparable(&self, truth: &Model) -> bool {
        let is_known = (truth.oldest()..=truth.head()).contains(&self.revision);
        self.compacted <= Revision(0) || !is_known || truth.rows(&KeyRange::all(), self.revision).next().is_some()
    }
}

/// The number of responses that are kept for comparison with later ones.
pub(crate) const KEPT: usize = 64;

/// Checks that responses with the same revision and compact revision have the same hash.
pub fn agree(at: Moment, answers: &[HashKv]) -> Verdict {
    let mut first: BTreeMap<(Revision, Revision), &HashKv> = BTreeMap::new();
    for answer in answers {
        let earlier = first.entry((answer.revision, answer.compacted)).or_insert(answer);
        if earlier.hash != answer.hash {
            let HashKv { member, revision, compacted, hash } = answer;
            let other = earlier.member;
            let others = earlier.hash;
            let message = format!(
                "HashKV at {revision} with compact revision {compacted} is {hash:08x} on {member} and {others:08x} on \
                 {other}"
            );
            return Err(Violation::new(NAME, at, message).with([Related::Revision(*revision)]));
        }
    }
    Ok(())
}
