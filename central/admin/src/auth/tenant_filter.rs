//! The tenant filter of the records that edges keep: recent requests, refusals, failures and explanations of routing.

use central_core::access::{Reach, is_visible_id, is_visible_name};
use central_monitor::status::refusals::RefusalSearch;
use serde_json::{Map, Value};
use telemetry::failures::FailureRecord;
use telemetry::recent::FindReply;
use wire::catalog::{Catalog, ObjectId};
use wire::refusal::RefusalRecord;

/// The fields of an explanation that a tenant's members see. The others name replicas, or rules for other tenants.
const EXPLANATION_FIELDS: [&str; 16] = [
    "tenant",
    "app",
    "key",
    "node",
    "region",
    "epoch",
    "path",
    "model",
    "served_by",
    "error",
    "route",
    "group",
    "rule",
    "strategy",
    "candidates",
    "budgets",
];

/// Makes the result for another tenant's request equal that for an unknown one. From a tenant's own request it removes
/// the budgets of the mesh, and the names and messages of upstreams.
pub(crate) fn filter_search(reach: &Reach, catalog: &Catalog, mut search: RefusalSearch) -> RefusalSearch {
    if *reach == Reach::Mesh {
        return search;
    }
    search.found = search.found.filter(|(_edge, refusal)| reach.includes(&refusal.tenant));
    search.failure =
        search.failure.filter(|failure| failure.tenant.as_ref().is_some_and(|of| reach.includes(of)));
    if let Some((_edge, refusal)) = &mut search.found {
        filter_refusal(reach, catalog, refusal);
    }
    if let Some(failure) = &mut search.failure {
        filter_failure(reach, catalog, failure);
    }
    search
}

/// Removes the same from an edge's reply about one request. The edge has left out other tenants' requests.
pub(crate) fn filter_found(reach: &Reach, catalog: &Catalog, reply: &mut FindReply) {
    if *reach == Reach::Mesh {
        return;
    }
    reply.refusal.iter_mut().for_each(|refusal| filter_refusal(reach, catalog, refusal));
    reply.failure.iter_mut().for_each(|failure| filter_failure(reach, catalog, failure));
    let Some((_row, timeline)) = &mut reply.recent else { return };
    timeline.holds.retain(|hold| is_visible_id(reach, catalog, &ObjectId::Budget(hold.budget.clone())));
    timeline.decision.iter_mut().for_each(|decision| filter_explanation(reach, catalog, decision));
    for hop in timeline.attempts.iter_mut().flat_map(|attempt| &mut attempt.hops) {
        (hop.upstream, hop.provider_key, hop.message, hop.request_id) = (None, None, None, None);
    }
}

fn filter_refusal(reach: &Reach, catalog: &Catalog, refusal: &mut RefusalRecord) {
    refusal.budgets.retain(|budget| is_visible_id(reach, catalog, &ObjectId::Budget(budget.name.clone())));
}

fn filter_failure(reach: &Reach, catalog: &Catalog, failure: &mut FailureRecord) {
    failure.refusal.iter_mut().for_each(|refusal| filter_refusal(reach, catalog, refusal));
    for attempt in &mut failure.attempts {
        attempt.upstream.clear();
        (attempt.provider_key, attempt.message, attempt.request_id) = (None, None, None);
    }
}

/// Removes from an explanation what a tenant's members may not see.
pub(crate) fn filter_explanation(reach: &Reach, catalog: &Catalog, explanation: &mut Map<String, Value>) {
    if *reach == Reach::Mesh {
        return;
    }
    explanation.retain(|field, _value| EXPLANATION_FIELDS.contains(&field.as_str()));
    if let Some(Value::Array(budgets)) = explanation.get_mut("budgets") {
        budgets.retain(|report| {
            let name = report.get("budget").and_then(Value::as_str).and_then(|name| name.parse().ok());
            name.is_some_and(|name| is_visible_id(reach, catalog, &ObjectId::Budget(name)))
        });
    }
    if let Some(Value::Array(candidates)) = explanation.get_mut("candidates") {
        let is_known = |name: &Value| name.as_str().is_some_and(|name| is_visible_name(reach, catalog, name));
        candidates.retain(|report| report.get("model").is_some_and(is_known));
        for report in candidates.iter_mut().filter_map(Value::as_object_mut) {
            report.retain(|field, _value| ["model", "rank", "excluded"].contains(&field.as_str()));
            if let Some(Value::Object(reason)) = report.get_mut("excluded") {
                reason.shift_remove("detail");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use base::{KeyHash, RequestId, WallMs};
    use central_core::yaml::{self, SourceFile};
    use serde_json::json;
    use telemetry::failures::FailureAttempt;
    use telemetry::recent::RequestRow;
    use wire::catalog::Change;

    use super::*;

    fn catalog() -> Catalog {
        let text = "
tenants: [{name: acme}, {name: globex}]
models: [{name: m, provider: p}, {name: next, provider: p, status: draft}]
budgets:
  - {name: own, tenant: acme, unit: tokens, window: day, limit: 1}
  - {name: shared, provider: p, unit: tokens, window: day, limit: 1}";
        let file = SourceFile { name: "f".to_owned(), text: text.to_owned() };
        let mut catalog = Catalog::default();
        let parsed = yaml::read(&[file], &catalog, &BTreeSet::<KeyHash>::new(), &|_secret| KeyHash([0; 32]));
        parsed.unwrap().objects.into_iter().for_each(|object| catalog.apply(Change::Put(object)));
        catalog
    }

    fn of(tenant: &str) -> Reach {
        Reach::Tenants(BTreeSet::from([tenant.parse().unwrap()]))
    }

    #[test]
    fn a_failure_is_shown_to_its_tenant_alone_and_without_upstreams() {
        let attempt = FailureAttempt {
            node: "c1".to_owned(),
            upstream: "p".to_owned(),
            provider_key: Some("team-a".to_owned()),
            status: Some(429),
            code: None,
            message: Some("the organization is over its quota".to_owned()),
            request_id: None,
            total_us: 1,
        };
        let blank =
            FailureRecord::new(RequestId(1), WallMs::default(), "e1".parse().unwrap(), "eu".parse().unwrap());
        let record = FailureRecord { tenant: "acme".parse().ok(), attempts: vec![attempt], ..blank.clone() };
        let shown = |reach: &Reach, record: &FailureRecord| {
            let search = RefusalSearch {
                found: None,
                failure: Some(record.clone()),
                unresponsive: Vec::new(),
                responded: 0,
            };
            filter_search(reach, &catalog(), search).failure
        };
        assert_eq!(shown(&Reach::Mesh, &record), Some(record.clone()));
        assert_eq!(shown(&of("globex"), &record), None);
        assert_eq!(shown(&of("acme"), &blank), None, "an anonymous request belongs to no tenant");
        let own = shown(&of("acme"), &record).unwrap().attempts.remove(0);
        assert_eq!(
            (own.status, own.upstream.as_str(), own.provider_key, own.message),
            (Some(429), "", None, None)
        );
    }

    #[test]
    fn a_timeline_shows_a_tenant_no_upstream_and_no_budget_of_the_mesh() {
        let hold = |budget| json!({"budget": budget, "unit": "tokens", "held": 2, "charged": 1});
        let hop = json!({
            "node": "c1", "upstream": "hidden", "provider_key": "hidden", "message": "hidden", "request_id": "hidden",
            "status": 429, "start_us": 0, "connected_us": 0, "end_us": 1,
        });
        let timeline = json!({
            "attempts": [{"model": "m", "served_by": "relay:c1", "start_us": 0, "end_us": 1, "hops": [hop]}],
            "decision": {"route": "m", "choices": [{"provider": "hidden"}], "budgets": [{"budget": "shared"}]},
            "holds": [hold("own"), hold("shared")],
        });
        let row =
            RequestRow::new(RequestId(1), WallMs::default(), "e1".parse().unwrap(), "eu".parse().unwrap());
        let whole = FindReply {
            recent: Some((row, serde_json::from_value(timeline).unwrap())),
            ..FindReply::default()
        };
        let shown = |reach: &Reach| {
            let mut reply = whole.clone();
            filter_found(reach, &catalog(), &mut reply);
            reply
        };
        assert_eq!(shown(&Reach::Mesh), whole);
        let own = serde_json::to_string(&shown(&of("acme"))).unwrap();
        assert!(own.contains("429") && own.contains("own"), "{own}");
        assert!(!own.contains("hidden") && !own.contains("shared"), "{own}");
    }

    #[test]
    fn an_explanation_keeps_only_the_tenants_budgets_and_models() {
        let Value::Object(mut explanation) = json!({
            "model": "m",
            "steps": [{"step": "rule", "detail": "for-globex does not match"}],
            "candidates": [{"model": "m", "rank": 1, "skipped": {"gpu-1": "down"}}, {"model": "next"}],
            "budgets": [{"budget": "own"}, {"budget": "shared"}],
        }) else {
            panic!()
        };
        filter_explanation(&of("acme"), &catalog(), &mut explanation);
        let expected =
            json!({"model": "m", "candidates": [{"model": "m", "rank": 1}], "budgets": [{"budget": "own"}]});
        assert_eq!(Value::Object(explanation), expected);
    }
}
