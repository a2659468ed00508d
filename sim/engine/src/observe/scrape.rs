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

    /// Returns what follows `name` in each of a family's series. `name` may continue with the beginning of the labels.
    fn series(&self, name: &str) -> impl Iterator<Item = &str> {
        let first = self.0.partition_point(|line| line.as_str() < name);
        let series = self.0[first..].iter().map_while(move |line| line.strip_prefix(name));
        series.filter(move |rest| name.contains('{') || rest.starts_with([' ', '{']))
    }

    /// Returns the number of series that begin with `name`.
    pub fn count(&self, name: &str) -> usize {
        self.series(name).count()
    }

    /// Returns the sum of the series that begin with `name`.
    pub fn sum(&self, name: &str) -> Option<u64> {
        let values = self.series(name).filter_map(|rest| rest.rsplit(' ').next()?.parse::<u64>().ok());
        values.reduce(u64::saturating_add)
    }
}
