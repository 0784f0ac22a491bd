//! Tests attempts that a provider processes but whose responses never arrive. The provider's budgets pay for each and
//! are not overspent by retries; clients pay only for the attempt that answered.

use serde_json::{Value, json};
use test_kit::TestResponse;
use tests::configure::TenantConfig;
use tests::faulty::{FaultyUpstream, UpstreamFault};
use tests::mesh::Mesh;
use tests::until::until;

const CENT: u64 = 10_000_000;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_attempts_are_paid_by_the_providers_budgets_until_those_are_spent() {
    let mesh = Mesh::start(env!("CARGO_BIN_EXE_node"));
    assert!(!mesh.operate(&["budgets"]).unwrap().contains("1970-"), "windows are today's before any call");
    for (name, fault, scope, attempts, billed) in [
        ("account", UpstreamFault::Silent, "", 2, 2),
        ("waste", UpstreamFault::Html, ", overhead: true", 2, 2),
        ("refused", UpstreamFault::Status500, "", 3, 0),
    ] {
        let provider = FaultyUpstream::start().await;
        let own = FaultyUpstream::start().await;
        let story = TenantConfig::new(name).with(&catalog(name, fault, scope, (&provider, &own)));
        story.apply(&mesh);
        // Until credit and links are there, calls pass the provider over.
        let request = until("a call that tries the provider", async || {
            let request = call(&mesh, &story, name).await?;
            (provider.calls() >= attempts).then_some(request)
        })
        .await;
        if billed > 0 {
            call(&mesh, &story, name).await.unwrap();
            assert_eq!(provider.calls(), billed, "{name}: no attempt without a hold");
            let refused = send(&mesh, &story, &format!("{name}-1")).await.json();
            let words = refused["error"]["message"].as_str().unwrap();
            assert!(words.contains(name) && !words.contains('$'), "what all spend is not told: {words}");
        }

        let calls = own.calls();
        until("all receipts", async || {
            (settled(&mesh, &format!("{name}-tenant")) == calls * CENT).then_some(())
        })
        .await;
        assert_eq!(settled(&mesh, name), billed * CENT, "{name}");
        let overhead = receipts(&mesh, &["--provider", name, "--kind", "overhead"]);
        assert_eq!(overhead.len() as u64, billed, "{overhead:?}");
        assert!(overhead.iter().all(|one| one["values"]["tenant"] == "_mesh" && one["cost"] == CENT));
        let mut of_call = receipts(&mesh, &[&request]);
        of_call.retain(|one| one["values"]["tenant"] == name);
        assert_eq!((of_call.len(), &of_call[0]["cost"]), (1, &json!(CENT)), "{of_call:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_leaves_pays_an_estimate_and_the_providers_budget_the_remaining_risk() {
    let mesh = Mesh::start(env!("CARGO_BIN_EXE_node"));
    let provider = FaultyUpstream::start().await;
    let story = TenantConfig::new("leaver").with(&format!(
        "providers: [{{name: vendor, base_url: \"{}\", credential: sk-provider}}]\n\
         models: [{{name: large, provider: vendor, price: {{input: 0, output: 15}}, context: 200000, output_cap: 64000}}]\n\
         routes: [{{name: best, strategy: ordered, targets: [large]}}]\n\
         budgets:\n- {{name: vendor, provider: vendor, unit: usd, window: total, limit: 100}}\n\
         - {{name: leaver, tenant: leaver, unit: usd, window: total, limit: 100}}",
        provider.url(),
    ));
    story.apply(&mesh);
    until("a call is served", async || call(&mesh, &story, "large").await).await;
    provider.set(UpstreamFault::Silent);
    let before = provider.calls();
    tokio::select! {
        biased;
        answer = send(&mesh, &story, "best") => panic!("answered with {}", answer.status),
        () = until("the provider has the call", async || (provider.calls() > before).then_some(())) => {}
    }

    let of_route = until("both receipts", async || {
        Some(receipts(&mesh, &["--requested-model", "best"])).filter(|found| found.len() == 2)
    })
    .await;
    let [charged, overhead] =
        ["call", "overhead"].map(|kind| of_route.iter().find(|one| one["values"]["kind"] == kind).unwrap());
    let cost = |receipt: &Value| receipt["cost"].as_u64().unwrap();
    assert_eq!((&charged["requested_model"], &charged["values"]["model"]), (&json!("best"), &json!("large")));
    assert!(charged["estimated"] == true && cost(charged) < 5 * CENT, "{charged}");
    assert_eq!(cost(charged) + cost(overhead), 96 * CENT, "the provider may finish the whole answer");
    assert_eq!(settled(&mesh, "vendor") - settled(&mesh, "leaver"), cost(overhead));
    let usage = mesh.operate(&["usage", "--by", "requested_model,model", "--format", "csv"]).unwrap();
    assert!(usage.contains("\nbest,large,1,"), "{usage}");
}

/// A route over two failing models of a provider, whose budget pays for two attempts, to a model that answers.
fn catalog(
    name: &str,
    fault: UpstreamFault,
    scope: &str,
    (provider, own): (&FaultyUpstream, &FaultyUpstream),
) -> String {
    let priced = "price: {input: 0, output: 0, call: 0.01}, context: 8192, output_cap: 64";
    let failing = format!(
        "{priced}, provider: {name}, upstream_model: {}, timeouts: {{first_byte_ms: 1000}}",
        fault.model()
    );
    format!(
        "providers: [{{name: {name}, base_url: \"{}\", credential: sk-provider}}]\n\
         models:\n- {{name: {name}-1, {failing}}}\n- {{name: {name}-2, {failing}}}\n\
         - {{name: {name}-own, {priced}, replicas: [{{name: a, region: eu, url: \"{}\"}}]}}\n\
         routes: [{{name: {name}, strategy: ordered, targets: [{name}-1, {name}-2, {name}-own]}}]\n\
         budgets:\n- {{name: {name}, provider: {name}{scope}, unit: usd, window: total, limit: 0.02}}\n\
         - {{name: {name}-tenant, tenant: {name}, unit: usd, window: total, limit: 100}}",
        provider.url(),
        own.url(),
    )
}

/// The identifier of a call that was answered.
async fn call(mesh: &Mesh, story: &TenantConfig, model: &str) -> Option<String> {
    let answer = send(mesh, story, model).await;
    (answer.status == 200).then(|| answer.headers["x-request-id"].to_str().unwrap().to_owned())
}

async fn send(mesh: &Mesh, story: &TenantConfig, model: &str) -> TestResponse {
    let body = json!({"model": model, "messages": [{"role": "user", "content": "hi"}]}).to_string();
    mesh.client().post(&mesh.plain("eu"), "/v1/chat/completions", &story.key(), body).await.unwrap()
}

fn settled(mesh: &Mesh, budget: &str) -> u64 {
    let books: Value =
        serde_json::from_str(&mesh.operate(&["budgets", "ledger", "check", "--json"]).unwrap()).unwrap();
    let row = books["rows"].as_array().unwrap().iter().find(|row| row["name"] == budget).unwrap();
    assert_eq!(row["overrun"], 0, "{row}");
    row["receipts"].as_u64().unwrap()
}

fn receipts(mesh: &Mesh, chosen: &[&str]) -> Vec<Value> {
    let listed = mesh.operate(&[&["usage", "receipts", "--json"], chosen].concat()).unwrap();
    serde_json::from_str::<Value>(&listed).unwrap()["receipts"].as_array().unwrap().clone()
}
