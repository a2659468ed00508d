//! Tests what scenarios can state about users and their permissions.

use super::{holds, played};

/// Returns a scenario in which the client group `u` logs in as alice.
fn with_user(keys: &str, steps: &str, expect: &str) -> String {
    format!(
        "client = [{{ id = 'u', user = 'alice', {keys} }}]\n\
         step = [{{ at = '1s', do = 'users' }}, {{ at = '6s', do = 'quiesce' }}, {steps}]\n\
         expect = [{{ id = 'it', {expect} }}]"
    )
}

#[test]
fn a_user_is_served_only_if_its_reads_and_its_writes_are_permitted() {
    for (permissions, claim) in [("readwrite", "served(u)"), ("write", "!served(u)"), ("read", "!served(u)")] {
        holds(&format!(
            r#"
client = [{{ id = "u", user = "alice", permissions = "{permissions}", rate = 20 }}]
step = [{{ at = "500ms", do = "users" }}, {{ at = "5s", do = "quiesce" }}]
expect = [{{ id = "it", at_end = "({claim}) in 3s..5s" }}, {{ id = "works", at_end = "progress(u) in 3s..5s" }}]
"#
        ));
    }
}

#[test]
fn requests_before_authentication_do_not_show_that_a_user_is_served() {
    for keys in ["at_end = 'served(u)'", "within = '3s', after = 'users', that = 'served(u)'"] {
        for (permissions, expected) in [("readwrite", 0), ("write", 1)] {
            let scenario = format!(
                "client = [{{ id = 'u', user = 'alice', permissions = '{permissions}', rate = 50 }}]\n\
                 step = [{{ id = 'users', at = '3s', do = 'users' }}, {{ at = '7s', do = 'quiesce' }}]\n\
                 expect = [{{ id = 'it', {keys} }}, {{ id = 'before', at_end = 'served(u) in 0s..2900ms' }}]"
            );
            let (code, text) = played(&scenario, &["--seed", "0"]);
            assert!(code == expected && !text.contains("before"), "{keys}, {permissions}: {text}");
        }
    }
}

#[test]
fn a_lock_without_permission_is_denied() {
    holds(
        r#"
client = [{ id = "l", user = "bob", permissions = "read", mix = { lock = 1 }, balanced = true }]
step = [{ at = "500ms", do = "users" }, { at = "5s", do = "quiesce" }]
expect = [{ id = "it", at_end = "count(denied) in 3s..5s > 0 && count(lock_acquired) in 3s..5s == 0" }]
"#,
    );
}

#[test]
fn the_stall_of_watches_that_are_all_denied_is_untested() {
    for (permissions, is_denied) in [("'write'", true), ("'readwrite'", false)] {
        let scenario = format!(
            "run.for = '8s'\nstep = [{{ at = '0s', do = 'users' }}]\n\
             expect = [{{ id = 'it', at_end = 'watch_stall(w) >= 0s' }}]\n\
             [[client]]\nid = 'w'\nuser = 'u'\npermissions = [{permissions}]\nops = ['5s n1 watch a for=1s', '5500ms n1 put a']"
        );
        let (_, text) = played(&scenario, &["--seeds", "2", "--strict"]);
        assert_eq!(text.contains("no watch of these clients was ever created"), is_denied, "{text}");
    }
}

#[test]
fn leases_do_not_show_that_a_user_may_write_or_lock() {
    for mix in ["{ put = 1, get = 1, lease = 1 }", "{ txn_cas = 1, lease = 1 }", "{ lock = 1 }"] {
        for (permissions, claim) in [("read", "at_end = '!served(u)'"), ("readwrite", "at_end = 'served(u)'")] {
            holds(&with_user(&format!("balanced = true, mix = {mix}, permissions = '{permissions}'"), "", claim));
        }
    }
}

#[test]
fn a_user_has_the_permissions_that_the_scenario_states() {
    let shared = "permissions = 'read' }, { id = 'v', user = 'alice', permissions = 'write'";
    holds(&with_user(shared, "", "at_end = 'served(u) && served(v)'"));
    holds(&with_user("rate = 10", "", "never = 'denied in 3s..9s'"));
    holds(&with_user("balanced = true, mix = { put = 99, get = 99, lock = 1 }", "", "at_end = 'served(u) in 3s..5s'"));
    holds(&with_user("mix = { put = 1 }, permissions = 'read' }, { id = 'root'", "", "at_end = '!served(u)'"));
    let revocation = "{ at = '4s', do = 'permit', user = 'alice', permissions = [] }";
    holds(&with_user("permissions = 'readwrite' }, { id = 'root'", revocation, "at_end = 'acks(u) in 5s..9s == 0'"));
}

#[test]
fn a_denial_satisfies_heals_only_if_no_operation_of_the_mix_can_succeed() {
    // The weight of leases is so low that no client requests one.
    for (mix, expected) in [("put = 1", 0), ("put = 1, lease = 0.000001", 1)] {
        let keys = format!("mix = {{ {mix} }}, permissions = 'read' }}, {{ id = 'root'");
        let scenario = format!("run.for = '30s'\n{}", with_user(&keys, "", "at_end = 'acks(u) in 5s..30s == 0'"));
        let (code, text) = played(&scenario, &["--seed", "0"]);
        assert!(code == expected && text.contains("heals") == (code == 1), "{mix}: {text}");
    }
}

/// After the reset, the proxy opens the watch again with a token that has expired. No other call renews that token.
#[test]
fn a_raw_watch_behind_a_proxy_resumes_with_a_new_token() {
    holds(
        r#"
cluster = { nodes = 1, auth_token = "jwt", auth_token_ttl = "1s" }
run = { for = "12s" }
step = [{ at = "0s", do = "users" }, { at = "6s", do = "reset_clients", node = "n1" }]
expect = [{ id = "it", at_end = "watch_stall(u) < 1s" }, { id = "raw", sometimes = "count(watch_resumed) > 0" }]
[[client]]
id = "u"
user = "alice"
permissions = "readwrite"
balanced = true
proxy = true
ops = ["3s watch a for=8s", "7s put a"]
"#,
    );
}
