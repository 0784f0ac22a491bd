//! Routing rules, from the client's request to the model server.

mod tags;

use std::collections::BTreeSet;

use base::{Amount, Unit};
use central_core::yaml::{self, SourceFile};
use runtime::Host;
use serde_json::{Value, json};
use test_kit::{TestResponse, fixtures};
use wire::catalog::rollout::{CanaryRollout, CheckSettings};
use wire::catalog::{Budget, Catalog, Change, Window};

use super::caller::Transport;
use super::server::{Behaviour, MockServer};
use super::stage::{self, until, with};
use super::world::TestEdge;

const PATH: &str = "/v1/chat/completions";
const OOPS: Behaviour = Behaviour::Fail(500, "{}");

/// A request for the route `r` in each client API, with an output cap of 900 tokens.
const REQUESTS: [(&str, &str); 4] = [
    (PATH, r#"{"model":"r","max_completion_tokens":900,"messages":[{"role":"user","content":"hi"}]}"#),
    ("/v1/responses", r#"{"model":"r","max_output_tokens":900,"input":"hi"}"#),
    ("/v1/messages", r#"{"model":"r","max_tokens":900,"messages":[{"role":"user","content":"hi"}]}"#),
    (
        "/v1beta/models/r:generateContent",
        r#"{"contents":[{"parts":[{"text":"hi"}]}],"generationConfig":{"maxOutputTokens":900}}"#,
    ),
];

/// One edge, and one server for all models.
struct Setup {
    world: TestEdge,
    server: MockServer,
}

impl Setup {
    /// `route` holds further fields of the route `r`, whose own target is `cheap`.
    async fn start(route: &str, adjust: impl FnOnce(&mut Catalog)) -> Self {
        let server = MockServer::start(&Host::real(), Behaviour::Complete).await;
        let model = |name: &str, fields: &str, region: &str| {
            format!(
                "{{name: {name}, {fields}, replicas: [{{name: a, region: {region}, url: '{}'}}]}}",
                server.url
            )
        };
        let models = [
            model(
                "cheap",
                "quality: 30, operations: [chat, embeddings], price: {input: 1, output: 1}",
                "here",
            ),
            model(
                "good",
                "quality: 90, operations: [chat, embeddings], price: {input: 100, output: 100}",
                "here",
            ),
            model("spare", "price: {input: 1, output: 1}", "here"),
            model("abroad", "context: 9000", "there"),
        ];
        let yaml = format!(
            "models: [{}]\ngroups: [{{name: both, models: [good, spare]}}]\nroutes: [{{name: r, aliases: [alias], targets: [cheap], {route}}}]",
            models.join(", ")
        );
        let mut catalog = stage::catalog(&yaml);
        adjust(&mut catalog);
        Self { world: TestEdge::start(&server.url, |_, own| *own = catalog).await, server }
    }

    async fn post(&self, path: &str, body: &str, headers: &[(&'static str, &'static str)]) -> TestResponse {
        let caller = self.world.caller();
        let request = caller.post(path, body.to_owned());
        let request = headers.iter().fold(request, |request, (name, value)| with(request, name, value));
        caller.over(Transport::Plain1, request).await
    }

    /// The model that serves a chat completion with these headers.
    async fn served(&self, headers: &[(&'static str, &'static str)]) -> Value {
        let response = self.post(PATH, REQUESTS[0].1, headers).await;
        assert_eq!(response.status, 200, "{}", response.text());
        self.last()["model"].clone()
    }

    fn last(&self) -> Value {
        self.server.requests().pop().unwrap()
    }

    async fn metrics(&self) -> String {
        self.world.caller().over(Transport::Plain1, self.world.caller().get("/metrics")).await.text()
    }
}

#[tokio::test]
async fn the_documented_rules_do_what_the_page_says() {
    let page = include_str!("../../../docs/reference/rules.md");
    let mut text = page.split("```").find_map(|block| block.strip_prefix("yaml rules")).unwrap().to_owned();
    let mut servers = Vec::new();
    for port in 8001..=8003 {
        let server = MockServer::start(&Host::real(), Behaviour::Complete).await;
        text = text.replace(&format!("\"http://127.0.0.1:{port}\""), &format!("\"{}\"", server.url));
        servers.push(server);
    }
    let source = SourceFile { name: "rules.md".into(), text: text.replace("region: local", "region: here") };
    let mut catalog = Catalog::default();
    let parsed = yaml::read(&[source], &catalog, &BTreeSet::new(), &|secret| {
        fixtures::hash(str::from_utf8(secret).unwrap())
    })
    .unwrap();
    parsed.objects.into_iter().for_each(|object| catalog.apply(Change::Put(object)));
    let world = TestEdge::start(&servers[0].url, |_, own| *own = catalog).await;
    let [paid, free] = ["replace-with-a-random-secret-1", "replace-with-a-random-secret-2"]
        .map(|key| world.caller().with_key(key));
    let body = |content: Value, cap: u64| {
        let messages = json!([{"role": "user", "content": content}]);
        json!({"model": "chat", "messages": messages, "max_tokens": cap, "metadata": {"task": "analysis"}})
            .to_string()
    };
    let counts = || servers.iter().map(|server| server.requests().len()).collect::<Vec<_>>();

    for _ in 0..6 {
        let request = with(paid.post(PATH, body(json!("hi"), 9)), "x-data-class", "confidential");
        assert_eq!(paid.over(Transport::Plain1, request).await.status, 200);
    }
    assert_eq!(counts(), [0, 6, 0]);

    assert_eq!(free.chat(body(json!("free"), 4_000)).await.status, 200);
    let is_capped = |asked: &Value| asked["messages"][0]["content"] == "free" && asked["max_tokens"] == 256;
    assert!(servers.iter().flat_map(MockServer::requests).any(|asked| is_capped(&asked)));
    let denied =
        free.chat(body(json!([{"type": "image_url", "image_url": {"url": "https://a.example/b"}}]), 9)).await;
    assert_eq!(denied.error(), (403, "rule_denied".into()));
    assert!(denied.text().contains("Images need a paid plan."));

    // At $15 per million, 4,000 output tokens pass `max_cost`.
    for cap in [100, 4_000] {
        assert_eq!(paid.chat(body(json!("hi"), cap)).await.status, 200);
    }
    assert_eq!((counts()[2], counts().iter().sum::<usize>()), (1, 9));
    let records = world.records(10).await;
    let count = |rule: &str| records.iter().filter(|record| record["rule"] == rule).count();
    assert_eq!(["confidential", "free", "free-images", "hard"].map(count), [6, 1, 1, 2]);
}

#[tokio::test]
async fn conditions_read_the_request_and_a_missing_field_is_counted() {
    let when = [
        r#"request.headers["x-tier"] == "a, b" && request.query.q == "x y/" && request.path == "/v1/messages""#,
        r#"request.api == "anthropic" && request.operation == "chat" && request.model == "alias" && !request.stream"#,
        r#"request.priority == "batch" && request.max_tokens == 900 && request.body.system == "Be brief.""#,
        r#"prompt.tokens > 0 && prompt.tokens < 20 && prompt.bytes > 80 && prompt.messages == 2 && !prompt.has_tools"#,
        r#"prompt.modalities == ["text"] && caller.tenant + caller.app + caller.key == "acmewebk1""#,
        r#"caller.scenario == "eval" && !has(caller.country) && !has(caller.environment) && time.hour < 24"#,
    ];
    let rules = format!("rules: [{{name: all, when: '{}', targets: [good]}}]", when.join(" && "));
    let setup = Setup::start(&rules, |_| {}).await;
    let body = REQUESTS[2].1.replace(r#""r""#, r#""alias","system":"Be brief.""#);
    let caller = setup.world.caller();
    for (has_tier, expected) in [(true, "good"), (false, "cheap")] {
        let request =
            with(caller.post("/v1/messages?p&q=x+y%2F", body.clone()), "x-portolan-scenario", "eval");
        let mut request = with(request, "x-portolan-priority", "batch");
        for tier in ["a", "a", "b"].into_iter().filter(|_tier| has_tier) {
            request.headers_mut().append("x-tier", tier.parse().unwrap());
        }
        assert_eq!(caller.over(Transport::Plain1, request).await.status, 200);
        assert_eq!(setup.last()["model"], expected);
    }
    let page = setup.metrics().await;
    assert!(page.contains(r#"portolan_rule_matches_total{route="r",rule="all"} 1"#), "{page}");
    assert!(page.contains(r#"portolan_rule_errors_total{route="r",rule="all",reason="missing_field"} 1"#));
}

#[tokio::test]
async fn overrides_reach_the_upstream_from_every_api_and_are_inside_the_hold() {
    let rules = "rules: [
        {name: large, when: '\"x-large\" in request.headers', parameters: {max_tokens: 5000000}},
        {name: small, parameters: {max_tokens: 20, temperature: 0.25, top_p: 0.5, reasoning_effort: low}}]";
    let budget =
        Budget { limit: Amount(500), window: Window::Total, ..fixtures::budget("all", Unit::OutputTokens) };
    let setup =
        Setup::start(rules, |catalog| drop(catalog.budgets.insert(budget.name.clone(), budget.clone())))
            .await;
    let _central = setup.world.fund(&budget);
    for (path, body) in REQUESTS {
        until(async || (setup.post(path, body, &[]).await.status == 200).then_some(())).await;
        let asked = setup.last();
        let cap = asked.get("max_completion_tokens").unwrap_or_else(|| &asked["max_tokens"]);
        let sent = json!([cap, asked["temperature"], asked["top_p"], asked["reasoning_effort"]]);
        assert_eq!(sent, json!([20, 0.25, 0.5, "low"]), "{path}");
    }
    // The budget sees the override, not the client's cap of 1, and lowers it to what is left.
    let lowered = setup.post(PATH, &REQUESTS[0].1.replace("900", "1"), &[("x-large", "1")]).await;
    let cap = setup.last()["max_completion_tokens"].as_u64().unwrap();
    assert!(lowered.status == 200 && (21..=500).contains(&cap), "{cap}");
}

#[tokio::test]
async fn a_denial_has_the_shape_of_the_clients_api_and_reaches_no_upstream() {
    let setup =
        Setup::start("last_resort: spare, rules: [{name: closed, deny: Come back later.}]", |_| {}).await;
    let counting = ("/v1/messages/count_tokens", REQUESTS[2].1);
    for (path, body) in REQUESTS.into_iter().chain([counting]) {
        let denied = setup.post(path, body, &[]).await;
        let message = "The routing rule closed denies this request: Come back later.";
        assert_eq!(
            (denied.status.as_u16(), &denied.json()["error"]["message"]),
            (403, &json!(message)),
            "{path}"
        );
        assert_eq!(denied.json()["type"] == "error", path.starts_with("/v1/messages"));
    }
    assert!(setup.server.requests().is_empty());
}

#[tokio::test]
async fn a_rule_sends_a_key_only_to_models_that_it_reaches_without_rules() {
    let rules = "rules: [{name: best, targets: [good], exceptions: [next_rule]}, {name: next, targets: [both, cheap]}]";
    for (listed, expected) in [(&["r"][..], "cheap"), (&["r", "spare"], "spare"), (&["r", "both"], "good")] {
        let models = Some(listed.iter().map(|name| name.parse().unwrap()).collect());
        let setup = Setup::start(rules, |catalog| catalog.keys.get_mut("k1").unwrap().models = models).await;
        assert_eq!(setup.served(&[]).await, expected);
        let response = setup.post(PATH, REQUESTS[0].1, &[("x-portolan-debug", "true")]).await;
        let debug = response.headers["x-portolan-debug"].to_str().unwrap();
        assert_eq!(debug.contains("best matches but is skipped"), expected != "good", "{debug}");
    }
}

#[tokio::test]
async fn a_rule_leaves_neither_the_residency_nor_the_embedding_space() {
    let rules = "rules: [{name: far, targets: [abroad], exceptions: [next_rule]},
        {name: near, targets: [good], exceptions: [next_rule]}]";
    let setup = Setup::start(rules, |catalog| {
        let source = stage::catalog("---\ntenants: [{name: acme, residency: [here]}]");
        catalog.tenants = source.tenants;
    })
    .await;
    assert_eq!(setup.served(&[]).await, "good");
    assert_eq!(setup.post("/v1/embeddings", r#"{"model":"r","input":"hi"}"#, &[]).await.status, 200);
    assert_eq!(setup.last()["model"], "cheap");
}

#[tokio::test]
async fn constraints_exclude_targets_and_the_last_resort() {
    let rule = |name: &str, action: &str| {
        format!("{{name: {name}, when: 'request.headers.x == \"{name}\"', {action}}}")
    };
    let rules = [
        rule("quality", "targets: [cheap, good], min_quality: 80, exceptions: [last_resort]"),
        rule("perfect", "min_quality: 100"),
        rule("cost", "targets: [good, cheap], max_cost: 0.01, exceptions: [last_resort]"),
        rule("free", "max_cost: 0"),
    ];
    let setup = Setup::start(&format!("last_resort: spare, rules: [{}]", rules.join(", ")), |_| {}).await;
    assert_eq!(setup.served(&[("x", "quality")]).await, "good");
    assert_eq!(setup.served(&[("x", "cost")]).await, "cheap");
    for (name, hint) in [("perfect", "a quality of 100"), ("free", "Lower max_tokens")] {
        let refused = setup.post(PATH, REQUESTS[0].1, &[("x", name)]).await;
        assert!(
            refused.error() == (403, "rule_denied".into()) && refused.text().contains(hint),
            "{}",
            refused.text()
        );
    }
    setup.server.does(OOPS);
    for (name, reaches_spare) in [("quality", false), ("cost", true)] {
        assert!(setup.post(PATH, REQUESTS[0].1, &[("x", name)]).await.status.is_server_error());
        // A health probe of a model that failed may be the last request.
        assert_eq!(setup.server.requests().iter().any(|asked| asked["model"] == "spare"), reaches_spare);
    }
}

#[tokio::test]
async fn constraints_hold_for_a_tenants_substitutes() {
    let rules = "rules: [
        {name: quality, when: 'has(request.headers.q)', min_quality: 20},
        {name: cost, when: 'has(request.headers.c)', max_cost: 0.01}]";
    for (substitute, refused, allowed) in [("spare", "q", "c"), ("good", "c", "q")] {
        let tenants = format!(
            "---\nmodels: [{{name: cheap, $R}}, {{name: {substitute}, $R}}]
tenants: [{{name: acme, substitutes: [{{model: cheap, with: [{substitute}], when: [always]}}]}}]"
        );
        let tenants = tenants.replace("$R", "replicas: [{name: a, region: here, url: 'http://127.0.0.1:1'}]");
        let setup = Setup::start(rules, |catalog| catalog.tenants = stage::catalog(&tenants).tenants).await;
        let response = setup.post(PATH, REQUESTS[0].1, &[(refused, "1")]).await;
        assert_eq!(response.error(), (403, "rule_denied".into()), "{substitute}");
        assert!(setup.server.requests().is_empty());
        assert_eq!(setup.served(&[(allowed, "1")]).await, substitute);
    }
}

#[tokio::test]
async fn min_quality_keeps_a_request_from_an_unrated_canary() {
    let rules = "rules: [{name: quality, when: 'has(request.headers.q)', min_quality: 20}]";
    let setup = Setup::start(rules, |catalog| {
        let rollout = CanaryRollout {
            name: "next".parse().unwrap(),
            seed: 7,
            canary: "spare".parse().unwrap(),
            scope: None,
            tenants: vec!["acme".parse().unwrap()],
            share: 0,
            period: 0,
            is_promoted: false,
            checks: CheckSettings::default(),
        };
        let policy = std::sync::Arc::make_mut(&mut catalog.models.get_mut("cheap").unwrap().policy);
        policy.rollouts = vec![rollout.into()];
    })
    .await;
    assert_eq!([setup.served(&[]).await, setup.served(&[("q", "1")]).await], ["spare", "cheap"]);
}

#[tokio::test]
async fn a_budget_leaves_out_the_models_that_its_rest_cannot_pay() {
    // 900 output tokens cost 900,000 nano-dollars at `cheap`, and 90,000,000 at `good`.
    for (limit, model, is_lowered) in
        [(400_000_000, "good", false), (40_000_000, "cheap", false), (800_000, "cheap", true)]
    {
        let budget =
            Budget { limit: Amount(limit), window: Window::Total, ..fixtures::budget("all", Unit::NanoUsd) };
        let setup = Setup::start("rules: [{name: best, targets: [good, cheap]}]", |catalog| {
            drop(catalog.budgets.insert(budget.name.clone(), budget.clone()));
        })
        .await;
        let _central = setup.world.fund(&budget);
        let response = until(async || {
            Some(setup.post(PATH, REQUESTS[0].1, &[]).await).filter(|response| response.status != 503)
        })
        .await;
        assert_eq!(response.status, 200, "{limit}: {}", response.text());
        let asked = setup.last();
        assert_eq!((&asked["model"], asked["max_completion_tokens"] != 900), (&json!(model), is_lowered));
    }
}

#[tokio::test]
async fn the_debug_header_names_an_ignored_timeout_header_and_parameter() {
    let setup = Setup::start("rules: [{name: fixed, parameters: {seed: 7}}]", |_| {}).await;
    let (path, body) = REQUESTS[2];
    let response = setup.post(path, body, &[("x-portolan-debug", "true"), ("x-portolan-timeout", "1")]).await;
    let debug = response.headers["x-portolan-debug"].to_str().unwrap();
    assert!(
        debug.contains("x-portolan-timeout is unknown") && debug.contains("seed to 7 (left out"),
        "{debug}"
    );
}

#[tokio::test]
async fn a_cached_response_is_not_served_under_other_parameters() {
    let rules = "stale_if_error_s: 60, rules: [{name: cold, when: 'has(request.headers.x)', parameters: {temperature: 0}}]";
    let setup = Setup::start(rules, |_| {}).await;
    setup.served(&[("x", "1")]).await;
    setup.server.does(OOPS);
    until(async || (setup.post(PATH, REQUESTS[0].1, &[("x", "1")]).await.status == 200).then_some(())).await;
    assert!(setup.post(PATH, REQUESTS[0].1, &[]).await.status.is_server_error());
}

#[tokio::test]
async fn a_rule_follows_the_remaining_budget() {
    let budget =
        Budget { limit: Amount(10_000_000), window: Window::Total, ..fixtures::budget("all", Unit::NanoUsd) };
    let rules = "rules: [{name: low, when: budget.remaining_usd < 0.01 && budget.remaining_share > 0.5, targets: [spare]}]";
    let setup =
        Setup::start(rules, |catalog| drop(catalog.budgets.insert(budget.name.clone(), budget.clone())))
            .await;
    let _central = setup.world.fund(&budget);
    until(async || {
        let is_served = setup.post(PATH, REQUESTS[0].1, &[]).await.status == 200;
        (is_served && setup.last()["model"] == "spare").then_some(())
    })
    .await;
    assert_eq!(setup.server.requests()[0]["model"], "cheap");
}

#[tokio::test]
async fn a_denial_names_the_field_that_the_request_lacks() {
    let rules = r#"rules: [
        {name: debug, when: 'request.headers["x-debug"] == "1"', deny: No debugging.},
        {name: team, when: 'request.headers["x-team"] != "research"', deny: Only research.},
        {name: free, when: 'caller.labels.plan == "free"', rules: [{name: late, when: '"x-late" in request.headers', deny: Pay.}]}]"#;
    let setup = Setup::start(rules, |_| {}).await;
    let research = ("x-team", "research");
    for (headers, message) in [
        (
            &[][..],
            r#"team denies this request, because request.headers["x-team"] is missing: Only research."#,
        ),
        (&[("x-team", "sales")], "team denies this request: Only research."),
        (
            &[research, ("x-late", "1")],
            r#"late denies this request, because caller.labels["plan"] is missing: Pay."#,
        ),
    ] {
        let denied = setup.post(PATH, REQUESTS[0].1, headers).await;
        assert_eq!(denied.json()["error"]["message"], format!("The routing rule {message}"));
    }
    assert!(setup.server.requests().is_empty());
    assert_eq!(setup.served(&[research]).await, "cheap");
}

#[tokio::test]
async fn an_edge_that_cannot_compile_a_rule_skips_it_only_if_that_is_allowed() {
    for (action, expected) in [
        ("targets: [spare], exceptions: [next_rule]", Some("good")),
        ("targets: [spare]", None),
        ("deny: Closed.", None),
    ] {
        let rules = format!("rules: [{{name: newer, {action}}}, {{name: next, targets: [good]}}]");
        let setup = Setup::start(&rules, |catalog| {
            let policy = std::sync::Arc::make_mut(&mut catalog.routes.get_mut("r").unwrap().policy);
            policy.rules.rules[0].when = Some("request.future()".to_owned());
        })
        .await;
        match expected {
            Some(model) => assert_eq!(setup.served(&[]).await, model),
            None => {
                assert_eq!(setup.post(PATH, REQUESTS[0].1, &[]).await.error(), (403, "rule_denied".into()));
            }
        }
        assert!(setup.metrics().await.contains(r#"rule="newer",reason="invalid"} 1"#));
    }
}

#[tokio::test]
async fn each_target_gets_its_own_parameters_in_every_api_and_after_a_failover() {
    let rules = "rules: [{name: split, parameters: {temperature: 1.5, top_p: 0.5}, targets: [
        {model: cheap, parameters: {temperature: 0.25}}, {model: both, parameters: {max_tokens: 20}}]}]";
    for (path, body) in REQUESTS {
        let setup = Setup::start(rules, |_| {}).await;
        setup.server.does_in_turn(&[Behaviour::Fail(403, "{}"), Behaviour::Complete]);
        assert_eq!(setup.post(path, body, &[]).await.status, 200);
        let sent = setup.server.requests().into_iter().map(|asked| {
            let cap = asked.get("max_completion_tokens").unwrap_or_else(|| &asked["max_tokens"]);
            json!([asked["model"], asked["temperature"], asked["top_p"], cap])
        });
        assert_eq!(
            sent.collect::<Value>(),
            json!([["cheap", 0.25, 0.5, 900], ["good", 1.5, 0.5, 20]]),
            "{path}"
        );
    }
}

#[tokio::test]
async fn the_cost_bound_at_a_target_has_that_targets_cap() {
    let rules = "rules: [{name: capped, max_cost: 0.05, targets: [
        {model: cheap, parameters: {max_tokens: 5000000}}, {model: good, parameters: {max_tokens: 20}}]}]";
    assert_eq!(Setup::start(rules, |_| {}).await.served(&[]).await, "good");
}

#[tokio::test]
async fn stored_turns_stay_where_a_rule_confined_them() {
    let rules = "rules: [
        {name: secret, when: 'has(request.headers.s)', targets: [good]},
        {name: liked, when: 'has(request.headers.l)', targets: [good], exceptions: [next_rule]},
        {name: short, when: 'prompt.messages < 2', targets: [spare]}]";
    let next = |model: &str, earlier: &TestResponse| {
        assert_eq!(earlier.status, 200, "{}", earlier.text());
        json!({"model": model, "input": "more", "previous_response_id": earlier.json()["id"]}).to_string()
    };
    let setup = Setup::start(rules, |_| {}).await;
    let (path, body) = REQUESTS[1];
    let first = setup.post(path, body, &[("s", "1")]).await;
    let second = setup.post(path, &next("good", &first), &[]).await;
    let item = json!({"type": "item_reference", "id": second.json()["output"][0]["id"]});
    let by_item = json!({"model": "cheap", "input": [item, {"role": "user", "content": "more"}]});
    for later in [next("r", &first), next("cheap", &second), by_item.to_string()] {
        assert_eq!(setup.post(path, &later, &[]).await.error(), (403, "rule_denied".into()), "{later}");
    }
    assert_eq!(setup.post(path, &next("r", &second), &[("s", "1")]).await.status, 200);
    assert!(setup.server.requests().iter().all(|asked| asked["model"] == "good"));

    for (header, model) in [("l", "good"), ("other", "spare")] {
        let earlier = setup.post(path, body, &[(header, "1")]).await;
        assert_eq!(setup.last()["model"], model);
        assert_eq!(setup.post(path, &next("r", &earlier), &[]).await.status, 200);
        assert_eq!(setup.last()["model"], "cheap");
    }
}
