//! An anchored DFA that finds the longest match at a position.
//!
//! The DFAs of `regex-automata` report a match one byte late, which is how they evaluate `\b` and `$`.

use std::collections::{BTreeMap, BTreeSet};

use regex_automata::dfa::{Automaton as _, StartKind, dense};
use regex_automata::nfa::thompson::{self, WhichCaptures};
use regex_automata::util::primitives::StateID;
use regex_automata::util::start;
use regex_automata::{Anchored, MatchKind};
use regex_syntax::hir::Hir;
use regex_syntax::is_word_byte;

use crate::error::SpecError;
use crate::matcher::{Attempt, Input, Progress};
use crate::prefilter::{PREFIX_BYTES, Prefix};

pub(crate) struct Automaton {
    dfa: dense::DFA<Vec<u32>>,
    /// An attempt ends with its longest match of at most this many bytes.
    max_bytes: usize,
}

/// The results of [`Automaton::restarts`], by state and by whether the last byte was a word byte.
type RestartCounts = BTreeMap<(StateID, bool), usize>;

impl Automaton {
    pub(crate) fn build(hir: &Hir, max_bytes: usize, max_memory_bytes: usize) -> Result<Self, SpecError> {
        let limit = Some(max_memory_bytes);
        let nfa_config = thompson::Config::new().which_captures(WhichCaptures::None).nfa_size_limit(limit);
        let dfa_config = dense::Config::new()
            .match_kind(MatchKind::All)
            .start_kind(StartKind::Anchored)
            .accelerate(false)
            .dfa_size_limit(limit)
            .determinize_size_limit(limit);
        let nfa = thompson::Compiler::new().configure(nfa_config).build_from_hir(hir).ok();
        let dfa = nfa.and_then(|nfa| dense::Builder::new().configure(dfa_config).build_from_nfa(&nfa).ok());
        Ok(Self { dfa: dfa.ok_or(SpecError::DfaTooLarge)?, max_bytes })
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.dfa.memory_usage()
    }

    /// `previous` is the byte before the match, or `None` at the start of the text.
    pub(crate) fn start_state(&self, previous: Option<u8>) -> Option<StateID> {
        self.dfa.start_state(&start::Config::new().anchored(Anchored::Yes).look_behind(previous)).ok()
    }

    pub(crate) fn advance(&self, attempt: &mut Attempt, input: Input<'_>) -> Progress {
        let limit = attempt.start + self.max_bytes + 1;
        let stop = limit.min(input.text.len());
        let bytes = input.text.as_bytes().get(attempt.position..stop).unwrap_or_default();
        let mut state = attempt.state;
        for (position, byte) in (attempt.position..).zip(bytes) {
            state = self.dfa.next_state(state, *byte);
            if self.dfa.is_special_state(state) {
                if !self.dfa.is_match_state(state) {
                    return Progress::Finished;
                }
                attempt.end = Some(position);
            }
        }
        (attempt.state, attempt.position) = (state, stop);
        if stop == limit || self.is_exhausted(state) {
            return Progress::Finished;
        }
        if !input.is_complete {
            return Progress::Pending;
        }
        if self.matches_at_end(state) {
            attempt.end = Some(stop);
        }
        Progress::Finished
    }

    /// The bytes that a match can have before it and at its first offsets. A match counts only if `selects` accepts its
    /// first byte.
    pub(crate) fn prefix(&self, selects: impl Fn(u8) -> bool) -> Prefix {
        let mut prefix = Prefix::default();
        let mut states: BTreeSet<_> = self.start_state(None).into_iter().collect();
        for byte in 0..=u8::MAX {
            if let Some(state) = self.start_state(Some(byte)).filter(|state| self.is_live(*state)) {
                prefix.allow_before(byte);
                states.insert(state);
            }
        }
        for offset in 0..PREFIX_BYTES {
            let mut next = BTreeSet::new();
            for (state, byte) in states.iter().flat_map(|state| (0..=u8::MAX).map(|byte| (*state, byte))) {
                if let Some(state) = self.step(state, byte).filter(|_| offset > 0 || selects(byte)) {
                    prefix.allow(offset, byte);
                    next.insert(state);
                }
            }
            if next.iter().any(|state| self.dfa.is_match_state(*state)) {
                prefix.allow_all_from(offset + 1);
                break;
            }
            states = next;
        }
        prefix
    }

    /// An upper bound on the attempts that read the same byte. The DFA must be that of a bounded pattern.
    pub(crate) fn cost(&self) -> usize {
        let mut counts = RestartCounts::new();
        let contexts = [None, Some(b'\n'), Some(b'\r'), Some(b' '), Some(b'a')];
        let costs = contexts.into_iter().filter_map(|previous| {
            Some(self.restarts(self.start_state(previous)?, previous.is_some_and(is_word_byte), &mut counts))
        });
        costs.max().unwrap_or_default().max(1)
    }

    /// The most bytes at which another attempt can start, over the paths from `state`.
    fn restarts(&self, state: StateID, is_after_word: bool, counts: &mut RestartCounts) -> usize {
        if let Some(count) = counts.get(&(state, is_after_word)) {
            return *count;
        }
        let contexts: &[u8] = if is_after_word { b"a" } else { b" \n\r" };
        let mut most = 0;
        for byte in self.distinct_bytes() {
            let Some(next) = self.step(state, byte).filter(|next| !self.is_exhausted(*next)) else {
                continue;
            };
            let mut starts = contexts.iter().filter_map(|previous| self.start_state(Some(*previous)));
            let can_start = starts.any(|start| self.step(start, byte).is_some());
            most = most.max(usize::from(can_start) + self.restarts(next, is_word_byte(byte), counts));
        }
        counts.insert((state, is_after_word), most);
        most
    }

    /// Whether `state` reports a match and no longer one is possible.
    fn is_exhausted(&self, state: StateID) -> bool {
        self.dfa.is_match_state(state) && !self.is_live(state)
    }

    fn is_live(&self, state: StateID) -> bool {
        self.matches_at_end(state) || self.distinct_bytes().any(|byte| self.step(state, byte).is_some())
    }

    fn matches_at_end(&self, state: StateID) -> bool {
        self.dfa.is_match_state(self.dfa.next_eoi_state(state))
    }

    fn step(&self, state: StateID, byte: u8) -> Option<StateID> {
        Some(self.dfa.next_state(state, byte)).filter(|next| !self.dfa.is_dead_state(*next))
    }

    /// One byte of each class of bytes that the DFA treats alike.
    fn distinct_bytes(&self) -> impl Iterator<Item = u8> {
        self.dfa.byte_classes().representatives(..).filter_map(|unit| unit.as_u8())
    }
}
