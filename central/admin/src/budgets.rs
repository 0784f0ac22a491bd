//! Lists the open windows of budgets, whole or in pages. A page reads only its own budgets' accounts.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use axum::response::{IntoResponse as _, Response};
use base::{Amount, BudgetId, Name, TenantName, UserHash, WallMs, WindowId};
use central_api::{self as api, routes};
use central_core::access::{self, Permission, Reach};
use central_core::catalog::IndexedCatalog;
use central_core::ledger::{LeaseRow, Ledger, LedgerRow};
use central_monitor::status;
use central_services::ledger_scan;
use serde_json::json;
use wire::catalog::{Budget, BudgetMode, BudgetScope, Catalog};

use super::http::error::AdminError;
use super::http::extract::QueryParams;
use super::http::paging::{PAGE_LIMITS, QueryReader};
use super::http::routes::RouteTable;
use super::http::signature::SchemaSource;
use super::{ActorExtension, AdminState, Json, SharedState};

/// The values of [`BudgetScope::level`].
const SCOPES: [&str; 10] =
    ["tenant", "app", "key", "scenario", "model", "provider", "user", "shadow", "label", "mesh"];

pub(super) fn routes(table: &mut RouteTable) {
    let scopes = SchemaSource::Literal(json!({"type": "string", "enum": SCOPES}));
    table
        .add(routes::LIST_BUDGET_ACCOUNTS, list, Permission::ReadUsage)
        .query::<TenantName>("tenant", "Only the budgets that pay for this tenant's requests alone.")
        .query::<Name>("key", "Only the budgets of this key, of its app and of its tenant.")
        .param("query", "scope", scopes, "Only the budgets with this kind of scope.")
        .query::<String>("prefix", "Only the budgets whose names start with this.")
        .query::<String>("cursor", "The `next` of the previous page.")
        .page_limit(PAGE_LIMITS);
}

async fn list(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    QueryParams(parameters): QueryParams,
) -> Result<Response, AdminError> {
    let query = BudgetQuery::parse(parameters)?;
    let reach = by.grants.reach(Permission::ReadUsage);
    let page = read_page(&admin, query, reach).await?;
    admin.compute(move || Json(page).into_response()).await
}

/// The first page of the budgets of a key, of its app and of its tenant.
pub(super) async fn of_key(admin: &AdminState, key: &Name) -> Result<Vec<api::BudgetAccount>, AdminError> {
    let query = BudgetQuery::parse(vec![("key".to_owned(), key.to_string())])?;
    Ok(read_page(admin, query, Reach::Mesh).await?.budgets)
}

async fn read_page(
    admin: &AdminState,
    query: BudgetQuery,
    reach: Reach,
) -> Result<api::BudgetsResponse, AdminError> {
    admin.consensus.read_index().await?;
    // The ledger's clock does not advance while no edge reports.
    let (catalog, now) = admin
        .consensus
        .read(|state| (state.indexed_catalog().clone(), state.ledger().now().max(admin.host.wall())));
    let searched = catalog.clone();
    let (budgets, next) = admin.compute(move || query.page(&searched, &reach)).await?;
    let mut rows = Vec::new();
    let mut leases = Vec::new();
    if budgets.len() > PAGE_LIMITS.1 {
        rows = ledger_scan::rows(&admin.consensus).await;
        leases = ledger_scan::leases(&admin.consensus).await;
    } else {
        for budget in &budgets {
            let (its_rows, its_leases) = ledger_scan::of_budget(&admin.consensus, budget.id).await;
            rows.extend(its_rows);
            leases.extend(its_leases);
        }
    }
    let spend = Arc::clone(&admin.live.spend.lock());
    let respond = move || {
        let mut budgets = accounts(&catalog, &budgets, rows, leases, now);
        for account in &mut budgets {
            account.spend_per_min = Some(Amount(spend.rate_of(&account.budget))).filter(|rate| rate.0 > 0);
        }
        api::BudgetsResponse { budgets, next }
    };
    admin.compute(respond).await
}

/// The filters and the position of a page.
#[derive(Debug)]
struct BudgetQuery {
    tenant: Option<TenantName>,
    key: Option<Name>,
    scope: Option<String>,
    prefix: String,
    /// The last name of the previous page.
    cursor: String,
    limit: usize,
}

impl BudgetQuery {
    fn parse(parameters: Vec<(String, String)>) -> Result<Self, AdminError> {
        let is_whole = parameters.is_empty();
        let mut query = QueryReader::new(parameters)?;
        let parsed = Self {
            tenant: query.take("tenant")?,
            key: query.take("key")?,
            scope: query.take("scope")?,
            prefix: query.take::<String>("prefix")?.unwrap_or_default(),
            cursor: query.take::<String>("cursor")?.unwrap_or_default(),
            limit: if is_whole { usize::MAX } else { query.page_limit()? },
        };
        if parsed.scope.as_deref().is_some_and(|scope| !SCOPES.contains(&scope)) {
            return Err(AdminError::bad_request(format!("scope: must be one of {}", SCOPES.join(", "))));
        }
        query.finish().map(|()| parsed)
    }

    /// The budgets of the page, and the cursor of the next one.
    fn page(&self, catalog: &IndexedCatalog, reach: &Reach) -> (Vec<Budget>, Option<String>) {
        // The filter by key rejects a budget faster than the index finds one, and a tenant may have most of them.
        let tenant =
            self.tenant.as_ref().or_else(|| reach.only_tenant()).filter(|_tenant| self.key.is_none());
        let mut matching = catalog
            .budgets_from(tenant, &self.prefix, &self.cursor)
            .skip_while(|budget| budget.name.as_str() == self.cursor)
            .filter(|budget| self.matches(catalog, reach, budget));
        let budgets: Vec<Budget> = matching.by_ref().take(self.limit).cloned().collect();
        let next = matching.next().and_then(|_more| budgets.last()).map(|last| last.name.to_string());
        (budgets, next)
    }

    fn matches(&self, catalog: &Catalog, reach: &Reach, budget: &Budget) -> bool {
        let tenant = || access::tenant_of_budget(catalog, budget);
        self.scope.as_deref().is_none_or(|scope| budget.scope.level() == scope)
            && self.key.as_ref().is_none_or(|key| covers_key(catalog, budget, key))
            && self.tenant.as_ref().is_none_or(|wanted| tenant() == Some(wanted))
            && (*reach == Reach::Mesh || tenant().is_some_and(|tenant| reach.includes(tenant)))
    }
}

/// Whether a budget pays for every request of a key.
fn covers_key(catalog: &Catalog, budget: &Budget, name: &Name) -> bool {
    let key = || catalog.keys.get(name);
    match &budget.scope {
        BudgetScope::Key(of) | BudgetScope::KeyModel((of, _)) => of == name,
        BudgetScope::App(tenant, app) => key().is_some_and(|key| key.tenant == *tenant && key.app == *app),
        BudgetScope::Tenant(tenant) => key().is_some_and(|key| key.tenant == *tenant),
        scope => key()
            .and_then(|key| catalog.tenants.get(&key.tenant))
            .is_some_and(|tenant| scope.is_above(&tenant.policy.caller.labels)),
    }
}

/// The open window of each of `budgets`, from the ledger's rows and leases.
fn accounts(
    catalog: &Catalog,
    budgets: &[Budget],
    rows: Vec<LedgerRow>,
    leases: Vec<LeaseRow>,
    now: WallMs,
) -> Vec<api::BudgetAccount> {
    let open: BTreeMap<_, _> = rows.into_iter().filter(|row| row.open).map(|row| (row.budget, row)).collect();
    let mut holders: BTreeMap<_, Vec<api::BudgetHolder>> = BTreeMap::new();
    for lease in leases.into_iter().filter(|lease| lease.granted > lease.returned) {
        merge_holder(holders.entry((lease.budget, lease.window)).or_default(), holder(lease));
    }
    let open_window = |budget: &Budget| {
        let is_current = |row: &&LedgerRow| budget.window_end(row.window).is_none_or(|end| now < end);
        let row = open.get(&budget.id).filter(is_current);
        let since = row.map_or_else(|| budget.window_at(now), |row| row.window);
        api::BudgetAccount {
            tenant: access::tenant_of_budget(catalog, budget).cloned(),
            ..account(budget, since, row, holders.remove(&(budget.id, since)).unwrap_or_default())
        }
    };
    budgets.iter().map(open_window).collect()
}

/// The status of one account of a budget: the shared account, or an end user's.
pub(super) fn account_status(ledger: &Ledger, budget: &Budget, account_id: BudgetId) -> api::BudgetAccount {
    let row = ledger.current_row(account_id);
    let since = row.as_ref().map_or_else(|| budget.window_at(ledger.now()), |row| row.window);
    let is_open = |lease: &LeaseRow| lease.window == since && lease.granted > lease.returned;
    let holders = ledger.leases_of(account_id).filter(is_open).map(holder).collect();
    api::BudgetAccount {
        accounts: 1,
        limit: budget.limit_of(account_id.user()),
        ..account(budget, since, row.as_ref(), holders)
    }
}

/// One end user's accounts in `budgets`, without the edges that hold credit.
pub(super) fn of_user(admin: &AdminState, budgets: &[&Budget], user: UserHash) -> Vec<api::BudgetAccount> {
    let status = |ledger: &Ledger, budget: &Budget| {
        let since = budget.window_at(ledger.now().max(admin.host.wall()));
        let row = ledger.current_row(budget.id.of_user(user.0)).filter(|row| row.window == since);
        let limit = budget.limit_of(user.0);
        api::BudgetAccount {
            accounts: 1,
            scope: status::scope(&budget.scope).replacen("each user", "one user", 1),
            limit,
            remaining: row.as_ref().map_or(limit, |row| row.left),
            unspent: Some(row.as_ref().map_or(limit, |row| row.unspent)),
            ..account(budget, since, row.as_ref(), Vec::new())
        }
    };
    admin.consensus.read(|state| budgets.iter().map(|budget| status(state.ledger(), budget)).collect())
}

fn account(
    budget: &Budget,
    since: WindowId,
    row: Option<&LedgerRow>,
    holders: Vec<api::BudgetHolder>,
) -> api::BudgetAccount {
    let of = |part: fn(&LedgerRow) -> Amount| row.map(part).unwrap_or_default();
    let untouched = if budget.is_per_user() { Amount::ZERO } else { budget.limit };
    api::BudgetAccount {
        budget: budget.name.clone(),
        tenant: None,
        spend_per_min: None,
        scope: status::scope(&budget.scope),
        unit: budget.unit,
        window: budget.window,
        soft: budget.mode != BudgetMode::Strict,
        since,
        until: budget.window_end(since),
        accounts: row.map_or_else(|| u64::from(!budget.is_per_user()), |row| row.accounts),
        limit: budget.limit,
        total_limit: row.filter(|_row| budget.is_per_user()).map(|row| row.limit),
        spent: of(|row| row.spent),
        held: of(|row| row.outstanding.saturating_add(row.orphaned)),
        // A window without any credit request yet has its whole limit left.
        remaining: row.map_or(untouched, |row| row.left),
        reserved: of(|row| row.orphaned),
        unspent: Some(row.map_or(untouched, |row| row.unspent)),
        debt: if budget.is_provider_rate() { Amount::ZERO } else { of(|row| row.overrun) },
        written_off: of(|row| row.written_off),
        corrected: row.map(|row| row.corrected).unwrap_or_default(),
        holders,
    }
}

/// Adds an incarnation's credit to `holders`, summing over the accounts of all end users.
fn merge_holder(holders: &mut Vec<api::BudgetHolder>, more: api::BudgetHolder) {
    match holders.iter_mut().find(|known| (&known.edge, known.life) == (&more.edge, more.life)) {
        Some(known) => {
            known.granted = known.granted.saturating_add(more.granted);
            known.held = known.held.saturating_add(more.held);
        }
        None => holders.push(more),
    }
}

fn holder(lease: LeaseRow) -> api::BudgetHolder {
    api::BudgetHolder {
        edge: lease.edge,
        life: lease.incarnation,
        granted: lease.granted.saturating_sub(lease.returned),
        held: if lease.lost { Amount::ZERO } else { lease.unspent },
        lives: lease.is_active,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use base::KeyHash;
    use central_core::yaml;
    use wire::catalog::Change;

    use super::*;

    const OBJECTS: &str = "keys: [{name: k, tenant: a, app: web, secret: 0123456789abcdefghij}]
budgets:
- {name: a1, tenant: a, unit: usd, window: day, limit: 1}
- {name: a2, tenant: a, app: other, unit: usd, window: day, limit: 1}
- {name: a3, key: k, unit: usd, window: day, limit: 1}
- {name: b1, tenant: b, unit: usd, window: day, limit: 1}
- {name: p1, provider: p, unit: usd, window: day, limit: 1}";

    /// The names on a page, then `>` and the cursor; `None` for an invalid query.
    fn page(query: &str, reach: &Reach) -> Option<String> {
        let source = yaml::SourceFile { name: "t".into(), text: OBJECTS.into() };
        let mut catalog = Catalog::default();
        let parsed = yaml::read(&[source], &catalog, &BTreeSet::new(), &|_secret| KeyHash([0; 32])).unwrap();
        parsed.objects.into_iter().for_each(|object| catalog.apply(Change::Put(object)));
        let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
        let pairs = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        let catalog = IndexedCatalog::default().successor(catalog);
        let (budgets, next) = BudgetQuery::parse(pairs).ok()?.page(&catalog, reach);
        let names: Vec<_> = budgets.iter().map(|budget| budget.name.as_str()).collect();
        Some(format!("{}>{}", names.join(" "), next.unwrap_or_default()))
    }

    #[test]
    fn pages_of_budgets_follow_the_cursor_and_the_filters() {
        for (query, expected) in [
            ("", "a1 a2 a3 b1 p1>"),
            ("limit=2", "a1 a2>a2"),
            ("limit=3&cursor=a2", "a3 b1 p1>"),
            ("prefix=b", "b1>"),
            ("tenant=a", "a1 a2 a3>"),
            ("key=k", "a1 a3>"),
            ("key=none", ">"),
            ("scope=tenant", "a1 b1>"),
        ] {
            assert_eq!(page(query, &Reach::Mesh).as_deref(), Some(expected), "{query}");
        }
        for query in ["limit=0", "scope=team", "tenants=a"] {
            assert_eq!(page(query, &Reach::Mesh), None, "{query}");
        }
    }

    #[test]
    fn a_tenant_sees_neither_budgets_nor_a_cursor_of_others() {
        let reach = Reach::Tenants(["b".parse().unwrap()].into());
        assert_eq!(page("limit=1", &reach).as_deref(), Some("b1>"));
        assert_eq!(page("key=k", &reach).as_deref(), Some(">"));
    }
}
