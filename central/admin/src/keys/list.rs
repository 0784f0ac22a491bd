//! Lists API keys in pages. A page costs one search for its cursor, and one pass over the keys that its filters skip.

use axum::Extension;
use axum::extract::State;
use base::{Name, TenantName, WallMs};
use central_api::{ApiKeyRow, KeyPage, KeyState, routes};
use central_core::access::{Permission, Reach};
use central_core::catalog::IndexedCatalog;
use central_core::keys::{self, KeyRecords};
use central_core::yaml;
use serde_json::json;
use wire::catalog::{Catalog, CatalogObject, Key, ObjectId, Owner};

use crate::http::error::AdminError;
use crate::http::extract::QueryParams;
use crate::http::paging::{PAGE_LIMITS, QueryReader};
use crate::http::routes::RouteTable;
use crate::http::signature::SchemaSource;
use crate::{ActorExtension, ApiResult, Json, SharedState};

/// Maximum number of `label` filters: as many as a key can have labels.
const MAX_LABELS: usize = 32;

pub(super) fn routes(table: &mut RouteTable) {
    let owners = json!({"type": "string", "enum": ["files", "api"]});
    let labels =
        json!({"type": "array", "items": {"type": "string", "pattern": "="}, "maxItems": MAX_LABELS});
    table
        .add(routes::LIST_API_KEYS, list, Permission::ReadConfig)
        .query::<TenantName>("tenant", "Only the keys of this tenant.")
        .query::<Name>("app", "Only the keys of apps of this name.")
        .query::<String>("prefix", "Only the keys whose names start with this.")
        .param("query", "owner", SchemaSource::Literal(owners), "Only the keys of this owner.")
        .query::<KeyState>("state", "Only the keys in this state.")
        .param(
            "query",
            "label",
            SchemaSource::Literal(labels),
            "Only the keys with these labels, as NAME=VALUE.",
        )
        .query::<String>("cursor", "The `next` of the previous page.")
        .page_limit(PAGE_LIMITS);
}

async fn list(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    QueryParams(parameters): QueryParams,
) -> ApiResult<KeyPage> {
    let query = KeyQuery::parse(parameters)?;
    let reach = by.grants.reach(Permission::ReadConfig);
    admin.consensus.read_index().await?;
    let (catalog, records) =
        admin.consensus.read(|state| (state.indexed_catalog().clone(), state.key_records().clone()));
    let now = admin.consensus.wall();
    admin.compute(move || Json(query.page(&catalog, &records, &reach, now))).await
}

/// The filters and the position of a page.
#[derive(Debug)]
struct KeyQuery {
    tenant: Option<TenantName>,
    app: Option<Name>,
    prefix: String,
    owner: Option<Owner>,
    state: Option<KeyState>,
    labels: Vec<(String, String)>,
    /// The last name of the previous page.
    cursor: String,
    limit: usize,
}

impl KeyQuery {
    fn parse(parameters: Vec<(String, String)>) -> Result<Self, AdminError> {
        let (labels, others): (Vec<_>, Vec<_>) =
            parameters.into_iter().partition(|(name, _value)| name == "label");
        let mut query = QueryReader::new(others)?;
        let label = |(_name, label): &(String, String)| {
            label.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned()))
        };
        let labels =
            labels.iter().map(label).collect::<Option<Vec<_>>>().filter(|all| all.len() <= MAX_LABELS);
        let parsed = Self {
            tenant: query.take("tenant")?,
            app: query.take("app")?,
            prefix: query.take::<String>("prefix")?.unwrap_or_default(),
            owner: one_of(&mut query, "owner", &[Owner::Files, Owner::Api], Owner::as_str)?,
            state: one_of(&mut query, "state", &KeyState::ALL, KeyState::as_str)?,
            labels: labels.ok_or_else(|| {
                AdminError::bad_request(format!("label: must be NAME=VALUE, at most {MAX_LABELS} times"))
            })?,
            cursor: query.take::<String>("cursor")?.unwrap_or_default(),
            limit: query.page_limit()?,
        };
        query.finish().map(|()| parsed)
    }

    fn page(&self, catalog: &IndexedCatalog, records: &KeyRecords, reach: &Reach, now: WallMs) -> KeyPage {
        let tenant = self.tenant.as_ref().or_else(|| reach.only_tenant());
        let mut matching = catalog
            .keys_from(tenant, &self.prefix, &self.cursor)
            .skip_while(|key| key.name.as_str() == self.cursor)
            .filter(|key| self.matches(catalog, key, now) && reach.includes(&key.tenant));
        let items: Vec<ApiKeyRow> =
            matching.by_ref().take(self.limit).map(|key| row(catalog, records, key, now)).collect();
        let next = matching.next().and_then(|_more| items.last()).map(|last| last.name.to_string());
        KeyPage { items, next }
    }

    fn matches(&self, catalog: &Catalog, key: &Key, now: WallMs) -> bool {
        let has_label = |(name, value): &(String, String)| {
            key.policy.as_deref().is_some_and(|policy| policy.labels.get(name) == Some(value))
        };
        self.app.as_ref().is_none_or(|app| key.app == *app)
            && self.state.is_none_or(|wanted| state(catalog, key, now) == wanted)
            && self.labels.iter().all(has_label)
            && self.owner.is_none_or(|owner| catalog.owner(&ObjectId::Key(key.name.clone())) == owner)
    }
}

/// Parses a parameter that names one of `choices`.
fn one_of<T: Copy>(
    query: &mut QueryReader,
    parameter: &'static str,
    choices: &[T],
    name: fn(T) -> &'static str,
) -> Result<Option<T>, AdminError> {
    let Some(given) = query.take::<String>(parameter)? else { return Ok(None) };
    let chosen = choices.iter().copied().find(|choice| name(*choice) == given);
    chosen.map(Some).ok_or_else(|| {
        let names: Vec<_> = choices.iter().copied().map(name).collect();
        AdminError::bad_request(format!("{parameter}: must be one of {}", names.join(", ")))
    })
}

pub(crate) fn state(catalog: &Catalog, key: &Key, now: WallMs) -> KeyState {
    let terms = key.person().and_then(|_person| catalog.personal_keys(&key.tenant));
    if key.revoked || catalog.excludes_holder(key) {
        KeyState::Revoked
    } else if key.valid_until().is_some_and(|expires| expires <= now) {
        KeyState::Expired
    } else if key.is_paused() || terms.is_some_and(|terms| terms.paused) {
        KeyState::Paused
    } else {
        KeyState::Active
    }
}

pub(crate) fn row(catalog: &Catalog, records: &KeyRecords, key: &Key, now: WallMs) -> ApiKeyRow {
    let state = state(catalog, key, now);
    let overlap_end = key.replaced().map(|previous| previous.until).max();
    let budget = keys::budget_of(catalog, &key.name).cloned().map(CatalogObject::Budget);
    ApiKeyRow {
        name: key.name.clone(),
        display_name: key
            .policy
            .as_deref()
            .and_then(|policy| policy.display_name.clone())
            .or_else(|| Some(key.person()?.shown_name().to_owned())),
        tenant: key.tenant.clone(),
        app: key.app.clone(),
        owner: catalog.owner(&ObjectId::Key(key.name.clone())),
        state,
        hint: key.issue().and_then(|issue| issue.hint.clone()),
        created: key.mint().map(|mint| mint.at),
        created_by: key.mint().map(|mint| mint.by.clone()),
        secret_issued: key.issue().map(|issue| issue.at),
        expires: key.valid_until(),
        previous_secret_until: overlap_end.filter(|until| *until > now && state == KeyState::Active),
        last_used: records.last_use(&key.name),
        labels: key.policy.as_deref().map(|policy| policy.labels.clone()).unwrap_or_default(),
        models: catalog.models_of(key).map(Vec::from),
        limits: key.limits,
        budget: budget.as_ref().map(yaml::export_object),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use base::KeyHash;
    use wire::catalog::Change;

    use super::*;

    const KEYS: &str = "keys:
- {name: a1, tenant: a, secret: 0123456789abcdefghij, labels: {team: x}}
- {name: a2, tenant: a, secret: 0123456789abcdefghij, expires: '1970-01-01T00:00:01Z'}
- {name: a3, tenant: a, secret: 0123456789abcdefghij, revoked: true}
- {name: b1, tenant: b, secret: 0123456789abcdefghij, labels: {team: x}}";

    /// The names on a page, then `>` and the cursor; `None` for an invalid query.
    fn page(query: &str, reach: &Reach) -> Option<String> {
        let source = yaml::SourceFile { name: "t".into(), text: KEYS.into() };
        let mut catalog = Catalog::default();
        let parsed = yaml::read(&[source], &catalog, &BTreeSet::new(), &|_secret| KeyHash([0; 32])).unwrap();
        parsed.objects.into_iter().for_each(|object| catalog.apply(Change::Put(object)));
        catalog.apply(Change::set_owner(ObjectId::Key("b1".parse().unwrap()), Owner::Api));
        let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
        let query = KeyQuery::parse(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect());
        let catalog = IndexedCatalog::default().successor(catalog);
        let page = query.ok()?.page(&catalog, &KeyRecords::default(), reach, WallMs::from_millis(1_000));
        let names: Vec<_> = page.items.iter().map(|row| row.name.as_str()).collect();
        Some(format!("{}>{}", names.join(" "), page.next.as_deref().unwrap_or_default()))
    }

    #[test]
    fn pages_follow_the_cursor_and_the_filters() {
        for (query, expected) in [
            ("limit=2", "a1 a2>a2"),
            ("limit=2&cursor=a2", "a3 b1>"),
            ("prefix=a&cursor=a1", "a2 a3>"),
            ("prefix=b&cursor=a1", "b1>"),
            ("tenant=a&state=active", "a1>"),
            ("state=expired", "a2>"),
            ("state=revoked", "a3>"),
            ("label=team=x&limit=1", "a1>a1"),
            ("owner=api", "b1>"),
        ] {
            assert_eq!(page(query, &Reach::Mesh).as_deref(), Some(expected), "{query}");
        }
        for query in ["limit=0", "limit=1001", "state=old", "owner=me", "label=team", "tenants=a"] {
            assert_eq!(page(query, &Reach::Mesh), None, "{query}");
        }
    }

    #[test]
    fn a_tenant_sees_neither_keys_nor_a_cursor_of_another() {
        let reach = Reach::Tenants(["a".parse().unwrap()].into());
        assert_eq!(page("limit=3", &reach).as_deref(), Some("a1 a2 a3>"));
        assert_eq!(page("tenant=b", &reach).as_deref(), Some(">"));
    }
}
