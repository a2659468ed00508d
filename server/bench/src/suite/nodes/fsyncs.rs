//! Reads the members' histograms of WAL fsync times, which show whether the disk explains a trial's latency.

use crate::client::gateway::histogram;
use crate::cluster::metrics_address;
use crate::error::Error;
use crate::options::Options;

use super::model::MEMBERS;

/// The upper bound in seconds and the cumulative count of each bucket, for all members together.
pub struct Fsyncs(Vec<(f64, f64)>);

impl Fsyncs {
    pub async fn read(options: &Options) -> Result<Fsyncs, Error> {
        let mut total: Vec<(f64, f64)> = Vec::new();
        for member in 0..MEMBERS {
            let buckets = histogram(&metrics_address(options, member), "etcd_disk_wal_fsync_duration_seconds").await?;
            total.resize(buckets.len(), (0.0, 0.0));
            total.iter_mut().zip(buckets).for_each(|(sum, (bound, count))| *sum = (bound, sum.1 + count));
        }
        Ok(Fsyncs(total))
    }

    /// Returns the upper bound, in milliseconds, of the bucket with this quantile of the fsyncs since `before`.
    pub fn quantile_millis(&self, before: &Fsyncs, quantile: f64) -> f64 {
        let buckets = || self.0.iter().zip(&before.0).map(|((bound, count), (_, earlier))| (bound, count - earlier));
        let total = buckets().next_back().map_or(0.0, |(_, count)| count);
        buckets().find(|(_, count)| quantile * total <= *count).map_or(f64::NAN, |(bound, _)| bound * 1e3)
    }
}

#[test]
fn a_quantile_leaves_out_the_earlier_fsyncs() {
    let fsyncs = |counts: [f64; 3]| Fsyncs([0.001, 0.128, f64::INFINITY].into_iter().zip(counts).collect());
    let before = fsyncs([0.0, 500.0, 500.0]);
    let after = fsyncs([990.0, 1_500.0, 1_500.0]);
    assert_eq!([0.99, 1.0].map(|quantile| after.quantile_millis(&before, quantile)), [1.0, 128.0]);
}
