//! Message-based transports: length-prefixed TCP and ZeroMQ. Each call has a dedicated connection.

use bytes::Bytes;
use dialect::framing::prefixed::{LengthPrefix, PrefixedFrame, PrefixedSplitter};
use dialect::framing::{lines, msgpack};
use futures_util::StreamExt as _;
use futures_util::stream::{self, Stream};
use json::framing::MAX_EVENT;
use runtime::ByteStream;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use upstream::UpstreamFault;

use crate::call::source::RawBody;

/// The start of a ZMTP 3.0 greeting with the NULL security mechanism, zero-padded to 64 bytes when sent (ZeroMQ RFC
/// 23).
const GREETING: &[u8] = b"\xff\0\0\0\0\0\0\0\0\x7f\x03\0NULL";
const READY: &[u8] = b"\x04\x19\x05READY\x0bSocket-Type\0\0\0\x03REQ";
const MORE: u8 = 1;
const COMMAND: u8 = 4;

/// A byte stream that carries length-prefixed messages.
struct FramedStream {
    stream: ByteStream,
    splitter: PrefixedSplitter,
    buffer: Vec<u8>,
}

/// Converts messages to a JSON body: only the first message, or one line per message when streaming.
pub(crate) fn feed(
    messages: impl Stream<Item = Result<Bytes, UpstreamFault>> + Send + 'static,
    is_msgpack: bool,
    streams: bool,
) -> RawBody {
    RawBody::from_stream(messages.take(if streams { usize::MAX } else { 1 }).map(move |message| {
        let json =
            if is_msgpack { msgpack::to_json(&message?).ok_or(UpstreamFault::Malformed)? } else { message? };
        Ok(lines::line(&json))
    }))
}

/// Sends one message and returns the stream of response messages.
pub(crate) async fn tcp(
    stream: ByteStream,
    message: &[u8],
) -> Result<impl Stream<Item = Result<Bytes, UpstreamFault>> + use<>, UpstreamFault> {
    let mut framed = FramedStream::new(stream, LengthPrefix::Length);
    framed.write(&LengthPrefix::Length.frame(message)).await?;
    Ok(stream::try_unfold(framed, |mut framed| async {
        Ok(framed.read().await?.map(|frame| (frame.payload, framed)))
    }))
}

/// Sends a request as a REQ socket (ZeroMQ RFC 28) and returns the reply's parts, concatenated.
pub(crate) async fn zmq(stream: ByteStream, message: &[u8]) -> Result<Bytes, UpstreamFault> {
    let mut framed = FramedStream::new(stream, LengthPrefix::Zmtp);
    let mut greeting = [0; 64];
    framed.write(&[GREETING, &[0; 48]].concat()).await?;
    framed.stream.read_exact(&mut greeting).await.map_err(|_error| UpstreamFault::Closed)?;
    if !matches!(greeting, [0xff, _, _, _, _, _, _, _, _, 0x7f, 3..=255, _, b'N', b'U', b'L', b'L', ..]) {
        return Err(UpstreamFault::Malformed);
    }
    framed.write(READY).await?;
    framed
        .read()
        .await?
        .filter(|frame| frame.flags == COMMAND && frame.payload.starts_with(b"\x05READY"))
        .ok_or(UpstreamFault::Malformed)?;
    framed.write(&[&[MORE, 0][..], &LengthPrefix::Zmtp.frame(message)].concat()).await?;
    let mut reply = Vec::new();
    while reply.len() <= MAX_EVENT {
        let PrefixedFrame { flags, payload } = framed.read().await?.ok_or(UpstreamFault::Closed)?;
        if flags & COMMAND == 0 {
            reply.extend_from_slice(&payload);
        }
        if flags == 0 {
            return Ok(reply.into());
        }
    }
    Err(UpstreamFault::Malformed)
}

impl FramedStream {
    fn new(stream: ByteStream, prefix: LengthPrefix) -> Self {
        Self {
            stream,
            splitter: PrefixedSplitter::new(prefix, MAX_EVENT),
            buffer: Vec::with_capacity(8 * 1024),
        }
    }

    async fn write(&mut self, bytes: &[u8]) -> Result<(), UpstreamFault> {
        self.stream.write_all(bytes).await.map_err(|_error| UpstreamFault::Closed)
    }

    /// Reads a frame. Returns `None` if the peer closed the connection between frames.
    async fn read(&mut self) -> Result<Option<PrefixedFrame>, UpstreamFault> {
        loop {
            if let Some(frame) = self.splitter.pop().map_err(|_too_long| UpstreamFault::Malformed)? {
                return Ok(Some(frame));
            }
            self.buffer.clear();
            match self.stream.read_buf(&mut self.buffer).await {
                Ok(0) if self.splitter.is_empty() => return Ok(None),
                Ok(0) | Err(_) => return Err(UpstreamFault::Cut),
                Ok(_more) => self.splitter.push(&self.buffer),
            }
        }
    }
}
