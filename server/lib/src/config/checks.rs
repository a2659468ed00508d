//! Settings for corruption checks and repair.

use std::time::Duration;

/// When a member checks its data, and what it does about corruption.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Checks {
    /// Compare data hashes with the other members before serving clients (feature gate `InitialCorruptCheck`).
    pub at_start: bool,
    /// The interval at which to compare hashes and read back every value (`--corrupt-check-time`).
    pub every: Option<Duration>,
    /// The interval at which to compare hashes, whether or not there has been a compaction (feature gate
    /// `CompactHashCheck`, `--compact-hash-check-time`).
    pub after_compaction: Option<Duration>,
    /// Repair corrupt data from the other members (`--auto-repair`).
    pub repair: bool,
    /// Together with `repair`: a member whose data is too corrupt to start from rejoins as a new member.
    pub rejoin: bool,
}

impl Checks {
    /// The defaults. A comparison costs only one message per member, because the state hash is always up to date.
    pub const DEFAULT: Checks = Checks {
        at_start: true,
        every: None,
        after_compaction: Some(Duration::from_secs(60)),
        repair: true,
        rejoin: true,
    };

    #[doc(hidden)]
    #[deprecated(note = "renamed to `DEFAULT`")]
    pub const USUAL: Self = Self::DEFAULT;
    /// No checks other than the checksums of the data that is read.
    pub const NONE: Checks =
        Checks { at_start: false, every: None, after_compaction: None, repair: false, rejoin: false };
}
