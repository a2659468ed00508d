//! The rules of the watch checker.

use evenkeel_check::watch::NAME;

use super::*;

const WATCH: WatchKey = WatchKey(1);
const STREAM: StreamId = StreamId(1);

fn all_keys_from(start: i64) -> WatchRequest {
    WatchRequest { keys: KeyRange::all(), start: Revision(start), ..WatchRequest::default() }
}

fn fragmented() -> WatchRequest {
    WatchRequest { fragment: true, ..all_keys_from(2) }
}

fn open(watch: WatchKey, request: WatchRequest, resumes: Option<WatchKey>) -> Observation {
    Observation::WatchOpen { watch, stream: STREAM, member: N1, request, resumes }
}

fn created() -> Observation {
    Observation::WatchCreated { watch: WATCH, watch_id: 0, header: header(4) }
}

/// Puts `a` at r2, `b` at r3 and `a` again at r4, and then creates the watch.
fn begin(story: &mut Story, request: WatchRequest) {
    story.put(1, put("a", "1"), 2);
    story.put(2, put("b", "2"), 3);
    story.put(3, put("a", "3"), 4);
    story.see(open(WATCH, request, None));
    story.see(created());
}

/// Returns the event of the put that [`begin`] makes at this revision.
fn event(revision: i64) -> Event {
    let kv = match revision {
        2 => row("a", "1", 2),
        3 => row("b", "2", 3),
        _ => updated(row("a", "1", 2), "3", 4),
    };
    Event { deleted: false, kv, prev_kv: None }
}

fn response(header: Header, events: Vec<Event>) -> Observation {
    Observation::WatchEvents { watch: WATCH, header, events, fragment: false }
}

fn events(revisions: &[i64]) -> Observation {
    response(header(4), revisions.iter().copied().map(event).collect())
}

fn fragment(revisions: &[i64]) -> Observation {
    let events = revisions.iter().copied().map(event).collect();
    Observation::WatchEvents { watch: WATCH, header: header(4), events, fragment: true }
}

#[test]
fn a_watch_is_opened_once_created_once_and_then_closed() {
    differs(NAME, "watch1 was opened twice", |story, is_wrong| {
        story.see(open(WATCH, all_keys_from(2), None));
        story.see(open(if is_wrong { WATCH } else { WatchKey(2) }, all_keys_from(2), None));
    });
    differs(NAME, "watch1 was created twice", |story, is_wrong| {
        begin(story, all_keys_from(2));
        if is_wrong {
            story.see(created());
        }
    });
    differs(NAME, "watch2 was closed without having been opened", |story, is_wrong| {
        begin(story, all_keys_from(2));
        story.see(Observation::WatchClosed { watch: if is_wrong { WatchKey(2) } else { WATCH } });
    });
}

#[test]
fn only_a_watch_that_has_ended_is_resumed() {
    differs(NAME, "watch2 resumes watch1, but that watch has not ended", |story, is_wrong| {
        begin(story, all_keys_from(2));
        if !is_wrong {
            story.see(Observation::WatchClosed { watch: WATCH });
        }
        story.see(open(WatchKey(2), all_keys_from(2), Some(WATCH)));
    });
}

#[test]
fn responses_have_events_in_order_from_the_start_revision() {
    for (request, responses, message) in [
        (all_keys_from(3), vec![events(&[3]), events(&[4])], None),
        (all_keys_from(3), vec![events(&[2])], Some("at r2 below its start revision")),
        (all_keys_from(3), vec![events(&[3]), events(&[3])], Some("at r3 twice or out of order")),
        (all_keys_from(3), vec![events(&[3, 4])], None),
        (all_keys_from(3), vec![events(&[4, 3])], Some("an event at r3 after one at r4 in the same response")),
        (all_keys_from(3), vec![events(&[3, 3])], Some("at r3, but no such event was expected")),
        (all_keys_from(3), vec![events(&[])], Some("has no events and is not a progress notification")),
        (all_keys_from(2), vec![fragment(&[2]), events(&[3])], Some("it did not enable fragmentation")),
        (fragmented(), vec![fragment(&[2]), events(&[3])], None),
        (fragmented(), vec![fragment(&[]), events(&[2])], Some("received a fragment without events")),
    ] {
        let mut story = Story::new(NAME);
        begin(&mut story, request);
        responses.into_iter().for_each(|response| story.see(response));
        story.reports(message);
    }
}

#[test]
fn a_progress_notification_does_not_interrupt_a_fragmented_response() {
    differs(NAME, "a progress notification in the middle of a fragmented response", |story, is_wrong| {
        begin(story, fragmented());
        story.see(if is_wrong { fragment(&[2]) } else { events(&[2]) });
        story.see(Observation::WatchProgress { stream: STREAM, watch: Some(WATCH), header: header(2) });
    });
}

#[test]
fn a_header_has_the_member_of_the_watch_and_covers_its_events() {
    differs(NAME, "was opened on n1, but the response header names n2", |story, is_wrong| {
        begin(story, all_keys_from(3));
        story.see(response(Header { member: if is_wrong { N2 } else { N1 }, ..header(3) }, vec![event(3)]));
    });
    differs(NAME, "received events up to r3, but the header revision is r2", |story, is_wrong| {
        begin(story, all_keys_from(3));
        story.see(response(header(if is_wrong { 2 } else { 3 }), vec![event(3)]));
    });
}

#[test]
fn a_response_has_all_events_of_its_last_revision() {
    differs(NAME, r#"missed b"b" at r5 in a response that covers revisions up to r5"#, |story, is_wrong| {
        begin(story, all_keys_from(5));
        let request = Request::DeleteRange(DeleteRange { keys: KeyRange::all(), prev_kv: false });
        story.succeed(4, request, 5, Body::DeleteRange(DeleteReply { deleted: 2, prev_kvs: Vec::new() }));
        let deletion = |key: &&'static str| {
            let kv = KeyValue { key: (*key).into(), modified: Revision(5), ..KeyValue::default() };
            Event { deleted: true, kv, prev_kv: None }
        };
        let keys = if is_wrong { &["a"][..] } else { &["a", "b"] };
        story.see(response(header(5), keys.iter().map(deletion).collect()));
    });
}

#[test]
fn an_event_matches_the_range_and_the_filters() {
    differs(NAME, "at r3, but no such event was expected", |story, is_wrong| {
        begin(story, WatchRequest { keys: KeyRange::one(if is_wrong { "a" } else { "b" }), ..all_keys_from(3) });
        story.see(events(&[3]));
    });
    differs(NAME, "at r3, but no such event was expected", |story, is_wrong| {
        let filters = WatchFilters { no_put: is_wrong, no_delete: true };
        begin(story, WatchRequest { filters, ..all_keys_from(3) });
        story.see(events(&[3]));
    });
}

#[test]
fn an_event_has_the_type_and_the_fields_of_its_write() {
    differs(NAME, "(deleted: true) instead of", |story, is_wrong| {
        begin(story, all_keys_from(3));
        story.see(response(header(4), vec![Event { deleted: is_wrong, ..event(3) }]));
    });
    differs(NAME, "(deleted: false) instead of", |story, is_wrong| {
        begin(story, all_keys_from(3));
        let kv = row("b", if is_wrong { "1" } else { "2" }, 3);
        story.see(response(header(4), vec![Event { kv, ..event(3) }]));
    });
}

#[test]
fn an_event_has_the_previous_value_if_that_was_requested_and_is_not_compacted() {
    for (is_requested, compacted, prev_kv, message) in [
        (true, 2, Some(row("a", "1", 2)), None),
        (true, 2, Some(row("a", "2", 2)), Some("at r4 with prev_kv KeyValue")),
        (false, 2, Some(row("a", "1", 2)), Some("instead of none")),
        (true, 3, None, Some("at r4 with prev_kv none instead of")),
        (true, 4, None, None),
    ] {
        let mut story = Story::new(NAME);
        begin(&mut story, WatchRequest { prev_kv: is_requested, ..all_keys_from(4) });
        story.succeed(4, Request::Compact { revision: Revision(compacted) }, 4, Body::Compact);
        story.see(response(header(4), vec![Event { prev_kv, ..event(4) }]));
        story.reports(message);
    }
}

#[test]
fn a_fault_postpones_delivery_only_until_shortly_after_its_end() {
    differs(NAME, r#"never received b"a" at r4"#, |story, is_wrong| {
        begin(story, all_keys_from(4));
        story.see(Observation::Disturbed);
        story.wait_until(10);
        story.see(Observation::Calm);
        story.wait_until(if is_wrong { 13 } else { 11 });
    });
}
