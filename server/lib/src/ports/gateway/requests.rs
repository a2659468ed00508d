//! The request side of a gateway call: converts the JSON objects of a body to protobuf messages.
//!
//! As in etcd, a call with a single request ignores anything after the first object, and takes an empty body for an empty request.

use std::sync::Arc;

use bytes::Bytes;
use evenkeel_raft::mutant;
use tonic::Status;

use super::schema::Rpc;
use super::values::{Value, Values, too_large};
use super::{Gateway, QUICKLY_CONVERTED_BYTES, json};
use crate::env::block_in_place;
use crate::member::budget::{Account, SMALL_BYTES};
use crate::release::Release;
use crate::transport::connection::{Decoder, too_many_bytes};

/// The memory that one object, array or member of a request can take while it is converted.
const ITEM_BYTES: usize = 768;

/// The decoder of one body.
pub(super) struct Reader {
    gateway: Arc<Gateway>,
    rpc: &'static Rpc,
    account: Arc<Account>,
    values: Values,
    /// The announced length of the body.
    len: Option<usize>,
    received_bytes: usize,
    /// The size for which the connection has reserved memory. It is the largest possible one if the length is unknown.
    admitted_bytes: usize,
    has_request: bool,
}

impl Reader {
    pub fn new(gateway: Arc<Gateway>, rpc: &'static Rpc, account: Arc<Account>, len: Option<usize>) -> Reader {
        let values = Values::new(gateway.json_bytes_max());
        Reader { gateway, rpc, account, values, len, received_bytes: 0, admitted_bytes: 0, has_request: false }
    }

    fn convert(&self, value: &Value) -> Result<Bytes, Status> {
        // The connection has admitted the text, but many small items take far more memory than that.
        let item_bytes = ITEM_BYTES * value.items;
        let unreserved = item_bytes.saturating_sub(self.admitted_bytes.saturating_sub(value.text.len()));
        mutant!(self.gateway.context.config.mutants, GatewayIgnoresReservation, differs unreserved < item_bytes =>
            let unreserved = item_bytes);
        let charge = || self.account.try_charge(unreserved).ok_or_else(too_many_bytes);
        let _memory = (SMALL_BYTES < unreserved).then(charge).transpose()?;
        let bytes = value.text.len() + item_bytes;
        let clock = &*self.gateway.context.env.clock;
        let input = self.rpc.method.input();
        let parse = if self.gateway.context.config.release == Release::V3_5 { json::parse_as_3_5 } else { json::parse };
        let request = block_in_place(clock, QUICKLY_CONVERTED_BYTES < bytes, || parse(&input, &value.text))?;
        match self.gateway.message_bytes_max() {
            most if most < request.len() => Err(too_large(request.len(), most)),
            _ => Ok(request),
        }
    }
}

impl Decoder for Reader {
    fn push(&mut self, data: &[u8]) {
        self.received_bytes = self.received_bytes.saturating_add(data.len());
        self.values.push(data);
    }

    fn next_message(&mut self, has_ended: bool) -> Result<Option<Bytes>, Status> {
        let is_unary = !self.rpc.method.is_client_streaming();
        let most = self.gateway.json_bytes_max();
        match self.values.next()? {
            Some(value) => {
                self.has_request = true;
                mutant!(self.gateway.context.config.mutants, GatewayDropsNextRequest, when 0 < self.buffered() =>
                    self.values = Values::new(most));
                self.convert(&value).map(Some)
            }
            None if is_unary && most < self.received_bytes => Err(too_large(self.received_bytes, most)),
            None if !has_ended => Ok(None),
            None if 0 < self.buffered() => Err(Status::invalid_argument("unexpected EOF")),
            // Such a stream would never send anything, and never end.
            None if !self.has_request && self.rpc.method.name() == "Watch" => {
                Err(Status::invalid_argument("evenkeel: the body contains no watch request"))
            }
            None => Ok(is_unary.then(Bytes::new)),
        }
    }

    fn buffered(&self) -> usize {
        self.values.buffered()
    }

    fn admitted(&mut self, bytes: usize) {
        self.admitted_bytes = bytes;
    }

    fn missing(&self) -> usize {
        let too_many = self.gateway.json_bytes_max() + 1;
        match (self.rpc.method.is_client_streaming(), self.buffered()) {
            (true, 0) => 0,
            (true, buffered) => too_many.saturating_sub(buffered),
            (false, _) => self.len.unwrap_or(too_many).saturating_sub(self.received_bytes),
        }
    }
}
