//! The specification of a rule, before it is compiled.

use wire::catalog::guardrail::{BuiltinDetector, GuardAction, GuardrailRule, RuleDetector};

/// A guardrail rule: a detector and an action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuleSpec {
    /// Names the rule in findings and errors. It is unique in its set.
    pub name: String,
    /// The detector that finds the matches.
    pub detector: Detector,
    /// The action for each match.
    pub action: Action,
    /// Replaces a masked value. The default names the built-in detector, as `[EMAIL]` does, or is `[REDACTED]`.
    pub replacement: Option<String>,
}

/// The detector of a rule: built in, a word list or a pattern.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Detector {
    /// A well-known kind of value.
    Builtin(Builtin),
    /// Whole words and phrases, in any case. In scripts that do not separate words, such as Chinese, an entry matches
    /// anywhere. Accents may be composed or decomposed.
    Words(Vec<String>),
    /// A regular expression of bounded length, in the syntax of the `regex` crate. `\d`, `\w` and `\b` are ASCII only,
    /// as in RE2. The longest match is taken, even with a lazy quantifier.
    Pattern(String),
}

/// A built-in detector.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Builtin {
    /// E-mail addresses.
    Email,
    /// Phone numbers with a country code, and national ones with their usual punctuation.
    Phone,
    /// Payment card numbers with a known issuer prefix and a valid Luhn checksum.
    Card,
    /// IBANs with their country's length and a valid checksum.
    Iban,
    /// API keys and tokens of well-known formats, including Portolan's own, and PEM private keys.
    Secret,
}

/// The action of a rule on a match. The order is the precedence among matches with the same start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Action {
    /// Ends the text before the match.
    Block,
    /// Replaces the match.
    Mask,
    /// Only counts the match.
    Observe,
}

impl RuleSpec {
    /// A rule with the default replacement.
    pub fn new(name: impl Into<String>, detector: Detector, action: Action) -> Self {
        Self { name: name.into(), detector, action, replacement: None }
    }
}

impl From<&GuardrailRule> for RuleSpec {
    fn from(rule: &GuardrailRule) -> Self {
        let detector = match &rule.detector {
            RuleDetector::Builtin(BuiltinDetector::Email) => Detector::Builtin(Builtin::Email),
            RuleDetector::Builtin(BuiltinDetector::Phone) => Detector::Builtin(Builtin::Phone),
            RuleDetector::Builtin(BuiltinDetector::Card) => Detector::Builtin(Builtin::Card),
            RuleDetector::Builtin(BuiltinDetector::Iban) => Detector::Builtin(Builtin::Iban),
            RuleDetector::Builtin(BuiltinDetector::Secret) => Detector::Builtin(Builtin::Secret),
            RuleDetector::Words(words) => Detector::Words(words.clone()),
            RuleDetector::Pattern(pattern) => Detector::Pattern(pattern.clone()),
        };
        let action = match rule.action {
            GuardAction::Block => Action::Block,
            GuardAction::Mask => Action::Mask,
            GuardAction::Observe => Action::Observe,
        };
        Self { name: rule.name.to_string(), detector, action, replacement: rule.replacement.clone() }
    }
}

impl Builtin {
    /// Every built-in detector.
    pub const ALL: [Self; 5] = [Self::Email, Self::Phone, Self::Card, Self::Iban, Self::Secret];

    /// The detector's name in lower case.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Email => "email",
            Self::Phone => "phone",
            Self::Card => "card",
            Self::Iban => "iban",
            Self::Secret => "secret",
        }
    }
}

impl Action {
    /// The action's name in lower case.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Block => "block",
            Self::Mask => "mask",
            Self::Observe => "observe",
        }
    }
}
