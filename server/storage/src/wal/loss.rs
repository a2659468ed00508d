//! Uses the end records to determine what has been lost after the readable end of the WAL.
//!
//! | The batch after the readable end | Evidence | Verdict |
//! |---|---|---|
//! | was never written, or was torn | no record names it | nothing acknowledged is lost |
//! | was torn, or is corrupt | only its trailer names it | [`LossKind::Uncertain`] |
//! | is corrupt, and was the last one | the end file covers it, and its trailer describes it | [`LossKind::LastBatch`] |
//! | is corrupt, and more may be lost | the end file, a later trailer, batch or segment | [`LossKind::Unbounded`] |

use std::fmt;

use evenkeel_raft::{Index, Position};

use super::end::EndRecord;
use super::{WalError, segment};

/// How much is known about a loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LossKind {
    /// The last batch is unreadable. Either a power loss tore it before it was acknowledged, or it is corrupt.
    Uncertain,
    /// The last batch had been durable and is corrupt. Its last entry, term and vote are known, and it contained no
    /// membership change, so a member with peers can start and receive the entries again.
    LastBatch,
    /// The WAL is corrupt, and the member cannot know everything that it has acknowledged or voted for.
    Unbounded,
}

/// The unreadable part of a WAL. Its `Display` output names the affected entries.
#[derive(Debug)]
pub struct Loss {
    /// How much is known.
    pub kind: LossKind,
    /// The first entry that the member no longer has.
    pub first: Index,
    /// The last entry that the WAL is known to have contained.
    pub last: Option<Position>,
    /// The file, the offset and the cause.
    cause: WalError,
}

impl Loss {
    /// Compares the readable end of a WAL, given as segment and offset, with its end records.
    pub(super) fn find(
        end: (u32, u32),
        first: Index,
        (trailer, end_file): (Option<EndRecord>, Option<EndRecord>),
        unreadable: Option<WalError>,
    ) -> Option<Loss> {
        let records = || trailer.iter().chain(&end_file);
        let newest = records().max_by_key(|record| (record.segment, record.in_flight));
        let last = newest.filter(|record| end < (record.segment, record.in_flight)).map(|record| record.last);
        if let Some(cause) = unreadable {
            return Some(Loss { kind: LossKind::Unbounded, first, last, cause });
        }
        let durable = records().map(|record| (record.segment, record.durable)).fold(end, Ord::max);
        let described = trailer.filter(|it| (it.segment, it.durable) == end && it.durable < it.in_flight);
        let kind = match described {
            Some(_) if durable == end => LossKind::Uncertain,
            Some(it) if durable == (it.segment, it.in_flight) && !it.changes_membership => LossKind::LastBatch,
            None if durable == end => return None,
            _ => LossKind::Unbounded,
        };
        let (segment, offset, what) = match kind {
            _ if end.0 < durable.0 => (end.0 + 1, 0, "the file is missing, although the WAL had continued in it"),
            LossKind::Uncertain => (end.0, end.1, "the last write was torn by a power loss, or is corrupt"),
            _ => (end.0, end.1, "a write that had been durable is corrupt or missing"),
        };
        let cause = WalError::Damaged { file: segment::path(segment), offset: offset.into(), what: what.to_owned() };
        Some(Loss { kind, first, last, cause })
    }

    /// Returns an error that names the file, the offset, the cause and the affected entries.
    pub fn error(&self) -> WalError {
        let (file, offset, what) = match &self.cause {
            WalError::MissingSegment { file } => return WalError::MissingSegment { file: file.clone() },
            WalError::Damaged { file, offset, what } => (file.clone(), *offset, what),
            other => unreachable!("only corruption causes a loss: {other}"),
        };
        WalError::Damaged { file, offset, what: format!("{what}; this affects {self}") }
    }
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let first = self.first;
        // The end file lags behind the WAL, so entries after the last known one may have existed.
        let later = if self.kind == LossKind::Unbounded { " and any later ones" } else { "" };
        match self.last.map(|last| last.index) {
            Some(last) if first == last => write!(f, "entry {first}{later}"),
            Some(last) if first < last => write!(f, "entries {first} to {last}{later}"),
            _ if self.kind == LossKind::Unbounded => write!(f, "any entries from {first} on"),
            _ => f.write_str("no new entry"),
        }
    }
}
