//! Scans plain text that arrives in pieces.

use std::fmt;

use crate::buffer::{ScanBuffer, batches};
use crate::findings::Findings;
use crate::set::RuleSet;

/// Scans one text piece by piece, with the result of [`RuleSet::scan`].
///
/// It holds back only the tail from which a rule that blocks or masks could still match, which is at most
/// [`MAX_MATCH_BYTES`](crate::limits::MAX_MATCH_BYTES) long. Checksums are tested once a value has ended. A value
/// inside the partial match of a rule that observes takes effect when that match is decided.
pub struct TextStream(ScanBuffer);

/// Whether a stream can go on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum StreamStatus {
    /// No rule has blocked the text so far.
    Open,
    /// A rule blocked the text. The stream releases nothing more.
    Blocked,
}

impl TextStream {
    /// Begins a text.
    pub fn new(set: &RuleSet) -> Self {
        Self(ScanBuffer::new(set))
    }

    /// Takes the next piece, and appends to `out` what can be released.
    pub fn push(&mut self, piece: &str, out: &mut String) -> StreamStatus {
        for batch in batches(piece) {
            if self.0.is_blocked() {
                break;
            }
            self.0.append(batch);
            self.0.release(|released| out.push_str(released.as_str()));
        }
        StreamStatus::of(&self.0)
    }

    /// Ends the text, and appends the rest to `out`. The tail that was held back may still block the text.
    pub fn finish(mut self, out: &mut String) -> Findings {
        self.0.end_text(|released| out.push_str(released.as_str()));
        self.0.into_findings()
    }

    /// Removes and returns the findings so far. A blocked stream stays blocked.
    pub fn take_findings(&mut self) -> Findings {
        self.0.take_findings()
    }

    /// The findings so far.
    pub const fn findings(&self) -> &Findings {
        self.0.findings()
    }
}

impl fmt::Debug for TextStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TextStream").field("findings", self.findings()).finish_non_exhaustive()
    }
}

impl StreamStatus {
    pub(crate) const fn of(buffer: &ScanBuffer) -> Self {
        if buffer.is_blocked() { Self::Blocked } else { Self::Open }
    }
}
