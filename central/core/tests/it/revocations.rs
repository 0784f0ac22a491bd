//! The revocations of files that cannot be applied, and the models that keys of the API list.

#![expect(clippy::unwrap_used, reason = "test helpers panic on failure")]

use std::collections::BTreeSet;

use base::WallMs;
use central_core::access::{Principal, RevocationContext, revocations};
use central_core::catalog::{IndexedCatalog, check};
use central_core::{keys, plan, yaml};
use serde_json::{Value, json};
use wire::catalog::Catalog;

use crate::files::{applied, read, source};

const KEY: &str = "{name: k, tenant: a, app: web, models: [m, old], secret: sk-0123456789abcdefghij}";
const FILE: &str = "
providers: [{name: p, base_url: 'http://p'}]
models: [{name: m, provider: p}, {name: old, provider: p}, {name: 'p/*', provider: p}]
guardrails: [{name: g, rules: [{name: mail, detect: email, action: mask}]}]
routes: [{name: r, targets: [m], guardrails: [g]}]
tenants: [{name: a, allowed_ips: [10.0.0.0/8], residency: [ap]}, {name: b}]
apps: [{tenant: a, name: web}, {tenant: a, name: idle}]
keys: [{name: k, tenant: a, app: web, models: [m, old], secret: sk-0123456789abcdefghij}]
issuers: [{name: corp, url: 'https://idp.example', audiences: [g], clients: [{name: all, tenant: a, app: web}]}]
role_bindings: [{name: ci, role: admin, tokens: [one, two]}, {name: own, certificates: [op], role: admin}, {name: viewers, role: viewer, certificates: [left, stays]}]
";

/// The export after the revocations of `text`, which must be valid and leave nothing to revoke.
fn revoked(text: &str) -> Value {
    let before = applied(&Catalog::default(), FILE);
    let changes = |catalog: &Catalog| {
        let context = RevocationContext {
            current: &IndexedCatalog::default().successor(catalog.clone()),
            previous: &before.objects().map(|object| object.id().to_string()).collect(),
            machines: &BTreeSet::new(),
            author: &Principal::BoundCertificate("op".parse().unwrap()),
            level: wire::LEVEL,
            now: WallMs::from_millis(1),
        };
        revocations(context, read(catalog, &[source(text)]).unwrap(), &BTreeSet::new(), &|_any| true)
    };
    let after = keys::applied(&before, &changes(&before));
    assert_eq!((check(&after), changes(&after)), (Vec::new(), Vec::new()), "{text}");
    yaml::export(&after)
}

#[test]
fn files_drop_a_tenant_or_an_app_only_at_a_level_at_which_its_content_can_return() {
    let current =
        applied(&Catalog::default(), "tenants: [{name: a}, {name: b}]\napps: [{tenant: b, name: web}]");
    let faults = |level, text| {
        let context = plan::PlanContext { level, ..Default::default() };
        plan::resolve(&current, read(&current, &[source(text)]).unwrap(), true, &context).faults.len()
    };
    assert_eq!([4, 5].map(|level| faults(level, "tenants: [{name: a}]")), [1, 0]);
    assert_eq!([4, 5].map(|level| faults(level, "tenants: [{name: a}, {name: b}]")), [1, 0]);
    assert_eq!(faults(4, "tenants: [{name: a}, {name: b}, {name: c}]\napps: [{tenant: b, name: web}]"), 0);
}

#[test]
fn a_restriction_takes_effect_as_the_file_states_it() {
    for (old, new) in [
        ("name: k,", "name: k, revoked: true,"),
        ("name: k,", "name: k, expires: '2020-01-01T00:00:00Z',"),
        ("name: k,", "name: k, limits: {streams: 1},"),
        ("sk-0123", "sk-4567"),
        ("[m, old]", "[m]"),
        ("10.0.0.0/8", "10.1.0.0/16"),
        ("name: old,", "name: old, tenants: [b],"),
        ("name: 'p/*',", "name: 'p/*', tenants: [a],"),
        ("{name: b}", "{name: b, residency: [eu]}"),
        ("{name: b}", "{name: b, guardrails: [g]}"),
        ("name: idle", "name: idle, guardrails: [g]"),
        ("name: k,", "name: k, guardrails: [g],"),
        ("action: mask", "action: block"),
        (
            "}]}]\nroutes: [{name: r, targets: [m], guardrails: [g",
            "}]}, {name: new, rules: [{name: mail, detect: email, action: block}]}]\n\
             routes: [{name: r, targets: [m], guardrails: [g, new",
        ),
        ("name: r,", "name: r, rules: [{name: closed, when: 'request.stream', deny: 'no'}],"),
        ("name: old,", "name: old, status: disabled, limits: {streams: 1},"),
        ("audiences:", "deny: {subjects: [eve]}, audiences:"),
        (", clients: [{name: all, tenant: a, app: web}]", ""),
        ("name: all,", "name: all, models: [m],"),
        ("[one, two]", "[two]"),
        ("ci, role: admin", "ci, role: viewer"),
        ("{name: ci, role: admin, tokens: [one, two]}, ", ""),
    ] {
        let text = FILE.replacen(old, new, 1);
        assert_ne!(text, FILE);
        assert_eq!(revoked(&text), yaml::export(&applied(&Catalog::default(), &text)), "{new}");
    }
}

#[test]
fn a_dropped_object_is_blocked_and_an_invalid_field_hides_no_revocation() {
    for (old, new, field, expected) in [
        (KEY, "", "/keys/0/expires", json!("1970-01-01T00:00:00Z")),
        (", {name: b}", "", "/tenants/1/allowed_ips", json!(["0.0.0.0/32"])),
        (", {tenant: a, name: idle}", "", "/apps/0/allowed_ips", json!(["0.0.0.0/32"])),
        ("issuers:", "#", "/issuers/0/clients/0", Value::Null),
        ("name: k,", "name: k, revoked: true, limits: {streams: 0},", "/keys/0/revoked", json!(true)),
        ("[left, stays]", "[stays]", "/role_bindings/2/certificates", json!(["stays"])),
    ] {
        assert_eq!(
            revoked(&FILE.replacen(old, new, 1)).pointer(field).unwrap_or(&Value::Null),
            &expected,
            "{old}"
        );
    }
}

#[test]
fn wider_renamed_and_incomplete_files_change_nothing() {
    let unchanged = yaml::export(&applied(&Catalog::default(), FILE));
    for (old, new) in [
        ("models: [m, old],", "debug: true,"),
        ("10.0.0.0/8", "10.0.0.0/7"),
        ("[one, two]", "[one, two, three]"),
        ("[ap]", "[us]"),
        ("action: mask", "action: observe"),
        (", guardrails: [g]", ""),
        ("name: k,", "name: renamed,"),
        ("web", "renamed"),
        ("old", "renamed"),
        ("corp", "renamed"),
        ("[op], role: admin", "[op], role: viewer"),
        ("tenants:", "#"),
        (FILE, ""),
    ] {
        assert_eq!(revoked(&FILE.replace(old, new)), unchanged, "{old}");
    }
}

#[test]
fn a_retired_model_leaves_the_lists_of_the_apis_keys_and_opens_none() {
    for (listed, left) in [("[m, old]", "m"), ("[old]", "none.invalid/*")] {
        let before =
            applied(&Catalog::default(), &FILE.replace("[m, old]", &format!("{listed}, owner: api")));
        let after = applied(&before, &FILE.replace(KEY, "").replace(", {name: old, provider: p}", ""));
        assert_eq!(yaml::export(&after)["keys"][0]["models"], json!([left]));
    }
}
