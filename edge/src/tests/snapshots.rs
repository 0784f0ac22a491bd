//! What a snapshot derives from its catalog.

use std::collections::BTreeSet;
use std::sync::Arc;

use base::{Era, Mono, Revision, Stamp};
use central_core::yaml::{self, SourceFile};
use edge_front::snapshot::{ConfigSnapshot, SnapshotStore};
use test_kit::fixtures;
use wire::catalog::Change;

#[test]
fn a_private_model_is_the_last_resort_of_its_own_tenant_only() {
    let snapshot = apply(
        &store(),
        "tenants: [{name: other}]
models: [{name: secret, tenants: [other], replicas: [{name: one, region: here, url: 'http://127.0.0.1:1'}]}]
routes: [{name: resort, targets: [tiny], last_resort: secret}]",
    );
    let has_last_resort = |tenant: &str| {
        snapshot.view(&tenant.parse().unwrap()).routes.find("resort").unwrap().last_resort().is_some()
    };
    assert_eq!([has_last_resort("acme"), has_last_resort("other")], [false, true]);
}

#[test]
fn an_unchanged_guardrail_is_not_compiled_again() {
    let store = store();
    let compiled =
        |text: &str| Arc::clone(apply(&store, text).guardrails().get(&"t".parse().unwrap()).unwrap());
    let before = compiled("guardrails: [{name: t, rules: [{name: w, words: [tt], action: mask}]}]");
    let after = compiled(
        "tenants: [{name: acme, guardrails: [t]}]
apps: [{tenant: acme, name: web, guardrails: [t]}]
keys: [{name: k1, tenant: acme, app: web, secret: sk-xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx, guardrails: [t]}]
routes: [{name: r, targets: [tiny], guardrails: [t]}]",
    );
    assert!(Arc::ptr_eq(&before, &after));
}

pub(super) fn store() -> SnapshotStore {
    let store = SnapshotStore::new("here".parse().unwrap());
    assert!(store.install(Stamp { era: Era(1), revision: Revision(1) }, fixtures::catalog(), Mono::ZERO));
    store
}

/// Adds or replaces the objects in the YAML `text`.
pub(super) fn apply(store: &SnapshotStore, text: &str) -> Arc<ConfigSnapshot> {
    let (mut catalog, mut stamp) = (store.load().catalog().clone(), store.load().stamp());
    let files = [SourceFile { name: "test".into(), text: text.to_owned() }];
    let parsed =
        yaml::read(&files, &catalog, &BTreeSet::new(), &|_secret| fixtures::hash("sk-test")).unwrap();
    parsed.objects.into_iter().for_each(|object| catalog.apply(Change::Put(object)));
    stamp.revision.0 += 1;
    assert!(store.install(stamp, catalog, Mono::ZERO));
    store.load()
}
