//! Each receipt is exported exactly once despite lost responses, broken connections, and server and leader crashes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;

use central_consensus::Consensus;
use mesh::pki;
use runtime::{Host, Lock};
use serde_json::Value;
use test_kit::{Body, Handler, HttpOptions, TestServer, listen};
use tokio::sync::{Notify, watch};

use super::super::tests::{SingleNode, bill};
use super::migrations::{Migration, MigrationAttempts, Schema};
use super::*;
use crate::usage::UsageService;
use crate::usage::export::ExportStatus;
use bytes::Bytes;
use http::{HeaderMap, Request, Response, StatusCode};

const DAY: Duration = Duration::from_secs(24 * 3_600);

const MIGRATED: Schema = Schema {
    migrations: &[
        Migration { level: 2, min_version: 1, suffix: "", columns: &[("a", "UInt64"), ("b", "String")] },
        Migration { level: 3, min_version: 1, suffix: "", columns: &[("c", "UInt64")] },
    ],
    ..client::SCHEMA
};

/// The fault injected into an insert.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// Nothing is stored, and the connection breaks.
    Dropped,
    /// Nothing is stored, and the server returns an error that echoes the request.
    Refused,
    /// Half is stored, then the server fails.
    Half,
    /// Everything is stored, and the connection breaks.
    AnswerLost,
    /// Everything is stored, and no response is sent.
    Silent,
}

#[derive(Default)]
struct Table {
    rows: Vec<Value>,
    inserts: usize,
    faults: VecDeque<Fault>,
    headers: HeaderMap,
    /// Whether the server lacks the syntax that ClickHouse 18 lacks.
    is_version_18: bool,
    /// Whether the table exists without its view, and the user may only select and insert.
    denies_ddl: bool,
    /// The accepted statements, except for inserts and queries.
    statements: Vec<String>,
    /// The table's columns, of those of version 1 only `place`, and the view's.
    columns: BTreeSet<String>,
    view_columns: BTreeSet<String>,
    /// The connection breaks after the next statement that contains this text.
    loses_response_to: Option<&'static str>,
    /// The settings of the last request.
    settings: String,
}

/// A mock server that supports the queries of the exporter.
#[derive(Clone, Default)]
struct Server {
    table: Arc<Lock<Table>>,
    silent: Arc<Notify>,
}

impl Server {
    async fn start(host: &Host) -> (Self, SocketAddr, TestServer) {
        Self::start_behind(host, None).await
    }

    async fn start_behind(
        host: &Host,
        tls: Option<Arc<rustls::ServerConfig>>,
    ) -> (Self, SocketAddr, TestServer) {
        let server = Self::default();
        let serving = server.clone();
        let handler = Handler::new(move |request| serving.clone().answer(request));
        let running =
            TestServer::on(host, listen(host).await, HttpOptions { tls, ..HttpOptions::default() }, handler);
        (server, running.address(), running)
    }

    async fn answer(self, request: Request<Bytes>) -> Result<Response<Body>, std::io::Error> {
        let (head, body) = request.into_parts();
        self.table.lock().headers = head.headers;
        self.table.lock().settings = head.uri.query().unwrap_or_default().to_owned();
        let text = String::from_utf8(body.to_vec()).unwrap();
        if let Some((query, rows)) =
            text.split_once('\n').filter(|(query, _rows)| query.starts_with("INSERT"))
        {
            assert_eq!(query, "INSERT INTO `default`.`receipts` FORMAT JSONEachRow");
            return self.insert(rows).await;
        }
        if text.starts_with("SELECT table, name FROM system.columns") {
            let table = self.table.lock();
            let of_table = table.columns.iter().map(|name| format!("receipts\t{name}\n"));
            let of_view = table.view_columns.iter().map(|name| format!("receipts_once\t{name}\n"));
            return Ok(said(StatusCode::OK, of_table.chain(of_view).collect()));
        }
        if self.table.lock().denies_ddl && !text.starts_with("SELECT") {
            return Ok(said(StatusCode::FORBIDDEN, "Code: 497. Not enough privileges".to_owned()));
        }
        if self.table.lock().denies_ddl && text.contains("table = 'receipts'") {
            return Ok(said(StatusCode::OK, "1\n".to_owned()));
        }
        if self.table.lock().is_version_18 && (text.contains("COLUMN IF") || text.contains("OR REPLACE")) {
            return Ok(said(StatusCode::BAD_REQUEST, "Code: 62, e.displayText() = Syntax error".to_owned()));
        }
        self.table.lock().statements.extend((!text.starts_with("SELECT")).then(|| text.clone()));
        self.define(&text)?;
        let answer = if text.starts_with("SELECT uniqExact(place)") { self.count(&text) } else { 0 };
        Ok(said(StatusCode::OK, format!("{answer}\n")))
    }

    /// Applies a statement that changes the columns.
    fn define(&self, statement: &str) -> Result<(), std::io::Error> {
        let mut table = self.table.lock();
        if statement.starts_with("CREATE TABLE") {
            table.columns.insert("place".to_owned());
        }
        if statement.starts_with("DROP TABLE") {
            table.view_columns.clear();
        }
        let creates_view = statement.starts_with("CREATE VIEW") && table.view_columns.is_empty();
        if creates_view || statement.starts_with("CREATE OR REPLACE VIEW") {
            table.view_columns = table.columns.clone();
        }
        for added in statement.split("ADD COLUMN `").skip(1) {
            let is_new = table.columns.insert(added.split('`').next().unwrap().to_owned());
            assert!(is_new, "{statement}");
        }
        if table.loses_response_to.take_if(|text| statement.contains(*text)).is_some() {
            return Err(std::io::Error::other("broken"));
        }
        Ok(())
    }

    /// The statements of migrations that were applied.
    fn migrations(&self) -> Vec<String> {
        self.table.lock().statements.iter().filter(|one| one.contains("schema_v")).cloned().collect()
    }

    async fn insert(&self, rows: &str) -> Result<Response<Body>, std::io::Error> {
        let rows: Vec<Value> = rows.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        let fault = {
            let mut table = self.table.lock();
            table.inserts += 1;
            let fault = table.faults.pop_front();
            let taken = match fault {
                Some(Fault::Dropped | Fault::Refused) => 0,
                Some(Fault::Half) => rows.len() / 2,
                Some(Fault::AnswerLost | Fault::Silent) | None => rows.len(),
            };
            table.rows.extend(rows.into_iter().take(taken));
            fault
        };
        match fault {
            None => Ok(said(StatusCode::OK, String::new())),
            Some(Fault::Dropped | Fault::AnswerLost) => Err(std::io::Error::other("broken")),
            Some(Fault::Refused | Fault::Half) => {
                let key = self.table.lock().headers["x-clickhouse-key"].to_str().unwrap().to_owned();
                Ok(said(StatusCode::INTERNAL_SERVER_ERROR, format!("Code: 516. key {key} is not right\n")))
            }
            Some(Fault::Silent) => {
                self.silent.notify_one();
                std::future::pending().await
            }
        }
    }

    /// Counts the rows in the query's range of `place`.
    fn count(&self, query: &str) -> usize {
        let number = |behind: &str| -> u64 {
            let digits = query.split(behind).nth(1).unwrap();
            digits.split(' ').next().unwrap().parse().unwrap()
        };
        let after = number("place > ");
        let upto = number("place <= ");
        let era = number("era = ");
        let table = self.table.lock();
        let places =
            table.rows.iter().filter(|row| row["era"] == era).map(|row| row["place"].as_u64().unwrap());
        places.filter(|place| after < *place && *place <= upto).collect::<BTreeSet<_>>().len()
    }

    /// The deduplicated rows by `place`. Duplicates must be equal.
    fn once(&self) -> BTreeMap<u64, Value> {
        let mut once = BTreeMap::new();
        for row in &self.table.lock().rows {
            let other = once.insert(row["place"].as_u64().unwrap(), row.clone());
            assert!(other.is_none_or(|other| other == *row), "{row}");
        }
        once
    }
}

fn said(status: StatusCode, text: String) -> Response<Body> {
    Response::builder().status(status).body(test_kit::body::full(text)).unwrap()
}

async fn options(one: &SingleNode, at: SocketAddr) -> ClickHouseConfig {
    let password_file = one.dir.path().join("password");
    runtime::write_atomic(one.host.disk().as_ref(), &password_file, "canary-secret\n".into()).await.unwrap();
    ClickHouseConfig {
        url: format!("http://{at}").parse().unwrap(),
        database: "default".to_owned(),
        table: "receipts".to_owned(),
        user: Some("writer".to_owned()),
        password: Some(SecretSource::File(password_file)),
        authorities: None,
        keep_longer: Duration::ZERO,
        exports: true,
        store: StoreConfig::default(),
    }
}

/// A sink that the test steps by hand.
struct ClickHouseExporter {
    sink: ClickHouseSink,
    exporter: Exporter,
}

impl ClickHouseExporter {
    async fn step(&mut self) -> Result<ExportStep, ExportError> {
        self.sink.step(&self.exporter).await
    }
}

fn new_exporter(
    host: &Host,
    consensus: &Consensus,
    usage: &UsageService,
    (config, tls): (ClickHouseConfig, Option<UpstreamTls>),
) -> (ClickHouseExporter, watch::Receiver<ExportStatus>) {
    let (status, receiver) = watch::channel(ExportStatus::default());
    let sink = ClickHouseSink { client: ClickHouseClient::new(host, config, tls), unsent: None };
    let exporter =
        Exporter { host: host.clone(), consensus: consensus.clone(), usage: usage.clone(), status };
    (ClickHouseExporter { sink, exporter }, receiver)
}

/// Steps until nothing is left to export, and returns the error messages.
async fn all(shipper: &mut ClickHouseExporter) -> Vec<String> {
    let mut failures = Vec::new();
    loop {
        match shipper.step().await {
            Ok(ExportStep::Idle) => return failures,
            Ok(ExportStep::Exported { .. }) => {}
            Err(why) => failures.push(why.to_string()),
        }
    }
}

#[tokio::test]
async fn each_receipt_is_there_once_whatever_becomes_of_inserts() {
    let one = SingleNode::new();
    let (consensus, usage, _writing) = one.start().await;
    let (server, at, _accepting) = Server::start(&one.host).await;
    let sink = (options(&one, at).await, None);
    let (mut shipper, told) = new_exporter(&one.host, &consensus, &usage, sink);
    let faults = [Fault::Dropped, Fault::Refused, Fault::Half, Fault::AnswerLost, Fault::Half];
    for (n, fault) in faults.into_iter().enumerate() {
        let edge = format!("edge-{n}").parse().unwrap();
        bill(consensus.clone(), edge, 5, 10).await;
        server.table.lock().faults.push_back(fault);
        let failures = all(&mut shipper).await;
        assert_eq!(failures.len(), 1, "{fault:?}: {failures:?}");
        assert!(!failures[0].contains("canary"), "{failures:?}");
        assert_eq!(failures[0].contains("key … is not right"), matches!(fault, Fault::Refused | Fault::Half));
    }
    let once = server.once();
    assert_eq!(once.len(), 250);
    let spent: u64 = once.values().map(|row| row["cost_nano"].as_u64().unwrap()).sum();
    let known = consensus.read(|state| state.usage().totals().map(|(_who, total)| total.cost.0).sum::<u64>());
    assert_eq!(spent, known);
    let calls: BTreeSet<_> =
        once.values().map(|row| (row["edge"].to_string(), row["request"].to_string())).collect();
    assert_eq!(calls.len(), 250);
    let table = server.table.lock();
    // A half-stored batch duplicates that half. A lost response duplicates nothing, because the batch is looked up
    // first.
    assert_eq!((table.rows.len(), table.inserts), (250 + 2 * 25, 5 + 4));
    assert_eq!(
        (&table.headers["x-clickhouse-user"], told.borrow().exported),
        (&"writer".parse().unwrap(), 250)
    );
}

#[tokio::test]
async fn over_tls_a_server_of_the_named_authority_gets_receipts_and_no_other_hears_a_word() {
    let one = SingleNode::new();
    let (consensus, usage, _writing) = one.start().await;
    bill(consensus.clone(), "edge".parse().unwrap(), 2, 10).await;
    let authority =
        |mesh: &str| pki::create_listener_authority(&one.host, &mesh.parse().unwrap(), DAY).unwrap();
    let ours = authority("ours");
    let another = authority("another");
    let trusted = one.dir.path().join("rows.pem");
    let pem = ours.certificate.clone();
    runtime::write_atomic(one.host.disk().as_ref(), &trusted, pem.into()).await.unwrap();
    for (by, name, refused) in [
        (&another, "127.0.0.1", Some("UnknownIssuer")),
        (&ours, "127.0.0.2", Some("not valid for name")),
        (&ours, "127.0.0.1", None),
    ] {
        let issued = pki::issue_listener(&one.host, by, &[name.to_owned()], DAY).unwrap();
        let tls = test_kit::tls::server_config(&issued.certificate, &issued.key, &[]);
        let (server, at, _accepting) = Server::start_behind(&one.host, Some(tls)).await;
        let url = format!("https://{at}").parse().unwrap();
        let sink = ClickHouseConfig { url, authorities: Some(trusted.clone()), ..options(&one, at).await };
        let sink = (sink, Some(UpstreamTls::load(&one.host, Some(&trusted)).await.unwrap()));
        let (mut shipper, _told) = new_exporter(&one.host, &consensus, &usage, sink);
        if let Some(refused) = refused {
            let why = shipper.step().await.map(drop).unwrap_err().to_string();
            assert!(why.contains(refused) && why.contains("`authorities`"), "{why}");
            assert!(server.table.lock().headers.is_empty(), "the password was told");
        } else {
            assert_eq!(all(&mut shipper).await, [""; 0]);
            assert_eq!(server.once().len(), 20);
        }
    }
}

#[tokio::test]
async fn the_next_leader_goes_on_with_the_same_batch() {
    let one = SingleNode::new();
    let (consensus, usage, _writing) = one.start().await;
    let (server, at, _accepting) = Server::start(&one.host).await;
    let sink = (options(&one, at).await, None);
    for (n, fault) in [Fault::Silent, Fault::Dropped].into_iter().enumerate() {
        bill(consensus.clone(), format!("edge-{n}").parse().unwrap(), 3, 10).await;
        server.table.lock().faults.push_back(fault);
        let (mut first, _told) = new_exporter(&one.host, &consensus, &usage, sink.clone());
        tokio::select! {
            biased;
            () = server.silent.notified() => {}
            stepped = first.step() => assert!(stepped.is_err() && fault == Fault::Dropped),
        }
        drop(first);
        // Receipts that arrive meanwhile are not part of the batch in flight.
        bill(consensus.clone(), format!("late-{n}").parse().unwrap(), 1, 10).await;
        let under_way = consensus.read(ReplicatedState::shipment);
        let (mut second, _told) = new_exporter(&one.host, &consensus, &usage, sink.clone());
        assert!(matches!(second.step().await, Ok(ExportStep::Exported { full: false })));
        assert_eq!(consensus.read(ReplicatedState::shipment).after, under_way.upto);
        assert_eq!(server.once().len(), 40 * n + 30);
        assert_eq!(all(&mut second).await, [""; 0]);
    }
    assert_eq!((server.once().len(), server.table.lock().rows.len()), (80, 80));
    // A deposed leader that has not noticed yet does no harm.
    let stale = Shipment { after: 0, upto: 1 << 40 };
    assert!(matches!(consensus.propose(Command::Ship(stale)).await, Ok(CommandReply::Refused(_))));
}

#[tokio::test]
async fn what_was_forgotten_first_is_told_and_passed_over() {
    let one = SingleNode::new();
    let (consensus, usage, _writing) = one.start().await;
    let (server, at, _accepting) = Server::start(&one.host).await;
    let (mut shipper, told) = new_exporter(&one.host, &consensus, &usage, (options(&one, at).await, None));
    let forget = async || {
        let far = base::WallMs::from_millis(u64::MAX >> 1);
        let policy = usage_store::PrunePolicy {
            receipts_from: far,
            hours_from: base::WallMs::from_millis(0),
            unexported: None,
        };
        while usage
            .send_command(|done| central_consensus::receipt_feed::WriterCommand::Prune { policy, done })
            .await
            .unwrap()
        {}
    };
    bill(consensus.clone(), "early".parse().unwrap(), 2, 10).await;
    usage.flush(None).await.unwrap();
    forget().await;
    bill(consensus.clone(), "first".parse().unwrap(), 2, 10).await;
    assert_eq!(all(&mut shipper).await, [""; 0]);
    assert_eq!(
        (server.once().len(), told.borrow().lost),
        (20, 0),
        "what was gone before the first one is no loss"
    );

    bill(consensus.clone(), "lost".parse().unwrap(), 3, 10).await;
    usage.flush(None).await.unwrap();
    forget().await;
    bill(consensus.clone(), "last".parse().unwrap(), 2, 10).await;
    assert_eq!(all(&mut shipper).await, [""; 0]);
    assert_eq!(server.once().len(), 40);
    assert!(told.borrow().lost >= 3, "{:?}", told.borrow());
}

#[test]
fn a_batch_ends_with_the_era_of_its_first_receipt() {
    use wire::ledger::{Receipt, ReceiptKind};
    let taken = base::WallMs::default();
    let receipt = Receipt::blank(ReceiptKind::Call, base::RequestId(1), taken, "eu".parse().unwrap());
    let placed = |entry: u64| usage_store::PositionedReceipt {
        place: entry << 20,
        taken,
        edge: "e".parse().unwrap(),
        receipt: receipt.clone(),
    };
    let batch = |entries: &[u64], upto: u64| ExportBatch {
        upto: upto << 20,
        receipts: entries.iter().copied().map(placed).collect(),
        ..ExportBatch::default()
    };
    for (mut sent, era, kept) in
        [(batch(&[3, 4, 6], 7), 0, batch(&[3, 4], 4)), (batch(&[6], 7), 9, batch(&[6], 7))]
    {
        assert_eq!(keep_one_era(&mut sent, |entry| Era(if entry.0 < 5 { 0 } else { 9 })), Era(era));
        assert_eq!(sent, kept);
    }
}

#[tokio::test]
async fn a_released_table_at_clickhouse_18_gets_each_new_column_and_a_new_view() {
    let one = SingleNode::new();
    let (server, at, _accepting) = Server::start(&one.host).await;
    server.table.lock().is_version_18 = true;
    ClickHouseClient::new(&one.host, options(&one, at).await, None).prepare(1).await.unwrap();
    let statements = server.table.lock().statements.clone();
    let added =
        statements.iter().filter_map(|one| one.strip_prefix("ALTER TABLE `default`.`receipts` ADD COLUMN "));
    let added: Vec<_> = added.collect();
    assert_eq!((added.len(), added[0], added[16]), (17, "requested_model String", "tags Array(String)"));
    let [.., dropped, _table, view] = statements.as_slice() else { panic!("{statements:?}") };
    assert_eq!(dropped, "DROP TABLE IF EXISTS `default`.`receipts_once`");
    assert!(view.contains("CREATE VIEW IF NOT EXISTS `default`.`receipts_once`"), "{view}");
}

#[tokio::test]
async fn a_user_who_may_not_create_tables_exports_to_one_that_exists() {
    let one = SingleNode::new();
    let (consensus, usage, _writing) = one.start().await;
    let (server, at, _accepting) = Server::start(&one.host).await;
    server.table.lock().denies_ddl = true;
    bill(consensus.clone(), "edge".parse().unwrap(), 2, 10).await;
    let sink = (options(&one, at).await, None);
    let (mut exporter, _status) = new_exporter(&one.host, &consensus, &usage, sink);
    exporter.step().await.map(drop).unwrap();
    assert_eq!(server.once().len(), 20);
}

#[tokio::test]
async fn each_migration_is_applied_once_at_its_level_although_responses_are_lost_and_leaders_change() {
    let one = SingleNode::new();
    let (server, at, _accepting) = Server::start(&one.host).await;
    let config = options(&one, at).await;
    let lead_at = async |level| {
        let mut client = ClickHouseClient::new(&one.host, config.clone(), None);
        client.schema = MIGRATED;
        client.prepare(level).await.unwrap();
        client
    };
    let mut client = lead_at(1).await;
    assert_eq!(server.migrations(), [""; 0]);

    // An administrator has added one of the columns.
    server.table.lock().columns.insert("b".to_owned());
    server.table.lock().loses_response_to = Some("ADD COLUMN `");
    client.prepare(3).await.unwrap();
    assert_eq!(server.migrations().len(), 1);
    for _leader in 0..2 {
        lead_at(3).await;
    }
    assert_eq!(
        server.migrations(),
        [
            "ALTER TABLE `default`.`receipts` ADD COLUMN `a` UInt64, ADD COLUMN `schema_v2_min_v1` UInt8 ALIAS 0",
            "ALTER TABLE `default`.`receipts` ADD COLUMN `c` UInt64, ADD COLUMN `schema_v3_min_v1` UInt8 ALIAS 0",
        ]
    );
    assert!(server.table.lock().view_columns.contains("c"));

    // A leader has died between the table and the view.
    server.table.lock().view_columns.remove("c");
    client.reset();
    client.prepare(3).await.unwrap();
    assert!(server.table.lock().view_columns.contains("c"));
}

#[tokio::test]
async fn the_view_returns_at_clickhouse_18_if_a_migration_stops_after_dropping_it() {
    let one = SingleNode::new();
    let (server, at, _accepting) = Server::start(&one.host).await;
    server.table.lock().is_version_18 = true;
    let mut client = ClickHouseClient::new(&one.host, options(&one, at).await, None);
    client.schema = MIGRATED;
    client.prepare(1).await.unwrap();
    assert!(server.table.lock().view_columns.contains("place"));

    server.table.lock().loses_response_to = Some("DROP TABLE");
    client.prepare(3).await.unwrap();
    assert!(server.table.lock().view_columns.is_empty());
    // The delay after a failed attempt has passed.
    client.migration_attempts = MigrationAttempts::default();
    client.prepare(3).await.unwrap();
    assert!(server.table.lock().view_columns.contains("c"));
}

#[tokio::test]
async fn a_user_who_may_not_migrate_exports_without_the_new_columns() {
    let one = SingleNode::new();
    let (consensus, usage, _writing) = one.start().await;
    let (server, at, _accepting) = Server::start(&one.host).await;
    consensus.propose(Command::RaiseLevel { to: 3 }).await.unwrap();
    server.table.lock().denies_ddl = true;
    bill(consensus.clone(), "edge".parse().unwrap(), 2, 10).await;
    let sink = (options(&one, at).await, None);
    let (mut exporter, _status) = new_exporter(&one.host, &consensus, &usage, sink.clone());
    exporter.sink.client.schema = MIGRATED;
    assert_eq!(all(&mut exporter).await, [""; 0]);
    assert_eq!(server.once().len(), 20);
    assert_eq!(server.table.lock().settings, "input_format_skip_unknown_fields=1");

    let refusal = MIGRATED.migrate(&ClickHouseServer::new(&one.host, sink.0, None), 3).await.unwrap_err();
    assert!(
        refusal.to_string().contains("run: ALTER TABLE `default`.`receipts` ADD COLUMN `a`"),
        "{refusal}"
    );
}

#[tokio::test]
async fn receipts_wait_for_a_release_that_knows_the_table() {
    let one = SingleNode::new();
    let (consensus, usage, _writing) = one.start().await;
    let (server, at, _accepting) = Server::start(&one.host).await;
    server.table.lock().columns.insert("schema_v4_min_v3".to_owned());
    bill(consensus.clone(), "edge".parse().unwrap(), 2, 10).await;
    let sink = (options(&one, at).await, None);
    let (mut exporter, _status) = new_exporter(&one.host, &consensus, &usage, sink);
    exporter.sink.client.schema = Schema { migrations: &[], ..MIGRATED };
    let refusal = exporter.step().await.map(drop).unwrap_err().to_string();
    assert!(
        refusal.contains("receipts has schema version 4") && refusal.ends_with("upgrade this node"),
        "{refusal}"
    );
    assert!(server.table.lock().statements.is_empty() && server.once().is_empty());

    exporter.sink.client.schema = MIGRATED;
    assert_eq!(all(&mut exporter).await, [""; 0]);
    assert_eq!(server.once().len(), 20);
}

#[tokio::test]
async fn a_row_has_the_columns_of_version_1_and_those_of_the_migrations() {
    let fix = "version 1 is released; add a migration to `SCHEMA` in clickhouse/client.rs";
    assert_eq!(crc32c::crc32c(client::TABLES.as_bytes()), 0x91bd_46f6, "{fix}");
    let created = client::TABLES.lines().filter_map(|line| line.strip_prefix("    ")?.split(' ').next());
    let added =
        client::SCHEMA.migrations.iter().flat_map(|migration| migration.columns).map(|(name, _type)| *name);
    let columns: BTreeSet<_> = created.map(|name| name.trim_matches('`')).chain(added).collect();

    let one = SingleNode::new();
    let (consensus, usage, _writing) = one.start().await;
    let (server, at, _accepting) = Server::start(&one.host).await;
    bill(consensus.clone(), "edge".parse().unwrap(), 1, 1).await;
    let sink = (options(&one, at).await, None);
    all(&mut new_exporter(&one.host, &consensus, &usage, sink).0).await;
    let row = server.table.lock().rows[0].clone();
    assert_eq!(
        row.as_object().unwrap().keys().map(String::as_str).collect::<BTreeSet<_>>(),
        columns,
        "{fix}"
    );
}

#[tokio::test]
#[ignore = "needs a ClickHouse server"]
async fn at_clickhouse_the_export_and_its_view_are_migrated_while_older_leaders_keep_exporting() {
    let one = SingleNode::new();
    let (consensus, usage, _writing) = one.start().await;
    consensus.propose(Command::RaiseLevel { to: one.host.formats().supported() }).await.unwrap();
    // A later release has this one's migrations first.
    let migrations = client::SCHEMA.migrations.iter().chain(MIGRATED.migrations);
    let migrations: Vec<_> = migrations.map(|migration| Migration { ..*migration }).collect();
    let later = Schema { migrations: migrations.leak(), ..client::SCHEMA };
    let config = ClickHouseConfig {
        url: crate::usage::clickhouse_store::tests::server().parse().unwrap(),
        table: format!("export_{}", one.host.random_u64()),
        user: Some("default".to_owned()),
        password: None,
        ..options(&one, SocketAddr::from(([127, 0, 0, 1], 1))).await
    };
    for (n, schema) in [client::SCHEMA, later, client::SCHEMA].into_iter().enumerate() {
        bill(consensus.clone(), format!("edge-{n}").parse().unwrap(), 1, 10).await;
        let (mut exporter, _status) = new_exporter(&one.host, &consensus, &usage, (config.clone(), None));
        exporter.sink.client.schema = schema;
        while !matches!(exporter.step().await.unwrap(), ExportStep::Idle) {}
    }
    let query = format!("SELECT count(), sum(a + c) FROM {}_once FORMAT TabSeparated", config.table);
    let server = ClickHouseServer::new(&one.host, config, None);
    assert_eq!(server.post("/", query.into(), 1_024).await.unwrap(), "30\t0\n");
    assert_eq!(later.read(&server).await.unwrap().version, client::SCHEMA.newest_version() + 2);
}
