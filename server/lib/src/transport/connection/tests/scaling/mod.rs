//! Runs each operation and background task at the sizes N and 10 N, and fails if its cost grows faster than it must.
//!
//! Costs are counted, not timed. *Work* is the sum of the steps of the cores' searches, the allocations and the system calls.
//! *Memory* is the peak of the bytes that the operation has allocated. A search in a collection of the standard library that
//! allocates nothing is not seen. To add a case, add a row to [`CASES`]. The test prints the table with `--nocapture`.

mod member;

use std::sync::atomic::Ordering;

use evenkeel_raft::mutant::Mutants;
use evenkeel_types::thresholds::steps;
use futures_util::future::LocalBoxFuture;

use member::Member;

const SMALL: usize = 300;
/// Costs are compared after these are added, because a cost near zero varies by any factor.
const SLACK: Cost = Cost { work: 100, bytes: 64 << 10 };
/// Marks the process in which the cases run.
const ALONE: &str = "EVENKEEL_SCALING_ALONE";

/// How a cost may grow with the size.
#[derive(Clone, Copy, Debug)]
enum Growth {
    Constant,
    Linear,
}

impl Growth {
    /// The factor that is allowed for ten times the size. It leaves room for a logarithm.
    fn factor(self) -> f64 {
        match self {
            Growth::Constant => 2.0,
            Growth::Linear => 20.0,
        }
    }
}

struct Cost {
    work: u64,
    bytes: u64,
}

type Step = for<'a> fn(&'a mut Member) -> LocalBoxFuture<'a, ()>;

struct Case {
    name: &'static str,
    prepare: Step,
    run: Step,
    work: Growth,
    memory: Growth,
}

/// Each row has a method of [`Member`] that creates N of something, the methods to measure then, and their growth of work and memory.
macro_rules! cases {
    ($($prepare:ident { $($run:ident: $work:ident, $memory:ident;)+ })+) => {
        &[$($(Case {
            name: concat!(stringify!($prepare), ": ", stringify!($run)),
            prepare: |member| Box::pin(member.$prepare()),
            run: |member| Box::pin(member.$run()),
            work: Growth::$work,
            memory: Growth::$memory,
        }),+),+]
    };
}

/// The cases of a group run in turn on one member.
const CASES: &[Case] = cases! {
    keys {
        put: Constant, Constant;
        get: Constant, Constant;
        update: Constant, Constant;
        first_page: Constant, Constant;
        count_keys: Constant, Constant;
        status: Constant, Constant;
        list: Linear, Linear;
        list_as_stream: Linear, Linear;
        list_by_value: Linear, Linear;
        last_modified_key: Linear, Constant;
        recently_modified_keys: Linear, Constant;
        compare_all_keys: Linear, Constant;
        hash: Linear, Linear;
        backup: Linear, Linear;
        resume_watch: Linear, Linear;
        resume_watch_of_20_streams: Linear, Linear;
        resume_watch_of_each_key: Linear, Linear;
        restart: Linear, Linear;
        delete_one_key: Constant, Constant;
        delete_all_keys: Linear, Linear;
        compact: Linear, Linear;
        collect_garbage_and_checkpoint: Linear, Linear;
    }
    versions {
        put: Constant, Constant;
        get: Constant, Constant;
        get_old_version: Constant, Constant;
        resume_watch: Linear, Linear;
        hash: Linear, Linear;
        backup: Linear, Linear;
        collect_garbage_and_checkpoint: Linear, Linear;
        restart: Linear, Linear;
        compact: Linear, Linear;
    }
    large_versions {
        restart: Linear, Constant;
    }
    watchers_of_one_key {
        put_and_receive_all: Linear, Linear;
        put_elsewhere: Constant, Constant;
        request_progress: Linear, Constant;
        cancel_all_watchers: Linear, Linear;
    }
    watchers_of_each_key {
        put_and_receive_one: Constant, Constant;
        add_watcher: Constant, Constant;
        delete_all_keys_and_receive_all: Linear, Linear;
    }
    watchers_of_each_prefix {
        put_and_receive_one: Constant, Constant;
        delete_all_keys_and_receive_all: Linear, Linear;
    }
    prefixes_with_recent_changes {
        resume_watch_of_each_key: Linear, Linear;
        resume_watch_of_each_prefix: Linear, Linear;
    }
    streams {
        put_and_receive_one: Constant, Constant;
        add_watcher: Constant, Constant;
        delete_all_keys_and_receive_all: Linear, Linear;
    }
    leases {
        grant_lease: Constant, Constant;
        renew_lease: Constant, Constant;
        put_with_lease: Constant, Constant;
        revoke_lease: Constant, Constant;
        list_leases: Linear, Linear;
        restart: Linear, Linear;
        expire_leases: Linear, Linear;
    }
    keys_of_one_lease {
        put_with_lease: Constant, Constant;
        renew_lease: Constant, Constant;
        list_keys_of_lease: Linear, Linear;
        revoke_lease: Linear, Linear;
    }
    roles {
        get: Constant, Constant;
        put: Constant, Constant;
        put_with_lease: Linear, Constant;
        renew_lease: Linear, Constant;
        add_role: Linear, Linear;
    }
    connections {
        put: Constant, Constant;
        get: Constant, Constant;
        connect_and_get: Constant, Constant;
    }
};

fn groups(cases: &[Case]) -> impl Iterator<Item = &[Case]> {
    cases.chunk_by(|one, next| one.name.split(':').next() == next.name.split(':').next())
}

/// Returns the cost of each case at one size.
fn measure(cases: &[Case], size: usize, mutants: Mutants) -> Vec<Cost> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let _entered = runtime.enter();
    let mut costs = Vec::new();
    for group in groups(cases) {
        let mut member = runtime.block_on(Member::start(size, mutants));
        runtime.block_on((group[0].prepare)(&mut member));
        for case in group {
            let calls = |member: &Member| member.bench.counts.calls.swap(0, Ordering::Relaxed);
            let _ = (steps::take(), calls(&member));
            let allocated = allocation_counter::measure(|| runtime.block_on((case.run)(&mut member)));
            let work = steps::take() as u64 + allocated.count_total + calls(&member);
            costs.push(Cost { work, bytes: allocated.bytes_max });
        }
        runtime.block_on(member.stop());
    }
    costs
}

#[test]
#[cfg_attr(not(debug_assertions), ignore = "only a build with debug assertions counts steps")]
#[allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "the test starts itself again")]
fn no_cost_grows_faster_than_its_input_and_result() {
    // The steps are counted for the whole process, so no other test may run in it.
    if std::env::var_os(ALONE).is_none() {
        let program = std::env::current_exe().unwrap();
        let test = std::thread::current();
        let arguments = ["--exact", test.name().unwrap(), "--nocapture"];
        let output = std::process::Command::new(program).args(arguments).env(ALONE, "1").output().unwrap();
        let text = [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap()).concat();
        println!("{text}");
        return assert!(output.status.success() && text.contains("1 passed"));
    }
    let found = too_fast(CASES, Mutants::NONE);
    assert!(found.is_empty(), "{found:#?}");
    #[cfg(feature = "mutants")]
    {
        let restart = groups(CASES).find(|group| group[0].name == "large_versions: restart").unwrap();
        assert_eq!(too_fast(restart, Mutants::NONE.with(evenkeel_raft::Mutant::StartLoadsAllEntries)).len(), 1);
    }
}

/// Prints the costs, and describes those that grow faster than they may.
fn too_fast(cases: &[Case], mutants: Mutants) -> Vec<String> {
    let mut too_fast = Vec::new();
    println!("\n{:<60} {:>21} {:>23}", "", "work at N and 10 N", "bytes at N and 10 N");
    for ((case, small), large) in
        cases.iter().zip(measure(cases, SMALL, mutants)).zip(measure(cases, 10 * SMALL, mutants))
    {
        println!("{:<60} {:>10} {:>10} {:>11} {:>11}", case.name, small.work, large.work, small.bytes, large.bytes);
        let work = ("work", case.work, (large.work + SLACK.work) as f64 / (small.work + SLACK.work) as f64);
        let memory = ("memory", case.memory, (large.bytes + SLACK.bytes) as f64 / (small.bytes + SLACK.bytes) as f64);
        for (what, growth, factor) in [work, memory].into_iter().filter(|(_, growth, factor)| growth.factor() < *factor)
        {
            too_fast.push(format!("{}: {factor:.1} times the {what}, which must be {growth:?}", case.name));
        }
    }
    too_fast
}
