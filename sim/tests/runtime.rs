//! Tests the simulated runtime and the server's I/O traits that are implemented on it.
#![cfg(madsim)]
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "measures, and shows that maps follow the seed"
)]

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel::config::Config;
use evenkeel::config::capacity::Capacity;
use evenkeel::env::{Clock, Inbound, MessageKind, Peer};
use evenkeel_client::Duplex;
use evenkeel_disk_model::{Crash, Keep, Pace};
use evenkeel_raft::NodeId;
use evenkeel_scenario::Decisions;
use evenkeel_sim::env::clock::SimClock;
use evenkeel_sim::env::disk::SimDisk;
use evenkeel_sim::env::net::{ClientFault, End, NetEvent, Quality, Side, SimNet};
use evenkeel_sim::env::rng::Draws;
use evenkeel_sim::env::runtime::*;
use evenkeel_sim::env::timer::SimTime;
use evenkeel_storage::{OpenMode, ReadFor};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const MS: Duration = Duration::from_millis(1);

fn simulate<T: Send + 'static, Fut: Future<Output = T> + 'static>(
    seed: u64,
    world: impl FnOnce() -> Fut + Send + 'static,
) -> T {
    run(RuntimeOptions { seed, limit: Duration::from_secs(3600) }, world)
}

fn draws() -> Draws {
    Draws::new(Decisions::new(1))
}

#[test]
fn alarms_go_off_at_their_nanosecond() {
    simulate(1, || async {
        let time = SimTime::current();
        for nanos in [1, 999, 50_000, 1_500_000] {
            let start = time.now();
            time.sleep(Duration::from_nanos(nanos)).await;
            let late = (time.now() - start).as_nanos() as u64 - nanos;
            assert!(late < 1_000, "{nanos} ns were {late} ns late");
        }
    });
}

fn keys_of_a_map() -> Vec<u64> {
    (0..20).map(|i| (i, i)).collect::<HashMap<_, _>>().into_keys().collect()
}

#[test]
fn a_salt_reorders_maps_and_leaves_the_runs_own_randomness_alone() {
    let look = |salt| {
        let options = RuntimeOptions { seed: 5, limit: Duration::from_secs(1) };
        run_salted(options, salt, || async { (keys_of_a_map(), madsim::rand::random::<u64>()) })
    };
    let plain = look(0);
    let salted = look(7);
    let other = look(8);
    assert_eq!(look(7), salted);
    assert_ne!(salted.0, plain.0);
    assert_ne!(salted.0, other.0);
    assert_eq!((salted.1, other.1), (plain.1, plain.1));
}

#[test]
fn maps_of_the_standard_library_follow_the_seed() {
    let order = |seed| {
        simulate(seed, || async { (0..20).map(|i| (i, i)).collect::<HashMap<_, _>>().into_keys().collect::<Vec<_>>() })
    };
    assert_eq!(order(5), order(5));
    assert_ne!(order(5), order(6));
}

#[test]
fn a_sync_takes_simulated_time_and_a_crash_ends_it() {
    simulate(1, || async {
        let disk = SimDisk::new("n1", &draws(), Pace::of_syncs(MS * 10..MS * 10));
        let mount = disk.mount();
        let file = mount.open("f", OpenMode::Create).await.unwrap();
        let time = SimTime::current();
        mount.sync_dir("").await.unwrap();
        let start = time.now();
        file.write_at_and_sync(0, Bytes::from_static(b"hello")).await.unwrap();
        assert_eq!((time.now() - start).as_millis(), 10);
        assert!(disk.is_durable("f", 0, 5));

        disk.set_faults(|faults| faults.stuck = true);
        let stuck = tokio::spawn(file.write_at_and_sync(5, Bytes::from_static(b" lost")));
        time.sleep(MS * 100).await;
        disk.crash(Crash::PowerLoss(Keep::Nothing));
        assert!(stuck.await.unwrap().is_err());
        assert!(file.write_at(0, Bytes::from_static(b"late")).await.is_err());

        let file = disk.mount().open("f", OpenMode::Read).await.unwrap();
        assert_eq!(file.len().await.unwrap(), 5);
        let start = time.now();
        disk.set_faults(|faults| faults.slow_read = Some(MS * 8..MS * 8));
        let found = file.read(vec![0..5, 1..3, 4..6], ReadFor::One).await;
        let found: Vec<_> = found.into_iter().map(|bytes| bytes.ok()).collect();
        assert_eq!(found, [Some(Bytes::from_static(b"hello")), Some(Bytes::from_static(b"el")), None]);
        assert_eq!((time.now() - start).as_millis(), 24);
    });
}

#[test]
fn a_sync_nobody_waits_for_still_happens() {
    simulate(1, || async {
        let disk = SimDisk::new("n1", &draws(), Pace::of_syncs(MS..MS));
        let mount = disk.mount();
        let file = mount.open("f", OpenMode::Create).await.unwrap();
        mount.sync_dir("").await.unwrap();
        drop(file.write_at_and_sync(0, Bytes::from_static(b"x")));
        assert!(!disk.is_durable("f", 0, 1));
        SimTime::current().sleep(MS * 2).await;
        assert!(disk.is_durable("f", 0, 1));
    });
}

#[test]
fn messages_arrive_in_order_with_their_latency_and_not_at_dead_processes() {
    simulate(1, || async {
        let quality = Quality { latency: MS * 3..MS * 5, ..Quality::default() };
        let seen = Arc::new(std::sync::Mutex::new(Vec::new()));
        let log = seen.clone();
        let tap = move |event: &NetEvent<'_>| {
            if let NetEvent::Arrived { taken, .. } = event {
                log.lock().unwrap().push(*taken);
            }
        };
        let net = SimNet::start(&draws(), quality, Box::new(tap));
        let n1 = NodeId(1);
        let n2 = NodeId(2);
        net.add(n1, "n1");
        net.add(n2, "n2");
        let sender = net.plug(n1);
        let receiver = net.plug(n2);
        let (inbox, mut mail) = evenkeel::env::queue::queue(evenkeel::env::queue::Limits { items: 8, bytes: 1 << 20 });
        receiver.start(n2, 1, inbox);
        sender.send(n2, MessageKind::Append, Bytes::from_static(b"to a non-member"));
        sender.set_peers(vec![Peer { id: n2, urls: Vec::new() }]);
        let time = SimTime::current();
        let mut last = Duration::ZERO;
        for n in 0..5u8 {
            sender.send(n2, MessageKind::Append, Bytes::copy_from_slice(&[n]));
            time.sleep(MS / 10).await;
        }
        for n in 0..5u8 {
            let Some(Inbound::Message { from, bytes }) = mail.recv().await else { panic!("no message") };
            assert_eq!((from, &bytes[..]), (n1, &[n][..]));
            assert!(last <= time.now());
            last = time.now();
            assert!(MS * 3 <= last);
            assert!(last <= MS * 7);
        }

        for _ in 0..20 {
            sender.send(n2, MessageKind::Append, Bytes::from_static(b"x"));
        }
        time.sleep(MS * 10).await;
        assert_eq!(seen.lock().unwrap().iter().filter(|taken| !**taken).count(), 12, "the inbox holds eight");
        net.unplug(n2, evenkeel_sim::env::net::End::Silent);
        sender.send(n2, MessageKind::Append, Bytes::from_static(b"y"));
        receiver.set_peers(vec![Peer { id: n1, urls: Vec::new() }]);
        receiver.send(n1, MessageKind::Append, Bytes::from_static(b"from the dead"));
        time.sleep(MS * 10).await;
        assert_eq!(net.counters().of(MessageKind::Append).sent, 26);
        assert_eq!(net.counters().of(MessageKind::Append).dead, 1);
    });
}

#[test]
fn a_clock_bends_sleeps_also_those_under_way() {
    simulate(1, || async {
        let clock = SimClock::new(0);
        let time = SimTime::current();
        clock.set_drift(-500_000);
        let start = time.now();
        clock.sleep(MS * 10).await;
        assert_eq!((time.now() - start).as_millis(), 20);
        let start = time.now();
        let sleep = tokio::spawn(clock.sleep(MS * 100));
        time.sleep(MS * 100).await;
        clock.set_drift(0);
        sleep.await.unwrap();
        assert_eq!((time.now() - start).as_millis(), 150);
        assert_eq!(clock.monotonic().as_millis(), 10 + 50 + 50);
    });
}

const MEMBER: NodeId = NodeId(1);
const URL: &str = "http://n1";

/// A network, a client's end of a connection, and the member's.
async fn connected() -> (SimNet, Box<dyn Duplex>, Box<dyn Duplex>) {
    let net = SimNet::start(&draws(), Quality::default(), Box::new(|_| {}));
    net.add(MEMBER, "n1");
    let mut port = net.plug(MEMBER).listen(URL).unwrap();
    let client = net.streams().connector(None, None).connect(URL).await.unwrap();
    (net, client, port.recv().await.unwrap().io)
}

/// What comes within a simulated minute.
async fn heard(end: &mut Box<dyn Duplex>) -> String {
    match tokio::time::timeout(MS * 60_000, end.read_u8()).await {
        Ok(Ok(byte)) => char::from(byte).to_string(),
        Ok(Err(error)) => format!("{:?}", error.kind()),
        Err(_) => "silence".to_owned(),
    }
}

#[test]
fn bytes_come_in_order_and_in_pieces_and_a_writer_waits_for_its_reader() {
    simulate(1, || async {
        let (_net, mut client, mut member) = connected().await;
        let sent: Bytes = (0..1_000_000).map(|n| (n % 251) as u8).collect();
        let mut left = sent.clone();
        let writer = tokio::spawn(async move {
            let mut sizes = std::collections::BTreeSet::new();
            while !left.is_empty() {
                let count = client.write(&left[..left.len().min(20)]).await.unwrap();
                sizes.insert(left.split_to(count).len());
            }
            sizes.len()
        });
        SimTime::current().sleep(MS * 1000).await;
        assert!(!writer.is_finished());
        let mut read = Vec::new();
        member.read_to_end(&mut read).await.unwrap();
        assert!(read == sent);
        assert_eq!(writer.await.unwrap(), 20);
    });
}

#[test]
fn a_cut_holds_one_way_back_and_a_lost_connection_is_silent_until_it_is_reset() {
    simulate(1, || async {
        for (trouble, expected) in [
            (ClientFault::Cut(Side::Client), ["silence", "a", "q", "silence"]),
            (ClientFault::Slow(Side::Member, MS * 90_000..MS * 90_000), ["q", "silence", "silence", "a"]),
            (ClientFault::Lost, ["silence", "silence", "ConnectionReset", "ConnectionReset"]),
        ] {
            let (net, mut client, mut member) = connected().await;
            client.write_all(b"q").await.unwrap();
            net.streams().start_fault(MEMBER, trouble);
            member.write_all(b"a").await.unwrap();
            assert_eq!([heard(&mut member).await, heard(&mut client).await], expected[..2]);
            net.streams().end_faults(MEMBER, |_| true);
            assert_eq!([heard(&mut member).await, heard(&mut client).await], expected[2..]);
        }
    });
}

#[test]
fn a_killed_process_closes_and_a_machine_without_power_is_silent_until_it_is_back() {
    simulate(1, || async {
        for (end, expected) in [(End::Refused, ["a", "UnexpectedEof"]), (End::Silent, ["silence", "ConnectionReset"])] {
            let (net, mut client, mut member) = connected().await;
            member.write_all(b"a").await.unwrap();
            net.unplug(MEMBER, end);
            drop(member);
            client.write_all(b"q").await.unwrap();
            assert_eq!(heard(&mut client).await, expected[0]);
            let dialled = tokio::time::timeout(MS * 1000, net.streams().connector(None, None).connect(URL)).await;
            assert_eq!(dialled.ok().map(|told| told.is_err()), (end == End::Refused).then_some(true));
            net.plug(MEMBER);
            assert_eq!(heard(&mut client).await, expected[1]);
        }
    });
}

#[test]
fn a_throttled_connection_takes_time_by_size_until_the_fault_ends() {
    simulate(1, || async {
        let (net, mut client, mut member) = connected().await;
        let time = SimTime::current();
        let mut read = vec![0; 50_000];
        net.streams().start_fault(MEMBER, ClientFault::Throttle(Side::Client, 10_000));
        let start = time.now();
        client.write_all(&[7; 100_000]).await.unwrap();
        member.read_exact(&mut read).await.unwrap();
        let throttled = time.now() - start;
        assert!((MS * 5_000..MS * 7_000).contains(&throttled), "{throttled:?}");
        net.streams().end_faults(MEMBER, |_| true);
        member.read_exact(&mut read).await.unwrap();
        assert!(time.now() - start < throttled + MS * 10);
    });
}

#[test]
fn a_cut_link_holds_back_only_the_clients_that_are_located_behind_it() {
    use evenkeel_sim::env::net::{Effect, Kinds, Rule};
    simulate(1, || async {
        let net = SimNet::start(&draws(), Quality::default(), Box::new(|_| {}));
        let beside = NodeId(2);
        net.add(MEMBER, "n1");
        net.add(beside, "n2");
        let mut port = net.plug(MEMBER).listen(URL).unwrap();
        for (location, expected) in [(beside, ["silence", "q"]), (MEMBER, ["q", "silence"])] {
            let connector = net.streams().connector_at(location, &[], None);
            let mut client = connector.connect(URL).await.unwrap();
            let mut member = port.recv().await.unwrap().io;
            client.write_all(b"q").await.unwrap();
            let cut = net.add_rule(Rule { from: beside, to: MEMBER, kinds: Kinds::ALL, effect: Effect::Cut });
            assert_eq!(heard(&mut member).await, expected[0]);
            let dialled = tokio::time::timeout(MS * 1000, connector.connect(URL)).await;
            assert_eq!(dialled.is_ok(), location == MEMBER);
            net.remove_rule(cut);
            assert_eq!(heard(&mut member).await, expected[1]);
        }
    });
}

#[test]
fn every_limit_for_clients_can_be_set() {
    let mut config = Config::default();
    for limit in evenkeel_sim::catalog::limits::all() {
        evenkeel_sim::cluster::simulated::limits::set_one(limit.name, limit.least, &mut config);
    }
    // Only real sockets are counted as connections. `server/tests/api/transport` tests that limit.
    let Capacity { client_connections, .. } = Capacity::DEFAULT;
    let lowered = format!("{:#?}", Capacity { client_connections: client_connections - 1, ..config.capacity });
    let defaults = format!("{:#?}", Capacity::DEFAULT);
    let unchanged: Vec<&str> = defaults.lines().filter(|line| line.contains(':') && lowered.contains(line)).collect();
    assert_eq!(unchanged, [""; 0], "add these to `ELSEWHERE`, so that generated scenarios lower them");
}
