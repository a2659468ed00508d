//! What happened in a run, in the order of time, and by name.
//!
//! Expressions ask for one name at a time, and many times a second; of others, such as visits to fault points, there may be
//! hundreds of thousands.

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};

use evenkeel_scenario::Event;
use evenkeel_scenario::expr::STEP_EVENT;

/// What has happened so far. As a slice it is all of it, oldest first.
#[derive(Default)]
pub struct Happenings {
    all: Vec<Event>,
    by_name: BTreeMap<String, Vec<usize>>,
}

impl Happenings {
    /// The newest. Gives its place.
    pub fn push(&mut self, event: Event) -> usize {
        let place = self.all.len();
        match self.by_name.get_mut(&event.name) {
            Some(places) => places.push(place),
            None => _ = self.by_name.insert(event.name.clone(), vec![place]),
        }
        self.all.push(event);
        place
    }

    /// Those of one name, oldest first.
    pub fn named(&self, name: &str) -> impl DoubleEndedIterator<Item = &Event> {
        self.by_name.get(name).into_iter().flatten().map(|place| &self.all[*place])
    }

    /// Those that a filter of this name can mean, oldest first: of steps each has the name of its verb.
    pub fn meant_by(&self, name: &str) -> impl DoubleEndedIterator<Item = &Event> {
        let any = if name == STEP_EVENT { &self.all[..] } else { &[] };
        let named = (name != STEP_EVENT).then(|| self.named(name));
        any.iter().chain(named.into_iter().flatten())
    }
}

impl Deref for Happenings {
    type Target = [Event];

    fn deref(&self) -> &[Event] {
        &self.all
    }
}

impl DerefMut for Happenings {
    fn deref_mut(&mut self) -> &mut [Event] {
        &mut self.all
    }
}
