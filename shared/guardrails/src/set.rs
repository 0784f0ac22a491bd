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
use crate::placeholders::{NUMBER_LABEL, PlaceholderSource};
use crate::prefilter::{Prefilter, RuleMask};
use crate::scanner::{Output, Scanner};
use crate::search::Search;
use crate::spec::{Action, Builtin, Detector, RuleSpec};
use crate::words::WordTrie;

const DEFAULT_REPLACEMENT: &str = "[REDACTED]";

/// Compiled rules. The set is immutable, and its clones share it.
#[derive(Clone)]
pub struct RuleSet {
    compiled: Arc<CompiledSet>,
    /// The rules that apply.
    active: RuleMask,
    placeholders: Option<PlaceholderSource>,
}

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
    /// The rules that block or mask, and can match the name of a JSON member with its value.
    member_rules: RuleMask,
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
        let mut rules = Vec::new();
        let mut errors = Vec::new();
        let mut totals = Totals::default();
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
        let compiled = Arc::new(CompiledSet {
            prefilter: Prefilter::new(rules.iter().map(|rule| rule.matcher.prefixes()), email_rules),
            member_rules: mask_of(can_match_member),
            email_rules,
            rules,
        });
        Ok(Self { compiled, active: mask_of(|_| true), placeholders: None })
    }

    /// The set with masks from `source`, which gets each rule's replacement as the label.
    pub fn reversible(self, source: PlaceholderSource) -> Self {
        Self { placeholders: Some(source), ..self }
    }

    /// The rules with matches that [`Self::scan_json`] misses, because they span a member's name and its value.
    pub fn member_rules(&self) -> Option<Self> {
        let active = self.compiled.member_rules;
        (active != 0).then(|| Self { active, ..self.clone() })
    }

    /// The number that stands for a JSON number with a masked value, if the set is reversible.
    pub fn number_placeholder(&self, number: &str) -> Option<String> {
        self.placeholders.as_ref().map(|source| source(NUMBER_LABEL, number))
    }

    /// The end of the blocked or masked values that span the offset `at`, or else `at`. `None` if more text could
    /// change that.
    pub fn end_of_value_at(&self, text: &str, at: usize, is_complete: bool) -> Option<usize> {
        let mut search = Search::default();
        search.advance(self, Input { text, is_complete }, at);
        let is_decided = search.decided() >= at;
        let enforced = std::iter::from_fn(|| search.pop_before(usize::MAX))
            .filter(|found| found.action != Action::Observe);
        is_decided.then(|| enforced.map(|found| found.end).fold(at, usize::max))
    }

    /// Whether some rule has this action.
    pub fn has_action(&self, action: Action) -> bool {
        self.compiled.rules.iter().any(|rule| rule.action == action)
    }

    /// Scans a whole text. It allocates nothing unless a rule matches.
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
        self.compiled.rules.get(index)
    }

    /// The source of the masks, if they are reversible.
    pub const fn placeholders(&self) -> Option<&PlaceholderSource> {
        self.placeholders.as_ref()
    }

    pub(crate) fn prefilter(&self) -> &Prefilter {
        &self.compiled.prefilter
    }

    pub(crate) const fn all_rules(&self) -> RuleMask {
        self.active
    }

    pub(crate) fn email_rules(&self) -> RuleMask {
        self.compiled.email_rules
    }
}

impl fmt::Debug for RuleSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.compiled.rules.iter().map(|rule| (&rule.name, rule.action))).finish()
    }
}

fn can_match_member(spec: &RuleSpec) -> bool {
    let can_span = match &spec.detector {
        Detector::Builtin(builtin) => *builtin == Builtin::Secret,
        Detector::Pattern(source) => {
            ["\"", ".{", r"\W", r"\D", "[^"].iter().any(|part| source.contains(part))
        }
        Detector::Words(_) => false,
    };
    can_span && spec.action != Action::Observe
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
