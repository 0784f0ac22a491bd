//! Keeps the part of a streamed text that its scanner still needs.

use crate::findings::Findings;
use crate::matcher::{Input, LOOK_BEHIND_BYTES};
use crate::scanner::{BATCH_BYTES, Output, Scanner};
use crate::set::RuleSet;

/// Text that is no longer needed is removed once there is this much, so that few events move the rest.
const MIN_REMOVED_BYTES: usize = 256;

/// The next part of the result.
pub(crate) enum Released<'a> {
    /// Unchanged text, and its offset in the whole text.
    Text(usize, &'a str),
    /// The replacement of a masked value.
    Replacement(&'a str),
}

pub(crate) struct ScanBuffer {
    set: RuleSet,
    scanner: Scanner,
    text: String,
    /// The bytes that were removed from the front of `text`.
    removed: usize,
}

impl<'a> Released<'a> {
    pub(crate) const fn as_str(&self) -> &'a str {
        match self {
            Self::Text(_, text) | Self::Replacement(text) => text,
        }
    }
}

impl ScanBuffer {
    pub(crate) fn new(set: &RuleSet) -> Self {
        Self { set: set.clone(), scanner: Scanner::default(), text: String::new(), removed: 0 }
    }

    pub(crate) const fn set(&self) -> &RuleSet {
        &self.set
    }

    /// Adds text without scanning it.
    pub(crate) fn append(&mut self, text: &str) {
        self.text.push_str(text);
    }

    /// Scans the appended text, and releases what can no longer be part of a blocked or masked value.
    pub(crate) fn release(&mut self, emit: impl FnMut(Released<'_>)) {
        if self.scanner.searched() == self.text.len() {
            return;
        }
        self.scan(false, emit);
        let unneeded = self.scanner.first_needed().saturating_sub(LOOK_BEHIND_BYTES);
        if unneeded >= MIN_REMOVED_BYTES {
            let removed = self.text.floor_char_boundary(unneeded);
            self.text.drain(..removed);
            self.scanner.shift(removed);
            self.removed += removed;
        }
    }

    /// Ends the text and releases its rest. What is appended next begins another text.
    pub(crate) fn end_text(&mut self, emit: impl FnMut(Released<'_>)) {
        self.scan(true, emit);
        self.scanner.reset();
        self.text.clear();
        self.removed = 0;
    }

    /// The bytes of the whole text so far.
    pub(crate) const fn appended(&self) -> usize {
        self.removed + self.text.len()
    }

    /// The bytes of the whole text that have been released or replaced.
    pub(crate) const fn settled(&self) -> usize {
        self.removed + self.scanner.settled()
    }

    pub(crate) const fn is_blocked(&self) -> bool {
        self.scanner.is_blocked()
    }

    pub(crate) const fn findings(&self) -> &Findings {
        &self.scanner.findings
    }

    pub(crate) fn take_findings(&mut self) -> Findings {
        std::mem::take(&mut self.scanner.findings)
    }

    pub(crate) fn into_findings(self) -> Findings {
        self.scanner.findings
    }

    fn scan(&mut self, is_complete: bool, mut emit: impl FnMut(Released<'_>)) {
        self.scanner.scan(&self.set, Input { text: &self.text, is_complete }, |output| match output {
            Output::Keep(range) => {
                emit(Released::Text(self.removed + range.start, self.text.get(range).unwrap_or_default()));
            }
            Output::Replace(replacement) => emit(Released::Replacement(replacement)),
        });
    }
}

/// Splits `piece` into parts of at most [`BATCH_BYTES`], so that a large piece does not enlarge a buffer.
pub(crate) fn batches(mut piece: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let (batch, rest) = piece.split_at_checked(piece.floor_char_boundary(BATCH_BYTES))?;
        piece = rest;
        (!batch.is_empty()).then_some(batch)
    })
}
