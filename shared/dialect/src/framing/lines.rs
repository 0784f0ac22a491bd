//! Incrementally splits bytes into lines, as for NDJSON. Text is not decoded.

use json::framing::sse::EventTooLongError;

/// Splits a stream at each LF.
#[derive(Debug)]
pub struct LineSplitter {
    /// The start of an incomplete line.
    carry: Vec<u8>,
    limit: usize,
}

impl LineSplitter {
    /// Creates a splitter; `limit` is the maximum line length in bytes.
    pub const fn new(limit: usize) -> Self {
        Self { carry: Vec::new(), limit }
    }

    /// Passes each line that ends in `read` to `take`, with surrounding whitespace trimmed.
    ///
    /// # Errors
    /// [`EventTooLongError`]. Earlier lines have already been passed on.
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

/// Writes JSON as one terminated line. A line break in JSON can only be whitespace, so it is replaced by a space.
pub fn line(json: &[u8]) -> bytes::Bytes {
    json.iter().map(|byte| if *byte == b'\n' { b' ' } else { *byte }).chain(*b"\n").collect()
}
