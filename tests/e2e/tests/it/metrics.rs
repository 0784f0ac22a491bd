//! Tests the metrics by provider, whether an edge calls it or central relays to it, and the metrics by budget.

use serde_json::{Value, json};
use tests::client::{get, post};
use tests::configure::TenantConfig;
use tests::faulty::{FaultyUpstream, UpstreamFault};
use tests::mesh::Mesh;
use tests::until::until;

const TENANT: &str = "metrics";
const MODEL: &str = "price: {input: 1, output: 2}, context: 8192, output_cap: 64, provider: vendor";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn attempts_timeouts_first_bytes_tokens_and_cost_are_counted_by_provider() {
    let mesh = Mesh::start(env!("CARGO_BIN_EXE_node"));
    let provider = FaultyUpstream::start().await;
    let config = format!(
        "providers: [{{name: vendor, base_url: \"{}\", direct: [eu]}}]\n\
         models: [{{name: m, {MODEL}}}, {{name: short, {MODEL}, timeouts: {{first_byte_ms: 500, total_ms: 500}}}}]",
        provider.url()
    );
    TenantConfig::new(TENANT).with(&config).apply(&mesh);
    for region in ["eu", "us"] {
        until("a response", async || (call(&mesh, region, "m").await == 200).then_some(())).await;
        for (series, value) in [
            (r#"attempts_total{provider="vendor",result="ok"}"#, 1),
            (r#"first_byte_seconds_count{provider="vendor",stream="false"}"#, 1),
            (r#"tokens_total{provider="vendor",kind="input"}"#, 8),
            (r#"tokens_total{provider="vendor",kind="output"}"#, 3),
            (r#"cost_nanousd_total{provider="vendor",kind="call"}"#, 14_000),
        ] {
            until(series, async || (sample(&mesh, region, series).await == value).then_some(())).await;
        }
    }

    let before = provider.calls();
    provider.set(UpstreamFault::Status500);
    assert_eq!(call(&mesh, "us", "m").await, 502);
    let failed = sample(&mesh, "us", r#"attempts_total{provider="vendor",result="upstream_error"}"#).await;
    assert_eq!(failed, provider.calls() - before);

    let timeouts = r#"timeouts_total{provider="vendor"}"#;
    assert_eq!((sample(&mesh, "eu", timeouts).await, sample(&mesh, "us", timeouts).await), (0, 0));
    provider.set(UpstreamFault::Silent);
    // On a busy machine the timeout can pass before the request has reached the provider.
    until("a timeout that the provider may bill", async || {
        assert_eq!(call(&mesh, "eu", "short").await, 504);
        let overhead = sample(&mesh, "eu", r#"cost_nanousd_total{provider="vendor",kind="overhead"}"#).await;
        (overhead > 0).then_some(())
    })
    .await;
    assert!(sample(&mesh, "eu", timeouts).await > 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_budget_with_only_idle_credit_has_no_series() {
    let mesh = Mesh::start(env!("CARGO_BIN_EXE_node"));
    let provider = FaultyUpstream::start().await;
    let config = format!(
        "providers: [{{name: vendor, base_url: \"{}\"}}]\n\
         models: [{{name: m, {MODEL}}}, {{name: other, {MODEL}}}]\n\
         budgets: [{{name: used, tenant: {TENANT}, unit: usd, window: total, limit: 20}}, \
                   {{name: unused, tenant: {TENANT}, model: other, unit: usd, window: total, limit: 20}}]",
        provider.url()
    );
    TenantConfig::new(TENANT).with(&config).apply(&mesh);
    until("idle credit", async || {
        let ledger: Value =
            serde_json::from_str(&mesh.operate(&["budgets", "ledger", "check", "--json"]).ok()?).ok()?;
        let unused = ledger["rows"].as_array()?.iter().find(|row| row["name"] == "unused")?;
        (unused["at_edges"].as_u64()? > 0).then_some(())
    })
    .await;

    until("a response", async || (call(&mesh, "eu", "m").await == 200).then_some(())).await;

    let pages = until("the used budget's series on every node", async || {
        let mut pages = mesh.central_metrics().await;
        pages.push(edge_metrics(&mesh, "eu").await);
        pages.iter().all(|page| page.contains(r#"_spent{budget="used"} 14000"#)).then_some(pages)
    })
    .await;
    let unused: Vec<_> =
        pages.iter().flat_map(|page| page.lines()).filter(|line| line.contains(r#""unused""#)).collect();
    assert_eq!(unused, [""; 0]);
}

async fn call(mesh: &Mesh, region: &str, model: &str) -> u16 {
    let body = json!({"model": model, "max_tokens": 4, "messages": [{"role": "user", "content": "hi"}]});
    let request = post("/v1/chat/completions", &TenantConfig::new(TENANT).key(), body.to_string());
    mesh.client().send(&mesh.plain(region), request).await.unwrap().status.as_u16()
}

/// The value of the series `portolan_provider_SERIES` at an edge; 0 if it is absent.
async fn sample(mesh: &Mesh, region: &str, series: &str) -> u64 {
    let page = edge_metrics(mesh, region).await;
    let prefix = format!("portolan_provider_{series} ");
    page.lines().find_map(|line| line.strip_prefix(&prefix)).map_or(0, |value| value.parse().unwrap())
}

async fn edge_metrics(mesh: &Mesh, region: &str) -> String {
    let response = mesh.client().send(&mesh.plain(region), get("/metrics", "")).await.unwrap();
    String::from_utf8_lossy(&response.body).into_owned()
}
