//! Values that objects take from other objects: a model's dialect, and the tenant and app of a key that names none.

use std::collections::{BTreeMap, BTreeSet};

use base::Name;
use settings::{SettingNode, text, word};
use wire::catalog::{App, Catalog, CatalogObject, Change, Dialect, Limits, ObjectId, RequestOverrides};

use super::{presets, principals};
use crate::collect::CollectOrdered as _;

/// The name of the tenant and of the app of a key that names none.
pub(crate) const DEFAULT_OWNER: &str = "default";

/// Removes `/v1` from the end of upstream URLs, where SDKs expect it and the gateway adds it itself.
pub(super) fn trim_versions(object: &mut CatalogObject) {
    if let CatalogObject::Provider(provider) = object {
        provider.base_url = without_version(&provider.base_url, provider.dialect, &provider.request);
    } else if let CatalogObject::Model(model) = object
        && model.policy.is_inference()
    {
        let dialect = model.dialect;
        let request = model.request.clone();
        for replica in &mut model.replicas {
            replica.url = without_version(&replica.url, dialect, &request);
        }
    }
}

fn without_version(url: &str, dialect: Dialect, request: &RequestOverrides) -> String {
    let path = request.chat_path.as_deref().or(request.embeddings_path.as_deref()).unwrap_or("/v1/");
    let added = path.split_once("/v1/").filter(|_parts| dialect != Dialect::Mcp);
    let root =
        added.and_then(|(before, _rest)| url.trim_end_matches('/').strip_suffix("/v1")?.strip_suffix(before));
    root.filter(|root| root.contains("://")).unwrap_or(url).to_owned()
}

/// The dialects of the providers in a document. Invalid providers are reported when they are read.
pub(super) fn provider_dialects(root: &SettingNode<'_>) -> BTreeMap<Name, Dialect> {
    let dialect_of = |item: &SettingNode<'_>| {
        let expanded = presets::expand("providers", item).ok()?;
        let provider = SettingNode { file: item.file, path: String::new(), value: &expanded };
        let given = provider.field("dialect").and_then(|dialect| text(dialect.value).ok());
        let dialect = Dialect::ALL.into_iter().find(|dialect| Some(dialect.as_str()) == given.as_deref());
        Some((word(provider.field("name")?.value).ok()?, dialect.unwrap_or_default()))
    };
    let providers = root.field("providers").and_then(|list| list.items());
    providers.iter().flatten().filter_map(dialect_of).collect_map()
}

/// Adds the tenants and apps in `implied` that `next` lacks.
///
/// One is created only where it has no siblings, so that a key whose `tenant` or `app` was forgotten does not escape their
/// budgets. Once it exists, it stays for as long as a key implies it.
pub(crate) fn add_owners(next: &mut Catalog, current: &Catalog, implied: &BTreeSet<ObjectId>) {
    if implied.is_empty() {
        return;
    }
    let with_apps = next.apps.keys().map(|(tenant, _app)| tenant.clone()).collect_set();
    // Tenants sort before apps.
    for id in implied {
        let (object, is_alone) = match id {
            ObjectId::Tenant(name) => {
                (CatalogObject::Tenant(principals::default_tenant(name.clone())), next.tenants.is_empty())
            }
            ObjectId::App(tenant, name) if next.tenants.contains_key(tenant) => {
                let app = App {
                    tenant: tenant.clone(),
                    name: name.clone(),
                    limits: Limits::default(),
                    policy: Default::default(),
                    generation: 0,
                    personal_keys: None,
                };
                (CatalogObject::App(app), !with_apps.contains(tenant))
            }
            _other => continue,
        };
        if next.object(id).is_none() && (is_alone || current.object(id).is_some()) {
            next.apply(Change::Put(object));
        }
    }
}
