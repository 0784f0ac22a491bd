//! The edges of a region share limits and cached responses, and those of all regions share a limit of the mesh.

use std::cell::Cell;

use serde_json::json;
use test_kit::TestResponse;
use tests::configure::TenantConfig;
use tests::mesh::Mesh;
use tests::until::until;

#[tokio::test]
async fn limits_and_cached_responses_hold_for_their_scope() {
    let mesh = Mesh::start_with(env!("CARGO_BIN_EXE_node"), &["--edges", "2"]);
    let url = &mesh.facts.demo.iter().find(|demo| demo.region == "eu").unwrap().url;
    let rest = format!("context: 8192, output_cap: 8, replicas: [{{name: a, region: eu, url: '{url}'}}]");
    let tenant = TenantConfig::new("sharing").with(&format!(
        "models: [{{name: free, {rest}}}, {{name: region, limits: {{requests_per_min: 1}}, {rest}}}, \
         {{name: edge, limits: {{requests_per_min: 1, scope: edge}}, {rest}}}, \
         {{name: mesh, limits: {{requests_per_min: 1, scope: mesh}}, {rest}}}]"
    ));
    let tenant = tenant.with("routes: [{name: cached, targets: [free], cache: {ttl_s: 600}}]");
    tenant.apply(&mesh);
    let edges = ["edge-eu", "edge-eu-2", "edge-us"];
    for edge in edges {
        until("the edge serves", async || {
            (send(&mesh, &tenant, edge, "free", "Hi").await.status == 200).then_some(())
        })
        .await;
    }

    for (model, expected) in
        [("edge", [200, 200, 200]), ("region", [200, 429, 200]), ("mesh", [200, 429, 429])]
    {
        for (edge, status) in edges.into_iter().zip(expected) {
            let response = send(&mesh, &tenant, edge, model, "Hi").await;
            assert_eq!(response.status.as_u16(), status, "{model} at {edge}: {response:?}");
            assert_eq!(response.headers["x-ratelimit-remaining-requests"], "0", "{model} at {edge}");
        }
    }
    // An edge waits only briefly for its siblings, so a busy machine can need several prompts.
    let round = Cell::new(0);
    until("an edge serves its sibling's response", async || {
        let prompt = round.replace(round.get() + 1).to_string();
        let mut hits = Vec::new();
        for edge in edges {
            let response = send(&mesh, &tenant, edge, "cached", &prompt).await;
            hits.push(response.headers["cache-status"].to_str().unwrap().contains("hit"));
        }
        assert!(!hits[0] && !hits[2], "only edges of one region share responses: {hits:?}");
        hits[1].then_some(())
    })
    .await;

    mesh.operate(&["nodes", "limits", "--default", "edge"]).unwrap();
    until("doctor reports the new default", async || {
        String::from_utf8(mesh.run(&["doctor"]).stdout)
            .unwrap()
            .contains("limits count per edge")
            .then_some(())
    })
    .await;
}

async fn send(mesh: &Mesh, tenant: &TenantConfig, edge: &str, model: &str, prompt: &str) -> TestResponse {
    let body = json!({"model": model, "max_tokens": 2, "messages": [{"role": "user", "content": prompt}]});
    let url = mesh.node(edge).plain.clone().unwrap();
    mesh.client().post(&url, "/v1/chat/completions", &tenant.key(), body.to_string()).await.unwrap()
}
