//! Checks the member ID and the term in response headers.
//!
//! - A response comes from the member to which the request was sent.
//! - A member's ID changes only across a restart, and the member never returns to an ID that it had given up before the
//!   request was sent.
//! - Within one process incarnation, a response never has a lower term than a response received before the request was
//!   sent. A restart may lower the term, because a header can carry a term that is not durable yet.
//!
//! Concurrent requests do not constrain each other, but the responses on one watch stream are ordered. Requests sent to
//! [`MemberId::ANY`] are not checked. The cluster ID is checked where the simulator receives the responses, not here.

use std::collections::{BTreeMap, BTreeSet};

use crate::history::Header;
use crate::ids::*;
use crate::observation::Observation;
use crate::violation::{Related, Verdict, Violation};

/// The checker's name.
pub const NAME: &str = "headers";

/// What a member's response headers have contained so far.
#[derive(Clone, Debug, Default)]
struct Member {
    /// The member IDs it has reported. It gets a new one each time its machine rejoins without data.
    ids: BTreeMap<u64, Incarnations>,
    /// The ID of the current process incarnation if that is known, and otherwise the last one that was reported.
    id: Option<u64>,
    /// The highest term it has reported in this process incarnation.
    term: Term,
    /// The number of times its process has started.
    life: u64,
}

/// What is known about the process incarnations that had an ID. A response can come from any incarnation between its request
/// and its arrival, so the order of arrival does not show which of two IDs is older.
#[derive(Clone, Copy, Debug)]
struct Incarnations {
    first_at_most: u64,
    last_at_least: u64,
}

impl Incarnations {
    fn may_precede(self, other: Incarnations) -> bool {
        self.last_at_least < other.first_at_most
    }
}

/// The member's ID and term as known when a request was sent. The response must not have older ones.
#[derive(Clone, Copy, Debug)]
struct Floor {
    member: MemberId,
    id: Option<u64>,
    term: Term,
    life: u64,
}

#[derive(Clone, Debug)]
struct Stream {
    floor: Floor,
    /// The open watches of the stream.
    open: BTreeSet<WatchKey>,
}

/// The response header checker.
#[derive(Clone, Debug, Default)]
pub struct Headers {
    members: BTreeMap<MemberId, Member>,
    calls: BTreeMap<OpId, Floor>,
    streams: BTreeMap<StreamId, Stream>,
    watches: BTreeMap<WatchKey, StreamId>,
}

impl Headers {
    /// Records that a member's process has started.
    pub fn booted(&mut self, member: MemberId) {
        let known = self.members.entry(member).or_default();
        known.term = Term(0);
        known.life += 1;
    }

    fn floor(&self, member: MemberId) -> Floor {
        let known = self.members.get(&member);
        Floor {
            member,
            id: known.and_then(|known| known.id),
            term: known.map_or(Term(0), |known| known.term),
            life: known.map_or(0, |known| known.life),
        }
    }

    /// Records a client request.
    pub fn call(&mut self, op: OpId, member: MemberId) {
        self.calls.insert(op, self.floor(member));
    }

    /// Checks the header of an operation's response. `header` is `None` if the operation did not succeed.
    pub fn returned(&mut self, at: Moment, op: OpId, header: Option<Header>) -> Verdict {
        match (self.calls.remove(&op), header) {
            (Some(floor), Some(header)) => self.check_header(at, floor, header, Related::Op(op)),
            _ => Ok(()),
        }
    }

    /// Tracks watch streams and checks the headers of their responses.
    pub fn observe(&mut self, at: Moment, observation: &Observation) -> Verdict {
        match observation {
            Observation::WatchOpen { watch, stream, member, .. } => self.opened(*stream, *watch, *member),
            Observation::WatchClosed { watch } | Observation::WatchCanceled { watch, .. } => self.closed(*watch),
            Observation::WatchCreated { watch, header, .. } | Observation::WatchEvents { watch, header, .. } => {
                let stream = self.watches.get(watch).copied();
                return stream.map_or(Ok(()), |stream| self.streamed(at, stream, *header));
            }
            Observation::WatchProgress { stream, header, .. } => return self.streamed(at, *stream, *header),
            _ => {}
        }
        Ok(())
    }

    fn opened(&mut self, stream: StreamId, watch: WatchKey, member: MemberId) {
        let floor = self.floor(member);
        self.watches.insert(watch, stream);
        self.streams.entry(stream).or_insert(Stream { floor, open: BTreeSet::new() }).open.insert(watch);
    }

    fn closed(&mut self, watch: WatchKey) {
        let Some(stream) = self.watches.remove(&watch) else { return };
        if let Some(known) = self.streams.get_mut(&stream) {
            known.open.remove(&watch);
            if known.open.is_empty() {
                self.streams.remove(&stream);
            }
        }
    }

    fn streamed(&mut self, at: Moment, stream: StreamId, header: Header) -> Verdict {
        let Some(known) = self.streams.get_mut(&stream) else { return Ok(()) };
        let floor = known.floor;
        known.floor = Floor { id: Some(header.id), term: header.term, ..floor };
        let about = known.open.first().copied().unwrap_or_default();
        self.check_header(at, floor, header, Related::Watch(about))
    }

    fn check_header(&mut self, at: Moment, floor: Floor, header: Header, about: Related) -> Verdict {
        let member = floor.member;
        if member == MemberId::ANY {
            return Ok(());
        }
        let fail = |message: String| Violation::new(NAME, at, message).with([Related::Member(member), about]);
        let Header { id, term, .. } = header;
        if header.member != member {
            return Err(fail(format!(
                "a request was sent to {member}, but the response header names {} (member ID {id:x})",
                header.member
            )));
        }
        let known = self.members.entry(member).or_default();
        let this_life = floor.life == known.life;
        if this_life && floor.id == Some(id) && term < floor.term {
            return Err(fail(format!(
                "{member} responded with term {term}, but it had already reported term {}",
                floor.term
            )));
        }
        let is_new = !known.ids.contains_key(&id);
        let own = known.ids.entry(id).or_insert(Incarnations { first_at_most: known.life, last_at_least: 0 });
        own.last_at_least = own.last_at_least.max(floor.life);
        let own = *own;
        for (&other, &its) in known.ids.iter().filter(|(other, _)| **other != id) {
            // An ID that was reported before the request was sent cannot be the newer one.
            if its.may_precede(own) || floor.id != Some(other) && own.may_precede(its) {
                continue;
            }
            return Err(fail(if is_new {
                format!("{member} reports member ID {id:x}, but the same process reported {other:x} earlier")
            } else {
                format!(
                    "{member} reports its former member ID {id:x}, but it had already reported the newer ID {other:x}"
                )
            }));
        }
        if this_life {
            (known.id, known.term) = (Some(id), known.term.max(term));
        } else if known.term == Term(0) {
            known.id = Some(id);
        }
        Ok(())
    }
}
