//! The metrics by key prefix.
//!
//! `/metrics` needs no login, so it names only the prefixes directly below the parents that `--metrics-key-prefixes`
//! lists. The names come from the stored keys and never from requests, so a reader cannot add series. Only the largest
//! prefixes get their own series, and the others are summed under the name `other`.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, RwLock};

use bytes::Bytes;
use evenkeel_proto::top::Row;
use prometheus::{IntCounter, IntCounterVec, IntGaugeVec, Opts};

use super::stored::{self, Scanned};
use super::table::NAME_BYTES_MAX;
use crate::member::Context;
use crate::state::shared::Shared;

/// The maximum number of prefixes that have their own series.
const PREFIXES_MAX: usize = 100;
const OTHER: &str = "other";
/// The parent that is used if the flag is not set and authentication is disabled.
const KUBERNETES: &str = "/registry/";

const GAUGES: [(&str, &str); 3] = [
    ("evenkeel_prefix_keys", "Keys that exist, by prefix."),
    ("evenkeel_prefix_bytes", "Size of the current keys and values, by prefix."),
    ("evenkeel_prefix_history_bytes", "Size of the older versions that have not been compacted, by prefix."),
];
const COUNTERS: [(&str, &str); 4] = [
    ("evenkeel_prefix_reads_total", "Read operations that this member has served, by prefix."),
    ("evenkeel_prefix_writes_total", "Write operations that this member has received, by prefix."),
    ("evenkeel_prefix_received_bytes_total", "Size of the keys and values in those operations, by prefix."),
    ("evenkeel_prefix_sent_bytes_total", "Size of the responses to reads, by prefix."),
];

pub(super) struct PrefixMetrics {
    /// None of them starts with another.
    parents: Vec<Bytes>,
    gauges: [IntGaugeVec; 3],
    counters: [IntCounterVec; 4],
    series: RwLock<Series>,
    /// The last scan, and whether it has named prefixes.
    scanned: Mutex<(Scanned, bool)>,
}

/// The counters in the order of [`COUNTERS`].
#[derive(Default)]
struct Series {
    named: BTreeMap<Bytes, [IntCounter; 4]>,
    other: Option<[IntCounter; 4]>,
}

/// Returns the parent and the next path segment of a key. A segment with a dot is one of Kubernetes' API groups, so the
/// resource that follows it is included.
fn group<'a>(parent: &[u8], key: &'a [u8]) -> &'a [u8] {
    let mut end = parent.len();
    let segments = key[end..].split_inclusive(|byte| *byte == b'/').take(2);
    for segment in segments.filter(|segment| segment.ends_with(b"/")) {
        end += segment.len();
        if parent != KUBERNETES.as_bytes() || !segment.contains(&b'.') {
            break;
        }
    }
    &key[..end.min(NAME_BYTES_MAX)]
}

/// Different names get different labels, and a label is printable ASCII.
fn label(name: &[u8]) -> String {
    name.escape_ascii().to_string()
}

impl PrefixMetrics {
    pub fn new(parents: &[String]) -> PrefixMetrics {
        let with_slash = |parent: &String| if parent.ends_with('/') { parent.clone() } else { format!("{parent}/") };
        let mut parents = Vec::from_iter(parents.iter().map(with_slash).map(Bytes::from));
        parents.sort();
        parents.dedup_by(|longer, shorter| longer.starts_with(shorter));
        const VALID: &str = "the names and labels are constants";
        PrefixMetrics {
            parents,
            gauges: GAUGES.map(|(name, help)| IntGaugeVec::new(Opts::new(name, help), &["prefix"]).expect(VALID)),
            counters: COUNTERS.map(|(name, help)| IntCounterVec::new(Opts::new(name, help), &["prefix"]).expect(VALID)),
            series: RwLock::default(),
            scanned: Mutex::default(),
        }
    }

    /// Creates the metrics of a member, and refreshes them before each scrape.
    pub fn register(context: &Arc<Context>, shared: &Arc<Shared>) -> Arc<PrefixMetrics> {
        let parents = context.config.metrics_key_prefixes.clone().unwrap_or_else(|| vec![KUBERNETES.into()]);
        let metrics = Arc::new(PrefixMetrics::new(&parents));
        metrics.gauges.iter().for_each(|family| context.metrics.register(Box::new(family.clone())));
        metrics.counters.iter().for_each(|family| context.metrics.register(Box::new(family.clone())));
        let own = metrics.clone();
        let member = Arc::downgrade(context);
        let shared = Arc::downgrade(shared);
        context.metrics.before_each_scrape(move || {
            if let (Some(context), Some(shared)) = (member.upgrade(), shared.upgrade()) {
                own.refresh(&context, &shared);
            }
        });
        metrics
    }

    fn parent_of(&self, key: &[u8]) -> Option<&Bytes> {
        self.parents.iter().find(|parent| key.starts_with(parent))
    }

    #[inline]
    pub fn covers(&self, key: &[u8]) -> bool {
        self.parent_of(key).is_some()
    }

    /// Adds to the counters of the key's prefix. Counting starts with the first scrape.
    pub fn count(&self, key: &[u8], numbers: [u64; 4]) {
        let (Some(parent), series) = (self.parent_of(key), self.series.read().expect("not poisoned")) else { return };
        let counters = series.named.get(group(parent, key)).or(series.other.as_ref());
        for (counter, number) in counters.into_iter().flatten().zip(numbers).filter(|(_, number)| 0 < *number) {
            counter.inc_by(number);
        }
    }

    fn refresh(&self, context: &Context, shared: &Shared) {
        let is_secured = shared.published().auth().is_some_and(|auth| auth.is_enabled());
        let may_name = context.config.metrics_key_prefixes.is_some() || !is_secured;
        let (scanned, has_named) = &mut *self.scanned.lock().expect("not poisoned");
        if context.now() < scanned.valid_until && *has_named == may_name {
            return;
        }
        let table;
        ((table, *scanned), *has_named) = (stored::scan(context, shared, &self.parents, group), may_name);
        let table = table.finish(if may_name { PREFIXES_MAX } else { 0 });

        self.gauges.iter().for_each(IntGaugeVec::reset);
        table.rows.iter().for_each(|row| self.show(&label(&row.name), row));
        self.show(OTHER, &table.other.unwrap_or_default());

        let counters = |label: &str| self.counters.each_ref().map(|family| family.with_label_values(&[label]));
        let named =
            BTreeMap::from_iter(table.rows.into_iter().map(|row| (row.name.clone(), counters(&label(&row.name)))));
        let mut series = self.series.write().expect("not poisoned");
        for gone in series.named.keys().filter(|name| !named.contains_key(*name)) {
            self.counters.iter().for_each(|family| _ = family.remove_label_values(&[&label(gone)]));
        }
        *series = Series { named, other: Some(counters(OTHER)) };
    }

    fn show(&self, label: &str, row: &Row) {
        for (family, value) in self.gauges.iter().zip([row.keys, row.bytes, row.history_bytes]) {
            family.with_label_values(&[label]).set(i64::try_from(value).unwrap_or(i64::MAX));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_label_has_one_segment_or_an_api_group_and_its_resource() {
        for (parent, key, expected) in [
            ("/registry/", "/registry/pods/default/web", "/registry/pods/"),
            ("/registry/", "/registry/cilium.io/ciliumnodes/a.b/c", "/registry/cilium.io/ciliumnodes/"),
            ("/registry/", "/registry/cilium.io/name", "/registry/cilium.io/"),
            ("/registry/", "/registry/health", "/registry/"),
            ("/sites/", "/sites/example.com/secret/x", "/sites/example.com/"),
        ] {
            assert_eq!(label(group(parent.as_bytes(), key.as_bytes())), expected);
        }
    }

    #[test]
    fn no_key_is_counted_under_two_parents() {
        let parents = ["/b", "/a/x/", "/a/", "/b/"].map(String::from);
        assert_eq!(PrefixMetrics::new(&parents).parents, ["/a/", "/b/"]);
    }
}
