//! A gRPC codec that leaves messages encoded and counts them against the body memory budget.

use std::sync::Arc;

use bytes::{Buf as _, BufMut as _, Bytes};
use edge_front::ingress::{BodyError, RequestBody};
use edge_front::rejection::Rejection;
use egress::{BodyBuffer, MemoryBudget};
use futures_util::stream;
use http_body::{Body, Frame};
use http_body_util::StreamBody;
use runtime::Lock;
use tonic::Status;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};

/// Passes gRPC messages through as bytes and reserves memory for those received.
#[derive(Clone)]
pub(super) struct RawCodec {
    memory: MemoryBudget,
    /// Bytes received since the last complete message, and their memory reservation.
    arrived: Arc<Lock<(usize, BodyBuffer)>>,
}

/// The codec of one call, and its body.
pub(super) fn open(
    memory: &MemoryBudget,
    body: RequestBody,
) -> (RawCodec, impl Body<Data = Bytes, Error = Status> + use<>) {
    let codec = RawCodec { memory: memory.clone(), arrived: Arc::new(Lock::new((0, memory.buffer()))) };
    let frames = stream::try_unfold((body, Arc::clone(&codec.arrived)), |(mut body, arrived)| async {
        let Some(data) = body.next().await.map_err(status)? else { return Ok(None) };
        {
            let (bytes, held) = &mut *arrived.lock();
            *bytes += data.len();
            held.reserve(*bytes).map_err(status)?;
        }
        Ok(Some((Frame::data(data), (body, arrived))))
    });
    (codec, StreamBody::new(frames))
}

impl Codec for RawCodec {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        self.clone()
    }

    fn decoder(&mut self) -> Self {
        self.clone()
    }
}

impl Encoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, message: Bytes, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        out.put(message);
        Ok(())
    }
}

impl Decoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, read: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        let (_bytes, mut held) = std::mem::replace(&mut *self.arrived.lock(), (0, self.memory.buffer()));
        held.push(read.copy_to_bytes(read.remaining())).map_err(status)?;
        Ok(Some(held.finish()))
    }
}

fn status(error: impl Into<BodyError>) -> Status {
    Rejection::from(error.into()).into_grpc()
}
