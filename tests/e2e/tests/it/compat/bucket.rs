//! A current edge serves the objects that an edge of a release left in its bucket.

use std::sync::Arc;

use runtime::{Host, Lock};
use serde_json::json;
use test_kit::TestServer;
use test_kit::bucket::TestBucket;
use tests::client::get;
use tests::mesh::{self, Mesh};
use tests::until::until;

use super::{KEY, assert_objects, frozen, read_json, refresh, start_upstream};

const OTHER_TENANTS_KEY: &str = "sk-compat-crashed-00000000000000000";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_edge_reads_the_bucket_of_level_3_and_ends_its_batch() {
    read_bucket(3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_edge_reads_the_bucket_of_level_4_and_ends_its_batch() {
    read_bucket(4).await;
}

async fn read_bucket(level: u16) {
    let expected = read_json(level, "bucket.json");
    let ended = &expected["resumed"]["batch"];
    let host = Host::real();
    let bucket =
        frozen_bucket(&host, level, host.wall().as_millis() - ended["created_at"].as_u64().unwrap() * 1_000);
    let store = TestServer::start(&host, TestBucket::handler(&bucket, &host)).await;
    let provider = start_upstream().await;
    let mesh = start_mesh(level, &store.url(), &provider.url());
    let client = mesh.client();
    let url = mesh.url("eu");
    until("the bucket", async || {
        client.send(&url, get("/v1/files", KEY)).await.ok().filter(|one| one.status == 200)
    })
    .await;

    assert_objects(&client, &url, &expected["objects"]).await;

    // The provider gave this id to the first tenant.
    let messages = json!([{"role": "assistant", "audio": {"id": "audio_compat"}}, {"role": "user", "content": "Again."}]);
    let chat = json!({"model": "hosted", "messages": messages}).to_string();
    for (key, status) in [(KEY, 200), (OTHER_TENANTS_KEY, 400)] {
        let response = client.post(&url, "/v1/chat/completions", key, chat.clone()).await.unwrap();
        assert_eq!(response.status, status, "{response:?}");
    }

    // The killed edge still holds the lease, and its results are only in the batch's own object.
    let path = format!("/v1/batches/{}", ended["id"].as_str().unwrap());
    let batch = until("the end of the batch", async || {
        let batch = client.send(&url, get(&path, KEY)).await.unwrap().json();
        (batch["status"] == ended["status"]).then_some(batch)
    })
    .await;
    assert_eq!(batch["request_counts"], ended["request_counts"]);
    let path = format!("/v1/files/{}/content", batch["output_file_id"].as_str().unwrap());
    assert_eq!(client.send(&url, get(&path, KEY)).await.unwrap().text(), expected["resumed"]["results"]);
}

/// The frozen objects, made `by_ms` younger.
fn frozen_bucket(host: &Host, level: u16, by_ms: u64) -> Arc<Lock<TestBucket>> {
    let archive = frozen(level, "bucket.tar.gz");
    let mut bucket = TestBucket::default();
    for key in mesh::entries(&archive) {
        let object = refresh::bucket_object(&key, mesh::unpacked(&archive, &key), by_ms);
        bucket.objects.insert(key, (object.into(), "\"frozen\"".to_owned(), host.wall()));
    }
    Arc::new(Lock::new(bucket))
}

/// A new mesh with the recorded configuration, whose edge in `eu` has the bucket at `store`.
fn start_mesh(level: u16, store: &str, provider: &str) -> Mesh {
    let mut mesh = Mesh::start(env!("CARGO_BIN_EXE_node"));
    let catalog = mesh.dir().join("catalog.yaml");
    mesh::rewrite(
        &catalog,
        &mesh::text(&frozen(level, "bucket.yaml")).replace("http://127.0.52.1:18200", provider),
    );
    mesh.operate(&["config", "apply", "--prune", "-f", catalog.to_str().unwrap()]).unwrap();
    let credential = mesh.dir().join("bucket-credential");
    mesh::rewrite(&credential, "made:up\n");
    let table =
        format!("\n[bucket]\nname = \"frozen\"\nendpoint = \"{store}\"\ncredential_file = {credential:?}\n");
    mesh.reconfigure("eu", |config| config + &table);
    mesh
}
