//! What to do about data that cannot be read: one text for every message that says so.

/// It must hold for a member of a cluster and for one alone, whose directory is the only copy of everything: nobody may
/// be told to remove that. (`docs/recovery.md` has the steps.)
pub(crate) const DAMAGED: &str = "This member cannot trust its data. Do not delete them. If the other members of its \
     cluster have a quorum, move the data directory aside and start it with --initial-cluster-state existing --replace; if \
     they have their data but no quorum, start the one with the newest data with --force-new-cluster; if it is \
     the only member, restore a backup, or put back a copy of the directory that was made while it was stopped. \
     `evenkeel util check --data-dir DIR` says what is lost, and `evenkeel util accept-loss --data-dir DIR` gives up lost \
     WAL entries so that the member can start without them";

/// A message without the general advice about corruption, for a report that gives its own.
pub fn without_advice(message: &impl std::fmt::Display) -> String {
    let message = message.to_string();
    message.strip_suffix(DAMAGED).and_then(|rest| rest.strip_suffix(". ")).unwrap_or(&message).to_owned()
}

/// Nothing is wrong with them: to set them aside would lose them.
pub(crate) const OTHER_FORMAT: &str = "it has a data format that this build does not know, so a newer build wrote it. The data are \
     whole: start that build again";

/// Why a header cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BadHeader {
    /// It is whole, and has the format of another release.
    OtherFormat,
    /// It is not what was written.
    Damaged(&'static str),
}

impl From<&'static str> for BadHeader {
    fn from(what: &'static str) -> BadHeader {
        BadHeader::Damaged(what)
    }
}
