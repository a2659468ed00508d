//! Stores snapshots and hashes.
//!
//! Besides the regular snapshots, one is due when the changes exceed 256 MiB and twice the last snapshot. A hash is
//! recorded after each snapshot, and at every hash interval.
//!
//! The loss of the newest snapshot or of a later object is noticed within 60 intervals, and counted in
//! `evenkeel_archive_losses_total`.

use std::time::Duration;

use bytes::Bytes;
use evenkeel_client::raw::Receiver;
use evenkeel_proto::changes::SnapshotResponse;
use futures_util::{StreamExt, stream};
use sha2::{Digest, Sha256};

use super::Session;
use crate::archive::if_intact;
use crate::catalog::Timeline;
use crate::error::{Error, Result};
use crate::format::{Head, Kind, Manifest, Object, Point};

/// The archive is listed after at most this many intervals, which shows lost objects and another agent's snapshots.
const SURVEY_INTERVALS: u32 = 60;
/// After a snapshot for a gap, the agent waits this many times as long as it took. That limits its load on the cluster.
const REST_FACTOR: u32 = 3;
/// A snapshot is also due once the changes have this many times the size of the last one, and of a full segment. That bounds
/// the time and the memory of a restore.
const CHANGES_MAX: (u64, u64) = (2, 64);
/// A member needs a pass over its index for the first chunk.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(300);

impl Session<'_> {
    pub(super) async fn keep_snapshots(&self) {
        let agent = self.agent;
        let settings = &self.agent.settings;
        let mut failures = 0;
        let longest = settings.snapshot_interval.min(SURVEY_INTERVALS * settings.interval);
        let mut follows_gap = false;
        loop {
            let began = agent.clock.monotonic();
            match self.maintain(failures).await {
                Ok(()) => {
                    failures = 0;
                    let took = if follows_gap { agent.clock.monotonic() - began } else { Duration::ZERO };
                    let rest = longest.min(REST_FACTOR * took);
                    agent.clock.sleep(rest).await;
                    follows_gap = agent.pause(longest - rest, &self.gap_recorded).await;
                }
                Err(error) => {
                    agent.failed("store a snapshot", &error);
                    failures += 1;
                    agent.clock.sleep(longest.min(settings.interval.saturating_mul(failures as u32))).await;
                }
            }
        }
    }

    async fn maintain(&self, failures: usize) -> Result<()> {
        let agent = self.agent;
        let newest = self.survey().await?;
        // This comes first, because the storage may be full.
        if let Err(error) = self.apply_retention().await {
            agent.failed("delete expired objects", &error);
        }
        // In an idle cluster, a snapshot with a wrong time in the future stays the last one.
        let own = self.progress().snapshot_time;
        let age = |time: u64| Duration::from_millis(time.abs_diff(agent.time()));
        let is_recent =
            |point: Point| own.into_iter().chain([point.time]).any(|time| age(time) < agent.settings.snapshot_interval);
        if !newest.is_some_and(is_recent) {
            self.store_snapshot(failures).await?;
            self.survey().await?;
        }
        Ok(())
    }

    /// Returns the newest snapshot, if the stored changes lead from it to the cursor and are not too many.
    async fn survey(&self) -> Result<Option<Point>> {
        let agent = self.agent;
        let head = self.progress().head.clone();
        let gaps = self.agent.status().gaps;
        if self.progress().needs_snapshot {
            return Ok(None);
        }
        let mut timeline = Timeline::of_snapshots(self.timeline, &agent.archive.snapshots().await?.sizes);
        let mut newest = timeline.all(Kind::Manifest).next_back();
        let mut end = None;
        if let Some(manifest) = newest {
            timeline.objects.retain(|object, _| manifest.end <= object.end);
            timeline.objects.extend(agent.archive.changes(self.timeline, manifest.end.index..u64::MAX).await?.sizes);
            end = self.is_complete(&timeline, &manifest).await?.then(|| timeline.newest()).flatten();
        }
        agent.lock_status().restorable = end.map(|end| (self.timeline, end));
        let is_corrupt = newest.is_some() && end.is_none();
        newest.take_if(|_| end.is_none_or(|end| end.index < head.end.index));
        timeline.problems.clear();
        timeline.find_missing(Ok(head));
        let mut progress = self.progress();
        if is_corrupt || !timeline.problems.is_empty() {
            tracing::error!(
                "objects of the archive have been lost, so a new snapshot is needed; run `evenkeel-backup verify`"
            );
            agent.lock_status().losses += 1;
            (progress.needs_snapshot, newest) = (true, None);
        }
        progress.base = newest.map(|manifest| manifest.end.index).filter(|_| gaps == agent.status().gaps);
        newest.inspect(|manifest| progress.head.manifest = manifest.name());
        let bytes = |kind| timeline.all(kind).map(|object| timeline.objects[&object]).sum::<u64>();
        let limit = CHANGES_MAX.0 * (bytes(Kind::Snapshot) + bytes(Kind::EncryptedSnapshot));
        let is_small = bytes(Kind::Changes) <= limit.max(CHANGES_MAX.1 * u64::from(agent.settings.segment_bytes));
        Ok(newest.filter(|_| is_small).map(|manifest| manifest.end))
    }

    /// Whether a manifest is intact, and its file has the right size.
    pub(super) async fn is_complete(&self, timeline: &Timeline, object: &Object) -> Result<bool> {
        let manifest = if_intact(self.agent.archive.read::<Manifest>(&object.name()).await)?;
        let manifest = manifest.inspect_err(|problem| tracing::error!("{problem}"));
        Ok(manifest.is_ok_and(|manifest| timeline.objects.get(&manifest.file(object)) == Some(&manifest.bytes)))
    }

    async fn store_snapshot(&self, failures: usize) -> Result<()> {
        let agent = self.agent;
        let archive = &self.agent.archive;
        let mut chunks = agent.members.snapshot(&self.cursor(), failures).await?;
        let first = self.next_chunk(&mut chunks).await?.ok_or(Error::Unavailable("the snapshot is empty".into()))?;
        let end = Point::new(first.position, agent.time());
        tracing::info!(revision = end.revision, "storing a snapshot");
        let object = Object { timeline: self.timeline, end, after: agent.settings.id.into(), kind: Kind::Manifest };
        let mut manifest = Manifest { is_encrypted: archive.is_encrypted(), ..Manifest::default() };
        let file = manifest.file(&object);
        let mut sha = Sha256::new();
        let mut encryptor = manifest.is_encrypted.then(|| archive.cipher.encryptor());
        let plain = stream::try_unfold((Some(first), chunks), |(chunk, mut chunks)| async move {
            let Some(chunk) = chunk else { return Ok(None) };
            let next = self.next_chunk(&mut chunks).await?;
            Ok(Some(((chunk.blob, next.is_none()), (next, chunks))))
        });
        let parts = plain.map(|chunk: Result<(Bytes, bool)>| {
            let (blob, is_last) = chunk?;
            let part = encryptor.as_mut().map(|encryptor| encryptor.push(&blob, is_last)).unwrap_or(blob);
            sha.update(&part);
            manifest.bytes += part.len() as u64;
            Ok(part)
        });
        archive.storage.put(&file.name(), parts.boxed()).await?;
        manifest.sha256 = sha.finalize().to_vec();
        let head = self.progress().head.clone();
        manifest.head = Some(Head { manifest: object.name(), recipients: archive.cipher.recipients(), ..head });
        archive.write(&object.name(), &manifest).await?;
        let mut progress = self.progress();
        (progress.needs_snapshot, progress.head.recipients) = (false, archive.cipher.recipients());
        progress.snapshot_time = Some(end.time);
        agent.lock_status().snapshots += 1;
        self.snapshot_stored.notify_one();
        tracing::info!(revision = end.revision, bytes = manifest.bytes, "stored a snapshot");
        Ok(())
    }

    async fn next_chunk(&self, chunks: &mut Receiver) -> Result<Option<SnapshotResponse>> {
        tokio::select! {
            biased;
            chunk = chunks.message() => Ok(chunk?),
            () = self.agent.clock.sleep(CHUNK_TIMEOUT) => Err(Error::Unavailable("the member has stopped sending".into())),
        }
    }

    pub(super) async fn keep_hashes(&self) {
        let agent = self.agent;
        loop {
            agent.pause(agent.settings.hash_interval, &self.snapshot_stored).await;
            let stored = async {
                let response = agent.members.hash(&self.cursor()).await?;
                let end = Point::new(response.position, agent.time());
                let object = Object { timeline: self.timeline, end, after: end.index, kind: Kind::Hash };
                agent.archive.write(&object.name(), &response.hash).await
            };
            if let Err(error) = stored.await {
                agent.failed("record a hash", &error);
            }
        }
    }
}
