//! Private models, allow-lists and client certificates in files: their checks, their export, and what tenants see.

use std::collections::BTreeSet;

use central_core::access::{Reach, WiderAccess, view};
use central_core::catalog::IndexedCatalog;
use central_core::{EpochHistory, yaml};
use wire::catalog::{Catalog, Change, ObjectId};
use wire::codec::required_level;

use crate::files::{applied, faults};

const FILE: &str = "
providers: [{name: p, base_url: 'http://p'}]
tenants: [{name: acme, allowed_ips: [10.0.0.0/8, '2001:db8::/32']}, {name: globex}, {name: small, models: [chat]}]
apps: [{tenant: acme, name: web, allowed_ips: ['::ffff:10.1.0.0/112']}]
keys: [{name: billing, tenant: acme, app: web, certificate: 'spiffe://acme/billing'}]
models: [{name: open, provider: p}, {name: tuned, provider: p, tenants: [acme]}, {name: '*', provider: p}]
groups: [{name: both, models: [tuned, open]}, {name: own, models: [open], tenants: [acme]}]
routes: [{name: chat, targets: [tuned, open]}, {name: only, targets: [tuned]}]
";

fn with_authority(revoked: &str) -> String {
    let pem = serde_json::Value::from(include_str!("../files/client-ca.pem"));
    let trust = format!("client_certificates: {{authorities: {pem}, revoked: [{revoked}]}}, allowed_ips");
    FILE.replacen("allowed_ips", &trust, 1)
}

#[test]
fn the_fields_need_level_2_and_are_exported_as_they_were() {
    let catalog = applied(&Catalog::default(), &with_authority("'0A:1B', 1000"));
    let exported = yaml::export(&catalog);
    assert_eq!(applied(&catalog, &exported.to_string()), catalog);
    assert_eq!(exported["apps"][0]["allowed_ips"][0], "10.1.0.0/16");
    assert_eq!(exported["tenants"][0]["client_certificates"]["revoked"], serde_json::json!(["1000", "a1b"]));
    assert_eq!(exported["keys"][0]["certificate"], "spiffe://acme/billing");
    assert_eq!(required_level(catalog.models.get("tuned").unwrap()), Ok(2));
    assert_eq!(required_level(catalog.keys.get("billing").unwrap()), Ok(2));
}

#[test]
fn a_list_that_is_empty_or_names_nothing_is_refused() {
    for (old, new, hint) in [
        ("tenants: [acme]}, {name: '*'", "tenants: []}, {name: '*'", "allows nothing"),
        ("tenants: [acme]}, {name: '*'", "tenants: [acne]}, {name: '*'", "no tenant \"acne\""),
        ("10.0.0.0/8", "10.0.0.1/8", "beyond its prefix"),
        ("certificate:", "secret: sk-0123456789abcdefghij, certificate:", "exclude each other"),
        ("{name: globex}", "{name: globex, substitutes: [{model: open, with: [tuned]}]}", "private to other"),
        ("{name: globex}", "{name: globex, client_certificates: {authorities: ca.pem}}", "in PEM"),
    ] {
        let found = faults(&Catalog::default(), &FILE.replacen(old, new, 1));
        assert!(found.iter().any(|fault| fault.contains(hint)), "{new}: {found:?}");
    }
    let listed = |serial: &str| applied(&Catalog::default(), &with_authority(serial));
    assert_eq!(listed("'serial=2F68'"), listed("'2f68'"));
    let fingerprint = with_authority(&"ab".repeat(32));
    assert!(faults(&Catalog::default(), &fingerprint)[0].contains("serial number"));
}

#[test]
fn a_tenant_that_a_model_names_cannot_be_removed() {
    let mut catalog = applied(&Catalog::default(), &FILE.replacen("tenants: [acme]", "tenants: [globex]", 1));
    let indexed = IndexedCatalog::default().successor(catalog.clone());
    catalog.apply(Change::Remove(ObjectId::Tenant("globex".parse().unwrap())));
    assert_eq!(indexed.successor(catalog).problems()[0].object, ObjectId::Model("tuned".parse().unwrap()));
}

#[test]
fn the_admin_api_shows_a_tenant_only_what_it_is_offered() {
    let catalog = applied(&Catalog::default(), FILE);
    let seen = |tenant: &str| view(&Reach::Tenants(BTreeSet::from([tenant.parse().unwrap()])), &catalog);
    let names = |view: &Catalog| {
        let names = view.models.keys().chain(view.groups.keys()).chain(view.routes.keys());
        names.map(|name| name.as_str()).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(names(&seen("acme")), "* open tuned both own chat only");
    assert_eq!(names(&seen("globex")), "* open both chat");
    assert_eq!(names(&seen("small")), "* chat");
    let exported = yaml::export(&seen("globex")).to_string();
    assert!(!exported.contains("tuned") && !exported.contains("acme"), "{exported}");
}

/// The access that a rollback from one file to an earlier one gives back.
fn wider(now: &str, then: &str) -> WiderAccess {
    let [now, then] = [now, then].map(|text| applied(&Catalog::default(), text));
    WiderAccess::of_rollback(&now, &then, &EpochHistory::default())
}

#[test]
fn a_rollback_needs_a_confirmation_exactly_if_it_lifts_a_restriction() {
    let model = "{name: tuned, provider: p, tenants: [acme]}";
    let key = "app: web, certificate";
    for (narrow, wide, setting) in [
        (model, "{name: tuned, provider: p}", "`tenants` of model tuned"),
        (model, "{name: tuned, provider: p, tenants: [acme, small]}", "`tenants` of model tuned"),
        ("[open], tenants: [acme]", "[open]", "`tenants` of group own"),
        ("only, tenants: [acme], targets", "only, targets", "`tenants` of route only"),
        ("10.0.0.0/8", "10.0.0.0/7", "`allowed_ips` of tenant acme"),
        (", allowed_ips: ['::ffff:10.1.0.0/112']", "", "`allowed_ips` of app acme/web"),
        ("app: web, allowed_ips: [10.1.1.1], certificate", key, "`allowed_ips` of key billing"),
        ("app: web, expires: '2030-01-01T00:00:00Z', certificate", key, "`expires` of key billing"),
        ("models: [chat]", "models: [chat, open]", "`models` of tenant small"),
        (
            "{name: globex, scenarios: [{name: s, models: [open]}]}",
            "{name: globex}",
            "`scenarios` of tenant globex",
        ),
        ("{name: globex}", "{name: globex, overrides: [region]}", "`overrides` of tenant globex"),
        ("{name: globex}", "{name: globex, allow_shadow: true}", "`allow_shadow` of tenant globex"),
        (
            "{name: globex}",
            "{name: globex, provider_ids: [{ids: [vs_1]}]}",
            "`provider_ids` of tenant globex",
        ),
    ] {
        let original = if FILE.contains(narrow) { narrow } else { wide };
        let [narrow, wide] = [narrow, wide].map(|text| FILE.replacen(original, text, 1));
        assert_eq!(wider(&narrow, &wide).to_confirm, [setting]);
        assert_eq!(wider(&wide, &narrow), WiderAccess::default(), "{setting}");
    }
}

#[test]
fn a_rollback_must_not_open_a_private_model_under_another_name() {
    let file = |models: &str| {
        format!(
            "providers: [{{name: p, base_url: 'http://p'}}]\ntenants: [{{name: acme}}]\nmodels: [{models}]"
        )
    };
    let private = "{name: own, upstream_model: tuned, provider: p, tenants: [acme]}";
    let wildcard = "{name: '*', provider: p}";
    let renamed = "{name: tuned, provider: p}";
    let both = file(&format!("{private}, {wildcard}"));
    assert_eq!(wider(&both, &file(wildcard)).to_confirm, ["private model own through model *"]);
    assert_eq!(wider(&both, &file(renamed)).to_confirm, ["private model own through model tuned"]);
    assert_eq!(wider(&file(private), &both), WiderAccess::default());
    assert_eq!(wider(&both, &file("{name: other, provider: p}")), WiderAccess::default());
}

#[test]
fn settings_of_the_first_release_are_reported_without_a_confirmation() {
    let now = FILE.replacen("{name: globex}", "{name: globex, residency: [eu]}", 1);
    let now = now.replacen("app: web,", "app: web, models: [open],", 1);
    let then = FILE.replacen("keys: [", "keys: [{name: old, tenant: acme, app: web, certificate: old}, ", 1);
    let found = wider(&now, &then);
    assert_eq!(
        found.to_report,
        ["`residency` of tenant globex", "`models` of key billing", "the deleted key old"]
    );
    assert!(found.to_confirm.is_empty(), "{found:?}");
}
