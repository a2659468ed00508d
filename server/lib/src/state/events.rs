//! Encodes watch events as the `events` field of a response. Like [`super::rows`], it builds no protobuf structs.

use bytes::Bytes;
use evenkeel_mvcc::{Event, EventKind, Row};
use evenkeel_proto::mvccpb::event::EventType;
use evenkeel_storage::Purpose;
use evenkeel_types::thresholds;

use super::rows::{self, begin_bytes, bytes_len, moved_value, number, number_len};
use super::shared::Shared;
use super::values::wanted;
use crate::error::RequestError;

/// The field of a `WatchResponse` that holds its events.
const EVENTS: u8 = 11;
/// The fields of an `Event`.
const TYPE: u8 = 1;
const KV: u8 = 2;
const PREV_KV: u8 = 3;

/// Returns the rows that a watcher receives of an event, each with its field.
fn rows_of(event: &Event, with_prev: bool) -> impl Iterator<Item = (u8, &Row)> {
    std::iter::once((KV, &event.row)).chain(event.prev.as_ref().filter(|_| with_prev).map(|prev| (PREV_KV, prev)))
}

fn type_of(event: &Event) -> i64 {
    match event.kind {
        EventKind::Put => EventType::Put as i64,
        EventKind::Delete => EventType::Delete as i64,
    }
}

fn fields_len(event: &Event, with_prev: bool) -> usize {
    let rows = rows_of(event, with_prev).map(|(_, row)| rows::encoded_len(&row.borrowed()));
    number_len(type_of(event)) + rows.sum::<usize>()
}

/// Returns the encoded length of an event in a response.
pub(crate) fn encoded_len(event: &Event, with_prev: bool) -> usize {
    bytes_len(fields_len(event, with_prev))
}

fn buffer_for(events: &[&Event], with_prev: bool) -> Vec<u8> {
    Vec::with_capacity(events.iter().map(|event| encoded_len(event, with_prev)).sum())
}

/// Appends what precedes the rows of an event.
fn begin(event: &Event, with_prev: bool, out: &mut Vec<u8>) {
    begin_bytes(EVENTS, fields_len(event, with_prev), out);
    number(TYPE, type_of(event), out);
}

/// Encodes events. Returns `None` if `value_of` lacks one of their values.
pub(crate) fn encode_from_memory<'a>(
    events: &[&Event],
    with_prev: bool,
    value_of: impl Fn(&Row) -> Option<&'a [u8]>,
) -> Option<Bytes> {
    let mut out = buffer_for(events, with_prev);
    for event in events {
        begin(event, with_prev, &mut out);
        for (field, row) in rows_of(event, with_prev) {
            rows::append(field, &row.borrowed(), value_of(row)?, &mut out);
        }
    }
    Some(out.into())
}

/// Splits events into the groups that are encoded without yielding. A group ends with the event that reaches a limit.
fn turns<'a>(mut events: &'a [&'a Event], with_prev: bool) -> impl Iterator<Item = &'a [&'a Event]> {
    std::iter::from_fn(move || {
        let mut count = 0;
        let mut bytes = 0;
        while count < events.len().min(thresholds::EVENTS_PER_TURN.get())
            && bytes < thresholds::EVENT_BYTES_PER_TURN.get()
        {
            let rows = rows_of(events[count], with_prev);
            bytes += rows.map(|(_, row)| row.key.len() + row.value.len as usize).sum::<usize>();
            count += 1;
        }
        events.split_off(..count).filter(|turn| !turn.is_empty())
    })
}

/// Encodes any number of events, and reads those of their values that are not in memory.
pub(crate) async fn encode(
    events: &[&Event],
    with_prev: bool,
    purpose: Purpose,
    shared: &Shared,
) -> Result<Bytes, RequestError> {
    let mut out = buffer_for(events, with_prev);
    for events in turns(events, with_prev) {
        if !out.is_empty() {
            tokio::task::yield_now().await;
        }
        let values =
            Vec::from_iter(events.iter().flat_map(|event| rows_of(event, with_prev)).map(|row| wanted(&row.1.value)));
        let values = shared.values().gather(&values, purpose).await;
        let mut positions = 0..;
        for event in events {
            begin(event, with_prev, &mut out);
            for ((field, row), position) in rows_of(event, with_prev).zip(&mut positions) {
                let row = row.borrowed();
                match values.get(position) {
                    Ok(value) => rows::append(field, &row, value, &mut out),
                    Err(error) => rows::append(field, &row, &moved_value(&row, error, shared).await?, &mut out),
                }
            }
        }
    }
    Ok(out.into())
}

#[cfg(test)]
mod tests {
    use evenkeel_mvcc::{Key, LeaseId, Revision, ValueRef};
    use evenkeel_proto::{etcdserverpb as pb, mvccpb};
    use prost::Message;

    use super::*;

    static VALUE: [u8; 20_000] = [b'v'; 20_000];

    fn row(version: i64, len: usize) -> (Row, mvccpb::KeyValue) {
        let create = Revision(2 * version);
        let modified = Revision(300 + version);
        let lease = LeaseId(-version);
        let kv = mvccpb::KeyValue {
            key: "k".into(),
            create_revision: create.0,
            mod_revision: modified.0,
            version,
            value: VALUE[..len].into(),
            lease: lease.0,
        };
        let value = ValueRef { len: len as u32, ..ValueRef::EMPTY };
        (Row { key: Key::from(*b"k"), create, modified, version, lease, value }, kv)
    }

    #[test]
    fn a_turn_is_limited_by_its_events_and_by_the_bytes_that_are_sent() {
        let lengths = |count, prev_bytes: usize, with_prev| {
            let prev = Row { value: ValueRef { len: prev_bytes as u32, ..ValueRef::EMPTY }, ..row(1, 0).0 };
            let event = Event { kind: EventKind::Delete, row: row(0, 0).0, prev: Some(prev) };
            Vec::from_iter(turns(&vec![&event; count], with_prev).map(<[_]>::len))
        };
        assert_eq!(lengths(thresholds::EVENTS_PER_TURN.get() + 1, 1, true), [thresholds::EVENTS_PER_TURN.get(), 1]);
        assert_eq!(lengths(5, thresholds::EVENT_BYTES_PER_TURN.get() / 2, true), [2, 2, 1]);
        assert_eq!(lengths(5, thresholds::EVENT_BYTES_PER_TURN.get() / 2, false), [5]);
        assert_eq!(lengths(2, 2 * thresholds::EVENT_BYTES_PER_TURN.get(), true), [1, 1]);
        assert!(lengths(0, 1, true).is_empty());
    }

    #[test]
    fn the_bytes_are_those_of_the_generated_message() {
        for (kind, r#type, (row, kv), prev) in [
            (EventKind::Put, EventType::Put, row(1, 0), None),
            (EventKind::Put, EventType::Put, row(2, 20_000), Some(row(1, 127))),
            (EventKind::Delete, EventType::Delete, row(0, 0), Some(row(2, 128))),
        ] {
            let (prev, prev_kv) = prev.unzip();
            let event = Event { kind, row, prev };
            for with_prev in [false, true] {
                let prev_kv = prev_kv.clone().filter(|_| with_prev);
                let events = vec![mvccpb::Event { r#type: r#type.into(), kv: Some(kv.clone()), prev_kv }; 2];
                let encoded =
                    encode_from_memory(&[&event; 2], with_prev, |row| VALUE.get(..row.value.len as usize)).unwrap();
                assert_eq!(encoded, pb::WatchResponse { events, ..Default::default() }.encode_to_vec());
                assert_eq!(encoded.len(), 2 * encoded_len(&event, with_prev));
            }
        }
    }
}
