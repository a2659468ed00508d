//! The order that revisions define, and the real-time rule of linearizability.
//!
//! Operations are ordered by revision. Within a revision, the operation that created it comes before those that saw it.
//! The order violates real time if and only if some `x` precedes a `y` that had returned before `x` was called. All
//! such `y` are known when `x` is called. The highest position observed by then is the *floor* of `x`, and `x` must not
//! be ordered below its floor.

use std::collections::VecDeque;

use crate::ids::*;
use crate::violation::Related;

/// An operation's position within a revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Side {
    /// The operation created the revision.
    Made,
    /// The operation only saw the revision.
    Saw,
}

/// A position in the order of operations.
pub(super) type Position = (Revision, Side);

/// The highest position observed so far, with the moment and the source of the observation.
#[derive(Clone, Copy, Debug)]
pub(super) struct Floor {
    pub position: Position,
    pub seen: Moment,
    pub by: Option<Related>,
}

impl Floor {
    pub fn new() -> Self {
        Floor { position: (Revision::FIRST, Side::Saw), seen: Moment::default(), by: None }
    }

    pub fn raise(&mut self, position: Position, seen: Moment, by: Option<Related>) {
        if self.position < position {
            *self = Floor { position, seen, by };
        }
    }
}

/// When each revision, or a later one, was first seen.
#[derive(Clone, Debug, Default)]
pub(super) struct Sightings(VecDeque<(Revision, Moment)>);

impl Sightings {
    pub fn saw(&mut self, revision: Revision, at: Moment) {
        if self.newest() < revision {
            self.0.push_back((revision, at));
        }
    }

    /// The newest revision seen.
    pub fn newest(&self) -> Revision {
        self.0.back().map_or(Revision::FIRST, |(revision, _)| *revision)
    }

    /// The newest revision seen before that moment.
    pub fn newest_at(&self, at: Moment) -> Revision {
        let n = self.0.partition_point(|(_, seen)| *seen < at);
        n.checked_sub(1).map_or(Revision::FIRST, |n| self.0[n].0)
    }

    /// Discards the records of revisions before `oldest`. For those, `first` then returns a later moment.
    pub fn forget(&mut self, oldest: Revision) {
        let upto = self.0.partition_point(|(seen, _)| *seen < oldest);
        self.0.drain(..upto);
    }

    /// Returns when this revision, or a later one, was first seen. Its owner was called before that moment.
    pub fn first(&self, revision: Revision) -> Moment {
        let n = self.0.partition_point(|(seen, _)| *seen < revision);
        self.0.get(n).map_or(Moment::NEVER, |(_, at)| *at)
    }
}
