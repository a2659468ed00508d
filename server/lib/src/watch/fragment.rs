//! Splits a large watch response into fragments, for clients that enabled fragmentation.
//!
//! Every fragment except the last has the `fragment` flag set. A fragment is smaller than the limit unless it contains
//! a single event.

use evenkeel_proto::etcdserverpb as pb;
use prost::Message;
use prost::encoding::{decode_key, decode_varint};

use super::response::Response;

/// Splits `response` into fragments smaller than `limit_bytes`. A single event is never split.
pub(crate) fn fragments(mut response: Response, limit_bytes: usize) -> Vec<Response> {
    if response.head.len() + response.events.len() < limit_bytes {
        return vec![response];
    }
    let more_follows = pb::WatchResponse { fragment: true, ..Default::default() }.encode_to_vec();
    let head = [&response.head[..], &more_follows].concat();
    let mut pieces = Vec::new();
    let mut piece_bytes = 0;
    while piece_bytes < response.events.len() {
        let event_bytes = first_field_bytes(&response.events[piece_bytes..]);
        if 0 < piece_bytes && limit_bytes <= head.len() + piece_bytes + event_bytes {
            pieces.push(Response {
                head: head.clone(),
                events: response.events.split_to(std::mem::take(&mut piece_bytes)),
                memory: Default::default(),
            });
        }
        piece_bytes += event_bytes;
    }
    pieces.push(response);
    pieces
}

fn first_field_bytes(fields: &[u8]) -> usize {
    let mut rest = fields;
    let len =
        decode_key(&mut rest).and_then(|_| decode_varint(&mut rest)).expect("the server encoded these events itself");
    fields.len() - rest.len() + len as usize
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use evenkeel_proto::mvccpb;

    use super::*;

    fn event(value_bytes: usize) -> mvccpb::Event {
        let kv = mvccpb::KeyValue {
            key: Bytes::from_static(b"k"),
            mod_revision: 7,
            value: Bytes::from(vec![b'v'; value_bytes]),
            ..Default::default()
        };
        mvccpb::Event { r#type: 0, kv: Some(kv), prev_kv: None }
    }

    fn response(values: &[usize]) -> pb::WatchResponse {
        let header = Some(pb::ResponseHeader { cluster_id: 1, member_id: 2, revision: 7, raft_term: 3 });
        pb::WatchResponse {
            header,
            watch_id: 5,
            events: values.iter().copied().map(event).collect(),
            ..Default::default()
        }
    }

    /// `expected` lists the sizes of the values in each fragment.
    #[track_caller]
    fn check(values: &[usize], limit_bytes: usize, expected: &[&[usize]]) {
        let whole = response(values);
        let head = pb::WatchResponse { events: Vec::new(), ..whole.clone() }.encode_to_vec();
        let encoded = Response {
            head,
            events: pb::WatchResponse { events: whole.events.clone(), ..Default::default() }.encode_to_vec().into(),
            memory: Default::default(),
        };
        let pieces = Vec::from_iter(fragments(encoded, limit_bytes).iter().map(Response::decoded));
        let sizes = |piece: &pb::WatchResponse| -> Vec<usize> {
            piece.events.iter().map(|e| e.kv.as_ref().unwrap().value.len()).collect()
        };
        assert_eq!(pieces.iter().map(sizes).collect::<Vec<_>>(), expected);
        for (i, piece) in pieces.iter().enumerate() {
            assert_eq!(piece.fragment, i + 1 < pieces.len(), "piece {i} of {}", pieces.len());
            assert_eq!((&piece.header, piece.watch_id), (&whole.header, whole.watch_id));
            assert!(piece.events.len() == 1 || piece.encoded_len() < limit_bytes || pieces.len() == 1);
        }
        let events: Vec<_> = pieces.into_iter().flat_map(|piece| piece.events).collect();
        assert_eq!(events, whole.events, "nothing is lost, repeated or reordered");
    }

    #[test]
    fn small_responses_stay_whole() {
        check(&[10, 10], 1_000, &[&[10, 10]]);
        check(&[], 1, &[&[]]);
    }

    #[test]
    fn one_event_is_never_cut() {
        check(&[5_000], 1_000, &[&[5_000]]);
    }

    #[test]
    fn pieces_are_filled_up_to_the_limit() {
        check(&[300, 300, 300, 300, 300], 1_000, &[&[300, 300, 300], &[300, 300]]);
    }

    #[test]
    fn an_event_above_the_limit_goes_alone() {
        check(&[10, 5_000, 10, 10], 1_000, &[&[10], &[5_000], &[10, 10]]);
    }

    #[test]
    fn a_piece_of_exactly_the_limit_is_too_large() {
        let two = pb::WatchResponse { fragment: true, ..response(&[100, 100]) }.encoded_len();
        check(&[100, 100, 100], two, &[&[100], &[100], &[100]]);
        check(&[100, 100, 100], two + 1, &[&[100, 100], &[100]]);
    }
}
