//! Reads the ledger after the last call. The standing credit of idle edges looks the same as a leaked hold, so the
//! operator lowers every limit to make central recall it. Any credit still outstanding is a leak.

use std::collections::BTreeMap;
use std::time::Duration;

use central::api::{LedgerResponse, LedgerRow};
use serde_json::{Value, json};

use super::RunEnvironment;
use crate::faults::MachineKind;
use crate::invariants::is_standing;

/// Between two reads of the books.
const AGAIN: Duration = Duration::from_millis(200);
/// Unused credit goes back after 2 s without demand, and a lost report is repeated every 2 s. Credit that is not back after
/// this long never comes.
const SETTLED_WITHIN: Duration = Duration::from_secs(20);
/// The receipts of running edges arrive within this time. Those of lost edges never do.
const DELIVERED_WITHIN: Duration = Duration::from_secs(4);

impl RunEnvironment {
    /// The books once edges keep no more than standing credit, or as they are after a while.
    pub(super) async fn idle_ledger(&self) -> Option<LedgerResponse> {
        let edges = self.field.names(MachineKind::Edge).len();
        self.ledger_when(|row| is_standing(row, edges)).await
    }

    /// The books once all credit is back, or as they are after a while. Its rows show the limits of `idle`, which all calls
    /// were made under.
    pub(super) async fn recalled_ledger(&self, idle: Option<&LedgerResponse>) -> Option<LedgerResponse> {
        let is_back = |row: &LedgerRow| row.outstanding.0 == 0;
        let idle = idle?;
        if idle.rows.iter().all(is_back) || self.lower_limits().await.is_none() {
            return Some(idle.clone());
        }
        let mut ledger = self.ledger_when(is_back).await?;
        let limits: BTreeMap<_, _> = idle.rows.iter().map(|row| (row.id, row.limit)).collect();
        for row in &mut ledger.rows {
            row.limit = limits.get(&row.id).copied().unwrap_or(row.limit);
        }
        Some(ledger)
    }

    /// Polls the books until no receipt is on its way and every row passes `test`.
    async fn ledger_when(&self, test: impl Fn(&LedgerRow) -> bool) -> Option<LedgerResponse> {
        let ground = self.field.ground();
        let began = ground.now();
        let mut last: Option<LedgerResponse> = None;
        let has_arrived = |row: &LedgerRow| {
            row.settling.0 == 0 || (row.orphaned.0 > 0 && ground.now().since(began) >= DELIVERED_WITHIN)
        };
        let is_settled =
            |ledger: &LedgerResponse| ledger.rows.iter().all(|row| has_arrived(row) && test(row));
        while ground.now().since(began) < SETTLED_WITHIN {
            last = self.ledger().await.or(last);
            if last.as_ref().is_some_and(is_settled) {
                break;
            }
            ground.sleep(AGAIN).await;
        }
        last
    }

    /// Sets the limit of every budget, end user and provider to its smallest unit; `None` when no central node took the change.
    async fn lower_limits(&self) -> Option<()> {
        let operator = &self.operations.operator;
        for node in &self.centrals() {
            let Ok(catalog) = operator.catalog(node).await else { continue };
            let budgets = catalog.catalog.get("budgets").and_then(Value::as_array)?;
            let budgets: Value = budgets.iter().cloned().map(lowered).collect();
            let providers = catalog.catalog.get("providers").and_then(Value::as_array).into_iter().flatten();
            let providers: Value = providers.cloned().filter_map(with_lowered_rate).collect();
            let file = json!({"budgets": budgets, "providers": providers});
            if operator.apply(node, &file.to_string()).await.is_ok() {
                return Some(());
            }
        }
        None
    }
}

fn lowered(mut budget: Value) -> Value {
    let is_money = budget.get("unit").is_some_and(|unit| unit == "usd");
    let smallest = if is_money { json!("0.000000001") } else { json!(1) };
    if let Some(limits) = budget.get_mut("user_limits").and_then(Value::as_object_mut) {
        limits.values_mut().for_each(|limit| limit.clone_from(&smallest));
    }
    if let Some(limit) = budget.get_mut("limit") {
        *limit = smallest;
    }
    budget
}

/// A provider's limit is a budget too, but the export lists it with the provider. `None` if it has no limit.
fn with_lowered_rate(mut provider: Value) -> Option<Value> {
    *provider.pointer_mut("/limits/requests_per_min")? = json!(1);
    Some(provider)
}
