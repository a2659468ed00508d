//! Observes the health of this member during the interval of a sample. Nothing here needs a leader.

use std::time::Duration;

use evenkeel_proto::peer::{Versions, ask::Question};
use evenkeel_proto::top::{MemberStatus, RoundTrip};
use evenkeel_raft::NodeId;
use futures_util::future::join_all;

use super::TopService;
use crate::config::client_limits::ClientLimits;
use crate::member::space::FreeSpace;
use crate::release::EVENKEEL;
use crate::service::maintenance::database_bytes;

/// The shortest of this many round trips counts, so that one delayed message does not make a link look slow.
const ROUND_TRIPS: usize = 3;

/// The counters at the start of the interval.
pub(super) struct Start {
    commit_index: u64,
    syncs: u64,
    sync_seconds: f64,
}

impl TopService {
    pub(super) fn start(&self) -> Start {
        let syncs = &self.context.metrics.wal_fsync;
        let commit_index = self.consensus.raft_status().committed;
        Start { commit_index, syncs: syncs.get_sample_count(), sync_seconds: syncs.get_sample_sum() }
    }

    /// Measures the round trip to each peer that responds within `limit`.
    pub(super) async fn round_trips(&self, limit: Duration) -> Vec<RoundTrip> {
        let context = &*self.context;
        let end = self.context.now() + limit;
        let measure = async |peer| {
            let mut shortest = None;
            for _ in (0..ROUND_TRIPS).take_while(|_| context.now() < end) {
                let began = context.now();
                let question = Question::Versions(Versions::default());
                if self.peer_rpcs.ask_within(context, NodeId(peer), question, end.saturating_sub(began)).await.is_ok() {
                    shortest = Some(context.since(began).min(shortest.unwrap_or(Duration::MAX)));
                }
            }
            Some(RoundTrip { peer, micros: shortest?.as_micros() as u64 })
        };
        let peers = self.shared.members().into_iter().map(|member| member.id).filter(|id| *id != context.ids.member);
        join_all(peers.map(measure)).await.into_iter().flatten().collect()
    }

    pub(super) fn status(&self, start: &Start, round_trips: Vec<RoundTrip>) -> MemberStatus {
        let context = &self.context;
        let raft = self.consensus.raft_status();
        let state = self.shared.state();
        let end = self.start();
        let disk = match end.syncs - start.syncs {
            0 => self.consensus.disk_times().delay,
            syncs => Duration::from_secs_f64((end.sync_seconds - start.sync_seconds).max(0.0) / syncs as f64),
        };
        MemberStatus {
            release: EVENKEEL.to_owned(),
            leader: raft.leader,
            earlier_commit_index: start.commit_index,
            applied_index: raft.applied,
            used_bytes: database_bytes(&state),
            quota_bytes: context.config.quota_backend_bytes.unwrap_or(0),
            alarms: self.shared.alarms(),
            is_disk_full: context.space.room() != FreeSpace::Enough,
            is_corrupt: context.damage.exists(),
            disk_micros: disk.as_micros() as u64,
            round_trips,
            heartbeat_interval_ms: context.config.heartbeat_interval.as_millis() as u64,
            members: state.cluster().for_clients(),
            has_invalid_limits: context.config.client_limits.as_ref().is_some_and(ClientLimits::is_outdated),
        }
    }
}
