//! Turns samples into Markdown tables, and writes them to a page.

pub mod numbers;
pub mod page;
mod regressions;
pub mod results;
