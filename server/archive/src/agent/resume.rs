//! Begins a session. It chooses the cluster, then the timeline that this cluster continues, and then that timeline's keys and
//! retention. Nothing is written before the timeline is chosen, and nothing is deleted.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use evenkeel::member::incarnation::Record;
use evenkeel_proto::changes::{Cursor, ReadResponse};
use prost::Message;
use tokio::sync::Notify;

use super::{Agent, Progress, Session};
use crate::archive::if_intact;
use crate::error::{Error, Result};
use crate::format::{Head, KeyChange, Kind, Object, Point, TimelineId};
use crate::history;

const DEFAULT_RETENTION: Duration = Duration::from_secs(3 * 24 * 3_600);
/// A start does not verify a larger last segment, which might not fit into the agent's memory.
const CHECKED_BYTES_MAX: u64 = 64 << 20;

/// The head of each timeline, unless it is lost.
type Heads = BTreeMap<TimelineId, Option<Head>>;

/// The end of a timeline's stored changes.
struct Tail {
    timeline: TimelineId,
    /// It is `None` for a new timeline.
    end: Option<Point>,
    /// Whether corrupt objects follow the end.
    is_corrupt: bool,
}

impl Agent {
    /// Finds or begins the timeline of the cluster's history.
    pub(super) async fn resume(&self) -> Result<Session<'_>> {
        let heads = self.recovered_heads().await?.heads;
        let was_encrypted = heads.values().flatten().any(|head| !head.recipients.is_empty());
        if was_encrypted && !self.archive.is_encrypted() {
            return Err(Error::Refused("the archive is encrypted; set --encrypt-to, or use another location".into()));
        }
        let mut claims = self.claims(&heads).await?;
        let cluster = self.choose_cluster(&claims).await?;
        let current = Point::new(cluster.current, self.time());
        let record = Record::from(cluster.incarnation.clone().unwrap_or_default());
        let Tail { timeline, end, is_corrupt } = self.choose_timeline(&cluster, &record, &heads).await?;
        if end.is_none() {
            let beginning = Object { timeline, end: current, after: 0, kind: Kind::Gap };
            self.archive.write(&beginning.name(), &()).await?;
        }

        let stored = heads.get(&timeline).cloned().flatten().unwrap_or_default();
        let has_other_keys = stored.recipients != self.archive.cipher.recipients();
        let arrival = history::arrival(&record, &claims);
        let head = Head { incarnation: cluster.incarnation, arrival, end: end.unwrap_or(current), ..stored };
        let head = self.store_settings(timeline, head, &heads).await?;
        let verb = if end.is_some() { "resuming" } else { "beginning" };
        let retention_seconds = head.retention_millis / 1_000;
        tracing::info!(%timeline, revision = head.end.revision, retention_seconds, "{verb} a timeline");

        self.lock_status().restorable = None;
        claims.push(head.clone());
        let progress = Progress {
            head,
            base: None,
            needs_snapshot: self.settings.snapshot_now || is_corrupt || has_other_keys,
            snapshot_time: None,
            exact_until: 0,
            has_always_agreed: None,
        };
        Ok(Session {
            agent: self,
            timeline,
            heads: claims,
            progress: Mutex::new(progress),
            gap_recorded: Notify::new(),
            snapshot_stored: Notify::new(),
        })
    }

    /// Returns the heads that tell whose archive this is. A timeline that has a snapshot but no known head gets an empty one,
    /// which no cluster continues.
    async fn claims(&self, heads: &Heads) -> Result<Vec<Head>> {
        let mut claims = Vec::from_iter(heads.values().flatten().cloned());
        if claims.len() < heads.len() {
            let is_headless = |it: &Object| it.kind == Kind::Manifest && matches!(heads.get(&it.timeline), Some(None));
            claims.extend(self.archive.snapshots().await?.sizes.keys().any(is_headless).then(Head::default));
        }
        Ok(claims)
    }

    /// Returns the current state of the cluster that the archive belongs to.
    async fn choose_cluster(&self, heads: &[Head]) -> Result<ReadResponse> {
        // Only this read says why no endpoint responds.
        self.members.read(&Cursor::default()).await?;
        let endpoints = self.members.incarnations().await;
        self.note_agreement(&endpoints);
        let Some(chosen) = history::choose(&endpoints, heads) else {
            return Err(Error::Unavailable(
                "no endpoint of the archive's cluster responds, and no other cluster has most of the endpoints; check --endpoints"
                    .into(),
            ));
        };
        match self.members.read(&Cursor { incarnation: Some(chosen.shared()), ..Cursor::default() }).await {
            Err(Error::OtherHistory) => Err(Error::Unavailable("the archive's cluster has stopped responding".into())),
            result => result,
        }
    }

    /// Returns the timeline that the cluster continues, which may be a new one.
    async fn choose_timeline(&self, cluster: &ReadResponse, record: &Record, heads: &Heads) -> Result<Tail> {
        let known = heads.iter().filter_map(|(id, head)| Some((*id, head.as_ref()?)));
        let own = known.filter(|(_, head)| record.agrees_with(&head.record()));
        let mut timeline = match own.max_by_key(|(id, head)| (head.end.time, *id)) {
            Some((written_last, _)) => written_last,
            None => TimelineId::of(&record.id().encode_to_vec()),
        };
        // Each round passes one existing timeline.
        loop {
            let tail = self.tail(timeline, heads.get(&timeline).and_then(Option::as_ref)).await?;
            let successor = TimelineId::of(timeline.to_string().as_bytes());
            let cursor = Cursor {
                incarnation: cluster.incarnation.clone(),
                position: tail.end.map(Point::position),
                max_bytes: 1,
                ..Cursor::default()
            };
            match self.members.read(&cursor).await {
                // The members were rolled back if a timeline has a successor, and may have passed its end since.
                Ok(_) | Err(Error::Behind) if heads.contains_key(&successor) => {}
                Ok(_) | Err(Error::Behind) => return Ok(tail),
                Err(Error::OtherHistory) if tail.end.is_some() => {}
                Err(error) => return Err(error),
            }
            timeline = successor;
        }
    }

    /// Finds the last intact segment or gap. The head may be older, because it is written less often.
    async fn tail(&self, timeline: TimelineId, head: Option<&Head>) -> Result<Tail> {
        let mut tail = Tail { timeline, end: head.map(|head| head.end), is_corrupt: false };
        let first = tail.end.unwrap_or_default().index;
        let objects = self.archive.changes(timeline, first..u64::MAX).await?.sizes;
        for (object, size) in objects.into_iter().rev().filter(|(object, _)| object.kind != Kind::Hash) {
            if size <= CHECKED_BYTES_MAX
                && let Err(problem) = if_intact(self.archive.check(&object.name(), size).await)?
            {
                tracing::error!("{problem}");
                tail.is_corrupt = true;
                continue;
            }
            tail.end = Some(object.end);
            break;
        }
        Ok(tail)
    }

    /// Adds this agent's keys and retention to the head, and stores it.
    async fn store_settings(&self, timeline: TimelineId, mut head: Head, heads: &Heads) -> Result<Head> {
        let keys = head.adopt_recipients(self.archive.cipher.recipients());
        if keys == KeyChange::Replaced {
            tracing::warn!("the keys have changed; existing objects stay unencrypted or still need their old key");
        }
        head.retention_millis = self.retention_millis(&head, heads).await?;
        match self.archive.write(&timeline.head(), &head).await {
            // The storage may be full until the retention has been applied.
            Err(Error::Unavailable(_)) if keys == KeyChange::Unchanged => Ok(head),
            written => written.map(|()| head),
        }
    }

    /// Without a setting, a timeline keeps its retention, and a new one gets the longest of the others.
    async fn retention_millis(&self, own: &Head, all: &Heads) -> Result<u64> {
        let set = self.settings.retention.map(|retention| retention.as_millis() as u64);
        let longest = all.values().flatten().map(|head| head.retention_millis).max();
        let millis = match [set, Some(own.retention_millis), longest].into_iter().flatten().find(|millis| 0 < *millis) {
            Some(millis) => millis,
            None if self.archive.snapshots().await?.sizes.is_empty() => DEFAULT_RETENTION.as_millis() as u64,
            None => u64::MAX,
        };
        if millis == u64::MAX {
            tracing::warn!("the archive has lost its retention, so nothing expires until you set --retention");
        }
        Ok(millis)
    }
}
