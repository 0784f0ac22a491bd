//! A slow implementation of the rules that shares no code with the package. It tries every substring: patterns on a
//! `PikeVM`, and words by comparing them in lower case.

use guardrails::{Action, Detector, RuleSpec};
use regex_automata::nfa::thompson::pikevm::PikeVM;
use regex_automata::{Anchored, Input, MatchKind};

pub(crate) struct Reference {
    rules: Vec<(RuleSpec, Option<PikeVM>)>,
}

impl Reference {
    /// Patterns must spell ASCII classes and boundaries explicitly, and words must use scripts with spaces.
    pub(crate) fn new(specs: &[RuleSpec]) -> Self {
        let compile = |spec: &RuleSpec| {
            let Detector::Pattern(source) = &spec.detector else { return None };
            Some(
                PikeVM::builder()
                    .configure(PikeVM::config().match_kind(MatchKind::All))
                    .build(source)
                    .unwrap(),
            )
        };
        Self { rules: specs.iter().map(|spec| (spec.clone(), compile(spec))).collect() }
    }

    /// The output, and the name of the rule of each match that counts.
    pub(crate) fn scan(&self, text: &str) -> (String, Vec<&str>) {
        let mut out = String::new();
        let mut names = Vec::new();
        let mut masked_until = 0;
        let mut busy_until = vec![0; self.rules.len()];
        for (start, character) in text.char_indices() {
            for action in [Action::Block, Action::Mask, Action::Observe] {
                for ((spec, machine), busy_until) in self.rules.iter().zip(&mut busy_until) {
                    if spec.action != action || start < *busy_until {
                        continue;
                    }
                    let Some(end) = longest_match(spec, machine.as_ref(), text, start) else { continue };
                    *busy_until = end;
                    names.push(spec.name.as_str());
                    if action == Action::Block {
                        return (out, names);
                    }
                    if action == Action::Mask {
                        out.extend(spec.replacement.as_deref().filter(|_| start >= masked_until));
                        masked_until = masked_until.max(end);
                    }
                }
            }
            out.extend((start >= masked_until).then_some(character));
        }
        (out, names)
    }
}

fn longest_match(spec: &RuleSpec, machine: Option<&PikeVM>, text: &str, start: usize) -> Option<usize> {
    let Detector::Words(words) = &spec.detector else {
        let input = Input::new(text).range(start..).anchored(Anchored::Yes);
        return machine?.find(&mut machine?.create_cache(), input).map(|found| found.end());
    };
    let is_boundary = |at: usize| {
        !(text[..at].ends_with(char::is_alphanumeric) && text[at..].starts_with(char::is_alphanumeric))
    };
    let is_entry = |candidate: &str| {
        candidate.trim() == candidate
            && words.contains(&candidate.split_whitespace().collect::<Vec<_>>().join(" ").to_lowercase())
    };
    if !is_boundary(start) {
        return None;
    }
    (start + 1..=text.len())
        .rfind(|end| text.is_char_boundary(*end) && is_boundary(*end) && is_entry(&text[start..*end]))
}
