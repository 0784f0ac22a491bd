//! A streamed response that several clients read, each from its start and at its own pace.
//!
//! The reader that is furthest ahead pulls the next chunk, so no task is needed. The upstream call is cancelled when the
//! last reader is dropped.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use edge_front::ingress::{BodyEnd, ResponseBody};
use egress::BodyBuffer;
use runtime::Lock;

use super::MAX_BODY_BYTES;

#[derive(Debug)]
pub(super) struct SharedBody {
    source: tokio::sync::Mutex<ResponseBody>,
    received: Lock<ReceivedChunks>,
}

/// All chunks so far while they fit. Beyond that, only the chunks that some reader still needs.
#[derive(Debug, Default)]
struct ReceivedChunks {
    chunks: VecDeque<Bytes>,
    /// The number of chunks that were dropped from the front.
    dropped: usize,
    bytes: usize,
    /// Present as long as every chunk is retained.
    reservation: Option<BodyBuffer>,
    end: Option<BodyEnd>,
    /// The number of readers at each position.
    readers: BTreeMap<usize, usize>,
}

/// One client's position in a [`SharedBody`].
#[derive(Debug)]
pub(super) struct SharedReader {
    pub(super) body: Arc<SharedBody>,
    position: usize,
}

impl SharedReader {
    /// The first reader of `source`. The retained chunks count against `reservation`.
    pub(super) fn first(source: ResponseBody, reservation: BodyBuffer) -> Self {
        let received = ReceivedChunks {
            reservation: Some(reservation),
            readers: [(0, 1)].into(),
            ..ReceivedChunks::default()
        };
        Self {
            body: Arc::new(SharedBody { source: source.into(), received: Lock::new(received) }),
            position: 0,
        }
    }

    /// Another reader; `None` if the body has ended, or its start is no longer retained.
    pub(super) fn join(body: Arc<SharedBody>) -> Option<Self> {
        {
            let mut received = body.received.lock();
            (received.reservation.is_some() && received.end.is_none()).then_some(())?;
            received.enter(0);
        }
        Some(Self { body, position: 0 })
    }

    /// The next chunk, or the way in which the body has ended for this reader.
    pub(super) async fn next(&mut self) -> Result<Bytes, BodyEnd> {
        loop {
            if let Some(next) = self.body.received.lock().read(&mut self.position) {
                return next;
            }
            let mut source = self.body.source.lock().await;
            // Another reader may have pulled a chunk meanwhile.
            if let Some(next) = self.body.received.lock().read(&mut self.position) {
                return next;
            }
            let pulled = source.next_chunk().await;
            let mut received = self.body.received.lock();
            match pulled {
                Ok(Some(chunk)) => received.push(&chunk),
                Ok(None) => received.end = Some(BodyEnd::Complete),
                Err(_aborted) => received.end = Some(BodyEnd::Aborted),
            }
        }
    }

    /// All bytes so far, if they are retained.
    pub(super) fn copy(&self) -> Option<Bytes> {
        let mut received = self.body.received.lock();
        received.reservation.is_some().then(|| received.chunks.make_contiguous().concat().into())
    }
}

impl Drop for SharedReader {
    fn drop(&mut self) {
        self.body.received.lock().leave(self.position);
    }
}

impl ReceivedChunks {
    /// Advances a reader; `None` if its chunk has not arrived.
    fn read(&mut self, position: &mut usize) -> Option<Result<Bytes, BodyEnd>> {
        let Some(index) = position.checked_sub(self.dropped) else { return Some(Err(BodyEnd::Aborted)) };
        let Some(chunk) = self.chunks.get(index).cloned() else { return self.end.map(Err) };
        self.leave(*position);
        *position += 1;
        self.enter(*position);
        Some(Ok(chunk))
    }

    /// Stores a copy, which does not pin a connection's buffer. A reader may lag by [`MAX_BODY_BYTES`].
    fn push(&mut self, chunk: &[u8]) {
        let total = self.bytes + chunk.len();
        self.reservation.take_if(|reservation| total > MAX_BODY_BYTES || reservation.reserve(total).is_err());
        let slowest = self.readers.range(self.dropped..).next().map_or(0, |(position, _readers)| *position);
        while self.reservation.is_none()
            && (self.dropped < slowest || self.bytes > MAX_BODY_BYTES)
            && let Some(oldest) = self.chunks.pop_front()
        {
            self.dropped += 1;
            self.bytes -= oldest.len();
        }
        self.bytes += chunk.len();
        self.chunks.push_back(Bytes::copy_from_slice(chunk));
    }

    fn enter(&mut self, position: usize) {
        *self.readers.entry(position).or_default() += 1;
    }

    fn leave(&mut self, position: usize) {
        if let Some(readers @ 2..) = self.readers.remove(&position) {
            self.readers.insert(position, readers - 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use edge_front::ingress::StallMonitor;
    use egress::MemoryBudget;

    use super::*;

    #[tokio::test]
    async fn a_body_that_is_too_long_to_retain_still_reaches_the_readers_that_keep_up() {
        let source = ResponseBody::streaming(&StallMonitor::default(), |sender| async move {
            for number in 0..12 {
                sender.send(vec![number; MAX_BODY_BYTES / 4].into()).await;
            }
            BodyEnd::Complete
        });
        let memory = MemoryBudget::new(4 * MAX_BODY_BYTES);
        let mut first = SharedReader::first(source, memory.buffer());
        let [mut second, mut stalled] =
            [(); 2].map(|()| SharedReader::join(Arc::clone(&first.body)).unwrap());
        for number in 0..12 {
            assert_eq!([first.next().await.unwrap()[0], second.next().await.unwrap()[0]], [number; 2]);
        }
        assert!(SharedReader::join(Arc::clone(&first.body)).is_none() && first.copy().is_none());
        assert_eq!((memory.used(), first.body.received.lock().chunks.len()), (0, 1));
        assert_eq!(
            [second.next().await, stalled.next().await],
            [Err(BodyEnd::Complete), Err(BodyEnd::Aborted)]
        );
    }
}
