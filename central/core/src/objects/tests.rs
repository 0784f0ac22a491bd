//! Tests of pages, merge patches and the files of single objects.

use std::collections::BTreeSet;

use base::KeyHash;
use serde_json::json;
use wire::catalog::{Change, Owner};

use super::*;
use crate::catalog::IndexedCatalog;
use crate::plan::{PlanContext, resolve};

const FILE: &str = "
tenants: [{name: a}, {name: a-b}]
apps: [{tenant: a, name: web}, {tenant: a, name: job}, {tenant: a-b, name: web}]
keys:
  - {name: ci-1, tenant: a, app: job, secret: 1-0123456789abcdef0123456789, limits: {streams: 1, concurrency: 2}}
  - {name: ci-2, tenant: a-b, app: web, secret: 2-0123456789abcdef0123456789}
  - {name: ci-3, tenant: a, app: job, secret: 3-0123456789abcdef0123456789}
  - {name: web, tenant: a, app: web, secret: 4-0123456789abcdef0123456789}
providers: [{name: p, base_url: 'http://127.0.0.1:9', limits: {requests_per_min: 5}}]
models: [{name: meta/llama, price: {input: 1, output: 2}, provider: p}]
budgets: [{name: of-key, key: ci-2, unit: requests, window: total, limit: 10}]
regions: [{name: sa, at: [-23.55, -46.6]}]
";

fn applied(current: &Catalog, file: SourceFile) -> Catalog {
    let hash = |secret: &[u8]| KeyHash([secret[0]; 32]);
    let parsed = yaml::read(&[file], current, &BTreeSet::<KeyHash>::new(), &hash).unwrap();
    let resolved = resolve(current, parsed, false, &PlanContext::default());
    assert!(resolved.faults.is_empty(), "{:?}", resolved.faults);
    Catalog::clone(&resolved.next)
}

fn catalog() -> Catalog {
    applied(&Catalog::default(), SourceFile { name: "test.yaml".to_owned(), text: FILE.to_owned() })
}

/// The names on each page of two.
fn pages(catalog: &Catalog, reach: &Reach, kind: ObjectKind, query: PageQuery) -> Vec<String> {
    let mut query = PageQuery { limit: 2, ..query };
    let mut pages = Vec::new();
    let catalog = IndexedCatalog::default().successor(catalog.clone());
    loop {
        let ObjectPage { items, next } = page(&catalog, reach, kind, &query);
        let name = |item: &Value| name_of(&id_in(kind, item.as_object().unwrap()).unwrap());
        pages.push(items.iter().map(name).collect::<Vec<_>>().join(" "));
        if next.is_none() {
            return pages;
        }
        query.after = next;
    }
}

#[test]
fn pages_list_each_selected_object_once() {
    let mut catalog = catalog();
    catalog.apply(Change::set_owner(ObjectKind::Key.id("ci-3").unwrap(), Owner::Api));
    let list = |kind, query| pages(&catalog, &Reach::Mesh, kind, query);
    let all = PageQuery::default;
    assert_eq!(list(ObjectKind::Key, all()), ["ci-1 ci-2", "ci-3 web"]);
    assert_eq!(list(ObjectKind::App, all()), ["a/job a/web", "a-b/web"]);
    assert_eq!(list(ObjectKind::App, PageQuery { prefix: "a-b/".to_owned(), ..all() }), ["a-b/web"]);
    assert_eq!(list(ObjectKind::Key, PageQuery { prefix: "ci-".to_owned(), ..all() }), ["ci-1 ci-2", "ci-3"]);
    assert_eq!(list(ObjectKind::Key, PageQuery { tenant: "a".parse().ok(), ..all() }), ["ci-1 ci-3", "web"]);
    assert_eq!(list(ObjectKind::Key, PageQuery { owner: Some(Owner::Api), ..all() }), ["ci-3"]);
    assert_eq!(list(ObjectKind::Key, PageQuery { after: Some("deleted".to_owned()), ..all() }), ["web"]);
    assert_eq!(list(ObjectKind::Budget, all()), ["of-key"], "a provider's limit is no budget");
    assert_eq!(list(ObjectKind::Budget, PageQuery { tenant: "a".parse().ok(), ..all() }), [""]);
}

#[test]
fn a_tenant_gets_no_item_and_no_cursor_of_another() {
    let catalog = catalog();
    let reach = Reach::Tenants(BTreeSet::from(["a-b".parse().unwrap()]));
    assert_eq!(pages(&catalog, &reach, ObjectKind::Key, PageQuery::default()), ["ci-2"]);
    assert_eq!(pages(&catalog, &reach, ObjectKind::Provider, PageQuery::default()), [""]);
    assert_eq!(export(&catalog, &reach, &ObjectKind::Key.id("web").unwrap()), None);
}

#[test]
fn a_budget_is_listed_for_the_tenant_that_its_key_moves_to() {
    let before = IndexedCatalog::default().successor(catalog());
    let mut moved = catalog();
    moved.keys.get_mut("ci-2").unwrap().tenant = "a".parse().unwrap();
    let after = before.successor(moved.clone());
    let sizes = |catalog: &IndexedCatalog, tenant: &str| {
        let tenant = tenant.parse().unwrap();
        (
            catalog.keys_from(Some(&tenant), "", "").count(),
            catalog.budgets_from(Some(&tenant), "", "").count(),
        )
    };
    assert_eq!([sizes(&before, "a"), sizes(&before, "a-b")], [(3, 0), (1, 1)]);
    assert_eq!([sizes(&after, "a"), sizes(&after, "a-b")], [(4, 1), (0, 0)]);
    assert_eq!(after, IndexedCatalog::default().successor(moved));
}

#[test]
fn writing_an_exported_object_back_changes_nothing() {
    let catalog = catalog();
    for kind in ObjectKind::ALL {
        let query = PageQuery { limit: 10, ..PageQuery::default() };
        for item in
            page(&IndexedCatalog::default().successor(catalog.clone()), &Reach::Mesh, kind, &query).items
        {
            let fields = item.as_object().unwrap().clone();
            let id = id_in(kind, &fields).unwrap();
            assert_eq!(kind.id(&name_of(&id)).as_ref(), Ok(&id));
            assert_eq!(applied(&catalog, file(kind, &id, fields)), catalog, "{id}");
        }
    }
}

#[test]
fn a_patch_merges_maps_removes_nulls_and_keeps_or_replaces_the_secret() {
    let catalog = catalog();
    let id = ObjectKind::Key.id("ci-1").unwrap();
    let key_after = |patch: Value| {
        let file =
            file(ObjectKind::Key, &id, patched(&catalog, &Reach::Mesh, &id, patch.as_object().unwrap()));
        applied(&catalog, file).keys.get("ci-1").unwrap().clone()
    };
    let key = key_after(json!({"limits": {"streams": null, "requests_per_s": 7}, "debug": true}));
    assert_eq!(
        (key.limits.streams, key.limits.concurrency, key.limits.requests_per_s),
        (None, Some(2), Some(7))
    );
    assert_eq!((key.debug, key.hash), (true, KeyHash([b'1'; 32])));
    assert_eq!(key_after(json!({"secret": "9-0123456789abcdef0123456789"})).hash, KeyHash([b'9'; 32]));
}

#[test]
fn a_mutated_name_is_refused_or_reads_back() {
    fuzzing::check_text(&["acme/chat", "openai/gpt-4o:*", "k1"], |name| {
        for id in ObjectKind::ALL.into_iter().filter_map(|kind| kind.id(name).ok()) {
            assert_eq!(name_of(&id), name);
        }
    });
}

#[test]
fn no_mutated_body_defines_a_second_object() {
    let body = r#"{"name":"acme","labels":{"a":"x}], tenants: [{name: b"},"limits":{"concurrency":2}}"#;
    fuzzing::check(&[body], |body| {
        let Ok(fields) = serde_json::from_slice::<Map<String, Value>>(body) else { return };
        let Ok(id) = id_in(ObjectKind::Tenant, &fields) else { return };
        let files = [file(ObjectKind::Tenant, &id, fields)];
        let revoked = BTreeSet::<KeyHash>::new();
        let hash = KeyHash([0; 32]);
        if let Ok(parsed) = yaml::read(&files, &Catalog::default(), &revoked, &|_secret| hash) {
            assert_eq!(parsed.objects.len(), 1);
        }
    });
}
