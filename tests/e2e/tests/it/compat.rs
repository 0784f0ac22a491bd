//! Tests that current nodes open the data directories written by a release (`tests/compat`).

mod bucket;
mod refresh;
mod releases;
mod usage;

use std::path::{Path, PathBuf};

use central_core::ReplicatedState;
use runtime::Host;
use serde_json::{Map, Value, json};
use test_kit::golden::contains;
use test_kit::{Handler, TestServer, body, response};
use tests::client::{TestClient, get};
use tests::mesh::{self, Mesh};
use tests::until::until;

const KEY: &str = "sk-compat-acme-00000000000000000000";
const REVOKED_KEY: &str = "sk-compat-leaked-000000000000000000";
/// The frozen usage and audit records would otherwise expire as they age.
const LONGEST_RETENTION: &str =
    "\n[usage]\nkeep_receipts_days = 3660\nkeep_hours_days = 3660\n[audit]\nkeep_days = 3660\n";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_of_level_1_opens_with_its_catalog_ledger_and_usage() {
    let expected = read_json(1, "expected.json");
    let mut mesh = Mesh::start(env!("CARGO_BIN_EXE_node"));
    mesh.replace_data(&frozen(1, "data.tar.gz"));

    mesh.restart("edge-eu");
    let client = mesh.client();
    let url = mesh.url("eu");
    let status = async |key| client.send(&url, get("/v1/models", key)).await.ok().map(|answer| answer.status);
    // An edge without a configuration responds with 503 to every key.
    until("the saved configuration", async || status(REVOKED_KEY).await.filter(|status| *status == 401))
        .await;
    // The frozen data is older than any `max_stale_s`. An unknown key would get 401.
    assert_eq!(client.send(&url, get("/v1/models", KEY)).await.unwrap().code(), "config_stale");

    restart_central(&mut mesh);
    until("the refreshed configuration", async || status(KEY).await.filter(|status| *status == 200)).await;
    let crashed = until("the receipts in the edge's spool", async || {
        let rows = query(&mesh, &["usage"])?;
        let row =
            rows.as_array()?.iter().find(|row| row["tenant"] == "crashed" && row["model"] == "local")?;
        (row["calls"] == expected["crashed"]["calls"]).then(|| row.clone())
    })
    .await;
    assert_eq!(crashed["cost"], expected["crashed"]["cost"]);
    for command in ["get", "epochs", "ledger decisions", "usage"] {
        let found = query(&mesh, &current_words(command)).unwrap();
        assert!(contains(&found, &expected[command]), "{command}: {found}");
    }
    assert_eq!(query(&mesh, &["status"]).unwrap()["level"], 4);
    assert_spent(&mesh, &expected["spent"]);

    // No credential changes only if the sealed credentials open to the secrets that were applied.
    let providers = mesh::text(&compat().join("catalog.yaml"));
    let providers = &providers[providers.find("providers:").unwrap()..providers.find("\nmodels:").unwrap()];
    let providers = providers.replace("UPSTREAM", expected["upstream"].as_str().unwrap());
    let changes_a_credential = |text: &str| {
        let file = mesh.dir().join("providers.yaml");
        mesh::rewrite(&file, text);
        mesh.operate(&["config", "plan", "-f", file.to_str().unwrap()]).unwrap().contains("credential")
    };
    assert!(!changes_a_credential(&providers));
    assert!(changes_a_credential(&providers.replace("vendor-b", "vendor-c")));
}

#[test]
fn the_state_in_a_snapshot_of_level_1_encodes_to_the_same_bytes() {
    assert_eq!(reencoded_state(1).catalog().keys.len(), 4);
}

#[test]
fn the_state_in_a_snapshot_of_level_2_encodes_to_the_same_bytes() {
    assert_eq!(reencoded_state(2).catalog().keys.len(), 6);
}

#[test]
fn the_state_in_a_snapshot_of_level_3_encodes_to_the_same_bytes() {
    assert_eq!(reencoded_state(3).catalog().keys.len(), 9);
}

#[test]
fn the_state_in_a_snapshot_of_level_4_encodes_to_the_same_bytes() {
    assert_eq!(reencoded_state(4).catalog().keys.len(), 10);
}

/// Decodes the state in a frozen snapshot, and asserts that it encodes to the same bytes.
fn reencoded_state(level: u16) -> ReplicatedState {
    let snapshot = mesh::unpacked(&frozen(level, "data.tar.gz"), "data/central-eu/state.snapshot");
    // An envelope of 8 bytes, then the sections for meta and state, each with a header of 16 that ends in its length.
    let meta = usize::try_from(u64::from_le_bytes(snapshot[16..24].try_into().unwrap())).unwrap();
    let released = &snapshot[8 + 16 + meta + 16..];
    assert!(wire::codec::can_carry_level::<ReplicatedState>());
    let state: ReplicatedState = wire::codec::decode_state(released).unwrap();
    assert!(wire::codec::encode_state(&state).unwrap() == released);
    state
}

/// A model server that completes every chat.
async fn start_upstream() -> TestServer {
    let choice =
        json!({"index": 0, "message": {"role": "assistant", "content": "Hello."}, "finish_reason": "stop"});
    let completion = json!({"choices": [choice]}).to_string();
    let handler =
        Handler::immediate(move |_request| response(200, "application/json", body::full(completion.clone())));
    TestServer::start(&Host::real(), handler).await
}

fn restart_central(mesh: &mut Mesh) {
    let config = mesh.node("central-eu").config.clone();
    mesh::rewrite(&config, &(mesh::text(&config) + LONGEST_RETENTION));
    mesh.restart("central-eu");
}

/// The budgets have spent these amounts, and the ledger balances.
fn assert_spent(mesh: &Mesh, expected: &Value) {
    let budgets = query(mesh, &["budgets"]).unwrap();
    for (name, spent) in expected.as_object().unwrap() {
        let row = budgets["budgets"].as_array().unwrap().iter().find(|row| row["budget"] == **name).unwrap();
        assert_eq!(row["spent"], *spent, "{name}");
    }
    mesh.operate(&["budgets", "ledger", "check"]).unwrap();
}

fn compat() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../compat")
}

fn frozen(level: u16, file: &str) -> PathBuf {
    compat().join(format!("level-{level}/{file}"))
}

fn read_json(level: u16, file: &str) -> Value {
    serde_json::from_str(&mesh::text(&frozen(level, file))).unwrap()
}

fn query(mesh: &Mesh, command: &[&str]) -> Option<Value> {
    serde_json::from_str(&mesh.operate(&[command, &["--json"]].concat()).ok()?).ok()
}

#[track_caller]
fn assert_contains(found: &Value, expected: &Value) {
    assert!(contains(found, expected), "found {found}\nexpected {expected}");
}

/// The edge at `url` serves these files, batches and responses, except for the times that [`refresh`] changes.
async fn assert_objects(client: &TestClient, url: &str, objects: &Value) {
    for object in objects.as_array().unwrap() {
        let [key, path, body] = ["key", "path", "body"].map(|name| object[name].as_str().unwrap());
        let found = client.send(url, get(path, key)).await.unwrap();
        if path.ends_with("/content") {
            assert_eq!(found.text(), body, "{path}");
        } else {
            let mut expected: Map<String, Value> = serde_json::from_str(body).unwrap();
            expected.retain(|name, _value| name != "created_at" && name != "expires_at");
            assert_contains(&found.json(), &expected.into());
        }
    }
}

/// Central gives the results of these commands, and these reports of the admin API.
async fn assert_usage(mesh: &Mesh, expected: &Value) {
    for (command, report) in expected["reports"].as_object().unwrap() {
        assert_contains(&query(mesh, &current_words(command)).unwrap(), report);
    }
    // These reports cover a packed hour: its totals by model, and its receipts by user.
    let operator = TestClient::operator(&mesh.facts.operator, "central-eu");
    let url = format!("https://{}", mesh.facts.admin[0]);
    for (path, report) in expected["spend"].as_object().unwrap() {
        assert_contains(&operator.send(&url, get(path, "")).await.unwrap().json(), report);
    }
}

/// Waits until the tenant `crashed` has exactly these receipts.
async fn wait_for_receipts(mesh: &Mesh, expected: &Value) {
    until("the recovered receipts", async || {
        let found = &query(mesh, &["usage", "receipts", "--tenant", "crashed"])?["receipts"];
        let has_as_many = found.as_array()?.len() == expected.as_array()?.len();
        (has_as_many && contains(found, expected)).then_some(())
    })
    .await;
}

/// The words of a command whose output was recorded under the spelling of its release.
fn current_words(recorded: &str) -> Vec<&str> {
    let current = match recorded {
        "get" => "config show",
        "epochs" => "config history",
        "ledger decisions" => "budgets ledger decisions",
        "currency show" => "usage currency show",
        "rollout list" => "routes rollout list",
        unchanged => unchanged,
    };
    current.split(' ').collect()
}
