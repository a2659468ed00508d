//! Renders a run as a self-contained HTML page.
//!
//! - [`campaign`] renders the page of a fuzzing campaign.
//! - [`comparison`] renders the cells of a scenario side by side, each with a [`chart`].
//! - [`model`] parses a trace into messages, operations, events and faults.
//! - [`data`] selects and encodes the part of the model that the page shows.
//!
//! The page consists of `page.html`, `style.css` and the scripts beside them, plus one embedded JSON object with all of
//! its data. It opens from disk, stays under 5 MB, and makes no network requests.

pub mod campaign;
pub mod chart;
pub mod comparison;
pub mod data;
pub mod model;
mod mutant_table;

use evenkeel_sim_base::record::trace_reader::Line;
use evenkeel_sim_base::record::{RunReport, Verdict};
use serde_json::{Value, json};

use self::model::parse_trace;
use crate::triage::explain::{Setup, explain, property};

const PAGE: &str = include_str!("page.html");
const STYLE: &str = include_str!("style.css");
const BASE: &str = include_str!("base.js");
const SCRIPTS: &[&str] = &[
    BASE,
    include_str!("data.js"),
    include_str!("cause.js"),
    include_str!("draw.js"),
    include_str!("diagram.js"),
    include_str!("panels.js"),
    include_str!("main.js"),
];

/// What a page is made from.
pub struct Source<'a> {
    /// The run's report.
    pub report: &'a RunReport,
    /// Its trace.
    pub trace: &'a [Line],
    /// The scenario, with all random values resolved.
    pub scenario: &'a str,
    /// The scenario's name and description.
    pub about: (&'a str, &'a str),
    /// The command that replays the run.
    pub command: &'a str,
    /// The client groups and mutants of the scenario.
    pub setup: &'a Setup,
    /// The upper bound of normal message latency, in nanoseconds.
    pub latency_ns: u64,
    /// Build information, as names and values.
    pub build: &'a [(&'static str, String)],
    /// The nearest passing run and statistics of the search for it, or null if there was no search.
    pub nearest_pass: Value,
    /// The probability of the failure at several points in time, or null if it was not estimated.
    pub curve: Value,
    /// The HTML that compares the scenario's cells, or an empty string.
    pub comparison: &'a str,
}

/// Renders the page.
pub fn render(source: &Source<'_>) -> String {
    let model = parse_trace(source.trace);
    let report = source.report;
    let explanation = explain(source.trace, report, source.setup);
    let cause = explanation.cause.as_ref();
    let (name, about) = source.about;
    let verdict = match &report.verdict {
        Verdict::Pass => json!({"kind": "pass"}),
        Verdict::Violation { what, at_ns, message, .. } => {
            json!({"kind": "violation", "what": what, "at_ns": at_ns, "message": message, "promise": property(what)})
        }
        Verdict::Panic { message, at_ns, .. } => {
            json!({"kind": "panic", "what": "panic", "at_ns": at_ns, "message": message})
        }
        Verdict::Error { message } => json!({"kind": "error", "what": "error", "message": message}),
    };
    let data = json!({
        "name": name,
        "about": about,
        "file": report.file,
        "cell": report.cell,
        "seed": report.seed,
        "command": source.command,
        "verdict": verdict,
        "story": explanation.sentences,
        "cause": cause.map(|cause| json!({
            "text": cause.text, "line": cause.place,
            "is_disturbance": cause.is_disturbance, "effect_ns": cause.effect_ns,
        })),
        "focus": {"members": explanation.members, "groups": explanation.groups},
        "clients": source.setup.client_names(),
        "scenario": source.scenario,
        "latency_ns": source.latency_ns,
        "run": {
            "simulated_ns": report.simulated_ns, "cpu_ns": report.cpu_ns, "memory_bytes": report.memory_bytes,
            "events": report.chain.events, "hash": report.chain.hash,
        },
        "build": source.build.iter().map(|(name, value)| json!([name, value])).collect::<Vec<_>>(),
        "outcomes": report.outcomes,
        "counters": report.counters,
        "overview": data::overview(&model),
        "window": data::pack(&model, cause.and_then(|cause| cause.place)),
        "twin": source.nearest_pass,
        "curve": source.curve,
    });
    let template = PAGE.replacen("<!-- comparison -->", source.comparison, 1);
    page(&template, STYLE, SCRIPTS, &format!("{name} seed {}", report.seed), &data)
}

/// Makes text safe inside an element, and in a template.
fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('{', "&#123;")
}

/// Fills in a page template. The data is escaped so that it cannot close its `script` element.
fn page(page: &str, style: &str, scripts: &[&str], title: &str, data: &Value) -> String {
    let title = escaped(title);
    let data = data.to_string().replace('<', "\\u003c");
    let script = format!("(() => {{\n\"use strict\";\n{}\n}})();", scripts.join("\n"));
    let mut out = String::with_capacity(data.len() + script.len() + style.len() + page.len());
    let mut rest = page;
    for (mark, text) in
        [("{{title}}", &title), ("{{style}}", &style.to_owned()), ("{{data}}", &data), ("{{script}}", &script)]
    {
        let (before, after) = rest.split_once(mark).expect("the page has every mark, in this order");
        out.push_str(before);
        out.push_str(text);
        rest = after;
    }
    out + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_cannot_end_the_element_that_holds_it() {
        let data = json!({"text": "</script><script>alert(1)</script>"});
        let text = page("{{title}}|{{style}}|{{data}}|{{script}}", "", &[""], "a<b", &data);
        assert!(!text.contains("</script>"), "{text}");
        assert!(text.starts_with("a&lt;b|"), "{text}");
    }
}
