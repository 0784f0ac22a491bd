//! Parsing and export of guardrails.

mod external;

use std::sync::Arc;

use serde::Deserialize;
use serde_json::{Value, json};
use settings::shape::Shape::{Defined, List, NonEmptyList, Object, OneOf, Required};
use settings::shape::{BOOLEAN, Field, Shape, TEXT, TEXTS};
use settings::{FieldReader, flag, text, word};
use wire::catalog::guardrail::{
    GuardAction, GuardApi, GuardrailKind, GuardrailMode, GuardrailOptions, GuardrailRule, OnGuardError,
    RuleDetector,
};
use wire::catalog::{CatalogObject, Guardrail};

use super::ReadContext;
use super::values::variant;

/// The most guardrails of one route, tenant, app or key.
pub(super) const MAX_LISTED: usize = 16;

#[derive(PartialEq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Stage {
    Request,
    Response,
}

#[derive(PartialEq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum BlockedHistory {
    Refuse,
    Replace,
}

pub(super) const FIELDS: &[Field] = fields! {
    /// Unique in the mesh. Default: required.
    "name": TEXT;
    /// The parts of a request that the guardrail checks. Default: both; with `reversible`, `[request]`.
    "stages": NonEmptyList(&OneOf(&["request", "response"]));
    /// `observe` only counts. Default: `enforce`.
    "mode": OneOf(&["enforce", "observe"]);
    /// Rules that the edge evaluates, each with one of `detect`, `words` and `pattern`. Range: 1 to 64.
    "rules": List(&RULE);
    /// A guard outside the edge, in place of `rules`.
    "external": external::SHAPE;
    /// Masks each value of a request with a placeholder of its own, and restores it in the response. For `rules` and
    /// `presidio`. Default: `false`.
    "reversible": BOOLEAN;
    /// `replace` sends the model a notice in place of a blocked tool result or earlier message. Default: `refuse`.
    "blocked_history": OneOf(&["refuse", "replace"]);
    /// The handling of pictures, recordings, and files that a request only refers to. Default: `allow`.
    "on_unread": OneOf(&["allow", "block"]);
    /// Sends an external guard the whole conversation with each turn, and reuses no verdict. Default: `false`.
    "recheck_history": BOOLEAN;
};

const RULE: Shape = Defined(
    "guardrail_rule",
    &Object(fields! {
        /// Unique in the guardrail.
        "name": Required(&TEXT);
        /// A built-in detector.
        "detect": OneOf(&["email", "phone", "card", "iban", "secret"]);
        /// Whole words and phrases of up to 64 characters, in any case; 10,000 in a guardrail.
        "words": TEXTS;
        /// A regular expression that matches at most 256 characters. `plan` refuses one that is unbounded or too costly.
        "pattern": TEXT;
        /// The action on a match.
        "action": Required(&OneOf(&["block", "mask", "observe"]));
        /// Replaces a masked value; up to 64 bytes, without quotes, backslashes or control characters. Default: `[EMAIL]`
        /// and so on, or `[REDACTED]`.
        "replacement": TEXT;
    }),
);

pub(super) fn read(
    fields: &mut FieldReader<'_, '_>,
    _context: &mut ReadContext<'_>,
) -> Option<CatalogObject> {
    let name = fields.required("name", word);
    let stages = fields.list("stages", variant::<Stage>);
    let mode = fields.or("mode", variant, GuardrailMode::default());
    let kind = kind(fields);
    let options = options(fields, kind.as_ref())?;
    // A mask of the response cannot be restored, and would change what an agent writes.
    let stages = stages?.unwrap_or_else(|| {
        if options.reversible { vec![Stage::Request] } else { vec![Stage::Request, Stage::Response] }
    });
    if stages.is_empty() {
        fields.invalid("stages", "must list `request`, `response` or both; leave it out for both");
        return None;
    }
    if (options.reversible || options.replaces_blocked_history) && !stages.contains(&Stage::Request) {
        fields.invalid("stages", "must list `request` for `reversible` and `blocked_history`; add it");
    }
    Some(CatalogObject::Guardrail(Guardrail {
        name: name?,
        request: stages.contains(&Stage::Request),
        response: stages.contains(&Stage::Response),
        mode: mode?,
        kind: kind?,
        options,
    }))
}

fn options(fields: &mut FieldReader<'_, '_>, kind: Option<&GuardrailKind>) -> Option<GuardrailOptions> {
    let reversible = fields.or("reversible", flag, false);
    let rechecks = fields.or("recheck_history", flag, false);
    let history = fields.or("blocked_history", variant, BlockedHistory::Refuse);
    let options = GuardrailOptions {
        blocks_unread: fields.or("on_unread", variant, OnGuardError::Allow)? == OnGuardError::Block,
        reversible: reversible?,
        replaces_blocked_history: history? == BlockedHistory::Replace,
        rechecks_history: rechecks?,
    };
    let Some(kind) = kind else { return Some(options) };
    let masks = match kind {
        GuardrailKind::Rules(rules) => rules.iter().any(|rule| rule.action == GuardAction::Mask),
        GuardrailKind::External(guard) => {
            matches!(guard.api, GuardApi::Presidio { action: GuardAction::Mask, .. })
        }
    };
    if options.reversible && !masks {
        fields.invalid("reversible", "needs a rule or a `presidio` guard with `action: mask`; leave it out");
    }
    if options.rechecks_history && matches!(kind, GuardrailKind::Rules(_)) {
        fields.invalid("recheck_history", "applies only with `external`; leave it out");
    }
    Some(options)
}

fn kind(fields: &mut FieldReader<'_, '_>) -> Option<GuardrailKind> {
    let (rules, external) = fields.mappings("rules", rule).zip(fields.mapping("external", external::read))?;
    match (rules.is_empty(), external) {
        (false, None) => return Some(GuardrailKind::Rules(Arc::new(rules))),
        (true, Some(guard)) => return Some(GuardrailKind::External(Arc::new(guard))),
        (true, None) => fields.missing("rules", "is required without `external`; add at least one rule"),
        (false, Some(_)) => {
            fields.invalid("external", "and `rules` exclude each other; define two guardrails");
        }
    }
    None
}

fn rule(fields: &mut FieldReader<'_, '_>) -> Option<GuardrailRule> {
    let name = fields.required("name", word);
    let detector = detector(fields);
    let (action, replacement) =
        fields.required("action", variant).zip(fields.optional("replacement", text))?;
    if replacement.is_some() && action != GuardAction::Mask {
        fields.invalid("replacement", "applies only with `action: mask`; leave it out");
    }
    Some(GuardrailRule { name: name?, detector: detector?, action, replacement })
}

fn detector(fields: &mut FieldReader<'_, '_>) -> Option<RuleDetector> {
    let builtin = fields.optional("detect", variant);
    let words = fields.list("words", text);
    match (fields.optional("pattern", text)?, builtin?, words?) {
        (Some(pattern), None, None) => Some(RuleDetector::Pattern(pattern)),
        (None, Some(builtin), None) => Some(RuleDetector::Builtin(builtin)),
        (None, None, Some(words)) => Some(RuleDetector::Words(words)),
        _none_or_several => {
            fields.missing("detect", "a rule needs exactly one of `detect`, `words` and `pattern`");
            None
        }
    }
}

pub(super) fn to_json(guardrail: &Guardrail) -> Value {
    let stages = [guardrail.request.then_some("request"), guardrail.response.then_some("response")];
    let rules: Vec<Value> = guardrail.rules().iter().map(rule_json).collect();
    json!({
        "name": guardrail.name,
        "stages": stages.into_iter().flatten().collect::<Vec<_>>(),
        "mode": guardrail.mode,
        "rules": (!rules.is_empty()).then_some(rules),
        "external": guardrail.external().map(external::to_json),
        "reversible": guardrail.options.reversible.then_some(true),
        "blocked_history": guardrail.options.replaces_blocked_history.then_some("replace"),
        "on_unread": guardrail.options.blocks_unread.then_some("block"),
        "recheck_history": guardrail.options.rechecks_history.then_some(true),
    })
}

fn rule_json(rule: &GuardrailRule) -> Value {
    let (field, detector) = match &rule.detector {
        RuleDetector::Builtin(builtin) => ("detect", json!(builtin)),
        RuleDetector::Words(words) => ("words", json!(words)),
        RuleDetector::Pattern(pattern) => ("pattern", json!(pattern)),
    };
    json!({ "name": rule.name, field: detector, "action": rule.action, "replacement": rule.replacement })
}
