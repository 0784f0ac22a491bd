//! Parsing and export of guardrails, and of the lists that refer to them.

mod external;

use std::sync::Arc;

use base::{Name, Only};
use serde::Deserialize;
use serde_json::{Value, json};
use settings::{FieldReader, text, word};
use wire::catalog::guardrail::{GuardAction, GuardrailKind, GuardrailMode, GuardrailRule, RuleDetector};
use wire::catalog::{CatalogObject, Guardrail};

use super::ReadContext;
use super::values::{distinct_list, variant};

/// The most guardrails of one route, tenant, app or key.
const MAX_LISTED: usize = 16;

#[derive(PartialEq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Stage {
    Request,
    Response,
}

pub(super) fn read(
    fields: &mut FieldReader<'_, '_>,
    _context: &mut ReadContext<'_>,
) -> Option<CatalogObject> {
    let (name, stages) = (fields.required("name", word), fields.list("stages", variant::<Stage>));
    let mode = fields.or("mode", variant, GuardrailMode::default());
    let kind = kind(fields);
    let stages = stages?.unwrap_or_else(|| vec![Stage::Request, Stage::Response]);
    if stages.is_empty() {
        fields.invalid("stages", "must list `request`, `response` or both; leave it out for both");
        return None;
    }
    Some(CatalogObject::Guardrail(Only(Guardrail {
        name: name?,
        request: stages.contains(&Stage::Request),
        response: stages.contains(&Stage::Response),
        mode: mode?,
        kind: kind?,
    })))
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
    let (name, detector) = (fields.required("name", word), detector(fields));
    let (action, replacement) =
        fields.required("action", variant).zip(fields.optional("replacement", text))?;
    if replacement.is_some() && action != GuardAction::Mask {
        fields.invalid("replacement", "applies only with `action: mask`; leave it out");
    }
    Some(GuardrailRule { name: name?, detector: detector?, action, replacement })
}

fn detector(fields: &mut FieldReader<'_, '_>) -> Option<RuleDetector> {
    let (builtin, words) = (fields.optional("detect", variant), fields.list("words", text));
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

/// Reads a list of guardrails' names.
pub(super) fn names(fields: &mut FieldReader<'_, '_>, list: &'static str) -> Option<Vec<Name>> {
    distinct_list(fields, list, word, MAX_LISTED)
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
