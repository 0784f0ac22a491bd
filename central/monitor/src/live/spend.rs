//! Collects the inputs of the rules about spend: budgets, the fastest keys with their usual rates, and missing prices.
//!
//! The usage store is queried only for keys that spend enough to be a surge, and once an hour for each.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use base::{BudgetId, ModelName, Mono, Name, TenantId, Unit, WallMs};
use central_consensus::Consensus;
use central_consensus::receipt_feed::Spender;
use central_core::ledger::LedgerRow;
use central_services::ledger_scan;
use central_services::usage::Freshness;
use usage_store::{Dimension, HOUR_MS, UsageFilter, UsageQuery};
use wire::catalog::{Budget, BudgetMode, BudgetScope, Window};

use super::LiveView;

const INTERVAL: Duration = Duration::from_secs(3);
/// Nano-dollars a minute below which no key surges.
const MIN_SURGE_RATE: u64 = 500_000_000;
/// A budget is low once this share of it is spent.
const LOW_PERCENT: u64 = 90;
/// Maximum number of low budgets, and of fast keys.
const MAX_LISTED: usize = 200;
/// Maximum number of a budget's accounts that one round reads, while it locks the state.
const MAX_ACCOUNTS: usize = 1_000;
const USUAL_TTL: Duration = Duration::from_secs(3_600);
/// The time that one round gives to the usage store.
const QUERY_TIMEOUT: Duration = Duration::from_secs(10);
const WEEK_HOURS: u64 = 7 * 24;
/// The busiest hours that a usual rate ignores, so that a daily job is usual, and this or an earlier surge is not.
const OUTLIER_HOURS: usize = 3;

/// Usual rates, each with the time at which it was read.
type UsualRates = BTreeMap<Spender, (Mono, Option<u64>)>;

/// The state of spending at one instant.
#[derive(Debug, Default)]
pub struct SpendCheck {
    /// The budgets that are nearly or wholly spent.
    pub(crate) low_budgets: Vec<BudgetBalance>,
    /// The budgets of which lost edges hold more than a twentieth, or that much of one user's limit.
    pub(crate) reserved_budgets: Vec<Name>,
    /// The keys that spend at least [`MIN_SURGE_RATE`], fastest first.
    pub(crate) fast_keys: Vec<KeyRate>,
    /// The providers' models whose last request had no price.
    pub(crate) unpriced: Vec<ModelName>,
}

/// The open window of a budget, in the budget's unit.
#[derive(Clone, Debug)]
pub(crate) struct BudgetBalance {
    pub(crate) name: Name,
    pub(crate) limit: u64,
    pub(crate) spent: u64,
    pub(crate) is_strict: bool,
    /// `None` for a budget that never resets.
    pub(crate) window: Option<std::ops::Range<WallMs>>,
}

/// A key's spending, in nano-dollars a minute.
#[derive(Debug)]
pub(crate) struct KeyRate {
    pub(crate) spender: Spender,
    pub(crate) rate: u64,
    /// The rate in a busy hour of the past week: the key's, or for a new key its tenant's. `None` for a new tenant.
    pub(crate) usual: Option<u64>,
    /// The budgets in dollars that pay for all its requests.
    pub(crate) budgets: Vec<BudgetBalance>,
}

impl SpendCheck {
    /// The nano-dollars a minute that the fast keys charge to a budget.
    pub fn rate_of(&self, budget: &Name) -> u64 {
        let keys = self.fast_keys.iter().filter(|key| key.budgets.iter().any(|one| one.name == *budget));
        keys.map(|key| key.rate).fold(0, u64::saturating_add)
    }

    fn with_budgets(mut self, consensus: &Consensus, used: &BTreeSet<BudgetId>) -> Self {
        let catalog = consensus.read(|state| state.indexed_catalog().clone());
        let now = consensus.wall();
        let balance = |budget: &Budget| BudgetBalance::read(consensus, budget, now);
        for budget in catalog.budgets.values().filter(|budget| used.contains(&budget.id) && !is_rate(budget))
        {
            if consensus.read(|state| state.ledger().has_reserved_account(budget.id, now, MAX_ACCOUNTS)) {
                self.reserved_budgets.push(budget.name.clone());
            }
            self.low_budgets.extend(balance(budget).filter(|open| open.percent() >= LOW_PERCENT));
        }
        self.low_budgets.sort_by_key(|budget| Reverse(budget.percent()));
        self.low_budgets.truncate(MAX_LISTED);
        for KeyRate { spender, budgets, .. } in &mut self.fast_keys {
            let of_tenant = catalog.budgets_from(Some(&spender.tenant.name), "", "");
            *budgets = of_tenant.filter(|budget| pays_for(budget, spender)).filter_map(balance).collect();
        }
        self
    }
}

impl BudgetBalance {
    /// The share that is spent, at most 100.
    pub(crate) fn percent(&self) -> u64 {
        let percent = (u128::from(self.spent.min(self.limit)) * 100).checked_div(self.limit.into());
        u64::try_from(percent.unwrap_or_default()).unwrap_or_default()
    }

    /// Budgets per user and budgets that act as rate limits are exhausted routinely, so they are left out.
    fn read(consensus: &Consensus, budget: &Budget, now: WallMs) -> Option<Self> {
        if budget.is_per_user() || is_rate(budget) {
            return None;
        }
        let LedgerRow { name, limit, spent, window, .. } =
            consensus.read(|state| state.ledger().current_row(budget.id))?;
        let window = budget.window_end(window).map(|end| WallMs::from_millis(window.0)..end);
        let is_open = window.as_ref().is_none_or(|window| now < window.end);
        is_open.then_some(Self {
            name,
            limit: limit.0,
            spent: spent.0,
            is_strict: budget.mode == BudgetMode::Strict,
            window,
        })
    }
}

impl LiveView {
    /// Keeps [`Self::spend`] current, until the task is aborted.
    pub async fn watch_spend(self: Arc<Self>) {
        let mut known = UsualRates::new();
        loop {
            self.host.sleep(INTERVAL).await;
            let consensus = self.status.consensus.clone();
            let at = consensus.wall();
            let unpriced = self.usage.meter().lock().unpriced(at);
            let mut rates = self.usage.meter().lock().rates(at, MIN_SURGE_RATE);
            rates.sort_by_key(|(_spender, rate)| Reverse(*rate));
            rates.truncate(MAX_LISTED);
            let _late =
                self.host.timeout(QUERY_TIMEOUT, Box::pin(self.read_usual_rates(&rates, &mut known))).await;
            // A key whose history cannot be read gets no verdict.
            let fast_keys = rates.into_iter().filter_map(|(spender, rate)| {
                Some(KeyRate { usual: known.get(&spender)?.1, spender, rate, budgets: Vec::new() })
            });
            let check = SpendCheck { fast_keys: fast_keys.collect(), unpriced, ..SpendCheck::default() };
            let used = ledger_scan::used_budgets(&consensus).await;
            if let Ok(check) = self.host.compute(move || check.with_budgets(&consensus, &used)).await {
                *self.spend.lock() = Arc::new(check);
            }
        }
    }

    /// Reads the rates that are missing or expired, until the store fails.
    async fn read_usual_rates(&self, keys: &[(Spender, u64)], known: &mut UsualRates) -> Option<()> {
        let now = self.host.now();
        known.retain(|spender, (at, _rate)| {
            now.since(*at) < USUAL_TTL || keys.iter().any(|key| key.0 == *spender)
        });
        for (spender, _rate) in keys {
            if known.get(spender).is_none_or(|(at, _rate)| now.since(*at) >= USUAL_TTL) {
                let mut usual = usual_rate(self.hourly_costs(&spender.tenant, Some(&spender.key)).await?);
                if usual.is_none() {
                    usual = usual_rate(self.hourly_costs(&spender.tenant, None).await?);
                }
                known.insert(spender.clone(), (now, usual));
            }
        }
        Some(())
    }

    /// The cost of each hour of the past week that has usage.
    async fn hourly_costs(&self, tenant: &TenantId, key: Option<&Name>) -> Option<Vec<u64>> {
        let since = (self.status.consensus.wall().as_millis() / HOUR_MS).saturating_sub(WEEK_HOURS) * HOUR_MS;
        let filter = UsageFilter {
            since: Some(WallMs::from_millis(since)),
            equal: key.map(|key| (Dimension::Key, key.to_string())).into_iter().collect(),
            tenants: Some([tenant.clone()].into()),
            ..UsageFilter::default()
        };
        let query = UsageQuery { by: vec![Dimension::Hour], filter, ..UsageQuery::default() };
        let totals = self.usage.queries(&self.status.consensus, Freshness::Now).totals(query).await;
        let totals =
            totals.inspect_err(|error| tracing::debug!(%error, "cannot read a key's usual spend")).ok()?;
        Some(totals.groups.iter().map(|hour| hour.total.cost).collect())
    }
}

const fn is_rate(budget: &Budget) -> bool {
    matches!(budget.window, Window::Minute | Window::Rolling { .. })
}

fn usual_rate(mut hourly_costs: Vec<u64>) -> Option<u64> {
    hourly_costs.sort_unstable();
    hourly_costs.iter().nth_back(OUTLIER_HOURS).map(|cost| cost / 60)
}

/// Whether a budget of the key's tenant counts the cost of all the key's requests.
fn pays_for(budget: &Budget, spender: &Spender) -> bool {
    budget.unit == Unit::NanoUsd
        && match &budget.scope {
            BudgetScope::Tenant(_tenant) => true,
            BudgetScope::App(_tenant, app) => *app == spender.app,
            BudgetScope::Key(key) => *key == spender.key,
            _partial => false,
        }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_daily_job_is_usual_and_an_earlier_surge_is_not() {
        assert_eq!(usual_rate([60, 6_000].repeat(5)), Some(100));
        assert_eq!(usual_rate(vec![60, 6_000, 6_000, 60, 6_000]), Some(1));
        assert_eq!(usual_rate(vec![6_000; 3]), None);
    }
}
