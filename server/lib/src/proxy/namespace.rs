//! `--namespace`: adds a prefix to every key in a request, and removes it from every key in a response.
//!
//! Locks and elections are inside the namespace too. Revisions, compactions, lease IDs, users and snapshots belong to the
//! whole cluster.

use bytes::Bytes;
use evenkeel_proto::mvccpb::{Event, KeyValue};
use evenkeel_proto::{etcdserverpb as pb, v3electionpb as election, v3lockpb as lock};
use pb::request_op::Request;
use pb::response_op::Response;
use prost::Message;
use tonic::Status;

/// The `range_end` that means the end of the key space.
const OPEN_END: &[u8] = &[0];

pub(super) struct Namespace {
    prefix: Bytes,
    /// The first key after all keys with the prefix.
    end: Bytes,
}

fn rewrite<M: Message + Default>(message: Bytes, change: impl FnOnce(&mut M)) -> Result<Bytes, Status> {
    let malformed = |error| Status::internal(format!("grpc: error unmarshalling request: {error}"));
    let mut message = M::decode(message).map_err(malformed)?;
    change(&mut message);
    Ok(message.encode_to_vec().into())
}

impl Namespace {
    pub fn new(prefix: Bytes) -> Namespace {
        let end = match prefix.iter().rposition(|byte| *byte < u8::MAX) {
            Some(last) => [&prefix[..last], &[prefix[last] + 1]].concat().into(),
            None => OPEN_END.into(),
        };
        Namespace { prefix, end }
    }

    pub fn is_set(&self) -> bool {
        !self.prefix.is_empty()
    }

    /// Prefixes a name, which may be empty.
    pub fn name(&self, name: &mut Bytes) {
        *name = [&self.prefix[..], name].concat().into();
    }

    /// Prefixes a key. An empty one stays empty, so that the member rejects it.
    fn key(&self, key: &mut Bytes) {
        if !key.is_empty() {
            self.name(key);
        }
    }

    pub fn range(&self, key: &mut Bytes, range_end: &mut Bytes) {
        self.key(key);
        if *range_end == OPEN_END { *range_end = self.end.clone() } else { self.key(range_end) }
    }

    fn leader(&self, leader: &mut Option<election::LeaderKey>) {
        if let Some(leader) = leader {
            self.name(&mut leader.name);
            self.key(&mut leader.key);
        }
    }

    fn txn(&self, txn: &mut pb::TxnRequest) {
        txn.compare.iter_mut().for_each(|compare| self.range(&mut compare.key, &mut compare.range_end));
        for request in txn.success.iter_mut().chain(&mut txn.failure).flat_map(|op| &mut op.request) {
            match request {
                Request::RequestRange(range) => self.range(&mut range.key, &mut range.range_end),
                Request::RequestPut(put) => self.key(&mut put.key),
                Request::RequestDeleteRange(delete) => self.range(&mut delete.key, &mut delete.range_end),
                Request::RequestTxn(nested) => self.txn(nested),
            }
        }
    }

    /// Converts an encoded request of the method with this name.
    pub fn request(&self, method: &str, request: Bytes) -> Result<Bytes, Status> {
        match method {
            _ if !self.is_set() => Ok(request),
            "Range" | "RangeStream" => {
                rewrite(request, |it: &mut pb::RangeRequest| self.range(&mut it.key, &mut it.range_end))
            }
            "Put" => rewrite(request, |it: &mut pb::PutRequest| self.key(&mut it.key)),
            "DeleteRange" => {
                rewrite(request, |it: &mut pb::DeleteRangeRequest| self.range(&mut it.key, &mut it.range_end))
            }
            "Txn" => rewrite(request, |it| self.txn(it)),
            "Lock" => rewrite(request, |it: &mut lock::LockRequest| self.name(&mut it.name)),
            "Unlock" => rewrite(request, |it: &mut lock::UnlockRequest| self.key(&mut it.key)),
            "Campaign" => rewrite(request, |it: &mut election::CampaignRequest| self.name(&mut it.name)),
            "Leader" | "Observe" => rewrite(request, |it: &mut election::LeaderRequest| self.name(&mut it.name)),
            "Proclaim" => rewrite(request, |it: &mut election::ProclaimRequest| self.leader(&mut it.leader)),
            "Resign" => rewrite(request, |it: &mut election::ResignRequest| self.leader(&mut it.leader)),
            _ => Ok(request),
        }
    }

    /// Removes the prefix. Returns false if the key is outside the namespace.
    fn strip(&self, key: &mut Bytes) -> bool {
        key.starts_with(&self.prefix).then(|| *key = key.slice(self.prefix.len()..)).is_some()
    }

    fn rows<'a>(&self, rows: impl IntoIterator<Item = &'a mut KeyValue>) {
        rows.into_iter().for_each(|row| _ = self.strip(&mut row.key));
    }

    pub fn event(&self, event: &mut Event) {
        self.rows(event.kv.iter_mut().chain(&mut event.prev_kv));
    }

    fn txn_response(&self, txn: &mut pb::TxnResponse) {
        for response in txn.responses.iter_mut().flat_map(|op| &mut op.response) {
            match response {
                Response::ResponseRange(range) => self.rows(&mut range.kvs),
                Response::ResponsePut(put) => self.rows(&mut put.prev_kv),
                Response::ResponseDeleteRange(delete) => self.rows(&mut delete.prev_kvs),
                Response::ResponseTxn(nested) => self.txn_response(nested),
            }
        }
    }

    /// Converts an encoded response of the method with this name.
    pub fn response(&self, method: &str, response: Bytes) -> Result<Bytes, Status> {
        match method {
            _ if !self.is_set() => Ok(response),
            "Range" => rewrite(response, |it: &mut pb::RangeResponse| self.rows(&mut it.kvs)),
            "RangeStream" => rewrite(response, |it: &mut pb::RangeStreamResponse| {
                self.rows(it.range_response.iter_mut().flat_map(|range| &mut range.kvs));
            }),
            "Put" => rewrite(response, |it: &mut pb::PutResponse| self.rows(&mut it.prev_kv)),
            "DeleteRange" => rewrite(response, |it: &mut pb::DeleteRangeResponse| self.rows(&mut it.prev_kvs)),
            "Txn" => rewrite(response, |it| self.txn_response(it)),
            "LeaseTimeToLive" => {
                rewrite(response, |it: &mut pb::LeaseTimeToLiveResponse| it.keys.retain_mut(|key| self.strip(key)))
            }
            "Lock" => rewrite(response, |it: &mut lock::LockResponse| _ = self.strip(&mut it.key)),
            "Campaign" => rewrite(response, |it: &mut election::CampaignResponse| {
                it.leader.iter_mut().flat_map(|it| [&mut it.name, &mut it.key]).for_each(|key| _ = self.strip(key));
            }),
            "Leader" | "Observe" => rewrite(response, |it: &mut election::LeaderResponse| self.rows(&mut it.kv)),
            _ => Ok(response),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_open_range_ends_with_the_namespace() {
        for (prefix, end) in [(&b"a/"[..], &b"a0"[..]), (b"a\xff", b"b"), (b"\xff", b"\0")] {
            let mut key = Bytes::from("k");
            let mut range_end = Bytes::from(OPEN_END);
            Namespace::new(prefix.into()).range(&mut key, &mut range_end);
            assert_eq!((&key[..], &range_end[..]), (&[prefix, b"k"].concat()[..], end));
        }
    }
}
