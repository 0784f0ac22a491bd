//! A current central node reads the usage that releases kept outside SQLite.

use runtime::Host;
use serde_json::json;
use tests::client::TestClient;
use tests::mesh::{self, Mesh};
use tests::until::until;

use super::{
    KEY, LONGEST_RETENTION, assert_usage, frozen, query, read_json, restart_central, start_upstream,
    wait_for_receipts,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn receipts_that_are_only_in_usage_pending_of_level_3_reach_the_store() {
    store_pending(3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn receipts_that_are_only_in_usage_pending_of_level_4_reach_the_store() {
    store_pending(4).await;
}

async fn store_pending(level: u16) {
    let mut mesh = Mesh::start(env!("CARGO_BIN_EXE_node"));
    mesh.replace_data(&frozen(level, "pending.tar.gz"));
    let file = mesh.dir().join("mesh/data/central-eu/usage.pending");
    let host = Host::real();
    assert!(host.disk().read(&file).await.is_ok());

    restart_central(&mut mesh);

    wait_for_receipts(&mesh, &read_json(level, "expected.json")["pending"]).await;
    until("the removal of the file", async || host.disk().read(&file).await.err()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a ClickHouse server"]
async fn at_clickhouse_the_tables_of_level_3_give_the_same_usage_and_take_new_receipts() {
    read_tables(3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a ClickHouse server"]
async fn at_clickhouse_the_tables_of_level_4_give_the_same_usage_and_take_new_receipts() {
    read_tables(4).await;
}

async fn read_tables(level: u16) {
    let database = format!("compat_level_{level}");
    let expected = &read_json(level, "expected.json")["clickhouse"];
    let mut mesh = Mesh::start(env!("CARGO_BIN_EXE_node"));
    let archive = frozen(level, "clickhouse.tar.gz");
    mesh.replace_data(&archive);
    let server = Server { client: mesh.client(), url: mesh::clickhouse_url() };
    server.load(&database, &archive).await;
    let config = mesh.node("central-eu").config.clone();
    let usage =
        format!("[usage.clickhouse]\nurl = \"{}\"\ndatabase = \"{database}\"\nexport = true\n", server.url);
    let retention = LONGEST_RETENTION.replace("[usage]\n", "[usage]\nstore = \"clickhouse\"\n");
    mesh::rewrite(&config, &(mesh::text(&config) + &retention + &usage));

    mesh.restart("central-eu");

    until("ClickHouse as the store", async || {
        let status = mesh.operate(&["usage", "store", "status"]).ok()?;
        (status.contains("usage is in ClickHouse") && !status.contains("problem")).then_some(())
    })
    .await;
    until("a report", async || query(&mesh, &["usage"])).await;
    assert_usage(&mesh, expected).await;

    let upstream = start_upstream().await;
    let model = json!({"name": "later", "output_cap": 64, "replicas": [{"name": "a", "region": "eu", "url": upstream.url()}]});
    let file = mesh.dir().join("later.yaml");
    mesh::rewrite(&file, &json!({"models": [model]}).to_string());
    mesh.operate(&["config", "apply", "-f", file.to_str().unwrap()]).unwrap();
    mesh.restart("edge-eu");
    let chat = json!({"model": "later", "messages": [{"role": "user", "content": "Hello."}]}).to_string();
    until("a new request", async || {
        let response =
            server.client.post(&mesh.url("eu"), "/v1/chat/completions", KEY, chat.clone()).await.ok()?;
        (response.status == 200).then_some(())
    })
    .await;
    for table in ["portolan_receipts_store", "portolan_receipts"] {
        let count = |condition| format!("SELECT count() FROM {database}.{table} FINAL WHERE {condition}");
        until(table, async || (server.run(count("model = 'later'")).await != "0").then_some(())).await;
        assert_eq!(server.run(count("day < toDate('2025-07-01')")).await, expected["exported"].to_string());
    }
}

struct Server {
    client: TestClient,
    url: String,
}

impl Server {
    /// Creates the archived tables and views anew, and inserts their rows.
    async fn load(&self, database: &str, archive: &std::path::Path) {
        self.run(format!("DROP DATABASE IF EXISTS {database}")).await;
        self.run(format!("CREATE DATABASE {database}")).await;
        let entries = mesh::entries(archive);
        for statement in entries.iter().filter(|name| name.ends_with(".sql")) {
            self.run(mesh::unpacked(archive, statement)).await;
        }
        for rows in &entries {
            if let Some(table) = rows.strip_circumfix("clickhouse/", ".rows") {
                let insert = format!("INSERT INTO {database}.{table} FORMAT RowBinary\n");
                self.run([insert.into_bytes(), mesh::unpacked(archive, rows)].concat()).await;
            }
        }
    }

    /// Runs a statement that must succeed.
    async fn run(&self, statement: impl Into<bytes::Bytes>) -> String {
        let response = self.client.post(&self.url, "/", "", statement).await.unwrap();
        assert_eq!(response.status, 200, "{}", response.text());
        response.text().trim().to_owned()
    }
}
