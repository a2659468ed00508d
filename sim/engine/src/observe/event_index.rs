//! The events of a run, in chronological order and indexed by name.
//!
//! Expressions look up one name at a time, many times per second. The index spares them from scanning other events,
//! such as failpoint visits, of which there can be hundreds of thousands.

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};

use evenkeel_scenario::Event;
use evenkeel_scenario::expr::STEP_EVENT;
use evenkeel_scenario::verb::is_verb;

/// The events so far. Dereferences to a slice of all events, oldest first.
#[derive(Default)]
pub struct EventIndex {
    all: Vec<Event>,
    by_name: BTreeMap<String, Vec<usize>>,
    /// The events that a filter for steps can match.
    of_steps: Vec<usize>,
}

impl EventIndex {
    /// Appends an event and returns its index.
    pub fn push(&mut self, event: Event) -> usize {
        let place = self.all.len();
        match self.by_name.get_mut(&event.name) {
            Some(places) => places.push(place),
            None => _ = self.by_name.insert(event.name.clone(), vec![place]),
        }
        if event.name == STEP_EVENT || is_verb(&event.name) {
            self.of_steps.push(place);
        }
        self.all.push(event);
        place
    }

    /// Returns the events with this name, oldest first.
    pub fn named(&self, name: &str) -> impl DoubleEndedIterator<Item = &Event> {
        self.by_name.get(name).into_iter().flatten().map(|place| &self.all[*place])
    }

    /// Returns the events that a filter with this name can match, oldest first. A filter for steps also matches the
    /// events that are named after a verb.
    pub fn meant_by(&self, name: &str) -> impl DoubleEndedIterator<Item = &Event> {
        let places = if name == STEP_EVENT { Some(&self.of_steps) } else { self.by_name.get(name) };
        places.into_iter().flatten().map(|place| &self.all[*place])
    }
}

impl Deref for EventIndex {
    type Target = [Event];

    fn deref(&self) -> &[Event] {
        &self.all
    }
}

impl DerefMut for EventIndex {
    fn deref_mut(&mut self) -> &mut [Event] {
        &mut self.all
    }
}
