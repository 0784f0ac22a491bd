//! The routing decision in debug output and in the answer to a route query (REQ NB-10, RTE-5).

use base::{Amount, Epoch, Unit};
use runtime::{AbortOnDrop, Host};
use serde_json::{Value, json};
use test_kit::{TestResponse, fixtures};
use wire::catalog::{Budget, BudgetScope};
use wire::explain::{AccountBalance, RouteQuery};

use super::caller::Transport;
use super::server::{Behaviour, MockServer};
use super::stage::{self, until};
use super::world::TestEdge;

const CHAT: &str = r#"{"model":"chat","messages":[{"role":"user","content":"hi"}]}"#;

#[tokio::test]
async fn the_header_and_a_query_give_the_same_reasons_and_the_query_uses_nothing() {
    let server = MockServer::start(&Host::real(), Behaviour::Complete).await;
    let (world, _central) = start(&server, fixtures::budget("day", Unit::OutputTokens)).await;
    let mut catalog = world.edge.snapshots.load().catalog().clone();
    catalog.keys.get_mut("k1").unwrap().limits.requests_per_min = Some(1);
    world.install(2, catalog).await;

    let explained = explained(&world, query()).await;
    assert_eq!(explained, self::explained(&world, query()).await);
    assert_eq!((server.requests().len(), world.in_progress()), (0, 0));
    assert_eq!((&explained["model"], &explained["served_by"]), (&json!("good"), &json!("local")));

    let told = debug(&send(&world, CHAT).await);
    assert_eq!(
        (&told["route"], &told["group"], &told["model"]),
        (&json!("chat"), &json!("any"), &json!("good"))
    );
    let [uncapped, cheap, good] = [0, 1, 2].map(|at| &told["candidates"][at]);
    assert_eq!(uncapped["excluded"]["code"], "unbounded_cost");
    assert!(uncapped["excluded"]["detail"].as_str().unwrap().contains("`output_cap`"), "{uncapped}");
    assert_eq!(
        *cheap,
        json!({"model": "cheap", "group": "any", "rank": 2, "score": 0.4, "terms": {"quality": 0.4}})
    );
    assert_eq!((&good["rank"], &good["score"]), (&json!(1), &json!(0.95)));
    assert_eq!(
        (&told["choices"][0]["region"], &told["choices"][0]["reason"]["code"]),
        (&json!("here"), &json!("only"))
    );
    let budget = &told["budgets"][0];
    assert_eq!(
        (&budget["budget"], &budget["hold"], &budget["lease"]),
        (&json!("day"), &json!(64), &json!("waited"))
    );
    assert!(budget["waited_us"].as_u64().unwrap() > 0, "{budget}");
    for field in ["route", "group", "candidates", "choices"] {
        assert_eq!(explained[field], told[field], "{field}");
    }
    assert_eq!(self::explained(&world, query()).await["error"]["code"], "rate_limited");
}

#[tokio::test]
async fn a_refusal_names_its_budget_and_a_query_learns_of_it_from_centrals_balance() {
    let server = MockServer::start(&Host::real(), Behaviour::Complete).await;
    let budget = Budget { limit: Amount(10), ..fixtures::budget("day", Unit::OutputTokens) };
    let (world, _central) = start(&server, budget.clone()).await;
    assert_eq!(world.queries.explain(query()).await.unwrap().accounts, [budget.id]);
    let balance = |spent| AccountBalance { account: budget.id, limit: Amount(1_000), spent: Amount(spent) };
    for (spent, code) in [(936, Value::Null), (937, json!("budget_exceeded"))] {
        let answer = explained(&world, RouteQuery { balances: vec![balance(spent)], ..query() }).await;
        assert_eq!(answer["error"]["code"], code, "{answer}");
    }
    let refused = send(&world, CHAT).await;
    assert_eq!((refused.status.as_u16(), &debug(&refused)["budgets"][0]["lease"]), (402, &json!("refused")));
}

#[tokio::test]
async fn a_client_does_not_see_the_credit_of_a_budget_that_tenants_share() {
    let server = MockServer::start(&Host::real(), Behaviour::Complete).await;
    let scope = BudgetScope::Model(None, "any".parse().unwrap());
    let (world, _central) =
        start(&server, Budget { scope, ..fixtures::budget("all", Unit::OutputTokens) }).await;
    let told = debug(&send(&world, CHAT).await);
    assert_eq!((&told["budgets"][0]["hold"], told["budgets"][0].get("free")), (&json!(64), None));
    assert!(explained(&world, query()).await["budgets"][0]["free"].is_u64());
}

#[tokio::test]
async fn two_hundred_candidates_fit_the_header_and_the_cut_ones_are_counted() {
    let server = MockServer::start(&Host::real(), Behaviour::Words(&["a"])).await;
    let names: Vec<_> = (0..200).map(|number| format!("a-model-with-a-long-name-{number}")).collect();
    let models = names.iter().enumerate().map(|(number, name)| {
        let operation = if number % 2 == 0 { "embeddings" } else { "chat" };
        model(name, &format!("operations: [{operation}]"), &server)
    });
    let yaml = format!(
        "models: [{}]\ngroups: [{{name: chat, models: [{}], score: {{latency: 1, health: 1, queue: 1}}}}]",
        models.collect::<Vec<_>>().join(", "),
        names.join(", ")
    );
    let world = TestEdge::start(&server.url, |_, catalog| *catalog = stage::catalog(&yaml)).await;
    let stream = send(&world, &CHAT.replace("}]}", "}],\"stream\":true}")).await;
    assert!(stream.headers["x-portolan-debug"].len() <= 2_816);
    let told = debug(&stream);
    let listed = told["candidates"].as_array().unwrap();
    let omitted = ["candidates", "excluded_operation"].map(|kind| told["omitted"][kind].as_u64().unwrap());
    assert_eq!(listed.len() as u64 + omitted[0] + omitted[1], 200);
    assert!(listed.iter().any(|one| one["model"] == told["model"] && one["terms"].is_object()), "{told}");
    assert!(listed.iter().any(|one| one["excluded"]["detail"] == "does not offer chat"), "{told}");
    let text = stream.text();
    let comment = text.lines().find_map(|line| line.strip_prefix(": portolan ")).unwrap();
    assert_eq!(serde_json::from_str::<Value>(comment).unwrap()["candidates"].as_array().unwrap().len(), 200);
}

#[tokio::test]
async fn a_query_takes_any_apis_path_and_says_what_is_wrong_with_a_bad_one() {
    let server = MockServer::start(&Host::real(), Behaviour::Complete).await;
    let world = TestEdge::start(&server.url, |_, _| {}).await;
    let at = |path: &str| RouteQuery { model: "tiny".into(), path: Some(path.into()), ..query() };
    for path in ["/v1/messages", "/v1/responses", "/v1/embeddings", "/v1beta/models/x:generateContent"] {
        let answer = explained(&world, at(path)).await;
        assert_eq!(answer["model"], "tiny", "{answer}");
    }
    assert_eq!(explained(&world, query()).await["error"]["code"], "model_not_found");
    assert!(world.queries.explain(at("/healthz")).await.unwrap_err().contains("not the path of a request"));
    let abroad = RouteQuery { country: Some("Germany".into()), ..query() };
    assert!(world.queries.explain(abroad).await.unwrap_err().contains("two-letter"));
}

fn model(name: &str, fields: &str, server: &MockServer) -> String {
    format!("{{name: {name}, {fields}, replicas: [{{name: a, region: here, url: '{}'}}]}}", server.url)
}

/// An edge whose route `chat` leads to a model without an output cap, and then to a scored group.
async fn start(server: &MockServer, budget: Budget) -> (TestEdge, AbortOnDrop<()>) {
    let yaml = format!(
        "models: [{}, {}, {}]\n\
         groups: [{{name: any, models: [{{model: cheap, quality: 40}}, {{model: good, quality: 95}}], score: {{quality: 1}}}}]\n\
         routes: [{{name: chat, targets: [uncapped, any]}}]",
        model("uncapped", "operations: [chat]", server),
        model("cheap", "output_cap: 64", server),
        model("good", "output_cap: 64", server)
    );
    let world = TestEdge::start(&server.url, |_, catalog| {
        *catalog = stage::catalog(&yaml);
        catalog.budgets.insert(budget.name.clone(), budget.clone());
    })
    .await;
    let central = world.fund(&budget);
    (world, central)
}

/// Asks with debug output, again if the disk was too slow to record credit.
async fn send(world: &TestEdge, body: &str) -> TestResponse {
    let caller = world.caller();
    until(async || {
        let request = caller.post("/v1/chat/completions?debug=true", body.to_owned());
        Some(caller.over(Transport::Plain1, request).await).filter(|response| response.status != 503)
    })
    .await
}

fn debug(response: &TestResponse) -> Value {
    serde_json::from_slice(response.headers["x-portolan-debug"].as_bytes()).unwrap()
}

fn query() -> RouteQuery {
    RouteQuery {
        key: fixtures::hash("sk-test"),
        model: "chat".into(),
        path: None,
        headers: Vec::new(),
        body: None,
        country: None,
        at: None,
        epoch: Epoch::default(),
        balances: Vec::new(),
    }
}

async fn explained(world: &TestEdge, query: RouteQuery) -> Value {
    serde_json::from_str(&world.queries.explain(query).await.unwrap().json).unwrap()
}
