//! Tests of the harness: determinism, what it cannot simulate, replay, aimed faults, and the warnings.

use std::time::Duration;

use etcd_client::Client;
use evenkeel_test::{Failure, Instance, Sim};

use crate::support::*;

fn failure_of<F: Future<Output = Result> + 'static>(main: impl Fn(Instance) -> F + Send + 'static) -> Box<Failure> {
    Sim::new()
        .program("app", 1, main)
        .seeds(0..2)
        .shrink_time(Duration::ZERO)
        .try_run()
        .expect_err("the program is wrong")
}

#[track_caller]
fn assert_says(failure: &Failure, check: &str, text: &str) {
    assert!(failure.check == check && failure.message.contains(text), "{failure}");
}

/// Requires that a wrong program of the gallery gets this warning, which does not depend on its assertions.
fn warns(sim: Sim, check: &str) {
    let failure = sim.strict().shrink_time(Duration::ZERO).try_run().expect_err("the program is wrong");
    assert_eq!(failure.check, check, "{failure}");
}

macro_rules! tests {
    ($(fn $name:ident() $body:block)*) => {$(
        #[test]
        #[ignore = "needs the simulator: run scripts/gallery"]
        fn $name() $body
    )*};
}

tests! {
    fn a_seed_gives_the_same_run_twice() {
        // The balancer chooses members at random, the map has a random order, and the `select!` chooses at random.
        let sim = with_writer().program("app", 2, |me| async move {
            let client = Client::connect(me.endpoints(), Some(Members::of(&me).options)).await.unwrap();
            let (mut watching, mut writing, mut cache) = (client.clone(), client, Cache::new(&me).await);
            let write = async {
                #[allow(clippy::disallowed_types, reason = "its order must follow from the seed")]
                for key in std::collections::HashSet::from(["a", "b", "c", "d"]).iter().copied().cycle() {
                    let _ = try_acquire(&mut writing, key, &unique().to_string(), 2).await;
                    pause(700).await;
                }
            };
            let watch = async {
                loop {
                    if cache.list(&mut watching).await.is_ok() {
                        cache.follow(&mut watching).await;
                    }
                    pause(100).await;
                }
            };
            use tokio::select as unbiased;
            unbiased! { () = write => {}, () = watch => {} }
        });
        assert!(2 < sim.recovery(Duration::from_secs(20)).seeds(0..10).check_determinism().try_run().unwrap().runs);
    }

    fn a_thread_is_named() {
        let failure = failure_of(|_| async { Ok(tokio::task::spawn_blocking(|| ()).await?) });
        assert_says(&failure, "incomplete", "app starts a thread");
    }

    fn a_real_socket_is_named() {
        // The harness rejects the call, so it reaches no socket.
        let failure = failure_of(|_| async { Ok(tokio::net::TcpStream::connect("127.0.0.1:1").await.map(drop)?) });
        assert_says(&failure, "incomplete", "app connects to the real address 127.0.0.1:1");
    }

    fn runs_that_differ_are_named() {
        let failure = failure_of(|me| async move {
            Members::of(&me).next().await.put("process", std::process::id().to_string(), None).await?;
            Ok(())
        });
        assert_says(&failure, "nondeterminism", "put process");
    }

    fn a_panic_in_any_task_fails_the_run() {
        let failure = failure_of(|_| async {
            tokio::spawn(async { panic!("\u{1b}[31mred") });
            std::future::pending().await
        });
        assert_says(&failure, "exit", "app panicked at sim/test/tests/gallery/harness.rs");
        assert_says(&failure, "exit", "(\\u{1b}[31mred)");
    }

    fn a_program_that_never_connects_does_not_pass() {
        assert_says(&failure_of(|_| async { Ok(()) }), "incomplete", "never connected");
    }

    fn a_condition_that_is_never_true_fails_the_test() {
        let failure = failure_of(|me| async move {
            me.sometimes("the key exists", Members::of(&me).next().await.get("a", None).await.is_ok_and(|it| it.count() == 1));
            Ok(())
        });
        assert_says(&failure, "sometimes", "\"the key exists\" was not true in any of 3 runs");
    }

    fn aimed_faults_need_no_seeds() {
        let failure = crate::repeated_write::sim(false).aim().seeds(0..0).try_run().unwrap_err();
        assert!(failure.check == "once" && failure.run.starts_with("aimed-") && failure.steps == 1, "{failure}");
    }

    fn a_step_that_finds_no_call_does_not_pass() {
        let path = format!("{}/no-call.toml", env!("CARGO_TARGET_TMPDIR"));
        let text = "scn = 2\nname = 'no-call'\n[[step]]\nat = '0s'\ndo = 'lose_response'\nkey = 'other/'";
        if !std::fs::exists(&path).unwrap() {
            std::fs::write(&path, text).unwrap();
        }
        let failure = crate::repeated_write::sim(false).scenario(&path).try_run().unwrap_err();
        assert_says(&failure, "incomplete", "step lose_response1 was not carried out");
    }

    fn a_failure_replays_from_its_file() {
        let failure = crate::repeated_write::sim(false).shrink_time(Duration::from_secs(1)).try_run().unwrap_err();
        let mut test = std::process::Command::new(std::env::current_exe().unwrap());
        test.args(["--exact", "wrong::repeated_write", "--ignored", "--nocapture"]);
        let output = test.env("EVENKEEL_REPLAY", failure.repro.unwrap()).output().unwrap();
        assert!(String::from_utf8_lossy(&output.stdout).contains(&failure.message), "{output:?}");
        assert!(std::fs::read_to_string(failure.page.unwrap()).unwrap().contains("changed the store twice"));
    }

    fn a_repeated_write_needs_no_assertion() {
        warns(Sim::new().program("app", 1, |me| async move {
            let mut members = Members::of(&me);
            loop {
                let job = format!("jobs/{}", unique());
                while members.next().await.put(job.as_str(), "new", None).await.is_err() {}
            }
        }).deny("repeated-write", "jobs/"), "repeated-write");
    }

    fn a_hang_needs_no_assertion() {
        warns(worker(u32::MAX), "stalled");
    }

    fn finished_work_is_no_hang() {
        worker(40).seeds(0..5).strict().run();
    }

    fn a_cache_that_never_goes_back_is_found_by_a_restore() {
        let writer = |me: Instance| async move {
            let mut members = Members::of(&me);
            loop {
                let _ = members.next().await.put(format!("{ROUTES}{}", unique()), "", None).await;
                pause(200).await;
            }
        };
        // No route is ever deleted, so merging is harmless under every other fault.
        let cache = |me: Instance| async move {
            let (mut members, mut routes) = (Members::of(&me), std::collections::BTreeMap::new());
            loop {
                if let Ok(list) = members.next().await.get(ROUTES, Some(etcd_client::GetOptions::new().with_prefix())).await {
                    routes.extend(list.kvs().iter().map(|kv| (kv.key().to_vec(), kv.value().to_vec())));
                    me.view(ROUTES, &routes);
                }
                pause(200).await;
            }
        };
        let sim = Sim::new().program("writer", 1, writer).program("cache", 1, cache);
        assert_says(&sim.shrink_time(Duration::ZERO).try_run().unwrap_err(), "view", "instead of merging the list");
    }

    fn an_unfenced_write_needs_no_assertion() {
        warns(Sim::new().program("app", 2, |me| async move {
            let mut members = Members::of(&me);
            loop {
                let mut client = members.next().await;
                let Ok(Some((lease, _))) = try_acquire(&mut client, "leader", me.name(), 2).await else { continue };
                while renew(&mut client, lease).await.is_ok() {
                    pause(500).await;
                    let _ = client.put("state", unique().to_string(), None).await;
                }
            }
        }), "unfenced-write");
    }
}

/// A program that idles after its jobs, or after its first error.
fn worker(jobs: u32) -> Sim {
    Sim::new().program("app", 1, move |me| async move {
        let mut client = Members::of(&me).next().await;
        for job in 0..jobs {
            if client.put(format!("jobs/{job}"), "done", None).await.is_err() {
                break;
            }
            pause(300).await;
        }
        std::future::pending::<()>().await;
    })
}
