//! Tests an edge that is killed with requests in flight: the crash charge, its visibility and its refund.

use serde_json::{Value, json};
use tests::client::post;
use tests::configure::TenantConfig;
use tests::faulty::{FaultyUpstream, UpstreamFault};
use tests::mesh::{self, Mesh};
use tests::until::until;

const CHAT: &str = "/v1/chat/completions";
/// The mock's 8 input and 3 output tokens, in nano-dollars. A request holds about $0.96.
const ANSWER: u64 = 8 * 3_000 + 3 * 15_000;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_edge_charges_an_estimate_for_what_was_in_flight_and_one_command_refunds_it() {
    let mut mesh = Mesh::start(env!("CARGO_BIN_EXE_node"));
    let faulty = FaultyUpstream::start().await;
    let story = TenantConfig::new("crash").with(&format!(
        "models: [{{name: large, price: {{input: 3, output: 15}}, context: 200000, output_cap: 64000, \
         replicas: [{{name: a, region: eu, url: \"{}\"}}]}}]\n\
         budgets: [{{name: of-tenant, tenant: crash, unit: usd, window: month, limit: 1000}}, \
         {{name: of-key, key: crash-key, unit: usd, window: month, limit: 1000}}]",
        faulty.url()
    ));
    story.apply(&mesh);
    let client = mesh.client();
    let url = mesh.plain("eu");
    let key = story.key();
    let body =
        |stream| json!({"model": "large", "stream": stream, "messages": [{"role": "user", "content": "Hi"}]});
    let answered = async || {
        let answer = client.post(&url, CHAT, &key, body(false).to_string()).await.ok()?;
        (answer.status == 200).then_some(())
    };
    until("the model is served", &answered).await;
    faulty.set(UpstreamFault::Held);
    let mut streams = Vec::new();
    for _stream in 0..3 {
        streams.push(client.open(&url, post(CHAT, &key, body(true).to_string())).await.unwrap());
    }
    assert!(streams.iter().all(|stream| stream.status() == 200));
    faulty.set(UpstreamFault::None);
    answered().await.unwrap();
    mesh::kill(mesh.edge("eu").pid);
    mesh.restart("edge-eu");

    let cost = charged(&mesh).await;
    let life = asked(&mesh, &["budgets", "ledger", "crashes", "--json"])["crashes"][0]["life"].to_string();
    let refund = ["budgets", "ledger", "refund", "edge-eu", "--life", &life, "--reason", "our outage"];
    let told = mesh.operate(&refund).unwrap();
    assert!(told.contains("of of-tenant") && told.contains("of of-key"), "{told}");
    assert!(mesh.operate(&refund).unwrap().contains("no account changed"));
    assert_eq!(spent(&mesh), [2 * ANSWER; 2], "{cost} was refunded");
    let unknown =
        mesh.operate(&["budgets", "ledger", "refund", "edge-eu", "--life", "99", "--reason", "a typo"]);
    assert!(unknown.unwrap_err().contains("portolan budgets ledger crashes"));
}

/// Waits for the crash's receipts, checks them against the budgets and the totals, and returns their cost.
async fn charged(mesh: &Mesh) -> u64 {
    let receipts = until("two answers and three crash receipts", async || {
        let listed = asked(mesh, &["usage", "receipts", "--tenant", "crash", "--json"]);
        Some(listed["receipts"].as_array()?.clone()).filter(|receipts| receipts.len() >= 5)
    })
    .await;
    let costs = |kind: &str| -> Vec<u64> {
        let of_kind = receipts.iter().filter(|one| one["values"]["kind"] == kind);
        of_kind.map(|one| one["cost"].as_u64().unwrap()).collect()
    };
    assert_eq!(costs("call"), [ANSWER; 2]);
    let crashed = costs("crash");
    assert!(crashed.len() == 3 && crashed.iter().all(|cost| (1..2_000_000).contains(cost)), "{crashed:?}");
    let cost: u64 = crashed.iter().sum();
    // The restarted edge renews its standing credit, so `held` is 0 only for a moment.
    until("the crash is booked", async || {
        let is_listed =
            asked(mesh, &["budgets", "ledger", "crashes", "--json"])["crashes"][0]["cost"] == cost;
        (is_listed && spent(mesh).iter().all(|spent| *spent >= 2 * ANSWER + cost)).then_some(())
    })
    .await;
    assert_eq!(spent(mesh), [2 * ANSWER + cost; 2]);
    assert_eq!(asked(mesh, &["usage", "--tenant", "crash", "--json"])["rows"][0]["cost"], 2 * ANSWER + cost);
    assert_eq!(asked(mesh, &["budgets", "ledger", "crashes", "--json"])["crashes"][0]["cost"], cost);
    cost
}

fn spent(mesh: &Mesh) -> Vec<u64> {
    let budgets = asked(mesh, &["budgets", "--json"]);
    let ours = budgets["budgets"].as_array().unwrap().iter().filter(|row| is_ours(row));
    ours.map(|row| row["spent"].as_u64().unwrap()).collect()
}

fn is_ours(row: &Value) -> bool {
    row["budget"] == "of-tenant" || row["budget"] == "of-key"
}

fn asked(mesh: &Mesh, command: &[&str]) -> Value {
    serde_json::from_str(&mesh.operate(command).unwrap()).unwrap()
}
