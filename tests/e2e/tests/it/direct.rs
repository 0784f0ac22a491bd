//! Tests providers and authenticated replicas that edges call directly, and relaying through a central node that has no
//! quorum.

#![expect(clippy::disallowed_methods, reason = "the tests look at the nodes' files")]

use std::path::PathBuf;

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use serde_json::{Value, json};
use test_kit::TestResponse;
use tests::client::post;
use tests::configure::TenantConfig;
use tests::faulty::{FaultyUpstream, UpstreamFault};
use tests::mesh::{Mesh, kill, text_so_far};
use tests::until::until;

const TENANT: &str = "direct";
const MODEL: &str = "price: {input: 1, output: 2}, context: 8192, output_cap: 64";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn named_regions_call_a_provider_while_central_is_down_also_after_a_restart() {
    let mut mesh = Mesh::start(env!("CARGO_BIN_EXE_node"));
    let provider = FaultyUpstream::start().await;
    let config = |direct: &str, credential: &str| {
        TenantConfig::new(TENANT).with(&format!(
            "providers: [{{name: vendor, base_url: \"{}\", direct: [{direct}], keys: [{{name: main{credential}}}]}}]\n\
             models: [{{name: m, {MODEL}, provider: vendor}}]",
            provider.url()
        ))
    };
    config("eu, us", ", credential: sk-canary-first").apply(&mesh);
    for (region, path) in [("eu", "direct"), ("us", "direct"), ("ap", "relay:")] {
        until_served(&mesh, region, path).await;
    }
    until("the sealed file in us", async || stores_credential(&mesh, "us").await.then_some(())).await;
    assert!(!stores_credential(&mesh, "ap").await);
    let row = until("usage of a direct call", async || {
        let report = mesh.operate(&["usage", "--by", "served_by,provider,provider_key", "--json"]).ok()?;
        let report: Value = serde_json::from_str(&report).ok()?;
        report["rows"].as_array()?.iter().find(|row| row["values"]["served_by"] == "direct").cloned()
    })
    .await;
    assert_eq!(
        (&row["values"]["provider"], &row["values"]["provider_key"]),
        (&json!("vendor"), &json!("main"))
    );
    assert_export_changes_nothing(&mesh, "direct");

    config("eu", "").apply(&mesh);
    until_served(&mesh, "us", "relay:").await;
    until("the withdrawal in us", async || (!stores_credential(&mesh, "us").await).then_some(())).await;

    let before = text_so_far(&sealed_file(&mesh, "eu"));
    config("eu", ", credential: sk-canary-second").apply(&mesh);
    until("the rotation in eu", async || (text_so_far(&sealed_file(&mesh, "eu")) != before).then_some(()))
        .await;
    provider.set_for("sk-canary-first", UpstreamFault::Status401);

    kill_central(&mesh);
    until_served(&mesh, "eu", "direct").await;
    kill(mesh.edge("eu").pid);
    mesh.restart("edge-eu");
    until_served(&mesh, "eu", "direct").await;
    let calls = provider.calls_with("sk-canary-second");
    for _ in 0..10 {
        assert_eq!(call(&mesh, "eu").await.unwrap().status, 200);
    }
    assert_eq!(provider.calls_with("sk-canary-second"), calls + 10);
    assert_eq!(call(&mesh, "us").await.unwrap().code(), "mesh_unreachable");
    assert_no_secret_under(mesh.dir().join("mesh")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_central_node_restarted_alone_relays_with_the_last_committed_configuration() {
    let mut mesh = Mesh::start(env!("CARGO_BIN_EXE_node"));
    let provider = FaultyUpstream::start().await;
    let config = format!(
        "providers: [{{name: vendor, base_url: \"{}\", credential: sk-canary}}]\n\
         models: [{{name: m, {MODEL}, provider: vendor}}]",
        provider.url()
    );
    TenantConfig::new(TENANT).with(&config).apply(&mesh);
    // A call would leave a receipt, whose log entry would record the commit as well.
    runtime::Host::real().sleep(std::time::Duration::from_millis(1_500)).await;
    kill_central(&mesh);
    mesh.restart("central-us");
    until_served(&mesh, "eu", "relay:central-us").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_gets_its_credential_which_stays_in_its_region_and_at_its_origin() {
    let mesh = Mesh::start(env!("CARGO_BIN_EXE_node"));
    let server = FaultyUpstream::start().await;
    let elsewhere = FaultyUpstream::start().await;
    let config = |url: String, more: &str| {
        let replica = format!("{{name: a, region: eu, url: \"{url}\"{more}}}");
        TenantConfig::new(TENANT).with(&format!("models: [{{name: m, {MODEL}, replicas: [{replica}]}}]"))
    };
    config(server.url(), ", credential: sk-canary-first").apply(&mesh);
    until_served(&mesh, "eu", "local").await;
    until_served(&mesh, "us", "peer:eu").await;
    assert_eq!(server.calls_with("sk-canary-first"), server.calls());
    until("the sealed file in eu", async || stores_credential(&mesh, "eu").await.then_some(())).await;
    assert!(!stores_credential(&mesh, "us").await);
    assert_export_changes_nothing(&mesh, "authenticated");

    let refused = config(elsewhere.url(), "").try_apply(&mesh).unwrap_err();
    assert!(refused.contains("replicas[0].credential"), "{refused}");
    config(elsewhere.url(), ", credential: sk-canary-second").apply(&mesh);
    until("a call at the new origin", async || {
        call(&mesh, "eu").await?;
        (elsewhere.calls_with("sk-canary-second") > 0).then_some(())
    })
    .await;
    assert_eq!((elsewhere.calls_with("sk-canary-first"), server.calls_with("sk-canary-second")), (0, 0));
    assert_no_secret_under(mesh.dir().join("mesh")).await;

    config(elsewhere.url(), ", authenticated: false").apply(&mesh);
    until("the withdrawal", async || (!stores_credential(&mesh, "eu").await).then_some(())).await;
}

async fn call(mesh: &Mesh, region: &str) -> Option<TestResponse> {
    let body = json!({"model": "m", "max_tokens": 4, "messages": [{"role": "user", "content": "hi"}]});
    let request = post("/v1/chat/completions?debug=true", &TenantConfig::new(TENANT).key(), body.to_string());
    mesh.client().send(&mesh.plain(region), request).await.ok()
}

async fn until_served(mesh: &Mesh, region: &str, path: &str) {
    until(&format!("a call in {region} served by {path}"), async || {
        let answer = call(mesh, region).await.filter(|answer| answer.status == 200)?;
        let debug: Value = serde_json::from_slice(answer.headers["x-portolan-debug"].as_bytes()).unwrap();
        debug["served_by"].as_str()?.starts_with(path).then_some(())
    })
    .await;
}

fn kill_central(mesh: &Mesh) {
    mesh.facts.nodes.iter().filter(|node| node.role == "central").for_each(|node| kill(node.pid));
}

fn sealed_file(mesh: &Mesh, region: &str) -> PathBuf {
    mesh.dir().join(format!("mesh/data/edge-{region}/credentials.sealed"))
}

/// Whether an edge's sealed file has an upstream's credential. Every edge's has the secret of the cache salts.
async fn stores_credential(mesh: &Mesh, region: &str) -> bool {
    let host = runtime::Host::real();
    let Ok(file) = host.disk().read(&sealed_file(mesh, region)).await else { return false };
    let dir = mesh.dir().join(format!("mesh/credentials/edge-{region}"));
    let node = mesh::NodeCredentials::load(&host, &dir).await.unwrap();
    let key = UnboundKey::new(&AES_256_GCM, &node.derive_key(b"portolan upstream credentials 1")).unwrap();
    let (nonce, sealed) = file.split_first_chunk().unwrap();
    let mut sealed = sealed.to_vec();
    let opened =
        LessSafeKey::new(key).open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::empty(), &mut sealed);
    String::from_utf8_lossy(opened.unwrap()).contains("canary")
}

fn assert_export_changes_nothing(mesh: &Mesh, field: &str) {
    let exported = mesh.operate(&["config", "show"]).unwrap();
    let file = mesh.dir().join("exported.yaml");
    assert!(exported.contains(&format!("{field}:")) && !exported.contains("canary"), "{exported}");
    tests::mesh::rewrite(&file, &exported);
    let plan = mesh.operate(&["config", "plan", "-f", file.to_str().unwrap()]).unwrap();
    assert!(plan.contains("Nothing to change"), "{plan}");
}

pub(crate) async fn assert_no_secret_under(root: PathBuf) {
    let host = runtime::Host::real();
    let mut paths = vec![root];
    let mut files = 0;
    while let Some(path) = paths.pop() {
        if path.is_dir() {
            paths.extend(host.disk().list(&path).await.unwrap().iter().map(|name| path.join(name)));
        } else if let Ok(content) = host.disk().read(&path).await {
            assert!(!String::from_utf8_lossy(&content).contains("canary"), "{}", path.display());
            files += 1;
        }
    }
    assert!(files > 20, "only {files} files were searched");
}
