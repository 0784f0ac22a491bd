//! The built-in detectors. Each has a pattern, a check of the text before a match, and a check of the match itself.
//!
//! Their patterns may repeat without bound, which keeps the DFAs small; an attempt ends at the detector's `max_bytes`.

mod card;
mod email;
mod iban;
mod phone;
mod secret;

use std::sync::{Arc, OnceLock};

use regex_automata::util::primitives::StateID;

use crate::automaton::Automaton;
use crate::error::SpecError;
use crate::matcher::{Attempt, Input, Progress, ends_with_escape};
use crate::pattern;
use crate::prefilter::Prefix;
use crate::spec::Builtin;

pub(crate) use email::{MAX_LOCAL_PART_BYTES, local_part_len};

/// The spaces and hyphens between groups of digits, as parts of a character class. Models also write no-break spaces,
/// non-breaking hyphens and en dashes there.
const SPACES: &str = r" \u{A0}\u{202F}";
const HYPHENS: &str = r"\-\u{2011}\u{2013}";

/// The bytes of the longest phone number, card number or IBAN, with separators of three bytes.
const MAX_NUMBER_BYTES: usize = 128;

/// The memory of a built-in detector's DFA. A process has one copy of each.
const MAX_BUILTIN_DFA_BYTES: usize = 4 << 20;

/// Secrets start in many ways, so their prefixes are split by the first byte into this many.
const SECRET_PREFIXES: u8 = 4;

#[derive(Clone, Copy)]
struct Definition {
    pattern: fn() -> String,
    max_bytes: usize,
    /// Whether a match may follow this text. It reads at most the last two bytes.
    may_follow: fn(&[u8]) -> bool,
    /// The length of the value at the start of the pattern's longest match, if there is a value.
    validate: fn(&str) -> Option<usize>,
    /// The bytes at the start of a match that are only its context, such as the name that a key is assigned to.
    context_len: fn(&str) -> usize,
}

pub(crate) struct BuiltinMatcher {
    definition: Definition,
    automaton: Automaton,
    start: Option<StateID>,
    prefixes: Vec<Prefix>,
}

type Compiled = Result<Arc<BuiltinMatcher>, SpecError>;

impl BuiltinMatcher {
    /// Compiles a detector on its first use. All rule sets share it.
    pub(crate) fn shared(builtin: Builtin) -> Compiled {
        static COMPILED: [OnceLock<Compiled>; 5] = [const { OnceLock::new() }; 5];
        let [email, phone, card, iban, secret] = &COMPILED;
        let (compiled, definition) = match builtin {
            Builtin::Email => (email, email::DEFINITION),
            Builtin::Phone => (phone, phone::DEFINITION),
            Builtin::Card => (card, card::DEFINITION),
            Builtin::Iban => (iban, iban::DEFINITION),
            Builtin::Secret => (secret, secret::DEFINITION),
        };
        let prefixes = if builtin == Builtin::Secret { SECRET_PREFIXES } else { 1 };
        compiled.get_or_init(|| Self::compile(definition, prefixes)).clone()
    }

    pub(crate) fn start_state(&self, text: &[u8], start: usize) -> Option<StateID> {
        let is_inside_escape = ends_with_escape(text.get(..=start)?);
        let may_start = text.get(start) == Some(&secret::URL_START)
            || (!is_inside_escape && (self.definition.may_follow)(text.get(..start)?));
        self.start.filter(|_| may_start)
    }

    pub(crate) fn advance(&self, attempt: &mut Attempt, input: Input<'_>) -> Progress {
        let progress = self.automaton.advance(attempt, input);
        if progress == Progress::Finished {
            let matched = attempt.end.and_then(|end| input.text.get(attempt.start..end));
            attempt.end = matched.and_then(self.definition.validate).map(|len| attempt.start + len);
            attempt.start += matched.map_or(0, self.definition.context_len);
        }
        progress
    }

    pub(crate) fn prefixes(&self) -> &[Prefix] {
        &self.prefixes
    }

    fn compile(definition: Definition, prefix_count: u8) -> Compiled {
        let hir = pattern::parse(&(definition.pattern)())?;
        let automaton = Automaton::build(&hir, definition.max_bytes, MAX_BUILTIN_DFA_BYTES)?;
        let prefix = |part| {
            let mut prefix = automaton.prefix(|first| first % prefix_count == part);
            if prefix_count == 1 || secret::URL_START % prefix_count != part {
                prefix.retain_before(|last| {
                    (0..=u8::MAX).any(|earlier| (definition.may_follow)(&[earlier, last]))
                });
            }
            prefix
        };
        let prefixes = (0..prefix_count).map(prefix).collect();
        Ok(Arc::new(Self { definition, start: automaton.start_state(None), automaton, prefixes }))
    }
}

/// Whether a number after `before` stands alone, and is not the rest of an identifier, a decimal or a longer number.
fn may_precede_number(before: &[u8]) -> bool {
    match before {
        [.., b'0'..=b'9', b'.' | b'-'] => false,
        [.., last] => !regex_syntax::is_word_byte(*last) || ends_with_escape(before),
        [] => true,
    }
}

/// The offsets at which the runs of ASCII letters and digits in `text` end, each with the number of such characters
/// before it.
fn group_ends(text: &str) -> impl Iterator<Item = (usize, usize)> {
    let bytes = text.as_bytes();
    let ends = (1..).zip(bytes).filter(|(_, byte)| byte.is_ascii_alphanumeric()).map(|(end, _)| end);
    ends.zip(1..).filter(|(end, _)| !bytes.get(*end).is_some_and(u8::is_ascii_alphanumeric))
}

/// The values of the ASCII digits in `text`.
fn digits(text: &str) -> impl DoubleEndedIterator<Item = u32> {
    text.bytes().filter(u8::is_ascii_digit).map(|digit| u32::from(digit - b'0'))
}

/// The number that the first `count` digits of `text` form.
fn leading_number(text: &str, count: usize) -> u32 {
    digits(text).take(count).fold(0, |number, digit| number * 10 + digit)
}
