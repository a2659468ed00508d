//! Tests of the order in which reservations are served, and of the sizes of the pools.

use futures_util::FutureExt;
use futures_util::future::BoxFuture;

use super::*;

const MIB: usize = 1 << 20;
/// Too large for the spare parts.
const UNIT: usize = 4 * MIB;

fn queued(account: &Arc<Account>, bytes: usize) -> BoxFuture<'static, Reservation> {
    let mut waiting = account.clone().reserve(Pool::Large, bytes).boxed();
    assert!((&mut waiting).now_or_never().is_none());
    waiting
}

#[test]
fn a_modest_connection_overtakes_a_greedy_one_and_all_bytes_come_back() {
    let budget = Budget::new(16 * UNIT, None);
    let greedy = budget.account();
    let modest = budget.account();
    let all = greedy.try_reserve(Pool::Large, 4 * UNIT).unwrap();
    let mut first = queued(&greedy, 3 * UNIT);
    let abandoned = queued(&greedy, UNIT);
    let mut last = queued(&modest, 2 * UNIT);
    assert!(greedy.contends_for(Pool::Large) && !greedy.contends_for(Pool::Rows));
    drop((abandoned, all));
    assert!((&mut first).now_or_never().is_none());
    let mut served = (&mut last).now_or_never().unwrap();
    served.resize(UNIT);
    assert_eq!(budget.used.load(Relaxed), 4 * UNIT, "the greedy one is granted what was freed");
    drop((first, served));
    assert_eq!((budget.used.load(Relaxed), budget.queue(Pool::Large).shared.used), (0, 0));
}

#[test]
fn after_a_stall_new_reservations_overtake_only_a_long_queue() {
    for (length, is_overtaken) in [(2, false), (5, true)] {
        let budget = Budget::new(16 * UNIT, None);
        let accounts = Vec::from_iter((0..=length).map(|_| budget.account()));
        let stalled = budget.account().try_reserve(Pool::Large, 4 * UNIT).unwrap();
        let mut old = Vec::from_iter(accounts[1..].iter().map(|account| queued(account, 4 * UNIT)));
        budget.let_new_calls_pass(Pool::Large);
        let mut new = queued(&accounts[0], 4 * UNIT);
        drop(stalled);
        assert_eq!((&mut new).now_or_never().is_some(), is_overtaken);
        let next = if is_overtaken { length - 1 } else { 0 };
        assert!((&mut old[next]).now_or_never().is_some());
        drop((old, new));
        assert_eq!(budget.used.load(Relaxed), 0);
    }
}

#[test]
fn a_reservation_larger_than_its_pool_is_not_starved_by_smaller_ones() {
    let budget = Budget::new(16 * UNIT, None);
    let large = budget.account();
    let steady = budget.account();
    let mut held = steady.try_reserve(Pool::Large, UNIT).unwrap();
    let mut waiting = queued(&large, 6 * UNIT);
    let overtook =
        (0..100).map_while(|_| steady.clone().reserve(Pool::Large, UNIT).now_or_never().map(|next| held = next));
    assert!((1..6).contains(&overtook.count()));
    drop(held);
    assert_eq!((&mut waiting).now_or_never().unwrap().bytes(), 6 * UNIT);
}

#[test]
fn small_reservations_never_wait_for_large_ones_and_do_not_delay_them() {
    let budget = Budget::new(16 * UNIT, None);
    let slow = budget.account();
    let modest = budget.account();
    let all = slow.try_reserve(Pool::Large, 4 * UNIT).unwrap();
    let mut large = queued(&slow, 4 * UNIT);
    assert!((0..1_000).all(|_| modest.try_reserve(Pool::Large, 200_000).is_some()));
    let medium = modest.try_reserve(Pool::Large, 2 * MIB).unwrap();
    let small = Vec::from_iter(std::iter::from_fn(|| modest.try_reserve(Pool::Large, MIB / 4)));
    assert_eq!(small.len(), 4, "a sixteenth of the pool");
    let mut next = queued(&modest, MIB / 4);
    let abandoned = queued(&modest, MIB / 4);
    drop((small, abandoned));
    let next = (&mut next).now_or_never().unwrap();
    drop(all);
    assert_eq!((&mut large).now_or_never().unwrap().bytes(), 4 * UNIT);
    drop((next, medium));
    let queue = budget.queue(Pool::Large);
    assert!(queue.diverted.is_empty() && queue.spare.iter().all(|spare| spare.used == 0));
    assert_eq!((budget.used.load(Relaxed), queue.shared.used), (0, 0));
}

#[test]
fn the_limit_allows_for_oversized_reservations_only_while_they_last() {
    let budget = Budget::new(8 * MIB, None);
    let account = budget.account();
    let is_within_limit = || budget.usage().iter().all(|usage| usage.limit.is_none_or(|limit| usage.value <= limit));
    let fill = |pool| [2 * MIB, 2 * MIB, MIB / 2].map(|bytes| account.try_reserve(pool, bytes).unwrap());
    let reservations = [Pool::Rows, Pool::Large].map(fill);
    assert!(8 * MIB < budget.used.load(Relaxed) && is_within_limit());
    let oversized = account.try_reserve(Pool::Requests, 6 * MIB).unwrap();
    assert!(is_within_limit());
    drop((reservations, oversized));
    drop(account.charge(9 * MIB));
    assert!(!is_within_limit());
}

#[test]
fn backups_fit_into_a_budget_that_other_clients_have_filled() {
    for (limit, expected) in [(32 * MIB, 1), (128 * MIB, 4), (1024 * MIB, 4)] {
        let budget = Budget::new(limit, None);
        let clients = Vec::from_iter((0..64).map(|_| budget.account()));
        let operator = budget.account();
        let bytes = SMALL_BYTES;
        let charge = |client| Vec::from_iter(std::iter::from_fn(|| Account::try_charge(client, bytes)));
        let fill = |pool| Vec::from_iter(std::iter::from_fn(|| clients[0].try_reserve(pool, bytes)));
        let _held = ([Pool::Requests, Pool::Rows, Pool::Large].map(fill), Vec::from_iter(clients.iter().map(charge)));
        assert!(budget.is_crowded());
        let backups = Vec::from_iter(std::iter::from_fn(|| operator.try_reserve(Pool::Backups, BACKUP_BYTES)));
        assert_eq!(backups.len(), expected);
        assert!(budget.used.load(Relaxed) <= limit, "a budget of {limit}");
    }
}

#[test]
fn reservations_that_follow_charges_stay_within_the_budget() {
    const BUDGET: usize = 64 * MIB;
    for charged in (0..=BUDGET * 7 / 8).step_by(BUDGET / 16) {
        let budget = Budget::new(BUDGET, None);
        let account = budget.account();
        let _charge = account.charge(charged);
        let fill = |pool| Vec::from_iter(std::iter::from_fn(|| account.try_reserve(pool, UNRESERVED_BYTES)));
        let pools = [Pool::Requests, Pool::Rows, Pool::Large].map(fill);
        assert!(budget.used.load(Relaxed) <= BUDGET, "after a charge of {charged}");
        assert!(
            charged + budget.backup_bytes() > BUDGET / 5 || BUDGET / 4 <= pools[2].len() * UNRESERVED_BYTES,
            "the pools keep their size"
        );
    }
}

#[test]
fn watchers_shrink_the_pools_but_leave_a_quarter_of_the_budget_to_requests() {
    let budget = Budget::new(64 * UNIT, None);
    let account = budget.account();
    let large_responses = || Vec::from_iter(std::iter::from_fn(|| account.try_reserve(Pool::Large, UNIT))).len();
    let watchers = Vec::from_iter(std::iter::from_fn(|| budget.try_charge_watch(UNIT)));
    assert_eq!((watchers.len(), large_responses(), budget.is_crowded()), (48, 4, false));
    drop(watchers);
    assert_eq!(large_responses(), 16);
}

#[test]
fn a_full_budget_leaves_each_connection_a_small_response_and_its_fair_share() {
    let budget = Budget::new(16 * MIB, None);
    let greedy = budget.account();
    let modest = budget.account();
    let _pools = [Pool::Small, Pool::Large].map(|pool| greedy.try_reserve(pool, 4 * MIB).unwrap());
    let charges = Vec::from_iter(std::iter::from_fn(|| greedy.try_charge(MIB)));
    assert_eq!(charges.len(), 2, "half of what was free");
    let _rest = greedy.charge(3 * MIB);
    assert!(budget.is_crowded() && greedy.try_reserve(Pool::Small, UNIT).is_none());
    assert!(modest.try_reserve(Pool::Small, SMALL_BYTES).is_some() && modest.try_charge(MIB).is_some());
}
