//! Matches one rule at one position. An attempt can stop at the end of the available text and resume with more.

use std::sync::Arc;

use regex_automata::util::primitives::StateID;

use crate::automaton::Automaton;
use crate::builtin::BuiltinMatcher;
use crate::prefilter::Prefix;
use crate::words::WordTrie;

/// The bytes before a match that a matcher may read: one character, or a backslash and a letter.
pub(crate) const LOOK_BEHIND_BYTES: usize = 4;

/// The available part of a text.
#[derive(Clone, Copy)]
pub(crate) struct Input<'a> {
    pub(crate) text: &'a str,
    /// Whether no more text follows.
    pub(crate) is_complete: bool,
}

/// The search for the longest match that begins at `start`. Offsets are in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Attempt {
    pub(crate) start: usize,
    /// The next byte to read.
    pub(crate) position: usize,
    pub(crate) state: StateID,
    /// The end of the longest match so far.
    pub(crate) end: Option<usize>,
    /// The whitespace characters directly before `position`. Only word lists count them.
    pub(crate) spaces: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Progress {
    /// More text could change the result.
    Pending,
    /// The attempt's `end` is final.
    Finished,
}

/// A compiled detector.
pub(crate) enum Matcher {
    Builtin(Arc<BuiltinMatcher>),
    Words(WordTrie),
    Pattern(Box<Automaton>),
}

impl Matcher {
    /// Returns `None` if the text before `start` rules out a match.
    pub(crate) fn begin(&self, text: &str, start: usize) -> Option<Attempt> {
        let state = match self {
            Self::Builtin(builtin) => builtin.start_state(text.as_bytes(), start),
            Self::Words(_) => WordTrie::start_state(text, start),
            Self::Pattern(automaton) => automaton.start_state(text.as_bytes().get(..start)?.last().copied()),
        }?;
        Some(Attempt { start, position: start, state, end: None, spaces: 0 })
    }

    pub(crate) fn advance(&self, attempt: &mut Attempt, input: Input<'_>) -> Progress {
        match self {
            Self::Builtin(builtin) => builtin.advance(attempt, input),
            Self::Words(trie) => trie.advance(attempt, input),
            Self::Pattern(automaton) => automaton.advance(attempt, input),
        }
    }

    pub(crate) fn prefixes(&self) -> Vec<Prefix> {
        match self {
            Self::Builtin(builtin) => builtin.prefixes().to_vec(),
            Self::Words(trie) => vec![trie.prefix()],
            Self::Pattern(automaton) => vec![automaton.prefix(|_first| true)],
        }
    }
}

/// Whether `before` ends with `\n`, `\r` or `\t` as source code and nested JSON write them. The letter of such an
/// escape sequence is not part of the word that follows.
pub(crate) const fn ends_with_escape(before: &[u8]) -> bool {
    matches!(before, [.., b'\\', b'n' | b'r' | b't'])
}
