//! Deletes what [`expiry`](crate::expiry) and [`history`] have given up.
//!
//! Other timelines are deleted only once this one has a base, so that a recovered cluster does not displace its source at once.

use std::collections::BTreeMap;

use evenkeel_raft::mutant;
use evenkeel_types::thresholds;

use super::Session;
use crate::catalog::Timeline;
use crate::error::Result;
use crate::expiry::{Period, Phase};
use crate::format::{Head, Kind, Object, TimelineId};
use crate::history;

impl Session<'_> {
    pub(super) async fn apply_retention(&self) -> Result<()> {
        let agent = self.agent;
        let archive = &self.agent.archive;
        let found = agent.recovered_heads().await?;
        let others = self.expiring_timelines(found.heads);
        let snapshots = found.snapshots.sizes;
        let own = Timeline::of_snapshots(self.timeline, &snapshots);
        let retention = self.progress().head.retention_millis;
        let snapshot_interval = agent.settings.snapshot_interval;
        let period = Period { now: agent.time(), retention, snapshot_interval, mutants: archive.mutants };
        let Some(base) = period.base(&own) else { return Ok(()) };
        if !self.is_complete(&own, &base).await? {
            return Ok(());
        }
        self.delete(&own, Some(base)).await?;

        // This may be the timeline of a stray member, and another one that of the real cluster, even if that is down now.
        if self.progress().has_always_agreed != Some(true) {
            return Ok(());
        }
        let cutoff = period.cutoff(&own);
        for (id, head) in others {
            assert_ne!(id, self.timeline, "the session's own head stays");
            let end = head.as_ref().map(|head| head.end).unwrap_or_default();
            if cutoff <= end.time {
                continue;
            }
            let mut other = Timeline::of_snapshots(id, &snapshots);
            other.objects.extend(archive.changes(id, end.index..u64::MAX).await?.sizes);
            if other.objects.keys().all(|object| object.end.time < cutoff) {
                if let Some(head) = head {
                    archive.write(&id.head(), &Head { manifest: String::new(), ..head }).await?;
                }
                self.delete(&other, None).await?;
                archive.storage.delete(vec![id.head()]).await?;
                tracing::info!(timeline = %id, "deleted an expired timeline");
            }
        }
        Ok(())
    }

    /// Returns the other timelines that may expire, and reports the rest.
    fn expiring_timelines(&self, heads: BTreeMap<TimelineId, Option<Head>>) -> BTreeMap<TimelineId, Option<Head>> {
        let settings = &self.agent.settings;
        let own = self.progress().head.record();
        let others = heads.into_iter().filter(|(id, _)| *id != self.timeline);
        let (expiring, kept): (BTreeMap<_, _>, BTreeMap<_, _>) = others.partition(|(id, head)| {
            let may_expire = |head: &Head| settings.expires_other_clusters || history::replaces(&own, &head.record());
            mutant!(self.agent.archive.mutants, UnrelatedTimelineExpires,
                when head.as_ref().is_some_and(|head| !may_expire(head)) => return true);
            settings.expiring.contains(id) || head.as_ref().is_some_and(may_expire)
        });
        if std::mem::replace(&mut self.agent.lock_status().unrelated_timelines, kept.len()) != kept.len() {
            for id in kept.keys() {
                tracing::warn!(
                    "timeline {id} is kept, because the cluster is not known to be recovered from it. If the cluster has lost \
                     its data, restore with --timeline {id}. If you no longer need that data, run the agent with --expire-timeline {id}"
                );
            }
        }
        expiring
    }

    /// Deletes the objects before `base`, or all.
    async fn delete(&self, timeline: &Timeline, base: Option<Object>) -> Result<()> {
        let archive = &self.agent.archive;
        assert!(base.is_some() == (timeline.id == self.timeline), "only other timelines expire as a whole");
        let delete = |objects: Vec<Object>| {
            for object in &objects {
                assert_eq!(object.timeline, timeline.id, "an expiry stays within its timeline");
                assert!(base.is_none_or(|base| object.end.index <= base.end.index), "all that follows the base stays");
                assert!(base.is_none_or(|base| object.end != base.end), "the base and its file stay");
            }
            archive.storage.delete(objects.iter().map(Object::name).collect())
        };
        let [manifests, files] = [Phase::Manifests, Phase::Files].map(|phase| phase.expired(&timeline.objects, base));
        let mut ends = Vec::from_iter(manifests.iter().chain(&files).map(|object| object.end.index));
        if let Some(base) = base {
            assert!(base.kind == Kind::Manifest && timeline.objects.contains_key(&base), "a listed snapshot stays");
            if ends.is_empty() {
                return Ok(());
            }
            tracing::info!(before_revision = base.end.revision, "deleting expired snapshots and changes");
        }
        ends.push(base.map_or(u64::MAX, |base| base.end.index));
        ends.sort_unstable();
        ends.dedup();
        delete(manifests).await?;
        for end in ends.chunks(thresholds::SNAPSHOTS_PER_LISTING.get()).filter_map(<[u64]>::last) {
            let changes = archive.changes(timeline.id, 0..end.saturating_add(1)).await?.sizes;
            delete(Phase::Changes.expired(&changes, base)).await?;
        }
        delete(files).await
    }
}
