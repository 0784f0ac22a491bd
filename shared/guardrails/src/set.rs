//! A compiled set of rules, and the scan of a whole text.

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

use crate::builtin::BuiltinMatcher;
use crate::error::{RuleError, SpecError};
use crate::findings::Findings;
use crate::limits::{
    MAX_NAME_BYTES, MAX_REPLACEMENT_BYTES, MAX_RULES, MAX_TOTAL_DFA_BYTES, MAX_TOTAL_PATTERN_COST, MAX_WORDS,
};
use crate::matcher::{Input, Matcher};
use crate::pattern;
use crate::prefilter::{Prefilter, RuleMask};
use crate::scanner::{Output, Scanner};
use crate::spec::{Action, Builtin, Detector, RuleSpec};
use crate::words::WordTrie;

const DEFAULT_REPLACEMENT: &str = "[REDACTED]";

/// Compiled rules. The set is immutable, and its clones share it.
#[derive(Clone)]
pub struct RuleSet(Arc<CompiledSet>);

/// The result of scanning a whole text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScannedText<'a> {
    /// The text with its masks, which is borrowed if there are none. A blocked text ends before the blocked value.
    pub text: Cow<'a, str>,
    /// The matches, and whether one blocked the text.
    pub findings: Findings,
}

struct CompiledSet {
    rules: Vec<Rule>,
    prefilter: Prefilter,
    all_rules: RuleMask,
    email_rules: RuleMask,
}

pub(crate) struct Rule {
    pub(crate) name: Arc<str>,
    pub(crate) action: Action,
    pub(crate) replacement: String,
    pub(crate) matcher: Matcher,
}

/// Running totals of the compiled rules, for the limits on a whole set.
#[derive(Default)]
struct Totals {
    words: usize,
    dfa_bytes: usize,
    pattern_cost: usize,
}

impl RuleSet {
    /// Compiles `specs`, within the [limits](crate::limits).
    ///
    /// # Errors
    /// One [`RuleError`] for each rule that is refused. Of the rules beyond [`MAX_RULES`], only the first is listed.
    pub fn compile(specs: &[RuleSpec]) -> Result<Self, Vec<RuleError>> {
        let (mut rules, mut errors, mut totals) = (Vec::new(), Vec::new(), Totals::default());
        for (index, spec) in specs.iter().enumerate().take(MAX_RULES + 1) {
            match compile_rule(spec, specs.get(..index).unwrap_or_default(), &mut totals) {
                Ok(rule) => rules.push(rule),
                Err(reason) => errors.push(RuleError { index, name: spec.name.clone(), reason }),
            }
        }
        if !errors.is_empty() {
            return Err(errors);
        }
        let mask_of = |is_member: fn(&RuleSpec) -> bool| {
            specs.iter().rev().fold(0, |mask, spec| mask << 1 | RuleMask::from(is_member(spec)))
        };
        let email_rules = mask_of(|spec| spec.detector == Detector::Builtin(Builtin::Email));
        Ok(Self(Arc::new(CompiledSet {
            prefilter: Prefilter::new(rules.iter().map(|rule| rule.matcher.prefixes()), email_rules),
            all_rules: mask_of(|_| true),
            email_rules,
            rules,
        })))
    }

    /// Whether some rule has this action.
    #[must_use]
    pub fn has_action(&self, action: Action) -> bool {
        self.0.rules.iter().any(|rule| rule.action == action)
    }

    /// Scans a whole text. It allocates nothing unless a rule matches.
    #[must_use]
    pub fn scan<'a>(&self, text: &'a str) -> ScannedText<'a> {
        let mut scanner = Scanner::default();
        let mut result = Cow::Borrowed("");
        scanner.scan(self, Input { text, is_complete: true }, |output| match (output, &mut result) {
            (Output::Keep(range), Cow::Borrowed(kept)) => *kept = text.get(..range.end).unwrap_or_default(),
            (Output::Keep(range), Cow::Owned(masked)) => masked.push_str(text.get(range).unwrap_or_default()),
            (Output::Replace(replacement), Cow::Borrowed(kept)) => {
                let mut masked = String::with_capacity(text.len() + replacement.len());
                masked.extend([*kept, replacement]);
                result = Cow::Owned(masked);
            }
            (Output::Replace(replacement), Cow::Owned(masked)) => masked.push_str(replacement),
        });
        ScannedText { text: result, findings: scanner.findings }
    }

    pub(crate) fn rule(&self, index: usize) -> Option<&Rule> {
        self.0.rules.get(index)
    }

    pub(crate) fn prefilter(&self) -> &Prefilter {
        &self.0.prefilter
    }

    pub(crate) fn all_rules(&self) -> RuleMask {
        self.0.all_rules
    }

    pub(crate) fn email_rules(&self) -> RuleMask {
        self.0.email_rules
    }
}

impl fmt::Debug for RuleSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.0.rules.iter().map(|rule| (&rule.name, rule.action))).finish()
    }
}

fn compile_rule(spec: &RuleSpec, earlier: &[RuleSpec], totals: &mut Totals) -> Result<Rule, SpecError> {
    if earlier.len() >= MAX_RULES {
        return Err(SpecError::TooManyRules);
    }
    if !(1..=MAX_NAME_BYTES).contains(&spec.name.len()) {
        return Err(SpecError::BadName);
    }
    if earlier.iter().any(|other| other.name == spec.name) {
        return Err(SpecError::DuplicateName);
    }
    let replacement = replacement(spec)?;
    let matcher = compile_detector(&spec.detector, totals)?;
    Ok(Rule { name: spec.name.as_str().into(), action: spec.action, replacement, matcher })
}

fn replacement(spec: &RuleSpec) -> Result<String, SpecError> {
    let needs_escape = |c: char| c.is_control() || c == '"' || c == '\\';
    match (&spec.replacement, &spec.detector) {
        (Some(text), _) if text.len() > MAX_REPLACEMENT_BYTES || text.contains(needs_escape) => {
            Err(SpecError::BadReplacement)
        }
        (Some(text), _) => Ok(text.clone()),
        (None, Detector::Builtin(builtin)) => Ok(format!("[{}]", builtin.as_str().to_ascii_uppercase())),
        (None, Detector::Words(_) | Detector::Pattern(_)) => Ok(DEFAULT_REPLACEMENT.to_owned()),
    }
}

fn compile_detector(detector: &Detector, totals: &mut Totals) -> Result<Matcher, SpecError> {
    match detector {
        Detector::Builtin(builtin) => BuiltinMatcher::shared(*builtin).map(Matcher::Builtin),
        Detector::Words(words) => {
            add_within(&mut totals.words, words.len(), MAX_WORDS).ok_or(SpecError::TooManyWords)?;
            WordTrie::build(words).map(Matcher::Words)
        }
        Detector::Pattern(source) => {
            let automaton = pattern::compile(source)?;
            add_within(&mut totals.dfa_bytes, automaton.memory_bytes(), MAX_TOTAL_DFA_BYTES)
                .ok_or(SpecError::DfasTooLarge)?;
            let cost = automaton.cost();
            add_within(&mut totals.pattern_cost, cost, MAX_TOTAL_PATTERN_COST)
                .ok_or(SpecError::TooCostly { cost })?;
            Ok(Matcher::Pattern(Box::new(automaton)))
        }
    }
}

/// Adds `amount` to `total` unless the sum would exceed `limit`.
fn add_within(total: &mut usize, amount: usize, limit: usize) -> Option<()> {
    *total = total.checked_add(amount).filter(|sum| *sum <= limit)?;
    Some(())
}
