//! The disaster drill with real processes: back up under load, destroy all of central, restore and grow again.

#![expect(clippy::disallowed_methods, reason = "the drill deletes and damages real files")]

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use runtime::{Host, StopHandle, StopToken};
use serde_json::{Value, json};
use tests::client::{TestClient, get};
use tests::configure::TenantConfig;
use tests::mesh::{self, Mesh};
use tests::until::until;

/// The price of a call, in nano-dollars.
const CENT: u64 = 10_000_000;
const CENTRALS: [&str; 3] = ["central-eu", "central-us", "central-ap"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long; `.ci/full slow` runs it"]
async fn after_a_restore_no_revoked_key_works_and_every_call_is_charged_once() {
    let mut mesh = Mesh::start(env!("CARGO_BIN_EXE_node"));
    let payer = configure(&mesh);
    let [before, after] = ["before", "after"].map(TenantConfig::new);
    before.apply(&mesh);
    after.apply(&mesh);
    mesh.operate(&["keys", "revoke", "before-key"]).unwrap();
    let (stopper, stop) = StopHandle::new();
    let load = Host::real().spawn("load", pay(mesh.client(), mesh.plain("eu"), payer.key(), stop));
    until("the first receipts", async || (!requests(&mesh)?.is_empty()).then_some(())).await;

    let file = mesh.dir().join("portolan.backup");
    let summary = query(&mesh, &["backup", file.to_str().unwrap()]).unwrap();
    let backed_up = requests(&mesh).unwrap().len();
    assert!(summary["receipts"].as_u64() > Some(0) && summary["seal_keys"] == json!([1]), "{summary}");
    mesh.operate(&["keys", "revoke", "after-key"]).unwrap();
    until("the revocation", async || (accepted(&mesh, &after).await == 0).then_some(())).await;
    until("receipts that the backup lacks", async || (requests(&mesh)?.len() > backed_up).then_some(()))
        .await;

    for name in CENTRALS {
        mesh::kill(mesh.node(name).pid);
        fs::remove_dir_all(mesh.dir().join("mesh/data").join(name)).unwrap();
    }
    bad_input_changes_nothing(&mesh, &file);
    let restored = restore(&mesh, &file);
    let told = String::from_utf8_lossy(&restored.stdout);
    assert!(restored.status.success() && told.contains("The backup does not know"), "{restored:?}");
    mesh.restart("central-eu");
    let status = until("every edge has reported", async || {
        assert_eq!(accepted(&mesh, &before).await + accepted(&mesh, &after).await, 0);
        let status = query(&mesh, &["status"])?;
        let has_epoch = status["edges"].as_array()?.iter().all(|edge| edge["epoch"] == status["epoch"]);
        (has_epoch && status["awaited_edges"] == json!([])).then_some(status)
    })
    .await;
    assert!(status["era"].as_u64() > Some(0) && status["members"].as_array().unwrap().len() == 1, "{status}");
    assert_eq!(accepted(&mesh, &before).await + accepted(&mesh, &after).await, 0);
    assert!(mesh.operate(&["config", "show", "keys", "after-key"]).unwrap().contains("revoked: true"));

    stopper.stop();
    let paid = load.await.unwrap();
    until("every call is in the ledger once", async || {
        let ledger = query(&mesh, &["budgets", "ledger", "check"])?;
        let row = ledger["rows"].as_array()?.iter().find(|row| row["name"] == "payer")?;
        (row["receipts"] == paid * CENT
            && ["crash", "overrun", "corrected"].iter().all(|other| row[other] == 0))
        .then_some(())
    })
    .await;
    let requests = requests(&mesh).unwrap();
    assert_eq!(BTreeSet::from_iter(&requests).len(), requests.len());

    let address = mesh.join(4, "central-four", "us").await.to_string();
    let add = ["nodes", "members", "add", "--id", "4", "--name", "central-four", "--region", "us"];
    assert!(
        mesh.operate(&[&add[..], &["--mesh-address", &address]].concat()).unwrap().contains("central-four")
    );
    TenantConfig::new("later").apply(&mesh);
}

fn configure(mesh: &Mesh) -> TenantConfig {
    let url = &mesh.facts.demo.iter().find(|demo| demo.region == "eu").unwrap().url;
    let payer = TenantConfig::new("payer")
        .with("budgets: [{name: payer, key: payer-key, unit: usd, window: total, limit: 1000}]")
        .with(&format!(
            "models: [{{name: cent, price: {{input: 0, output: 0, call: 0.01}}, context: 8192, output_cap: 2, \
             replicas: [{{name: a, region: eu, url: \"{url}\"}}]}}]"
        ));
    payer.apply(mesh);
    payer
}

/// Makes one call after another until `stop`, and returns the number that were served.
async fn pay(client: TestClient, url: String, key: String, stop: StopToken) -> u64 {
    let body = json!({"model": "cent", "messages": [{"role": "user", "content": "One word, please."}]});
    let mut paid = 0;
    while !stop.is_requested() {
        let answer = client.post(&url, "/v1/chat/completions", &key, body.to_string()).await;
        paid += u64::from(answer.is_ok_and(|answer| answer.status == 200));
    }
    paid
}

/// The number of edges that accept a tenant's key.
async fn accepted(mesh: &Mesh, tenant: &TenantConfig) -> usize {
    let mut accepted = 0;
    for url in mesh.facts.nodes.iter().filter_map(|node| node.plain.as_ref()) {
        let answer = mesh.client().send(url, get("/v1/models", &tenant.key())).await.unwrap();
        accepted += usize::from(answer.status != 401);
    }
    accepted
}

fn bad_input_changes_nothing(mesh: &Mesh, file: &Path) {
    let refused = |file: &Path, why: &str| {
        let output = restore(mesh, file);
        assert_eq!(output.status.code(), Some(3), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains(why), "{output:?}");
        assert!(!mesh.dir().join("mesh/data/central-eu").exists());
    };
    let whole = fs::read(file).unwrap();
    let cut = mesh.dir().join("cut.backup");
    fs::write(&cut, &whole[..whole.len() - 1]).unwrap();
    refused(&cut, "truncated");
    let seal_keys = mesh.dir().join("mesh/seal.keys");
    let right = mesh::text(&seal_keys);
    mesh::rewrite(&seal_keys, &format!("1 {:064x}\n", 7));
    refused(file, "cannot be decrypted");
    mesh::rewrite(&seal_keys, &right);
}

fn restore(mesh: &Mesh, file: &Path) -> std::process::Output {
    let config = mesh.node("central-eu").config.to_str().unwrap();
    mesh.portolan(&["backup", "restore", file.to_str().unwrap(), "--config", config])
}

/// The request IDs of the paying tenant's receipts.
fn requests(mesh: &Mesh) -> Option<Vec<String>> {
    let listed = query(mesh, &["usage", "receipts", "--tenant", "payer", "--limit", "100000"])?;
    Some(
        listed["receipts"]
            .as_array()?
            .iter()
            .map(|row| row["request"].as_str().unwrap().to_owned())
            .collect(),
    )
}

fn query(mesh: &Mesh, command: &[&str]) -> Option<Value> {
    serde_json::from_str(&mesh.operate(&[command, &["--json"]].concat()).ok()?).ok()
}
