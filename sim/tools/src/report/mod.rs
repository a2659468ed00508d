//! Renders runs and campaigns for people and for other tools.
//!
//! - [`html`] renders a run or a campaign as a self-contained page.
//! - [`export`] writes a run for Perfetto or ShiViz, or as JSON lines.

pub mod export;
pub mod html;

/// Formats a fraction as a percentage with one decimal.
pub(crate) fn percent(share: f64) -> String {
    format!("{:.1} %", 100.0 * share)
}
