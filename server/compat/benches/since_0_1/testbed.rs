//! What release 0.1.0 added to the API of the testbed.

api! { evenkeel_check:
    use { NANOS_PER_SECOND, Verdict }
    struct ClientId { 0 }
    struct Config { black_box_only, election_timeout_nanos, fast_ppm, lease_slack_nanos, off, slow_ppm,
        stale_leader_nanos, voters, watch_delivery_nanos, watch_progress_nanos, watch_reader_nanos }
    struct Finish { hashes, patience_nanos, reads }
    struct Index { 0 }
    struct LeaseId { 0 }
    impl LeaseId { NONE }
    struct MemberId { 0 }
    impl MemberId { before(_) }
    struct Moment { nanos, seq }
    impl Moment { NEVER, new(_, _) }
    variants Observation { Call(op, client, member, request), Return(op, outcome),
        WatchOpen(watch, stream, member, request, resumes), WatchCreated(watch, watch_id, header),
        WatchEvents(watch, header, events, fragment), WatchProgress(stream, watch, header), WatchCancel(watch),
        WatchCanceled(watch, compact_revision, reason), WatchClosed(watch), WatchStray(stream, member, watch_id, what),
        Disturbed, Calm, Booted(member, found), Stopping(member), Stopped(member), Term(member, term),
        Elected(member, term), SteppedDown(member), Appended(member, index, term, payload),
        Configured(index, term, configuration), Replaced(member), SnapshotInstalled(member, index, term),
        StateReplaced(member, index), Committed(member, index), Applied(member, applied), Durable(member, stored),
        Promised(member, promise) }
    impl Observation { is_black_box(_) }
    struct OpId { 0 }
    impl Oracles { new(_), violations(_), observe(_, _, _), judged_from(_, _), finish(_, _, _) }
    enum Related { Index(0), Lease(0), Member(0), Moment(0), Op(0), Revision(0), Watch(0) }
    struct Revision { 0 }
    impl Revision { FIRST, next(_), prev(_) }
    struct StreamId { 0 }
    struct Term { 0 }
    struct Violation { at, inconclusive, message, oracle, related }
    impl Violation { new(_, _, _), with(_, Vec<_>), inconclusive(_) }
    struct WatchKey { 0 }
}
api! { evenkeel_check::availability:
    use { ELECTIONS_MAX, NAME, SERVE_GRACE_NANOS, TRIES }
    impl Availability { new(_, _), configured(_, _, _, _), replaced(_, _, _), applied(_, _, _), disturbed(_),
        calm(_, _), booted(_, _, _), stopping(_, _), stopped(_, _), elected(_, _), stepped_down(_, _), call(_, _, _, _),
        returned(_, _, _, _, _), advance(_, _) }
    struct AvailabilityConfig { election_timeout_nanos, white_box }
}
api! { evenkeel_check::configurations:
    struct Configuration { learners, outgoing, voters }
    impl Configuration { founded(_), is_voter(_, _), is_quorum(_, fn(_) -> _), is_decided(_, _, fn(_) -> _) }
}
api! { evenkeel_check::hash_kv:
    use { NAME }
    fn { agree(_, _) }
    struct HashKv { compacted, hash, member, revision }
}
api! { evenkeel_check::headers:
    use { NAME }
    impl Headers { booted(_, _), call(_, _, _), returned(_, _, _, _), observe(_, _, _) }
}
api! { evenkeel_check::history:
    enum Asked { Put, Read }
    impl Asked { ALL, word(_) }
    enum Body { Compact, DeleteRange(0), LeaseGrant(lease, ttl), LeaseKeepAlive(ttl), LeaseLeases(leases), LeaseRevoke,
        LeaseTimeToLive(ttl, granted, keys), Put(0), Range(0), Txn(0) }
    struct Compare { keys, relation, target }
    struct DeleteRange { keys, prev_kv }
    struct DeleteReply { deleted, prev_kvs }
    enum Doubt { Cancelled, ConnectionReset, LeaderChanged, Other, Stopped, Timeout, Unavailable }
    struct Event { deleted, kv, prev_kv }
    struct Header { id, member, revision, term }
    struct KeyRange { end, key }
    impl KeyRange { one(Vec<u8>), span(Vec<u8>, Vec<u8>), all(), is_open(_), contains(_, _) }
    struct KeyValue { created, key, lease, modified, value, version }
    enum Outcome { DefinitelyNot(0), Ok(0, 1), Unknown(0) }
    struct Put { key, lease, prev_kv, value }
    struct PutReply { prev_kv }
    struct Range { count_only, keys, keys_only, limit, max_created, max_modified, min_created, min_modified, revision,
        serializable, sort_order, sort_target }
    impl Range { of(_) }
    struct RangeReply { count, kvs, more }
    variants Refusal { Compacted, FutureRevision, LeaseNotFound, LeaseExists, Invalid, NotAllowed, Overloaded, NoSpace }
    enum Relation { Equal, Greater, Less, NotEqual }
    enum Request { Compact(revision), DeleteRange(0), LeaseGrant(lease, ttl), LeaseKeepAlive(lease), LeaseLeases,
        LeaseRevoke(lease), LeaseTimeToLive(lease, keys), Put(0), Range(0), Txn(0) }
    impl Request { may_write(_), is_serializable(_), asks(_), visit_puts(_, _), visit_ranges(_, _) }
    enum SortOrder { Ascend, Descend, None }
    enum SortTarget { Created, Key, Modified, Value, Version }
    enum Target { Created(0), Lease(0), Modified(0), Value(0), Version(0) }
    struct Txn { compares, failure, success }
    impl Txn { oldest_read(_, _), visit(_, _) }
    enum TxnOp { DeleteRange(0), Put(0), Range(0), Txn(0) }
    enum TxnOpReply { DeleteRange(0), Put(0), Range(0), Txn(0) }
    struct TxnReply { replies, succeeded }
    impl TxnReply { wrote(_) }
    struct WatchFilters { no_delete, no_put }
    struct WatchRequest { filters, fragment, keys, prev_kv, progress_notify, start }
}
api! { evenkeel_check::history::words:
    use { list }
    fn { bytes(_), keys(_) }
}
api! { evenkeel_check::ids:
    use { ClientId, Index, LeaseId, MemberId, Moment, NANOS_PER_SECOND, OpId, Revision, StreamId, Term, WatchKey }
}
api! { evenkeel_check::lease:
    use { NAME }
    enum LeaseCall { Attach(0), Grant(0, 1), KeepAlive(0), Leases, Other, Read, Revoke(0), TimeToLive(0, 1), Txn(0) }
    impl LeaseCall { of(_) }
    struct LeaseConfig { election_nanos, fast_ppm, slack_nanos, slow_ppm, stale_leader_nanos, white_box }
    impl Leases { new(_), disturbed(_), calm(_, _), elected(_, _), call(_, _), returned(_, _, _, _, _, _),
        ended(_, _, _, _), settle(_, _, _), judged_from(_, _), finish(_, _, _) }
}
api! { evenkeel_check::ledger:
    use { NAME }
    impl Ledger { new(_), configured(_, _, _, _), replaced(_, _, _), committed(_, _, _, _), placed(_, _, _, _),
        snapshot_installed(_, _, _), durable(_, _, _, _), applied(_, _), outgoing(_, _, _, _), booted(_, _, _, _) }
}
api! { evenkeel_check::linearizable:
    use { FINAL_READS, NAME, SEARCH_BUDGET }
    struct Cover { filters, from, keys, upto }
    impl Cover { wants(_, _) }
    struct FinalRead { header, kvs }
    impl Linearizable { covered(_, _, _), advance(_, _), new(_), model(_), first_seen(_, _), newest_seen(_),
        newest_seen_at(_, _), possibly_compacted(_), certainly_compacted(_), call(_, _, _, _), returned(_, _, _, _),
        watched(_, _, _, _), applied(_, _, _, _), finish(_, _, _) }
}
api! { evenkeel_check::model:
    struct Effect { body, writes }
    struct Live { created, lease, value, version }
    impl Live { row(_, _, _) }
    impl Model { evaluate(_, _, _, _), head(_), oldest(_), writes(_, _), forget(_, _), commit(_, _), undo(_),
        get(_, _, _), rows(_, _, _), attached(_, _, _), attached_leases(_, _), digest(_) }
    struct Write { key, live }
}
api! { evenkeel_check::observation:
    use { Observation }
    struct Applied { cause, hash, index, revision, term, writes }
    struct Booted { last_index, last_term, term, vote }
    enum Cause { LeaseRevoked(0), Operation(0), Unknown }
    enum Promise { Answer(revision), AppendAccepted(matched, term), Message(term), VoteGranted(term, to) }
    enum Stored { Entry(index, term), HardState(term, vote), Snapshot(index, term) }
}
api! { evenkeel_check::raft:
    use { NAME }
    impl Raft { new(_), configured(_, _, _, _), stepped_down(_, _), replaced(_, _, _), booted(_, _, _),
        term(_, _, _, _), elected(_, _, _, _), appended(_, _, _, _, _, _), snapshot_installed(_, _, _, _, _),
        state_replaced(_, _, _, _), committed(_, _, _, _), applied(_, _, _, _, _), promised(_, _, _, _) }
}
api! { evenkeel_check::state_hash: use { NAME, StateHash, WINDOW_ENTRIES } }
api! { evenkeel_check::suite: use { Config, Finish, NAMES, Oracles } }
api! { evenkeel_check::violation: use { Related, Verdict, Violation } }
api! { evenkeel_check::watch:
    use { NAME }
    struct WatchConfig { delivery_nanos, progress_interval_nanos, reader_nanos }
    impl Watches { new(_), open(_, _, _, _, _, _, _, _), created(_, _, _, _, _), events(_, _, _, _, _, _, _),
        progress(_, _, _, _, _, _), idle(_, _, _, _, _), cancel(_, _, _), canceled(_, _, _, _, _, _), closed(_, _, _),
        take_shown(_), settle(_, _, _), judged_from(_, _, _), finish(_, _, _, _) }
}
api! { evenkeel_check::wgl:
    use { OPERATIONS_MAX }
    fn { is_linearizable(_) }
    struct Operation { answer, called, request }
}
api! { evenkeel_raft_model::explore:
    use { EVERYTHING }
    fn { explore(_, _) }
    struct Limits { depth, states, time }
    struct Report { depth, is_complete, recoveries, states, time, transitions, violation }
    struct Violation { claim, trace }
}
api! { evenkeel_raft_model::hash: use { Fold, fingerprint } }
api! { evenkeel_raft_model::history:
    impl History { decided(_), sends(_, _, _, _, _, _), read_began(_, _, _), read_ended(_, _, _), crashed(_, _),
        changed(_, _, _, _) }
}
api! { evenkeel_raft_model::member:
    struct Disk { entries, first_prev_term, hard_state, snapshot }
    impl Disk { perform(_, _), last(_), holds(_, _) }
    fields Member { raft, disk, writes, fingerprint }
    impl Member { new(_, _), seal(_), crash(_, _), snapshot(_), compact(_), lapse(_), role(_), term(_) }
}
api! { evenkeel_raft_model::network:
    enum Fate { InOrder, Overtakes, Repeats }
    impl Network { send(_, _, _), len(_), is_empty(_), get(_, _), has_older(_, _), has_equal_before(_, _),
        deliver(_, _, _), forget_stale(_, _), is_part_of(_, _), fingerprint(_) }
    struct Packet { from, message, to }
}
api! { evenkeel_raft_model::recover: fn { try_from(_, _, _) } }
api! { evenkeel_raft_model::scope:
    impl Budget { of(_), with(_, _, _), left(_, _), spend(_, _) }
    enum Luck { Beat, Campaign, Change, Compact, Crash, Lapse, Overtake, Propose, Read, Repeat, Suspect, Transfer,
        Unreachable }
    impl Luck { NAMES }
    struct Scope { about, budget, changes, check_quorum, consequences_only, joiners, leader, learners, link_max,
        mutants, name, pre_vote, recovers, single_entries, slow_disks, voters }
    impl Scope { new(_, _), members(_), configuration(_), is_symmetric(_), known_to(_, _), config(_, _) }
}
api! { evenkeel_raft_model::scopes:
    use { PREY }
    fn { all() }
    struct Prey { allow, consequences_only, is_liveness, mutant, name, scope }
    impl Prey { scope(_) }
}
api! { evenkeel_raft_model::show:
    fn { configuration(_), entries(_), entry(_), packet(_), read(_), standing(_), write(_) }
}
api! { evenkeel_raft_model::world:
    enum Action { Beat(0), Campaign(0), Change(0, 1), Compact(0), Crash(0, 1), Deliver(0, 1), Lapse(0), Persist(0),
        Propose(0), Read(0), Suspect(0), Transfer(0, 1), Unreachable(0, 1) }
    struct Outcome { story, violation }
    impl Outcome { told() }
    impl World { new(_), settle(_, _, _), member(_, _), ids(_), budget(_), set_budget(_, _), fingerprint(_),
        includes(_, _), actions(_, _), act(_, _, _, _) }
}
api! { evenkeel_scenario:
    use { Label, WHITE_BOX }
    fn { judge(_, _), nearest(_, Vec<_>), quote(_) }
    variants Action { Cut(0), Slow(0), Drop(0), Dup(0), Reorder(0), Reset(0), Restart(0), Pause(0), Stall(0),
        DiskStep(0), ClockStep(0), Quiesce(0), Bind(0), Mark(0), Compact(0), Stop(0), Roll(0), Downgrade(0), Member(0),
        Transfer(0), Disarm(0), Defrag(0), Swizzle(0), Attrition(0) }
    impl Action { verb(_), hold(_), arguments(_), selectors(_), busy(_) }
    struct Bytes { 0 }
    struct Cell { 0 }
    impl Cell { get(_, _), values(_) }
    fields Client { id, knobs }
    fields Cluster { nodes, tick, election_ticks, heartbeat_ticks, pre_vote, check_quorum, tick_advance, snapshot_count,
        snapshot_catchup, release, segment_bytes, checkpoint_every, snapshot_rate, snapshot_piece, raft_log_bytes,
        quota, lease_checkpoint, watch_progress, watch_fragment, watch_batch, watch_log, net, disk, clock, mutants,
        switches }
    impl Cluster { defaults(), literals(_), keys() }
    impl Decisions { new(_), seed(_), label(_, _), draw(_, _), draw_at(_, _), count(_), anew_after(_, _, _),
        set_override(_, _, _, _), overrides(_), drawn(_), range(_, _, _, _), chance(_, _, _), pick(_, _, &[u8]),
        duration(_, _, _, _) }
    enum EvalError { Forgotten(0), Unbound(0), Unsupported(0), WrongKind(0) }
    struct Event { at, fields, name, node, step, until }
    struct EventFilter { name, node, step, tests }
    impl EventFilter { named(String), matches(_, _, fn(&_) -> _) }
    struct Expect { id, kind }
    impl Expect { expressions(_), starts_after(_) }
    enum ExpectKind { Always(0), AtEnd(0), Never(0), Ratio(of, bound), Sometimes(0), Within(within, after, that) }
    struct Expr { at, node }
    impl Expr { literal(_), parts(_), walk(_, _), substitute(_, _), rewrite(_, _), last_moment(_) }
    variants FaultFamily { Network, Crash, Power, Pause, Disk, Clock, Leadership, Maintenance }
    struct Judgement { asked, cell, detail, expect, holds }
    struct KeyDoc { default, doc, key, kind, needed, schema }
    variants KeyShape { Uniform, Skewed, Sequential, Clustered }
    struct Link { both, from, to }
    enum MessageKind { Append, Ask, Client, Heartbeat, Propose, Read, Snapshot, Vote }
    struct Messages { 0 }
    fields Mix { 0 }
    impl Monitor { new(_), id(_), observe(_, _), waits(_), has_deadline(_), finish(_, _) }
    struct Nanos { 0 }
    impl Nanos { ZERO, MAX, from_millis(_), from_secs(_), parse(_), to_std(_), as_secs_f64(_), times(_, _),
        in_seconds(_) }
    struct Occurrence { at, until }
    impl Occurrence { instant(_) }
    variants Operation { Put, Get, Range, Txn, TxnCas, TxnAny, Delete, DeleteRange, Watch, Lease, Compact, LeaseAny }
    variants Outcome { Held, Vacuous, Violated(0), Undecided(0), Seen(0), Counts(0) }
    struct ParamValue { literal, value }
    impl ParamValue { plain(_) }
    fields Plant { name, on }
    impl Plant { new(String, _) }
    fields Planted { 0 }
    impl Planted { toml(_), check(_, _, _, _) }
    struct ProbeCall { args, name, tests, window }
    impl ProbeCall { nodes(_), client(_), word(_), is_plural(_) }
    trait Probes { now(_), value(_, _), events(_, _, _) }
    struct Problem { column, file, line, message, source_line, width }
    variants Release { V3_5, V3_6, V3_7 }
    fields Repeat { every, times }
    impl Repeat { defaults(), literals(_), keys() }
    struct Resolved { about, cell, clients, cluster, expects, name, opt_out, run, seed, settle, steps, swarm }
    impl Resolved { default_expects(_), start_times(_), is_black_box(_), to_toml(_) }
    enum RunLength { For(0), Settled(after_last, at_least, at_most) }
    impl RunLength { at_most(_) }
    struct RunSummary { cell, metrics, outcomes, seed }
    trait Scalar { KIND, END, single(), read_one(_, _), range_end(_), between(_, _, _), in_order(_, _), toml(_) }
    fields Scenario { name, about, opt_out, cluster, params, seeds, run_for, settle, clients, steps, swarm, expects }
    impl Scenario { resolve(_, _, _), metrics(_, _), parse(_, _), file(_), cells(_), seed_range(_),
        check_planted(_, _, _), check_points(_, _), check_moments(_) }
    struct Seeds { count, first }
    variants Selector { Node(0), Leader, Follower, Followers, Others, All, Any, Random(0), RandomFollower, Minority,
        SelfNode, Bound(0) }
    impl Selector { parse(_, _, _), is_single(_) }
    enum Setting<u64> { Choice(0), Fixed(0), Range(0, 1) }
    impl Setting<u64> { extremes(_) }
    struct Share { 0 }
    struct Spread<u64> { high, low }
    impl Spread<u64> { fixed(_), draw(_, _, _), at(_, _) }
    fields Step { id, trigger, repeat, action }
    fields Swarm { faults, strength, knobs, calm }
    impl Swarm { defaults(), literals(_), keys() }
    variants Trigger { At(0), After(0, 1), When(condition, nth, delay) }
    enum Value { Bool(0), Duration(0), List(0), Missing, Number(0), Text(0) }
    impl Value { text(String), order(_, _), as_f64(_), is_true(_) }
    struct Violation { at, expect, message }
    impl Watch { new(_, _), observe(_, _) }
    struct Window { from, to }
    impl Window { ALL, contains(_, _) }
    trait Word { WHAT, ALL, name(_), find(_) }
}
api! { evenkeel_scenario::campaign: use { Judgement, RunSummary, judge } }
api! { evenkeel_scenario::client:
    use { CLIENTS_MAX, Client, KeyShape, Mix, Operation }
    fields ClientKnobs { mix, keys, key_shape, key_form, value_size, value_form, rate, count, on, serializable, timeout,
        retry, leases, lease_ttl, lease_renewals, lease_renew_at, lease_names, attach, watch_cancels, txn_spans,
        watch_ahead, api, ops }
    impl ClientKnobs { defaults(), literals(_), keys() }
    fields ClientKnobsSpec { mix, keys, key_shape, key_form, value_size, value_form, rate, count, on, serializable,
        timeout, retry, leases, lease_ttl, lease_renewals, lease_renew_at, lease_names, attach, watch_cancels,
        txn_spans, watch_ahead, api, ops }
    impl ClientKnobsSpec { copy_key(_, _, _) }
    fields ClientSpec { id, knobs }
    variants KeyForm { Plain, Nested, Bytes, Long }
    variants ValueForm { Dots, Bytes }
}
api! { evenkeel_scenario::cluster:
    use { Cluster, NODES_MAX, Plant, Planted, Release, TICKS_MAX, WATCH_EVENTS_MAX }
    fields Clock { offset, drift }
    impl Clock { defaults(), literals(_), keys() }
    fields ClockSpec { offset, drift }
    impl ClockSpec { copy_key(_, _, _) }
    fields ClusterSpec { nodes, tick, election_ticks, heartbeat_ticks, pre_vote, check_quorum, tick_advance,
        snapshot_count, snapshot_catchup, release, segment_bytes, checkpoint_every, snapshot_rate, snapshot_piece,
        raft_log_bytes, quota, lease_checkpoint, watch_progress, watch_fragment, watch_batch, watch_log, net, disk,
        clock, mutants, switches }
    impl ClusterSpec { copy_key(_, _, _) }
    fields Disk { fsync, torn, lose_unsynced, error_rate }
    impl Disk { defaults(), literals(_), keys() }
    fields DiskSpec { fsync, torn, lose_unsynced, error_rate }
    impl DiskSpec { copy_key(_, _, _) }
    fields Net { latency, loss, duplicate, reorder }
    impl Net { defaults(), literals(_), keys() }
    fields NetSpec { latency, loss, duplicate, reorder }
    impl NetSpec { copy_key(_, _, _) }
}
api! { evenkeel_scenario::decision:
    use { Decisions, Label }
    fn { between(_, _, _), nanos_between(_, _, _), parse_point(_), unit(_) }
}
api! { evenkeel_scenario::defaults:
    use { DEFAULTS, WHITE_BOX }
    fn { calls_seconds(_, _), expects(_, _, _), heal_time(_, _), opt_outs(), slowest_calls(Vec<_>) }
    struct DefaultExpect { doc, inside, kind, name, text }
}
api! { evenkeel_scenario::expect:
    use { Expect, ExpectKind }
    struct Bound { high, low }
    struct Comparison { compare, only, param }
    impl Comparison { metrics(_) }
    enum ExpectKindSpec { Across(0), Run(kind, within) }
    struct ExpectSpec { id, kind, only }
}
api! { evenkeel_scenario::expr:
    use { Event, EventFilter, Expr, ProbeCall, STEP_EVENT, Window }
    enum Arg { Client(0), Nodes(0), Word(0) }
    struct At { end, start }
    enum ExprNode { Apply(function, label, of), Binary(0, 1, 2), Count(0), Event(0), List(0), Literal(0), Name(0),
        Negate(0), Not(0), Probe(0), TimeTo(to, from), Within(0, 1) }
    enum Op { Add, And, Div, During, Eq, Ge, Gt, In, Le, Lt, Mul, Ne, Or, Sub, Subset, Unless, While }
    impl Op { symbol(_), strength(_) }
    struct Test { field, op, value }
    impl Test { holds(_, _) }
}
api! { evenkeel_scenario::expr::eval:
    use { EvalError, Memory, Occurrence, Probes }
    fn { cell_condition(_, _), condition(_, _, _, _), value(_, _, _) }
}
api! { evenkeel_scenario::matrix:
    use { CELLS_MAX, Cell, ParamValue }
    fn { cells(_) }
    struct Param { name, values }
}
api! { evenkeel_scenario::monitor: use { Monitor, Outcome, Violation, Watch } }
api! { evenkeel_scenario::ops:
    use { DEPTH_MAX, GRAMMAR, OPS_MAX, SIZE_DEFAULT, WATCH_FOR }
    enum Ask { Cas(key, delete), Compact(0), Delete(keys, prev_kv), Grant(name, ttl, id), KeepAlive(0), Leases,
        Put(key, lease, size, prev_kv), Read(0), Revoke(0), TimeToLive(0), Txn(0), Watch(0) }
    impl Ask { parse(_) }
    struct Guard { key, number, of, relation }
    struct Keys { from, to }
    impl Keys { one(_), is_one(_) }
    enum Of { Created, Modified, Version }
    struct Op { ask, at, on }
    impl Op { parse(_, _, _) }
    struct Ops { 0 }
    struct Read { count_only, descending, keys, keys_only, limit, serializable, when }
    enum Relation { Equal, Greater, Less, NotEqual }
    struct Txn { guards, otherwise, then }
    struct WatchFor { fragment, hold, keys, no_delete, no_put, prev_kv, progress, when }
    enum When { Ahead(0), Back(0), Now, Revision(0) }
    impl When { revision(_, _) }
}
api! { evenkeel_scenario::reference: fn { markdown() } }
api! { evenkeel_scenario::registry:
    use { EVENTS, FUNCTIONS, POINT, PROBES }
    fn { find_event(_), find_function(_), find_probe(_) }
    enum ArgKind { Clients, NeededWord(0), Nodes, Word(0) }
    fields EventDoc { name, at_node, positional, tests, alias_of, of_step, doc }
    enum Function { All, Any, Count, Max, Mean, Min, Monotone, P50, P99, Sum, TimeTo }
    impl Function { name(_) }
    enum Kind { Bool, Duration, Number, Text }
    impl Kind { words(_) }
    fields ProbeDoc { name, args, tests, kind, windowed, doc }
}
api! { evenkeel_scenario::schema: fn { schema(), text() } }
api! { evenkeel_scenario::stats:
    fn { gather(_, _) }
    struct Proportion { hits, runs }
    impl Proportion { share(_), interval(_) }
}
api! { evenkeel_scenario::step:
    use { REPEATS_MAX, Repeat, Step, Trigger }
    fields RepeatSpec { every, times }
    impl RepeatSpec { copy_key(_, _, _) }
    fields StepSpec { id, only, trigger, repeat, action, verb_at }
    variants TriggerSpec { At(0), After(0, 1), When(condition, nth, delay) }
}
api! { evenkeel_scenario::swarm:
    use { FaultFamily, Swarm }
    fields Families { 0 }
    fields SwarmSpec { faults, strength, knobs, calm }
    impl SwarmSpec { copy_key(_, _, _) }
}
api! { evenkeel_scenario::verb:
    use { Action, BindSpec }
    fn { covers(_, _), docs(), is_verb(_), names() }
    variants ActionSpec { Cut(0), Slow(0), Drop(0), Dup(0), Reorder(0), Reset(0), Restart(0), Pause(0), Stall(0),
        DiskStep(0), ClockStep(0), Quiesce(0), Bind(0), Mark(0), Compact(0), Stop(0), Roll(0), Downgrade(0), Member(0),
        Transfer(0), Disarm(0), Defrag(0), Swizzle(0), Attrition(0) }
    impl ActionSpec { verb(_) }
    fields Attrition { node, kind, gap, hold }
    impl Attrition { defaults(), literals(_), keys() }
    fields AttritionSpec { node, kind, gap, hold }
    impl AttritionSpec { copy_key(_, _, _) }
    fields Bind { names }
    variants Boot { Same, Old, New, Either }
    fields ClockStep { node, offset, drift, hold }
    impl ClockStep { defaults(), literals(_), keys() }
    fields ClockStepSpec { node, offset, drift, hold }
    impl ClockStepSpec { copy_key(_, _, _) }
    fields Compact { keep, physical }
    impl Compact { defaults(), literals(_), keys() }
    fields CompactSpec { keep, physical }
    impl CompactSpec { copy_key(_, _, _) }
    fields Cut { link, matching, hold }
    impl Cut { defaults(), literals(_), keys() }
    fields CutSpec { link, matching, hold }
    impl CutSpec { copy_key(_, _, _) }
    fields Defrag { node }
    impl Defrag { defaults(), literals(_), keys() }
    fields DefragSpec { node }
    impl DefragSpec { copy_key(_, _, _) }
    fields Disarm { compact }
    impl Disarm { defaults(), literals(_), keys() }
    fields DisarmSpec { compact }
    impl DisarmSpec { copy_key(_, _, _) }
    variants DiskError { Eio, Enospc }
    fields DiskStep { node, fsync, error, share, torn, lose_unsynced, wiped, rot, hold }
    impl DiskStep { defaults(), literals(_), keys() }
    fields DiskStepSpec { node, fsync, error, share, torn, lose_unsynced, wiped, rot, hold }
    impl DiskStepSpec { copy_key(_, _, _) }
    fields Downgrade { action, to }
    impl Downgrade { defaults(), literals(_), keys() }
    variants DowngradeAction { Validate, Enable, Cancel }
    fields DowngradeSpec { action, to }
    impl DowngradeSpec { copy_key(_, _, _) }
    fields Drop { link, matching, share, hold }
    impl Drop { defaults(), literals(_), keys() }
    fields DropSpec { link, matching, share, hold }
    impl DropSpec { copy_key(_, _, _) }
    fields Dup { link, matching, share, hold }
    impl Dup { defaults(), literals(_), keys() }
    fields DupSpec { link, matching, share, hold }
    impl DupSpec { copy_key(_, _, _) }
    fields Mark { name }
    impl Mark { defaults(), literals(_), keys() }
    fields MarkSpec { name }
    impl MarkSpec { copy_key(_, _, _) }
    fields Member { change, node, wait }
    impl Member { defaults(), literals(_), keys() }
    variants MemberChange { Add, AddLearner, Promote, Remove, Update, Replace }
    fields MemberSpec { change, node, wait }
    impl MemberSpec { copy_key(_, _, _) }
    fields Name { 0 }
    variants Order { FollowersThenLeader, LeaderFirst, ByNumber, Random }
    fields Pause { node, hold }
    impl Pause { defaults(), literals(_), keys() }
    fields PauseSpec { node, hold }
    impl PauseSpec { copy_key(_, _, _) }
    fields Point { 0 }
    impl Quiesce { defaults(), literals(_), keys() }
    impl QuiesceSpec { copy_key(_, _, _) }
    fields Reorder { link, matching, share, by, hold }
    impl Reorder { defaults(), literals(_), keys() }
    fields ReorderSpec { link, matching, share, by, hold }
    impl ReorderSpec { copy_key(_, _, _) }
    fields Reset { link, refused }
    impl Reset { defaults(), literals(_), keys() }
    fields ResetSpec { link, refused }
    impl ResetSpec { copy_key(_, _, _) }
    fields Restart { node, kind, down, stagger, boot }
    impl Restart { defaults(), literals(_), keys() }
    variants RestartKind { Kill, Clean, PowerLoss }
    fields RestartSpec { node, kind, down, stagger, boot }
    impl RestartSpec { copy_key(_, _, _) }
    fields Roll { to, order, wait }
    impl Roll { defaults(), literals(_), keys() }
    fields RollSpec { to, order, wait }
    impl RollSpec { copy_key(_, _, _) }
    fields Slow { link, matching, add, hold }
    impl Slow { defaults(), literals(_), keys() }
    fields SlowSpec { link, matching, add, hold }
    impl SlowSpec { copy_key(_, _, _) }
    fields Stall { point, node, share, by, hold }
    impl Stall { defaults(), literals(_), keys() }
    fields StallSpec { point, node, share, by, hold }
    impl StallSpec { copy_key(_, _, _) }
    fields Stop { node }
    impl Stop { defaults(), literals(_), keys() }
    fields StopSpec { node }
    impl StopSpec { copy_key(_, _, _) }
    fields Swizzle { node, gap, hold }
    impl Swizzle { defaults(), literals(_), keys() }
    fields SwizzleSpec { node, gap, hold }
    impl SwizzleSpec { copy_key(_, _, _) }
    fields Transfer { to }
    impl Transfer { defaults(), literals(_), keys() }
    fields TransferSpec { to }
    impl TransferSpec { copy_key(_, _, _) }
    fields VerbDoc { verb, doc, keys }
    variants Wait { Healthy, None }
}
