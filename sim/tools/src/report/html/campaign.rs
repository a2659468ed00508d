//! Renders a campaign as one HTML page, with its totals, coverage, failures and mutation test results.

use serde_json::{Value, json};

use crate::search::result::{Group, Summary};

/// The number of points in the coverage curve.
const POINTS: usize = 240;
/// The maximum number of characters shown of a failure's message.
const MESSAGE_MAX: usize = 400;

/// Renders the page. `lacking` describes missing results, and `unmet` names the failpoints and events that no run
/// reached. `gallery` is the output of `mutants --format json`. `links` returns the path and label of each file of a
/// failure.
pub fn render(
    summary: &Summary,
    lacking: &[String],
    unmet: &[String],
    gallery: &[Value],
    links: &dyn Fn(&Group) -> Vec<(String, &'static str)>,
) -> String {
    let groups: Vec<Value> = (summary.groups().into_iter())
        .map(|group| {
            let message: String = group.message.chars().take(MESSAGE_MAX).collect();
            json!([group.signature, group.runs, group.again(), message, links(group)])
        })
        .collect();
    let rare: Vec<Value> = {
        let mut rare: Vec<_> = summary.seen().iter().collect();
        rare.sort_by_key(|(_, runs)| *runs);
        rare.into_iter().take(12).map(|(name, runs)| json!([name, runs])).collect()
    };
    let data = json!({
        "sums": summary.sums(), "groups": groups, "growth": summary.growth(POINTS), "lacking": lacking, "unmet": unmet, "rare": rare,
        "gallery": super::mutant_table::table(gallery),
    });
    let scripts = [super::BASE, include_str!("campaign.js")];
    super::page(include_str!("campaign.html"), super::STYLE, &scripts, "Fuzzing run", &data)
}
