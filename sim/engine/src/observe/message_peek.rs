//! Partial decoding of peer messages. Only the fields that the checkers need are read.

use bytes::Bytes;
use evenkeel_proto::peer::{Relayed, VoteRequest, VoteResponse};
use prost::Message;

/// The part of an `Envelope` that the durability check needs, with the same field numbers. Entries and addresses are
/// skipped.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct EnvelopePeek {
    #[prost(uint64, tag = "3")]
    pub to: u64,
    #[prost(message, optional, tag = "4")]
    pub raft: Option<RaftPeek>,
}

/// The part of an `Envelope` that shows whether it belongs to relaying.
#[derive(Clone, PartialEq, Message)]
struct RelayPeek {
    #[prost(uint64, tag = "2")]
    from: u64,
    #[prost(message, optional, tag = "7")]
    request: Option<Anything>,
    #[prost(message, optional, tag = "9")]
    relayed: Option<Relayed>,
}

/// Returns the envelope inside a relayed message, if `bytes` is the first hop, which its original sender makes.
pub(super) fn original_of_first_hop(bytes: &Bytes) -> Option<Bytes> {
    let RelayPeek { from, relayed, .. } = RelayPeek::decode(bytes.clone()).ok()?;
    relayed.filter(|relayed| relayed.route.first() == Some(&from)).map(|relayed| relayed.envelope)
}

/// Whether an envelope holds a relayed message or a request outside Raft, such as a probe.
pub fn is_request_or_relayed(bytes: &Bytes) -> bool {
    RelayPeek::decode(bytes.clone()).is_ok_and(|peek| peek.request.is_some() || peek.relayed.is_some())
}

/// The corresponding part of a `Raft` message. At most one of the optional fields is set.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct RaftPeek {
    #[prost(uint64, tag = "1")]
    pub term: u64,
    #[prost(message, optional, tag = "2")]
    pub vote_request: Option<VoteRequest>,
    #[prost(message, optional, tag = "3")]
    pub vote_response: Option<VoteResponse>,
    #[prost(message, optional, tag = "5")]
    pub append_accepted: Option<Accepted>,
    #[prost(message, optional, tag = "6")]
    pub append_rejected: Option<Anything>,
    #[prost(message, optional, tag = "8")]
    pub heartbeat_response: Option<Anything>,
    #[prost(message, optional, tag = "10")]
    pub read_request: Option<Anything>,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Accepted {
    #[prost(uint64, tag = "1")]
    pub matched: u64,
}

/// A message of which only the presence matters.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Anything {}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_proto::peer::raft::Body;
    use evenkeel_proto::peer::{
        AppendAccepted, AppendRejected, Envelope, Heartbeat, HeartbeatResponse, Raft, ReadRequest, envelope,
    };

    #[test]
    fn only_the_first_hop_of_a_relayed_message_shows_its_original() {
        let hop = |from| {
            let relayed = Relayed { route: vec![1, 2, 3], kind: 0, envelope: "original".into() };
            let body = Some(envelope::Body::Relayed(relayed));
            Bytes::from(Envelope { from, body, ..Envelope::default() }.encode_to_vec())
        };
        assert_eq!(original_of_first_hop(&hop(1)), Some("original".into()));
        assert_eq!(original_of_first_hop(&hop(2)), None);
        assert!(is_request_or_relayed(&hop(2)) && !is_request_or_relayed(&Bytes::new()));
    }

    #[test]
    fn a_glimpse_sees_what_an_envelope_says() {
        let glimpse = |body: Body| {
            let raft = Raft { term: 300, body: Some(body) };
            let urls = vec!["http://n1:2380".to_owned()];
            let body = Some(envelope::Body::Raft(raft));
            let bytes = Envelope { cluster_id: 7, from: 1, to: u64::MAX, from_urls: urls, body }.encode_to_vec();
            let EnvelopePeek { to, raft } = EnvelopePeek::decode(&bytes[..]).unwrap();
            let said = raft.unwrap();
            assert_eq!((to, said.term), (u64::MAX, 300));
            said
        };
        let vote = VoteRequest { pre_vote: true, last_index: 9, last_term: 3, force: false };
        assert_eq!(glimpse(Body::VoteRequest(vote)).vote_request, Some(vote));
        let vote = VoteResponse { pre_vote: false, granted: true };
        assert_eq!(glimpse(Body::VoteResponse(vote)).vote_response, Some(vote));
        let said = glimpse(Body::AppendAccepted(AppendAccepted { matched: 5 }));
        assert_eq!(said.append_accepted, Some(Accepted { matched: 5 }));
        let said = glimpse(Body::AppendAccepted(AppendAccepted { matched: 0 }));
        assert_eq!(said.append_accepted, Some(Accepted { matched: 0 }));
        let rejected = AppendRejected { prev_index: 9, hint_index: 3, hint_term: 1, needs_snapshot: true };
        assert!(glimpse(Body::AppendRejected(rejected)).append_rejected.is_some());
        assert!(glimpse(Body::HeartbeatResponse(HeartbeatResponse { round: 1 })).heartbeat_response.is_some());
        assert!(glimpse(Body::ReadRequest(ReadRequest { context: 1 })).read_request.is_some());
        assert_eq!(
            glimpse(Body::Heartbeat(Heartbeat { commit: 4, round: 1 })),
            RaftPeek { term: 300, ..RaftPeek::default() }
        );
    }
}
