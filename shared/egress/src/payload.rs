//! Request bodies: either buffered in memory, or of known length and read in chunks on demand.

use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use std::{fmt, io};

use base::{Mono, base64};
use bytes::{Buf as _, Bytes};
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt as _, TryStreamExt as _};
use http_body::{Body, Frame, SizeHint};
use runtime::{Host, Lock};
use tokio::sync::mpsc;

use crate::pieces::BodyPieces;

/// Buffered parts are copied into one buffer up to this total size.
const MAX_JOINED_BYTES: u64 = 64 * 1024;

/// A stream of body chunks.
pub type ChunkStream = BoxStream<'static, io::Result<Bytes>>;

/// A request body. Cheap to clone.
#[derive(Clone)]
pub struct Payload {
    size: u64,
    kind: PayloadKind,
}

/// The source of a request body's bytes, which determines whether it can be sent again.
#[derive(Clone)]
enum PayloadKind {
    Buffered(Bytes),
    /// Several buffers that are too large to be worth joining.
    Parts(Arc<Parts>),
    /// Re-read from the start for each attempt.
    Stored(Arc<dyn Fn() -> ChunkStream + Send + Sync>),
    /// Streamed from another node. Can be read only once.
    Incoming(Arc<Lock<Option<mpsc::Receiver<Bytes>>>>),
}

/// The buffers of a body, and their concatenation once a reader has needed it.
struct Parts {
    all: Vec<Bytes>,
    joined: OnceLock<Bytes>,
    /// A slice of one buffer, from [`dialect::indexed_history`].
    history: Option<Bytes>,
}

impl Payload {
    /// Creates a payload of `size` bytes. Each call of `read` must yield all of them from the start.
    pub fn stored(size: u64, read: impl Fn() -> ChunkStream + Send + Sync + 'static) -> Self {
        Self { size, kind: PayloadKind::Stored(Arc::new(read)) }
    }

    pub(crate) fn incoming(size: u64, chunks: mpsc::Receiver<Bytes>) -> Self {
        Self { size, kind: PayloadKind::Incoming(Arc::new(Lock::new(Some(chunks)))) }
    }

    /// Concatenates payloads. Large ones are not copied.
    pub fn concat(parts: impl IntoIterator<Item = impl Into<Self>>) -> Self {
        let parts: Vec<Self> = parts.into_iter().map(Into::into).collect();
        let size = parts.iter().map(Self::size).sum();
        match parts.iter().map(Self::parts).collect::<Option<Vec<_>>>().map(|buffers| buffers.concat()) {
            Some(all) if size <= MAX_JOINED_BYTES => Bytes::from(all.concat()).into(),
            Some(all) => Self::from_buffers(all, None),
            None => {
                Self::stored(size, move || stream::iter(parts.clone()).flat_map(|part| part.chunks()).boxed())
            }
        }
    }

    /// A large body in several buffers. A chat request's `history` saves an upstream's overrides a pass over it.
    pub fn from_buffers(all: Vec<Bytes>, history: Option<Bytes>) -> Self {
        let size = all.iter().map(|buffer| buffer.len() as u64).sum();
        // A slice of any other buffer would keep that alive.
        let history =
            history.filter(|slice| all.iter().any(|buffer| buffer.as_ptr_range().contains(&slice.as_ptr())));
        let joined =
            if let [whole] = all.as_slice() { OnceLock::from(whole.clone()) } else { OnceLock::new() };
        Self { size, kind: PayloadKind::Parts(Arc::new(Parts { all, joined, history })) }
    }

    /// The history that was given to [`Self::from_buffers`].
    pub fn history(&self) -> Option<&Bytes> {
        if let PayloadKind::Parts(parts) = &self.kind { parts.history.as_ref() } else { None }
    }

    /// Encodes the payload as base64 while it is read.
    pub fn base64(self) -> Self {
        Self::stored(self.size.div_ceil(3) * 4, move || {
            let mut carry = Vec::new();
            let mut remaining = self.size;
            let encode = move |chunk: Bytes| {
                remaining = remaining.saturating_sub(chunk.len() as u64);
                carry.extend_from_slice(&chunk);
                let rest = if remaining == 0 { Vec::new() } else { carry.split_off(carry.len() / 3 * 3) };
                base64::encode(std::mem::replace(&mut carry, rest)).into()
            };
            self.chunks().map_ok(encode).boxed()
        })
    }

    /// The length in bytes.
    pub const fn size(&self) -> u64 {
        self.size
    }

    /// Returns the whole body if it is in memory. The first use copies a body that has several [`Self::parts`].
    pub fn as_bytes(&self) -> Option<&Bytes> {
        match &self.kind {
            PayloadKind::Buffered(bytes) => Some(bytes),
            PayloadKind::Parts(parts) => Some(parts.joined.get_or_init(|| parts.all.concat().into())),
            PayloadKind::Stored(_) | PayloadKind::Incoming(_) => None,
        }
    }

    /// Returns the body's buffers if all of it is in memory.
    pub fn parts(&self) -> Option<&[Bytes]> {
        match &self.kind {
            PayloadKind::Buffered(bytes) => Some(std::slice::from_ref(bytes)),
            PayloadKind::Parts(parts) => Some(&parts.all),
            PayloadKind::Stored(_) | PayloadKind::Incoming(_) => None,
        }
    }

    /// Reads the body from the start.
    pub fn chunks(&self) -> ChunkStream {
        match &self.kind {
            PayloadKind::Buffered(bytes) => stream::iter([Ok(bytes.clone())]).boxed(),
            PayloadKind::Parts(parts) => stream::iter(parts.all.clone()).map(Ok).boxed(),
            PayloadKind::Stored(read) => read(),
            PayloadKind::Incoming(chunks) => {
                let mut chunks = chunks.lock().take();
                stream::poll_fn(move |cx| {
                    chunks.as_mut().map_or(Poll::Ready(None), |chunks| chunks.poll_recv(cx))
                })
                .map(Ok)
                .boxed()
            }
        }
    }

    /// Whether the body can be read only once.
    pub(crate) const fn is_one_shot(&self) -> bool {
        matches!(self.kind, PayloadKind::Incoming(_))
    }

    /// Whether a one-shot body was already read, so that only its sender can retry.
    pub(crate) fn is_consumed(&self) -> bool {
        matches!(&self.kind, PayloadKind::Incoming(chunks) if chunks.lock().is_none())
    }
}

impl From<Bytes> for Payload {
    fn from(bytes: Bytes) -> Self {
        Self { size: bytes.len() as u64, kind: PayloadKind::Buffered(bytes) }
    }
}

impl fmt::Debug for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Payload({} bytes)", self.size)
    }
}

/// Adapts a [`Payload`] to hyper's request body. Each connection has room for 32 of them, so it is kept small.
pub(crate) enum OutgoingBody {
    Buffered(Bytes),
    Pieces(Box<BodyPieces>),
    Chunks(Lock<ChunkStream>, Arc<UploadProgress>),
}

/// The progress of a chunked upload.
pub(crate) struct UploadProgress {
    host: Host,
    /// When the last chunk was read, and the remaining bytes.
    pub(crate) state: Lock<(Mono, u64)>,
}

impl OutgoingBody {
    pub(crate) fn new(payload: &Payload, host: &Host) -> Self {
        match payload.parts() {
            Some([bytes]) => bytes.clone().into(),
            Some(_) | None => Self::Chunks(
                Lock::new(payload.chunks()),
                Arc::new(UploadProgress { host: host.clone(), state: Lock::new((host.now(), payload.size)) }),
            ),
        }
    }

    pub(crate) fn progress(&self) -> Option<Arc<UploadProgress>> {
        if let Self::Chunks(_, progress) = self { Some(Arc::clone(progress)) } else { None }
    }

    fn remaining(&self) -> u64 {
        match self {
            Self::Buffered(bytes) => bytes.len() as u64,
            Self::Pieces(pieces) => pieces.remaining() as u64,
            Self::Chunks(_, progress) => progress.state.lock().1,
        }
    }
}

impl From<Bytes> for OutgoingBody {
    fn from(bytes: Bytes) -> Self {
        Self::Buffered(bytes)
    }
}

impl Body for OutgoingBody {
    type Data = BodyPieces;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<BodyPieces>>>> {
        if self.is_end_stream() {
            return Poll::Ready(None);
        }
        let chunk = match &mut *self {
            Self::Buffered(bytes) => BodyPieces::from(std::mem::take(bytes)),
            Self::Pieces(pieces) => std::mem::take(&mut **pieces),
            Self::Chunks(chunks, progress) => {
                let chunk =
                    ready!(chunks.lock().poll_next_unpin(cx)).ok_or(io::ErrorKind::UnexpectedEof)??;
                let mut state = progress.state.lock();
                *state = (progress.host.now(), state.1.saturating_sub(chunk.len() as u64));
                chunk.into()
            }
        };
        Poll::Ready(Some(Ok(Frame::data(chunk))))
    }

    fn is_end_stream(&self) -> bool {
        self.remaining() == 0
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.remaining())
    }
}
