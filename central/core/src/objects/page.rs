//! Pages of the objects of one kind, in the order of their names.
//!
//! A page begins with a binary search for the cursor or the prefix, and one tenant's keys and budgets come from an index.
//! Objects that a filter rejects are skipped without being copied, so only those on the page are exported.

use std::borrow::Borrow;

use base::{SharedMap, TenantName};
use serde_json::Value;
use wire::catalog::{Catalog, ObjectId, ObjectKind, Owner};

use super::{UsesFilter, export, name_of};
use crate::access::{Reach, tenant_of_budget};
use crate::catalog::IndexedCatalog;

/// The selection of one page.
#[derive(Clone, Debug, Default)]
pub struct PageQuery {
    /// The last name of the previous page. The object need not exist any more.
    pub after: Option<String>,
    /// The start of the names.
    pub prefix: String,
    /// Only the objects of this tenant.
    pub tenant: Option<TenantName>,
    /// Only the objects of this owner.
    pub owner: Option<Owner>,
    /// Only the objects that have this setting.
    pub uses: Option<UsesFilter>,
    /// The maximum number of objects.
    pub limit: usize,
}

/// Objects in the file format.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectPage {
    /// In the order of their names.
    pub items: Vec<Value>,
    /// The last name on this page, if another page follows.
    pub next: Option<String>,
}

/// An object, and the tenant that it belongs to.
type Entry<'a> = (ObjectId, Option<&'a TenantName>);
type Entries<'a> = Box<dyn Iterator<Item = Entry<'a>> + 'a>;

/// The objects that `query` selects and that a caller with `reach` may see.
pub fn page(catalog: &IndexedCatalog, reach: &Reach, kind: ObjectKind, query: &PageQuery) -> ObjectPage {
    let mut items = Vec::new();
    let mut last = None;
    for (id, tenant) in entries(catalog, reach, kind, query) {
        let is_selected = tenant.is_none_or(|tenant| reach.includes(tenant))
            && query.tenant.as_ref().is_none_or(|wanted| tenant == Some(wanted))
            && query.owner.is_none_or(|wanted| catalog.owner(&id) == wanted)
            && query.uses.as_ref().is_none_or(|uses| uses.matches(catalog, reach, &id));
        let Some(item) = is_selected.then(|| export(catalog, reach, &id)).flatten() else { continue };
        if items.len() >= query.limit {
            return ObjectPage { items, next: last.as_ref().map(name_of) };
        }
        items.push(item);
        last = Some(id);
    }
    ObjectPage { items, next: None }
}

fn entries<'a>(
    catalog: &'a IndexedCatalog,
    reach: &'a Reach,
    kind: ObjectKind,
    query: &'a PageQuery,
) -> Entries<'a> {
    let tenant = query.tenant.as_ref().or_else(|| reach.only_tenant());
    let after = query.after.as_deref().unwrap_or_default();
    match kind {
        ObjectKind::Tenant => Box::new(
            named(&catalog.tenants, query).map(|one| (ObjectId::Tenant(one.name.clone()), Some(&one.name))),
        ),
        ObjectKind::App => apps(catalog, query),
        ObjectKind::Key => Box::new(
            catalog
                .keys_from(tenant, &query.prefix, after)
                .skip_while(move |one| one.name.as_str() == after)
                .map(|one| (ObjectId::Key(one.name.clone()), Some(&one.tenant))),
        ),
        ObjectKind::Provider => {
            Box::new(named(&catalog.providers, query).map(|one| (ObjectId::Provider(one.name.clone()), None)))
        }
        ObjectKind::Model => {
            Box::new(named(&catalog.models, query).map(|one| (ObjectId::Model(one.name.clone()), None)))
        }
        ObjectKind::Group => {
            Box::new(named(&catalog.groups, query).map(|one| (ObjectId::Group(one.name.clone()), None)))
        }
        ObjectKind::Route => {
            Box::new(named(&catalog.routes, query).map(|one| (ObjectId::Route(one.name.clone()), None)))
        }
        ObjectKind::Budget => Box::new(
            catalog
                .budgets_from(tenant, &query.prefix, after)
                .skip_while(move |one| one.name.as_str() == after)
                .map(move |one| (ObjectId::Budget(one.name.clone()), tenant_of_budget(catalog, one))),
        ),
        ObjectKind::Issuer => {
            Box::new(named(&catalog.issuers, query).map(|one| (ObjectId::Issuer(one.name.clone()), None)))
        }
        ObjectKind::Region => {
            Box::new(named(&catalog.regions, query).map(|one| (ObjectId::Region(one.name.clone()), None)))
        }
        ObjectKind::Guardrail => Box::new(
            named(&catalog.guardrails, query).map(|one| (ObjectId::Guardrail(one.name.clone()), None)),
        ),
        ObjectKind::Prompt => {
            Box::new(named(&catalog.prompts, query).map(|one| (ObjectId::Prompt(one.name.clone()), None)))
        }
        ObjectKind::DnsZone => {
            Box::new(named(&catalog.dns_zones, query).map(|one| (ObjectId::DnsZone(one.name.clone()), None)))
        }
        ObjectKind::Integration => Box::new(
            named(&catalog.integrations, query).map(|one| (ObjectId::Integration(one.name.clone()), None)),
        ),
        ObjectKind::RoleBinding => Box::new(
            named(&catalog.role_bindings, query)
                .map(|one| (ObjectId::RoleBinding(one.name.clone()), one.tenant.as_ref())),
        ),
    }
}

/// The values after the cursor whose names have the prefix.
fn named<'a, K: Borrow<str>, V>(
    map: &'a SharedMap<K, V>,
    query: &'a PageQuery,
) -> impl Iterator<Item = &'a V> {
    let after = query.after.as_deref();
    let prefix = query.prefix.as_str();
    let first: &str = after.unwrap_or_default().max(prefix);
    map.iter_from(first)
        .map(|(name, value)| (<K as Borrow<str>>::borrow(name), value))
        .skip_while(move |(name, _value)| Some(*name) == after)
        .take_while(move |(name, _value)| name.starts_with(prefix))
        .map(|(_name, value)| value)
}

/// Apps are ordered by tenant first, which is not the order of the text `TENANT/APP`.
fn apps<'a>(catalog: &'a Catalog, query: &'a PageQuery) -> Entries<'a> {
    let after = match query.after.as_deref().map(|name| ObjectKind::App.id(name)) {
        Some(Ok(ObjectId::App(tenant, app))) => Some((tenant, app)),
        _first_page => None,
    };
    let all = after.as_ref().map_or_else(|| catalog.apps.iter(), |key| catalog.apps.iter_from(key));
    let later = all.skip_while(move |(key, _app)| Some(*key) == after.as_ref());
    let entries =
        later.map(|(_key, app)| (ObjectId::App(app.tenant.clone(), app.name.clone()), Some(&app.tenant)));
    Box::new(
        entries
            .filter(move |(id, _tenant)| query.prefix.is_empty() || name_of(id).starts_with(&query.prefix)),
    )
}
