//! Fuzzes the decoding of peer messages and their handling by the Raft core, interleaved with ticks and local requests.
//!
//! Invariants: every decoded or emitted Raft message round-trips through the wire format. Whatever its peers send, the
//! core does not panic, eventually stops producing output, delivers committed entries in order, and never reverts a
//! term, a vote or a commit. Safety of the *cluster* is not checked, because Raft does not tolerate Byzantine members.

use evenkeel::member::Ids;
use evenkeel::peers::message::{self, Content};
use evenkeel_raft::{
    Body, Config, Configuration, Input, Message, NodeId, Raft, ReadContext, Restored, SnapshotMeta, Term,
};

use crate::{Verdict, parts};

const OWN: Ids = Ids { cluster: 7, member: 1 };
// A part whose kind is at most this value is an envelope from the member with that ID.
const NON_MEMBER: u32 = 5;
const TICKS: u32 = 6;
const CAMPAIGN: u32 = 7;
const READ: u32 = 8;
const COMPACT: u32 = 9;
const TRANSFER: u32 = 10;
/// Toggles whether the core's output is held back instead of being processed after each part.
const BURST: u32 = 11;

const READIES_MAX: usize = 1_000;

fn assert_survives(message: &Message) {
    let own = NodeId(OWN.member);
    match message::decode(&message::encode_raft(OWN, &[], own, message.clone()).1, OWN, own) {
        Ok((_, Content::Raft(back))) => assert_eq!(back, *message),
        other => panic!("{message:?} came back as {other:?}"),
    }
}

fn receive(raft: &mut Raft, from: NodeId, rest: &[u8]) -> Verdict {
    // If a protobuf field occurs twice the last value wins, so the addresses are valid unless the input overrides them.
    let addresses =
        evenkeel_proto::peer::Envelope { cluster_id: OWN.cluster, from: from.0, to: OWN.member, ..Default::default() };
    let envelope = [&prost::Message::encode_to_vec(&addresses), rest].concat();
    let message = match message::decode(&envelope.into(), OWN, from).map_err(|refused| refused.to_string())?.1 {
        Content::Raft(message) => {
            assert_survives(&message);
            message
        }
        // Treat the Raft snapshot as completely received.
        Content::SnapshotChunk(chunk) => {
            let meta = message::meta_from_proto(&chunk.meta.unwrap_or_default());
            Message { term: Term(chunk.term), body: Body::Snapshot { meta } }
        }
        _ => return Ok(()),
    };
    raft.step(Input::Message { from, message });
    Ok(())
}

fn settle(raft: &mut Raft) {
    for _ in 0..READIES_MAX {
        let Some(ready) = raft.take_ready() else { return };
        ready.messages.iter().for_each(|(_, message)| assert_survives(message));
        if let Some(write) = ready.write {
            write.messages.iter().for_each(|(_, message)| assert_survives(message));
            raft.step(Input::Persisted { write: write.seq });
            if let Some(snapshot) = write.snapshot {
                raft.step(Input::Applied { index: snapshot.index });
            }
        }
        for entry in ready.committed {
            assert_eq!(entry.index, raft.applied().next());
            raft.step(Input::Applied { index: entry.index });
        }
    }
    panic!("the Raft core does not stop producing output");
}

pub fn check(input: &[u8]) -> Verdict {
    let configuration =
        Configuration { voters: [1, 2, 3].map(NodeId).into(), learners: [NodeId(4)].into(), ..Default::default() };
    let restored = Restored { snapshot: SnapshotMeta { configuration, ..Default::default() }, ..Default::default() };
    let config = Config {
        max_message_bytes: 8,
        max_inflight_messages: 3,
        max_waiting_reads: 3,
        ..Config::new(NodeId(OWN.member), 0)
    };
    let mut raft = Raft::new(config, restored);
    let mut in_burst = false;
    let mut verdict = Ok(());
    for ((kind, body), number) in parts::split(input).zip(0..) {
        let before = raft.hard_state();
        let committed = raft.committed();
        match kind {
            ..=NON_MEMBER => verdict = verdict.and(receive(&mut raft, NodeId(kind.into()), &body)),
            TICKS => (0..=body.len().min(20)).for_each(|_| raft.step(Input::Tick)),
            CAMPAIGN => raft.step(Input::Campaign),
            READ => raft.step(Input::Read { context: ReadContext(number) }),
            COMPACT => raft.step(Input::Compact { upto: raft.applied() }),
            TRANSFER => raft.step(Input::Transfer { to: NodeId(2) }),
            BURST => in_burst = !in_burst,
            _ => {}
        }
        if !in_burst {
            settle(&mut raft);
        }
        let after = raft.hard_state();
        assert!(before.term <= after.term && committed <= raft.committed());
        assert!(before.term < after.term || before.vote.is_none() || before.vote == after.vote, "two votes in a term");
    }
    settle(&mut raft);
    if raft.applied().0 == 0 { Err("nothing was committed".into()) } else { verdict }
}

pub fn seeds() -> Vec<Vec<u8>> {
    let follows = [
        (2, "from_urls: 'http://b:1' raft { term: 1 vote_request {} }"),
        (
            2,
            "raft { term: 1 append_request { commit: 1 entries { term: 1 index: 1 data: 'x' }
                    entries { term: 1 index: 2 configuration { voters: [1, 2, 4] outgoing: [1, 2, 3] } } } }",
        ),
        (2, "raft { term: 1 heartbeat { commit: 1 round: 1 } }"),
        (READ, ""),
        (2, "raft { term: 1 read_response { context: 3 index: 1 } }"),
    ];
    let is_replaced = [
        (3, "snapshot_chunk { term: 2 meta { index: 9 term: 2 configuration { voters: [1, 3] } } }"),
        (3, "raft { term: 2 timeout_now {} }"),
        (3, "snapshot_ack {}"),
        (3, "ask {}"),
        (3, "answer {}"),
    ];
    let leads = [
        (CAMPAIGN, ""),
        (2, "raft { term: 2 vote_response { pre_vote: true granted: true } }"),
        (2, "raft { term: 2 vote_response { granted: true } }"),
        (2, "raft { term: 2 append_accepted { matched: 3 } }"),
        (4, "raft { term: 2 append_rejected { prev_index: 2 hint_index: 1 hint_term: 1 } }"),
        (2, "raft { term: 2 propose { data: 'y' } }"),
        (4, "raft { term: 2 read_request { context: 1 } }"),
        (TICKS, ""),
        (2, "raft { term: 2 heartbeat_response { round: 1 } }"),
    ];
    let encode = parts::encoder("evenkeel.peer.Envelope");
    let seed = |then: &[(u32, &str)]| parts::join(follows.iter().chain(then).map(|(kind, text)| (*kind, encode(text))));
    vec![seed(&is_replaced), seed(&leads)]
}
