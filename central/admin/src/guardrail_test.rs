//! The admin handler that checks a text with the rules of a configured or a drafted guardrail.

use std::collections::BTreeSet;

use axum::extract::State;
use base::KeyHash;
use central_api::{GuardrailMatch, GuardrailTestRequest, GuardrailTestResponse, routes};
use central_core::access::Permission;
use central_core::plan::edit::without_position;
use central_core::{objects, yaml};
use guardrails::{Action, RuleSet, RuleSpec};
use serde_json::{Map, Value};
use wire::catalog::guardrail::GuardrailMode;
use wire::catalog::{Catalog, CatalogObject, Guardrail, ObjectKind};

use super::catalog::sha256;
use super::http::error::AdminError;
use super::http::extract::JsonBody;
use super::http::routes::RouteTable;
use super::{ApiResult, Json, SharedState};

const MAX_TEXT_BYTES: usize = 64 * 1024;
const MAX_REQUEST_BYTES: usize = 2 * 1024 * 1024;

pub(super) fn routes(table: &mut RouteTable) {
    table.add(routes::TEST_GUARDRAIL, test_text, Permission::Administer).max_body(MAX_REQUEST_BYTES);
}

async fn test_text(
    State(admin): SharedState,
    JsonBody(request): JsonBody<GuardrailTestRequest>,
) -> ApiResult<GuardrailTestResponse> {
    let catalog = admin.changes.current().await?;
    admin.compute(move || evaluate(&catalog, request)).await?.map(Json)
}

fn evaluate(catalog: &Catalog, request: GuardrailTestRequest) -> Result<GuardrailTestResponse, AdminError> {
    if request.text.len() > MAX_TEXT_BYTES {
        return Err(AdminError::unprocessable(format!("text: may have at most {MAX_TEXT_BYTES} bytes")));
    }
    let found = match (request.name, request.guardrail) {
        (Some(name), None) => catalog.guardrails.get(&name).cloned(),
        (None, Some(Value::Object(fields))) => read_draft(catalog, fields)?,
        _other => return Err(AdminError::unprocessable("give either `name`, or an object in `guardrail`")),
    };
    let guardrail = found.ok_or_else(|| AdminError::unprocessable("name: there is no such guardrail"))?;
    if guardrail.external().is_some() {
        return Err(AdminError::unprocessable(
            "only edges call an external guard; send a request with a key that it applies to",
        ));
    }
    scan(&guardrail, &request.text)
}

fn read_draft(catalog: &Catalog, fields: Map<String, Value>) -> Result<Option<Guardrail>, AdminError> {
    let id = objects::id_in(ObjectKind::Guardrail, &fields).map_err(AdminError::unprocessable)?;
    let files = [objects::file(ObjectKind::Guardrail, &id, fields)];
    let parsed = yaml::read(&files, catalog, &BTreeSet::<KeyHash>::new(), &sha256).map_err(|faults| {
        AdminError::invalid("the guardrail is not valid:", faults.into_iter().map(without_position).collect())
    })?;
    Ok(parsed.objects.into_iter().find_map(|object| match object {
        CatalogObject::Guardrail(guardrail) => Some(guardrail),
        _other => None,
    }))
}

fn scan(guardrail: &Guardrail, text: &str) -> Result<GuardrailTestResponse, AdminError> {
    let mut specs: Vec<RuleSpec> = guardrail.rules().iter().map(RuleSpec::from).collect();
    if guardrail.mode == GuardrailMode::Observe {
        specs.iter_mut().for_each(|spec| spec.action = Action::Observe);
    }
    let rules = RuleSet::compile(&specs).map_err(|errors| {
        AdminError::unprocessable(errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))
    })?;
    let scanned = rules.scan(text);
    let (result, text) = match scanned.findings.iter().map(|finding| finding.action).min() {
        Some(Action::Block) => ("blocked", ""),
        Some(Action::Mask) => ("masked", &*scanned.text),
        Some(Action::Observe) => ("observed", text),
        None => ("passed", text),
    };
    let matches = scanned.findings.iter().map(|finding| GuardrailMatch {
        rule: finding.rule.to_string(),
        action: finding.action.as_str().to_owned(),
        count: finding.count,
    });
    Ok(GuardrailTestResponse { result: result.to_owned(), text: text.to_owned(), matches: matches.collect() })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn outcome(guardrail: Value, text: &str) -> String {
        let request = GuardrailTestRequest { name: None, guardrail: Some(guardrail), text: text.to_owned() };
        match evaluate(&Catalog::default(), request) {
            Ok(found) => format!("{} {}: {}", found.result, found.matches.len(), found.text),
            Err(error) => error.message(),
        }
    }

    #[test]
    fn a_draft_masks_blocks_or_observes_a_text() {
        let rules = json!([
            {"name": "mail", "detect": "email", "action": "mask"},
            {"name": "code", "words": ["bluebird"], "action": "block"},
        ]);
        for (mode, text, expected) in [
            ("enforce", "Hello", "passed 0: Hello"),
            ("enforce", "To ann@example.com", "masked 1: To [EMAIL]"),
            ("enforce", "ann@example.com on Bluebird", "blocked 2: "),
            ("observe", "Bluebird ann@example.com", "observed 2: Bluebird ann@example.com"),
        ] {
            assert_eq!(outcome(json!({"name": "g", "mode": mode, "rules": rules}), text), expected);
        }
    }

    #[test]
    fn a_bad_draft_and_a_long_text_are_refused() {
        assert!(outcome(json!({"name": "g"}), "a").contains("not valid"));
        assert!(outcome(json!("g"), "a").contains("give either"));
        assert!(outcome(json!({}), &"a".repeat(MAX_TEXT_BYTES + 1)).contains("at most"));
    }
}
