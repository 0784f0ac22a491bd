//! The store's tables change only by migrations, and nodes of other releases keep using them or refuse them.

use super::super::row_binary::put_bytes;
use super::*;
use crate::usage::clickhouse::migrations::{Migration, MigrationAttempts};

/// The output of `portolan usage store schema` in release 0.3.
const VERSION_1: &str = include_str!("version-1.sql");

const UNMIGRATED: Schema = Schema { migrations: &[], ..schema::SCHEMA };
const MIGRATED: Schema = Schema {
    migrations: &[
        Migration { level: 3, min_version: 1, suffix: "_store", columns: &[("added", "UInt64")] },
        Migration { level: 3, min_version: 1, suffix: "_totals", columns: &[("added", "UInt64")] },
        Migration { level: 99, min_version: 4, suffix: "_inbox", columns: &[("added", "Array(String)")] },
    ],
    ..schema::SCHEMA
};

#[test]
fn tables_are_created_as_release_0_3_creates_them() {
    let config = ClickHouseConfig {
        url: "http://127.0.0.1:1".parse().unwrap(),
        database: "default".to_owned(),
        table: "portolan_receipts".to_owned(),
        user: None,
        password: None,
        authorities: None,
        keep_longer: Duration::ZERO,
        exports: false,
        store: StoreConfig { is_enabled: true, ..StoreConfig::default() },
    };
    let mut statements = create_statements(&config, None);
    statements.truncate(statements.len() - schema::SCHEMA.migrations.len());
    assert_eq!(
        statements.join(";\n\n") + ";\n",
        VERSION_1,
        "version 1 is released; add a migration to `SCHEMA` in clickhouse_store/schema.rs"
    );
}

#[tokio::test]
async fn tables_that_are_too_new_are_only_inspected_and_receipts_take_the_log() {
    let handler = test_kit::Handler::immediate(|request| {
        let statement = String::from_utf8_lossy(request.body());
        let mut rows = Vec::new();
        match statement.split_whitespace().nth(1) {
            Some("version()") => put_bytes(&mut rows, b"26.9"),
            Some("engine") => put_bytes(&mut rows, b"ReplacingMergeTree"),
            Some("table,") => rows.extend(b"t_totals\tschema_v99_min_v99\n"),
            _other => panic!("{statement}"),
        }
        http::Response::new(test_kit::body::full(rows))
    });
    let server = test_kit::TestServer::start(&Host::real(), handler).await;
    let node = TestNode::start(&format!("http://{}", server.address()), Some("t")).await;
    let refusal = node.publish().await.unwrap_err().to_string();
    assert!(
        refusal.contains("t_totals has schema version 99") && refusal.ends_with("upgrade this node"),
        "{refusal}"
    );

    node.propose(UsageStoreCommand::Begin { history: 0 }).await;
    let upto = node.progress().head;
    node.propose(UsageStoreCommand::Published(PublishedStep {
        upto,
        is_caught_up: true,
        ..PublishedStep::default()
    }))
    .await;
    let unstaged = node.stage(0..10).await;
    assert!(matches!(unstaged, Command::Receipts { .. }));
    node.propose(unstaged).await;
    node.usage.flush(None).await.unwrap();
    assert_eq!(node.usage.unpublished(&node.consensus).await, 10);
    assert_eq!(node.usage.clickhouse_problem(&node.consensus).await.as_ref(), Some(&refusal));
    assert_eq!(node.publish().await.unwrap_err().to_string(), refusal);
    assert_eq!(
        node.store.prune(&node.consensus, &node.prune_all_receipts()).await.unwrap_err().to_string(),
        refusal
    );
}

#[tokio::test]
#[ignore = "needs a ClickHouse server"]
async fn at_clickhouse_older_and_newer_leaders_take_turns_across_migrations_and_no_receipt_is_lost() {
    let node = TestNode::start_with(&server(), None, UNMIGRATED).await;
    node.log(node.batch(0..10)).await;
    node.publish().await.unwrap();
    let owner = node.progress().owner;
    let newer = store_with(&node, MIGRATED);
    assert_eq!(version(&newer).await, 1);

    node.propose(node.stage(10..20).await).await;
    publish_with(&node, &newer).await;
    assert_eq!(version(&newer).await, 3);
    node.propose(node.stage(20..30).await).await;
    node.publish().await.unwrap();
    assert_eq!(calls_and_cost(&node).await, (30, 29 * 30 / 2));

    // A leader and a deposed one apply the last migration at once. The older node then refuses the tables.
    let mut attempts = [MigrationAttempts::default(), MigrationAttempts::default()];
    let migrating = attempts.iter_mut().map(|attempts| newer.open_migrated(owner, 99, attempts));
    futures_util::future::try_join_all(migrating).await.unwrap();
    assert_eq!(version(&newer).await, 4);
    *node.store.checked.lock() = None;
    node.propose(node.stage(30..40).await).await;
    assert!(node.publish().await.unwrap_err().to_string().ends_with("upgrade this node"));
    publish_with(&node, &newer).await;
    let tables = newer.open(owner).await.unwrap();
    let query = format!("SELECT count(), sum(added) FROM {} FINAL", tables.name(Table::Receipts));
    let mut rows = tables.select(query).await.unwrap();
    assert_eq!([rows.number().unwrap(), rows.number().unwrap()], [40, 0]);
}

#[tokio::test]
#[ignore = "needs a ClickHouse server"]
async fn at_clickhouse_an_administrators_statements_reach_the_newest_version() {
    for schema in [schema::SCHEMA, MIGRATED] {
        let node = TestNode::start_with(&server(), None, schema).await;
        let store = &node.store;
        store.claim(1).await.unwrap();
        let tables = store.inspect().await.unwrap();
        let is_modern =
            !tables.select("SELECT version()".to_owned()).await.unwrap().text().unwrap().starts_with("18.");
        for statement in schema.statements(&store.config, is_modern) {
            store.post("", statement.into_bytes()).await.unwrap();
        }
        assert_eq!(version(store).await, 1 + schema.migrations.len());
    }
}

/// The access of a node of another release to the same tables.
fn store_with(node: &TestNode, schema: Schema) -> Arc<ClickHouseStore> {
    let mut store = ClickHouseStore::new(&node.store.host, node.store.config.clone(), None);
    Arc::get_mut(&mut store).unwrap().schema = schema;
    store
}

async fn version(store: &ClickHouseStore) -> usize {
    store.inspect().await.unwrap().features.schema_version
}

async fn publish_with(node: &TestNode, store: &Arc<ClickHouseStore>) {
    let mut publisher = Publisher::new(store, &node.usage, &node.consensus);
    while node.progress().published < node.progress().head {
        Box::pin(publisher.step()).await.unwrap();
    }
}

async fn calls_and_cost(node: &TestNode) -> (u64, u64) {
    let usage = node.usage.queries(&node.consensus, Freshness::Complete);
    let total = usage.totals(UsageQuery::default()).await.unwrap().groups[0].total;
    (total.calls, total.cost)
}
