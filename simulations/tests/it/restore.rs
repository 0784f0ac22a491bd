//! Central loses its log under load, and is restored from a backup or from a copy of its data directory.
//!
//! Invariants of every run: no revoked key is ever served, clients get no more than the strict budget, the ledger
//! balances and counts every served call, and the budget can still be spent.

#![cfg(test)]

mod removal;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use base::{Era, NodeId};
use bytes::Bytes;
use central::backup::{RestoreTarget, restore, verify};
use http::Method;
use runtime::{Host, Lock, write_atomic};
use serde_json::{Value, json};
use simulations::caller::SimClient;
use simulations::deployment::{Deployment, MODELS, MeshLayout};
use simulations::engine::{CutMode, EngineOptions, Link, Machine, PowerLoss, World, run};
use simulations::operator::SimOperator;

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
const CENTRALS: [&str; 3] = ["central-eu", "central-us", "central-ap"];
const EDGES: [&str; 2] = ["edge-eu", "edge-us"];
/// The change that a revoked operator attempts.
const CHANGE: &str = "tenants: [{name: intruder}]";
/// The price of a call, in nano-dollars.
const CENT: u64 = 10_000_000;
/// The budget, in calls.
const LIMIT: u64 = 120;

/// The complication of a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Twist {
    /// An edge cannot reach the restored node for a while, and a former member returns.
    EdgeCutOff,
    /// An edge restarts after the backup, and so forgets what it spent.
    EdgeRestarted,
}

#[test]
fn a_restore_revives_no_key_and_overspends_nothing_while_an_edge_is_cut_off() {
    run(&EngineOptions::seed(1), |world| Box::pin(restored(world, Twist::EdgeCutOff))).unwrap();
}

#[test]
fn a_data_directory_that_was_put_back_begins_a_new_era() {
    run(&EngineOptions::seed(2), |world| Box::pin(put_back(world))).unwrap();
}

#[test]
#[ignore = "long; `.ci/full slow` runs it"]
fn restores_hold_their_invariants_for_many_seeds() {
    for seed in 10..18 {
        for twist in [Twist::EdgeCutOff, Twist::EdgeRestarted] {
            run(&EngineOptions::seed(seed), move |world| Box::pin(restored(world, twist))).unwrap();
        }
        run(&EngineOptions::seed(seed), |world| Box::pin(put_back(world))).unwrap();
    }
}

#[test]
#[ignore = "long; `.ci/full slow` runs it"]
fn a_restore_keeps_the_minted_keys_of_its_backup_and_revives_no_secret() {
    for seed in 20..23 {
        run(&EngineOptions::seed(seed), |world| Box::pin(restored_with_minted_keys(world))).unwrap();
    }
}

#[test]
#[ignore = "long; `.ci/full slow` runs it"]
fn a_restore_that_expires_keys_ends_a_secret_whose_revocation_no_edge_had() {
    run(&EngineOptions::seed(30), |world| Box::pin(restored_with_expired_keys(world))).unwrap();
}

async fn restored_with_minted_keys(world: World) {
    let drill = Drill::start(&world, vec!["eu"]).await;
    let mut secrets = Vec::new();
    for name in ["kept", "revoked", "replaced", "deleted", "shortened", "expiring", "unseen"] {
        // The last key is in the backup, but this edge first hears of it after the restore.
        if name == "unseen" {
            world.sleep(SECOND).await;
            world.partition(&[drill.machine("central-eu")], &[drill.machine("edge-us")], CutMode::Drop);
        }
        secrets.push(drill.mint(name, (name == "expiring").then_some(2)).await);
    }
    let backup = drill.mesh.operator().backup("central-eu").await.unwrap();
    end_secrets(&drill).await;
    world.sleep(3 * SECOND).await;
    // The edge that had the changes serves none of these secrets at any time.
    for secret in &secrets[1..6] {
        drill.call_at("edge-eu", secret, 400 * MS, |served| served.1 += 1);
    }

    let central = drill.machine("central-eu");
    central.power_off(PowerLoss::Torn);
    central.run("restore", restore_from(central.start(), backup, false)).await.unwrap();
    drill.mesh.start("central-eu");
    drill.until("the first report", async || drill.awaited_edges().await == Some(1)).await;
    let operator = drill.mesh.operator();
    let overlap = json!({"overlap_s": 60});
    let early = operator.ask::<Value>("central-eu", Method::POST, "/v1/keys/kept/rotate", &overlap).await;
    assert!(format!("{early:?}").contains("recovering revocations"), "{early:?}");
    world.heal();
    drill.finish(false).await;
    for edge in EDGES {
        assert_eq!(
            drill.refused(edge, &secrets).await,
            [false, true, true, true, true, true, false],
            "{edge}"
        );
    }
}

/// Ends one secret in each way that an operator has.
async fn end_secrets(drill: &Drill) {
    drill.post("/v1/keys/revoked/revoke", Value::Null).await;
    drill.post("/v1/keys/replaced/rotate", json!({"overlap_s": 0})).await;
    drill.post("/v1/delete", json!({"kind": "key", "names": ["deleted"]})).await;
    let fields = ["expires=1971-01-01T00:00:00Z"];
    drill.post("/v1/set", json!({"kind": "key", "names": ["shortened"], "fields": fields})).await;
}

async fn restored_with_expired_keys(world: World) {
    let drill = Drill::start(&world, vec!["eu"]).await;
    let mut secrets = vec![drill.mint("leaked", None).await, drill.mint("renewed", None).await];
    world.sleep(SECOND).await;
    let backup = drill.mesh.operator().backup("central-eu").await.unwrap();
    let central = drill.machine("central-eu");
    world.partition(std::slice::from_ref(&central), &EDGES.map(|edge| drill.machine(edge)), CutMode::Drop);
    drill.post("/v1/keys/leaked/revoke", Value::Null).await;

    central.power_off(PowerLoss::Torn);
    central.run("restore", restore_from(central.start(), backup, true)).await.unwrap();
    drill.mesh.start("central-eu");
    world.heal();
    drill.until("all reports", async || drill.awaited_edges().await == Some(0)).await;
    let renewed = drill.post("/v1/keys/renewed/rotate", json!({"expires_in_s": 3_600})).await;
    secrets.push(renewed["secret"].as_str().unwrap().to_owned());
    drill.finish(false).await;
    for edge in EDGES {
        assert_eq!(drill.refused(edge, &secrets).await, [true, true, false], "{edge}");
    }
}

#[test]
#[ignore = "long; `.ci/full slow` runs it"]
fn a_revoked_operator_stays_out_of_a_node_that_catches_up_and_revocations_outlast_a_restore() {
    for is_new_machine in [false, true] {
        run(&EngineOptions::seed(30), move |world| Box::pin(restored_with_operator(world, is_new_machine)))
            .unwrap();
    }
}

async fn restored_with_operator(world: World, is_new_machine: bool) {
    let drill = Drill::start(&world, vec!["eu", "us", "ap"]).await;
    let operator = drill.mesh.operator();
    let ann = drill.mesh.add_operator(&world, "ann").await.unwrap();
    let binding = "role_bindings: [{name: admins, role: admin, certificates: [ann]}]";
    drill.mesh.apply("central-eu", binding).await.unwrap();
    let backup = ann.backup("central-eu").await.unwrap();
    let majority = [drill.machine("central-eu"), drill.machine("central-us")];
    world.partition(&majority, &[drill.machine("central-ap")], CutMode::Drop);
    world.sleep(6 * SECOND).await;
    let role = json!({"role": "edge"});
    operator.ask::<Value>("central-eu", Method::POST, "/v1/nodes/edge-stolen/revoke", &role).await.unwrap();
    let role = json!({"role": "operator"});
    operator.ask::<Value>("central-eu", Method::POST, "/v1/nodes/ann/revoke", &role).await.unwrap();
    no_change_passes_while_the_partition_heals(&drill, &ann).await;

    for name in CENTRALS {
        drill.machine(name).power_off(PowerLoss::Torn);
    }
    let central = drill.machine("central-eu");
    let host = central.start();
    if is_new_machine {
        let disk = Arc::clone(host.disk());
        central
            .run("wipe", async move { disk.remove(Path::new("/data/directory")).await.unwrap() })
            .await
            .unwrap();
    } else {
        world.partition(
            std::slice::from_ref(&central),
            &EDGES.map(|name| drill.machine(name)),
            CutMode::Drop,
        );
    }
    central.run("restore", restore_from(host, backup, false)).await.unwrap();
    drill.mesh.start("central-eu");
    let is_ready = async || {
        operator
            .status("central-eu")
            .await
            .is_ok_and(|status| !is_new_machine || status.awaited_edges.is_empty())
    };
    drill.until("the restored node", is_ready).await;
    drill.mesh.apply("central-eu", "tenants: [{name: later}]").await.unwrap();
    let refusal = format!("{:?}", ann.apply("central-eu", CHANGE).await.unwrap_err());
    assert!(refusal.contains("403") && refusal.contains("revoked"), "{refusal}");
    // The backup knows nothing of this edge, so only its revocation can list it.
    let nodes = operator.ask::<Value>("central-eu", Method::GET, "/v1/nodes", &Value::Null).await.unwrap();
    assert!(nodes.to_string().contains("edge-stolen"), "{nodes}");
}

async fn no_change_passes_while_the_partition_heals(drill: &Drill, ann: &SimOperator) {
    // Some of these requests wait at the node when it learns of the revocation.
    let mut attempts = Vec::new();
    for turn in 0..40 {
        if turn == 5 {
            drill.world.heal();
        }
        let ann = ann.clone();
        attempts.push(
            drill.clients.spawn("attempt", async move { ann.apply("central-ap", CHANGE).await.is_ok() }),
        );
        drill.world.sleep(200 * MS).await;
    }
    for attempt in attempts {
        assert!(!attempt.await.unwrap(), "a revoked operator made a change");
    }
}

async fn restored(world: World, twist: Twist) {
    let drill = Drill::start(&world, vec!["eu", "us", "ap"]).await;
    let backup = drill.mesh.operator().backup("central-us").await.unwrap();
    world.sleep(SECOND).await;
    if twist == Twist::EdgeRestarted {
        drill.machine("edge-us").crash();
        drill.mesh.start("edge-us");
    }
    drill.revoke_more().await;
    for name in CENTRALS {
        drill.machine(name).power_off(PowerLoss::Torn);
    }
    let first = drill.machine("central-eu");
    let far = drill.machine("edge-us");
    if twist == Twist::EdgeCutOff {
        world.partition(std::slice::from_ref(&first), &[far], CutMode::Drop);
    }
    first.run("restore", restore_from(first.start(), backup, false)).await.unwrap();
    drill.mesh.start("central-eu");
    if twist == Twist::EdgeCutOff {
        drill.mesh.start("central-us");
        world.sleep(7 * SECOND).await;
        assert_budgets_wait(&world, &drill).await;
        world.heal();
    }
    drill.finish(twist == Twist::EdgeCutOff).await;
    let epochs = crate::audit::recorded_epochs(&world, &drill.mesh, "central-eu").await;
    let newest = drill.mesh.operator().status("central-eu").await.unwrap().epoch.0;
    assert!((1..=newest).all(|epoch| epochs.contains(&epoch)), "an epoch lacks its audit record: {epochs:?}");
    let ended = drill.mesh.ended();
    assert_eq!(ended.len(), usize::from(twist == Twist::EdgeCutOff), "{ended:?}");
    assert!(
        ended.iter().all(|why| why.starts_with("central-us") && why.contains("was removed")),
        "{ended:?}"
    );
}

async fn assert_budgets_wait(world: &World, drill: &Drill) {
    let status = drill.mesh.operator().status("central-eu").await.unwrap();
    assert_eq!(status.awaited_edges, ["edge-us".parse().unwrap()]);
    assert_eq!(status.members.len(), 1);
    let client = SimClient::new(drill.clients.clone(), &secret("valid"));
    let began = world.now();
    assert_eq!(client.chat("edge-eu", "cent", false).await.unwrap().status, 503);
    assert!(world.now().since(began) < 500 * MS, "a call waited for credit that cannot come");
}

async fn put_back(world: World) {
    let drill = Drill::start(&world, vec!["eu"]).await;
    let central = drill.machine("central-eu");
    let copy = central.run("copy", read_log(central.start())).await.unwrap();
    drill.mesh.start("central-eu");
    world.sleep(3 * SECOND).await;
    drill.revoke_more().await;

    let host = central.start();
    let putting = async move {
        for (path, _bytes) in read_log(host.clone()).await {
            host.disk().remove(&path).await.unwrap();
        }
        for (path, bytes) in copy {
            write_atomic(host.disk().as_ref(), &path, bytes).await.unwrap();
        }
    };
    central.run("put back", putting).await.unwrap();
    drill.mesh.start("central-eu");
    drill.finish(true).await;
    assert!(world.log().iter().any(|line| line.text.starts_with("central's data is older than an edge's")));
    assert_eq!(drill.mesh.ended(), [] as [&str; 0]);
}

async fn restore_from(host: Host, backup: Bytes, expires_keys: bool) {
    let path = Path::new("/data/backup");
    write_atomic(host.disk().as_ref(), path, backup).await.unwrap();
    let backup = verify(&host, path, &mut |_done, _size| {}).await.unwrap();
    let node = backup.member(&"central-eu".parse().unwrap()).unwrap().clone();
    let target = RestoreTarget { expires_keys, ..RestoreTarget::new("/data".into(), NodeId(1), node) };
    let report = Box::pin(restore(&host, backup, &target, &mut |_done, _size| {})).await.unwrap();
    assert_eq!(report.awaited_edges, EDGES.map(|name| name.parse::<base::Name>().unwrap()));
}

/// The segments of the Raft log. The run is too short for a snapshot.
async fn read_log(host: Host) -> Vec<(PathBuf, Bytes)> {
    let dir = Path::new("/data/log");
    let mut files = Vec::new();
    for name in host.disk().list(dir).await.unwrap().iter().filter(|name| *name != "lock") {
        files.push((dir.join(name), host.disk().read(&dir.join(name)).await.unwrap()));
    }
    files
}

/// A mesh under load, with one key revoked.
struct Drill {
    world: World,
    mesh: Deployment,
    clients: Host,
    /// Calls that were served: with the valid key, and with revoked ones.
    served: Arc<Lock<(u64, u64)>>,
}

impl Drill {
    async fn start(world: &World, centrals: Vec<&'static str>) -> Self {
        world.default_link(Link { delay: 15 * MS, jitter: 2 * MS, ..Link::default() });
        let edges = vec!["eu", "us"];
        let models = vec!["eu", "us"];
        let layout = MeshLayout { centrals, edges, models, ..MeshLayout::default() };
        let mesh = Deployment::new(world, &layout).await.unwrap();
        mesh.apply("central-eu", &catalog()).await.unwrap();
        mesh.apply("central-eu", &keys(&[key("before", "before", true)])).await.unwrap();
        let clients = world.machine("clients").start();
        let drill = Self { world: world.clone(), mesh, clients, served: Arc::default() };
        drill.call_steadily("valid", 200 * MS, |served| served.0 += 1);
        drill.until("the first calls", async || drill.served.lock().0 >= 10).await;
        drill
    }

    fn machine(&self, name: &str) -> Machine {
        self.mesh.machine(name).unwrap().clone()
    }

    fn call_steadily(&self, name: &str, pause: Duration, count: fn(&mut (u64, u64))) {
        for edge in EDGES {
            self.call_at(edge, &secret(name), pause, count);
        }
    }

    fn call_at(&self, edge: &'static str, secret: &str, pause: Duration, count: fn(&mut (u64, u64))) {
        let client = SimClient::new(self.clients.clone(), secret);
        let served = Arc::clone(&self.served);
        drop(self.clients.spawn("steady", async move {
            loop {
                if client.chat(edge, "cent", false).await.is_ok_and(|answer| answer.status == 200) {
                    count(&mut served.lock());
                }
                client.host().sleep(pause).await;
            }
        }));
    }

    async fn post(&self, path: &str, body: Value) -> Value {
        self.mesh.operator().ask("central-eu", Method::POST, path, &body).await.unwrap()
    }

    /// Returns the key's secret.
    async fn mint(&self, name: &str, lifetime_s: Option<u64>) -> String {
        let request = json!({"name": name, "tenant": "acme", "app": "web", "expires_in_s": lifetime_s});
        self.post("/v1/keys", request).await["secret"].as_str().unwrap().to_owned()
    }

    /// Whether an edge responds to each secret with 401.
    async fn refused(&self, edge: &str, secrets: &[String]) -> Vec<bool> {
        let mut refused = Vec::new();
        for secret in secrets {
            let client = SimClient::new(self.clients.clone(), secret);
            refused.push(client.chat(edge, "cent", false).await.unwrap().status == 401);
        }
        refused
    }

    async fn awaited_edges(&self) -> Option<usize> {
        Some(self.mesh.operator().status("central-eu").await.ok()?.awaited_edges.len())
    }

    /// Revokes a key and replaces a secret, then keeps trying every dead secret.
    async fn revoke_more(&self) {
        let changes = keys(&[key("after", "after", true), key("rotated", "successor", false)]);
        let epoch = self.mesh.apply("central-eu", &changes).await.unwrap().epoch;
        self.until("the revocations", async || self.edges_have(|at| at >= epoch.0).await).await;
        self.world.sleep(SECOND).await;
        for name in ["before", "after", "rotated"] {
            self.call_steadily(name, 400 * MS, |served| served.1 += 1);
        }
    }

    async fn edges_have(&self, is_wanted: impl Fn(u64) -> bool) -> bool {
        let Ok(status) = self.mesh.operator().status("central-eu").await else { return false };
        status
            .edges
            .iter()
            .all(|edge| edge.attached_to.is_some() && edge.epoch.is_some_and(|at| is_wanted(at.0)))
    }

    /// Lets the clients use up the budget, and checks the invariants. Without an edge's crash the ledger is `exact`.
    async fn finish(&self, exact: bool) {
        let operator = self.mesh.operator();
        let is_spent = async || {
            let Ok(ledger) = operator.ledger("central-eu").await else { return false };
            let row = &ledger.rows[0];
            // The credit of an incarnation that its edge has forgotten stays reserved.
            row.left.0 + row.outstanding.0 + if exact { row.orphaned.0 } else { 0 } < CENT
        };
        self.until("the budget is spent", is_spent).await;
        self.world.sleep(2 * SECOND).await;
        let status = operator.status("central-eu").await.unwrap();
        assert!(status.era > Era(0) && status.awaited_edges.is_empty(), "{status:?}");
        assert!(self.edges_have(|at| at == status.epoch.0).await, "{status:?}");
        let (served, revoked) = *self.served.lock();
        let ledger = operator.ledger("central-eu").await.unwrap();
        assert_eq!(revoked, 0, "revoked keys were served");
        assert!(ledger.balanced && served <= LIMIT, "{served} calls: {ledger:?}");
        if exact {
            assert_eq!((served, ledger.rows[0].receipts.0), (LIMIT, LIMIT * CENT), "{ledger:?}");
        }
    }

    async fn until(&self, what: &str, is_done: impl AsyncFn() -> bool) {
        let began = self.world.now();
        while !is_done().await {
            assert!(self.world.now().since(began) < 60 * SECOND, "never: {what}");
            self.world.sleep(500 * MS).await;
        }
    }
}

fn secret(name: &str) -> String {
    format!("sk-{name:-<48}")
}

fn key(name: &str, secret_of: &str, revoked: bool) -> String {
    format!("{{name: {name}, tenant: acme, app: web, secret: {}, revoked: {revoked}}}", secret(secret_of))
}

fn keys(keys: &[String]) -> String {
    format!("keys: [{}]\n", keys.join(", "))
}

fn catalog() -> String {
    let replica =
        |region| format!("{{name: {region}, region: {region}, url: \"http://model-{region}:{MODELS}\"}}");
    format!(
        "tenants: [{{name: acme}}]\napps: [{{tenant: acme, name: web}}]\n{}\
         budgets: [{{name: all, tenant: acme, unit: usd, window: total, limit: {}.{:02}}}]\n\
         models: [{{name: cent, price: {{input: 0, output: 0, call: 0.01}}, context: 8192, output_cap: 8, replicas: [{}, {}]}}]\n",
        keys(&["valid", "before", "after", "rotated"].map(|name| key(name, name, false))),
        LIMIT / 100,
        LIMIT % 100,
        replica("eu"),
        replica("us"),
    )
}
