//! Calls for a proxy, which must know the length of a response before it receives the bytes.

use bytes::{Buf, Bytes};
use tonic::Status;

use super::{Call, Channel, Lane, Receiver, Sender};
use crate::error::{Error, Result};
use crate::link::{LANE_WINDOW_BYTES, PREFIX_BYTES, Shape};

/// The responses of a relayed call. The member can send only a window's worth beyond what the caller has asked for.
/// Dropping this cancels the call.
#[non_exhaustive]
pub struct Relayed {
    receiver: Receiver,
    /// The prefix of the next response, if it has already been read.
    prefix: Option<Bytes>,
}

impl Channel {
    /// Starts an uncompressed call on the connections of `lane`. With a `request`, it is a unary call, which is retried
    /// until its response begins. Without one, it is a stream as in [`Self::stream`].
    pub async fn relay(&self, call: Call<'_>, lane: Lane, request: Option<&[u8]>) -> Result<(Sender, Relayed)> {
        let call = Call { lane: Some(lane), ..call };
        let (receiver, prefix) = self.begin(&call, request.map_or(Shape::Open, Shape::Unary)).await?;
        Ok((receiver.exchange.sender.clone(), Relayed { receiver, prefix: request.map(|_| prefix) }))
    }
}

impl Relayed {
    /// The initial flow-control window of a stream.
    pub const STREAM_WINDOW_BYTES: usize = LANE_WINDOW_BYTES.0;
    /// The initial flow-control window of a unary call.
    pub const UNARY_WINDOW_BYTES: usize = LANE_WINDOW_BYTES.1;

    /// Enlarges the window by `bytes`.
    pub fn widen(&mut self, bytes: usize) {
        self.receiver.exchange.ahead_bytes += bytes;
    }

    /// Returns the length of the next response, or `None` if the call has succeeded. The previous response must have
    /// been read completely.
    pub async fn next_len(&mut self) -> Result<Option<usize>> {
        if self.prefix.is_none() {
            self.prefix = self.receiver.exchange.read(PREFIX_BYTES).await?;
        }
        let Some(mut prefix) = self.prefix.take() else { return Ok(None) };
        let most = self.receiver.channel.balancer.options.answer_bytes_max;
        match (prefix.get_u8(), prefix.get_u32() as usize) {
            (0, len) if len <= most => Ok(Some(len)),
            (0, len) => {
                let text = format!("grpc: received message larger than max ({len} vs. {most})");
                Err(Error::InDoubt(Status::resource_exhausted(text)))
            }
            _ => Err(Error::garbled("the response is compressed, which was not requested")),
        }
    }

    /// Returns the next `len` bytes of the current response.
    pub async fn read(&mut self, len: usize) -> Result<Bytes> {
        self.receiver.exchange.read(len).await?.ok_or_else(|| Error::garbled("the answer ends inside a message"))
    }
}
