//! Reads request bodies within size, time and memory limits.

use std::time::Duration;

use bytes::{Buf, Bytes};
use egress::{MemoryBudget, MemoryFullError};
use runtime::Host;

use super::ContentCoding;
use super::quic::H3RecvStream;
use super::unread::IncomingBody;

/// A request body could not be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BodyError {
    #[error("the body exceeds {limit} bytes")]
    TooLarge { limit: usize },
    #[error("the body took longer than {0:?}")]
    Timeout(Duration),
    #[error("the body was truncated")]
    Truncated,
    #[error("the content coding is not supported")]
    UnknownCoding,
    #[error("the body does not match its content coding")]
    Undecodable,
    /// The node's memory budget for bodies is exhausted.
    #[error(transparent)]
    MemoryExhausted(#[from] MemoryFullError),
}

/// Limits on one request body.
#[derive(Clone, Copy, Debug)]
pub struct BodyLimits<'a> {
    /// Maximum length in bytes.
    pub limit: usize,
    pub timeout: Duration,
    /// The budget that the body counts against while the call retains it.
    pub memory: &'a MemoryBudget,
}

/// An incoming request body.
pub enum RequestBody {
    /// Over HTTP/1.1 or HTTP/2.
    Hyper(IncomingBody),
    /// Over HTTP/3.
    Quic(Box<h3::server::RequestStream<H3RecvStream, Bytes>>),
    /// Already in memory, because an endpoint made the call.
    Buffered(Option<Bytes>),
}

impl std::fmt::Debug for RequestBody {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Hyper(_) => f.write_str("Hyper"),
            Self::Quic(_) => f.write_str("Quic"),
            Self::Buffered(_) => f.write_str("Buffered"),
        }
    }
}

impl RequestBody {
    /// Reads the whole body and removes its `codings`. If `content_length` exceeds the limit or the free memory, the request is rejected before
    /// any read, so a client that waits for `100 Continue` sends nothing.
    ///
    /// # Errors
    /// [`BodyError`]; the rest of the body is not read.
    pub async fn read(
        mut self,
        host: &Host,
        content_length: Option<u64>,
        codings: &[ContentCoding],
        limits: BodyLimits<'_>,
    ) -> Result<Bytes, BodyError> {
        let BodyLimits { limit, timeout, memory } = limits;
        let expected = content_length.map(usize::try_from).transpose();
        let expected = expected.map_err(|_beyond| BodyError::TooLarge { limit })?;
        if expected.is_some_and(|len| len > limit) {
            return Err(BodyError::TooLarge { limit });
        }
        let read = host.timeout(timeout, self.collect(expected, limit, memory)).await;
        let mut body = read.map_err(|_late| BodyError::Timeout(timeout))??;
        for coding in codings.iter().rev() {
            body = Box::pin(coding.decompress(host, body, limit, memory)).await?;
        }
        Ok(body)
    }

    async fn collect(
        &mut self,
        expected: Option<usize>,
        limit: usize,
        memory: &MemoryBudget,
    ) -> Result<Bytes, BodyError> {
        let mut body = memory.buffer();
        if let Some(len) = expected {
            body.announce(len)?;
        }
        while let Some(more) = self.next().await? {
            if body.len().saturating_add(more.len()) > limit {
                return Err(BodyError::TooLarge { limit });
            }
            body.push(more)?;
            if expected == Some(body.len()) || self.ended() {
                break;
            }
        }
        Ok(body.finish())
    }

    fn ended(&self) -> bool {
        match self {
            Self::Hyper(body) => body.is_ended(),
            Self::Quic(_) | Self::Buffered(_) => false,
        }
    }

    /// The next chunk of data; trailers are dropped.
    pub async fn next(&mut self) -> Result<Option<Bytes>, BodyError> {
        match self {
            Self::Buffered(body) => Ok(body.take()),
            Self::Hyper(body) => body.next().await.map_err(|_broken| BodyError::Truncated),
            Self::Quic(stream) => match stream.recv_data().await {
                Ok(data) => Ok(data.map(|mut data| data.copy_to_bytes(data.remaining()))),
                Err(_broken) => Err(BodyError::Truncated),
            },
        }
    }
}
