//! Checks a member's store against the reference model, and its WAL accounting and files against its key index.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use evenkeel::cluster::started;
use evenkeel::service::Inspector;
use evenkeel::state::State;
use evenkeel_check::history::KeyRange;
use evenkeel_check::model::Model;
use evenkeel_check::{LeaseId, Revision};
use evenkeel_mvcc::Store;
use evenkeel_raft::{Index, Term};
use evenkeel_storage::SegmentUse;
use evenkeel_storage::checkpoint::DELTA_SUFFIX;
use evenkeel_storage::guard::GUARD;
use evenkeel_storage::wal::segment_capacity;
use evenkeel_types::limits::Limits;
use evenkeel_types::thresholds::COLLECTED_BYTES;

use super::{Findings, GARBAGE, Machine, Probe, SimHost, rules};

/// A checkpoint that falls due while the previous one still frees segments needs a further entry. This many entries may have been
/// applied in that time.
const LATE_ENTRIES_MAX: u64 = 100;
/// A large store takes a checkpoint only after one entry for this many versions.
const VERSIONS_PER_ENTRY: u64 = 16;
/// The most space that a moved value and a batch of such values need for their headers and padding.
const RECORD_BYTES: u64 = 8;
const BATCH_BYTES: u64 = 552;

/// Checks the key index, the size of the store and the keys of each lease.
pub(super) fn check_store(findings: &mut Findings, store: &Store, model: Option<&Model>) {
    let revision = Revision(store.revision().0);
    let compacted = Revision(store.compacted().0);
    findings.exactly("a pending sweep", !store.is_swept(), false);
    let model = model.filter(|model| model.oldest() <= revision && revision <= model.head());
    // Without the history that it needs from the model, the counters are compared with the member's readable versions.
    let versions = model.and_then(|model| versions_due(model, compacted, revision)).unwrap_or_else(|| {
        store.versions().map(|row| (Bytes::copy_from_slice(&row.key), value_len(&row.kind))).collect()
    });
    let keys = BTreeSet::from_iter(versions.iter().map(|(key, _)| key)).len();
    let usage = store.usage();
    let (indexed_keys, indexed_versions) = store.index_entries();
    findings.exactly("keys in the key index", indexed_keys, keys);
    findings.exactly("versions in the key index", indexed_versions, versions.len());
    findings.exactly("the number of versions", store.version_count() as usize, versions.len());
    findings.exactly("versions in the store's size", usage.versions as usize, versions.len());
    findings.exactly(
        "key bytes in the store's size",
        usage.key_bytes as usize,
        versions.iter().map(|(key, _)| key.len()).sum(),
    );
    findings.exactly(
        "value bytes in the store's size",
        usage.value_bytes as usize,
        versions.iter().map(|(_, len)| len).sum(),
    );
    let Some(model) = model else { return };
    findings.exactly("the number of keys", store.key_count() as usize, model.rows(&KeyRange::all(), revision).count());
    for (id, lease) in store.leases() {
        let attached = model.attached(LeaseId(id.0), revision).count();
        findings.exactly(format_args!("keys of lease {:x}", id.0), lease.key_count(), attached);
    }
}

fn value_len(kind: &evenkeel_mvcc::VersionKind) -> usize {
    if let evenkeel_mvcc::VersionKind::Put(value) = kind { value.len as usize } else { 0 }
}

/// Returns the key and the value length of every version that a compaction keeps: the writes from the compact revision on,
/// and the older versions that are still visible at it. Returns `None` if the model has discarded some of them.
fn versions_due(model: &Model, compacted: Revision, revision: Revision) -> Option<Vec<(Bytes, usize)>> {
    let first = compacted.max(Revision::FIRST.next());
    if first <= model.oldest() {
        return None;
    }
    let older = model.rows(&KeyRange::all(), first.min(compacted)).filter(|(_, modified, _)| *modified < first);
    let writes = (first.0..=revision.0).flat_map(|revision| model.writes(Revision(revision)));
    let writes = writes.map(|write| (write.key.clone(), write.live.as_ref().map_or(0, |live| live.value.len())));
    Some(older.map(|(key, _, live)| (key.clone(), live.value.len())).chain(writes).collect())
}

/// Checks the live bytes of each segment, and all files. Returns the number of start records that are still needed.
pub(super) fn check_files(
    findings: &mut Findings,
    files: &[(String, u64)],
    inspector: &Inspector,
    state: &State,
    probe: &Probe,
) -> usize {
    let mut referenced = BTreeMap::<u32, u64>::new();
    state.store.each_value(|value| *referenced.entry(value.segment).or_default() += u64::from(value.len));
    let mut segments = BTreeSet::new();
    for segment in inspector.shared().values().log().segments() {
        let number = segment.segment;
        let due = referenced.remove(&segment.segment).unwrap_or(0);
        findings.exactly(format_args!("live bytes of segment {number:x}"), segment.live_bytes, due);
        findings.exactly(format_args!("the unused segment {number:x}"), u8::from(probe.is_overdue(number)), 0);
        segments.insert(number);
    }
    for (number, bytes) in referenced {
        findings.add(format_args!("value bytes in the freed segment {number:x}"), bytes, 0);
    }
    let mut start_records = 0;
    let mut others = BTreeMap::<&str, usize>::new();
    for (path, _) in files {
        let number = |prefix, suffix| u64::from_str_radix(path.strip_prefix(prefix)?.strip_suffix(suffix)?, 16).ok();
        if number("started-", "").is_some_and(|id| !started::is_applied(state.cluster(), id)) {
            start_records += 1;
        } else if number("wal/", ".seg").is_none_or(|number| !segments.contains(&(number as u32))) {
            *others.entry(rules::kind_of_file(path)).or_default() += 1;
        }
    }
    for (kind, count) in others {
        findings.at_most(format_args!("files named {kind}"), count, rules::files_due(kind));
    }
    start_records
}

/// Checks that the directory has a recent checkpoint, and the file that keeps etcd from erasing it.
pub(super) fn check_required_files(
    findings: &mut Findings,
    files: &[(String, u64)],
    machine: &Machine<SimHost>,
    state: &State,
) {
    // A member that starts on a full disk cannot create the guard.
    if machine.disk.counters().errors == 0 {
        findings.exactly("guard files", files.iter().filter(|(path, _)| path == GUARD).count(), 1);
    }
    let since =
        newest_checkpoint(files).max(machine.observer.resources.0.lock().expect("one thread").applied_at_checkpoint);
    let due = machine.config.snapshot_count.max(state.store.usage().versions / VERSIONS_PER_ENTRY) + LATE_ENTRIES_MAX;
    findings.at_most(
        "entries since the last checkpoint",
        state.store.applied().0.saturating_sub(since) as usize,
        due as usize,
    );
}

fn newest_checkpoint(files: &[(String, u64)]) -> u64 {
    let index = |path: &str| {
        let stem = path.strip_suffix(".ckpt").or(path.strip_suffix(DELTA_SUFFIX))?;
        u64::from_str_radix(stem.strip_prefix("checkpoint/")?, 16).ok()
    };
    files.iter().filter_map(|(path, _)| index(path)).max().unwrap_or(0)
}

/// Checks that garbage collection has done its work: while the WAL exceeds twice its live data plus the slack, no segment before
/// the checkpoint may be kept by values that would fit into half of its capacity.
pub(super) fn check_garbage(
    findings: &mut Findings,
    files: &[(String, u64)],
    machine: &Machine<SimHost>,
    inspector: &Inspector,
    state: &State,
) {
    let limits = &machine.config.limits;
    let log = inspector.shared().values().log();
    // The collector skips a segment that it could not read, and a long interval postpones it beyond the end of the run.
    if Limits::DEFAULT.collect_look < limits.collect_look || machine.observer.corruption().is_some() {
        return;
    }
    let replayed_from = log.log_start(Index(newest_checkpoint(files)), Term(0)).segment;
    let mut segments = log.segments();
    segments.retain(|it| 0 < it.live_bytes || replayed_from <= it.segment);
    let live: u64 = segments.iter().map(|it| it.live_bytes).sum();
    let size: u64 = segments.iter().map(|it| u64::from(it.file_bytes)).sum();
    if size <= 2 * live + limits.collect_slack as u64 * u64::from(machine.config.wal_segment_bytes) {
        return;
    }
    let mut values = BTreeMap::<u32, u64>::new();
    state.store.each_value(|value| *values.entry(value.segment).or_default() += 1);
    let is_garbage = |it: &&SegmentUse| {
        let Some(count) = values.get(&it.segment).filter(|_| it.segment < replayed_from) else { return false };
        let batches = count.div_ceil(limits.collect_values as u64) + it.live_bytes / COLLECTED_BYTES.get() as u64;
        2 * (it.live_bytes + count * RECORD_BYTES + batches * BATCH_BYTES) <= segment_capacity(it.file_bytes.into())
    };
    findings.exactly(GARBAGE, segments.iter().filter(is_garbage).count(), 0);
}
