//! The settings of the audit log.

use std::fmt;
use std::sync::Arc;

/// Where a member writes its audit log.
pub trait AuditSink: Send + Sync {
    /// Accepts one record, which is a line of JSON with its line feed. It must never block.
    fn write(&self, record: &str);
    /// Returns how many records have been dropped, because they could not be written in time.
    fn lost(&self) -> u64;
}

/// What the audit log records, and where.
#[derive(Clone)]
#[non_exhaustive]
pub struct AuditConfig {
    /// The destination.
    pub sink: Arc<dyn AuditSink>,
    /// Whether reads and successful logins are recorded too.
    pub reads: bool,
    /// If there are any, changes and reads are recorded only for keys with one of these prefixes.
    pub prefixes: Vec<Vec<u8>>,
}

impl AuditConfig {
    /// Records all changes, and no reads.
    pub fn new(sink: Arc<dyn AuditSink>) -> AuditConfig {
        AuditConfig { sink, reads: false, prefixes: Vec::new() }
    }
}

impl fmt::Debug for AuditConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AuditConfig").field("reads", &self.reads).field("prefixes", &self.prefixes).finish()
    }
}
