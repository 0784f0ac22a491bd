//! Scans a text whose backslashes may be JSON's escape sequences, such as a tool's result.
//!
//! `C:\falcon` has a word as it is written and a form feed once decoded, and JSON inside JSON is escaped twice. Each
//! plausible form of the text is searched, and the matches are applied together, so no rule sees another's mask.

pub(super) mod masked;

use std::borrow::Cow;

use json::escape::{encoded_len, unescape_all};
use memchr::memmem;
use serde::de::IgnoredAny;

use crate::findings::Findings;
use crate::limits::MAX_RULES;
use crate::matcher::Input;
use crate::scanner::BATCH_BYTES;
use crate::search::{Match, Search};
use crate::set::{RuleSet, ScannedText};
use crate::spec::Action;
use masked::MaskedText;

/// The text as written, and decoded up to three times.
const MAX_FORMS: usize = 4;

/// The length of a surrogate pair that is escaped three times.
const MAX_ESCAPE_BYTES: usize = 18;

/// Yields the matches in one form of a text in order, with their offsets in the text as written.
struct FormSearch<'a> {
    /// The text as written, then each decoded from the one before it. The last is searched.
    forms: &'a [Cow<'a, str>],
    is_complete: bool,
    search: Search,
    /// The start of `next` in each form. Without a match, the end of the text that cannot begin one.
    offsets: [usize; MAX_FORMS],
    next: Option<Match>,
}

impl RuleSet {
    /// Scans `text` with its escape sequences decoded and, unless it is valid JSON, as it is written. Unlike with
    /// [`Self::scan_json`], a match can span a key and its value. In valid JSON a masked number becomes a string. An
    /// incomplete text loses the tail that could begin a match.
    pub fn scan_escaped<'a>(&self, text: &'a str, is_complete: bool) -> ScannedText<'a> {
        let text = if is_complete { text } else { without_partial_escape(text) };
        let forms = forms_of(text);
        let skips_written = forms.len() > 1 && serde_json::from_str::<IgnoredAny>(text).is_ok();
        let mut searches: Vec<_> = (usize::from(skips_written)..forms.len())
            .filter_map(|last| Some(FormSearch::new(self, forms.get(..=last)?, is_complete)))
            .collect();
        let mut findings = Findings::default();
        let mut masked = MaskedText::new(text, self.placeholders().cloned());
        let mut end = 0;
        let mut rule_ends = [0; MAX_RULES];
        while let Some(first) = searches.iter_mut().min_by_key(|search| (search.offsets[0], search.next)) {
            end = first.offsets[0];
            let Some(found) = first.next else { break };
            let Some((rule, rule_end)) = self.rule(found.rule).zip(rule_ends.get_mut(found.rule)) else {
                break;
            };
            // Overlapping matches of a rule are one value in several forms.
            if found.start >= *rule_end {
                findings.add(&rule.name, found.action, 1);
            }
            *rule_end = found.end.max(*rule_end);
            match found.action {
                Action::Block => break,
                Action::Mask => masked.mask(found.start..found.end, &rule.replacement),
                Action::Observe => {}
            }
            first.advance(self);
        }
        ScannedText { text: masked.finish(end), findings }
    }
}

impl<'a> FormSearch<'a> {
    fn new(set: &RuleSet, forms: &'a [Cow<'a, str>], is_complete: bool) -> Self {
        let mut search =
            Self { forms, is_complete, search: Search::default(), offsets: [0; MAX_FORMS], next: None };
        search.advance(set);
        search
    }

    fn advance(&mut self, set: &RuleSet) {
        let text = self.forms.last().map_or("", |form| form);
        let found = loop {
            let found = self.search.pop_before(self.search.decided());
            if found.is_some() || self.search.searched() == text.len() {
                break found;
            }
            let until = text.floor_char_boundary(self.search.searched() + BATCH_BYTES);
            self.search.advance(set, Input { text, is_complete: self.is_complete }, until);
        };
        self.offsets = self.offsets_of(found.map_or_else(|| self.search.decided(), |found| found.start));
        self.next =
            found.map(|found| Match { start: self.offsets[0], end: self.offsets_of(found.end)[0], ..found });
    }

    /// Maps an offset of the searched form, which must not precede `offsets`, to every form.
    fn offsets_of(&self, target: usize) -> [usize; MAX_FORMS] {
        let mut offsets = self.offsets;
        let mut decoded_len = None;
        for (offset, form) in offsets.iter_mut().zip(self.forms).rev() {
            let len = match decoded_len {
                None => target.saturating_sub(*offset),
                Some(len) => encoded_len(form.get(*offset..).unwrap_or_default(), len),
            };
            *offset += len;
            decoded_len = Some(len);
        }
        offsets
    }
}

fn forms_of(text: &str) -> Vec<Cow<'_, str>> {
    let has = |text: &str, parts: &[&str]| {
        parts.iter().any(|part| memmem::find(text.as_bytes(), part.as_bytes()).is_some())
    };
    let mut forms = vec![Cow::Borrowed(text)];
    forms.extend(has(text, &[r"\"]).then(|| Cow::Owned(unescape_all(text))));
    while forms.len() < MAX_FORMS
        && let [.., outer, inner] = forms.as_slice()
        && has(inner, &[r"\"])
        && has(outer, &[r#"{\""#, r#"[\""#, r#"\":"#])
    {
        forms.push(Cow::Owned(unescape_all(inner)));
    }
    forms
}

/// The start of an escape sequence would read as plain text, which could end a match early.
fn without_partial_escape(text: &str) -> &str {
    let (head, tail) = text.split_at(text.floor_char_boundary(text.len().saturating_sub(MAX_ESCAPE_BYTES)));
    tail.find('\\')
        .and_then(|at| text.get(..head.len() + at))
        .map_or(text, |kept| kept.trim_end_matches('\\'))
}
