//! The reuse of resolved names, and the changes that must end it at once.

use std::sync::Arc;

use base::{Mono, WallMs};
use edge_front::identity::{AuthError, Caller, identify};
use edge_front::snapshot::SnapshotStore;
use edge_front::snapshot::resolutions::NameResolution;
use edge_route::destination::{NameError, bindings, find_name};
use test_kit::fixtures;
use wire::catalog::Key;

use super::snapshots::{apply, store};

const MODELS: &str = "models:
  - {name: 'any/*', replicas: [{name: one, region: here, url: 'http://127.0.0.1:2'}]}
  - {name: big, replicas: [{name: two, region: here, url: 'http://127.0.0.1:3'}]}";

#[test]
fn a_tenants_keys_share_a_resolution_but_no_grant() {
    let store = store_with_models();
    let first = resolve(&store, "sk-test", "any/a");
    put_key(&store, "second", |_key| {});
    assert!(Arc::ptr_eq(&first, &resolve(&store, "second", "any/a")));

    put_key(&store, "second", |key| key.models = Some(["tiny".parse().unwrap()].into()));
    let narrowed = caller(&store, "second").unwrap();
    assert!(Arc::ptr_eq(&first, &narrowed.resolve("any/a").unwrap()));
    assert_eq!(find_name(&narrowed, "any/a").err(), Some(NameError::Forbidden));
    assert_eq!(find_name(&narrowed, "tiny").unwrap().name().as_str(), "tiny");

    put_key(&store, "second", |key| key.revoked = true);
    assert_eq!(caller(&store, "second").err(), Some(AuthError::Revoked));
}

#[test]
fn a_change_of_a_route_or_tenant_applies_to_the_next_call_and_to_no_earlier_one() {
    let store = store_with_models();
    let mut before = String::new();
    for (change, expected) in [
        ("routes: [{name: r, targets: [tiny]}]", "tiny"),
        ("routes: [{name: r, targets: [big]}]", "big"),
        ("tenants: [{name: acme, substitutes: [{model: big, with: [tiny], when: [always]}]}]", "tiny"),
        ("tenants: [{name: acme, models: [tiny]}]", ""),
    ] {
        let earlier = caller(&store, "sk-test").unwrap();
        apply(&store, change);
        assert_eq!(models(&earlier, "r"), before, "before {change}");
        before = models(&caller(&store, "sk-test").unwrap(), "r");
        assert_eq!(before, expected, "after {change}");
    }
}

#[test]
fn a_tenants_substitutes_apply_neither_to_another_tenant_nor_to_a_guard() {
    let store = store_with_models();
    apply(
        &store,
        "tenants: [{name: other}, {name: acme, substitutes: [{model: big, with: [tiny], when: [always]}]}]
apps: [{tenant: other, name: web}]",
    );
    put_key(&store, "foreign", |key| key.tenant = "other".parse().unwrap());
    for _round in 0..2 {
        let own = caller(&store, "sk-test").unwrap();
        assert_eq!(models(&own, "big"), "tiny");
        let guard = own.replaced_by(own.principal().for_guard(&"big".parse().unwrap()));
        assert_eq!(models(&guard, "big"), "big");
        assert_eq!(models(&caller(&store, "foreign").unwrap(), "big"), "big");
    }
}

#[test]
fn a_changed_guardrail_of_a_route_applies_to_the_next_call() {
    let store = store();
    for word in ["one", "two"] {
        let guardrail =
            format!("guardrails: [{{name: t, rules: [{{name: w, words: [{word}], action: mask}}]}}]");
        let snapshot =
            apply(&store, &(guardrail + "\nroutes: [{name: r, targets: [tiny], guardrails: [t]}]"));
        let current = snapshot.guardrails().get(&"t".parse().unwrap()).unwrap();
        for name in ["r", "r-20250101"] {
            let applied = bindings::guardrails(&caller(&store, "sk-test").unwrap(), Some(name));
            assert!(matches!(applied.as_slice(), [only] if Arc::ptr_eq(only, current)), "{name}, {word}");
        }
    }
}

#[test]
fn invented_names_and_old_snapshots_keep_a_bounded_number_of_resolutions() {
    let store = store_with_models();
    let weak = |name: &str| Arc::downgrade(&resolve(&store, "sk-test", name));
    assert_eq!(weak(&format!("any/{}", "long".repeat(100))).strong_count(), 0);
    let all: Vec<_> = (0..6_000).map(|number| weak(&format!("any/m{number}"))).collect();
    let kept = || all.iter().filter(|one| one.strong_count() > 0).count();
    assert!((2_048..=4_096).contains(&kept()), "{} are kept", kept());
    let _old_snapshot = store.load();
    apply(&store, "tenants: [{name: other}]");
    assert_eq!(kept(), 0);
}

fn store_with_models() -> SnapshotStore {
    let store = store();
    apply(&store, MODELS);
    store
}

/// Adds or replaces a key whose secret is its name.
fn put_key(store: &SnapshotStore, name: &str, edit: impl FnOnce(&mut Key)) {
    let mut catalog = store.load().catalog().clone();
    let template = catalog.keys.get("k1").unwrap().clone();
    let mut key = Key { name: name.parse().unwrap(), hash: fixtures::hash(name), ..template };
    edit(&mut key);
    catalog.keys.insert(key.name.clone(), key);
    assert!(store.install(store.load().stamp(), catalog, Mono::ZERO));
}

fn caller(store: &SnapshotStore, secret: &str) -> Result<Caller, AuthError> {
    identify(Ok(fixtures::hash(secret)), store, Mono::ZERO, WallMs::default)
}

fn resolve(store: &SnapshotStore, secret: &str, name: &str) -> Arc<NameResolution> {
    caller(store, secret).unwrap().resolve(name).unwrap().into_owned()
}

/// The names of the models that `name` leads to.
fn models(caller: &Caller, name: &str) -> String {
    let Some(resolution) = caller.resolve(name) else { return String::new() };
    let route = resolution.extended.as_ref().unwrap().as_ref().unwrap_or(&resolution.route);
    route.candidates().map(|model| model.served_name().as_str()).collect::<Vec<_>>().join(" ")
}
