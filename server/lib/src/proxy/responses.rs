//! Receives responses from members. Every forwarded call and every feed does so here, and reserves the memory first.
//!
//! A member can send only a small flow-control window beyond what is reserved. That would slow down a busy call, so its
//! window grows with the bytes that it has received, as long as memory is available.

use std::sync::Arc;

use bytes::Bytes;
use evenkeel_client::raw::{Call, Relayed, Sender};
use futures_core::stream::BoxStream;
use futures_util::{FutureExt, stream};
use tonic::Status;

use super::Proxy;
use super::clients::{Class, Client, Counted};
use crate::member::budget::Reservation;

/// The size of a response's first part, and the size to which its parts grow.
const PART_BYTES: (usize, usize) = (Relayed::UNARY_WINDOW_BYTES, 256 << 10);
/// The least and the most by which a window is enlarged.
const GROWTH_BYTES: (usize, usize) = (16 << 10, 1 << 20);
/// The enlarged windows of one client, and those of all clients, may take the budget divided by this.
const WINDOW_DIVISORS: [usize; 2] = [64, 8];

pub(super) const TOO_LARGE: &str =
    "evenkeel: the response exceeds half of the proxy's --max-bytes-in-flight; raise it, or request less data";

/// Bytes of a response, and their memory.
pub(super) type Received = (Bytes, Reservation);

/// The responses of one call to a member.
pub(super) struct Responses {
    proxy: Arc<Proxy>,
    client: Client,
    class: Class,
    relayed: Relayed,
    received_bytes: usize,
    /// The growth of the window, as the budget and the totals of [`WINDOW_DIVISORS`] count it.
    growth: (Reservation, [Counted; 2]),
}

impl Responses {
    /// Starts a unary call if there is a `request`, and otherwise a stream.
    pub async fn open(
        proxy: &Arc<Proxy>,
        (client, class): (&Client, Class),
        call: Call<'_>,
        request: Option<&[u8]>,
    ) -> Result<(Sender, Responses), Status> {
        let (sender, relayed) = proxy.members.relay(call, client.lane(class), request).await?;
        let growth = (Reservation::default(), [client.quota.windows.add(0), proxy.windows.add(0)]);
        let proxy = proxy.clone();
        let client = client.clone();
        Ok((sender, Responses { proxy, client, class, relayed, received_bytes: 0, growth }))
    }

    /// Returns the length of the next response, or `None` if the call has succeeded.
    pub async fn next_len(&mut self) -> Result<Option<usize>, Status> {
        Ok(self.relayed.next_len().await?)
    }

    /// Waits for the memory of `len` bytes of a response.
    pub async fn reserve(&self, len: usize) -> Result<Reservation, Status> {
        if self.proxy.budget.largest() < len {
            return Err(Status::resource_exhausted(TOO_LARGE));
        }
        // Removing the namespace makes a copy.
        let copies = 1 + usize::from(self.proxy.namespace.is_set());
        Ok(self.client.reserve(&self.proxy, self.class, copies * len).await?)
    }

    /// Receives some of the bytes that are `left` of a unary response. If memory is short, it takes only what the window
    /// already allows for, so it never waits for another client.
    pub async fn read_part(&mut self, left: usize) -> Result<Received, Status> {
        let least = left.min(PART_BYTES.0);
        let most = left.min(self.received_bytes.clamp(PART_BYTES.0, PART_BYTES.1));
        let memory = (least < most).then(|| self.reserve(most).now_or_never()?.ok()).flatten();
        self.read(if memory.is_some() { most } else { least }, memory.unwrap_or_default()).await
    }

    /// Receives the next `len` bytes of the current response.
    pub async fn read(&mut self, len: usize, memory: Reservation) -> Result<Received, Status> {
        self.grow_window();
        self.received_bytes = self.received_bytes.saturating_add(len);
        Ok((self.relayed.read(len).await?, memory))
    }

    fn grow_window(&mut self) {
        let (memory, totals) = &mut self.growth;
        let wanted = self.received_bytes.min(GROWTH_BYTES.1);
        let fits =
            |(total, divisor): (&Counted, usize)| total.others() + wanted <= self.proxy.config.budget_bytes / divisor;
        let is_due = GROWTH_BYTES.0.max(2 * memory.bytes()) <= wanted && !matches!(self.class, Class::Waits);
        if is_due && totals.iter().zip(WINDOW_DIVISORS).all(fits) && !self.proxy.budget.is_crowded() {
            self.relayed.widen(wanted - memory.bytes());
            totals.iter_mut().for_each(|total| total.set(wanted));
            *memory = self.client.account.charge(wanted);
        }
    }

    /// Returns the complete responses of a stream.
    pub fn messages(self) -> BoxStream<'static, Result<Received, Status>> {
        Box::pin(stream::try_unfold(self, |mut responses| async {
            let Some(len) = responses.next_len().await? else { return Ok(None) };
            let memory = responses.reserve(len).await?;
            Ok(Some((responses.read(len, memory).await?, responses)))
        }))
    }

    /// Waits for the status that follows the response of a unary call.
    pub async fn finish(&mut self) -> Result<(), Status> {
        self.next_len().await?.map_or(Ok(()), |_| Err(Status::internal("the member sent more than one response")))
    }
}
