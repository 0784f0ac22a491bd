//! Lines that come in pieces, as in NDJSON: bytes in as the network cut them, whole lines out. Nothing here decodes text.

use crate::framing::sse::EventTooLongError;

/// Cuts a stream at each LF.
#[derive(Debug)]
pub struct LineSplitter {
    /// The start of a line whose end did not come yet.
    carry: Vec<u8>,
    limit: usize,
}

impl LineSplitter {
    /// A splitter for one stream; `limit` bounds a line in bytes.
    #[must_use]
    pub const fn new(limit: usize) -> Self {
        Self { carry: Vec::new(), limit }
    }

    /// Hands each line that ends in `read` to `take`, without the white space around it.
    ///
    /// # Errors
    /// [`EventTooLongError`]; the lines before have been handed on.
    pub fn push(&mut self, read: &[u8], mut take: impl FnMut(&[u8])) -> Result<(), EventTooLongError> {
        for piece in read.split_inclusive(|byte| *byte == b'\n') {
            if self.carry.len().saturating_add(piece.len()) > self.limit {
                return Err(EventTooLongError { limit: self.limit });
            }
            self.carry.extend_from_slice(piece);
            if piece.ends_with(b"\n") {
                take(self.carry.trim_ascii());
                self.carry.clear();
            }
        }
        Ok(())
    }
}

/// JSON as one line with its end: a line break within JSON is never more than white space.
#[must_use]
pub fn line(json: &[u8]) -> bytes::Bytes {
    json.iter().map(|byte| if *byte == b'\n' { b' ' } else { *byte }).chain([b'\n']).collect()
}
