//! The steps that the RPCs of all services share: admission (`rpc`), authorization (`access`), metrics and logs
//! (`stats`), limits on clients and the audit log (`tracked`), forwarding to the leader (`relay`), and the scheduling of long reads
//! (`long_reads`). [`fast_path`] dispatches the frequent RPCs without tonic's generated services.

pub(super) mod access;
mod audited;
pub mod fast_path;
mod limiter;
pub(super) mod long_reads;
pub(super) mod relay;
pub(super) mod rpc;
pub(super) mod stats;
pub(super) mod tracked;
