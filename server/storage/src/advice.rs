//! Recovery advice that is shared by all error messages about unreadable data.

/// The advice for corruption. It must be correct both for a member with peers and for a single-member cluster, whose
/// data directory is the only copy, so it must never recommend deleting the directory. The manual's page on disaster
/// recovery describes the steps.
pub(crate) const DAMAGED: &str = "This member cannot trust its data. Do not delete the data directory. If the \
     other members of its cluster have a quorum, move the data directory aside and start this member with \
     --initial-cluster-state existing --replace. If this is the only member, restore a backup, or a copy of the \
     directory that was made while the member was stopped. In any case, `evenkeel util check --data-dir DIR` shows what is \
     really lost, which can be less than this message names, and says whether --force-new-cluster or `evenkeel util \
     accept-loss` can save the rest";

/// Returns `message` without the general advice about corruption, for reports that give their own advice.
pub fn without_advice(message: &impl std::fmt::Display) -> String {
    let message = message.to_string();
    message.strip_suffix(DAMAGED).and_then(|rest| rest.strip_suffix(". ")).unwrap_or(&message).to_owned()
}

/// The advice for a newer data format. The data is intact, so moving it aside would lose it needlessly.
pub(crate) const OTHER_FORMAT: &str = "a newer build wrote this file in a data format that this build does not know. \
     The data is intact: start that build again";

/// Why a header cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BadHeader {
    /// The header is intact but has the format of another release.
    OtherFormat,
    /// The header is corrupt.
    Damaged(&'static str),
}

impl From<&'static str> for BadHeader {
    fn from(what: &'static str) -> BadHeader {
        BadHeader::Damaged(what)
    }
}
