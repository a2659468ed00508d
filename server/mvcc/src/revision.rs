//! Revisions, positions within a revision, and lease IDs.

/// A main revision, which is the store's global counter. Each command that changes a key increments it.
///
/// The empty store is at revision 1, so the first write creates revision 2.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Revision(pub i64);

impl Revision {
    /// The revision of a store that was never written.
    pub const EMPTY_STORE: Revision = Revision(1);
    /// The compact revision of a store that was never compacted. It is below every revision.
    pub const NEVER_COMPACTED: Revision = Revision(-1);
    /// The highest possible revision. Adding one to it does not overflow.
    pub const MAX: Revision = Revision(i64::MAX - 1);
}

/// A lease ID. It may be negative, and 0 means "no lease".
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LeaseId(pub i64);

impl LeaseId {
    /// No lease at all.
    pub const NONE: LeaseId = LeaseId(0);
}

/// The position of a version in the store's history: change number `sub` of revision `main`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct At {
    pub main: i64,
    pub sub: u32,
}

impl At {
    pub const BEFORE_ALL: At = At { main: i64::MIN, sub: 0 };

    /// The last position a revision can have.
    pub fn end_of(main: i64) -> At {
        At { main, sub: u32::MAX }
    }

    /// The position just before this one.
    pub fn before(self) -> At {
        self.sub.checked_sub(1).map_or(At::end_of(self.main.saturating_sub(1)), |sub| At { sub, ..self })
    }

    /// The first position of a revision.
    pub fn start_of(main: i64) -> At {
        At { main, sub: 0 }
    }
}
