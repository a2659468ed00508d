//! Turns samples into Markdown tables and a chart, and writes them to a page.

mod chart;
pub mod numbers;
pub mod page;
mod regressions;
pub mod results;
