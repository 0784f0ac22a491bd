//! Adapts quinn's streams to `h3`. It also signals at once, and not only at the next write, when a client stops
//! reading, so that a call that is waiting for its first byte is cancelled too.

use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes, BytesMut};
use futures_util::stream::{self, Stream};
use h3::error::Code;
use h3::quic::{
    self, ConnectionErrorIncoming as ConnectionFailed, StreamErrorIncoming as StreamFailed, StreamId,
    WriteBuf,
};
use quinn::{ConnectionError, ReadError, VarInt, WriteError};
use runtime::Lock;
use tokio::io::ReadBuf;

/// Bytes of a request's body read at once.
const READ_CHUNK_BYTES: usize = 16 * 1024;

type BoxedStreams<T> = Pin<Box<dyn Stream<Item = Result<T, ConnectionError>> + Send + Sync>>;
type BidiPair = (quinn::SendStream, quinn::RecvStream);

/// Resolves when the client stops reading the response.
pub(crate) type StoppedFuture = Pin<Box<dyn Future<Output = ()> + Send>>;

/// A stream's stop signal, owned by the stream until its request handler takes it.
type StreamStopSignal = Arc<Lock<Option<StoppedFuture>>>;

/// The stop signals of a connection's streams.
#[derive(Clone, Default)]
pub(crate) struct StreamStopSignals(Arc<Lock<Vec<PendingSignal>>>);

/// A signal that no handler has taken yet.
type PendingSignal = (StreamId, Weak<Lock<Option<StoppedFuture>>>);

impl StreamStopSignals {
    /// Takes the signal of one stream.
    pub(crate) fn take(&self, id: StreamId) -> Option<StoppedFuture> {
        let mut waiting = self.0.lock();
        let at = waiting.iter().position(|(waiting, _)| *waiting == id)?;
        let (_, signal) = waiting.swap_remove(at);
        signal.upgrade()?.lock().take()
    }

    /// Registers a signal for the lifetime of its stream, and removes those of closed streams.
    fn put(&self, id: StreamId, stopped: StoppedFuture) -> StreamStopSignal {
        let signal = Arc::new(Lock::new(Some(stopped)));
        let mut waiting = self.0.lock();
        waiting.retain(|(_, signal)| signal.strong_count() > 0);
        waiting.push((id, Arc::downgrade(&signal)));
        signal
    }
}

/// A QUIC connection for `h3`.
pub(crate) struct H3Connection {
    opener: StreamOpener,
    bidi: BoxedStreams<BidiPair>,
    uni: BoxedStreams<quinn::RecvStream>,
    signals: StreamStopSignals,
}

impl H3Connection {
    pub(crate) fn new(quinn: quinn::Connection, signals: StreamStopSignals) -> Self {
        let bidi = stream::unfold(quinn.clone(), |quinn| async { Some((quinn.accept_bi().await, quinn)) });
        let uni = stream::unfold(quinn.clone(), |quinn| async { Some((quinn.accept_uni().await, quinn)) });
        Self { opener: StreamOpener::new(quinn), bidi: Box::pin(bidi), uni: Box::pin(uni), signals }
    }
}

impl<B: Buf> quic::Connection<B> for H3Connection {
    type RecvStream = H3RecvStream;
    type OpenStreams = StreamOpener;

    fn poll_accept_recv(&mut self, cx: &mut Context<'_>) -> Poll<Result<H3RecvStream, ConnectionFailed>> {
        match ready!(self.uni.as_mut().poll_next(cx)) {
            Some(accepted) => Poll::Ready(accepted.map(H3RecvStream::new).map_err(connection_failed)),
            None => Poll::Ready(Err(ended())),
        }
    }

    fn poll_accept_bidi(&mut self, cx: &mut Context<'_>) -> Poll<Result<H3BidiStream<B>, ConnectionFailed>> {
        match ready!(self.bidi.as_mut().poll_next(cx)) {
            Some(Ok((send, recv))) => {
                let stopped = send.stopped();
                let mut writer = H3SendStream::new(send);
                let stopped = Box::pin(async move { drop(stopped.await) });
                writer.signal = Some(self.signals.put(writer.id, stopped));
                Poll::Ready(Ok(H3BidiStream { writer, reader: H3RecvStream::new(recv) }))
            }
            Some(Err(error)) => Poll::Ready(Err(connection_failed(error))),
            None => Poll::Ready(Err(ended())),
        }
    }

    fn opener(&self) -> StreamOpener {
        StreamOpener::new(self.opener.quinn.clone())
    }
}

impl<B: Buf> quic::OpenStreams<B> for H3Connection {
    type BidiStream = H3BidiStream<B>;
    type SendStream = H3SendStream<B>;

    fn poll_open_bidi(&mut self, cx: &mut Context<'_>) -> Poll<Result<H3BidiStream<B>, StreamFailed>> {
        quic::OpenStreams::<B>::poll_open_bidi(&mut self.opener, cx)
    }

    fn poll_open_send(&mut self, cx: &mut Context<'_>) -> Poll<Result<H3SendStream<B>, StreamFailed>> {
        quic::OpenStreams::<B>::poll_open_send(&mut self.opener, cx)
    }

    fn close(&mut self, code: Code, reason: &[u8]) {
        quic::OpenStreams::<B>::close(&mut self.opener, code, reason);
    }
}

/// Opens streams; a server opens only its three unidirectional ones.
pub(crate) struct StreamOpener {
    quinn: quinn::Connection,
    bidi: Option<BoxedStreams<BidiPair>>,
    uni: Option<BoxedStreams<quinn::SendStream>>,
}

impl StreamOpener {
    const fn new(quinn: quinn::Connection) -> Self {
        Self { quinn, bidi: None, uni: None }
    }
}

impl<B: Buf> quic::OpenStreams<B> for StreamOpener {
    type BidiStream = H3BidiStream<B>;
    type SendStream = H3SendStream<B>;

    fn poll_open_bidi(&mut self, cx: &mut Context<'_>) -> Poll<Result<H3BidiStream<B>, StreamFailed>> {
        let quinn = &self.quinn;
        let opening = self.bidi.get_or_insert_with(|| {
            Box::pin(stream::unfold(quinn.clone(), |quinn| async { Some((quinn.open_bi().await, quinn)) }))
        });
        match ready!(opening.as_mut().poll_next(cx)) {
            Some(Ok((send, recv))) => Poll::Ready(Ok(H3BidiStream {
                writer: H3SendStream::new(send),
                reader: H3RecvStream::new(recv),
            })),
            Some(Err(error)) => Poll::Ready(Err(stream_error(connection_failed(error)))),
            None => Poll::Ready(Err(stream_error(ended()))),
        }
    }

    fn poll_open_send(&mut self, cx: &mut Context<'_>) -> Poll<Result<H3SendStream<B>, StreamFailed>> {
        let quinn = &self.quinn;
        let opening = self.uni.get_or_insert_with(|| {
            Box::pin(stream::unfold(quinn.clone(), |quinn| async { Some((quinn.open_uni().await, quinn)) }))
        });
        match ready!(opening.as_mut().poll_next(cx)) {
            Some(Ok(send)) => Poll::Ready(Ok(H3SendStream::new(send))),
            Some(Err(error)) => Poll::Ready(Err(stream_error(connection_failed(error)))),
            None => Poll::Ready(Err(stream_error(ended()))),
        }
    }

    fn close(&mut self, code: Code, reason: &[u8]) {
        self.quinn.close(VarInt::from_u64(code.value()).unwrap_or(VarInt::MAX), reason);
    }
}

/// Both directions of a request.
pub(crate) struct H3BidiStream<B> {
    writer: H3SendStream<B>,
    reader: H3RecvStream,
}

impl<B: Buf> quic::BidiStream<B> for H3BidiStream<B> {
    type SendStream = H3SendStream<B>;
    type RecvStream = H3RecvStream;

    fn split(self) -> (H3SendStream<B>, H3RecvStream) {
        (self.writer, self.reader)
    }
}

impl<B: Buf> quic::RecvStream for H3BidiStream<B> {
    type Buf = Bytes;

    fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Bytes>, StreamFailed>> {
        self.reader.poll_data(cx)
    }

    fn stop_sending(&mut self, code: u64) {
        self.reader.stop_sending(code);
    }

    fn recv_id(&self) -> StreamId {
        self.reader.id
    }
}

impl<B: Buf> quic::SendStream<B> for H3BidiStream<B> {
    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), StreamFailed>> {
        self.writer.poll_ready(cx)
    }

    fn send_data<T: Into<WriteBuf<B>>>(&mut self, data: T) -> Result<(), StreamFailed> {
        self.writer.send_data(data)
    }

    fn poll_finish(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), StreamFailed>> {
        self.writer.poll_finish(cx)
    }

    fn reset(&mut self, code: u64) {
        self.writer.reset(code);
    }

    fn send_id(&self) -> StreamId {
        self.writer.id
    }
}

/// The receiving half of a stream.
pub struct H3RecvStream {
    stream: quinn::RecvStream,
    id: StreamId,
}

impl H3RecvStream {
    fn new(stream: quinn::RecvStream) -> Self {
        let id = stream_id(stream.id());
        Self { stream, id }
    }
}

impl quic::RecvStream for H3RecvStream {
    type Buf = Bytes;

    fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Bytes>, StreamFailed>> {
        let mut space = BytesMut::zeroed(READ_CHUNK_BYTES);
        let mut buf = ReadBuf::new(&mut space);
        let read = ready!(self.stream.poll_read_buf(cx, &mut buf));
        let len = buf.filled().len();
        match read {
            Ok(()) if len == 0 => Poll::Ready(Ok(None)),
            Ok(()) => {
                space.truncate(len);
                Poll::Ready(Ok(Some(space.freeze())))
            }
            Err(error) => Poll::Ready(Err(read_failed(error))),
        }
    }

    fn stop_sending(&mut self, code: u64) {
        // A stream that has ended has nothing left to stop.
        drop(self.stream.stop(VarInt::from_u64(code).unwrap_or(VarInt::MAX)));
    }

    fn recv_id(&self) -> StreamId {
        self.id
    }
}

/// The sending half of a stream.
pub(crate) struct H3SendStream<B> {
    stream: quinn::SendStream,
    id: StreamId,
    writing: Option<WriteBuf<B>>,
    signal: Option<StreamStopSignal>,
}

impl<B> H3SendStream<B> {
    fn new(stream: quinn::SendStream) -> Self {
        let id = stream_id(stream.id());
        Self { stream, id, writing: None, signal: None }
    }
}

impl<B: Buf> quic::SendStream<B> for H3SendStream<B> {
    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), StreamFailed>> {
        while let Some(data) = self.writing.as_mut().filter(|data| data.has_remaining()) {
            let written = ready!(Pin::new(&mut self.stream).poll_write(cx, data.chunk()));
            data.advance(written.map_err(write_failed)?);
        }
        self.writing = None;
        Poll::Ready(Ok(()))
    }

    fn send_data<T: Into<WriteBuf<B>>>(&mut self, data: T) -> Result<(), StreamFailed> {
        if self.writing.is_some() {
            let reason = "data was sent before the last was written".to_owned();
            return Err(stream_error(ConnectionFailed::InternalError(reason)));
        }
        self.writing = Some(data.into());
        Ok(())
    }

    fn poll_finish(&mut self, _cx: &mut Context<'_>) -> Poll<Result<(), StreamFailed>> {
        Poll::Ready(self.stream.finish().map_err(|closed| StreamFailed::Unknown(Box::new(closed))))
    }

    fn reset(&mut self, code: u64) {
        // A stream that has ended has nothing left to reset.
        drop(self.stream.reset(VarInt::from_u64(code).unwrap_or(VarInt::MAX)));
    }

    fn send_id(&self) -> StreamId {
        self.id
    }
}

#[expect(clippy::expect_used, reason = "both types hold 62-bit stream ids (RFC 9000 §2.1)")]
fn stream_id(id: quinn::StreamId) -> StreamId {
    StreamId::try_from(u64::from(id)).expect("62 bits")
}

const fn stream_error(connection_error: ConnectionFailed) -> StreamFailed {
    StreamFailed::ConnectionErrorIncoming { connection_error }
}

fn ended() -> ConnectionFailed {
    ConnectionFailed::InternalError("the connection accepts no more streams".to_owned())
}

fn connection_failed(error: ConnectionError) -> ConnectionFailed {
    match error {
        ConnectionError::ApplicationClosed(close) => {
            ConnectionFailed::ApplicationClose { error_code: close.error_code.into_inner() }
        }
        ConnectionError::TimedOut => ConnectionFailed::Timeout,
        other => ConnectionFailed::Undefined(Arc::new(other)),
    }
}

fn read_failed(error: ReadError) -> StreamFailed {
    match error {
        ReadError::Reset(code) => StreamFailed::StreamTerminated { error_code: code.into_inner() },
        ReadError::ConnectionLost(lost) => stream_error(connection_failed(lost)),
        other => StreamFailed::Unknown(Box::new(other)),
    }
}

fn write_failed(error: WriteError) -> StreamFailed {
    match error {
        WriteError::Stopped(code) => StreamFailed::StreamTerminated { error_code: code.into_inner() },
        WriteError::ConnectionLost(lost) => stream_error(connection_failed(lost)),
        other => StreamFailed::Unknown(Box::new(other)),
    }
}
