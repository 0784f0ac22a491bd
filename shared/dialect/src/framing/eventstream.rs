//! Incrementally splits `application/vnd.amazon.eventstream` (Smithy, "Amazon Event Stream Specification") into
//! messages. A message consists of its length, its headers' length, a CRC-32 of both, the headers, the payload, and a
//! CRC-32 of all that.

use bytes::BytesMut;

const PRELUDE: usize = 12;

/// An event stream message is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AwsEventStreamError {
    /// The message exceeds the size limit.
    #[error("a message is too long")]
    TooLong,
    /// A checksum or length does not match.
    #[error("a message is corrupt")]
    Corrupt,
}

/// One message of an AWS event stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EventStreamMessage<'a> {
    /// The `:event-type`, `:exception-type` or `:error-code` header.
    pub kind: &'a [u8],
    /// Whether `:message-type` is anything but `event`.
    pub failed: bool,
    /// The bytes after the headers.
    pub payload: &'a [u8],
}

/// Splits an AWS event stream into messages.
#[derive(Debug)]
pub struct AwsEventStreamSplitter {
    carry: BytesMut,
    limit: usize,
}

impl AwsEventStreamSplitter {
    /// Creates a splitter; `limit` is the maximum message size in bytes.
    pub fn new(limit: usize) -> Self {
        Self { carry: BytesMut::new(), limit }
    }

    /// Passes each message that ends in `read` to `take`.
    ///
    /// # Errors
    /// [`AwsEventStreamError`]. Earlier messages have already been passed on.
    pub fn push(
        &mut self,
        read: &[u8],
        mut take: impl FnMut(EventStreamMessage<'_>),
    ) -> Result<(), AwsEventStreamError> {
        self.carry.extend_from_slice(read);
        while let Some(prelude) = self.carry.get(..PRELUDE) {
            let (length, headers) = lengths(prelude).ok_or(AwsEventStreamError::Corrupt)?;
            if length > self.limit {
                return Err(AwsEventStreamError::TooLong);
            }
            if length > self.carry.len() {
                break;
            }
            take(message(&self.carry.split_to(length), headers).ok_or(AwsEventStreamError::Corrupt)?);
        }
        Ok(())
    }
}

/// Returns the bytes before the trailing checksum, if it matches.
fn verify_crc(bytes: &[u8]) -> Option<&[u8]> {
    let (before, sum) = bytes.split_last_chunk()?;
    (crc32fast::hash(before) == u32::from_be_bytes(*sum)).then_some(before)
}

fn lengths(prelude: &[u8]) -> Option<(usize, usize)> {
    let both = verify_crc(prelude)?;
    Some((
        u32::from_be_bytes(*both.first_chunk()?) as usize,
        u32::from_be_bytes(*both.last_chunk()?) as usize,
    ))
}

fn message(bytes: &[u8], headers: usize) -> Option<EventStreamMessage<'_>> {
    let (mut headers, payload) = verify_crc(bytes)?.get(PRELUDE..)?.split_at_checked(headers)?;
    let mut message = EventStreamMessage { kind: b"", failed: false, payload };
    while let Some(length) = headers.split_off_first() {
        let name = headers.split_off(..usize::from(*length))?;
        match (name, value(&mut headers)?) {
            (b":event-type" | b":exception-type" | b":error-code", kind) => message.kind = kind,
            (b":message-type", kind) => message.failed = kind != b"event",
            _other => {}
        }
    }
    Some(message)
}

/// Consumes a header value, whose first byte gives its type and hence its length.
fn value<'a>(headers: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = match *headers.split_off_first()? {
        0 | 1 => 0,
        2 => 1,
        3 => 2,
        4 => 4,
        5 | 8 => 8,
        6 | 7 => u16::from_be_bytes(*headers.split_off(..2)?.first_chunk()?).into(),
        9 => 16,
        _unknown => return None,
    };
    headers.split_off(..length)
}
