//! Tests the warnings about inputs that have no effect: each is reported, and its nearest effective variant is not.

use evenkeel_scenario::{Decisions, Scenario};

fn parse(text: &str) -> Scenario {
    Scenario::parse(text, "x.toml").unwrap_or_else(|problems| panic!("{}", problems[0]))
}

fn warnings(rest: &str) -> Vec<String> {
    parse(&format!("scn = 2\nname = 'x'\n{rest}")).warnings().into_iter().map(|warning| warning.message).collect()
}

/// Checks that `file` has one warning with this text if `@` is replaced with `idle`, and none with `effective`.
#[track_caller]
fn check(file: &str, idle: &str, effective: &str, expected: &str) {
    let found = warnings(&file.replace('@', idle));
    assert!(matches!(&found[..], [only] if only.contains(expected)), "{file}: {found:?}");
    assert_eq!(warnings(&file.replace('@', effective)), [""; 0], "{file}");
}

#[test]
fn a_matrix_parameter_must_change_the_runs() {
    const IDLE: &str = "`p` has no effect on the runs";
    check("matrix.@ = [true, false]", "prevote", "pre_vote", "did you mean \"pre_vote\"?");
    check("matrix.@ = [false]", "prevote", "pre_vote", "did you mean \"pre_vote\"?");
    check("matrix.@ = [900, 1000]", "election_timout", "election_timeout", "did you mean \"election-timeout\"?");
    check("matrix.@ = [5, 6]", "max_txn_ops", "max_leases", "does not model the server's flag --max-txn-ops");

    let with_p = |rest: &str| format!("matrix.p = [1, 2]\n{rest}");
    check(&with_p("step = [{ @ at = '1s', do = 'quiesce' }]"), "", "only = 'p == 1',", IDLE);
    check(&with_p("step = [{ when = 'term(n1) > @', do = 'quiesce' }]"), "1", "p", IDLE);
    check(&with_p("expect = [{ id = 'e', only = 'p > 0', always = 'term(n1) > @' }]"), "1", "p", IDLE);
    let compare = "expect = [{ id = 'e', across = 'p', compare = 'max(1: restarts * @) < max(2: restarts * @)' }]";
    check(&with_p(compare), "1", "p", IDLE);
    let cut = "step = [{ at = '1s', do = 'cut', link = { by = 'p', 1 = 'n1 -> n2', 2 = 'n1 -> @' } }]";
    check(&with_p(cut), "n2", "n3", "p=1 and p=2 give the same runs");
    let step = "matrix.p = [1, 2@]\nstep = [{ only = 'p == 1', at = '1s', do = 'quiesce' }]";
    check(step, ", 3", "", "p=2 and p=3 give the same runs");
}

#[test]
fn only_the_offset_of_a_clock_can_be_a_negative_duration() {
    check("cluster.net.latency = '@1ms..2ms'", "-", "", "`latency` has a negative duration");
    check("cluster.watch_progress = ['1s', '@2s']", "-", "", "`watch_progress` has a negative duration");
    check("client = [{ id = 'w', mix.watch = 1, watch_pause = '@1s' }]", "-", "", "`watch_pause` has a negative");
    check("cluster.@ = '-1s'", "corrupt_check", "clock.offset", "`corrupt_check` has a negative duration");
}

#[test]
fn a_condition_must_be_able_to_become_true() {
    check("expect = [{ id = 'e', never = \"role(n1) == @\" }]", "leader", "'leader'", "write 'leader' in quotes");
    check("step = [{ when = \"@ != role(n1)\", do = 'quiesce' }]", "leader", "'leader'", "write 'leader' in quotes");
    check("run.for = '6s'\nstep = [{ at = '@', do = 'quiesce' }]", "7s..9s", "5s..9s", "the run ends before this step");
    for waits in [
        "[[expect]]\nid = 'e'\nwithin = '1s'\nafter = 's.done'\nthat = 'leader'",
        "[[expect]]\nid = 'e'\nat_end = 'count(s.rejected) == 0'",
        "[[step]]\nafter = 's.done'\ndo = 'quiesce'",
    ] {
        let file = format!("[[step]]\nid = 's'\nat = '1s'\n@\n{waits}");
        check(&file, "do = 'cut'\nlink = 'n1 -> n2'", "do = 'defrag'\nnode = 'n1'", "because `cut` sends no request");
    }
}

#[test]
fn a_file_of_an_earlier_release_may_use_the_name_of_a_flag_freely() {
    const IDLE: &str = "`election_timeout` does not set the server's flag";
    check("matrix.election_timeout = [@]", "'short', 'long'", "'1s', '30s'", IDLE);
    check("matrix.election_timeout = [@]", "1, 2", "500, 600", IDLE);
    check("matrix.election_timeout = [900]\n@", "cluster.tick = '50ms'", "", IDLE);
    check("matrix.election_timeout = [900]\n@", "matrix.tick = ['50ms']", "", IDLE);
}

#[test]
fn a_condition_must_select_a_cell() {
    let file = |rest: &str| format!("matrix.pre_vote = [true, false]\n{rest}");
    let never = "pre_vote && !pre_vote";
    let sometimes = "pre_vote";
    check(&file("step = [{ only = '@', at = '1s', do = 'quiesce' }]"), never, sometimes, "the step never runs");
    check(&file("expect = [{ id = 'e', only = '@', never = 'panic' }]"), never, sometimes, "is never checked");
}

#[test]
fn a_setting_must_not_be_overridden_by_another() {
    check("cluster.snapshot-count = @", "5000", "500", "raise `checkpoint_every` too");
    check("cluster.snapshot_count = 5000\n@", "", "cluster.checkpoint_every = 9000", "raise `checkpoint_every` too");
    check("matrix.snapshot_count = [50, 5000@]", ", 9000", "", "raise `checkpoint_every` too");
    check("cluster = { checkpoint_every = 90@ }", ", snapshot_count = 9", "", "raise `snapshot_count` too");
}

#[test]
fn a_key_needs_what_it_modifies() {
    check("cluster = { direct_only = 1, indirect_paths = @ }", "false", "[true, false]", "`direct_only` has no effect");
    let quiesce = "step = [{ at = '1s', do = 'quiesce' }]";
    check("run = { for = '9s', settle = '1s' }\n@", "", quiesce, "`settle` has no effect");
    check("client = [{ id = 'w', recovered_rate = 1 }]\n@", "", quiesce, "`recovered_rate` has no effect");
    for (keys, idle, effective, key) in [
        ("lease_renewals = 2, mix.@ = 1", "put", "lease", "lease_renewals"),
        ("watch_pause = '1s', mix.@ = 1", "get", "watch", "watch_pause"),
        ("serializable = 1.0, mix.@ = 1", "put", "range", "serializable"),
        ("value_size = 9, mix.@ = 1", "get", "txn", "value_size"),
        ("rate = 5@", ", ops = ['1s put a']", "", "rate"),
        ("rate = 5@", ", api = '3.5'", "", "api"),
    ] {
        check(&format!("client = [{{ id = 'w', {keys} }}]"), idle, effective, &format!("`{key}` has no effect"));
    }
    for (keys, idle, effective, key) in [
        ("'disk', node = 'n1', fraction = 0.1, error = @", "'enospc'", "['enospc', 'eio']", "fraction"),
        ("'clock', node = 'n1', for = '1s', @", "offset = '1s'", "drift = 0.1", "for"),
        ("'restart', stagger = '1s', node = '@'", "leader", "followers", "stagger"),
        ("'restart', node = 'n1', boot = 'old'@", "", " }, { at = '1s', do = 'roll', to = '3.6'", "boot"),
        ("'users', gap = '1s'@", "", ", for = '5s'", "gap"),
        ("'downgrade', to = '3.6', action = '@'", "cancel", "enable", "to"),
        ("'member', node = 'n1', change = '@'", "add", "remove", "node"),
        ("'member', node = 'n1', rejoin = true, change = '@'", "remove", "replace", "rejoin"),
        ("'member', start = false, change = @", "'remove', node = 'n1'", "'add'", "start"),
        ("'operate', etcdutl = true, action = '@'", "stop", "restore", "etcdutl"),
    ] {
        check(&format!("step = [{{ at = '1s', do = {keys} }}]"), idle, effective, &format!("`{key}` has no effect"));
    }
    let hangs = "cluster.transport = '@'\nstep = [{ at = '1s', do = 'cut', link = 'n1 -/- n2', connections = 0.5 }]";
    check(hangs, "messages", "connections", "`connections` has no effect");
    let lingers = "cluster = { transport = '@', port_linger = '10ms' }";
    check(lingers, "messages", "connections", "`port_linger` has no effect");
    let share = hangs.replace('@', "connections").replace("0.5", "@");
    check(&share, "0.0", "0.1", "needs a fraction above 0");
}

#[test]
fn a_liveness_check_needs_a_minority_and_time() {
    let step = "step = [{ at = '5s', do = 'quiesce', liveness = 'lasting_faults', faulty = '@' }]";
    for idle in ["all", "others", "self"] {
        check(step, idle, "leader", "`faulty` has no effect");
    }
    check(&format!("run.for = '@'\n{}", step.replace('@', "n1")), "65s", "130s", "`liveness` has no effect");
}

#[test]
fn a_saved_run_may_list_every_key() {
    let scenario = parse("scn = 2\nname = 'x'\nclient = [{ id = 'w' }]");
    let saved = scenario.resolve(&scenario.cells()[0], &mut Decisions::new(3)).to_toml();
    assert_eq!(parse(&saved).warnings(), []);
}
