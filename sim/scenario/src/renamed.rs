//! The names that have changed since an earlier release. A file may use either spelling, with the same result.
//!
//! References, schemas and printed scenarios use the current spelling. The labels of random decisions and the values in
//! the event log keep the old one, because a run's hash depends on them. The parsed scenario therefore also keeps the
//! old spelling, as do the fields of its structs. Failpoints are the exception: the parser stores the current name,
//! which is the one that the server reports.

/// The renamed names of one kind.
#[derive(Clone, Copy, Debug)]
pub struct Renamed {
    /// The kind of name, for the reference.
    pub kind: &'static str,
    /// The old and the current spelling of each name.
    pub pairs: &'static [(&'static str, &'static str)],
}

impl Renamed {
    /// Returns the current spelling of `name`, which is `name` itself unless it is an old spelling.
    pub fn current<'n>(&self, name: &'n str) -> &'n str {
        self.pairs.iter().find(|(old, _)| *old == name).map_or(name, |(_, current)| current)
    }

    /// Returns the old spelling of `name`, which is `name` itself unless it has replaced another name.
    pub fn old<'n>(&self, name: &'n str) -> &'n str {
        self.pairs.iter().find(|(_, current)| *current == name).map_or(name, |(old, _)| old)
    }

    /// Returns the error message for a table that has both spellings of `name`.
    pub(crate) fn given_twice(&self, name: &str) -> String {
        format!(
            "`{}` is the old name of `{}`, and both are set: remove one of them",
            self.old(name),
            self.current(name)
        )
    }
}

/// All tables, in the order of the reference.
pub const ALL: [Renamed; 6] = [KEYS, KEYWORDS, PROBES, EVENTS, LIMITS, FAILPOINTS];

/// The keys of sections and steps. A key is renamed in every table that has it.
pub const KEYS: Renamed = Renamed {
    kind: "Key",
    pairs: &[
        ("calm", "light_load"),
        ("copied", "save_copy"),
        ("damaged", "corrupt_bytes"),
        ("key_form", "key_format"),
        ("lease_names", "lease_ids"),
        ("lease_renew_at", "lease_keep_alive_at"),
        ("lease_renewals", "lease_keep_alives"),
        ("names", "metadata"),
        ("point", "failpoint"),
        ("put_back", "restore_copy"),
        ("rot", "bit_rot"),
        ("share", "fraction"),
        ("snapshot_piece", "snapshot_chunk"),
        ("txn_spans", "txn_range_deletes"),
        ("value_form", "value_padding"),
        ("watch_log", "watch_buffer"),
        ("way", "direction"),
    ],
};

/// The keywords that are values of `direction` and `match`.
pub const KEYWORDS: Renamed = Renamed { kind: "Value", pairs: &[("answers", "responses"), ("peer.ask", "peer.rpc")] };

/// Probes, and the default expectations of the same name.
pub const PROBES: Renamed = Renamed { kind: "Probe and default expectation", pairs: &[("ledger", "durability")] };

/// The events of steps.
pub const EVENTS: Renamed = Renamed { kind: "Event of a step", pairs: &[("refused", "rejected")] };

/// The keys of `limits`.
pub const LIMITS: Renamed = Renamed {
    kind: "Limit",
    pairs: &[
        ("collect_look", "gc_interval"),
        ("collect_segments", "gc_segments"),
        ("collect_slack", "gc_slack_segments"),
        ("collect_values", "gc_batch_values"),
        ("disk_patience", "disk_stall_timeout"),
        ("following_patience", "replication_stall_timeout"),
        ("lease_look", "lease_expiry_interval"),
        ("log_queue", "wal_queue"),
        ("mended_values", "repair_values"),
        ("open_asks", "inflight_peer_rpcs"),
        ("promote_look", "promotion_interval"),
        ("revoked_per_look", "revocations_per_interval"),
        ("revoking", "inflight_revocations"),
        ("snapshot_pieces", "snapshot_chunks"),
        ("stream_renewals", "stream_keep_alives"),
        ("version_look", "version_check_interval"),
        ("whole_list_bytes", "buffered_range_bytes"),
    ],
};

/// Failpoints, and the patterns of renamed components.
pub const FAILPOINTS: Renamed = Renamed {
    kind: "Failpoint",
    pairs: &[
        ("apply.answered", "apply.notified"),
        ("boot.before_log", "boot.before_wal"),
        ("boot.log_read", "boot.wal_read"),
        ("collect.*", "gc.*"),
        ("collect.before_moves", "gc.before_move"),
        ("collect.carried", "gc.values_written"),
        ("collect.moved", "gc.index_updated"),
        ("lease.before_take_back", "lease.before_checkpoint_reset"),
        ("lease.renewal_confirmed", "lease.keep_alive_confirmed"),
        ("membership.before_ask", "membership.before_join_request"),
        ("membership.told", "membership.join_response"),
        ("node.handed_to_log", "node.queued_for_wal"),
        ("propose.answered", "propose.finished"),
        ("snapshot.before_carry", "snapshot.before_value_write"),
        ("snapshot.before_piece", "snapshot.before_chunk"),
        ("snapshot.handed_over", "snapshot.queued_for_apply"),
        ("snapshot.piece_arrived", "snapshot.chunk_received"),
        ("wal.before_carry", "wal.before_value_write"),
        ("wal.carried", "wal.values_written"),
        ("wal.told", "wal.notified"),
    ],
};

/// Returns a key and its TOML value in the current spelling.
pub fn current_entry<'k>(key: &'k str, value: &str) -> (&'k str, String) {
    let value = match KEYS.old(key) {
        "way" | "match" => respell(value, &KEYWORDS),
        "limits" => respell(value, &LIMITS),
        "disk" => respell(value, &KEYS),
        _ => value.to_owned(),
    };
    (KEYS.current(key), value)
}

/// Returns the TOML line `key = value` in the current spelling.
pub fn current_line(key: &str, value: &str) -> String {
    let (key, value) = current_entry(key, value);
    format!("{key} = {value}")
}

/// Replaces each word of `text` that is an old name.
pub(crate) fn respell(text: &str, names: &Renamed) -> String {
    let is_separator = |c: char| !(c.is_ascii_alphanumeric() || c == '_' || c == '.');
    let words = text.split_inclusive(is_separator).flat_map(|part| {
        let (word, separator) = part.split_at(part.find(is_separator).unwrap_or(part.len()));
        [names.current(word), separator]
    });
    words.collect()
}
