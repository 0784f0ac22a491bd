//! Matches a list of words and phrases with a trie of case-folded characters.
//!
//! A match does not begin or end between two word characters. The underscore separates words, so that Markdown's
//! emphasis and identifiers in snake case do not hide one.

use regex_automata::util::primitives::StateID;
use unicode_normalization::UnicodeNormalization;

use crate::error::SpecError;
use crate::limits::{MAX_WORD_CHARS, MAX_WORD_GAP_CHARS};
use crate::matcher::{Attempt, Input, Progress, ends_with_escape};
use crate::prefilter::Prefix;

/// The root is the first node.
pub(crate) struct WordTrie(Vec<Node>);

#[derive(Default)]
struct Node {
    /// Sorted by character.
    edges: Vec<(char, StateID)>,
    /// The last character of the entry that ends here.
    last: Option<char>,
}

impl WordTrie {
    pub(crate) fn build(words: &[String]) -> Result<Self, SpecError> {
        if words.is_empty() {
            return Err(SpecError::NoWords);
        }
        let mut trie = Self(vec![Node::default()]);
        for (index, word) in words.iter().enumerate() {
            let word = word.split_whitespace().collect::<Vec<_>>().join(" ");
            if !(1..=MAX_WORD_CHARS).contains(&word.chars().count()) {
                return Err(SpecError::BadWord { index });
            }
            // Texts are not normalized, so the trie has each usual spelling of an accented letter.
            for spelling in [word.nfc().collect(), word.nfd().collect(), word] {
                trie.insert(&spelling).ok_or(SpecError::TooManyWords)?;
            }
        }
        Ok(trie)
    }

    pub(crate) fn start_state(text: &str, start: usize) -> Option<StateID> {
        let (before, rest) = text.split_at_checked(start)?;
        let is_inside_word = before.ends_with(is_word_char) && rest.starts_with(is_word_char);
        (!is_inside_word || ends_with_escape(before.as_bytes())).then_some(StateID::ZERO)
    }

    pub(crate) fn advance(&self, attempt: &mut Attempt, input: Input<'_>) -> Progress {
        for next in input.text.get(attempt.position..).unwrap_or_default().chars() {
            if self.last(attempt.state).is_some_and(|last| may_end_between(last, next)) {
                attempt.end = Some(attempt.position);
            }
            attempt.spaces = if next.is_whitespace() { attempt.spaces + 1 } else { 0 };
            let state = match attempt.spaces {
                0 => self.step_folded(attempt.state, next),
                1 => self.step(attempt.state, ' '),
                spaces => (spaces <= MAX_WORD_GAP_CHARS).then_some(attempt.state),
            };
            let Some(state) = state else { return Progress::Finished };
            (attempt.state, attempt.position) = (state, attempt.position + next.len_utf8());
        }
        if !input.is_complete {
            return Progress::Pending;
        }
        if self.last(attempt.state).is_some() {
            attempt.end = Some(attempt.position);
        }
        Progress::Finished
    }

    /// Only the first two bytes are narrowed, and only ASCII ones, since other characters fold to any length.
    pub(crate) fn prefix(&self) -> Prefix {
        let mut prefix = Prefix::default();
        let all_begin_words =
            self.0.iter().take(1).flat_map(|root| &root.edges).all(|edge| is_word_char(edge.0));
        for byte in 0..=u8::MAX {
            if !all_begin_words || !byte.is_ascii_alphanumeric() || ends_with_escape(&[b'\\', byte]) {
                prefix.allow_before(byte);
            }
            if !byte.is_ascii() {
                prefix.allow(0, byte);
                prefix.allow(1, byte);
            } else if let Some(state) = self.step_folded(StateID::ZERO, char::from(byte)) {
                prefix.allow(0, byte);
                let can_follow = |second: &u8| {
                    let second = char::from(*second);
                    let folded = if second.is_whitespace() { ' ' } else { second };
                    self.last(state).is_some() || self.step_folded(state, folded).is_some()
                };
                (0..0x80).filter(can_follow).for_each(|second| prefix.allow(1, second));
            }
        }
        prefix.allow_all_from(2);
        prefix
    }

    fn insert(&mut self, word: &str) -> Option<()> {
        let mut state = StateID::ZERO;
        for folded in word.chars().flat_map(fold_case) {
            let unused = StateID::new(self.0.len()).ok()?;
            let edges = &mut self.0.get_mut(state.as_usize())?.edges;
            state = match edges.binary_search_by_key(&folded, |edge| edge.0) {
                Ok(index) => edges.get(index)?.1,
                Err(index) => {
                    edges.reserve_exact(1);
                    edges.insert(index, (folded, unused));
                    self.0.push(Node::default());
                    unused
                }
            };
        }
        self.0.get_mut(state.as_usize())?.last = word.chars().next_back();
        Some(())
    }

    fn step_folded(&self, state: StateID, next: char) -> Option<StateID> {
        if next.is_ascii() {
            return self.step(state, next.to_ascii_lowercase());
        }
        fold_case(next).try_fold(state, |state, folded| self.step(state, folded))
    }

    fn step(&self, state: StateID, folded: char) -> Option<StateID> {
        let edges = &self.0.get(state.as_usize())?.edges;
        Some(edges.get(edges.binary_search_by_key(&folded, |edge| edge.0).ok()?)?.1)
    }

    fn last(&self, state: StateID) -> Option<char> {
        self.0.get(state.as_usize())?.last
    }
}

/// The round trip through upper case joins `ß` with `ss` and `ς` with `σ`. Turkish `İ` and `ı` both become `i`, and
/// the typographic apostrophe becomes the ASCII one.
fn fold_case(original: char) -> impl Iterator<Item = char> {
    let plain = match original {
        'İ' => 'i',
        '’' => '\'',
        other => other,
    };
    plain.to_lowercase().flat_map(char::to_uppercase).flat_map(char::to_lowercase)
}

/// Whether a match may end here. The final consonant of a decomposed Hangul syllable belongs to the letters before it.
fn may_end_between(last: char, next: char) -> bool {
    let is_final_consonant = matches!(next, '\u{11A8}'..='\u{11FF}');
    !(is_final_consonant || (is_word_char(last) && is_word_char(next)))
}

/// Whether `c` is a letter, digit or combining accent of a script that puts spaces around words. Hangul is not one,
/// since Korean attaches particles to a word.
fn is_word_char(c: char) -> bool {
    match c {
        '\0'..='\x7F' => c.is_ascii_alphanumeric(),
        '\u{300}'..='\u{36F}' => true,
        // Thai, Lao, Tibetan and Myanmar; Hangul Jamo; Khmer.
        '\u{E00}'..='\u{109F}' | '\u{1100}'..='\u{11FF}' | '\u{1780}'..='\u{17FF}' => false,
        // Chinese characters, Kana and Hangul.
        '\u{2E80}'..='\u{9FFF}'
        | '\u{AC00}'..='\u{D7FF}'
        | '\u{F900}'..='\u{FAFF}'
        | '\u{FF66}'..='\u{FFDC}'
        | '\u{20000}'..='\u{3FFFF}' => false,
        _ => c.is_alphanumeric(),
    }
}
