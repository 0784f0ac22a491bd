//! A tenant's settings for stored responses and provider ids.

use central_core::catalog::IndexedCatalog;
use central_core::yaml;
use wire::catalog::{Catalog, Change, ObjectId};
use wire::codec::required_level;

use crate::files::{applied, faults};

#[test]
fn grants_are_exported_as_they_were_applied_and_are_checked() {
    let text = "tenants: [{name: plain}, {name: t, store_responses: false, provider_ids: [{provider: p, ids: [vs_1, 'file-*']}]}]
providers: [{name: p, base_url: 'http://p'}, {name: q, base_url: 'http://q'}]
models: [{name: m, provider: p}, {name: n, provider: q}]";
    let none = Catalog::default();
    let catalog = applied(&none, text);
    assert_eq!(applied(&none, &yaml::export(&catalog).to_string()), catalog);
    let [plain, tenant] = ["plain", "t"].map(|name| catalog.tenants.get(name).unwrap());
    assert_eq!([required_level(plain), required_level(tenant)], [Ok(1), Ok(2)]);
    assert!(tenant.storage.discards_responses);
    let is_granted = |(id, model)| tenant.storage.is_granted(id, catalog.models.get(model).unwrap());
    let cases = [("vs_1", "m"), ("file-9", "m"), ("vs_10", "m"), ("vs_1", "n")];
    assert_eq!(cases.map(is_granted), [true, true, false, false]);
    for (right, wrong, told) in
        [("'file-*'", "'*-file'", "only at its end"), (", ids: [vs_1, 'file-*']", "", "is required")]
    {
        assert!(faults(&none, &text.replace(right, wrong)).concat().contains(told), "{wrong}");
    }
}

#[test]
fn a_grant_must_name_an_existing_provider_and_model() {
    let text = "providers: [{name: p, base_url: 'http://p'}, {name: q, base_url: 'http://q'}]
models: [{name: m, provider: p}, {name: n, provider: p}]
routes: [{name: r, targets: [n]}]
tenants:
  - name: t
    provider_ids:
      - {provider: q, ids: [a]}
      - {model: m, ids: [b]}";
    let none = Catalog::default();
    for (right, wrong, place, told) in [
        ("provider: q", "provider: x", ":7:", "no provider \"x\"; add it"),
        ("model: m", "model: x", ":8:", "no model \"x\"; name one"),
        ("model: m", "model: r", ":8:", "not a group or route"),
        ("model: m", "model: m, provider: q", ":8:", "provider q does not serve"),
        ("provider: q", "provider: null", ":7:", "has no value"),
        ("model: m", "model: null", ":8:", "has no value"),
        ("[b]", "['']", ":8:", "is empty"),
        ("- name: t", "- name: t\n    store_responses:", ":6:", "has no value"),
    ] {
        let found = faults(&none, &text.replace(right, wrong));
        assert!(matches!(&found[..], [one] if one.contains(place) && one.contains(told)), "{found:?}");
    }

    // The tenant itself does not change when what it names is removed.
    let catalog = applied(&none, text);
    let indexed = IndexedCatalog::default().successor(catalog.clone());
    for (removed, field) in [
        (ObjectId::Provider("q".parse().unwrap()), "provider_ids[0].provider"),
        (ObjectId::Model("m".parse().unwrap()), "provider_ids[1].model"),
    ] {
        let mut next = catalog.clone();
        next.apply(Change::Remove(removed));
        let next = indexed.successor(next);
        assert_eq!(next.problems().iter().map(|problem| problem.field.as_str()).collect::<Vec<_>>(), [field]);
    }
}
