//! Recovery advice that is shared by all error messages about unreadable data.

/// The advice for corruption. It must be correct both for a member with peers and for a single-member cluster, whose
/// data directory is the only copy, so it must never recommend deleting the directory. `util check` knows which of the
/// two it is, and gives the further steps.
pub(crate) const DAMAGED: &str = "This member cannot trust its data, probably because of a disk fault or a copy of a \
     running member. Do not delete it; run `evenkeel util check DIR`";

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
