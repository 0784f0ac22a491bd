//! Current nodes open the data directories and the backups of releases from 0.2 on, and report what those reported.

use std::path::Path;

use runtime::Host;
use serde_json::Value;
use tests::client::get;
use tests::mesh::{self, Mesh};
use tests::until::until;

use super::{
    KEY, assert_contains, assert_objects, assert_spent, assert_usage, frozen, query, read_json, refresh,
    restart_central, wait_for_receipts,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn central_and_a_killed_edge_open_all_of_their_data_of_level_2() {
    open_data(2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn central_and_a_killed_edge_open_all_of_their_data_of_level_3() {
    open_data(3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn central_and_a_killed_edge_open_all_of_their_data_of_level_4() {
    open_data(4).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_of_level_2_restores_the_catalog_audit_log_ledger_and_usage() {
    restore_backup(2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_of_level_3_restores_the_catalog_audit_log_ledger_and_usage() {
    restore_backup(3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_of_level_4_restores_the_catalog_audit_log_ledger_and_usage() {
    restore_backup(4).await;
}

async fn open_data(level: u16) {
    let mut expected = read_json(level, "expected.json");
    let mut mesh = Mesh::start(env!("CARGO_BIN_EXE_node"));
    mesh.replace_data(&frozen(level, "data.tar.gz"));
    let data = mesh.dir().join("mesh/data/edge-eu");
    refresh::certificate(&mesh.dir().join("mesh"));
    refresh_edge_data(&data, level, &mut expected).await;
    let sealed = mesh::text(&data.join("credentials.sealed"));

    mesh.restart("edge-eu");
    let client = mesh.client();
    let url = mesh.url("eu");
    let status = async |key| client.send(&url, get("/v1/models", key)).await.ok().map(|answer| answer.status);
    until("the saved configuration", async || status("sk-unknown").await.filter(|status| *status == 401))
        .await;
    // Only an appended change has the second key. Both are known, but older than any `max_stale_s`.
    for key in [KEY, expected["appended_key"].as_str().unwrap()] {
        assert_eq!(client.send(&url, get("/v1/models", key)).await.unwrap().code(), "config_stale");
    }
    // An edge removes this file if it cannot decrypt and decode it.
    assert_eq!(mesh::text_so_far(&data.join("credentials.sealed")), sealed);

    restart_central(&mut mesh);
    until("the refreshed configuration", async || status(KEY).await.filter(|status| *status == 200)).await;
    wait_for_receipts(&mesh, &expected["crashed"]).await;
    for (path, response) in expected["responses"].as_object().unwrap() {
        assert_eq!(client.send(&url, get(path, KEY)).await.unwrap().json(), *response);
    }
    if level >= 3 {
        assert_objects(&client, &url, &expected["objects"]).await;
    }
    for (request, explanation) in expected["failures"].as_object().unwrap() {
        assert_contains(&query(&mesh, &["explain", request]).unwrap()["failure"], &explanation["failure"]);
    }
    let content = query(&mesh, &["requests", "content", "show", "acme"]).unwrap();
    assert_contains(&content["entries"], &expected["content"]["entries"]);
    assert_eq!(query(&mesh, &["status"]).unwrap()["level"], 4);
    assert_catalog(&mesh, level);
    assert_audit_log(&mesh, level);
    assert_reports(&mesh, &expected).await;
}

/// Makes an edge's data as young as if it were just written, and the `expected` content log with it.
async fn refresh_edge_data(data: &Path, level: u16, expected: &mut Value) {
    let entries = expected["content"]["entries"].as_array_mut().unwrap();
    let age_ms = Host::real().wall().as_millis() - entries[0]["at"].as_u64().unwrap();
    for entry in entries {
        entry["at"] = (entry["at"].as_u64().unwrap() + age_ms).into();
    }
    refresh::responses(&data.join("responses"), age_ms).await;
    refresh::content_log(&data.join("content"), age_ms).await;
    refresh::intent_log(&data.join("intents")).await;
    if level >= 3 {
        refresh::files(&data.join("files"), age_ms).await;
    }
}

async fn restore_backup(level: u16) {
    let mut mesh = Mesh::start(env!("CARGO_BIN_EXE_node"));
    mesh.replace_data(&frozen(level, "backup.tar.gz"));
    let backup = mesh.dir().join("mesh/portolan.backup");
    let config = &mesh.node("central-eu").config;
    let backup = backup.to_str().unwrap();
    let config = config.to_str().unwrap();

    let restored = mesh.portolan(&["backup", "restore", backup, "--config", config, "--keep-tokens"]);
    assert!(restored.status.success(), "{restored:?}");
    restart_central(&mut mesh);
    until("the restored node", async || query(&mesh, &["config", "history"])).await;

    assert_catalog(&mesh, level);
    assert_audit_log(&mesh, level);
    // A rollout reports the current epoch, and a restore adds one.
    let mut expected = read_json(level, "expected.json");
    let epoch = &mut expected["reports"]["rollout list"]["rollouts"][0]["epoch"];
    *epoch = (epoch.as_u64().unwrap() + 1).into();
    assert_reports(&mesh, &expected).await;
}

/// The settings that presets have gained by level 4, to which older data is raised.
const LATER_PRESET_FIELDS: [&str; 4] = [
    "catalogue: anthropic",
    "default_prices.tools.code_execution: 0.0042",
    "operations[1]: completions",
    "traits.service: vllm",
];

/// The export has the released bytes, and reading it or its sources gives the stored objects and credentials.
fn assert_catalog(mesh: &Mesh, level: u16) {
    // Each level's source adds to those of the earlier ones.
    let sources: Vec<_> = (2..=level).map(|level| mesh::text(&frozen(level, "catalog.yaml"))).collect();
    let export = mesh::text(&frozen(level, "export.yaml"));
    assert_eq!(mesh.operate(&["config", "show"]).unwrap(), export);
    assert_eq!(
        mesh.operate(&["config", "show", "--json"]).unwrap(),
        mesh::text(&frozen(level, "export.json"))
    );
    let plan = |text: &str| {
        let file = mesh.dir().join("planned.yaml");
        mesh::rewrite(&file, text);
        mesh.operate(&["config", "plan", "-f", file.to_str().unwrap()]).unwrap()
    };
    for planned in sources.iter().chain([&export]).map(|text| plan(text)) {
        let mut fields = planned.lines().filter_map(|line| line.strip_prefix("    "));
        let adds_only_preset_fields = level < 4
            && planned.contains("0 to add, ")
            && planned.contains(", 0 to remove")
            && fields.all(|field| field.starts_with("! ") || LATER_PRESET_FIELDS.contains(&field));
        assert!(planned.contains("Nothing to change") || adds_only_preset_fields, "{planned}");
    }
    let changed = plan(&sources[0].replace("vendor-b", "vendor-c"));
    assert!(changed.contains("credential") && !changed.contains("Nothing to change"), "{changed}");
}

/// The log extends the released checkpoint, which also covers the records that are replayed from the Raft log.
fn assert_audit_log(mesh: &Mesh, level: u16) {
    let export = mesh.dir().join("audit.jsonl");
    let checkpoint = frozen(level, "checkpoint.json");
    let file = export.to_str().unwrap();
    let checkpoint = checkpoint.to_str().unwrap();
    mesh.operate(&["audit", "export", file]).unwrap();
    let verified = mesh.portolan(&["audit", "verify", file, "--checkpoint", checkpoint]);
    assert!(verified.status.success(), "{verified:?}");
    let chunk = mesh::unpacked(&frozen(level, "data.tar.gz"), "data/central-eu/audit/0000000000.jsonl");
    assert!(mesh::text(&export).as_bytes().starts_with(&chunk));
}

async fn assert_reports(mesh: &Mesh, expected: &Value) {
    assert_usage(mesh, expected).await;
    // The tenant `crashed` made its requests after the backup.
    let receipts = query(mesh, &["usage", "receipts", "--limit", "10000"]).unwrap();
    let earlier =
        receipts["receipts"].as_array().unwrap().iter().filter(|one| one["values"]["tenant"] != "crashed");
    assert_eq!(earlier.count(), expected["receipts"]);
    assert_spent(mesh, &expected["spent"]);
}
