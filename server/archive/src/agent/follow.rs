//! Stores the stream of changes. The cursor moves only past what is durable, so nothing is buffered during an outage.
//!
//! A change has the time at which the agent's member applied it, on the agent's clock, plus the transfer time of one
//! response. A member that restarts or lags gives old changes new times, so times are exact only while the agent is
//! reading. In an idle cluster, the newest restorable point advances every ten intervals.

use std::time::Duration;

use bytes::Bytes;
use evenkeel_proto::changes::{Change, Cursor};
use evenkeel_raft::mutant;
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};

use super::Session;
use crate::error::{Error, Result};
use crate::format::{Kind, Object, Point, Segment, Version};

/// After this many intervals the head is written, and a segment even if nothing has changed.
const HEARTBEAT_INTERVALS: u32 = 10;
/// The time of a change counts as exact if it is certainly less than this many intervals late.
const EXACT_INTERVALS: u32 = 3;

/// The outcome of one read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    Idle,
    CaughtUp,
    More,
}

impl Session<'_> {
    /// Runs until the agent is stopped, or the cluster has another history.
    pub(super) async fn follow(&self) -> Result<()> {
        let agent = self.agent;
        let interval = self.agent.settings.interval;
        let mut written = self.progress().head.clone();
        let mut heartbeat = Duration::ZERO;
        let mut is_stopping = false;
        loop {
            let began = agent.clock.monotonic();
            let is_due = is_stopping || heartbeat <= began;
            let stored = async {
                let step = match self.store_changes(is_due).await {
                    Err(Error::Behind) => self.record_gap().await,
                    step => step,
                }?;
                let head = self.progress().head.clone();
                if head != written && (is_due || step == Step::Idle) {
                    agent.archive.write(&self.timeline.head(), &head).await?;
                    (written, heartbeat) = (head, began + HEARTBEAT_INTERVALS * interval);
                }
                Ok(step)
            };
            let next = match stored.await {
                Ok(Step::More) => began,
                Err(Error::OtherHistory) if !is_stopping => return Err(Error::OtherHistory),
                Err(error) if is_stopping => {
                    return Err(Error::Unavailable(format!("cannot store the last changes: {error}")));
                }
                Ok(_) if is_stopping => return Ok(()),
                Ok(_) => began + interval,
                Err(error) => {
                    agent.failed("store the changes", &error);
                    began + interval
                }
            };
            is_stopping |= agent.pause(next.saturating_sub(agent.clock.monotonic()), &agent.stop).await;
        }
    }

    async fn store_changes(&self, even_if_idle: bool) -> Result<Step> {
        let agent = self.agent;
        let start = self.progress().head.end;
        let sent = self.agent.time();
        let response = agent.members.read(&self.cursor()).await?;
        let received = agent.time();
        // If the clock was set back meanwhile, the changes get its new time, and so must the end of the segment.
        let is_set_back = received < sent;
        mutant!(agent.archive.mutants, SegmentEndsAtOldTime, when is_set_back => let is_set_back = false);
        let sent = if is_set_back { received } else { sent };
        let exact_until = self.progress().exact_until;
        let segment = Segment { start: start.position(), received, changes: response.changes, exact_until };
        let mut end =
            segment.changes.last().map_or(Point::new(Some(segment.start), sent), |last| segment.point_of(last));
        let step = match end.index {
            index if index < response.current.unwrap_or_default().index => Step::More,
            index if index == start.index => Step::Idle,
            _ => Step::CaughtUp,
        };
        if step == Step::CaughtUp {
            end.time = end.time.max(sent);
        }
        if step != Step::Idle || even_if_idle {
            let object = Object { timeline: self.timeline, end, after: start.index, kind: Kind::Changes };
            let is_whole = segment.changes.iter().all(|change| change.part.is_none());
            let (version, pieces) = match is_whole {
                true => (Version::Whole, stream::iter([Ok((segment, true))]).boxed()),
                false => (Version::InParts, self.parts(segment)),
            };
            let written = agent.archive.write_segment(&object.name(), version, pieces).await;
            mutant!(agent.archive.mutants, AgentSkipsFailedUpload, when written.is_err() => let written = Ok(()));
            written?;
            let mut progress = self.progress();
            (progress.head.end, progress.head.incarnation) = (end, response.incarnation);
            if progress.base.is_some_and(|base| base <= end.index) {
                agent.lock_status().restorable = Some((self.timeline, end));
            }
        }
        if step != Step::More {
            self.progress().exact_until = sent + (EXACT_INTERVALS * agent.settings.interval).as_millis() as u64;
        }
        Ok(step)
    }

    /// Continues a segment that has the first part of a change. Each part is read when the storage has taken the previous one.
    fn parts(&self, first: Segment) -> BoxStream<'_, Result<(Segment, bool)>> {
        let start = (Some(first), Bytes::new(), 0);
        let parts =
            stream::try_unfold(start, move |(first, next_key, count): (Option<Segment>, Bytes, u64)| async move {
                let piece = match first {
                    Some(first) => first,
                    None if next_key.is_empty() => return Ok(None),
                    None => {
                        let response = self.agent.members.read(&Cursor { next_key, ..self.cursor() }).await?;
                        Segment { changes: response.changes, ..Segment::default() }
                    }
                };
                let [Change { part: Some(part), versions, .. }] = &piece.changes[..] else {
                    return Err(Error::Unavailable(
                        "a member of an earlier release cannot continue a large change".into(),
                    ));
                };
                let next_key = part.next_key.clone();
                let count = count + versions.len() as u64;
                let is_last = next_key.is_empty();
                if is_last && count != part.version_count {
                    return Err(Error::Behind);
                }
                Ok(Some(((piece, is_last), (None, next_key, count))))
            });
        parts.boxed()
    }

    /// Moves the cursor to the cluster's current state.
    async fn record_gap(&self) -> Result<Step> {
        let agent = self.agent;
        let start = self.progress().head.end;
        let response = agent.members.read(&Cursor { position: None, ..self.cursor() }).await?;
        let end = Point::new(response.current, agent.time());
        if end.index <= start.index {
            return Err(Error::OtherHistory);
        }
        let gap = Object { timeline: self.timeline, end, after: start.index, kind: Kind::Gap };
        agent.archive.write(&gap.name(), &()).await?;
        let mut progress = self.progress();
        (progress.head.end, progress.base) = (end, None);
        agent.lock_status().gaps += 1;
        self.gap_recorded.notify_one();
        tracing::warn!(
            after_revision = start.revision,
            revision = end.revision,
            "recorded a gap, because no member has the changes; if that recurs under load, lower --interval, or raise the \
             members' --max-bytes-in-flight"
        );
        Ok(Step::CaughtUp)
    }
}
