//! A tenant's settings for stored responses and provider ids.

use central_core::yaml;
use wire::catalog::Catalog;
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
