//! Deletes what no point of the retention period needs.
//!
//! The *base* is the newest snapshot from before that period. Everything from the base on stays. Other timelines are deleted
//! only once this one has a base, so a cluster that comes back empty does not displace its own backup.

use std::time::Duration;

use evenkeel_raft::mutant;
use evenkeel_types::thresholds;

use super::Session;
use crate::catalog::Timeline;
use crate::error::Result;
use crate::format::{Head, Kind, Object};

impl Session<'_> {
    pub(super) async fn apply_retention(&self) -> Result<()> {
        let (archive, settings) = (&self.agent.archive, &self.agent.settings);
        let retention = self.progress().head.retention_millis;
        // The period ends at the newest snapshot, so it stands still while nothing can be stored.
        let snapshots = archive.snapshots().await?.sizes;
        let own = Timeline::of_snapshots(self.timeline, &snapshots);
        let newest = own.all(Kind::Manifest).next_back().map_or(0, |manifest| manifest.end.time);
        let cutoff = newest.min(self.agent.time()).saturating_sub(retention);
        // A jump of the clock must not expire the archive, so a pause between two snapshots counts only up to a limit.
        let (mut age, mut next) = (Duration::ZERO, newest);
        let base = own.all(Kind::Manifest).rfind(|manifest| {
            let pause = std::mem::replace(&mut next, manifest.end.time).saturating_sub(manifest.end.time);
            age += Duration::from_millis(pause).min(2 * settings.snapshot_interval);
            Duration::from_millis(retention) < age && manifest.end.time < cutoff
        });
        mutant!(settings.mutants, RetentionDropsBase, when base.is_some() =>
            let base = own.all(Kind::Manifest).find(|manifest| cutoff <= manifest.end.time));
        let Some(base) = base else { return Ok(()) };
        if !self.is_complete(&own, &base).await? {
            return Ok(());
        }
        self.delete(&own, Some(base)).await?;
        // This may be the timeline of a stray member, and another one that of the real cluster, even if that is down now.
        if self.progress().has_always_agreed != Some(true) {
            return Ok(());
        }
        for (id, head) in archive.heads().await? {
            let Some(head) = head.filter(|head| id != self.timeline && head.end.time < cutoff) else { continue };
            if head.cluster_id() != self.progress().head.cluster_id() && !settings.expires_other_clusters {
                continue;
            }
            let mut other = Timeline::of_snapshots(id, &snapshots);
            other.objects.extend(archive.changes(id, head.end.index..u64::MAX).await?.sizes);
            if other.objects.keys().all(|object| object.end.time < cutoff) {
                archive.write(&id.head(), &Head { manifest: String::new(), ..head }).await?;
                self.delete(&other, None).await?;
                archive.storage.delete(vec![id.head()]).await?;
                tracing::info!(timeline = %id, "deleted an expired timeline");
            }
        }
        Ok(())
    }

    /// Deletes the objects before `base`, or all. The manifests go first, so that an interruption leaves nothing that looks lost.
    async fn delete(&self, timeline: &Timeline, base: Option<Object>) -> Result<()> {
        let archive = &self.agent.archive;
        let is_expired =
            |object: &Object| object.kind <= Kind::Manifest && base.is_none_or(|base| object.end < base.end);
        let expired = Vec::from_iter(timeline.objects.keys().copied().filter(is_expired));
        if let Some(base) = base.filter(|_| !expired.is_empty()) {
            tracing::info!(before_revision = base.end.revision, "deleting expired snapshots and changes");
        }
        archive
            .storage
            .delete(expired.iter().filter(|it| it.kind == Kind::Manifest).map(Object::name).collect())
            .await?;
        let mut ends = Vec::from_iter(expired.iter().map(|object| object.end.index));
        ends.extend(base.map_or(Some(u64::MAX), |base| (!expired.is_empty()).then_some(base.end.index)));
        ends.dedup();
        for end in ends.chunks(thresholds::SNAPSHOTS_PER_LISTING.get()).filter_map(<[u64]>::last) {
            let changes = archive.changes(timeline.id, 0..end.saturating_add(1)).await?.sizes;
            let names = changes
                .keys()
                .filter(|object| base.is_none_or(|base| object.end < base.end))
                .map(Object::name)
                .collect();
            archive.storage.delete(names).await?;
        }
        archive.storage.delete(expired.iter().filter(|it| it.kind != Kind::Manifest).map(Object::name).collect()).await
    }
}
