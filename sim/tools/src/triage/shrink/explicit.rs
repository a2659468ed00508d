//! Makes a case explicit, by replacing its random workload and its triggered steps with timed lists. If this
//! pass succeeds only in part, it is repeated once the case is smaller.

use evenkeel_scenario::{Resolved, RunLength};
use evenkeel_sim_base::record::events::Event;

use super::{Case, Shrinker, passes};
use crate::triage::concrete::{Taken, is_explicit, listed, unrolled};

/// The number of seeds tried for the most explicit form, which gains the most. The other forms get `TRIES_OTHERS`.
const TRIES: u64 = 24;
const TRIES_OTHERS: u64 = TRIES / 4;

impl Shrinker<'_> {
    /// Makes as much of the case explicit as possible: random workloads and selections, and steps that wait for a trigger.
    pub(super) fn more_explicit(&mut self) -> bool {
        let drawn = self.drawn(&self.best.resolved);
        if drawn == 0 || self.is_late() {
            return false;
        }
        let attempt = self.best.attempt(&self.file, self.best.decisions.seed());
        let Ok((_, events)) = attempt.run_with_events(self.world) else { return false };
        let mut forms = self.forms(&events);
        forms.retain(|form| self.drawn(form) < drawn);
        self.first_form(forms)
    }

    /// Counts the client groups and steps that could still be made explicit.
    fn drawn(&self, resolved: &Resolved) -> usize {
        let random = resolved.clients.iter().filter(|client| self.explicit && client.knobs.ops.0.is_empty());
        let tied = resolved.steps.iter().filter(|step| !is_explicit(step));
        random.count() + tied.count()
    }

    /// Adopts the first of `forms` that still fails. The most explicit form comes first.
    fn first_form(&mut self, forms: Vec<Resolved>) -> bool {
        let tries = self.tries;
        let mut helped = false;
        for (place, form) in forms.into_iter().enumerate() {
            self.tries = if place == 0 { TRIES } else { TRIES_OTHERS };
            let run = RunLength::For(passes::just_after(self.at_ns));
            let made = Case { resolved: Resolved { run, ..form }, ..self.best.clone() };
            helped = self.improve("made explicit", vec![made]);
            if helped {
                break;
            }
        }
        self.tries = tries;
        helped
    }

    /// Returns explicit forms of the best case, given its events. Each makes the workload, the steps or both explicit.
    fn forms(&self, events: &[Event]) -> Vec<Resolved> {
        let before: Vec<Event> = events.iter().filter(|event| event.at_ns <= self.at_ns).cloned().collect();
        let resolved = &self.best.resolved;
        let list = |resolved: &Resolved| self.explicit.then(|| listed(resolved, &before)).flatten();
        let mut forms = Vec::new();
        for taken in [Taken::All, Taken::Timed] {
            let script = unrolled(resolved, &before, taken);
            forms.extend(list(&script));
            forms.push(script);
        }
        forms.extend(list(resolved));
        forms.retain(|form| form != resolved);
        forms.dedup();
        forms
    }
}
