//! Tests `evenkeel-live` with real processes. The programs under test are shell scripts around etcd's `etcdctl`, which
//! `scripts/oracle` builds.
#![allow(clippy::disallowed_methods, reason = "starts real processes")]

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use evenkeel_scenario::{Decisions, RunLength, Scenario};
use evenkeel_sim_base::os::processes::signal_all;
use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;

const LIVE: &str = env!("CARGO_BIN_EXE_evenkeel-live");
/// The shell function `ctl`, which calls the cluster.
const CTL: &str = r#"ctl() { etcdctl --endpoints="$ETCD_ENDPOINTS" ${ETCD_CACERT:+--cacert="$ETCD_CACERT"} "$@"; }"#;

/// A working directory, with the programs on its `PATH` and the temporary directories inside it.
struct Place(TempDir);

impl Place {
    /// Returns `None`, after a note, if the reference etcd has not been built.
    fn new() -> Option<Place> {
        let oracle = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/oracle/3.7.3");
        if !oracle.join("etcdctl").exists() {
            return skip("it needs etcd and etcdctl: run scripts/oracle");
        }
        let place = Place(TempDir::new().unwrap());
        let server =
            std::env::var_os("EVENKEEL_TEST_SERVER").map_or(Path::new(LIVE).with_file_name("evenkeel"), PathBuf::from);
        fs::create_dir(place.path("bin")).and(fs::create_dir(place.path("tmp"))).unwrap();
        for program in [oracle.join("etcd"), oracle.join("etcdctl"), oracle.join("etcdutl"), server, LIVE.into()] {
            std::os::unix::fs::symlink(&program, place.path("bin").join(program.file_name().unwrap())).unwrap();
        }
        Some(place)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Returns `evenkeel-live` with these options, and with this shell script as the command unless it is empty.
    fn live(&self, options: &str, script: &str) -> Command {
        let mut command = Command::new(LIVE);
        command.current_dir(self.0.path()).env("TMPDIR", self.path("tmp")).args(options.split(' '));
        command.env("PATH", format!("{}:{}", self.path("bin").display(), std::env::var("PATH").unwrap()));
        if !options.contains("--store") && !options.starts_with("do") {
            command.arg("--store=evenkeel=bin/evenkeel");
        }
        command.args(
            (!script.is_empty())
                .then(|| ["--".to_owned(), "sh".into(), "-c".into(), format!("{CTL}\n{script}")])
                .into_iter()
                .flatten(),
        );
        command
    }

    /// Requires this exit code and these texts in the output, and returns the output.
    #[track_caller]
    fn expect(&self, options: &str, script: &str, code: i32, texts: &[&str]) -> String {
        let output = self.live(options, script).output().unwrap();
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(
            output.status.code() == Some(code) && texts.iter().all(|it| text.contains(it)),
            "{}\n{text}",
            output.status
        );
        assert_eq!(self.processes(), [0; 0], "processes are left");
        text
    }

    /// Returns the processes that were started from here.
    fn processes(&self) -> Vec<u32> {
        let mark = format!("TMPDIR={}", self.path("tmp").display());
        let ids = fs::read_dir("/proc").unwrap().filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
        ids.filter(|id| {
            fs::read(format!("/proc/{id}/environ")).is_ok_and(|it| String::from_utf8_lossy(&it).contains(&mark))
        })
        .collect()
    }

    fn scenario(&self, rest: &str) {
        fs::write(self.path("s.toml"), format!("scn = 2\nname = 's'\n{rest}")).unwrap();
    }
}

fn skip<T>(why: &str) -> Option<T> {
    assert!(std::env::var_os("CI").is_none(), "no test may be skipped in CI, but {why}");
    let _ = std::io::Write::write_all(
        &mut std::io::stderr(),
        format!("SKIPPED a test of evenkeel-live: {why}\n").as_bytes(),
    );
    None
}

#[track_caller]
fn eventually(what: &str, is_true: impl Fn() -> bool) {
    let began = Instant::now();
    while !is_true() {
        assert!(began.elapsed() < Duration::from_secs(60), "timed out: {what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn an_aimed_fault_finds_a_repeated_write_through_tls_and_its_files_repeat_it() {
    let Some(place) = Place::new() else { return };
    let script = "for job in 1 2 3; do until ctl put jobs/$job new; do :; done; done";
    let message = "sh wrote `jobs/3` twice: with `put jobs/3 = new`";
    // Of parallel runs, any may be the first to fail.
    place.expect(
        "run --aim --jobs 1 --deny repeated-write:jobs/ --tls --repeat 1 --report r.html",
        script,
        1,
        &[message, "failed again in 1 of 1"],
    );
    assert!(fs::read_to_string(place.path("r.html")).unwrap().contains("the response was lost"));
    place.expect(
        "run --strict evenkeel-results/aimed-1/scenario.toml",
        script,
        0,
        &["Warning `repeated-write`", message],
    );
}

#[test]
fn a_failure_through_the_gateway_is_reduced_and_reported_as_junit() {
    let Some(place) = Place::new() else { return };
    place.scenario(
        "step = [{ at = '0s', do = 'lose_response', call = 'put', skip = 1 }, { at = '0s', do = 'slow_clients', node = 'all', add = '5ms' }]
         [cluster]\nnodes = 1\n[run]\nfor = '1s'",
    );
    let script = r#"put() { until curl -fs --noproxy '*' "$ETCD_ENDPOINTS/v3/kv/put" -d "{\"key\": \"$1\"}"; do :; done; }
        put Yg==; echo '{"assert": "once", "id": "<&>", "prefix": "a"}' >>"$EVENKEEL_ASSERTIONS"; put YQ=="#;
    place.expect("run s.toml --wait --junit j.xml", script, 1, &["changed the store twice", "s-reduced"]);
    let xml = fs::read_to_string(place.path("j.xml")).unwrap();
    assert!(xml.contains("<failure ") && xml.contains("&lt;&amp;&gt;") && !xml.contains("<&>"), "{xml}");
    let script = r#"curl -s --noproxy '*' "$ETCD_ENDPOINTS/version""#;
    place.expect("up --members 1", script, 3, &["no call"]);
    let script = r#"put="--next -s --noproxy 127.0.0.1 $ETCD_ENDPOINTS/v3/kv/put -d"
        curl -sI --noproxy '*' "$ETCD_ENDPOINTS/version" $put '{"key": "!"}' $put '{]' $put '{"key": "YQ=="}'"#;
    place.expect("up --members 1", script, 0, &[" 3 calls"]);
}

#[test]
fn a_prepared_cluster_is_restored_under_a_program_once_that_is_ready() {
    let Some(place) = Place::new() else { return };
    place.scenario(
        "step = [{ at = '0s', do = 'restore', node = 'n1', age = '2s', bump_revision = 5000 }]
         [cluster]\nnodes = 1\n[run]\nfor = '3s'",
    );
    fs::write(place.path("setup"), format!("{CTL}; ctl put prepared 1")).unwrap();
    let script = r#"set -e
        if ctl get prepared; then exit 1; fi
        export ETCDCTL_USER=app:secret
        sleep 3; ctl put early 1; touch "$EVENKEEL_RUN_DIR/ready"
        until ctl put late 1 -w fields | grep '"Revision" : 5...'; do sleep 0.2; done
        test "$(ctl get prepared --print-value-only)$(ctl get early --print-value-only)" = 11"#;
    for store in ["evenkeel", "etcd"] {
        let options =
            "--wait --deny after-restore --setup sh<setup --user app:secret --ready cat<$EVENKEEL_RUN_DIR/ready";
        place.expect(&format!("run s.toml --store={store} {options}"), script, 0, &["passed"]);
    }
}

#[test]
fn a_hang_is_reported_but_a_finished_worker_is_not() {
    let Some(place) = Place::new() else { return };
    place.scenario("step = [{ at = '0s', do = 'lose_response', skip = 1 }]\n[cluster]\nnodes = 1\n[run]\nfor = '1s'");
    let options = "run s.toml --strict --recovery 6";
    place.expect(options, "while ctl put a $((n += 1)); do sleep 0.2; done; sleep 600", 1, &["--allow=stalled"]);
    place.expect(options, "for n in 1 2 3 4 5; do ctl put a $n; done; sleep 600", 0, &["passed"]);
}

#[test]
fn a_hang_that_no_run_without_faults_can_confirm_is_incomplete() {
    let Some(place) = Place::new() else { return };
    place.scenario("step = [{ at = '0s', do = 'lose_response', skip = 1 }]\n[cluster]\nnodes = 1\n[run]\nfor = '4s'");
    // Before it hangs, the program does more work than in any run without faults, as if those had been starved of CPU time.
    let script = r#"while ctl put a $((n += 1)); do sleep 1; done
        curl -s --noproxy '*' -d '{"key": "YQ=="}' $(yes "$ETCD_ENDPOINTS/v3/kv/put" | head -40); sleep 600"#;
    place.expect("run s.toml --strict", script, 3, &["the program may hang"]);
}

#[test]
fn a_warning_is_allowed_only_below_its_prefix() {
    let Some(place) = Place::new() else { return };
    place.scenario("step = [{ at = '0s', do = 'lose_response', skip = 2 }]\n[cluster]\nnodes = 1\n[run]\nfor = '60s'");
    let script = "for job in 1 2 3; do until ctl put jobs/$job new; do :; done; done";
    let options = "run s.toml --deny repeated-write --allow repeated-write";
    place.expect(&format!("{options}:other/"), script, 1, &["sh wrote `jobs/3` twice"]);
    let text = place.expect(&format!("{options}:jobs/"), script, 0, &["passed"]);
    assert!(!text.contains("repeated-write"), "{text}");
}

#[test]
fn generated_faults_last_for_the_duration() {
    let Some(place) = Place::new() else { return };
    let script = "while ctl put a 1; do sleep 0.2; done; exit 7";
    place.expect("run --aim --duration 12s --recovery 0 --members 1 --jobs 1", script, 1, &["exit status: 7"]);
    let text = fs::read_to_string(place.path("evenkeel-results/aimed-1/scenario.toml")).unwrap();
    let scenario = Scenario::parse(&text, "scenario.toml").unwrap();
    let run = scenario.resolve(&scenario.cells()[0], &mut Decisions::new(0)).run;
    // The period begins later if the program is slow to start.
    assert!(matches!(run, RunLength::For(length) if (12..24).contains(&length.to_std().as_secs())), "{text}");
}

#[test]
fn the_user_is_told_that_a_websocket_is_not_checked() {
    let Some(place) = Place::new() else { return };
    let note = "such as WebSockets, could not be decoded";
    let websocket = r#"curl -s --noproxy '*' --max-time 2 -H 'Connection: Upgrade' -H 'Upgrade: websocket' \
        -H 'Sec-WebSocket-Version: 13' -H 'Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==' "$ETCD_ENDPOINTS/v3/watch""#;
    place.expect("up --members 1", &format!("{websocket}; true"), 3, &["no call", note]);
    place.expect("up --members 1", &format!("{websocket}; ctl put a 1"), 0, &[note]);
    assert!(!place.expect("up --members 1", "ctl put a 1", 0, &[]).contains(note));
}

#[test]
fn a_test_suite_isolates_the_leader_of_either_store() {
    let Some(place) = Place::new() else { return };
    // The isolated member must serve no write, and must not hear of the others' write.
    let script = r#"set -e
        ctl put key 1
        leader=$(evenkeel-live status | sed -n 's/.*"leader": "n\(.\)".*/\1/p')
        own=$(echo "$ETCD_ENDPOINTS" | cut -d, -f"$leader") others=$(echo "$ETCD_ENDPOINTS" | cut -d, -f$((leader % 3 + 1)))
        test "$(etcdctl --endpoints="$own" get key --print-value-only)" = 1
        evenkeel-live do cut "link=n$leader -/- others"
        until etcdctl --endpoints="$others" --command-timeout=1s put key 2; do :; done
        if etcdctl --endpoints="$own" --command-timeout=1s put other 3; then exit 1; fi
        test "$(etcdctl --endpoints="$own" get key --consistency=s --print-value-only)" = 1
        evenkeel-live heal
        test "$(etcdctl --endpoints="$own" get key --print-value-only)" = 2
        evenkeel-live do slow_clients node=all add=300ms
        if ctl --command-timeout=500ms get key; then exit 1; fi
        evenkeel-live heal
        evenkeel-live do lose_response call=put
        if ctl put key 4; then exit 1; fi
        test "$(ctl get key --print-value-only)" = 4
        evenkeel-live do clock node=n1 offset=1s 2>&1 | grep "cannot be carried out""#;
    place.expect("up", script, 0, &["passed"]);
    place.expect("up --store=etcd", script, 0, &["passed"]);
}

#[test]
fn a_program_can_enable_authentication_and_loses_its_lease_and_its_watch() {
    let Some(place) = Place::new() else { return };
    let script = r#"set -e
        ctl user add root:secret && ctl user grant-role root root && ctl auth enable
        export ETCDCTL_USER=root:secret
        ctl watch key >events &
        ctl put key 1 --lease="$(ctl lease grant 600 | cut -d' ' -f2)"
        evenkeel-live do end_watch silence=100ms
        evenkeel-live do end_lease key=key
        until grep DELETE events; do sleep 0.1; done"#;
    place.expect("up --members 1 --report r.html", script, 0, &["passed"]);
    assert!(fs::read_to_string(place.path("r.html")).unwrap().contains("loses its watch on `key`"));
}

#[test]
fn assertions_and_calls_belong_to_their_instance() {
    let Some(place) = Place::new() else { return };
    let script = r#"ctl put "a/$EVENKEEL_INSTANCE" 1
        [ "$EVENKEEL_INSTANCE_NUMBER" = 1 ] || echo '{"assert": "view", "prefix": "a/", "entries": {"a/sh2": "\u001b"}}' >>"$EVENKEEL_ASSERTIONS""#;
    let texts = ["sh2's view of `a/` was not the store's content", "`put a/sh2 = 1`"];
    assert!(!place.expect("run --instances 2 --members 1 --repeat 0", script, 1, &texts).contains('\u{1b}'));
    place.expect(
        "run --members 1",
        r#"ctl put a 1; echo '{"assert": "veiw"}' >>"$EVENKEEL_ASSERTIONS""#,
        3,
        &["invalid assertion"],
    );
}

#[test]
fn the_exit_code_of_the_command_counts() {
    let Some(place) = Place::new() else { return };
    place.scenario("[cluster]\nnodes = 1\n[run]\nfor = '100ms'");
    let script = "ctl put a 1; sleep 2; echo last words; exit 7";
    place.expect(
        "run s.toml --wait --recovery 0 --repeat 0",
        script,
        1,
        &["sh failed (exit status: 7)", "| last words"],
    );
    place.expect(
        "run s.toml --wait --timeout 1",
        "ctl put a 1; sleep 600",
        1,
        &["has still not exited", "--timeout=1 "],
    );
    place.expect("run s.toml --restart --recovery 2", "ctl put a 1; exit 1", 0, &["failed exits"]);
    let script = "ctl put a 1; evenkeel-live down || evenkeel-live do end_lease";
    place.expect("up --members 1", script, 1, &["was started with a command", "the step found nothing to act on"]);
}

#[test]
fn what_cannot_be_carried_out_is_incomplete() {
    let Some(place) = Place::new() else { return };
    let start = "[cluster]\nnodes = 1\n[run]\nfor = '1s'\n[[step]]\nat = '0s'\n";
    place.scenario(&format!("{start}do = 'clock'\nnode = 'n1'\noffset = '1s'"));
    place.expect("run s.toml", "", 3, &["step clock1 was skipped: processes share the machine's clock"]);
    let slow = place.path("slow");
    fs::write(&slow, "#!/bin/sh\nsleep 3; exec evenkeel \"$@\"").unwrap();
    fs::set_permissions(&slow, std::os::unix::fs::PermissionsExt::from_mode(0o755)).unwrap();
    place.scenario("[cluster]\nnodes = 1\n[run]\nfor = '3s'\n[[step]]\nat = '2s'\ndo = 'quiesce'\n[[expect]]\nid = 'early'\nat_end = 'count(elected) in 0s..2s == 1'");
    place.expect("run s.toml --store=evenkeel=./slow", "", 3, &["the first step came before the first leader"]);
    place.scenario(&format!("{start}do = 'lose_response'\ncall = 'txn'"));
    place.expect("run s.toml", "ctl put a 1", 3, &["step lose_response1 was not carried out: nothing matched it"]);
    let script = "evenkeel-live do lose_response key=typo/; ctl put a 1";
    place.expect(
        "up --members 1",
        script,
        3,
        &["nothing matched the step { do = \"lose_response\", key = \"typo/\" }"],
    );
    let script = r#"ctl put a 1; echo '{"assert": "present", "key": "b"}
        {"assert": "once", "id": "1", "prefix": "typo/"}' >>"$EVENKEEL_ASSERTIONS""#;
    place.expect("up --members 1", script, 3, &["a write below a prefix of `once`", "a recovery period"]);
    let script = r#"for id in 1 2; do echo "{\"assert\": \"once\", \"id\": \"$id\", \"prefix\": \"jobs/$id\"}"; done >>"$EVENKEEL_ASSERTIONS"
        ctl put jobs/1 new"#;
    place.expect("up --members 1", script, 0, &["2 assertions"]);
    place.expect(
        "run --members 1 --instances 2",
        "[ $EVENKEEL_INSTANCE = sh2 ] || ctl put a 1",
        3,
        &["sh2 never connected"],
    );
    fs::write(place.path("writer"), format!("{CTL}; ctl put a 1")).unwrap();
    place.expect("run --members 1 --with sh<writer", "sleep 2", 3, &["the program never connected"]);
    fs::write(
        place.path("store.toml"),
        "name = 'broken'\ncommand = ['sh', '-c', 'echo no licence; exit 1', '{client_port}']",
    )
    .unwrap();
    place.expect("run --store=store.toml steady-load", "", 3, &["This store cannot be checked", "no licence"]);
}

#[test]
fn a_store_whose_members_do_not_replicate_fails() {
    let Some(place) = Place::new() else { return };
    let store = String::from_utf8(Command::new(LIVE).args(["store", "etcd"]).output().unwrap().stdout).unwrap();
    fs::write(place.path("store.toml"), store.replace("={initial_cluster}", "={name}={advertise_peer_urls}")).unwrap();
    let text = place.expect("run --store=store.toml steady-load --format json", "", 1, &[]);
    let run: Value = serde_json::from_str(text.lines().next().unwrap()).unwrap();
    assert!(["raft", "cluster id", "linearizable"].contains(&run["check"].as_str().unwrap()), "{run}");
}

#[test]
fn a_roll_changes_the_members_from_the_old_binary_to_the_new_one() {
    let Some(place) = Place::new() else { return };
    let Some(old) =
        std::env::var("EVENKEEL_TEST_OLD").ok().or_else(|| skip("set EVENKEEL_TEST_OLD=$(scripts/last-release)"))
    else {
        return;
    };
    place.expect(&format!("run --old={old} --report r.html"), "", 0, &["roll-between-builds"]);
    let page = fs::read_to_string(place.path("r.html")).unwrap();
    assert!(page.contains("starts (the old binary)") && page.contains("starts (evenkeel)"));
}

/// Starts a run whose program leaves a daemon behind, and returns once it has.
fn start_daemon(place: &Place) -> Child {
    let _ = fs::remove_file(place.path("ready"));
    let script = "ctl put a 1; (setsid sleep 600 &); touch ready; sleep 600";
    let child = place.live("run --tls --jobs 1", script).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    eventually("the program starts", || place.path("ready").exists());
    child
}

#[test]
fn nothing_is_left_after_a_signal_and_everything_listens_on_loopback() {
    let Some(place) = Place::new() else { return };
    for (signal, is_worker, code) in
        [(Signal::INT, false, Some(130)), (Signal::KILL, false, None), (Signal::KILL, true, Some(3))]
    {
        let mut child = start_daemon(&place);
        let all = place.processes();
        let sockets = all.iter().flat_map(|id| fs::read_dir(format!("/proc/{id}/fd")).into_iter().flatten().flatten());
        let sockets =
            Vec::from_iter(sockets.filter_map(|file| Some(fs::read_link(file.path()).ok()?.display().to_string())));
        let tables = ["tcp", "tcp6", "udp", "udp6"]
            .map(|name| fs::read_to_string(format!("/proc/net/{name}")).unwrap_or_default());
        let rows = tables.iter().flat_map(|table| table.lines()).map(|line| Vec::from_iter(line.split_whitespace()));
        let addresses =
            Vec::from_iter(rows.filter(|row| sockets.contains(&format!("socket:[{}]", row[9]))).map(|row| row[1]));
        assert!(18 < addresses.len() && addresses.iter().all(|it| it.starts_with("0100007F:")), "{addresses:?}");

        let is_the_worker =
            |id: &&u32| fs::read(format!("/proc/{id}/cmdline")).is_ok_and(|line| line.ends_with(b"\0worker\0"));
        signal_all(&[if is_worker { *all.iter().find(is_the_worker).unwrap() } else { child.id() }], signal);
        assert_eq!(child.wait().unwrap().code(), code);
        eventually("all processes end", || place.processes().is_empty());
        assert_eq!(fs::read_dir(place.path("tmp")).unwrap().count(), 0, "files are left");
    }
}

#[test]
fn a_cluster_stays_up_until_down() {
    let Some(place) = Place::new() else { return };
    let mut up = place.live("up --members 1 --env-file env", "").stdout(Stdio::null()).spawn().unwrap();
    eventually("the cluster is ready", || place.path("env").exists());
    let script = format!(
        "set -e; . ./env; {CTL}; ctl put a 1; evenkeel-live do restart node=n1; evenkeel-live heal; ctl get a; evenkeel-live down"
    );
    let path = format!("{}:/usr/bin:/bin", place.path("bin").display());
    let output =
        Command::new("sh").args(["-c", &script]).current_dir(place.0.path()).env("PATH", path).output().unwrap();
    if !output.status.success() {
        up.kill().unwrap();
    }
    assert!(up.wait().unwrap().success() && output.stdout.ends_with(b"a\n1\n"), "{output:?}");
    assert!(!place.path("env").exists());
}

#[test]
fn a_mistake_is_reported_before_anything_starts() {
    let Some(place) = Place::new() else { return };
    for (options, text) in [
        ("run --store=etcd -- no-such-program", "cannot run no-such-program"),
        ("run --store=etcd --allow typo -- true", "the warnings are "),
        ("run --store=etcd s.toml --duration 1 -- true", "--duration applies to generated faults"),
        ("do frob", "the steps are "),
        ("run --store=etcd=no-such-server", "cannot find the server no-such-server"),
        ("run ./worker", "put -- before its command"),
        ("run --report no/such/r.html", "cannot write no/such/r.html"),
        ("run --store=etcd --instances 99 -- true", "between 1 and 32 instances"),
        ("do cut link --socket s", "expected KEY=VALUE"),
        ("do compact --socket s", "no cluster responds at s"),
    ] {
        place.expect(options, "", 2, &[text]);
    }
}

#[test]
fn clients_use_a_proxy_process_and_its_failure_is_not_the_stores() {
    let Some(place) = Place::new() else { return };
    let scenario = r#"
        scn = 2
        name = "proxied"
        client = [{ id = "c", mix = { put = 1, get = 1 }, rate = 10, balanced = true, proxy = true }]
        step = [{ at = "5s", do = "quiesce" }]
        [cluster]
        nodes = 1
    "#;
    fs::write(place.path("proxied.toml"), scenario).unwrap();
    place.expect("run --seeds 1 proxied.toml", "", 0, &["passed"]);

    let script = "#!/bin/sh\n[ $1 = grpc-proxy ] && echo out of order && exit 2\nexec evenkeel \"$@\"\n";
    fs::write(place.path("broken"), script).unwrap();
    fs::set_permissions(place.path("broken"), fs::Permissions::from_mode(0o755)).unwrap();
    place.expect(
        "run --seeds 1 --store=evenkeel=./broken proxied.toml",
        "",
        3,
        &["grpc-proxy` failed", "out of order"],
    );
}
