//! Tests an edge's metrics by provider, for a provider that it calls itself and for one that central relays to.

#![expect(clippy::unwrap_used, reason = "a helper's failure is the test's failure")]

use serde_json::json;
use tests::client::{get, post};
use tests::configure::TenantConfig;
use tests::faulty::{FaultyUpstream, UpstreamFault};
use tests::mesh::Mesh;
use tests::until::until;

const TENANT: &str = "metrics";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn attempts_timeouts_first_bytes_tokens_and_cost_are_counted_by_provider() {
    let (mesh, provider) = (Mesh::start(env!("CARGO_BIN_EXE_node")), FaultyUpstream::start().await);
    let config = format!(
        "providers: [{{name: vendor, base_url: \"{}\", direct: [eu]}}]\n\
         models: [{{name: m, price: {{input: 1, output: 2}}, context: 8192, output_cap: 64, provider: vendor, \
                    timeouts: {{first_byte_ms: 500, total_ms: 500}}}}]",
        provider.url()
    );
    TenantConfig::new(TENANT).with(&config).apply(&mesh);
    for region in ["eu", "us"] {
        until("a response", async || (call(&mesh, region).await == 200).then_some(())).await;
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
    assert_eq!(call(&mesh, "us").await, 502);
    let failed = sample(&mesh, "us", r#"attempts_total{provider="vendor",result="upstream_error"}"#).await;
    assert_eq!(failed, provider.calls() - before);

    let timeouts = r#"timeouts_total{provider="vendor"}"#;
    let before = sample(&mesh, "eu", timeouts).await;
    provider.set(UpstreamFault::Silent);
    assert_eq!(call(&mesh, "eu").await, 504);
    assert!(sample(&mesh, "eu", timeouts).await > before);
    assert!(sample(&mesh, "eu", r#"cost_nanousd_total{provider="vendor",kind="overhead"}"#).await > 0);
}

async fn call(mesh: &Mesh, region: &str) -> u16 {
    let body = json!({"model": "m", "max_tokens": 4, "messages": [{"role": "user", "content": "hi"}]});
    let request = post("/v1/chat/completions", &TenantConfig::new(TENANT).key(), body.to_string());
    mesh.client().ask(&mesh.plain(region), request).await.unwrap().status.as_u16()
}

/// The value of the series `portolan_provider_SERIES` at an edge; 0 if it is absent.
async fn sample(mesh: &Mesh, region: &str, series: &str) -> u64 {
    let response = mesh.client().ask(&mesh.plain(region), get("/metrics", "")).await.unwrap();
    let (page, prefix) = (String::from_utf8_lossy(&response.body), format!("portolan_provider_{series} "));
    page.lines().find_map(|line| line.strip_prefix(&prefix)).map_or(0, |value| value.parse().unwrap())
}
