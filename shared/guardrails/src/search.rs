//! Finds the leftmost-longest matches of each rule in a text that may grow.
//!
//! A rule makes one attempt at a time, in the order of their starts. An attempt that reaches the end of the available
//! text is suspended, and its rule waits for it. A stream therefore finds what the scan of the whole text finds.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::ops::Range;

use crate::builtin::{MAX_LOCAL_PART_BYTES, local_part_len};
use crate::limits::MAX_RULES;
use crate::matcher::{Attempt, Input, Progress};
use crate::prefilter::RuleMask;
use crate::set::RuleSet;
use crate::spec::Action;

/// The order of the fields is the order in which matches take effect.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Match {
    pub(crate) start: usize,
    pub(crate) action: Action,
    pub(crate) rule: usize,
    pub(crate) end: usize,
}

#[derive(Default)]
pub(crate) struct Search {
    /// Every rule without a suspended attempt has tried the starts before this offset.
    searched: usize,
    suspended: VecDeque<Suspended>,
    /// The end of each rule's last match. It is empty until there is a match.
    last_ends: Vec<usize>,
    matches: BinaryHeap<Reverse<Match>>,
}

struct Suspended {
    rule: usize,
    action: Action,
    attempt: Attempt,
}

impl Search {
    pub(crate) const fn searched(&self) -> usize {
        self.searched
    }

    /// Resumes the suspended attempts, and tries the starts before `until`.
    pub(crate) fn advance(&mut self, set: &RuleSet, input: Input<'_>, until: usize) {
        let mut others = set.all_rules();
        for _ in 0..self.suspended.len() {
            let Some(Suspended { rule, attempt, .. }) = self.suspended.pop_front() else { break };
            others &= !(1 << rule);
            if self.run(set, input, rule, attempt) == Progress::Finished {
                self.search(set, input, attempt.start + 1..until, 1 << rule);
            }
        }
        self.search(set, input, self.searched..until, others);
        self.searched = until;
    }

    /// All matches that start before this offset have been found.
    pub(crate) fn decided(&self) -> usize {
        self.suspended.iter().map(|suspended| suspended.attempt.start).fold(self.searched, usize::min)
    }

    /// Takes the first match, if it starts before `limit`.
    pub(crate) fn pop_before(&mut self, limit: usize) -> Option<Match> {
        self.matches.peek().filter(|first| first.0.start < limit)?;
        self.matches.pop().map(|first| first.0)
    }

    /// No remaining match, found or not, blocks or masks before this offset.
    pub(crate) fn releasable(&self) -> usize {
        let enforcing = self.suspended.iter().filter(|suspended| suspended.action != Action::Observe);
        let limit = enforcing.map(|suspended| suspended.attempt.start).fold(self.searched, usize::min);
        if self.matches.peek().is_none_or(|first| first.0.start >= limit) {
            return limit;
        }
        let enforcing = self.matches.iter().filter(|found| found.0.action != Action::Observe);
        enforcing.map(|found| found.0.start).fold(limit, usize::min)
    }

    /// Adjusts the offsets after `removed` bytes were taken from the front of the text. They are all decided.
    pub(crate) fn shift(&mut self, removed: usize) {
        self.searched -= removed;
        for Suspended { attempt, .. } in &mut self.suspended {
            attempt.start -= removed;
            attempt.position -= removed;
            attempt.end = attempt.end.map(|end| end - removed);
        }
        self.last_ends.iter_mut().for_each(|end| *end = end.saturating_sub(removed));
        let shifted = |Reverse(found): Reverse<Match>| {
            Reverse(Match { start: found.start - removed, end: found.end - removed, ..found })
        };
        self.matches = std::mem::take(&mut self.matches).into_iter().map(shifted).collect();
    }

    /// Prepares for another text, and keeps the allocations.
    pub(crate) fn reset(&mut self) {
        self.searched = 0;
        self.suspended.clear();
        self.last_ends.clear();
        self.matches.clear();
    }

    /// Every word could begin an e-mail address, so those rules try only the starts in the word before an `@` or before
    /// text that has yet to arrive.
    fn search(&mut self, set: &RuleSet, input: Input<'_>, starts: Range<usize>, rules: RuleMask) {
        self.try_starts(set, input, starts.clone(), rules & !set.email_rules());
        let mut rules = rules & set.email_rules();
        if rules == 0 {
            return;
        }
        let text = input.text.as_bytes();
        let near =
            text.get(starts.start..text.len().min(starts.end + MAX_LOCAL_PART_BYTES)).unwrap_or_default();
        let signs = memchr::memchr_iter(b'@', near).map(|offset| starts.start + offset);
        let mut from = starts.start;
        for sign in signs.chain((!input.is_complete).then_some(text.len())) {
            let to = sign.min(starts.end);
            let first = sign - local_part_len(text.get(from..sign).unwrap_or_default());
            rules = self.try_starts(set, input, first..to, rules);
            from = to;
        }
    }

    /// Returns those of `rules` that were not suspended.
    fn try_starts(
        &mut self,
        set: &RuleSet,
        input: Input<'_>,
        mut starts: Range<usize>,
        mut rules: RuleMask,
    ) -> RuleMask {
        while rules != 0
            && let Some((start, mut candidates)) =
                set.prefilter().find(input.text.as_bytes(), starts.clone(), rules)
        {
            while candidates != 0 {
                let rule = candidates.trailing_zeros() as usize;
                candidates &= candidates - 1;
                if self.last_ends.get(rule).is_none_or(|end| *end <= start)
                    && let Some(attempt) =
                        set.rule(rule).and_then(|rule| rule.matcher.begin(input.text, start))
                    && self.run(set, input, rule, attempt) == Progress::Pending
                {
                    rules &= !(1 << rule);
                }
            }
            starts.start = start + 1;
        }
        rules
    }

    /// Runs `attempt` over the available text, and records its match or suspends it.
    fn run(&mut self, set: &RuleSet, input: Input<'_>, rule: usize, mut attempt: Attempt) -> Progress {
        let Some(compiled) = set.rule(rule) else { return Progress::Finished };
        let action = compiled.action;
        let progress = compiled.matcher.advance(&mut attempt, input);
        match (progress, attempt.end) {
            (Progress::Pending, _) => self.suspended.push_back(Suspended { rule, action, attempt }),
            (Progress::Finished, Some(end)) => {
                self.matches.push(Reverse(Match { start: attempt.start, action, rule, end }));
                self.last_ends.resize(MAX_RULES, 0);
                if let Some(last_end) = self.last_ends.get_mut(rule) {
                    *last_end = end;
                }
            }
            (Progress::Finished, None) => {}
        }
        progress
    }
}
