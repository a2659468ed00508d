//! The audit log of a simulated member, which passes its records to the checkers.

use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use evenkeel::config::audit::{AuditConfig, AuditSink};
use evenkeel_check::audit::Change;
use serde::Deserialize;

use super::run_log::RunLog;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Record {
    operation: String,
    result: String,
    revision: i64,
    compact_revision: Option<i64>,
    lease: Option<String>,
    keys: Vec<Key>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Key {
    op: String,
    key: Option<String>,
    key_base64: Option<String>,
}

impl Key {
    fn decoded(self) -> (String, Bytes) {
        let binary = || BASE64_STANDARD.decode(self.key_base64.expect("a key is text or Base64")).expect("it is valid");
        (self.op, self.key.map_or_else(binary, String::into_bytes).into())
    }
}

struct Sink(RunLog);

impl AuditSink for Sink {
    fn write(&self, line: &str) {
        let record: Record =
            serde_json::from_str(line).unwrap_or_else(|error| panic!("bad audit record {line}: {error}"));
        let lease = record.lease.map(|id| u64::from_str_radix(&id, 16).expect("it is hexadecimal").cast_signed());
        let number = lease.or(record.compact_revision).unwrap_or(record.revision);
        if record.result == "OK" {
            let change = Change::new(&record.operation, number, record.keys.into_iter().map(Key::decoded));
            self.0.lock().oracles.note_audited(change);
        }
    }

    fn lost(&self) -> u64 {
        0
    }
}

/// Returns the settings for the member on this machine. Every second one also records reads.
pub fn config(machine: u64, run_log: &RunLog) -> AuditConfig {
    run_log.lock().oracles.check_audit_logs();
    let mut config = AuditConfig::new(Arc::new(Sink(run_log.clone())));
    config.reads = machine.is_multiple_of(2);
    config
}
