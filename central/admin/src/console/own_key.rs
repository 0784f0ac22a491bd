//! `GET /v1/me/key`: all that the holder of an API key sees in the console. It works also when a budget is used up.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use base::{ModelName, TenantName, WallMs};
use central_api::{self as api, routes};
use central_core::access::{Grant, Permission, Principal, Reach, is_visible_id};
use central_core::keys::personal;
use wire::catalog::{AdminRole, Catalog, ObjectId};

use crate::auth::actor::Actor;
use crate::http::error::AdminError;
use crate::http::extract::QueryParams;
use crate::http::paging::QueryReader;
use crate::http::routes::RouteTable;
use crate::{ActorExtension, AdminState, ApiResult, Json, SharedState, budgets, keys, usage};

pub(super) const DEFAULT_DAYS: u64 = 30;
const MAX_DAYS: u64 = 366;
const DAY_MS: u64 = 86_400_000;

pub(super) fn routes(table: &mut RouteTable) {
    table
        .add(routes::GET_OWN_KEY, own_key, Permission::Authenticated)
        .query::<u64>("days", "The number of days of usage, including today: 30 by default, and at most 366.")
        .status(http::StatusCode::UNPROCESSABLE_ENTITY);
}

async fn own_key(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    QueryParams(pairs): QueryParams,
) -> ApiResult<api::OwnKey> {
    let mut query = QueryReader::new(pairs)?;
    let days = query.take::<u64>("days")?.unwrap_or(DEFAULT_DAYS);
    query.finish()?;
    if !(1..=MAX_DAYS).contains(&days) {
        return Err(AdminError::unprocessable(format!("days: must be between 1 and {MAX_DAYS}")));
    }
    let no_key = || AdminError::not_found("the caller did not sign in with an API key");
    let Principal::Key(name) = &by.principal else { return Err(no_key()) };
    admin.consensus.read_index().await?;
    let (catalog, records) =
        admin.consensus.read(|state| (state.indexed_catalog().clone(), state.key_records().clone()));
    let key = catalog.keys.get(name).ok_or_else(no_key)?;
    let now = admin.consensus.wall();
    let since = first_day(now, days);
    let usage =
        OwnUsage { admin: &admin, by: &by, tenant: &key.tenant, filter: ("key", name.to_string()), since };
    let by_day = usage.totals("day").await?;
    let by_model = usage.totals("model").await?;
    let mut accounts = match key.person() {
        Some(person) => budgets::of_user(&admin, &personal::budgets(&catalog, &key.tenant), person.user),
        None => budgets::of_key(&admin, name).await?,
    };
    for account in &mut accounts {
        account.holders.clear();
    }
    let row = keys::list::row(&catalog, &records, key, now);
    Ok(Json(api::OwnKey {
        key: api::ApiKeyRow { created_by: None, labels: BTreeMap::new(), ..row },
        budgets: accounts,
        since,
        partial: by_day.missing_entries > 0 || by_model.missing_entries > 0,
        days: by_day.rows,
        models: by_model.rows,
        allowed_models: allowed_models(&catalog, &key.tenant, catalog.models_of(key).as_deref()),
    }))
}

/// The start of a period of `days` that ends with today, in UTC.
pub(super) const fn first_day(now: WallMs, days: u64) -> WallMs {
    WallMs::from_millis((now.as_millis() / DAY_MS + 1).saturating_sub(days) * DAY_MS)
}

/// Reads the usage of one key or person, as a member of its tenant would get it.
pub(super) struct OwnUsage<'a> {
    pub(super) admin: &'a Arc<AdminState>,
    pub(super) by: &'a Actor,
    pub(super) tenant: &'a TenantName,
    /// The query parameter that selects the caller's own requests.
    pub(super) filter: (&'static str, String),
    pub(super) since: WallMs,
}

impl OwnUsage<'_> {
    /// One row for each value, whose cost includes its corrections.
    pub(super) async fn totals(&self, dimension: &str) -> Result<api::UsageReport, AdminError> {
        let QueryParams(pairs) = self.query(("by", dimension));
        let reach = self.member().grants.reach(Permission::ReadUsage);
        let mut report = Box::pin(usage::totals(self.admin, &reach, &pairs)).await?;
        report.rows.dedup_by(|next, kept| {
            let is_same = next.values == kept.values;
            if is_same {
                kept.total.add(&next.total);
            }
            is_same
        });
        Ok(report)
    }

    /// The latest receipts.
    pub(super) async fn receipts(&self) -> Result<Vec<api::ReceiptRow>, AdminError> {
        let query = self.query(("limit", "50"));
        Ok(Box::pin(usage::receipts(State(Arc::clone(self.admin)), self.member(), query)).await?.0.receipts)
    }

    fn member(&self) -> ActorExtension {
        let grants =
            [Grant { role: AdminRole::Member, tenant: Some(self.tenant.clone()) }].into_iter().collect();
        Extension(Actor { grants, ..self.by.clone() })
    }

    fn query(&self, parameter: (&str, &str)) -> QueryParams {
        let day = self.since.timestamp().strftime("%F").to_string();
        let query = [
            parameter,
            (self.filter.0, self.filter.1.as_str()),
            ("since", day.as_str()),
            ("partial", "true"),
        ];
        QueryParams(query.map(|(name, value)| (name.to_owned(), value.to_owned())).into())
    }
}

/// The models, groups, routes and aliases that the tenant is offered and a key with this list may request.
pub(super) fn allowed_models(
    catalog: &Catalog,
    tenant: &TenantName,
    listed: Option<&[ModelName]>,
) -> Vec<ModelName> {
    let reach = Reach::Tenants([tenant.clone()].into());
    let is_offered = |id: ObjectId| is_visible_id(&reach, catalog, &id);
    let models = catalog.models.values().filter(|model| model.policy.is_inference()).map(|model| &model.name);
    let models = models.filter(|name| is_offered(ObjectId::Model(ModelName::clone(name))));
    let groups = catalog.groups.keys().filter(|name| is_offered(ObjectId::Group(ModelName::clone(name))));
    let routes = catalog.routes.values().filter(|route| is_offered(ObjectId::Route(route.name.clone())));
    let offered: Vec<&ModelName> = models
        .chain(groups)
        .chain(routes.flat_map(|route| route.aliases.iter().chain([&route.name])))
        .collect();
    let is_covered = |name: &ModelName, by: &ModelName| by.covers(name.as_str());
    let mut allowed: Vec<ModelName> = match listed {
        None => offered.into_iter().cloned().collect(),
        // Either list may have patterns that cover names of the other.
        Some(listed) => {
            let of_key = listed.iter().filter(|name| offered.iter().any(|offer| is_covered(name, offer)));
            let of_tenant =
                offered.iter().copied().filter(|offer| listed.iter().any(|name| is_covered(offer, name)));
            of_key.chain(of_tenant).cloned().collect()
        }
    };
    allowed.sort_unstable();
    allowed.dedup();
    allowed
}
