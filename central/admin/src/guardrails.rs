//! The admin handler that sums the edges' counts of guardrail results.

use std::collections::BTreeMap;

use axum::extract::State;
use base::Name;
use central_api::{self as api, routes};
use central_core::ReplicatedState;
use central_core::access::Permission::ReadMesh;
use http::StatusCode;
use wire::catalog::Catalog;
use wire::edge_query::{EdgeQuery, GuardrailCounts};

use super::http::routes::RouteTable;
use super::{ApiResult, Json, SharedState};

pub(super) fn routes(table: &mut RouteTable) {
    table.add(routes::GET_GUARDRAIL_RESULTS, results, ReadMesh).status(StatusCode::CONFLICT);
}

async fn results(State(admin): SharedState) -> ApiResult<api::GuardrailsResponse> {
    let _permit = admin.queries.begin()?;
    let mut sums = zero_counts(&admin.consensus.read(ReplicatedState::shared_catalog));
    let querying =
        admin.queries.query_edges(&EdgeQuery::Guardrails, |_node, counts: Vec<GuardrailCounts>| {
            for more in counts {
                if let Some(sum) = sums.get_mut(&(more.guardrail.clone(), more.stage.clone())) {
                    add(sum, more);
                }
            }
        });
    let unresponsive = querying.await;
    Ok(Json(api::GuardrailsResponse { results: sums.into_values().collect(), unresponsive }))
}

/// A row for each configured guardrail and stage.
fn zero_counts(catalog: &Catalog) -> BTreeMap<(Name, String), GuardrailCounts> {
    let stages = catalog.guardrails.values().flat_map(|guardrail| {
        let stages = [guardrail.request.then_some("request"), guardrail.response.then_some("response")];
        stages.into_iter().flatten().map(|stage| (guardrail.name.clone(), stage.to_owned()))
    });
    let zero = |(guardrail, stage)| GuardrailCounts {
        guardrail,
        stage,
        passed: 0,
        unread: 0,
        observed: 0,
        masked: 0,
        blocked: 0,
        errors: 0,
        rules: BTreeMap::new(),
    };
    stages.map(|key| (key.clone(), zero(key))).collect()
}

fn add(sum: &mut GuardrailCounts, more: GuardrailCounts) {
    sum.passed = sum.passed.saturating_add(more.passed);
    sum.unread = sum.unread.saturating_add(more.unread);
    sum.observed = sum.observed.saturating_add(more.observed);
    sum.masked = sum.masked.saturating_add(more.masked);
    sum.blocked = sum.blocked.saturating_add(more.blocked);
    sum.errors = sum.errors.saturating_add(more.errors);
    for (rule, matches) in more.rules {
        let total = sum.rules.entry(rule).or_default();
        *total = total.saturating_add(matches);
    }
}
