//! A call's body on its way: at hand, or of a known length and read piece by piece as it is taken.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::{fmt, io};

use base::Mono;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt as _, TryStreamExt as _};
use http_body::{Body, Frame, SizeHint};
use runtime::{Host, Lock};
use tokio::sync::mpsc;

/// Parts at hand are joined up to this many bytes.
const JOINED: u64 = 64 * 1024;

/// Bytes as they are read.
pub type Pieces = BoxStream<'static, io::Result<Bytes>>;

/// A call's body. Cheap to clone.
#[derive(Clone)]
pub struct Payload {
    size: u64,
    kind: Kind,
}

#[derive(Clone)]
enum Kind {
    Whole(Bytes),
    /// Read from its start for each attempt.
    Stored(Arc<dyn Fn() -> Pieces + Send + Sync>),
    /// Another node is sending it, once.
    Arriving(Arc<Lock<Option<mpsc::Receiver<Bytes>>>>),
}

impl Payload {
    /// Of the `size` bytes that `read` gives each time.
    pub fn stored(size: u64, read: impl Fn() -> Pieces + Send + Sync + 'static) -> Self {
        Self { size, kind: Kind::Stored(Arc::new(read)) }
    }

    pub(crate) fn arriving(size: u64, pieces: mpsc::Receiver<Bytes>) -> Self {
        Self { size, kind: Kind::Arriving(Arc::new(Lock::new(Some(pieces)))) }
    }

    /// One after the other; large ones are not copied.
    pub fn concat(parts: impl IntoIterator<Item = impl Into<Self>>) -> Self {
        let parts: Vec<Self> = parts.into_iter().map(Into::into).collect();
        let size = parts.iter().map(Self::size).sum();
        match parts.iter().map(|part| part.at_hand().cloned()).collect::<Option<Vec<_>>>() {
            Some(all) if size <= JOINED => Bytes::from(all.concat()).into(),
            Some(_) | None => {
                Self::stored(size, move || stream::iter(parts.clone()).flat_map(|part| part.pieces()).boxed())
            }
        }
    }

    /// The same in base64, encoded as it is read.
    #[must_use]
    pub fn base64(self) -> Self {
        Self::stored(self.size.div_ceil(3) * 4, move || {
            let (mut carry, mut left) = (Vec::new(), self.size);
            let encode = move |piece: Bytes| {
                left = left.saturating_sub(piece.len() as u64);
                carry.extend_from_slice(&piece);
                let rest = if left == 0 { Vec::new() } else { carry.split_off(carry.len() / 3 * 3) };
                STANDARD.encode(std::mem::replace(&mut carry, rest)).into()
            };
            self.pieces().map_ok(encode).boxed()
        })
    }

    /// Its length in bytes.
    #[must_use]
    pub const fn size(&self) -> u64 {
        self.size
    }

    /// All of it, if it is in one piece in memory.
    #[must_use]
    pub const fn at_hand(&self) -> Option<&Bytes> {
        if let Kind::Whole(bytes) = &self.kind { Some(bytes) } else { None }
    }

    /// Reads it from its start.
    #[must_use]
    pub fn pieces(&self) -> Pieces {
        match &self.kind {
            Kind::Whole(bytes) => stream::iter([Ok(bytes.clone())]).boxed(),
            Kind::Stored(read) => read(),
            Kind::Arriving(pieces) => {
                let mut pieces = pieces.lock().take();
                stream::poll_fn(move |cx| {
                    pieces.as_mut().map_or(Poll::Ready(None), |pieces| pieces.poll_recv(cx))
                })
                .map(Ok)
                .boxed()
            }
        }
    }

    /// Whether it can be read once only.
    pub(crate) const fn is_arriving(&self) -> bool {
        matches!(self.kind, Kind::Arriving(_))
    }

    /// Whether it was, so that only its sender can try again.
    pub(crate) fn is_spent(&self) -> bool {
        matches!(&self.kind, Kind::Arriving(pieces) if pieces.lock().is_none())
    }
}

impl From<Bytes> for Payload {
    fn from(bytes: Bytes) -> Self {
        Self { size: bytes.len() as u64, kind: Kind::Whole(bytes) }
    }
}

impl fmt::Debug for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Payload({} bytes)", self.size)
    }
}

/// A payload as the body of a request.
pub(crate) enum Sending {
    Whole(Option<Bytes>),
    Pieces(Lock<Pieces>, Arc<Progress>),
}

/// How far an upload has come.
pub(crate) struct Progress {
    host: Host,
    /// When the last piece was taken, and how many bytes are left.
    pub(crate) state: Lock<(Mono, u64)>,
}

impl Sending {
    pub(crate) fn of(payload: &Payload, host: &Host) -> Self {
        match payload.at_hand() {
            Some(bytes) => bytes.clone().into(),
            None => Self::Pieces(
                Lock::new(payload.pieces()),
                Arc::new(Progress { host: host.clone(), state: Lock::new((host.now(), payload.size)) }),
            ),
        }
    }

    pub(crate) fn progress(&self) -> Option<Arc<Progress>> {
        if let Self::Pieces(_, progress) = self { Some(Arc::clone(progress)) } else { None }
    }

    fn left(&self) -> u64 {
        match self {
            Self::Whole(bytes) => bytes.as_ref().map_or(0, |bytes| bytes.len() as u64),
            Self::Pieces(_, progress) => progress.state.lock().1,
        }
    }
}

impl From<Bytes> for Sending {
    fn from(bytes: Bytes) -> Self {
        Self::Whole(Some(bytes))
    }
}

impl Body for Sending {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        if self.is_end_stream() {
            return Poll::Ready(None);
        }
        let piece = match &mut *self {
            Self::Whole(bytes) => bytes.take().unwrap_or_default(),
            Self::Pieces(pieces, progress) => {
                let piece =
                    ready!(pieces.lock().poll_next_unpin(cx)).ok_or(io::ErrorKind::UnexpectedEof)??;
                let mut state = progress.state.lock();
                *state = (progress.host.now(), state.1.saturating_sub(piece.len() as u64));
                piece
            }
        };
        Poll::Ready(Some(Ok(Frame::data(piece))))
    }

    fn is_end_stream(&self) -> bool {
        self.left() == 0
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.left())
    }
}
