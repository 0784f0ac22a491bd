//! Authorization of each changed object.

use serde_json::{Value, json};

use super::{Caller, OTHER, start};
use crate::files;
use crate::world::TestMesh;

/// Files, each with the status and a part of the response that a tenant's admin gets for it.
const OF_A_TENANT_ADMIN: [(&str, u16, &str); 28] = [
    ("apps: [{tenant: acme, name: new, labels: {team: a}, overrides: [region]}]", 200, "1 to add"),
    ("keys: [{name: own, tenant: acme, app: web, models: [chat], limits: {streams: 1}}]", 200, "1 to change"),
    ("budgets: [{name: small, key: own, unit: usd, window: day, limit: 100}]", 200, "1 to add"),
    ("role_bindings: [{name: ci, role: admin, tenant: acme, tokens: [ci]}]", 200, "1 to add"),
    ("tenants: [{name: acme, residency: [us]}]", 403, "own settings"),
    ("budgets: [{name: acme, tenant: acme, unit: usd, window: month, limit: 999}]", 403, "whole tenant"),
    ("budgets: [{name: acme, key: own, unit: usd, window: month, limit: 1}]", 403, "whole tenant"),
    ("budgets: [{name: large, key: own, unit: usd, window: day, limit: 101}]", 403, "exceeds"),
    ("budgets: [{name: all, model: m, unit: usd, window: day, limit: 0}]", 403, "admin of the mesh"),
    ("keys: [{name: own, tenant: acme, app: web, debug: true}]", 403, "debug"),
    ("keys: [{name: own, tenant: acme, app: web, labels: {plan: pro}}]", 403, "label plan"),
    ("apps: [{tenant: acme, name: web, labels: {tier: gold}}]", 403, "label tier"),
    ("apps: [{tenant: acme, name: web, environment: test}]", 403, "environment"),
    ("apps: [{tenant: acme, name: web, overrides: [strategy]}]", 403, "overrides"),
    (
        "keys: [{name: new, tenant: acme, app: web, secret: sk-9876543210abcdef9876543210}]",
        403,
        "choose a secret",
    ),
    ("keys: [{name: new, tenant: acme, app: web, secret: {vault: 'kv/a#b'}}]", 403, "Vault"),
    ("providers: [{name: p, base_url: 'https://upstream.test'}]", 403, "admin of the mesh"),
    ("routes: [{name: mine, targets: [m]}]", 403, "admin of the mesh"),
    ("role_bindings: [{name: up, role: admin, tokens: [ci]}]", 403, "admin of the mesh"),
    ("role_bindings: [{name: down, role: member, tenant: acme, certificates: [op]}]", 403, "certificates"),
    ("role_bindings: [{name: acme-member, role: member, tenant: acme, tokens: [ci]}]", 403, "certificates"),
    ("tenants: [{name: globex}]", 404, "no tenant globex"),
    ("apps: [{tenant: globex, name: globex}]", 404, "no tenant globex"),
    ("budgets: [{name: b, key: globex, unit: usd, window: day, limit: 0}]", 404, "no key globex"),
    ("keys: [{name: own, tenant: globex, app: globex}]", 404, "no tenant globex"),
    ("keys: [{name: own, tenant: acme, app: web, models: [other]}]", 404, "no model other"),
    ("keys: [{name: own, tenant: acme, app: web, models: [globex]}]", 404, "no model globex"),
    ("budgets: [{name: globex, key: own, unit: usd, window: day, limit: 1}]", 409, "not available"),
];

/// Callers with files, and the same expectations.
const OF_MESH_ROLES: [(&str, &str, u16, &str); 9] = [
    (
        "finance",
        "budgets: [{name: acme, tenant: acme, unit: usd, window: month, limit: 9}]",
        200,
        "1 to change",
    ),
    (
        "finance",
        "models: [{name: m, price: {input: 3, output: 2}, output_cap: 100, provider: p}]",
        200,
        "1 to change",
    ),
    (
        "finance",
        "models: [{name: m, price: {input: 3, output: 2}, output_cap: 999, provider: p}]",
        403,
        "admin of",
    ),
    (
        "finance",
        "providers: [{name: p, base_url: 'https://upstream.test', credential: sk-provider}]",
        403,
        "credential",
    ),
    (
        "finance",
        "role_bindings: [{name: up, role: admin, certificates: [finance]}]",
        403,
        "admin of the mesh",
    ),
    (
        "admin",
        "role_bindings: [{name: admin, role: viewer, certificates: [admin]}]",
        409,
        "its own admin role",
    ),
    ("op", "role_bindings: [{name: first, role: viewer, certificates: [op]}]", 409, "its own admin role"),
    ("op", "role_bindings: [{name: viewer, role: viewer, tokens: [ci]}]", 200, "certificates"),
    ("op", "providers: [{name: q, base_url: 'https://other.test'}]", 200, "outside `allowed_hosts`"),
];

fn assert_response((status, body): (u16, String), expected: u16, part: &str, request: &str) {
    assert!(status == expected && body.contains(part), "{request}: {status} {body}");
}

fn edit(kind: &str, name: &str, fields: &[&str]) -> Value {
    json!({"kind": kind, "names": [name], "fields": fields})
}

#[tokio::test]
async fn each_role_changes_only_its_own_objects_and_fields() {
    let world = start().await;
    let cases = OF_A_TENANT_ADMIN.map(|(file, status, part)| ("acme-admin", file, status, part));
    let mut caller = Caller::new(&world, "acme-admin");
    for (name, file, status, part) in cases.into_iter().chain(OF_MESH_ROLES) {
        if name != caller.name {
            caller = Caller::new(&world, name);
        }
        assert_response(caller.post("/v1/plan", files(file)).await, status, part, file);
        if status != 200 {
            assert_response(caller.post("/v1/apply", files(file)).await, status, part, file);
        }
    }
    drop(caller);
    a_tenant_admin_edits_mints_and_rolls_back_within_its_tenant(&world).await;
    world.stop().await;
}

async fn a_tenant_admin_edits_mints_and_rolls_back_within_its_tenant(world: &TestMesh) {
    let mut caller = Caller::new(world, "acme-admin");
    let prune = json!({"files": [{"name": "f", "text": "apps: [{tenant: acme, name: web}]"}], "prune": true});
    let requests = [
        ("/v1/apply", files("apps: [{tenant: acme, name: mine}]"), 200, "1 to add"),
        ("/v1/set", edit("app", "mine", &["limits.streams=2"]), 200, "limits.streams"),
        ("/v1/rollback", json!({"to": 2, "restore_access": true}), 200, "in force again"),
        ("/v1/set", edit("app", "mine", &["allowed_ips=[10.0.0.0/8]"]), 200, "allowed_ips"),
        ("/v1/rollback", json!({"to": 2}), 409, "taken away: `allowed_ips` of app acme/mine;"),
        (
            "/v1/rollback",
            json!({"to": 2, "restore_access": true}),
            200,
            "gives back access: `allowed_ips` of app",
        ),
        ("/v1/keys", json!({"name": "user", "tenant": "acme", "app": "mine"}), 200, "secret"),
        ("/v1/rollback", json!({"to": 0}), 403, "beyond your roles"),
        ("/v1/set", edit("key", "own", &["debug=true"]), 403, "debug"),
        ("/v1/set", edit("model", "m", &["output_cap=9"]), 403, "admin of the mesh"),
        ("/v1/set", edit("key", "globe", &["debug=true"]), 404, "no key is named"),
        ("/v1/delete", edit("budget", "globe", &[]), 404, "no budget is named"),
        ("/v1/delete", edit("provider", "p", &[]), 404, "no provider is named"),
        ("/v1/delete", edit("budget", "acme", &[]), 403, "whole tenant"),
        ("/v1/delete", edit("app", "mine", &[]), 422, "is used by key user"),
        ("/v1/apply", prune, 403, "pruning"),
        ("/v1/apply", files("apps: [{tenant: acme, name: new}]"), 200, "1 to add"),
        ("/v1/apply", files("apps: [{tenant: acme, name: new, limits: {streams: 1}}]"), 200, "1 to change"),
        ("/v1/keys", json!({"name": "a", "tenant": "acme", "app": "web", "debug": true}), 403, "debug"),
        (
            "/v1/keys",
            json!({"name": "a", "tenant": "acme", "app": "web", "labels": {"team": "a"}}),
            200,
            "secret",
        ),
        ("/v1/keys/a/rotate", json!({}), 200, "secret"),
        ("/v1/keys/a/revoke", Value::Null, 200, "is revoked"),
    ];
    for (path, body, status, part) in requests {
        let request = format!("{path} {body}");
        let response = caller.post(path, body).await;
        assert!(!response.1.contains(OTHER), "{request}: {response:?}");
        assert_response(response, status, part, &request);
    }
    assert_eq!(caller.get("/v1/catalog/apps/acme/new").await["owner"], "api");
    let mint = json!({"name": "moved", "tenant": "acme", "app": "web", "id": "1"});
    assert_eq!(caller.post("/v1/keys", mint.clone()).await.0, 200);
    let moving = edit("key", "moved", &["tenant=globex", "app=globex"]);
    assert_eq!(Caller::new(world, "admin").post("/v1/set", moving).await.0, 200);
    assert_response(caller.post("/v1/keys", mint).await, 409, "exists", "a repeated mint of a moved key");
    // The body ends at the limit's first excess byte, so the server reads all of it before it responds.
    let padding = (4 << 20) + 1 - files("").to_string().len();
    assert_eq!(caller.post("/v1/plan", files(&" ".repeat(padding))).await.0, 413);
}

#[tokio::test]
async fn a_tenants_admin_only_narrows_what_the_files_own() {
    let world = start().await;
    let cap = files("budgets: [{name: cap, tenant: acme, app: web, unit: usd, window: month, limit: 9}]");
    assert_eq!(Caller::new(&world, "admin").post("/v1/apply", cap).await.0, 200);
    let mut caller = Caller::new(&world, "acme-admin");
    for (kind, name, narrower, wider) in [
        ("app", "web", "limits.streams=2", "limits.streams=3"),
        ("app", "web", "limits.streams=1", "owner=api"),
        ("key", "own", "models=[chat]", "models=null"),
        ("key", "own", "allowed_ips=[10.0.0.0/8]", "allowed_ips=[10.0.0.0/7]"),
        ("key", "own", "priority=batch", "priority=interactive"),
        ("key", "own", "expires=2090-01-01T00:00:00Z", "expires=null"),
        ("budget", "cap", "limit=8", "limit=9"),
        ("budget", "cap", "limit=7", "window=day"),
        ("budget", "cap", "limit=6", "each=user"),
    ] {
        assert_response(
            caller.post("/v1/set", edit(kind, name, &[narrower])).await,
            200,
            "1 to change",
            narrower,
        );
        assert_response(caller.post("/v1/set", edit(kind, name, &[wider])).await, 403, "only narrow", wider);
    }
    assert_response(
        caller.post("/v1/delete", edit("budget", "cap", &[])).await,
        403,
        "only narrow",
        "delete",
    );
    assert_eq!(caller.post("/v1/rollback", json!({"to": 1, "restore_access": true})).await.0, 403);
    assert_eq!(caller.post("/v1/keys/own/revoke", Value::Null).await.0, 200);
    drop(caller);
    world.stop().await;
}

#[tokio::test]
async fn a_tenants_admin_cannot_push_every_epoch_out_of_the_history() {
    let world = start().await;
    let mut tenant = Caller::new(&world, "acme-admin");
    let mut admin = Caller::new(&world, "admin");
    let app = |number: u32| files(&format!("apps: [{{tenant: acme, name: app-{number}}}]"));
    // Epoch 1 made the tenant, and so counts too.
    for number in 2..=48 {
        assert_eq!(tenant.post("/v1/apply", app(number)).await.0, 200);
    }
    assert_response(tenant.post("/v1/apply", app(49)).await, 429, "48 epochs in 15 minutes", "one more");
    let other = files("apps: [{tenant: globex, name: more}]");
    assert_eq!(Caller::new(&world, OTHER).post("/v1/apply", other).await.0, 200);
    assert_eq!(admin.post("/v1/apply", app(49)).await.0, 200);
    let mint = json!({"name": "minted", "tenant": "acme", "app": "web"});
    assert_eq!(tenant.post("/v1/keys", mint).await.0, 200);
    let revoked = tenant.post("/v1/keys/minted/revoke", Value::Null).await;
    assert_response(revoked, 200, "without a new epoch", "a revocation");
    drop((tenant, admin));
    world.stop().await;
}

#[tokio::test]
async fn an_operator_rolls_back_across_more_epochs_of_tenants_than_are_retained() {
    let world = start().await;
    for (name, tenant) in [("acme-admin", "acme"), (OTHER, OTHER)] {
        let mut caller = Caller::new(&world, name);
        for number in 1..=35 {
            let app = files(&format!("apps: [{{tenant: {tenant}, name: app-{number}}}]"));
            assert_eq!(caller.post("/v1/apply", app).await.0, 200);
        }
    }
    let rolled_back = Caller::new(&world, "admin").post("/v1/rollback", json!({"to": 1})).await;
    assert_response(rolled_back, 200, "epoch 1 is in force again", "rollback");
    world.stop().await;
}

#[tokio::test]
async fn a_set_warns_that_files_undo_it_and_their_apply_names_the_wider_access() {
    let world = start().await;
    let mut admin = Caller::new(&world, "admin");
    let set = admin.post("/v1/set", edit("model", "m", &["tenants=[acme, globex]"])).await;
    assert_response(set, 200, "files own model m", "set");
    let applied = admin.post("/v1/apply", files(super::MESH)).await;
    assert_response(applied, 200, "! widens access: `tenants` of model m", "apply");
    drop(admin);
    world.stop().await;
}

#[tokio::test]
async fn the_rollback_of_a_wildcard_gives_its_models_the_restored_audience() {
    let world = start().await;
    let mut admin = Caller::new(&world, "admin");
    for model in [
        "{name: 'p/*', provider: p, tenants: [acme]}",
        "{name: 'p/*', provider: p}",
        "{name: named, provider: p, upstream_model: later}",
    ] {
        assert_response(admin.post("/v1/apply", files(&format!("models: [{model}]"))).await, 200, "", model);
    }
    let rolled_back = admin.post("/v1/rollback", json!({"object": "model/p/*"})).await;
    assert_response(rolled_back, 200, "rolled back", "rollback");
    assert_eq!(admin.get("/v1/catalog/models/named").await["tenants"], json!(["acme"]));
    drop(admin);
    world.stop().await;
}
