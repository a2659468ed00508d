//! The lease workload. A client grants a lease, attaches keys to it, keeps it alive for a while, and then revokes it or
//! lets it expire. Clients also send requests about other clients' leases.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::sync::atomic::Ordering;
use std::time::Duration;

use evenkeel_check::LeaseId;
use evenkeel_check::history::*;
use futures_util::future::Either;

use super::client::Client;

/// The number of recent leases that are remembered for other clients to use.
const KNOWN_MAX: usize = 16;
/// The first lease ID that clients choose themselves.
const CHOSEN: i64 = 1_000;

/// The leases most recently granted to any client, oldest first.
#[derive(Default)]
pub struct Known(Mutex<VecDeque<LeaseId>>);

impl Known {
    /// Records that `lease` was granted.
    pub fn granted(&self, lease: LeaseId) {
        let mut known = self.0.lock().expect("one thread");
        if known.contains(&lease) {
            return;
        }
        if known.len() == KNOWN_MAX {
            known.pop_front();
        }
        known.push_back(lease);
    }

    fn at(&self, place: u64) -> Option<LeaseId> {
        let known = self.0.lock().expect("one thread");
        known.get(place as usize % known.len().max(1)).copied()
    }
}

impl Client {
    /// Chooses the lease to attach a put to, which may be none.
    pub(super) fn some_lease(&self) -> LeaseId {
        let share = self.group.knobs.attach.0;
        if share <= 0.0 || !self.chance("attach", share) {
            return LeaseId::NONE;
        }
        self.any_lease()
    }

    /// Chooses a recently granted lease, or `LeaseId::NONE` if there is none.
    fn any_lease(&self) -> LeaseId {
        self.shared.leases.at(self.below("which-lease", KNOWN_MAX as u64)).unwrap_or(LeaseId::NONE)
    }

    /// Chooses the ID to request for a new lease. `LeaseId::NONE` lets the server choose.
    fn chosen_lease(&self) -> LeaseId {
        match self.group.knobs.lease_names {
            0 => LeaseId::NONE,
            names => LeaseId(CHOSEN + self.below("lease-name", names) as i64),
        }
    }

    pub(super) fn lease_ttl(&self) -> i64 {
        self.at("lease-ttl", &self.group.knobs.lease_ttl).to_std().as_secs().max(1) as i64
    }

    /// Generates a random lease request, which may concern any client's lease.
    pub(super) fn about_leases(&self) -> Request {
        let chosen = self.chosen_lease();
        let lease = if chosen != LeaseId::NONE && self.chance("lease-any", 0.5) { chosen } else { self.any_lease() };
        match self.below("lease-any", 12) {
            0..2 => Request::LeaseLeases,
            2 if chosen != LeaseId::NONE => Request::LeaseRevoke { lease: chosen },
            3 | 4 if chosen != LeaseId::NONE => Request::LeaseGrant { lease: chosen, ttl: self.lease_ttl() },
            5 => Request::LeaseKeepAlive { lease },
            _ => Request::LeaseTimeToLive { lease, keys: self.chance("lease-any", 0.8) },
        }
    }
}

/// Sends a keep-alive. If the group enables hedging and the request fails or is slow, sends a second one to a newly
/// chosen member. The first successful response is returned.
async fn renew(client: &Client, lease: LeaseId) -> Outcome {
    // Each request has its own task, so it completes even if the other one finishes first.
    let ask = || {
        let client = client.clone();
        let asked = async move { client.call(client.member(), Request::LeaseKeepAlive { lease }).await.1 };
        Box::pin(async { tokio::spawn(asked).await.unwrap_or(Outcome::Unknown(UnknownReason::Cancelled)) })
    };
    let hedge = client.group.knobs.lease_hedge.to_std();
    let first = ask();
    if hedge.is_zero() {
        return first.await;
    }
    let late = Box::pin(client.pause(hedge));
    let first = match futures_util::future::select(first, late).await {
        Either::Left((outcome @ Outcome::Ok(..), _)) => return outcome,
        Either::Left(_) => return ask().await,
        Either::Right(((), first)) => first,
    };
    match futures_util::future::select(first, ask()).await {
        Either::Left((outcome, other)) | Either::Right((outcome, other)) => match outcome {
            Outcome::Ok(..) => outcome,
            _ => other.await,
        },
    }
}

/// Runs the lifecycle of one lease, starting with its grant.
pub async fn keep(client: Client) {
    live(&client).await;
    client.kept[1].fetch_sub(1, Ordering::Relaxed);
}

async fn live(client: &Client) {
    let knobs = &client.group.knobs;
    let requested = client.chosen_lease();
    let ttl = client.lease_ttl();
    let (_, outcome) = client.call(client.member(), Request::LeaseGrant { lease: requested, ttl }).await;
    let (lease, ttl) = match outcome {
        Outcome::Ok(_, Body::LeaseGrant { lease, ttl }) => (lease, ttl),
        // Another client already holds this ID, so both clients use the lease.
        Outcome::DefinitelyNot(Rejection::LeaseExists) => (requested, ttl),
        _ => return,
    };
    for _ in 0..1 + client.below("lease", 2) {
        let put = Put { key: client.key(), value: client.value(), lease, ..Put::default() };
        client.call(client.member(), Request::Put(put)).await;
    }
    for _ in 0..client.at("lease-renewals", &knobs.lease_renewals).round() as u64 {
        let share = client.at("lease-pace", &knobs.lease_renew_at).max(0.0);
        client.pause(Duration::from_secs(ttl.max(1) as u64).mul_f64(share)).await;
        if client.stopped() {
            return;
        }
        let outcome = renew(client, lease).await;
        if let Outcome::Ok(_, Body::LeaseKeepAlive { ttl }) = outcome
            && ttl <= 0
        {
            return;
        }
    }
    match client.below("lease", 3) {
        0 => {
            client.call(client.member(), Request::LeaseRevoke { lease }).await;
        }
        1 => {
            client.call(client.member(), Request::LeaseTimeToLive { lease, keys: true }).await;
        }
        _ => {}
    }
}
