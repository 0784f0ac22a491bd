//! Model status, retries, wildcards, strategies, substitutes and scenarios (REQ RTE-1, RTE-7, RTE-9, RTE-14).

use std::sync::Arc;

use base::{Amount, NanoUsd, Unit};
use runtime::Host;
use test_kit::{TestResponse, fixtures};
use wire::catalog::policy::listing::{ModelFacts, StoredFacts};
use wire::catalog::{Budget, BudgetScope, Catalog};

use super::caller::Transport;
use super::server::{Behaviour, MockServer};
use super::stage::{self, JSON, TwoEdgeSetup, with};
use super::world::TestEdge;

const PATH: &str = "/v1/chat/completions";
const OOPS: Behaviour = Behaviour::Fail(500, r#"{"error":{"message":"oops"}}"#);

fn chat(model: &str) -> String {
    format!(r#"{{"model":"{model}","messages":[{{"role":"user","content":"hi"}}]}}"#)
}

fn stream(model: &str) -> String {
    chat(model).replace("}]}", r#"}],"stream":true}"#)
}

fn header<'a>(response: &'a TestResponse, name: &str) -> Option<&'a str> {
    response.headers.get(name).map(|value| value.to_str().unwrap())
}

/// An edge and two servers. In `yaml`, `$A` and `$B` stand for the fields of a model at each, and `$A` costs ten times as
/// much.
async fn start(yaml: &str, adjust: impl FnOnce(&mut Catalog)) -> (TestEdge, [MockServer; 2]) {
    let host = Host::real();
    let servers = [
        MockServer::start(&host, Behaviour::Complete).await,
        MockServer::start(&host, Behaviour::Complete).await,
    ];
    let fields = |price, url| {
        format!(
            "price: {{input: {price}, output: {price}}}, output_cap: 50, serving: {{probe: false}}, replicas: [{{name: r, region: here, url: '{url}'}}]"
        )
    };
    let yaml =
        yaml.replace("$A", &fields("0.01", &servers[0].url)).replace("$B", &fields("0.001", &servers[1].url));
    let mut catalog = stage::catalog(&format!("---\n{yaml}"));
    adjust(&mut catalog);
    (TestEdge::start(&servers[0].url, |_, installed| *installed = catalog).await, servers)
}

fn counts(servers: &[MockServer; 2]) -> [usize; 2] {
    servers.each_ref().map(|server| server.requests().len())
}

#[tokio::test]
async fn a_model_that_is_not_live_is_refused_unlisted_and_skipped() {
    let yaml = "models:
  - {name: off, status: disabled, $A}
  - {name: new, status: draft, $A}
  - {name: old, status: deprecated, deprecated_at: 2026-12-01, sunset_at: 2027-03-01, build_version: v7, traits: {streaming: false}, $B}
groups: [{name: all, models: [off, new, old]}, {name: none, models: [off, new]}]"
        .replace("off", "gone");
    let (world, servers) = start(&yaml, |_| {}).await;
    let caller = world.caller();
    for (name, told) in [("gone", "gone is disabled"), ("new", "new is a draft"), ("none", "is live")] {
        let refused = caller.chat(chat(name)).await;
        assert_eq!(refused.error(), (404, "model_not_found".into()));
        assert!(refused.text().contains(told), "{}", refused.text());
    }
    let announced = |response: &TestResponse| {
        ["deprecation", "sunset", "x-portolan-model-version"]
            .map(|name| header(response, name).unwrap_or("-").to_owned())
    };
    assert_eq!(
        announced(&caller.chat(chat("old")).await),
        ["@1796083200", "Mon, 01 Mar 2027 00:00:00 GMT", "v7"]
    );
    assert_eq!(announced(&caller.chat(chat("all")).await), ["-", "-", "v7"]);
    assert_eq!(caller.chat(stream("old")).await.error(), (400, "unsupported".into()));
    assert_eq!(counts(&servers), [0, 2]);
    let listed = caller.over(Transport::Plain1, caller.get("/v1/models")).await.json();
    let names: Vec<_> =
        listed["data"].as_array().unwrap().iter().map(|model| model["id"].as_str().unwrap()).collect();
    assert_eq!(
        (names, listed["data"][1]["status"].as_str()),
        (vec!["all", "old", "tiny"], Some("deprecated"))
    );
}

#[tokio::test]
async fn a_route_without_a_live_model_uses_its_last_resort_unless_the_tenant_replaces_that() {
    let yaml = "models: [{name: gone, status: disabled, $A}, {name: a, retries: 0, $A}, {name: b, $B}]
routes: [{name: r, targets: [gone], last_resort: b}, {name: s, targets: [a], last_resort: b}]
tenants: [{name: acme, substitutes: [{model: b, with: [a], when: [always]}]}]";
    let (world, servers) = start(yaml, |_| {}).await;
    let _central = world.fund(&fixtures::budget("all", Unit::NanoUsd));
    let replacing = world.caller();
    let other = world.caller().with_key("sk-other");
    let served = other.chat(chat("r")).await;
    assert_eq!((served.status.as_u16(), header(&served, "x-portolan-fallback")), (200, Some("last-resort")));
    assert_eq!(world.receipts(1).await[0].model.as_ref().unwrap().as_str(), "b");
    assert_eq!(other.over(Transport::Plain1, other.get("/v1/models/r")).await.status, 200);

    servers[0].does(OOPS);
    assert_eq!(replacing.chat(chat("r")).await.error(), (404, "model_not_found".into()));
    assert_eq!(replacing.chat(chat("s")).await.error(), (502, "upstream_error".into()));
    assert_eq!(counts(&servers), [1, 1]);
}

#[tokio::test]
async fn retries_bound_the_attempts_at_a_model_over_all_its_replicas() {
    for (retries, attempts) in [(0, 1), (1, 2)] {
        let yaml = format!(
            "models: [{{name: a, retries: {retries}, $A}}, {{name: b, $B}}]\nroutes: [{{name: r, targets: [a, b]}}]"
        );
        let (world, servers) = start(&yaml, |catalog| {
            let replicas = &mut catalog.models.get_mut("a").unwrap().replicas;
            let more = ["s", "t", "u"]
                .map(|name| wire::catalog::Replica { name: name.parse().unwrap(), ..replicas[0].clone() });
            replicas.extend(more);
        })
        .await;
        servers[0].does(OOPS);
        assert_eq!(world.caller().chat(chat("r")).await.status, 200);
        assert_eq!(counts(&servers), [attempts, 1]);
        assert_eq!(world.caller().chat(chat("a")).await.error(), (502, "upstream_error".into()));
        assert_eq!(counts(&servers), [2 * attempts, 1]);
    }
}

#[tokio::test]
async fn made_up_names_under_a_wildcard_affect_no_other_call_and_no_table() {
    let (world, servers) = start("models: [{name: 'own/*', flat_price: true, retries: 0, $A}]", |catalog| {
        catalog.keys.get_mut("k3").unwrap().models = Some(vec!["own/small-*".parse().unwrap()]);
    })
    .await;
    let _central = world.fund(&fixtures::budget("all", Unit::NanoUsd));
    let caller = world.caller();
    let other = world.caller().with_key("sk-other");
    for (number, client) in [&caller, &other].repeat(6).into_iter().enumerate() {
        servers[0].does(if number < 10 { OOPS } else { Behaviour::Fail(404, "{}") });
        let refused = client.chat(chat(&format!("own/small-junk{number}"))).await;
        assert_eq!(refused.status, if number < 10 { 502 } else { 404 });
    }
    assert_eq!((counts(&servers), world.edge.ejected_instances()), ([12, 0], 0));

    servers[0].does(Behaviour::Complete);
    assert_eq!(header(&caller.chat(chat("own/org/m:8b")).await, "x-portolan-model"), Some("own/org/m:8b"));
    assert_eq!(servers[0].requests()[12]["model"], "org/m:8b");
    assert_eq!(other.chat(chat("own/large")).await.error(), (403, "forbidden".into()));
    assert_eq!(caller.chat(chat("own/../x")).await.error(), (404, "model_not_found".into()));
    assert_eq!(counts(&servers), [13, 0]);

    let receipts = world.receipts(13).await;
    let names = |nth: usize| {
        [&receipts[nth].model, &receipts[nth].requested_model].map(|name| name.as_ref().unwrap().as_str())
    };
    assert_eq!((names(0), names(12)), (["own/*"; 2], ["own/org/m:8b"; 2]));
    let page = caller.over(Transport::Plain1, caller.get("/metrics")).await.text();
    assert!(page.contains(r#"model="own/*""#) && !page.contains("junk") && !page.contains("m:8b"), "{page}");
}

#[tokio::test]
async fn another_region_puts_the_matched_part_in_the_path_and_an_unpriced_wildcard_is_refused() {
    let setup = TwoEdgeSetup::start(
        "price: {input: 0.001, output: 0.01}, output_cap: 9, serving: {probe: false}, request: {chat_path: '/m/{{model}}/chat'}",
    )
    .await;
    let mut catalog = setup.here.edge.snapshots.load().catalog().clone();
    let priced = catalog.models.get("m").unwrap().clone();
    for (name, price) in [("m/*", priced.price.clone()), ("free/*", None)] {
        let name = name.parse::<base::ModelName>().unwrap();
        let upstream_model = Some("v-*".to_owned());
        catalog
            .models
            .insert(name.clone(), wire::catalog::Model { name, upstream_model, price, ..priced.clone() });
    }
    setup.there.install(2, catalog.clone()).await;
    setup.here.install(2, catalog).await;
    let (response, request) =
        setup.exchange(setup.post(PATH, chat("m/a:b")), JSON, super::server::COMPLETION).await;
    assert_eq!((response.status.as_u16(), request.uri().path()), (200, "/m/v-a%3Ab/chat"));
    assert_eq!(setup.receipt(1).await.cost, NanoUsd(37));
    let refused = setup.send(setup.post(PATH, chat("free/x"))).await;
    assert_eq!(refused.error(), (400, "unbounded_cost".into()));
    assert!(refused.text().contains("under its own name"), "{}", refused.text());
}

#[tokio::test]
async fn a_wildcard_serves_and_lists_the_models_of_its_stored_facts_by_their_short_names() {
    let yaml = "models: [{name: 'p/*', flat_price: true, short_names: true, $A}, {name: My+Model, $B}]";
    let budget = Budget { limit: Amount(1_000_000), ..fixtures::budget("all", Unit::NanoUsd) };
    let (world, servers) = start(yaml, |catalog| {
        let mut model = catalog.models.get("p/*").unwrap().clone();
        let facts =
            ModelFacts { price: model.price.take().unwrap(), is_current: true, ..ModelFacts::default() };
        let stored = StoredFacts { models: [("known".to_owned(), facts)].into(), ..StoredFacts::default() };
        Arc::make_mut(&mut model.policy).registry.catalogue.stored = Some(Arc::new(stored));
        catalog.budgets.insert(budget.name.clone(), budget.clone());
        catalog.models.insert(model.name.clone(), model);
    })
    .await;
    let _central = world.fund(&budget);
    let caller = world.caller();
    for (name, status) in
        [("known", 200), ("p/known", 200), ("p/other", 400), ("other", 404), ("My Model", 200)]
    {
        assert_eq!(caller.chat(chat(name)).await.status.as_u16(), status, "{name}");
    }
    assert_eq!(counts(&servers), [2, 1]);
    let listed = caller.over(Transport::Plain1, caller.get("/v1/models")).await.json();
    assert!(listed["data"].as_array().unwrap().iter().any(|one| one["id"] == "known"), "{listed}");
}

#[tokio::test]
async fn strategies_take_turns_prefer_the_cheapest_and_avoid_a_model_with_an_open_stream() {
    let yaml = "models: [{name: a, $A}, {name: b, $B}]
groups: [{name: cheap, models: [a, b], strategy: cheapest}, {name: idle, models: [a, b], strategy: least_outstanding}]
routes: [{name: turns, targets: [a, b], strategy: round_robin}]";
    let (world, servers) = start(yaml, |_| {}).await;
    let caller = world.caller();
    for (name, wanted) in [("turns", [3, 3]), ("cheap", [3, 9])] {
        for _ in 0..6 {
            caller.chat(chat(name)).await;
        }
        assert_eq!(counts(&servers), wanted, "{name}");
    }
    servers[1].does(Behaviour::Hang(&["word"]));
    let _open = caller.open(Transport::Plain1, caller.post(PATH, stream("b"))).await;
    for _ in 0..8 {
        caller.chat(chat("idle")).await;
    }
    assert_eq!(counts(&servers), [11, 10]);
}

/// The models `a` and `b`, where `b` is the substitute of `a` for the tenant of `sk-test`.
fn substituted(fields: &str, when: &str) -> String {
    format!(
        "models: [{{name: a, retries: 0, {fields} $A}}, {{name: b, $B}}]\ntenants: [{{name: acme, substitutes: [{{model: a, with: [b], when: [{when}]}}]}}]"
    )
}

/// The status of a call to `a`, and the substitute that served it.
async fn outcome(world: &TestEdge) -> String {
    let response = world.caller().chat(chat("a")).await;
    format!("{} {}", response.status.as_u16(), header(&response, "x-portolan-model").unwrap_or("-"))
}

#[tokio::test]
async fn a_substitute_serves_only_under_its_conditions_and_only_its_tenant() {
    for (when, fields, second, wanted) in [
        ("failing", "", OOPS, ["200 -", "200 b"]),
        ("limited", "", OOPS, ["200 -", "502 -"]),
        ("limited", "", Behaviour::Fail(429, "{}"), ["200 -", "200 b"]),
        ("failing", "", Behaviour::Fail(429, "{}"), ["200 -", "429 -"]),
        ("failing", "", Behaviour::Fail(400, "{}"), ["200 -", "400 -"]),
        ("limited", "limits: {requests_per_min: 1},", Behaviour::Complete, ["200 -", "200 b"]),
        ("failing", "limits: {requests_per_min: 1},", Behaviour::Complete, ["200 -", "429 -"]),
        ("failing", "status: disabled,", Behaviour::Complete, ["200 b", "200 b"]),
        ("limited", "status: disabled,", Behaviour::Complete, ["404 -", "404 -"]),
        ("always", "", OOPS, ["200 b", "200 b"]),
    ] {
        let (world, servers) = start(&substituted(fields, when), |_| {}).await;
        servers[0].does_in_turn(&[Behaviour::Complete, second]);
        assert_eq!([outcome(&world).await, outcome(&world).await], wanted, "{when} {fields}");
        let before = servers[1].requests().len();
        assert_eq!(
            header(&world.caller().with_key("sk-other").chat(chat("a")).await, "x-portolan-model"),
            None
        );
        assert_eq!(servers[1].requests().len(), before);
    }
}

#[tokio::test]
async fn the_answer_of_a_substitute_is_not_cached() {
    let yaml = substituted("", "failing") + "\nroutes: [{name: r, targets: [a], cache: {ttl_s: 600}}]";
    let (world, servers) = start(&yaml, |_| {}).await;
    world.host.formats().raise(base::level::NEWEST_LEVEL);
    let _central = world.fund(&fixtures::budget("all", Unit::NanoUsd));
    servers[0].does_in_turn(&[OOPS, Behaviour::Complete]);
    for expected in [[1, 1], [2, 1], [2, 1]] {
        assert_eq!(world.caller().chat(chat("r")).await.status, 200);
        assert_eq!(counts(&servers), expected);
    }
}

#[tokio::test]
async fn a_budget_that_cannot_pay_the_model_pays_its_substitute_and_never_for_a_dearer_one() {
    let of_tenant = Budget { limit: Amount(400), ..fixtures::budget("all", Unit::NanoUsd) };
    let of_model = Budget { scope: BudgetScope::Model(None, "a".parse().unwrap()), ..of_tenant.clone() };
    let dearer = substituted("", "failing").replace("$A", "$C").replace("$B", "$A").replace("$C", "$B");
    for (yaml, budget, wanted) in [
        (substituted("", "out_of_budget"), &of_tenant, "200 b"),
        (substituted("", "out_of_budget"), &of_model, "200 b"),
        (substituted("", "failing"), &of_tenant, "402 -"),
        (substituted("", "failing"), &of_model, "402 -"),
        (dearer, &of_tenant, "200 -"),
    ] {
        let (world, servers) =
            start(&yaml, |catalog| drop(catalog.budgets.insert(budget.name.clone(), budget.clone()))).await;
        let _central = world.fund(budget);
        let settled =
            stage::until(async || Some(outcome(&world).await).filter(|outcome| outcome != "503 -")).await;
        assert_eq!((settled.as_str(), servers[0].requests().len()), (wanted, 0), "{yaml}");
    }
}

#[tokio::test]
async fn no_substitute_widens_a_key_or_the_residency() {
    let (world, servers) = start(&substituted("", "always"), |catalog| {
        catalog.keys.get_mut("k1").unwrap().models = Some(vec!["a".parse().unwrap()]);
    })
    .await;
    assert_eq!((outcome(&world).await.as_str(), counts(&servers)), ("403 -", [0, 0]));
    let resident = substituted("", "always").replace("name: acme,", "name: acme, residency: [here],");
    let (world, _servers) = start(&resident, |catalog| {
        catalog.models.get_mut("b").unwrap().replicas[0].region = "there".parse().unwrap();
    })
    .await;
    assert_eq!(world.caller().chat(chat("a")).await.error(), (403, "residency_denied".into()));
}

#[tokio::test]
async fn a_scenario_restricts_models_and_cannot_be_left_out_or_made_up() {
    let yaml = "models: [{name: a, retries: 0, $A}, {name: b, $B}, {name: 'w/*', flat_price: true, $B}]
routes: [{name: r, targets: [a, b]}, {name: s, targets: [a], last_resort: b}]
tenants:
  - name: acme
    substitutes: [{model: a, with: [b]}]
    scenarios: [{name: small, models: [b, w/x]}, {name: large, models: [a]}]";
    let (world, servers) = start(yaml, |_| {}).await;
    let caller = world.caller();
    let status = async |scenario: &str, model: &str| {
        let request = with(caller.post(PATH, chat(model)), "x-portolan-scenario", scenario);
        caller.over(Transport::Plain1, request).await.status.as_u16()
    };
    assert_eq!(caller.chat(chat("b")).await.error(), (403, "forbidden".into()));
    assert_eq!(
        [status("made-up", "b").await, status("small", "a").await, status("small", "w/y").await],
        [403; 3]
    );
    assert_eq!([status("small", "r").await, status("small", "w/x").await], [200; 2]);
    servers[0].does(OOPS);
    assert_eq!([status("large", "a").await, status("large", "s").await], [502; 2]);
    assert_eq!(counts(&servers), [2, 2]);
    for (name, status) in [("a", 200), ("r", 200), ("tiny", 404)] {
        let listed = caller.over(Transport::Plain1, caller.get(&format!("/v1/models/{name}"))).await;
        assert_eq!(listed.status, status, "{name}");
    }
}
