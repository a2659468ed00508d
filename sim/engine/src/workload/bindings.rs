//! The names for members that a scenario defines: its sites, and those of its `bind` steps.

use std::collections::BTreeMap;
use std::sync::Mutex;

use evenkeel_scenario::sites::Sites;

/// The members that each name stands for.
pub struct Bindings {
    sites: Option<Sites>,
    bound: Mutex<BTreeMap<String, Vec<u64>>>,
}

impl Bindings {
    /// Starts with the names of these sites.
    pub fn new(sites: Option<Sites>) -> Bindings {
        Bindings { sites, bound: Mutex::default() }
    }

    /// Gives a name to some members.
    pub fn bind(&self, name: &str, members: Vec<u64>) {
        self.bound.lock().expect("one thread").insert(name.to_owned(), members);
    }

    /// Returns the members with a name, or `None` if no step has bound it yet. A site has only some of the current `members`.
    pub fn get(&self, name: &str, members: &[u64], leader: Option<u64>) -> Option<Vec<u64>> {
        let site = self.sites.as_ref().and_then(|sites| sites.select(name, members, leader));
        site.or_else(|| self.bound.lock().expect("one thread").get(name).cloned())
    }
}
