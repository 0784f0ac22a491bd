//! Applies the matches of all rules in order, and decides which parts of a text are released.

use std::ops::Range;

use crate::findings::Findings;
use crate::matcher::Input;
use crate::search::{Match, Search};
use crate::set::RuleSet;
use crate::spec::Action;

/// The bytes that are searched before their matches are applied, which bounds the matches in memory.
pub(crate) const BATCH_BYTES: usize = 16 << 10;

/// The next part of the result.
pub(crate) enum Output<'a> {
    /// These bytes of the text.
    Keep(Range<usize>),
    /// The replacement of a masked value.
    Replace(&'a str),
}

#[derive(Default)]
pub(crate) struct Scanner {
    pub(crate) findings: Findings,
    search: Search,
    /// The text before this offset has been kept or replaced.
    settled: usize,
    is_blocked: bool,
}

impl Scanner {
    /// Scans what `input` has gained since the last call.
    pub(crate) fn scan(&mut self, set: &RuleSet, input: Input<'_>, mut emit: impl FnMut(Output<'_>)) {
        while !self.is_blocked {
            let until = input.text.floor_char_boundary(self.search.searched() + BATCH_BYTES);
            self.search.advance(set, input, until);
            self.apply_matches(set, input.text, &mut emit);
            if until == input.text.len() {
                break;
            }
        }
    }

    pub(crate) const fn is_blocked(&self) -> bool {
        self.is_blocked
    }

    pub(crate) const fn searched(&self) -> usize {
        self.search.searched()
    }

    pub(crate) const fn settled(&self) -> usize {
        self.settled
    }

    /// No later output or match starts before this offset.
    pub(crate) fn first_needed(&self) -> usize {
        self.settled.min(self.search.decided())
    }

    /// Adjusts the offsets after `removed` bytes, at most [`Self::first_needed`], were taken from the front.
    pub(crate) fn shift(&mut self, removed: usize) {
        self.settled -= removed;
        self.search.shift(removed);
    }

    /// Prepares for another text. The findings and a block remain.
    pub(crate) fn reset(&mut self) {
        self.settled = 0;
        self.search.reset();
    }

    fn apply_matches(&mut self, set: &RuleSet, text: &str, emit: &mut impl FnMut(Output<'_>)) {
        let decided = self.search.decided();
        while let Some(Match { start, action, rule, end }) = self.search.pop_before(decided) {
            let Some(rule) = set.rule(rule) else { continue };
            self.findings.add(&rule.name, action, 1);
            match action {
                Action::Block => {
                    self.keep_until(start, emit);
                    self.is_blocked = true;
                    return;
                }
                Action::Mask => {
                    self.keep_until(start, emit);
                    match (set.placeholders(), text.get(self.settled..end)) {
                        // The part beyond an overlapping match needs a placeholder too, or it would be lost.
                        (Some(source), Some(value)) if !value.is_empty() => {
                            emit(Output::Replace(&source(&rule.replacement, value)));
                        }
                        (None, _value) if start == self.settled => emit(Output::Replace(&rule.replacement)),
                        _covered => {}
                    }
                    self.settled = self.settled.max(end);
                }
                Action::Observe => {}
            }
        }
        self.keep_until(self.search.releasable(), emit);
    }

    fn keep_until(&mut self, end: usize, emit: &mut impl FnMut(Output<'_>)) {
        if end > self.settled {
            emit(Output::Keep(self.settled..end));
            self.settled = end;
        }
    }
}
