//! Keeps what guardrails mask or block out of a request's tags and scenario, which receipts and records hold for good.

use std::borrow::Cow;

use guardrails::RuleSet;
use wire::attributes::TextSet;

use crate::ingress::tags::MAX_TAG_BYTES;
use crate::pipeline::convert::ParsedCall;
use crate::pipeline::destination::bindings;
use crate::pipeline::request::CallRequest;
use crate::pipeline::upload::body_tags;
use crate::snapshot::guardrails::CompiledGuardrail;

/// Replaces a tag that is blocked, or too long once it is masked.
const WITHHELD_TAG: &str = "[REDACTED]";
/// Replaces a scenario, whose name cannot hold a placeholder.
const WITHHELD_SCENARIO: &str = "redacted";

/// Applies the rules of the caller, and those of the route once the `call` is read. The tags of its body are left out
/// until [`add_checked`] if an external guard may mask them.
pub(crate) fn mask(CallRequest { arrival, caller, .. }: &mut CallRequest, call: Option<&ParsedCall>) {
    let attribution = &mut arrival.attribution;
    if attribution.tags.is_empty() && attribution.scenario.is_none() {
        return;
    }
    let mut guardrails = bindings::guardrails(caller, call.map(ParsedCall::model));
    guardrails.retain(|one| one.is_enforced() && one.definition.request);
    if guardrails.is_empty() {
        return;
    }
    let mut unchecked = TextSet::default();
    if let Some(call) = call.filter(|_call| guardrails.iter().any(|one| is_masking_guard(one))) {
        drop(body_tags::read_json(arrival.target.form.api, call.client_json(), &mut unchecked));
    }
    let sets: Vec<_> = guardrails.iter().filter_map(|one| one.rules.as_ref()).collect();
    let kept = attribution.tags.iter().filter(|tag| unchecked.iter().all(|other| other != *tag));
    let tags: Vec<_> = kept.map(|tag| masked(&sets, tag)).collect();
    attribution.tags = TextSet::new(tags.iter().map(AsRef::as_ref).collect());
    // A scenario that the operator has named selects budgets and models.
    let principal = caller.principal();
    let is_named = |name| {
        principal.scenarios.contains_key(name) || principal.tenant_policy.scenarios.listed.contains_key(name)
    };
    if attribution
        .scenario
        .as_ref()
        .is_some_and(|name| !is_named(name) && masked(&sets, name.as_str()) != name.as_str())
    {
        attribution.scenario = WITHHELD_SCENARIO.parse().ok();
    }
}

/// Adds the tags that [`mask`] left out, as the guardrails have left them in the `call`.
pub(super) fn add_checked(request: &mut CallRequest, call: &ParsedCall) {
    let arrival = &mut request.arrival;
    // Masked tags that exceed a limit are left out.
    drop(body_tags::read_json(arrival.target.form.api, call.client_json(), &mut arrival.attribution.tags));
}

/// Whether it is an external guard that can change a request.
pub(super) fn is_masking_guard(guardrail: &CompiledGuardrail) -> bool {
    let definition = &guardrail.definition;
    guardrail.is_enforced()
        && definition.request
        && guardrail.is_external()
        && definition.moderation_model().is_none()
}

fn masked<'a>(sets: &[&RuleSet], text: &'a str) -> Cow<'a, str> {
    sets.iter().fold(Cow::Borrowed(text), |text, set| {
        let scanned = set.scan(&text);
        if scanned.findings.blocked_by().is_some() || scanned.text.len() > MAX_TAG_BYTES {
            WITHHELD_TAG.into()
        } else if scanned.findings.has_masked() {
            scanned.text.into_owned().into()
        } else {
            text
        }
    })
}
