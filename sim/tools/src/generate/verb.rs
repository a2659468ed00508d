//! The kinds of steps, which are the values of the key `do`.

use std::fmt;

use serde::Serialize;

/// The variants are in alphabetical order, which is the order in which an expectation lists them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Verb {
    Archive,
    Attrition,
    Backup,
    Bind,
    Clock,
    Compact,
    Corrupt,
    Cut,
    CutClients,
    CutInstance,
    Defrag,
    DelayRequest,
    Disarm,
    Disk,
    Downgrade,
    Drill,
    Drop,
    Dup,
    EndLease,
    EndWatch,
    LimitClients,
    LoseResponse,
    Mark,
    Member,
    Misbehave,
    Move,
    Operate,
    Pause,
    PauseClients,
    PauseInstance,
    Permit,
    Quiesce,
    Recover,
    Reorder,
    Reset,
    ResetClients,
    Restart,
    RestartInstance,
    Restore,
    Roll,
    Slow,
    SlowClients,
    Stall,
    Stop,
    Swizzle,
    Transfer,
    Users,
}

impl fmt::Display for Verb {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}
