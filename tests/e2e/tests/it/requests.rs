//! The request search and captures in a mesh of real processes, through the command line.

use geo::testing::{country, database};
use runtime::Host;
use serde_json::{Value, json};
use test_kit::TestResponse;
use tests::client::{get, post};
use tests::configure::TenantConfig;
use tests::mesh::{self, Mesh};
use tests::recording::RecordingServer;
use tests::until::until;

const ANSWER: &str = r#"{"id":"c1","object":"chat.completion","created":1,"model":"m","choices":[{"index":0,"message":{"role":"assistant","content":"hello"},"finish_reason":"stop"}],"usage":{"prompt_tokens":7,"completion_tokens":3,"total_tokens":10}}"#;
const PROMPT: &str = "my plan for Monday";

#[tokio::test]
#[ignore = "restarts an edge and waits for a dead one; `.ci/full slow` runs it"]
async fn a_search_spans_the_edges_and_names_what_it_lacks() {
    let mut mesh = Mesh::start(env!("CARGO_BIN_EXE_node"));
    let file = mesh.dir().join("places.mmdb");
    let places = database(&[("12.0.0.0/8", country("JP"))]);
    runtime::write_atomic(&**Host::real().disk(), &file, places.into()).await.unwrap();
    mesh.reconfigure("ap", |text| {
        let text = text.replace("[[ingress]]\n", "[[ingress]]\ntrusted_proxies = [\"127.0.0.0/8\"]\n");
        format!("{text}\n[geo]\ndatabases = [{file:?}]\n")
    });
    let (_upstream, key) = configure(&mesh).await;

    let far = served(&mesh, "ap", &key, "near").await;
    let refused = send(&mesh, "eu", &key, "nonsense").await.1;
    let refused_far = send(&mesh, "ap", &key, "nonsense").await.1;
    let metrics = mesh.client().send(&mesh.plain("ap"), get("/metrics", "")).await.unwrap();
    assert!(metrics.text().contains("portolan_geo_requests_total{country=\"JP\"}"));
    let ids = |mesh: &Mesh, terms: &[&str]| -> Vec<String> {
        let found = report(mesh, &[&["requests", "list", "tenant:acme"], terms].concat());
        found["requests"]
            .as_array()
            .unwrap()
            .iter()
            .map(|row| row["request"].as_str().unwrap().to_owned())
            .collect()
    };
    // A search leaves out an edge that responds late, so on a busy machine it may find nothing at first.
    for (terms, id) in
        [(["country:jp", "outcome:complete"], &far), (["region:eu", "outcome:refused"], &refused)]
    {
        let search = async || Some(ids(&mesh, &terms)).filter(|found| !found.is_empty());
        assert_eq!(until("the search finds the request", search).await, [id.as_str()]);
    }

    let shown = until("the receipt has arrived", async || {
        details(&mesh, &far).filter(|shown| shown["receipts"] != json!([]))
    })
    .await;
    assert!(shown["summary"].as_str().unwrap().starts_with("Served in eu"), "{shown}");
    assert_eq!(shown["timeline"]["attempts"][0]["hops"][0]["node"], "edge-eu", "{shown}");
    assert!(!shown.to_string().contains(PROMPT));
    assert_eq!(details(&mesh, &refused).unwrap()["refusal"]["code"], "model_not_found");

    // A killed edge loses the records that it has only buffered.
    until("the refusal is on disk", async || {
        let host = Host::real();
        let dir = mesh.dir().join("mesh/data/edge-ap/failures");
        let name =
            host.disk().list(&dir).await.ok()?.into_iter().find(|name| name.starts_with("refused-"))?;
        let lines = host.disk().read(&dir.join(name)).await.ok()?;
        String::from_utf8_lossy(&lines).contains(refused_far.as_str()).then_some(())
    })
    .await;
    mesh::kill(mesh.edge("ap").pid);
    assert_eq!(report(&mesh, &["requests", "list"])["unresponsive"], json!(["edge-ap"]));
    assert_eq!(
        ids(&mesh, &["edge:edge-ap", "served_by:peer", "status:2xx", "--since", "30d"]),
        [far.as_str()]
    );
    mesh.restart("edge-ap");
    let forgotten = until("the edge answers again", async || {
        details(&mesh, &far).filter(|shown| shown["unresponsive"] == json!([]))
    })
    .await;
    assert_eq!((&forgotten["source"], &forgotten["request"]["input"]), (&json!("receipt"), &json!(7)));
    assert!(forgotten["notice"].as_str().unwrap().contains("not sampled"), "{forgotten}");
    assert_eq!(ids(&mesh, &["country:jp", "region:ap", "model:nonsense"]), [refused_far.as_str()]);
    assert!(ids(&mesh, &["model:nonsense", "outcome:failed"]).is_empty());
}

#[tokio::test]
async fn a_capture_records_one_tenant_at_edges_and_the_relay_and_is_audited() {
    let mesh = Mesh::start(env!("CARGO_BIN_EXE_node"));
    let (_upstream, key) = configure(&mesh).await;
    served(&mesh, "eu", &key, "near").await;
    let started = report(&mesh, &["requests", "capture", "start", "acme", "--reason", "ticket 7"]);
    assert_eq!(started["capture"]["nodes"].as_array().unwrap().len(), mesh.facts.nodes.len(), "{started}");
    let id = started["capture"]["id"].as_str().unwrap();

    served(&mesh, "eu", &mesh.facts.key, "near").await;
    let local = served(&mesh, "eu", &key, "near").await;
    let relayed = served(&mesh, "us", &key, "provided").await;
    let summaries = until("both exchanges have ended", async || {
        report(&mesh, &["requests", "capture", "show", id])["summaries"]
            .as_array()
            .cloned()
            .filter(|all| all.len() >= 2)
    })
    .await;
    let requests: Vec<_> = summaries.iter().map(|summary| summary["request"].as_str().unwrap()).collect();
    assert_eq!(requests, [local.as_str(), relayed.as_str()]);
    assert!(summaries[1]["node"].as_str().unwrap().starts_with("central-"), "{summaries:?}");

    let text = mesh.operate(&["requests", "capture", "show", id, &relayed]).unwrap();
    assert!(text.contains(PROMPT) && text.contains(ANSWER), "{text}");
    assert!(text.contains("> authorization: [redacted]") && !text.contains("sk-provider"), "{text}");

    mesh.operate(&["requests", "capture", "stop", id, "--delete"]).unwrap();
    assert_eq!(report(&mesh, &["requests", "capture", "list"])["captures"], json!([]));
    let audit = mesh.operate(&["audit", "list", "--json"]).unwrap();
    assert!(["capture.start", "ticket 7", "capture.read"].iter().all(|part| audit.contains(part)), "{audit}");
}

/// Adds the tenant `acme`, a model with a replica in `eu`, and one of a provider. Returns their server and the key.
async fn configure(mesh: &Mesh) -> (RecordingServer, String) {
    let upstream = RecordingServer::start("application/json", ANSWER).await;
    let url = &upstream.url;
    let model = "price: {input: 1, output: 2}, context: 8192, output_cap: 64";
    let tenant = TenantConfig::new("acme").with(&format!(
        "providers: [{{name: hosted, base_url: \"{url}\", credential: sk-provider-0123456789}}]\n\
         models:\n\
         - {{name: near, {model}, replicas: [{{name: a, region: eu, url: \"{url}\"}}]}}\n\
         - {{name: provided, {model}, provider: hosted}}\n"
    ));
    tenant.apply(mesh);
    (upstream, tenant.key())
}

/// The status and the id of a chat request.
async fn send(mesh: &Mesh, region: &str, key: &str, model: &str) -> (u16, String) {
    let body = json!({"model": model, "messages": [{"role": "user", "content": PROMPT}]}).to_string();
    let mut request = post("/v1/chat/completions", key, body);
    request.headers_mut().insert("x-forwarded-for", "12.0.0.1".parse().unwrap());
    let answer = mesh.client().send(&mesh.plain(region), request).await;
    let id = |answer: TestResponse| {
        (answer.status.as_u16(), answer.headers["x-request-id"].to_str().unwrap().to_owned())
    };
    answer.map(id).unwrap_or_default()
}

/// Asks until the edge has the configuration, and returns the id of the request that succeeded.
async fn served(mesh: &Mesh, region: &str, key: &str, model: &str) -> String {
    until("the model answers", async || {
        let (status, id) = send(mesh, region, key, model).await;
        (status == 200).then_some(id)
    })
    .await
}

fn report(mesh: &Mesh, arguments: &[&str]) -> Value {
    mesh.operate(&[arguments, &["--json"]].concat()).unwrap().parse().unwrap()
}

/// The row and the timeline of a request.
fn details(mesh: &Mesh, request: &str) -> Option<Value> {
    let explanation: Value =
        serde_json::from_str(&mesh.operate(&["explain", request, "--json"]).ok()?).ok()?;
    explanation.get("details").filter(|details| !details.is_null()).cloned()
}
