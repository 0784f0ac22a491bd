//! Incrementally splits a JSON array of objects into complete elements.
//!
//! An element that lies entirely within one read is passed on as a slice of it. The splitter only counts brackets and
//! skips strings; the consumer validates the JSON.

use memchr::memchr2;

/// A streamed JSON array is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JsonArrayError {
    /// An element exceeds the limit.
    #[error("an element exceeds {limit} bytes")]
    TooLong {
        /// The limit in bytes.
        limit: usize,
    },
    /// The input is not an array of objects.
    #[error("not an array of objects")]
    NotArray,
    /// The input ended before the closing bracket.
    #[error("the array is truncated")]
    Unfinished,
}

/// Splits a streamed JSON array into its elements.
#[derive(Debug)]
pub struct JsonArraySplitter {
    /// The start of an incomplete element.
    carry: Vec<u8>,
    state: ArrayScanState,
    /// Brackets open within the element.
    depth: usize,
    limit: usize,
}

/// Position of the next byte in the array's syntax.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ArrayScanState {
    /// Before the opening bracket.
    BeforeArray,
    /// After the opening bracket: expects an element or the end.
    AfterBracket,
    /// Expects a comma or the end.
    AfterElement,
    /// Expects an element.
    AfterComma,
    /// Within an element, outside of its strings.
    InElement,
    /// Inside a string of an element.
    InString,
    /// After a backslash in a string.
    Escape,
    /// After the closing bracket.
    End,
}

impl JsonArraySplitter {
    /// Creates a splitter; `limit` is the maximum element size in bytes.
    pub const fn new(limit: usize) -> Self {
        Self { carry: Vec::new(), state: ArrayScanState::BeforeArray, depth: 0, limit }
    }

    /// Consumes `read` and passes each element that ends in it to `take`.
    ///
    /// # Errors
    /// [`JsonArrayError`]. Earlier elements have already been passed on.
    pub fn push(&mut self, read: &[u8], mut take: impl FnMut(&[u8])) -> Result<(), JsonArrayError> {
        let mut at = 0;
        let mut start = 0;
        while let Some(byte) = read.get(at) {
            if self.is_in_element() {
                at = self.scan_element(read, at);
                if self.state == ArrayScanState::AfterElement {
                    self.emit(read.get(start..at).unwrap_or_default(), &mut take)?;
                }
            } else {
                start = at;
                self.scan_separator(*byte)?;
                at += usize::from(!self.is_in_element());
            }
        }
        if self.is_in_element() {
            self.carry.extend_from_slice(read.get(start..).unwrap_or_default());
            self.check_length(self.carry.len())?;
        }
        Ok(())
    }

    /// Signals the end of the body.
    ///
    /// # Errors
    /// [`JsonArrayError::Unfinished`] if the array was not closed.
    pub fn close(&self) -> Result<(), JsonArrayError> {
        if self.state == ArrayScanState::End { Ok(()) } else { Err(JsonArrayError::Unfinished) }
    }

    const fn is_in_element(&self) -> bool {
        matches!(self.state, ArrayScanState::InElement | ArrayScanState::InString | ArrayScanState::Escape)
    }

    fn check_length(&self, length: usize) -> Result<(), JsonArrayError> {
        if length > self.limit { Err(JsonArrayError::TooLong { limit: self.limit }) } else { Ok(()) }
    }

    fn emit(&mut self, end: &[u8], take: &mut impl FnMut(&[u8])) -> Result<(), JsonArrayError> {
        self.check_length(self.carry.len().saturating_add(end.len()))?;
        if self.carry.is_empty() {
            take(end);
        } else {
            self.carry.extend_from_slice(end);
            take(&self.carry);
            self.carry.clear();
        }
        Ok(())
    }

    /// Handles a byte between elements. An element's opening brace is not consumed.
    fn scan_separator(&mut self, byte: u8) -> Result<(), JsonArrayError> {
        self.state = match (self.state, byte) {
            (place, b' ' | b'\t' | b'\n' | b'\r') => place,
            (ArrayScanState::BeforeArray, b'[') => ArrayScanState::AfterBracket,
            (ArrayScanState::AfterBracket | ArrayScanState::AfterComma, b'{') => ArrayScanState::InElement,
            (ArrayScanState::AfterBracket | ArrayScanState::AfterElement, b']') => ArrayScanState::End,
            (ArrayScanState::AfterElement, b',') => ArrayScanState::AfterComma,
            (_place, _byte) => return Err(JsonArrayError::NotArray),
        };
        Ok(())
    }

    /// Scans from `from` to the end of the element or of `read`, and returns the offset reached.
    fn scan_element(&mut self, read: &[u8], from: usize) -> usize {
        let mut at = from;
        while let Some(byte) = read.get(at) {
            match (self.state, byte) {
                (ArrayScanState::Escape, _) => self.state = ArrayScanState::InString,
                (ArrayScanState::InString, _) => {
                    let rest = read.get(at..).unwrap_or_default();
                    let Some(length) = memchr2(b'"', b'\\', rest) else { return read.len() };
                    at += length;
                    let escape = read.get(at) == Some(&b'\\');
                    self.state = if escape { ArrayScanState::Escape } else { ArrayScanState::InElement };
                }
                (_, b'"') => self.state = ArrayScanState::InString,
                (_, b'{' | b'[') => self.depth += 1,
                (_, b'}' | b']') => {
                    self.depth = self.depth.saturating_sub(1);
                    if self.depth == 0 {
                        self.state = ArrayScanState::AfterElement;
                        return at + 1;
                    }
                }
                (_, _) => {}
            }
            at += 1;
        }
        at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STREAM: &str = "\n[{\"a\": \"]},\\\"{\"}\r\n,\r\n{\"b\":[{},[1,\"\\\\\"]]} , {}\n]\n";
    const ELEMENTS: [&str; 3] = ["{\"a\": \"]},\\\"{\"}", "{\"b\":[{},[1,\"\\\\\"]]}", "{}"];

    fn split(pieces: &[&[u8]], limit: usize) -> (Vec<String>, Result<(), JsonArrayError>) {
        let mut splitter = JsonArraySplitter::new(limit);
        let mut elements = Vec::new();
        for piece in pieces {
            let take = |element: &[u8]| elements.push(String::from_utf8(element.to_vec()).unwrap());
            if let Err(broken) = splitter.push(piece, take) {
                return (elements, Err(broken));
            }
        }
        (elements, splitter.close())
    }

    #[test]
    fn split_at_every_byte_the_elements_are_the_same() {
        let bytes = STREAM.as_bytes();
        for at in 0..=bytes.len() {
            let (head, tail) = bytes.split_at(at);
            let (elements, end) = split(&[head, tail], 64);
            assert_eq!(elements, ELEMENTS, "cut at {at}");
            assert_eq!(end, Ok(()));
        }
        let single: Vec<_> = bytes.chunks(1).collect();
        assert_eq!(split(&single, 64), (ELEMENTS.map(str::to_owned).to_vec(), Ok(())));
    }

    #[test]
    fn what_breaks_off_is_no_end() {
        let end = STREAM.rfind(']').unwrap();
        for at in 0..=end {
            let (_elements, closed) = split(&[&STREAM.as_bytes()[..at]], 64);
            assert_eq!(closed, Err(JsonArrayError::Unfinished), "cut at {at}");
        }
        assert_eq!(split(&[b"[ ]"], 1), (vec![], Ok(())));
    }

    #[test]
    fn an_element_is_bounded_however_it_comes() {
        let long = format!("[{{}},{{\"a\":\"{}\"}}]", "x".repeat(64));
        let pieces: Vec<_> = long.as_bytes().chunks(7).collect();
        for pieces in [vec![long.as_bytes()], pieces] {
            assert_eq!(
                split(&pieces, 64),
                (vec!["{}".to_owned()], Err(JsonArrayError::TooLong { limit: 64 }))
            );
        }
    }

    #[test]
    fn other_json_is_no_array_of_objects() {
        for body in ["{\"error\":{}}", "<html>", "[1]", "[{} {}]", "[{},]", "[,{}]", "[] x"] {
            assert_eq!(split(&[body.as_bytes()], 64).1, Err(JsonArrayError::NotArray), "{body}");
        }
    }
}
