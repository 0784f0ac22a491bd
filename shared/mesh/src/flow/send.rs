//! The sender's side of flow control.
//!
//! The first grant takes a round trip, so the start of a large body is sent in advance of it. The advance counts against
//! the connection's budget until a grant covers it.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use base::Mono;
use bytes::Bytes;
use futures_util::FutureExt as _;
use quinn::{SendStream, WriteError};

use super::{ADVANCE_BUDGET, BASE_WINDOW, FlowControl, GRANT_INTERVAL};

/// The offset up to which a stream may be written without a grant, on a distant link.
const MAX_ADVANCE_OFFSET: u64 = 2 << 20;
/// On a nearer link, that offset is one round trip at this rate: 1 Gbit/s.
const ADVANCE_BYTES_PER_MICROSECOND: u128 = 125;
/// A smaller write starts no advance, so that token streams with stalled readers leave the budget to large bodies.
const MIN_ADVANCE_WRITE: u64 = 1_024;
/// The time for which the advance of a finished stream counts without a grant. A receiver that drops a stream unread
/// sends none.
const ADVANCE_EXPIRY: Duration = Duration::from_secs(120);

/// The bytes that one stream may write.
#[derive(Debug)]
pub(crate) struct SendCredit {
    flow: Arc<FlowControl>,
    id: u64,
    /// The bytes left until the peer may send a first grant. `None` once the stream is listed in [`SendLimits`].
    unlisted: Option<u64>,
}

impl SendCredit {
    pub(crate) fn new(flow: Arc<FlowControl>, stream: &SendStream) -> Self {
        Self { flow, id: stream.id().into(), unlisted: Some(GRANT_INTERVAL - 1) }
    }

    /// Takes credit for all of `chunks`, if that much has been granted.
    pub(crate) fn try_take(&mut self, chunks: &[Bytes]) -> bool {
        let bytes = total_len(chunks);
        if let Some(left) = self.unlisted.and_then(|left| left.checked_sub(bytes)) {
            self.unlisted = Some(left);
            return true;
        }
        let mut limits = self.flow.grants.received.lock();
        if let Some(left) = self.unlisted.take() {
            limits.insert(self.id, GRANT_INTERVAL - 1 - left);
        }
        limits.take_granted(self.id, bytes)
    }

    /// Writes the chunks that [`Self::try_take`] has refused, as credit arrives.
    pub(crate) async fn write_in_parts(
        &self,
        stream: &mut SendStream,
        chunks: &mut [Bytes],
    ) -> Result<(), WriteError> {
        let in_round_trip = self.flow.quinn.min_rtt().as_micros() * ADVANCE_BYTES_PER_MICROSECOND;
        let advance = Advance {
            up_to: u64::try_from(in_round_trip).unwrap_or(u64::MAX).min(MAX_ADVANCE_OFFSET),
            may_start: total_len(chunks) >= MIN_ADVANCE_WRITE,
        };
        for chunk in chunks {
            while !chunk.is_empty() {
                let credit = poll_fn(|cx| {
                    self.flow.grants.received.lock().poll_take(cx, self.id, chunk.len(), advance)
                });
                let bytes = tokio::select! {
                    biased;
                    bytes = credit => bytes,
                    stopped = stream.stopped() => return Err(stopped?.map_or(WriteError::ClosedStream, WriteError::Stopped)),
                };
                stream.write_chunk(chunk.split_to(bytes)).await?;
            }
        }
        Ok(())
    }

    /// Ends the credit of a finished stream, whose bytes the peer may still hold unread. After a reset it holds none, and
    /// the credit is simply dropped.
    pub(crate) fn finish(mut self, stream: &SendStream) {
        if self.unlisted.is_none() && !matches!(stream.stopped().now_or_never(), Some(Ok(Some(_code)))) {
            let expires = Some(self.flow.host.now() + ADVANCE_EXPIRY);
            self.flow.grants.received.lock().update(self.id, |stream| stream.expires = expires);
            self.unlisted = Some(0);
        }
    }
}

impl Drop for SendCredit {
    fn drop(&mut self) {
        if self.unlisted.is_none() {
            self.flow.grants.received.lock().remove(self.id);
        }
    }
}

/// The extent to which one write may exceed its stream's grant.
#[derive(Clone, Copy, Debug)]
struct Advance {
    up_to: u64,
    may_start: bool,
}

/// The limits of a connection's longer streams, by id.
#[derive(Debug, Default)]
pub(super) struct SendLimits {
    streams: BTreeMap<u64, StreamLimit>,
    /// The sum of the streams' advances, in bytes.
    advanced: u64,
}

#[derive(Debug)]
struct StreamLimit {
    written: u64,
    limit: u64,
    writer: Option<Waker>,
    /// Set when the stream is finished.
    expires: Option<Mono>,
}

impl StreamLimit {
    const fn advanced(&self) -> u64 {
        self.written.saturating_sub(self.limit)
    }
}

impl SendLimits {
    pub(super) fn set_limit(&mut self, id: u64, limit: u64) {
        self.update(id, |stream| {
            stream.limit = limit;
            stream.writer.take().map(Waker::wake)
        });
    }

    pub(super) fn expire(&mut self, now: Mono) {
        if self.advanced > 0 {
            self.streams.retain(|_id, stream| stream.expires.is_none_or(|at| now < at));
            self.advanced = self.streams.values().map(StreamLimit::advanced).sum();
        }
    }

    fn insert(&mut self, id: u64, written: u64) {
        self.streams.insert(id, StreamLimit { written, limit: BASE_WINDOW, writer: None, expires: None });
    }

    fn remove(&mut self, id: u64) {
        self.advanced -= self.streams.remove(&id).map_or(0, |stream| stream.advanced());
    }

    fn take_granted(&mut self, id: u64, bytes: u64) -> bool {
        let stream = self.streams.get_mut(&id).filter(|stream| stream.written + bytes <= stream.limit);
        stream.map(|stream| stream.written += bytes).is_some()
    }

    /// Takes credit for at least one of `wanted` bytes.
    fn poll_take(&mut self, cx: &Context<'_>, id: u64, wanted: usize, advance: Advance) -> Poll<usize> {
        let budget = ADVANCE_BUDGET.saturating_sub(self.advanced);
        let taken = self.update(id, |stream| {
            let budget = if advance.may_start || stream.advanced() > 0 { budget } else { 0 };
            let end =
                stream.written.max(stream.limit).saturating_add(budget).min(advance.up_to).max(stream.limit);
            let bytes = usize::try_from(end.saturating_sub(stream.written)).unwrap_or(usize::MAX).min(wanted);
            if bytes == 0 {
                stream.writer = Some(cx.waker().clone());
                return Poll::Pending;
            }
            stream.written += bytes as u64;
            Poll::Ready(bytes)
        });
        taken.unwrap_or(Poll::Ready(wanted))
    }

    /// Changes a stream's record, and removes it if the stream is finished and has no advance.
    fn update<T>(&mut self, id: u64, change: impl FnOnce(&mut StreamLimit) -> T) -> Option<T> {
        let stream = self.streams.get_mut(&id)?;
        self.advanced -= stream.advanced();
        let result = change(stream);
        self.advanced += stream.advanced();
        if stream.expires.is_some() && stream.advanced() == 0 {
            self.streams.remove(&id);
        }
        Some(result)
    }
}

fn total_len(chunks: &[Bytes]) -> u64 {
    chunks.iter().map(|chunk| chunk.len() as u64).sum()
}
