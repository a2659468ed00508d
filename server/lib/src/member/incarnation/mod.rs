//! The cluster incarnation of a running member: it is sent with every message, and stored whenever it changes.

pub mod files;

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
pub use evenkeel_history::Record;
use evenkeel_history::Refusal;
pub use evenkeel_history::refusal::{ABANDONED, SUPERSEDED};
use evenkeel_proto::peer::Trailer;
use evenkeel_proto::store::{IncarnationId, LogSamples};
use evenkeel_raft::{NodeId, mutant};
use evenkeel_storage::is_out_of_space;
use prost::Message;
use tokio::sync::Notify;

use super::Context;
use crate::env::Env;
use crate::util::random::RandomPurpose;

/// At most one mismatch is logged in this time.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// The most peers of earlier releases, and of later ones, that are remembered.
const PEERS_MAX: usize = 64;

/// The incarnation of a running member.
pub struct Incarnation {
    current: Mutex<Current>,
    /// Held while the record is written.
    storing: tokio::sync::Mutex<()>,
    mismatch: Notify,
}

struct Current {
    record: Record,
    /// The encoded [`Trailer`] with the record's ID.
    trailer: Vec<u8>,
    is_stored: bool,
    next_log: Duration,
    /// The followers that get the encoded samples of this leader's log.
    samples: (Vec<NodeId>, Vec<u8>),
    /// The peers whose latest message had no ID.
    earlier_peers: BTreeSet<NodeId>,
    /// The peers that have sent a message with an ID.
    recent_peers: BTreeSet<NodeId>,
}

/// The random number for a nonce or an origin. The clock is mixed in because an embedding program may give every start the same
/// seed.
pub fn random(env: &Env) -> u64 {
    RandomPurpose::Incarnation.number(env.seed ^ env.clock.wall().as_nanos() as u64)
}

fn trailer(record: &Record) -> Vec<u8> {
    Trailer { incarnation: Some(record.id().clone()), samples: None }.encode_to_vec()
}

impl Incarnation {
    pub(super) fn new(record: Record) -> Incarnation {
        let trailer = trailer(&record);
        let samples = Default::default();
        let current = Mutex::new(Current {
            record,
            trailer,
            is_stored: true,
            next_log: Duration::ZERO,
            samples,
            earlier_peers: BTreeSet::new(),
            recent_peers: BTreeSet::new(),
        });
        Incarnation { current, storing: Default::default(), mismatch: Notify::new() }
    }

    fn current(&self) -> MutexGuard<'_, Current> {
        self.current.lock().expect("not poisoned")
    }

    /// A copy of the current record.
    pub fn record(&self) -> Record {
        self.current().record.clone()
    }

    /// See [`Record::is_unknown`].
    pub fn is_unknown(&self) -> bool {
        self.current().record.is_unknown()
    }

    /// Whether the disk has all nonces that this member knows.
    pub fn is_stored(&self) -> bool {
        self.current().is_stored
    }

    /// Makes the messages to these followers carry the samples of this leader's log.
    pub fn send_samples(&self, followers: Vec<NodeId>, samples: LogSamples) {
        self.current().samples = (followers, Trailer { incarnation: None, samples: Some(samples) }.encode_to_vec());
    }

    /// Appends the trailer to an envelope. Until all members have agreed on an incarnation, it only names the origin.
    pub fn append_trailer(&self, to: NodeId, envelope: Bytes) -> Bytes {
        let mut envelope = Vec::from(envelope);
        let current = self.current();
        envelope.extend_from_slice(&current.trailer);
        if !current.record.is_unknown() && current.samples.0.contains(&to) {
            envelope.extend_from_slice(&current.samples.1);
        }
        envelope.into()
    }

    /// Records whether an envelope has an ID. Returns its trailer, which is empty if it only repeats this member's own ID.
    pub fn receive_trailer(&self, from: NodeId, envelope: &[u8]) -> Result<Trailer, prost::DecodeError> {
        let mut current = self.current();
        let is_usual = envelope.ends_with(&current.trailer);
        let trailer = if is_usual { Trailer::default() } else { Trailer::decode(envelope)? };
        if is_usual || trailer.incarnation.is_some() {
            current.earlier_peers.remove(&from);
            if current.recent_peers.len() < PEERS_MAX {
                current.recent_peers.insert(from);
            }
        } else if current.earlier_peers.len() < PEERS_MAX {
            current.earlier_peers.insert(from);
        }
        Ok(trailer)
    }

    /// Forgets the release of a peer that has been removed from the cluster.
    pub fn forget_peer(&self, peer: NodeId) {
        let mut current = self.current();
        current.earlier_peers.remove(&peer);
        current.recent_peers.remove(&peer);
    }

    /// Whether `peer` is known to have run 0.4.0 or a later release, and not to have been rolled back.
    pub fn is_recent(&self, peer: NodeId) -> bool {
        let has_sent_id = self.current().recent_peers.contains(&peer);
        (has_sent_id || self.record().has_founder(peer.0)) && !self.is_earlier(peer)
    }

    /// Whether the last message of `peer` had no ID.
    pub fn is_earlier(&self, peer: NodeId) -> bool {
        self.current().earlier_peers.contains(&peer)
    }

    /// Whether a peer may run 0.3.0 or an earlier release: not all have agreed on an incarnation, or one was rolled back.
    pub fn has_earlier_peers(&self) -> bool {
        self.is_unknown() || !self.current().earlier_peers.is_empty()
    }

    /// Resolves once a mismatch has been reported.
    pub async fn mismatch_reported(&self) {
        self.mismatch.notified().await;
    }
}

/// Whether the member `peer` with this ID has the same history as this one. If so, its nonces are kept.
pub fn admits(context: &Arc<Context>, peer: u64, id: &IncarnationId) -> bool {
    let mut current = context.incarnation.current();
    if !evenkeel_history::peer::admits(&current.record, context.ids.member, (peer, id), context.config.mutants) {
        return false;
    }
    if !current.record.is_unknown() && current.record.learn(id) {
        current.trailer = trailer(&current.record);
        mutant!(context.config.mutants, NoncesNotStored => return true);
        current.is_stored = false;
        let context = context.clone();
        tokio::spawn(async move { store(&context).await });
    }
    true
}

/// Makes the known nonces durable. Returns false if the disk has failed, which stops the member.
pub async fn store(context: &Context) -> bool {
    let _storing = context.incarnation.storing.lock().await;
    if context.incarnation.is_stored() {
        return true;
    }
    let record = context.incarnation.record();
    let written = write(context, &record).await;
    let mut current = context.incarnation.current();
    current.is_stored = written.is_ok() && current.record == record;
    written.err().is_none_or(|error| is_out_of_space(&error))
}

/// Replaces the record if `change` returns a new one. It takes effect only once it is durable, and not if the disk is full.
pub async fn replace(context: &Context, change: impl FnOnce(Record) -> Option<Record>) -> bool {
    let _storing = context.incarnation.storing.lock().await;
    let Some(record) = change(context.incarnation.record()) else { return false };
    if write(context, &record).await.is_err() {
        return false;
    }
    let mut current = context.incarnation.current();
    (current.trailer, current.record, current.is_stored) = (trailer(&record), record, true);
    true
}

async fn write(context: &Context, record: &Record) -> io::Result<()> {
    // After a failed write, the contents of the file are unknown.
    if context.lifecycle.outcome().is_some_and(|outcome| outcome.is_err()) {
        return Err(io::ErrorKind::Interrupted.into());
    }
    files::write(&*context.env.disk, record).await.inspect_err(|error| {
        if !is_out_of_space(error) {
            context.fail(format!("writing member/{} failed: {error}", files::FILES[0]));
        }
    })
}

/// Reports a peer of another incarnation in the log and the metrics.
pub fn report_mismatch(context: &Context, peer: u64, theirs: &Record) {
    context.metrics.incarnation_mismatches.inc();
    context.incarnation.mismatch.notify_one();
    let mut current = context.incarnation.current();
    let now = context.now();
    if current.next_log <= now {
        current.next_log = now + LOG_INTERVAL;
        tracing::error!(
            remote_member_id = %NodeId(peer),
            local_incarnation = %current.record,
            remote_incarnation = %theirs,
            "cluster incarnation mismatch: a peer's data comes from another bootstrap, restore or forced recovery, so the two \
             members refuse each other. Check --data-dir and the mounts on both, and decide which data to keep. Stop the \
             members of the other side, move their directories aside, and add or replace them"
        );
    }
}

/// Stops the member, and keeps it from starting again, because `recovery` has taken the place of its cluster.
pub async fn stop_for(context: &Context, recovery: &Record, reason: &Refusal) {
    tokio::select! {
        biased;
        _ = replace(context, |own| Some(own.superseded_by(recovery))) => {}
        // A disk that hangs must not keep the member serving.
        () = context.timer(context.config.election_timeout) => {}
    }
    context.lifecycle.stop(Err(reason.message(&context.config.data_dir)));
}
