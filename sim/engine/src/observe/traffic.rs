//! Reports peer messages to the event log and the durability check. It is a violation to send a vote or an
//! acknowledgement before the state that it confirms is durable.

use bytes::Bytes;
use evenkeel_check::excuses::Cause;
use evenkeel_check::observation::{DurableMessage, Observation};
use evenkeel_check::{Index, MemberId, Term};
use evenkeel_scenario::renamed::KEYWORDS;
use evenkeel_sim_base::record::trace::Value;
use evenkeel_types::env::MessageKind;
use prost::Message;
use serde_json::json;

use super::message_peek::{Accepted, EnvelopePeek, RaftPeek, original_of_first_hop};
use super::names::Names;
use super::run_log::{RunLog, SENT};
use super::trace_text;
use crate::env::net::{Delivery, NetEvent};

/// Records one network event.
pub fn report(run_log: &RunLog, names: &Names, event: &NetEvent<'_>) {
    let (name, from, to, kind, bytes, id, delivery) = match event {
        NetEvent::Sent { id, from, to, kind, bytes, delivery, .. } => (
            if !matches!(delivery, Delivery::Arrives(_) | Delivery::ArrivesTwice(_)) { "lost" } else { "send" },
            from,
            to,
            kind,
            bytes,
            id,
            delivery.name(),
        ),
        NetEvent::Arrived { id, from, to, kind, bytes, taken, .. } => {
            ("arrive", from, to, kind, bytes, id, if *taken { "taken" } else { "full" })
        }
        NetEvent::Troubled { id, rule } => {
            return run_log.aside("trouble", || {
                let from = names.number(rule.from.0);
                let to = names.number(rule.to.0);
                let kinds: Vec<&str> = rule.kinds.names().collect();
                json!({"id": id.0, "what": rule.effect.name(), "from": from, "to": to, "kinds": kinds})
            });
        }
        NetEvent::Relieved { id } => return run_log.aside("relief", || json!({"id": id.0})),
        NetEvent::Reset { member, peer, .. } => {
            let fields = [("node", Value::U64(names.number(member.0))), ("peer", Value::U64(names.number(peer.0)))];
            return run_log.log("reset", &fields);
        }
    };
    let numbers = (names.number(from.0), names.number(to.0));
    let fields = [
        ("from", Value::U64(numbers.0)),
        ("to", Value::U64(numbers.1)),
        ("kind", Value::Text(kind.name())),
        ("bytes", Value::U64(bytes.len() as u64)),
    ];
    run_log.log_with(name, &fields, || {
        let mut detail = if name == "arrive" { json!({}) } else { trace_text::message(bytes, names) };
        (detail["id"], detail["fate"]) = ((*id).into(), delivery.into());
        detail
    });
    if let NetEvent::Arrived { kind, taken: true, .. } = event {
        run_log.coverage().message(numbers.0, numbers.1, *kind);
    }
    let is_lost_by_chance = matches!(event, NetEvent::Sent { delivery: Delivery::Lost, .. });
    if is_lost_by_chance && !matches!(kind, MessageKind::Heartbeat | MessageKind::Append) {
        for end in [numbers.0, numbers.1] {
            run_log.excuse(Cause::MessageLoss, MemberId(end).into(), run_log.now());
        }
    }
    if name == "send" && *kind == MessageKind::Propose {
        run_log.lock().lock_waiters.forwarded(numbers.0, bytes);
    }
    if name == "lost" && *kind == MessageKind::Propose {
        run_log.lock().lock_waiters.lost(bytes);
    }
    if let NetEvent::Sent { kind, bytes, .. } = event {
        run_log.lock().oracles.note_message(MemberId(numbers.0), run_log.now().as_nanos() as u64);
        promised(run_log, names, MemberId(numbers.0), *kind, bytes);
        if run_log.wants(SENT) {
            let kind = evenkeel_scenario::Value::text(KEYWORDS.current(kind.name()));
            run_log.note_quietly(SENT, Some(numbers.0), [("type".to_owned(), kind)].into());
        }
    }
}

fn promised(run_log: &RunLog, names: &Names, member: MemberId, kind: MessageKind, bytes: &Bytes) {
    if matches!(kind, MessageKind::Snapshot | MessageKind::Ask | MessageKind::Propose) {
        return;
    }
    let Ok(EnvelopePeek { to, raft: Some(said) }) = EnvelopePeek::decode(&bytes[..]) else {
        if let Some(original) = original_of_first_hop(bytes) {
            promised(run_log, names, member, kind, &original);
        }
        return;
    };
    let term = Term(said.term);
    let promise = match said {
        // This acknowledges no entry. It informs an outdated leader of a newer term.
        RaftPeek { append_accepted: Some(Accepted { matched: 0 }), .. } => return,
        RaftPeek { append_accepted: Some(Accepted { matched }), .. } => {
            DurableMessage::AppendAccepted { matched: Index(matched), term }
        }
        // A member that forgets its newest term cannot contradict these messages: neither a rejection nor a response to
        // a heartbeat is a vote.
        RaftPeek { append_rejected: Some(_), .. }
        | RaftPeek { heartbeat_response: Some(_), .. }
        | RaftPeek { read_request: Some(_), .. } => return,
        RaftPeek { vote_response: Some(said), .. } if said.pre_vote || !said.granted => return,
        RaftPeek { vote_response: Some(_), .. } => DurableMessage::VoteGranted { term, to: names.member(to) },
        RaftPeek { vote_request: Some(said), .. } if said.pre_vote => return,
        RaftPeek { vote_request: Some(_), .. } => DurableMessage::VoteGranted { term, to: member },
        _ => DurableMessage::Message { term },
    };
    run_log.observe(Observation::Promised { member, promise });
}
