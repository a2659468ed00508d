//! Reads what a run has recorded about its end: the values that decided its failed expectation.

use evenkeel_sim_base::record::trace_reader::Line;
use serde::Deserialize;

use super::{counted, seconds};

/// The maximum number of values that are quoted.
const VALUES_MAX: usize = 7;

/// The value of one probe for one member or client group, or the occurrences of one event.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Reading {
    /// The name of the probe or event.
    pub name: String,
    /// The probe or event with its arguments, as an expression.
    pub text: String,
    /// The comparison that contains the probe.
    pub condition: String,
    /// The keyword argument of the probe, such as `p99`.
    pub word: Option<String>,
    pub node: Option<u64>,
    pub group: Option<String>,
    /// Whether this value made the expectation fail, as opposed to the value of another member or group.
    pub is_blamed: bool,
    /// The period that the reading covers. Both times are equal for a probe of the current state.
    pub from_ns: u64,
    pub to_ns: u64,
    /// The value of a probe, as an expression.
    pub value: String,
    /// The value of a number, or of a duration in seconds.
    pub amount: Option<f64>,
    /// Present if the reading is about an event.
    pub occurrences: Option<Occurrences>,
    /// The words that quote the member's log, if the event is a warning.
    pub message: String,
}

/// How often an event occurred.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Occurrences {
    pub count: u64,
    /// The time of the first occurrence if the event is awaited, and otherwise that of the last.
    pub at_ns: Option<u64>,
    /// Whether the expectation is about the time until the event.
    pub is_awaited: bool,
}

/// The end of a run.
#[derive(Debug, Default)]
pub(super) struct Evidence {
    /// When the workload stopped and the remaining faults were ended. A run that fails earlier has no such time.
    pub load_end_ns: Option<u64>,
    /// The members of the cluster at the end.
    pub members: Vec<u64>,
    /// Empty unless an expectation has failed.
    pub readings: Vec<Reading>,
}

impl Evidence {
    /// Reads the asides `ending` and `evidence`. A run that panicked has neither.
    pub fn of(trace: &[Line]) -> Evidence {
        let aside = |name: &str| trace.iter().rev().find(|line| line.aside.as_deref() == Some(name));
        let readings = aside("evidence").and_then(|line| Vec::<Reading>::deserialize(line.get("readings")).ok());
        let mut readings = readings.unwrap_or_default();
        for reading in &mut readings {
            // An occurrence has only a time, and the trace shows its member.
            let Some(at_ns) = reading.occurrences.as_ref().and_then(|it| it.at_ns) else { continue };
            let is_it = |line: &&Line| line.at_ns == at_ns && line.text("what") == reading.name;
            let Some(line) = trace.iter().find(is_it) else { continue };
            reading.node = Some(line.number("node")).filter(|node| *node != 0).or(reading.node);
            if line.kind() == "warning" {
                reading.message = format!(" with the message {:?}", line.text("message"));
            }
        }
        Evidence {
            load_end_ns: aside("ending").and_then(|line| line.get("load_end_ns").as_u64()),
            members: aside("ending").map(|line| line.numbers("members")).unwrap_or_default(),
            readings,
        }
    }

    /// Returns the readings that made the expectation fail.
    pub fn blamed(&self) -> impl Iterator<Item = &Reading> {
        self.readings.iter().filter(|reading| reading.is_blamed)
    }

    /// Returns a sentence with the blamed values, unless the failure message already says all there is to say.
    pub fn in_words(&self, message: &str) -> Option<String> {
        let is_known = match &self.readings[..] {
            [only] if matches!(only.value.as_str(), "true" | "false") => message.contains(&only.text),
            [only] => message.ends_with(&format!(" is {}", only.value)),
            _ => false,
        };
        let mut values: Vec<String> = Vec::new();
        for value in self.blamed().map(Reading::in_words) {
            if !values.contains(&value) {
                values.push(value);
            }
        }
        if VALUES_MAX < values.len() {
            let more = values.split_off(VALUES_MAX).len();
            values.push(format!("and {more} more"));
        }
        (!is_known && !values.is_empty()).then(|| format!("Decided by: {}.", values.join("; ")))
    }
}

impl Reading {
    fn in_words(&self) -> String {
        let text = &self.text;
        let on = self.node.map_or_else(String::new, |node| format!(" on n{node}"));
        match &self.occurrences {
            None if self.node.is_none_or(|node| text.contains(&format!("(n{node}"))) => {
                format!("`{text}` is {}", self.value)
            }
            None => format!("`{text}` is {}{on}", self.value),
            Some(Occurrences { at_ns: None, .. }) => {
                format!("`{text}` does not occur between {} and {}", seconds(self.from_ns), seconds(self.to_ns))
            }
            Some(Occurrences { at_ns: Some(at), count, is_awaited, .. }) if *is_awaited || *count == 1 => {
                format!("`{text}` occurs{on} at {}{}", seconds(*at), self.message)
            }
            Some(Occurrences { at_ns: Some(at), count, .. }) => {
                format!(
                    "`{text}` occurs {}, most recently{on} at {}{}",
                    counted(*count, "time"),
                    seconds(*at),
                    self.message
                )
            }
        }
    }
}
