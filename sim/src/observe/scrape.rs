//! Reads a member's metrics from the Prometheus text format.

use evenkeel::service::inspect::Inspect;

/// The samples of one scrape, in alphabetical order.
pub struct Scrape(Vec<String>);

impl Scrape {
    /// Scrapes a running member.
    pub fn of(member: &impl Inspect) -> Scrape {
        let text = member.metrics().render(&member.facts());
        let mut lines = Vec::from_iter(text.lines().filter(|line| !line.starts_with('#')).map(str::to_owned));
        lines.sort();
        Scrape(lines)
    }

    /// Returns the sum of a family's series. `name` may continue with the beginning of the labels.
    pub fn sum(&self, name: &str) -> Option<u64> {
        let first = self.0.partition_point(|line| line.as_str() < name);
        let series = self.0[first..].iter().map_while(|line| line.strip_prefix(name));
        let series = series.filter(|rest| name.contains('{') || rest.starts_with([' ', '{']));
        series.filter_map(|rest| rest.rsplit(' ').next()?.parse::<u64>().ok()).reduce(u64::saturating_add)
    }
}
