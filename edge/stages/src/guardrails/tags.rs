//! Keeps what guardrails mask or block out of a request's tags and scenario, which receipts and records hold for good.

use std::borrow::Cow;
use std::sync::Arc;

use base::Code;
use content::{BodyKind, Listing};
use edge_front::ingress::tags::{MAX_TAG_BYTES, MAX_TAGS};
use edge_front::rejection::Rejection;
use edge_front::snapshot::guardrails::CompiledGuardrail;
use edge_route::convert::ParsedCall;
use edge_route::destination::bindings;
use edge_route::request::CallRequest;
use guardrails::RuleSet;
use serde_json::json;
use telemetry::record::GuardrailStage;
use wire::attributes::TextSet;
use wire::catalog::Operation;

use super::CallPolicy;

/// Replaces a tag that is blocked, or too long once it is masked.
const WITHHELD_TAG: &str = "[REDACTED]";
/// Replaces a scenario, whose name cannot hold a placeholder.
const WITHHELD_SCENARIO: &str = "redacted";

/// Applies the rules of the caller, and those of the route once the `call` is read. Tags are withheld
/// until [`check`] if an external guard may mask them.
pub fn mask(CallRequest { arrival, caller, details }: &mut CallRequest, call: Option<&ParsedCall>) {
    let attribution = &mut arrival.attribution;
    if attribution.tags.is_empty() && details.unchecked_tags.is_empty() && attribution.scenario.is_none() {
        return;
    }
    let mut guardrails = bindings::guardrails(caller, call.map(ParsedCall::model));
    guardrails.retain(|one| one.is_enforced() && one.definition.request);
    if guardrails.is_empty() {
        return;
    }
    let sets: Vec<_> = guardrails.iter().filter_map(|one| one.rules.as_ref()).collect();
    let unchecked = std::mem::take(&mut details.unchecked_tags);
    let all = attribution.tags.iter().chain(unchecked.iter().map(String::as_str));
    let mut tags: Vec<_> = all.map(|tag| masked(&sets, tag).into_owned()).collect();
    if guardrails.iter().any(|one| is_masking_guard(one)) {
        details.unchecked_tags = std::mem::take(&mut tags);
    }
    attribution.tags = TextSet::new(tags.iter().map(String::as_str).collect());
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

/// Restores the tags that [`mask`] withheld, as the external guards leave them.
///
/// # Errors
/// [`Rejection`] if a guard blocks a tag, or fails closed.
pub async fn check(policy: &Arc<CallPolicy>, request: &mut CallRequest) -> Result<(), Rejection> {
    let tags = std::mem::take(&mut request.details.unchecked_tags);
    let mut guards = policy.external(GuardrailStage::Request);
    guards.retain(|one| is_masking_guard(one));
    // Guards' verdicts on system messages are reused, so a tag costs one call.
    let messages: Vec<_> = tags.iter().map(|tag| json!({"role": "system", "content": tag})).collect();
    let body = json!({"messages": messages}).to_string();
    let Ok(listing) = Listing::of(BodyKind::Request(Operation::Chat), body.as_bytes()) else { return Ok(()) };
    let asking = policy.ask_guards((&guards, GuardrailStage::Request), listing, body.len(), None);
    let approval = asking.await.map_err(|rejection| {
        if rejection.code() == Code::GuardrailBlocked {
            Rejection::new(Code::GuardrailBlocked, "A guardrail has blocked a tag of this request.")
        } else {
            rejection
        }
    })?;
    let checked = approval.changed.map_or(tags, |(_listed, changed)| changed);
    let fitted = checked.iter().map(|tag| if tag.len() > MAX_TAG_BYTES { WITHHELD_TAG } else { tag });
    request.arrival.attribution.tags = TextSet::new(fitted.take(MAX_TAGS).collect());
    Ok(())
}

/// Whether it is an external guard that can change a request.
fn is_masking_guard(guardrail: &CompiledGuardrail) -> bool {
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
