//! Reads that find all their rows before they respond: transactions, and ranges that are sorted or filtered.

use evenkeel_auth::Caller;
use evenkeel_mvcc::{RangeQuery, Response as Applied, Txn};

use super::KvService;
use super::response::{Found, Values};
use crate::error::RequestError;
use crate::state::auth::needs::Needs;
use crate::state::{lookup, to_wire};
use crate::transport::CallInfo;

#[derive(Clone, Copy)]
pub(super) enum Read<'a> {
    Range(&'a RangeQuery),
    Txn(&'a Txn),
}

impl KvService {
    /// Looks up the rows in the current state. Their values are pinned if the read is long, or if `must_pin` is set
    /// because a value was freed during the first attempt.
    pub(super) async fn look(
        &self,
        read: Read<'_>,
        (caller, request): (&Caller, &(impl Needs + Sync)),
        call_info: &CallInfo,
        must_pin: bool,
    ) -> Result<Found, RequestError> {
        let bytes = match read {
            Read::Range(query) => self.demand(call_info).range(query).bytes(),
            Read::Txn(txn) => self.demand(call_info).txn(txn).bytes(),
        };
        let memory = call_info.allowance.rows(&self.context, bytes).await?;
        let turn = match read {
            Read::Range(query) => self.long_reads.range(query, false).await,
            Read::Txn(txn) => self.long_reads.txn(txn).await,
        };
        let (store, hold) = self.view(caller, request, must_pin || turn.is_long())?;
        let reader = self.shared.values();
        let looked = turn.work(async {
            let result = match read {
                Read::Range(query) => lookup::range(&store, query, reader).await.map(|found| found.map(Applied::Range)),
                Read::Txn(txn) => lookup::read_only_txn(&store, txn, reader).await,
            };
            let response = result.map_err(|error| to_wire::unreadable_pinned(&error))??;
            let values = if hold.is_some() { Values::Pinned(reader.pin_shown(&response)) } else { Values::Unpinned };
            Ok(Found { response, header: self.consensus.header(store.revision().0), values, memory })
        });
        looked.await
    }
}
