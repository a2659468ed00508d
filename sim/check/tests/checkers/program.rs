//! The checks of a program: each finds its mistake, and is silent about the closest correct history.

use bytes::Bytes;
use evenkeel_check::history::*;
use evenkeel_check::program::*;
use evenkeel_check::{LeaseId, MemberId, Moment, NANOS_PER_SECOND, OpId, Revision};

const A: usize = 0;
const B: usize = 1;

/// Builds the history of two processes on a correct store. Each action takes a second.
struct Run(History);

fn put(key: &'static str, value: &'static str) -> Put {
    Put { key: key.into(), value: value.into(), ..Put::default() }
}

fn keys() -> KeyRange {
    KeyRange::span("k/", "k0")
}

impl Run {
    fn new() -> Run {
        let processes = ["a", "b"].map(|name| Process { instance: name.into(), ..Process::default() }).into();
        Run(History { processes, ..History::default() })
    }

    fn now(&mut self) -> Moment {
        self.0.end += NANOS_PER_SECOND;
        Moment::new(self.0.end, self.0.end)
    }

    fn head(&self) -> Revision {
        self.0.store.model().head()
    }

    /// Applies a request to the store, and returns the response.
    fn apply(&mut self, request: &Request, at: Revision) -> Response {
        let effect = self.0.store.model().evaluate(at, request, None).unwrap();
        let modified = self.head().next();
        let event = |write: &evenkeel_check::model::Write| {
            let deleted = KeyValue { key: write.key.clone(), modified, ..KeyValue::default() };
            let kv = write.live.as_ref().map_or(deleted, |live| live.row(&write.key, modified));
            Event { deleted: write.live.is_none(), kv, prev_kv: None }
        };
        assert!(self.0.store.learn(self.0.end, &Vec::from_iter(effect.writes.iter().map(event))));
        Response {
            revision: if effect.writes.is_empty() { at } else { modified },
            body: Some(effect.body),
            lock_key: None,
        }
    }

    fn call_at(&mut self, process: usize, request: Request, at: Revision) -> &mut Call {
        let sent = self.now();
        let response = Some(self.apply(&request, at));
        let op = OpId(self.0.calls.len() as u64);
        let connection = process as u64;
        let ended = Some(self.now());
        let member = MemberId(1);
        let operation = Operation::Store(request);
        let (error, is_rejected, delay) = Default::default();
        self.0.calls.push(Call {
            op,
            process,
            connection,
            member,
            sent,
            operation,
            response,
            ended,
            error,
            is_rejected,
            delay,
        });
        self.0.calls.last_mut().unwrap()
    }

    fn call(&mut self, process: usize, request: Request) -> &mut Call {
        self.call_at(process, request, self.head())
    }

    fn put(&mut self, process: usize, key: &'static str, value: &'static str) -> &mut Call {
        self.call(process, Request::Put(put(key, value)))
    }

    /// A put that is applied, although it times out.
    fn put_unknown(&mut self, process: usize, key: &'static str, value: &'static str) {
        let call = self.put(process, key, value);
        (call.response, call.error) = (None, Some("timeout".into()));
    }

    fn list(&mut self) {
        self.call(A, Request::Range(Range::of(keys())));
    }

    fn watch(&mut self, start: i64) -> &mut Watch {
        let sent = self.now();
        let created = Some(self.head());
        let request = WatchRequest { keys: keys(), start: Revision(start), ..WatchRequest::default() };
        let (requires_leader, delay, events, progress, end) = Default::default();
        let process = A;
        let connection = 0;
        let member = MemberId(1);
        self.0.watches.push(Watch {
            process,
            connection,
            member,
            sent,
            request,
            requires_leader,
            delay,
            created,
            events,
            progress,
            end,
        });
        self.0.watches.last_mut().unwrap()
    }

    fn lock(&mut self, process: usize) {
        self.claim(process, "lock");
    }

    fn claim(&mut self, process: usize, key: &'static str) {
        let compares =
            vec![Compare { keys: KeyRange::one(key), relation: Relation::Equal, target: Target::Version(0) }];
        let success = vec![TxnOp::Put(Put { lease: LeaseId(process as i64 + 1), ..put(key, "") })];
        self.call(process, Request::Txn(Txn { compares, success, failure: Vec::new() }));
    }

    fn expire(&mut self, process: usize) {
        self.now();
        self.apply(&Request::LeaseRevoke { lease: LeaseId(process as i64 + 1) }, self.head());
    }

    fn state(&mut self, process: usize, assertion: Assertion) {
        let at = self.now();
        self.0.statements.push(Statement { process, at, assertion });
    }

    fn view(&mut self, entries: &[(&'static str, &'static str)]) {
        let entries = entries.iter().map(|(key, value)| (Bytes::from(*key), Entry::Value((*value).into()))).collect();
        self.state(A, Assertion::View { prefix: "k/".into(), entries });
    }

    fn recover(&mut self) {
        self.0.end += 10 * NANOS_PER_SECOND;
        self.0.healthy_for = Some(10 * NANOS_PER_SECOND);
    }
}

/// Requires that `build` produces exactly the finding `check` if its argument is true, and none otherwise.
#[track_caller]
fn differs(check_name: &str, build: impl Fn(&mut Run, bool)) {
    for is_wrong in [true, false] {
        let mut run = Run::new();
        build(&mut run, is_wrong);
        let report = check(&run.0);
        let found: Vec<&str> = report.failures.iter().chain(&report.warnings).map(|it| it.check).collect();
        assert_eq!(found, Vec::from_iter(is_wrong.then_some(check_name)), "{report:#?}");
    }
}

#[test]
fn a_watch_must_not_start_after_a_change_that_nothing_else_shows() {
    for repair in 0..3 {
        differs("watch-gap", |run, is_wrong| {
            run.list();
            run.put(B, if !is_wrong && repair == 0 { "other" } else { "k/1" }, "x");
            match (is_wrong, repair) {
                (false, 1) => run.watch(2).events.push((Revision(2), "k/1".into())),
                (false, 2) => (run.watch(0).progress, ()) = (Revision(2), run.list()),
                _ => _ = run.watch(0),
            }
        });
    }
}

#[test]
fn a_watch_must_keep_up_after_the_faults() {
    for (check, end) in [("watch-stalled", None), ("watch-not-replaced", Some(WatchEnd::Compacted(Revision(2))))] {
        for excuse in 0..3 {
            differs(check, |run, is_wrong| {
                let now = run.now();
                run.watch(0).end = if !is_wrong && excuse == 0 { Some(WatchEnd::Cancelled) } else { end.clone() }
                    .map(|end| (now, end));
                run.put(B, "k/1", "x");
                run.recover();
                run.0.healthy_for.take_if(|_| !is_wrong && excuse == 1);
                run.0.processes[A].ended = (!is_wrong && excuse == 2).then_some(now.nanos);
            });
        }
    }
}

#[test]
fn pages_must_have_one_revision() {
    differs("mixed-pages", |run, is_wrong| {
        ["k/1", "k/2"].into_iter().for_each(|key| _ = run.put(B, key, "x"));
        run.call(A, Request::Range(Range { limit: 1, ..Range::of(keys()) }));
        run.put(B, "k/1", "y");
        run.call(
            A,
            Request::Range(Range {
                revision: Revision(if is_wrong { 0 } else { 3 }),
                ..Range::of(KeyRange::span("k/1\0", "k0"))
            }),
        );
    });
}

#[test]
fn a_serializable_read_must_not_go_back_behind_a_change_of_its_keys() {
    differs("stale-read", |run, is_wrong| {
        run.put(A, if is_wrong { "k/1" } else { "other" }, "x");
        run.call_at(A, Request::Range(Range { serializable: true, ..Range::of(keys()) }), Revision(1));
    });
}

#[test]
fn a_write_must_not_be_repeated_unless_the_program_always_does_that() {
    differs("repeated-write", |run, is_wrong| {
        run.put_unknown(A, "k/1", "x");
        (0..if is_wrong { 1 } else { 2 }).for_each(|_| _ = run.put(A, "k/1", "x"));
    });
}

#[test]
fn a_write_after_a_lost_lock_must_be_fenced() {
    for is_released in [false, true] {
        differs("unfenced-write", |run, is_wrong| {
            run.lock(A);
            match !is_wrong && is_released {
                true => _ = run.call(A, Request::LeaseRevoke { lease: LeaseId(1) }),
                false => run.expire(A),
            }
            run.lock(B);
            run.put(B, "k/1", "b");
            run.put(A, if is_wrong || is_released { "k/1" } else { "own" }, "a");
        });
    }
}

#[test]
fn a_new_lock_does_not_protect_what_was_read_under_a_lost_one() {
    differs("lost-update", |run, is_wrong| {
        run.lock(A);
        run.list();
        run.expire(A);
        run.lock(B);
        run.put(B, "k/1", "b");
        run.expire(B);
        run.lock(A);
        (!is_wrong).then(|| run.list());
        run.put(A, "k/1", "a");
    });
}

#[test]
fn neither_a_nested_lock_nor_a_test_of_existence_hides_a_lost_update() {
    differs("lost-update", |run, is_wrong| {
        run.lock(A);
        run.claim(A, "inner");
        run.call(A, Request::DeleteRange(DeleteRange { keys: KeyRange::one("inner"), prev_kv: false }));
        run.list();
        run.expire(A);
        run.lock(B);
        run.put(B, "k/1", "b");
        let (relation, version) = if is_wrong { (Relation::Greater, 0) } else { (Relation::Equal, 1) };
        let compares = vec![Compare { keys: KeyRange::one("k/1"), relation, target: Target::Version(version) }];
        run.call(A, Request::Txn(Txn { compares, success: vec![TxnOp::Put(put("k/1", "a"))], failure: Vec::new() }));
    });
}

#[test]
fn waiting_is_wrong_in_a_cycle_or_behind_a_failed_release() {
    differs("lock-stuck", |run, is_wrong| {
        let claims = [(A, "x/1"), (B, "y/2"), (A, "y/1"), (B, "x/2")];
        claims.iter().for_each(|(process, key)| run.claim(*process, key));
        (!is_wrong).then(|| run.put(A, "k/1", "another task"));
        run.recover();
    });
    differs("lock-stuck", |run, is_wrong| {
        run.claim(B, "x/2");
        run.call(B, Request::DeleteRange(DeleteRange { keys: KeyRange::one("x/2"), prev_kv: false }));
        run.claim(A, "x/1");
        run.claim(B, "x/2");
        if is_wrong {
            run.put_unknown(A, "k/1", "x")
        } else {
            _ = run.put(A, "k/1", "x")
        }
        run.recover();
    });
    differs("lock-stuck", |run, is_wrong| {
        run.claim(A, "x/1");
        run.claim(B, "x/2");
        let lost = run.call(A, Request::Range(Range::of(keys())));
        (lost.operation, lost.response, lost.error) = (Operation::Release("x/1".into()), None, Some("timeout".into()));
        (!is_wrong).then(|| run.expire(A));
        run.recover();
    });
}

#[test]
fn a_view_must_forget_the_writes_that_a_restore_has_lost() {
    differs("view", |run, is_wrong| {
        ["k/1", "k/2"].into_iter().for_each(|key| _ = run.put(B, key, "x"));
        run.view(&[("k/1", "x"), ("k/2", "x")]);
        let outage = run.now().nanos..run.now().nanos;
        run.0.store.restore(outage, Revision(2), Revision(100));
        run.list();
        (!is_wrong).then(|| run.view(&[("k/1", "x")]));
        run.recover();
    });
}

#[test]
fn holders_of_a_role_may_overlap_but_their_writes_may_not() {
    differs("acts_as", |run, is_wrong| {
        let role = || Assertion::ActsAs { role: "leader".into(), prefix: "k/".into() };
        [B, A].into_iter().for_each(|process| run.state(process, role()));
        run.put(A, "k/1", "1");
        run.put(B, "k/1", "2");
        run.put(A, "outside", "3");
        (!is_wrong).then(|| run.state(A, role()));
        run.put_unknown(A, "k/1", "4");
    });
}

#[test]
fn an_operation_changes_the_store_once_whichever_instance_does_it() {
    differs("once", |run, is_wrong| {
        for (process, id, key) in [(A, "1", "k/a"), (B, if is_wrong { "1" } else { "2" }, "k/b")] {
            run.state(process, Assertion::Once { id: id.into(), prefix: "k/".into() });
            run.put_unknown(process, key, "x");
        }
    });
}

#[test]
fn a_view_must_have_existed_and_must_catch_up() {
    let write = |run: &mut Run| ["k/1", "k/2"].into_iter().for_each(|key| _ = run.put(B, key, "x"));
    differs("view", |run, is_wrong| {
        write(run);
        run.view(&[(if is_wrong { "k/2" } else { "k/1" }, "x")]);
    });
    differs("view", |run, is_wrong| {
        write(run);
        run.view(&[("k/1", "x"), ("k/2", "x")][..if is_wrong { 1 } else { 2 }]);
        run.recover();
        run.put(B, "k/3", "too recent to be required");
    });
}

#[test]
fn a_key_must_be_present_again_after_the_faults() {
    differs("present", |run, is_wrong| {
        run.state(A, Assertion::Present("lock".into()));
        run.lock(A);
        run.expire(A);
        (!is_wrong).then(|| run.lock(A));
        run.recover();
    });
}

#[test]
fn a_wrong_response_is_blamed_on_the_store() {
    differs(RESPONSES, |run, is_wrong| {
        run.put(B, "k/1", "x");
        run.call_at(A, Request::Range(Range::of(keys())), Revision(if is_wrong { 1 } else { 2 }));
    });
    differs(RESPONSES, |run, is_wrong| {
        run.put(B, "k/1", "x");
        let response = run.call(A, Request::Range(Range::of(keys()))).response.as_mut().unwrap();
        is_wrong.then(|| response.body = Some(Body::Range(RangeReply::default())));
    });
    differs(RESPONSES, |run, is_wrong| {
        ["k/1", "k/2"].into_iter().for_each(|key| _ = run.put(B, key, "x"));
        run.watch(2).events =
            [(Revision(2), "k/1".into()), (Revision(3), "k/2".into())][usize::from(is_wrong)..].to_vec();
    });
}

/// Works like [`differs`], and also requires that the finding's message contains `text`.
#[track_caller]
fn differs_with(check_name: &str, text: &str, build: impl Fn(&mut Run, bool)) {
    differs(check_name, &build);
    let mut run = Run::new();
    build(&mut run, true);
    let report = check(&run.0);
    assert!(report.failures.iter().chain(&report.warnings).any(|it| it.message.contains(text)), "{report:#?}");
}

#[test]
fn a_false_condition_and_a_failed_process_are_failures() {
    differs_with("always", "that \"sorted\" is false", |run, is_wrong| {
        run.state(A, Assertion::Always("sorted".into(), !is_wrong));
    });
    differs_with("exit", "a exited with code 1", |run, is_wrong| {
        run.0.processes[A].ended = Some(run.now().nanos);
        run.0.processes[A].failure = is_wrong.then(|| "exited with code 1".into());
    });
}

#[test]
fn an_extra_event_is_blamed_on_the_store() {
    differs_with(RESPONSES, "delivered an extra event at revision 2", |run, is_wrong| {
        let key = if is_wrong { "other" } else { "k/1" };
        run.put(B, key, "x");
        run.watch(2).events.push((Revision(2), key.into()));
    });
}

#[test]
fn a_broken_watch_must_be_replaced() {
    differs_with("watch-not-replaced", "(connection reset) and was not replaced", |run, is_wrong| {
        let now = run.now();
        run.watch(0).end = Some((now, WatchEnd::Broken("connection reset".into())));
        run.put(B, "k/1", "x");
        (!is_wrong).then(|| run.watch(2).events.push((Revision(2), "k/1".into())));
        run.recover();
    });
}

#[test]
fn a_repeated_write_must_not_undo_another_one() {
    differs_with("repeated-write", "That undid", |run, is_wrong| {
        run.put_unknown(A, "k/1", "x");
        run.put(B, "k/1", "y");
        run.put(A, "k/1", if is_wrong { "x" } else { "z" });
    });
}

#[test]
fn a_write_must_be_fenced_even_if_the_next_holder_has_finished() {
    differs_with("unfenced-write", "b had taken over", |run, is_wrong| {
        run.lock(A);
        run.expire(A);
        run.lock(B);
        run.put(B, "k/1", "b");
        run.expire(B);
        (!is_wrong).then(|| run.lock(A));
        run.put(A, "k/1", "a");
    });
}

#[test]
fn a_write_in_a_role_that_relies_on_a_lost_lock_is_a_failure() {
    let lose_lock = |run: &mut Run| {
        run.state(A, Assertion::ActsAs { role: "leader".into(), prefix: "k/".into() });
        run.lock(A);
        run.list();
        run.expire(A);
        run.lock(B);
        run.put(B, "k/1", "b");
        run.expire(B);
    };
    differs_with("acts_as", "b had taken over", |run, is_wrong| {
        lose_lock(run);
        (!is_wrong).then(|| run.lock(A));
        run.put(A, "k/2", "a");
    });
    differs_with("acts_as", "It had read the key under that lock", |run, is_wrong| {
        lose_lock(run);
        run.lock(A);
        (!is_wrong).then(|| run.list());
        run.put(A, "k/1", "a");
    });
}

#[test]
fn a_process_must_not_wait_for_its_own_lock() {
    differs_with("lock-stuck", "that key is its own", |run, is_wrong| {
        run.claim(A, "x/1");
        let waiting = run.call(if is_wrong { A } else { B }, Request::Range(Range::of(keys())));
        (waiting.operation, waiting.response, waiting.ended) = (Operation::Acquire("x".into()), None, None);
        run.recover();
    });
}

#[test]
fn only_a_restore_that_has_lost_writes_excuses_a_failure_and_only_a_later_one() {
    for (backup, fails_later, expected) in [(1, true, "after-restore"), (2, true, "always"), (1, false, "always")] {
        let mut run = Run::new();
        run.put(B, "k/1", "x");
        run.state(A, Assertion::Always("sorted".into(), fails_later));
        let outage = run.now().nanos..run.now().nanos;
        run.0.store.restore(outage, Revision(backup), Revision(100));
        run.state(A, Assertion::Always("sorted".into(), !fails_later));
        let report = check(&run.0);
        let found = Vec::from_iter(report.failures.iter().chain(&report.warnings).map(|it| it.check));
        assert_eq!(found, [expected], "{report:#?}");
    }
}
