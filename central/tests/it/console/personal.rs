//! Personal keys, and the restrictions of operators that a tenant's admin cannot undo.

use http::Method;
use serde_json::{Value, json};
use test_kit::TestServer;

use super::id_token::{as_bearer, configure, log_in, start_issuer};
use super::{Reply, apply, start};
use crate::FILE;
use crate::world::TestMesh;

const TERMS: &str = "POST /v1/tenants/acme/personal-keys";
const PERSON: &str = "POST /v1/tenants/acme/people";
const MINT: &str = "POST /v1/me/tenants/acme/keys";
const OWN: &str = "GET /v1/me/tenants/acme/keys";

struct Team {
    world: TestMesh,
    /// The session of the tenant's admin.
    lead: String,
    _issuer: TestServer,
}

impl Team {
    async fn start() -> Self {
        let world = start(&|_console| ()).await;
        let (url, issuer) = start_issuer(&world.host).await;
        configure(&world, &url, json!({"client_id": "cli", "client_secret": "sesame"}), "nobody").await;
        let binding =
            "role_bindings: [{name: leads, role: admin, tenant: acme, issuer: corp, subjects: [lead]}]";
        apply(&world, &format!("{FILE}{binding}")).await;
        let lead = session(&world, "lead").await.unwrap();
        Self { world, lead, _issuer: issuer }
    }

    async fn enabled() -> Self {
        let team = Self::start().await;
        team.lead(TERMS, json!({"everyone": true, "models": ["m"], "budget": {"limit": 5}}), 200).await;
        team
    }

    /// Sends a request that must get `status`. It is repeated while the caller is over its rate.
    async fn call(&self, session: &str, line: &str, body: Value, status: u16) -> Value {
        loop {
            let reply: Reply = as_bearer(&self.world, line, session, body.clone()).await;
            if reply.status != 429 {
                assert_eq!(reply.status, status, "{line} {body}: {}", reply.json());
                return reply.json();
            }
        }
    }

    async fn lead(&self, line: &str, body: Value, status: u16) -> Value {
        self.call(&self.lead, line, body, status).await
    }

    async fn operator(&self, line: &str, body: Value) -> Value {
        self.world.admin_request(Method::POST, line.trim_start_matches("POST "), body).await.unwrap()
    }

    /// Returns the new key's name.
    async fn mint(&self, session: &str) -> String {
        self.call(session, MINT, json!({}), 200).await["issued"]["name"].as_str().unwrap().to_owned()
    }
}

async fn session(world: &TestMesh, user: &str) -> Option<String> {
    let outcome = log_in(world, &format!("code={user}.NONCE")).await;
    assert!(outcome["token"].is_string() || outcome.to_string().contains("has no role"), "{outcome}");
    outcome["token"].as_str().map(str::to_owned)
}

fn set(kind: &str, name: &str, field: &str) -> Value {
    json!({"kind": kind, "names": [name], "fields": [field]})
}

#[tokio::test]
async fn a_person_without_a_role_manages_a_bounded_number_of_own_keys_and_nothing_else() {
    let team = Team::enabled().await;
    let bob = session(&team.world, "bob").await.unwrap();
    let of_lead = team.mint(&team.lead).await;
    let first = team.mint(&bob).await;
    for _further in 1..10 {
        team.mint(&bob).await;
    }
    team.call(&bob, MINT, json!({}), 409).await;
    team.call(&bob, &format!("DELETE /v1/me/keys/{of_lead}"), Value::Null, 404).await;
    team.call(&bob, &format!("DELETE /v1/me/keys/{first}"), Value::Null, 200).await;
    let last = team.mint(&bob).await;
    for line in ["GET /v1/keys", "GET /v1/usage", "GET /v1/tenants/acme/people", TERMS, PERSON] {
        team.call(&bob, line, Value::Null, 403).await;
    }

    team.lead(PERSON, json!({"person": "bob", "budget": "7"}), 200).await;
    let own = team.call(&bob, OWN, Value::Null, 200).await;
    assert_eq!(own["keys"].as_array().unwrap().len(), 10);
    assert_eq!(own["budgets"][0]["limit"], 7_000_000_000_u64);
    assert_eq!(team.lead(OWN, Value::Null, 200).await["budgets"][0]["limit"], 5_000_000_000_u64);
    let page = team.lead("GET /v1/tenants/acme/people?limit=1", Value::Null, 200).await;
    let line = format!("GET /v1/tenants/acme/people?cursor={}", page["next"].as_str().unwrap());
    let rest = team.lead(&line, Value::Null, 200).await;
    assert_eq!(
        [page, rest].iter().map(|one| one["items"][0]["active_keys"].as_u64().unwrap()).sum::<u64>(),
        11
    );

    // The admin gets no secret that charges Bob, and Bob does not escape a pause.
    team.lead(&format!("POST /v1/keys/{last}/rotate"), json!({}), 409).await;
    team.lead(
        "POST /v1/playground",
        json!({"key": last, "path": "/v1/chat/completions", "body": {"model": "m"}}),
        403,
    )
    .await;
    team.lead("POST /v1/set", set("key", &of_lead, "person.subject=bob"), 403).await;
    team.lead("POST /v1/set", set("key", &last, "paused=true"), 200).await;
    team.call(&bob, &format!("DELETE /v1/me/keys/{last}"), Value::Null, 200).await;
    team.call(&bob, MINT, json!({}), 403).await;
    team.operator("/v1/set", set("key", &of_lead, "paused=true")).await;
    team.lead("POST /v1/delete", json!({"kind": "key", "names": [of_lead]}), 403).await;
    team.world.stop().await;
}

#[tokio::test]
async fn a_key_is_offered_the_short_name_of_a_wildcards_model() {
    let team = Team::enabled().await;
    let wildcard = "providers: [{name: openai, preset: openai, credential: sk-test}]
models: [{name: 'openai/*', provider: openai, short_names: true}]";
    apply(&team.world, wildcard).await;
    team.operator(TERMS, json!({"models": ["gpt-5-mini", "m"]})).await;
    assert_eq!(team.lead(MINT, json!({}), 200).await["allowed_models"], json!(["gpt-5-mini", "m"]));
    team.world.stop().await;
}

#[tokio::test]
async fn a_removal_outlasts_sign_ins_and_rollbacks_which_also_keep_the_budget() {
    let team = Team::enabled().await;
    let bob = session(&team.world, "bob").await.unwrap();
    team.mint(&bob).await;
    team.lead(PERSON, json!({"person": "bobby", "removed": true}), 404).await;
    let removed =
        team.operator(PERSON, json!({"person": "bob", "removed": true})).await["epoch"].as_u64().unwrap();
    team.call(&bob, OWN, Value::Null, 401).await;
    assert!(log_in(&team.world, "code=bob.NONCE").await.to_string().contains("people readmit"));
    for back in [1, 2] {
        team.operator("/v1/rollback", json!({"to": removed - back})).await;
        assert_eq!(session(&team.world, "bob").await, None);
    }
    team.lead(PERSON, json!({"person": "bob", "removed": false}), 403).await;
    team.operator(PERSON, json!({"person": "bob", "removed": false})).await;
    let bob = session(&team.world, "bob").await.unwrap();
    let own = team.call(&bob, OWN, Value::Null, 200).await;
    assert_eq!(own["keys"][0]["state"], "revoked");
    assert_eq!(own["budgets"][0]["budget"], "acme.personal");
    team.world.stop().await;
}

#[tokio::test]
async fn a_tenant_at_its_rate_of_epochs_can_remove_a_person_but_not_readmit_one() {
    let team = Team::enabled().await;
    team.mint(&session(&team.world, "bob").await.unwrap()).await;
    for lifetime_s in 1_000..1_048 {
        team.operator(TERMS, json!({"lifetime_s": lifetime_s})).await;
    }
    for (removed, status) in [(true, 200_u16), (false, 429)] {
        let reply =
            as_bearer(&team.world, PERSON, &team.lead, json!({"person": "bob", "removed": removed})).await;
        assert_eq!(reply.status, status, "{}", reply.json());
    }
    team.world.stop().await;
}

#[tokio::test]
async fn a_sign_in_renews_keys_only_while_the_person_belongs() {
    let team = Team::enabled().await;
    team.mint(&team.lead).await;
    let lapses = async || {
        team.lead("GET /v1/tenants/acme/people", Value::Null, 200).await["items"][0]["lapses"]
            .as_u64()
            .unwrap()
    };
    let first = lapses().await;
    // The last sign-in cannot prove a claim that was not listed then.
    team.lead(TERMS, json!({"claims": {"sub": ["lead"]}, "lifetime_s": 9_000_000}), 200).await;
    assert_eq!(lapses().await, 0);
    session(&team.world, "lead").await.unwrap();
    assert!(lapses().await > first + 6_000_000_000);

    // A shorter lifetime needs no sign-in, and undoing it extends no key.
    let epoch = team.lead(TERMS, json!({"lifetime_s": 60}), 200).await["epoch"].clone();
    let shortened = lapses().await;
    assert!((first - 2_591_940_000..first - 2_591_000_000).contains(&shortened));
    team.operator("/v1/rollback", json!({"change": epoch, "restore_access": true})).await;
    assert_eq!(lapses().await, shortened);

    team.lead(TERMS, json!({"groups": ["others"]}), 200).await;
    session(&team.world, "lead").await.unwrap();
    team.lead(MINT, json!({}), 404).await;
    let person = &team.lead("GET /v1/tenants/acme/people", Value::Null, 200).await["items"][0];
    assert_eq!(
        [&person["left"], &person["active_keys"], &person["lapses"]],
        [&json!(true), &json!(0), &Value::Null]
    );
    team.world.stop().await;
}

#[tokio::test]
async fn a_tenants_admin_tightens_but_never_loosens_what_an_operator_set() {
    let team = Team::start().await;
    let key = |name| json!({"name": name, "tenant": "acme", "app": "chat", "budget": {"limit": 5}, "limits": {"concurrency": 5}, "models": ["m"], "expires_in_s": 999});
    team.operator("/v1/keys", key("given")).await;
    team.lead("POST /v1/keys", key("own"), 200).await;
    team.operator("/v1/set", set("key", "given", "paused=true")).await;
    team.lead("POST /v1/set", set("key", "own", "paused=true"), 200).await;
    for (name, status) in [("given", 403), ("own", 200)] {
        let budget = format!("{name}.budget");
        team.lead("POST /v1/set", set("key", name, "limits.concurrency=4"), 200).await;
        team.lead("POST /v1/set", set("budget", &budget, "limit=4"), 200).await;
        for field in [
            "paused=false",
            "limits.concurrency=9",
            "limits.scope=edge",
            "models=[m, 'x/*']",
            "expires=2099-01-01T00:00:00Z",
        ] {
            team.lead("POST /v1/set", set("key", name, field), status).await;
        }
        for field in ["limit=9", "window=day", "mode=soft"] {
            team.lead("POST /v1/set", set("budget", &budget, field), status).await;
        }
        team.lead("POST /v1/delete", json!({"kind": "budget", "names": [budget]}), status).await;
    }
    team.operator("/v1/set", set("key", "given", "paused=false")).await;
    for field in ["paused=true", "paused=false"] {
        team.lead("POST /v1/set", set("key", "given", field), 200).await;
    }
    team.lead("POST /v1/delete", json!({"kind": "key", "names": ["given"]}), 403).await;
    team.lead("POST /v1/set", set("key", "given", "revoked=true"), 200).await;
    team.lead("POST /v1/delete", json!({"kind": "key", "names": ["own"]}), 200).await;

    team.operator(TERMS, json!({"groups": ["a", "b"], "models": ["m"], "budget": {"limit": 5}})).await;
    for wider in [
        json!({"everyone": true}),
        json!({"models": []}),
        json!({"lifetime_s": 9_000_000}),
        json!({"budget": {"limit": 6}}),
    ] {
        team.lead(TERMS, wider, 403).await;
    }
    team.lead("POST /v1/set", set("budget", "acme.personal", "user_limits={4a00000000000001: 6}"), 403).await;
    team.lead(TERMS, json!({"groups": ["a"], "lifetime_s": 60, "budget": {"limit": 4}}), 200).await;
    team.operator("/v1/keys", json!({"name": "inside", "tenant": "acme", "app": "personal-keys"})).await;
    team.lead("POST /v1/set", set("key", "inside", "app=chat"), 403).await;
    team.lead("POST /v1/keys", json!({"name": "other", "tenant": "acme", "app": "personal-keys"}), 403).await;
    team.world.stop().await;
}

#[tokio::test]
async fn a_person_without_a_key_is_removed_and_readmitted() {
    let team = Team::enabled().await;
    for (user, removed, readmitted) in
        [("outside", "Ann@example.com", "ANN@example.com"), ("Bob", "subject:Bob", "Bob")]
    {
        let token = session(&team.world, user).await.unwrap();
        team.lead(PERSON, json!({"person": readmitted, "removed": false}), 404).await;
        let done = team.lead(PERSON, json!({"person": removed, "removed": true}), 200).await;
        assert!(done.to_string().contains("none was revoked"), "{done}");
        team.call(&token, MINT, json!({}), 401).await;
        assert_eq!(session(&team.world, user).await, None);
        team.lead(PERSON, json!({"person": readmitted, "removed": false}), 200).await;
        team.mint(&session(&team.world, user).await.unwrap()).await;
    }
    team.lead(PERSON, json!({"person": "subject:", "removed": true}), 422).await;
    team.world.stop().await;
}

#[tokio::test]
async fn an_operator_imposes_a_restriction_by_repeating_it() {
    let team = Team::enabled().await;
    team.lead("POST /v1/keys", json!({"name": "own", "tenant": "acme", "app": "chat"}), 200).await;
    let removal = |removed: bool| json!({"person": "subject:bob", "removed": removed});
    for (line, tight, loose) in [
        ("POST /v1/set", set("key", "own", "paused=true"), set("key", "own", "paused=false")),
        ("POST /v1/set", set("key", "own", "limits={streams: 1}"), set("key", "own", "limits.streams=2")),
        (
            "POST /v1/set",
            set("budget", "acme.personal", "limit=4"),
            set("budget", "acme.personal", "limit=5"),
        ),
        (TERMS, json!({"paused": true}), json!({"paused": false})),
        (PERSON, removal(true), removal(false)),
    ] {
        for body in [&tight, &tight, &loose, &tight] {
            team.lead(line, body.clone(), 200).await;
        }
        team.operator(line, tight).await;
        team.lead(line, loose, 403).await;
    }
    team.world.stop().await;
}

#[tokio::test]
async fn a_tenants_admin_adds_no_app_while_an_operator_restricts_one() {
    let team = Team::start().await;
    let app = |name: &str| crate::files(&format!("apps: [{{tenant: acme, name: {name}}}]"));
    team.lead("POST /v1/apply", app("first"), 200).await;
    team.operator("/v1/set", set("app", "first", "limits.streams=1")).await;
    team.lead("POST /v1/apply", app("second"), 403).await;
    team.lead("POST /v1/keys", json!({"name": "own", "tenant": "acme", "app": "first"}), 200).await;
    team.operator("/v1/set", set("app", "first", "limits=null")).await;
    team.lead("POST /v1/apply", app("second"), 200).await;

    let budget = "name: cap, tenant: acme, app: first, unit: usd, window: day, limit: 1, owner: api";
    for each in ["", ", each: user"] {
        apply(&team.world, &format!("budgets: [{{{budget}{each}}}]")).await;
        team.lead("POST /v1/apply", app("third"), 403).await;
        team.lead("POST /v1/set", set("key", "own", "app=second"), 403).await;
    }
    team.world.stop().await;
}

#[tokio::test]
async fn the_names_of_a_tenants_keys_and_budgets_block_no_new_tenant() {
    let team = Team::start().await;
    for (tenant, key) in [("k", "k-2"), ("b", "b")] {
        let request = json!({"name": tenant, "tenant": tenant, "new_tenant": {"budget": {"limit": 5}}});
        assert_eq!(team.operator("/v1/keys", request).await["name"], key);
    }
    team.world.stop().await;
}
