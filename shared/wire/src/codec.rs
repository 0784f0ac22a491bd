//! The one place that names the encoder: bincode 2.0.1, its standard (variable-length, little-endian) configuration
//! over serde. Types must be plain: no `flatten`, no `untagged`, no skipped fields.
//!
//! A value is written at the lowest format level that holds it (see [`base::Since`] and [`base::Only`]). A payload above
//! level 1 begins with the byte `0xFF` and its level. bincode begins no wide integer, length, tag or boolean with that
//! byte. A root type that begins with a raw byte cannot carry the prefix, and must stay at level 1.

use std::ops::RangeInclusive;

use base::level::{FIRST_LEVEL, with_level};
use bincode::de::{BorrowDecode, BorrowDecoder};
use bincode::enc::write::{SizeWriter, Writer};
use bincode::error::{DecodeError, EncodeError};
use bincode::serde::BorrowCompat;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::LEVEL;
use crate::ledger::{Receipt, ReceiptBatch};

/// Largest encoded message, in bytes.
pub const MAX_MESSAGE: usize = 16 * 1024 * 1024;

/// Largest encoded state (a snapshot), in bytes. It is read in full from a checksummed file or a trusted member.
pub const MAX_STATE: usize = 1024 * 1024 * 1024;

/// bincode's decoder counts each integer at its full width, up to 16 bytes for one encoded byte. Its limit is this many
/// times the encoder's, so that anything encoded can be decoded. The limit still bounds the allocation that a corrupt
/// length can cause.
const MAX_INTEGER_WIDTH: usize = 16;

/// The decoder's limit for a state, which is its highest.
const MAX_DECODED: usize = MAX_INTEGER_WIDTH * MAX_STATE;

/// The initial size of the encoder's buffer, so that small messages do not reallocate it.
const INITIAL_CAPACITY: usize = 512;

/// First byte of a payload above level 1.
const LEVEL_PREFIX: u8 = 0xFF;

/// The lowest level of a receipt in ClickHouse. A higher one would change the bytes of receipts that are inserted again.
const CLICKHOUSE_LEVEL: u16 = 3;

/// A message could not be encoded or decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    /// The value has a part the encoder cannot express, or exceeds [`MAX_MESSAGE`].
    #[error("cannot encode the message: {0}")]
    Encode(String),
    /// The bytes are not a message of this type.
    #[error("malformed message: {0}")]
    Decode(String),
    /// Bytes remain after the message.
    #[error("{0} bytes follow the message")]
    Trailing(usize),
    /// The value or payload is of a higher format level than this node may write or can read.
    #[error("the data has format level {required}, but this node is limited to level {allowed}")]
    Level {
        /// Level of the data.
        required: u16,
        /// Highest level allowed.
        allowed: u16,
    },
}

/// Encodes a message at the lowest level that holds all of it.
///
/// # Errors
/// [`CodecError::Encode`] when the type is not plain or the message is too large.
pub fn encode<T: Serialize + ?Sized>(message: &T) -> Result<Vec<u8>, CodecError> {
    encode_within(message, LEVEL, MAX_MESSAGE)
}

/// Encodes a message for readers that know levels up to `ceiling`. Fields above that level are left out.
///
/// # Errors
/// As [`encode`], and [`CodecError::Level`] when the message holds an enum variant above `ceiling`.
pub fn encode_at<T: Serialize + ?Sized>(message: &T, ceiling: u16) -> Result<Vec<u8>, CodecError> {
    encode_within(message, ceiling, MAX_MESSAGE)
}

/// Appends a message to `buffer` at the lowest of `levels` that holds it. Each level that is tried costs a pass, so a
/// frequent writer starts at one that all its readers know. The type must [carry a level](can_carry_level).
///
/// # Errors
/// As [`encode_at`]. The buffer is then unchanged.
pub fn append<T: Serialize + ?Sized>(
    buffer: &mut Vec<u8>,
    message: &T,
    levels: RangeInclusive<u16>,
) -> Result<(), CodecError> {
    append_within(buffer, &|output| write_body(message, output), levels, MAX_MESSAGE)
}

/// Encodes a state, which may be larger than a message.
///
/// # Errors
/// [`CodecError::Encode`] when the type is not plain or the state exceeds [`MAX_STATE`].
pub fn encode_state<T: Serialize + ?Sized>(state: &T) -> Result<Vec<u8>, CodecError> {
    encode_within(state, LEVEL, MAX_STATE)
}

/// Encodes a receipt for ClickHouse.
///
/// Generic code is compiled in the caller's package, and central's is optimized for size.
///
/// # Errors
/// As [`encode`].
#[inline(never)]
pub fn encode_receipt(receipt: &Receipt) -> Result<Vec<u8>, CodecError> {
    let mut bytes = Vec::with_capacity(INITIAL_CAPACITY);
    append(&mut bytes, receipt, CLICKHOUSE_LEVEL..=LEVEL).map(|()| bytes)
}

/// The inverse of [`encode_receipt`].
///
/// # Errors
/// As [`decode`].
#[inline(never)]
pub fn decode_receipt(bytes: &[u8]) -> Result<Receipt, CodecError> {
    decode(bytes)
}

/// [`decode_at`] for a batch of receipts, compiled for speed like [`encode_receipt`].
///
/// # Errors
/// As [`decode_at`].
#[inline(never)]
pub fn decode_receipt_batch(bytes: &[u8], newest: u16) -> Result<ReceiptBatch, CodecError> {
    decode_at(bytes, newest)
}

/// The lowest level that holds all of `value`.
///
/// # Errors
/// [`CodecError::Encode`] when the type is not plain.
pub fn required_level<T: Serialize + ?Sized>(value: &T) -> Result<u16, CodecError> {
    at_lowest_level(FIRST_LEVEL..=LEVEL, |level| {
        write_body(value, Output(None))?;
        Ok(level)
    })
}

/// The size of `value` as the decoder counts it, with every integer at its full width; `usize::MAX` when it cannot be
/// encoded.
pub fn decoded_size<T: Serialize + ?Sized>(value: &T) -> usize {
    let size = at_lowest_level(FIRST_LEVEL..=LEVEL, |_level| {
        let mut size = SizeWriter::default();
        bincode::serde::encode_into_writer(value, &mut size, bincode::config::legacy())?;
        Ok(size.bytes_written)
    });
    size.unwrap_or(usize::MAX)
}

fn encode_within<T: Serialize + ?Sized>(
    value: &T,
    ceiling: u16,
    limit: usize,
) -> Result<Vec<u8>, CodecError> {
    let mut bytes = Vec::with_capacity(INITIAL_CAPACITY);
    append_within(&mut bytes, &|output| write_body(value, output), FIRST_LEVEL..=ceiling, limit)?;
    // Logs and queues keep many small messages.
    if bytes.len() < INITIAL_CAPACITY {
        bytes.shrink_to_fit();
    }
    Ok(bytes)
}

fn append_within(
    buffer: &mut Vec<u8>,
    write: &dyn Fn(Output<'_>) -> Result<(), EncodeError>,
    levels: RangeInclusive<u16>,
    limit: usize,
) -> Result<(), CodecError> {
    let start = buffer.len();
    let written = at_lowest_level(levels, |level| {
        buffer.truncate(start);
        if level > FIRST_LEVEL {
            let level = u8::try_from(level).map_err(|_wide| EncodeError::Other("a level above 255"))?;
            buffer.extend([LEVEL_PREFIX, level]);
        }
        write(Output(Some(&mut *buffer)))
    });
    let len = buffer.len() - start;
    if written.is_ok() && len <= limit {
        return Ok(());
    }
    buffer.truncate(start);
    written?;
    Err(CodecError::Encode(format!("{len} bytes exceed the limit of {limit}")))
}

fn write_body<T: Serialize + ?Sized>(value: &T, output: Output<'_>) -> Result<(), EncodeError> {
    bincode::serde::encode_into_writer(value, output, bincode::config::standard())
}

/// Appends to a buffer, or discards. A second writer type would compile every encoder a second time.
struct Output<'a>(Option<&'a mut Vec<u8>>);

impl Writer for Output<'_> {
    /// Most fields are one byte, which is not worth a call of `memcpy`.
    #[inline]
    fn write(&mut self, bytes: &[u8]) -> Result<(), EncodeError> {
        match bytes {
            [byte] => self.push(*byte),
            _longer => self.extend(bytes),
        }
        Ok(())
    }
}

impl Output<'_> {
    #[inline]
    fn push(&mut self, byte: u8) {
        if let Some(buffer) = &mut self.0 {
            buffer.push(byte);
        }
    }

    #[inline(never)]
    fn extend(&mut self, bytes: &[u8]) {
        if let Some(buffer) = &mut self.0 {
            buffer.extend_from_slice(bytes);
        }
    }
}

/// Runs `pass` at the first of `levels`, and again at each higher level that the value turns out to require.
fn at_lowest_level<R>(
    levels: RangeInclusive<u16>,
    mut pass: impl FnMut(u16) -> Result<R, EncodeError>,
) -> Result<R, CodecError> {
    let (mut level, ceiling) = levels.into_inner();
    loop {
        match with_level(level, ceiling, || pass(level)) {
            (_, Some(required)) if required > ceiling => {
                return Err(CodecError::Level { required, allowed: ceiling });
            }
            (_, Some(required)) => level = required,
            (result, None) => return result.map_err(|error| CodecError::Encode(error.to_string())),
        }
    }
}

/// Decodes a whole message.
///
/// # Errors
/// [`CodecError`] when the bytes are not exactly one message of this type.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    decode_within(bytes, LEVEL, MAX_MESSAGE)
}

/// Decodes a message of at most 4 KiB from an unauthenticated peer, whose claimed lengths must cause no large allocation.
///
/// # Errors
/// As [`decode`].
pub fn decode_small<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    decode_within(bytes, LEVEL, 4_096)
}

/// Decodes a whole message as a build does that knows levels up to `newest`.
///
/// # Errors
/// As [`decode`], and [`CodecError::Level`] when the payload's level is above `newest`.
pub fn decode_at<T: DeserializeOwned>(bytes: &[u8], newest: u16) -> Result<T, CodecError> {
    decode_within(bytes, newest, MAX_MESSAGE)
}

/// Decodes a whole state, which may be larger than a message.
///
/// # Errors
/// [`CodecError`] when the bytes are not exactly one state of this type.
pub fn decode_state<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    decode_within(bytes, LEVEL, MAX_STATE)
}

fn decode_within<T: DeserializeOwned>(bytes: &[u8], newest: u16, limit: usize) -> Result<T, CodecError> {
    if bytes.len() > limit {
        return Err(CodecError::Decode(format!("{} bytes exceed the limit of {limit}", bytes.len())));
    }
    let (level, body) = match bytes {
        [LEVEL_PREFIX, level, body @ ..] if can_carry_level::<T>() => match u16::from(*level) {
            level if level <= FIRST_LEVEL => {
                return Err(CodecError::Decode(format!("a prefix of level {level}")));
            }
            level if level > newest => return Err(CodecError::Level { required: level, allowed: newest }),
            level => (level, body),
        },
        unprefixed => (FIRST_LEVEL, unprefixed),
    };
    let (message, used) = decode_body(body, level, MAX_INTEGER_WIDTH * limit)
        .map_err(|error| CodecError::Decode(error.to_string()))?;
    match body.len() - used {
        0 => Ok(message),
        left => Err(CodecError::Trailing(left)),
    }
}

/// `limit` is in bytes as the decoder counts them.
fn decode_body<T: DeserializeOwned>(
    body: &[u8],
    level: u16,
    limit: usize,
) -> Result<(T, usize), DecodeError> {
    let config = bincode::config::standard().with_limit::<MAX_DECODED>();
    let (decoded, _required) =
        with_level(level, level, || bincode::borrow_decode_from_slice_with_context(body, config, limit));
    decoded.map(|(Limited(message), used)| (message, used))
}

/// A message that is decoded within the limit in the decoder's context. bincode's own limit is a type, for which it
/// compiles every decoder again. So it is always the highest, and the excess is claimed in advance.
struct Limited<T>(T);

impl<'de, T: DeserializeOwned> BorrowDecode<'de, usize> for Limited<T> {
    fn borrow_decode<D: BorrowDecoder<'de, Context = usize>>(decoder: &mut D) -> Result<Self, DecodeError> {
        let excess = MAX_DECODED.saturating_sub(*decoder.context());
        decoder.claim_bytes_read(excess)?;
        BorrowCompat::borrow_decode(decoder).map(|BorrowCompat(message)| Self(message))
    }
}

/// Whether `T` may grow beyond level 1 as the root of a payload: no level 1 encoding of it begins with `0xFF`.
pub fn can_carry_level<T: DeserializeOwned>() -> bool {
    let probed = decode_body::<T>(&[LEVEL_PREFIX], FIRST_LEVEL, MAX_DECODED);
    !matches!(probed, Ok(_) | Err(DecodeError::UnexpectedEnd { .. }))
}

#[cfg(test)]
mod tests;
