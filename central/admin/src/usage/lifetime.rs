//! The totals since the mesh was created. They come from the replicated state, and so need no usage store.

use std::collections::BTreeMap;

use base::Tokens;
use central_api as api;
use central_core::access::Reach;
use central_core::{ReplicatedState, UsageKey, UsageTotal};
use central_services::usage::ReportedModels;

use crate::AdminState;
use crate::http::error::AdminError;

/// One row for each key and model, followed by one for its corrections.
pub(super) async fn totals(admin: &AdminState, reach: &Reach) -> Result<Vec<api::UsageRow>, AdminError> {
    admin.consensus.read_index().await?;
    admin.usage.await_staged(&admin.consensus).await;
    let state = admin.consensus.read(ReplicatedState::clone);
    let reach = reach.clone();
    admin.compute(move || rows(&state, &reach)).await
}

fn rows(state: &ReplicatedState, reach: &Reach) -> Vec<api::UsageRow> {
    let of_receipts = state
        .usage()
        .totals()
        .map(|(who, total)| (who.clone(), false, *total, i64::try_from(total.cost.0).unwrap_or(i64::MAX)));
    let corrections = state
        .corrections()
        .rows()
        .map(|row| (UsageKey::of(&row.like), true, UsageTotal::default(), row.amount));
    let models = ReportedModels::of(state.catalog());
    let mut rows = BTreeMap::new();
    for (who, correction, total, cost) in of_receipts.chain(corrections) {
        if !reach.includes_id(&who.tenant, state.catalog()) {
            continue;
        }
        let model = who.model.and_then(|name| models.name(name.as_str()).parse().ok());
        let who = UsageKey { model, ..who };
        let row = rows.entry((who.clone(), correction)).or_insert_with(|| api::UsageRow {
            tenant: who.tenant.name,
            app: who.app,
            key: who.key,
            model: who.model,
            correction,
            calls: 0,
            input: Tokens(0),
            output: Tokens(0),
            cost: 0,
        });
        row.calls = row.calls.saturating_add(total.calls);
        row.input = row.input.saturating_add(total.input);
        row.output = row.output.saturating_add(total.output);
        row.cost = row.cost.saturating_add(cost);
    }
    rows.into_values().collect()
}
