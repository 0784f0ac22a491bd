//! A client's byte stream, with protocol sniffing and a write timeout for clients that stop reading.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use runtime::{ByteStream, Host};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};
use tokio::time::Sleep;

/// The HTTP/2 connection preface (RFC 9113 §3.4).
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// A byte stream with a read-ahead buffer and a timeout on blocked writes.
pub(crate) struct ClientIo<S = ByteStream> {
    io: S,
    read_ahead: Bytes,
    host: Host,
    timeout: Duration,
    stalled: Option<Pin<Box<Sleep>>>,
}

impl<S> std::fmt::Debug for ClientIo<S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ClientIo").field("stalled", &self.stalled.is_some()).finish_non_exhaustive()
    }
}

/// The HTTP version of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HttpVersion {
    Http1,
    Http2,
}

impl<S: AsyncRead + AsyncWrite + Unpin> ClientIo<S> {
    pub(crate) fn new(io: S, host: &Host, timeout: Duration) -> Self {
        Self { io, read_ahead: Bytes::new(), host: host.clone(), timeout, stalled: None }
    }

    /// Reads just enough to distinguish prior-knowledge HTTP/2 from HTTP/1.1. Later reads return these bytes first.
    pub(crate) async fn sniff(&mut self) -> io::Result<HttpVersion> {
        let mut read = BytesMut::with_capacity(4 * 1024);
        let version = loop {
            if self.io.read_buf(&mut read).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            if !read.starts_with(PREFACE.get(..read.len().min(PREFACE.len())).unwrap_or(PREFACE)) {
                break HttpVersion::Http1;
            }
            if read.len() >= PREFACE.len() {
                break HttpVersion::Http2;
            }
        };
        self.read_ahead = read.freeze();
        Ok(version)
    }

    /// The bytes that [`Self::sniff`] has read.
    pub(crate) fn read_ahead(&self) -> &[u8] {
        &self.read_ahead
    }

    /// Fails a write that has been blocked for longer than the timeout.
    fn check_stall<T>(&mut self, cx: &mut Context<'_>, written: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if written.is_ready() {
            self.stalled = None;
            return written;
        }
        let host = &self.host;
        let timeout = self.timeout;
        let timer = self.stalled.get_or_insert_with(|| Box::pin(host.sleep(timeout)));
        ready!(timer.as_mut().poll(cx));
        Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for ClientIo<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.read_ahead.is_empty() {
            return Pin::new(&mut self.io).poll_read(cx, buf);
        }
        let len = self.read_ahead.len().min(buf.remaining());
        buf.put_slice(self.read_ahead.get(..len).unwrap_or_default());
        self.read_ahead.advance(len);
        if self.read_ahead.is_empty() {
            // Free the buffer instead of keeping it for the connection's lifetime.
            self.read_ahead = Bytes::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for ClientIo<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.io).poll_write(cx, buf);
        self.check_stall(cx, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.io).poll_write_vectored(cx, bufs);
        self.check_stall(cx, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.io).poll_flush(cx);
        self.check_stall(cx, flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let shut = Pin::new(&mut self.io).poll_shutdown(cx);
        self.check_stall(cx, shut)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt as _;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_writer_that_nobody_reads_from_times_out() {
        let (near, _far) = tokio::io::duplex(16);
        let mut wire = ClientIo::new(near, &Host::real(), Duration::from_secs(60));
        let error = wire.write_all(&[0; 64]).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }

    #[tokio::test]
    async fn prior_knowledge_is_told_from_http1_and_no_byte_is_lost() {
        for (sent, expected) in
            [(PREFACE, HttpVersion::Http2), (&b"POST / HTTP/1.1\r\n"[..], HttpVersion::Http1)]
        {
            let (near, mut far) = tokio::io::duplex(256);
            let mut wire = ClientIo::new(near, &Host::real(), Duration::from_secs(60));
            let (first, rest) = sent.split_at(3);
            far.write_all(first).await.unwrap();
            let write = async {
                far.write_all(rest).await.unwrap();
                far.shutdown().await.unwrap();
            };
            let (version, ()) = tokio::join!(wire.sniff(), write);
            assert_eq!(version.unwrap(), expected);
            let mut read = Vec::new();
            wire.read_to_end(&mut read).await.unwrap();
            assert_eq!(read, sent);
        }
    }
}
