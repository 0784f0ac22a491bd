//! Applies rule sets to a client's stream.

use std::fmt;

use base::Code;
use bytes::Bytes;
use dialect::ClientFormat;
use guardrails::{Action, RuleSet};

use super::{RuleScanner, ScanOptions};
use crate::error::Result;
use crate::stream::{EventRewriter, FrameReader};

/// Masks or blocks values in a stream, however its events split them.
///
/// Each event is forwarded at once, without the end of its text that could still become a match. That tail follows in
/// the text's next event, or in an added event before the one that ends the text. A stream whose rules only observe
/// keeps its bytes and never fails.
pub struct StreamFilter {
    reader: FrameReader,
    rewriter: EventRewriter<RuleScanner>,
    scanner: RuleScanner,
    is_read_only: bool,
    status: Result<()>,
}

impl StreamFilter {
    /// Creates a filter that applies `sets` in order.
    pub fn new(format: ClientFormat, sets: Vec<RuleSet>) -> Self {
        let enforces = sets.iter().any(|set| set.has_action(Action::Mask) || set.has_action(Action::Block));
        Self {
            reader: FrameReader::new(format),
            rewriter: EventRewriter::new(format),
            // Tokens would also reveal the start of a value that is held back and then blocked.
            scanner: RuleScanner { drops_tokens: enforces, ..RuleScanner::new(sets) },
            is_read_only: !enforces,
            status: Ok(()),
        }
    }

    /// Replaces the default options.
    #[must_use]
    pub fn with_options(mut self, options: ScanOptions) -> Self {
        self.is_read_only &= !options.refuses_unread;
        self.scanner.options = options;
        self
    }

    /// Also removes an inserted system prompt from the events, as [`hide_system_prompt`](crate::hide_system_prompt) does.
    #[must_use]
    pub fn hiding_prompt(mut self, prompt: &str) -> Self {
        self.rewriter.hidden_prompt = Some(prompt.to_owned());
        self.is_read_only = false;
        self
    }

    /// Takes the next bytes, which may end anywhere, and appends the client's events to `out`.
    ///
    /// # Errors
    /// [`ContentError`](crate::ContentError) if the stream must end. `out` has what precedes the cause, and later calls
    /// fail too.
    pub fn push(&mut self, bytes: &Bytes, out: &mut Vec<u8>) -> Result<()> {
        let start = out.len();
        if self.status.is_ok() {
            self.status =
                self.reader.push(bytes, |frame| self.rewriter.rewrite(frame, &mut self.scanner, out));
        }
        self.conclude(bytes, start, out)
    }

    /// Ends the stream, and appends what was held back to `out`.
    ///
    /// # Errors
    /// As [`Self::push`].
    pub fn finish(&mut self, out: &mut Vec<u8>) -> Result<()> {
        let start = out.len();
        if self.status.is_ok() {
            self.status = self.reader.finish(|frame| self.rewriter.rewrite(frame, &mut self.scanner, out));
        }
        self.conclude(&[], start, out)
    }

    /// Appends the events that end the stream with an error. Text that was held back is dropped.
    pub fn fail(&mut self, code: Code, message: &str, out: &mut Vec<u8>) {
        self.rewriter.fail(code, message, out);
    }

    /// The scanner, which has the findings so far.
    pub const fn scanner(&self) -> &RuleScanner {
        &self.scanner
    }

    /// In a read-only stream, replaces the output from `start` on by the input.
    fn conclude(&mut self, input: &[u8], start: usize, out: &mut Vec<u8>) -> Result<()> {
        if !self.is_read_only {
            return self.status;
        }
        self.scanner.unread_parts = self.scanner.unread_parts.max(self.status.is_err().into());
        out.truncate(start);
        out.extend_from_slice(input);
        Ok(())
    }
}

impl fmt::Debug for StreamFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StreamFilter").field("scanner", &self.scanner).finish_non_exhaustive()
    }
}
