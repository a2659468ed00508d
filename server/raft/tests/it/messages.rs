//! Sends constructed messages to a single member, to test rules that cluster tests rarely exercise.

use std::sync::Arc;

use evenkeel_raft::*;

const LEADER: NodeId = NodeId(2);

/// Member 1 of three, or the learner 9, at term 3, following [`LEADER`].
fn follower(config: Config) -> Raft {
    let voters = [1, 2, 3].map(NodeId).into();
    let configuration = Configuration { voters, learners: [NodeId(9)].into(), ..Default::default() };
    let snapshot = SnapshotMeta { configuration, ..Default::default() };
    let hard_state = HardState { term: Term(3), vote: Some(LEADER) };
    let mut raft = Raft::new(config, Restored { hard_state, snapshot, ..Default::default() });
    receive(&mut raft, 3, Body::Heartbeat { commit: Index(0), round: Round(1) });
    settle(&mut raft);
    raft
}

fn receive(raft: &mut Raft, term: u64, body: Body) {
    raft.step(Input::Message { from: LEADER, message: Message { term: Term(term), body } });
}

fn append(raft: &mut Raft, term: u64, prev: (u64, u64), terms: &[u64], commit: u64) {
    let entry = |(at, &term): (usize, &u64)| Entry {
        term: Term(term),
        index: Index(prev.0 + 1 + at as u64),
        payload: Payload::Data(Arc::from(&b"x"[..])),
    };
    let entries = terms.iter().enumerate().map(entry).collect();
    let body = Body::AppendRequest {
        prev_index: Index(prev.0),
        prev_term: Term(prev.1),
        entries,
        commit: Index(commit),
        quiet: false,
    };
    receive(raft, term, body);
}

/// Completes every write and returns the messages that were sent.
fn settle(raft: &mut Raft) -> Vec<Body> {
    let mut sent = Vec::new();
    while let Some(ready) = raft.take_ready() {
        sent.extend(ready.messages.into_iter().map(|(_, message)| message.body));
        if let Some(write) = ready.write {
            sent.extend(write.messages.into_iter().map(|(_, message)| message.body));
            raft.step(Input::Persisted { write: write.seq });
        }
    }
    sent
}

fn terms(raft: &Raft) -> Vec<u64> {
    (raft.first_index().0..=raft.last_index().0).map(|index| raft.term_at(Index(index)).expect("in memory").0).collect()
}

fn config() -> Config {
    Config::new(NodeId(1), 7)
}

#[test]
fn commit_index_never_passes_the_last_new_entry() {
    let mut raft = follower(config());
    append(&mut raft, 3, (0, 0), &[1, 1, 2, 2], 0);
    // The leader has committed four entries, but this append speaks of the first two only.
    append(&mut raft, 3, (1, 1), &[1], 4);
    assert_eq!((raft.committed(), terms(&raft)), (Index(2), vec![1, 1, 2, 2]));
    append(&mut raft, 3, (2, 1), &[3, 3], 4);
    assert_eq!((raft.committed(), terms(&raft)), (Index(4), vec![1, 1, 3, 3]));
}

#[test]
fn committed_entries_are_never_truncated() {
    let mut raft = follower(config());
    append(&mut raft, 3, (0, 0), &[1, 1, 2], 3);
    settle(&mut raft);
    append(&mut raft, 3, (1, 1), &[3], 3);
    append(&mut raft, 3, (2, 3), &[3], 3);
    assert_eq!((terms(&raft), settle(&mut raft)), (vec![1, 1, 2], vec![]));
}

/// A follower that has committed entries of the terms 1, 1, 2 and 3, and has compacted the first two.
fn with_committed_entries() -> Raft {
    let mut raft = follower(config());
    append(&mut raft, 3, (0, 0), &[1, 1, 2, 3], 4);
    settle(&mut raft);
    raft.step(Input::Applied { index: Index(4) });
    raft.step(Input::Compact { upto: Index(2) });
    raft
}

#[test]
fn append_that_contradicts_committed_entries_is_reported_and_ends_all_communication() {
    let appends: [((u64, u64), &[u64], bool); 8] = [
        ((0, 0), &[1, 1, 2, 3, 4], false),
        ((1, 1), &[], false),
        ((9, 3), &[4], false),
        ((0, 0), &[4], true),
        ((1, 1), &[4, 4, 4, 4], true),
        ((3, 2), &[4], true),
        ((3, 1), &[], true),
        ((9, 2), &[4], true),
    ];
    for (prev, entries, contradicts) in appends {
        let mut raft = with_committed_entries();
        append(&mut raft, 4, prev, entries, 0);
        assert_eq!(raft.contradicting_leader(), contradicts.then_some(LEADER), "{prev:?} {entries:?}");
        append(&mut raft, 4, (4, 3), &[4], 5);
        assert_eq!((settle(&mut raft).is_empty(), raft.committed() == Index(4)), (contradicts, contradicts));
    }
}

#[test]
fn entry_of_the_same_term_with_another_payload_is_a_conflict() {
    let other = Entry { term: Term(3), index: Index(2), payload: Payload::Data(Arc::from(&b"other"[..])) };
    for (commit, contradicting, kept) in [(1, None, 2), (2, Some(LEADER), 3)] {
        let mut raft = follower(config());
        append(&mut raft, 3, (0, 0), &[3, 3, 3], commit);
        settle(&mut raft);
        let prev_index = Index(1);
        let prev_term = Term(3);
        let entries = vec![other.clone()];
        receive(&mut raft, 3, Body::AppendRequest { prev_index, prev_term, entries, commit: Index(0), quiet: false });
        assert_eq!((raft.contradicting_leader(), raft.last_index()), (contradicting, Index(kept)));
    }
}

#[test]
fn entries_that_were_committed_before_a_restart_are_not_replaced() {
    let same_term = Entry { term: Term(3), index: Index(2), payload: Payload::Data(Arc::from(&b"other"[..])) };
    let later_term = Entry { term: Term(4), ..same_term.clone() };
    for other in [same_term, later_term] {
        for (protected, contradicting, kept) in [(1, None, 2), (2, Some(LEADER), 3)] {
            let mut raft = follower(config());
            append(&mut raft, 3, (0, 0), &[3, 3, 3], 0);
            settle(&mut raft);
            raft.protect_committed(Index(protected));
            let prev_index = Index(1);
            let prev_term = Term(3);
            let entries = vec![other.clone()];
            let request = Body::AppendRequest { prev_index, prev_term, entries, commit: Index(0), quiet: false };
            receive(&mut raft, other.term.0, request);
            assert_eq!((raft.contradicting_leader(), raft.last_index()), (contradicting, Index(kept)));
            assert_eq!(raft.committed(), Index(0), "only a leader commits entries");
        }
    }
}

#[test]
fn read_index_that_contradicts_committed_entries_confirms_no_read() {
    for (term, index, is_confirmed) in [(3, 4, true), (4, 5, true), (3, 3, false), (4, 4, false)] {
        let mut raft = with_committed_entries();
        let context = ReadContext(1);
        receive(&mut raft, term, Body::Heartbeat { commit: Index(0), round: Round(2) });
        raft.step(Input::Read { context });
        receive(&mut raft, term, Body::ReadResponse { context, index: Index(index) });
        let reads = raft.take_ready().unwrap().reads;
        assert_eq!(reads.iter().any(|read| matches!(read, ReadState::Confirmed { .. })), is_confirmed);
        assert_eq!(raft.contradicting_leader().is_none(), is_confirmed);
    }
}

#[test]
fn follower_accepts_one_leader_per_term() {
    let mut raft = follower(config());
    let body = Body::Heartbeat { commit: Index(0), round: Round(9) };
    raft.step(Input::Message { from: NodeId(3), message: Message { term: Term(3), body } });
    assert_eq!((settle(&mut raft), raft.soft_state().leader), (vec![], Some(LEADER)));
}

#[test]
fn append_skips_entries_that_a_checkpoint_covers() {
    let mut raft = follower(config());
    append(&mut raft, 3, (0, 0), &[1, 1, 2], 3);
    settle(&mut raft);
    raft.step(Input::Applied { index: Index(3) });
    raft.step(Input::Compact { upto: Index(2) });
    append(&mut raft, 3, (0, 0), &[1], 3);
    assert_eq!(settle(&mut raft), [Body::AppendAccepted { matched: Index(3) }], "all of it is covered");
    append(&mut raft, 3, (0, 0), &[1, 1, 2, 3], 3);
    assert_eq!(settle(&mut raft), [Body::AppendAccepted { matched: Index(4) }]);
    assert_eq!(terms(&raft), [2, 3]);
}

#[test]
fn response_without_a_write_waits_only_for_pending_writes() {
    let mut raft = follower(config());
    append(&mut raft, 3, (0, 0), &[3], 0);
    let first = raft.take_ready().and_then(|ready| ready.write).expect("an entry to write");
    append(&mut raft, 3, (0, 0), &[3], 0);
    let again = raft.take_ready().expect("an answer");
    assert_eq!(again.messages, [], "the entry it accepts is not durable yet");
    let second = again.write.expect("the answer goes behind the write");
    assert_eq!((second.entries.len(), second.messages.len()), (0, 1));

    raft.step(Input::Persisted { write: second.seq });
    assert!(first.seq < second.seq, "one completion stands for both");
    append(&mut raft, 3, (0, 0), &[3], 0);
    let at_once = raft.take_ready().expect("an answer");
    assert_eq!((at_once.write, at_once.messages.len()), (None, 1));
}

#[test]
fn burst_of_appends_is_acknowledged_at_its_highest_index() {
    let mut raft = follower(config());
    append(&mut raft, 3, (0, 0), &[3, 3], 0);
    append(&mut raft, 3, (2, 3), &[3], 0);
    append(&mut raft, 3, (0, 0), &[3], 0);
    assert_eq!(settle(&mut raft), [Body::AppendAccepted { matched: Index(3) }]);
}

#[test]
fn writes_beyond_the_in_flight_limit_are_merged() {
    let mut raft = follower(config());
    let mut seqs = Vec::new();
    let count = WRITES_IN_FLIGHT_MAX as u64 + 10;
    for index in 0..count {
        append(&mut raft, 3, (index, if index == 0 { 0 } else { 3 }), &[3], 0);
        seqs.extend(raft.take_ready().and_then(|ready| ready.write).map(|write| write.seq));
    }
    assert_eq!(seqs.len(), WRITES_IN_FLIGHT_MAX);
    raft.step(Input::Persisted { write: seqs[0] });
    let joined = raft.take_ready().and_then(|ready| ready.write).expect("room for one more");
    assert_eq!(joined.entries.len(), 10);
    let accepted = Body::AppendAccepted { matched: Index(count) };
    assert_eq!(joined.messages, [(LEADER, Message { term: Term(3), body: accepted })], "one acceptance for all");
    raft.step(Input::Persisted { write: joined.seq });
    assert_eq!(raft.persisted(), Index(count));
}

#[test]
fn committed_batches_are_bounded_but_never_empty() {
    let mut raft = follower(Config { max_committed_batch_bytes: 2, ..config() });
    append(&mut raft, 3, (0, 0), &[3, 3, 3, 3, 3], 5);
    let mut sizes = Vec::new();
    while let Some(ready) = raft.take_ready() {
        sizes.extend(Some(ready.committed.len()).filter(|&len| len > 0));
        if let Some(write) = ready.write {
            raft.step(Input::Persisted { write: write.seq });
        }
    }
    assert_eq!(sizes, [2, 2, 1]);
}

#[test]
fn response_to_a_future_round_confirms_no_read() {
    let mut raft = follower(config());
    raft.step(Input::Campaign);
    receive(&mut raft, 4, Body::VoteResponse { pre_vote: true, granted: true });
    settle(&mut raft);
    receive(&mut raft, 4, Body::VoteResponse { pre_vote: false, granted: true });
    settle(&mut raft);
    receive(&mut raft, 4, Body::AppendAccepted { matched: Index(1) });
    settle(&mut raft);
    assert_eq!((raft.soft_state().role, raft.committed()), (Role::Leader, Index(1)));

    receive(&mut raft, 4, Body::HeartbeatResponse { round: Round(99) });
    raft.step(Input::Read { context: ReadContext(7) });
    assert_eq!(raft.take_ready().map(|ready| ready.reads), Some(vec![]), "only a heartbeat");
    receive(&mut raft, 4, Body::HeartbeatResponse { round: Round(1) });
    let confirmed = ReadState::Confirmed { context: ReadContext(7), index: Index(1) };
    assert_eq!(raft.take_ready().map(|ready| ready.reads), Some(vec![confirmed]));
}

#[test]
fn second_leader_of_the_same_term_does_not_count_for_check_quorum() {
    let mut raft = follower(config());
    raft.step(Input::Campaign);
    for pre_vote in [true, false] {
        receive(&mut raft, 4, Body::VoteResponse { pre_vote, granted: true });
        settle(&mut raft);
    }
    assert_eq!(raft.soft_state().role, Role::Leader);
    for _ in 0..2 * config().election_ticks {
        receive(&mut raft, 4, Body::Heartbeat { commit: Index(0), round: Round(1) });
        raft.step(Input::Tick);
        settle(&mut raft);
    }
    assert_ne!(raft.soft_state().role, Role::Leader);
}

#[test]
fn learner_that_may_have_been_promoted_grants_its_vote() {
    let mut raft = follower(Config::new(NodeId(9), 7));
    let body = Body::VoteRequest { pre_vote: false, last_index: Index(9), last_term: Term(3), force: true };
    receive(&mut raft, 4, body);
    let granted = Body::VoteResponse { pre_vote: false, granted: true };
    assert_eq!((settle(&mut raft), raft.soft_state().term), (vec![granted], Term(4)));
}

#[test]
fn forced_vote_request_bypasses_the_lease() {
    for (force, granted) in [(false, false), (true, true)] {
        let mut raft = follower(config());
        let body = Body::VoteRequest { pre_vote: false, last_index: Index(9), last_term: Term(3), force };
        raft.step(Input::Message { from: NodeId(3), message: Message { term: Term(4), body } });
        assert_eq!(settle(&mut raft) == [Body::VoteResponse { pre_vote: false, granted: true }], granted);
    }
}

#[test]
#[should_panic(expected = "a gap between checkpoint 5 and log 7")]
fn gap_between_checkpoint_and_log_is_rejected() {
    let snapshot = SnapshotMeta { index: Index(5), term: Term(1), ..Default::default() };
    let entries = vec![Entry { term: Term(1), index: Index(7), payload: Payload::Empty }];
    let hard_state = HardState { term: Term(1), vote: None };
    let restored = Restored { hard_state, snapshot, entries, first_prev_term: Term(1), applied: Index(5) };
    Raft::new(config(), restored);
}

#[test]
fn log_older_than_its_checkpoint_is_discarded() {
    let snapshot = SnapshotMeta { index: Index(5), term: Term(2), ..Default::default() };
    let entries = vec![Entry { term: Term(1), index: Index(1), payload: Payload::Empty }];
    let hard_state = HardState { term: Term(2), vote: None };
    let restored = Restored { hard_state, snapshot, entries, first_prev_term: Term(0), applied: Index(5) };
    let raft = Raft::new(config(), restored);
    assert_eq!((raft.first_index(), raft.last_index(), raft.persisted()), (Index(6), Index(5), Index(5)));
}

fn position(term: u64, index: u64) -> Position {
    Position { term: Term(term), index: Index(index) }
}

/// Whether the member would vote for a candidate whose log ends there.
fn grants(raft: &Raft, last: Position) -> bool {
    let mut raft = raft.clone();
    let body = Body::VoteRequest { pre_vote: false, last_index: last.index, last_term: last.term, force: true };
    raft.step(Input::Message { from: NodeId(3), message: Message { term: Term(9), body } });
    settle(&mut raft).contains(&Body::VoteResponse { pre_vote: false, granted: true })
}

#[test]
fn member_with_missing_entries_votes_as_if_it_had_them_until_they_are_back() {
    let mut raft = follower(config());
    append(&mut raft, 3, (0, 0), &[3], 0);
    settle(&mut raft);
    raft.set_missing_entries(MissingEntries { last: position(3, 3), is_certain: false });
    let candidates = [position(3, 2), position(2, 9), position(3, 3), position(4, 1)];
    assert_eq!(candidates.map(|last| grants(&raft, last)), [false, false, true, true]);
    raft.step(Input::Campaign);
    assert_eq!((raft.soft_state().role, settle(&mut raft)), (Role::Follower, vec![]));

    append(&mut raft, 3, (1, 3), &[3], 0);
    assert!(raft.missing_entries().is_some());
    append(&mut raft, 3, (2, 3), &[3], 0);
    assert_eq!(raft.missing_entries(), None);
    raft.step(Input::Campaign);
    assert_eq!(raft.soft_state().role, Role::PreCandidate);
}

#[test]
fn member_with_missing_entries_forgets_a_silent_leader() {
    let mut raft = follower(config());
    append(&mut raft, 3, (0, 0), &[3], 0);
    raft.set_missing_entries(MissingEntries { last: position(3, 3), is_certain: false });
    assert_eq!(raft.soft_state().leader, Some(LEADER));
    for _ in 0..2 * config().election_ticks {
        raft.step(Input::Tick);
    }
    assert_eq!((raft.soft_state().role, raft.soft_state().leader), (Role::Follower, None));
}

#[test]
fn only_a_certain_loss_is_reported_as_part_of_the_log() {
    for (is_certain, reported) in [(false, position(0, 0)), (true, position(3, 3))] {
        let mut raft = follower(config());
        raft.set_missing_entries(MissingEntries { last: position(3, 3), is_certain });
        assert_eq!((raft.reported_position(), raft.counted_position()), (reported, reported));
    }
}

#[test]
fn entries_of_a_follower_count_only_once_they_are_durable() {
    let mut raft = follower(config());
    append(&mut raft, 3, (0, 0), &[3, 3], 0);
    assert_eq!((raft.reported_position(), raft.counted_position()), (position(3, 2), position(0, 0)));
    settle(&mut raft);
    assert_eq!(raft.counted_position(), position(3, 2));
}

#[test]
fn commit_index_beyond_the_log_reveals_a_loss() {
    let mut raft = follower(config());
    append(&mut raft, 3, (0, 0), &[3], 0);
    settle(&mut raft);
    receive(&mut raft, 4, Body::Heartbeat { commit: Index(5), round: Round(1) });
    let rejection =
        Body::AppendRejected { prev_index: Index(5), hint_index: Index(1), hint_term: Term(3), needs_snapshot: false };
    assert!(settle(&mut raft).contains(&rejection));
    assert_eq!((raft.committed(), raft.hard_state().vote), (Index(0), Some(LEADER)));
    assert_eq!([position(3, 1), position(4, 5)].map(|last| grants(&raft, last)), [false, true]);
}

#[test]
fn heartbeat_commits_no_entry_that_may_have_come_back_with_an_older_disk() {
    let mut raft = follower(config());
    append(&mut raft, 3, (0, 0), &[3, 3], 0);
    receive(&mut raft, 4, Body::Heartbeat { commit: Index(2), round: Round(1) });
    assert_eq!(raft.committed(), Index(0));
}

#[test]
fn leader_sends_acknowledged_entries_again_only_after_repeated_rejections() {
    let mut raft = follower(config());
    raft.step(Input::Campaign);
    for pre_vote in [true, false] {
        receive(&mut raft, 4, Body::VoteResponse { pre_vote, granted: true });
        settle(&mut raft);
    }
    let rejects = |raft: &mut Raft| {
        let prev_index = Index(1);
        let hint_index = Index(0);
        let hint_term = Term(0);
        receive(raft, 4, Body::AppendRejected { prev_index, hint_index, hint_term, needs_snapshot: false });
        settle(raft).iter().any(|body| matches!(body, Body::AppendRequest { entries, .. } if !entries.is_empty()))
    };
    for _ in 0..2 {
        receive(&mut raft, 4, Body::AppendAccepted { matched: Index(1) });
        settle(&mut raft);
        for _ in 0..2 {
            assert!((0..5).all(|_| !rejects(&mut raft)), "delayed rejections prove nothing");
            raft.step(Input::Tick);
        }
    }
    assert_eq!(raft.take_followers_with_loss(), []);
    assert!(rejects(&mut raft));
    assert_eq!((raft.take_followers_with_loss(), raft.committed()), (vec![(LEADER, Index(1))], Index(1)));
}
