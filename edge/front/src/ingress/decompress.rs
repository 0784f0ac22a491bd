//! Decompresses request bodies (RFC 9110 §8.4) within the limits on size and memory.

use std::io::Read;

use bytes::{Buf as _, Bytes};
use egress::{BodyBuffer, MemoryBudget};
use flate2::bufread::{DeflateDecoder, MultiGzDecoder, ZlibDecoder};
use http::HeaderMap;
use http::header::CONTENT_ENCODING;
use runtime::Host;

use super::BodyError;

/// Maximum number of codings applied to one body.
const MAX_CODINGS: usize = 2;

/// Bytes decoded between two checks of the limits.
const CHUNK_BYTES: u64 = 64 * 1024;

/// Up to this much input and output is decoded on the async worker, which takes about a millisecond.
const INLINE_BYTES: usize = 256 * 1024;

/// The largest window of Brotli (RFC 7932 §9.1). A zstd frame may have twice as much, but a decoder fills its window
/// only as far as the output goes.
const WINDOW_BYTES: usize = 1 << 24;

/// RFC 9659 allows zstd a window of 8 MiB in HTTP; the highest compression levels declare up to 128 MiB.
const ZSTD_MAX_WINDOW_LOG: u32 = 27;

/// The first seven bits of a large-window Brotli stream, which is not the `br` coding and can declare 1 GiB.
const BROTLI_LARGE_WINDOW: u8 = 0x11;

/// A compression format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ContentCoding {
    Gzip,
    Deflate,
    Brotli,
    Zstd,
}

type Decoder = Box<dyn Read + Send>;

impl ContentCoding {
    /// The codings of a request, in the order in which they were applied.
    ///
    /// # Errors
    /// [`BodyError::UnknownCoding`] for another coding, or for too many.
    pub fn of(headers: &HeaderMap) -> Result<Vec<Self>, BodyError> {
        let lists = headers.get_all(CONTENT_ENCODING).iter();
        let mut codings = Vec::new();
        for name in lists.flat_map(|list| list.as_bytes().split(|byte| *byte == b',')) {
            codings.push(match name.trim_ascii().to_ascii_lowercase().as_slice() {
                b"" | b"identity" => continue,
                _any if codings.len() == MAX_CODINGS => return Err(BodyError::UnknownCoding),
                b"gzip" | b"x-gzip" => Self::Gzip,
                b"deflate" => Self::Deflate,
                b"br" => Self::Brotli,
                b"zstd" => Self::Zstd,
                _other => return Err(BodyError::UnknownCoding),
            });
        }
        Ok(codings)
    }

    /// Decompresses `body`. Stops as soon as the output exceeds `limit` or `memory`.
    ///
    /// # Errors
    /// [`BodyError`] if it does, or if `body` is not in this format.
    pub(super) async fn decompress(
        self,
        host: &Host,
        body: Bytes,
        limit: usize,
        memory: &MemoryBudget,
    ) -> Result<Bytes, BodyError> {
        let is_small = body.len() <= INLINE_BYTES;
        let mut work = Decompression { decoder: self.decoder(body)?, output: memory.buffer(), limit };
        if is_small && work.decode_up_to(INLINE_BYTES)? {
            return Ok(work.output.finish());
        }
        let has_window = matches!(self, Self::Brotli | Self::Zstd);
        let window = memory.reserve(if has_window { WINDOW_BYTES.min(limit / 2) } else { 0 })?;
        let finish = move || {
            let _window = window;
            work.decode_up_to(usize::MAX).map(|_ended| work.output.finish())
        };
        host.compute_for_request(finish).await.map_err(|_shutting_down| BodyError::Truncated)?
    }

    fn decoder(self, body: Bytes) -> Result<Decoder, BodyError> {
        Ok(match self {
            Self::Gzip => Box::new(MultiGzDecoder::new(body.reader())),
            // Some clients send raw DEFLATE under this name, without the zlib wrapper (RFC 9110 §8.4.1.2).
            Self::Deflate if !has_zlib_header(&body) => Box::new(DeflateDecoder::new(body.reader())),
            Self::Deflate => Box::new(ZlibDecoder::new(body.reader())),
            Self::Brotli if body.first().is_some_and(|first| first & 0x7F == BROTLI_LARGE_WINDOW) => {
                return Err(BodyError::Undecodable);
            }
            Self::Brotli => Box::new(brotli_decompressor::Decompressor::new(body.reader(), 8 * 1024)),
            Self::Zstd => {
                let decoder = zstd::Decoder::with_buffer(body.reader());
                let mut decoder = decoder.map_err(|_no_context| BodyError::Undecodable)?;
                decoder.window_log_max(ZSTD_MAX_WINDOW_LOG).map_err(|_refused| BodyError::Undecodable)?;
                Box::new(decoder)
            }
        })
    }
}

/// RFC 1950 §2.2: method 8, and a check value that makes the first two bytes a multiple of 31.
fn has_zlib_header(body: &[u8]) -> bool {
    body.first_chunk().is_some_and(|&[method, flags]| {
        method & 0x0F == 8 && u16::from_be_bytes([method, flags]).is_multiple_of(31)
    })
}

/// A decompression in progress.
struct Decompression {
    decoder: Decoder,
    output: BodyBuffer,
    limit: usize,
}

impl Decompression {
    /// Decodes until the output has at least `bytes`. Returns whether the input ended first.
    fn decode_up_to(&mut self, bytes: usize) -> Result<bool, BodyError> {
        while self.output.len() < bytes {
            let mut chunk = Vec::new();
            let read = self.decoder.by_ref().take(CHUNK_BYTES).read_to_end(&mut chunk);
            if read.map_err(|_damaged| BodyError::Undecodable)? == 0 {
                return Ok(true);
            }
            if self.output.len().saturating_add(chunk.len()) > self.limit {
                return Err(BodyError::TooLarge { limit: self.limit });
            }
            self.output.push(chunk.into())?;
        }
        Ok(false)
    }
}
