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
fn the_fields_are_exported_as_they_were() {
    let catalog = applied(&Catalog::default(), &with_authority("'0A:1B', 1000"));
    let exported = yaml::export(&catalog);
    assert_eq!(applied(&catalog, &exported.to_string()), catalog);
    assert_eq!(exported["apps"][0]["allowed_ips"][0], "10.1.0.0/16");
    assert_eq!(exported["tenants"][0]["client_certificates"]["revoked"], serde_json::json!(["1000", "a1b"]));
    assert_eq!(exported["keys"][0]["certificate"], "spiffe://acme/billing");
    assert_eq!(required_level(catalog.models.get("tuned").unwrap()), Ok(3));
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
fn wider(now: &str, then: &str) -> Vec<String> {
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
        assert_eq!(wider(&narrow, &wide), [setting]);
        assert_eq!(wider(&wide, &narrow), [""; 0], "{setting}");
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
    assert_eq!(wider(&both, &file(wildcard)), ["private model own through model *"]);
    assert_eq!(wider(&both, &file(renamed)), ["private model own through model tuned"]);
    assert_eq!(wider(&file(private), &both), [""; 0]);
    assert_eq!(wider(&both, &file("{name: other, provider: p}")), [""; 0]);
}

const RESTRICTED: &str = "
providers: [{name: p, base_url: 'http://p'}]
models: [{name: m, provider: p, status: disabled}, {name: n, provider: p, limits: {streams: 3}}, {name: '*', provider: p}]
prompts: [{name: house, current: 1, versions: {1: Be brief.}}]
guardrails: [{name: g, rules: [{name: w, words: [a, b], action: block}, {name: e, detect: email, action: mask}]}]
tenants: [{name: acme, residency: [eu], prompts: [house], store_responses: false, priority: batch, weight: 2}]
apps: [{tenant: acme, name: web, limits: {streams: 1}, labels: {plan: free, team: a}}]
keys: [{name: k, tenant: acme, app: web, certificate: k, models: [n], debug: false}]
budgets: [{name: b, tenant: acme, unit: usd, window: day, limit: 5, thresholds: [{at: 0.9, do: refuse}]}]
routes: [{name: r, targets: [n], rules: [{name: closed, when: caller.labels.plan == 'free', deny: No.}]}]
";

#[test]
fn a_rollback_confirms_every_kind_of_restriction_but_no_tightening() {
    for (narrow, wide, setting) in [
        ("residency: [eu], ", "", "`residency` of tenant acme"),
        ("prompts: [house], ", "", "`prompts` of tenant acme"),
        ("store_responses: false", "retain_prompts: false", "`store_responses` of tenant acme"),
        ("priority: batch, ", "", "`priority` of tenant acme"),
        ("models: [n], ", "", "`models` of key k"),
        ("debug: false", "debug: true", "`debug` of key k"),
        ("keys: [", "keys: [{name: old, tenant: acme, app: web, certificate: old}, ", "the deleted key old"),
        ("streams: 1", "streams: 2", "`limits` of app acme/web"),
        ("streams: 3", "streams: 4", "`limits` of model n"),
        (", status: disabled", "", "`status` of model m"),
        ("[a, b]", "[a]", "`rules` of guardrail g"),
        ("action: block", "action: mask", "`rules` of guardrail g"),
        ("action: mask", "action: observe", "`rules` of guardrail g"),
        ("limit: 5", "limit: 6", "`limit` of budget b"),
        ("do: refuse", "do: warn", "`thresholds` of budget b"),
        ("budgets: [", "# [", "`limit` of budget b"),
        ("deny: No.", "min_quality: 1", "`rules` of route r"),
        ("[{name: closed", "[{name: first, min_quality: 1}, {name: closed", "`rules` of route r"),
        ("routes: [", "# [", "`rules` of route r"),
    ] {
        let wide = RESTRICTED.replacen(narrow, wide, 1);
        assert_eq!(wider(RESTRICTED, &wide), [setting]);
        assert_eq!(wider(&wide, RESTRICTED), [""; 0], "{setting}");
    }
    let rolled_back = |now, then| wider(RESTRICTED, &RESTRICTED.replacen(now, then, 1));
    assert_eq!(rolled_back("plan: free", "plan: pro"), ["`labels` of app acme/web"]);
    for (now, then) in
        [("team: a", "team: b"), ("weight: 2", "weight: 3"), ("targets: [n]", "targets: [n, m]")]
    {
        assert_eq!(rolled_back(now, then), [""; 0], "{now}");
    }
}
