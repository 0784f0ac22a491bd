//! Tests nodes that come and go in a simulated mesh: new addresses, joins, renewals, revocations and final stops.
//!
//! As in a Kubernetes `StatefulSet`, each start of a node is a new machine with a new address, the node's disk and its DNS name.

#![cfg(test)]

mod machines;
mod one_process;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use base::Amount;
use central::api::{CreatedToken, StatusResponse};
use http::Method;
use mesh::join::JoinToken;
use mesh::pki::{self, IssuedCertificate};
use mesh::{
    CA_FILE, CERTIFICATE_FILE, ConnectionPurpose, ExpectedPeer, KEY_FILE, MeshEndpoint, NodeCredentials,
};
use runtime::{Host, HostParts, Lock, StopHandle, write_atomic};
use serde_json::{Value, json};
use simulations::caller::SimClient;
use simulations::engine::{CutMode, EngineOptions, Link, Machine, World, run};
use simulations::operator::SimOperator;
use wire::identity::{JoinRequest, JoinResponse};

const KEY: &str = "sk-of-the-strict-tenant-0123456789abcdef0123456789abcdef";
/// The cost of a call, in nano-dollars.
const CENT: u64 = 10_000_000;
const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
const DAY: Duration = Duration::from_secs(86_400);
const MESH_PORT: u16 = 7000;

#[test]
fn a_mesh_of_named_nodes_recovers_when_all_get_new_addresses_at_once() {
    run(&EngineOptions::seed(31), all_move).unwrap();
}

#[test]
fn the_only_central_node_relays_from_another_address() {
    for is_configured in [true, false] {
        run(&EngineOptions::seed(32), move |world| one_moves(world, is_configured)).unwrap();
    }
}

#[test]
fn a_joined_edge_renews_its_certificate_until_it_is_revoked() {
    run(&EngineOptions::seed(33), renewed_and_revoked).unwrap();
}

#[test]
fn a_final_stop_leaves_no_credit_or_receipt_behind_wherever_central_is_cut_off() {
    for cut_after_ms in [0, 20, 45, 70, 100] {
        run(&EngineOptions::seed(34), move |world| scaled_away(world, cut_after_ms * MS)).unwrap();
    }
}

#[test]
fn a_final_stop_without_central_fails_and_the_next_one_settles() {
    run(&EngineOptions::seed(35), stranded).unwrap();
}

async fn all_move(world: World) {
    let cluster = Cluster::new(&world, 4).await;
    let members = (1..=3).map(|id| member(id, &format!("c{id}"))).collect::<String>();
    for id in 1..=3 {
        cluster.issue("central", &format!("c{id}"), DAY).await;
        cluster.start_central(id, |_ip| members.clone());
    }
    cluster.issue("edge", "e1", DAY).await;
    cluster.start_edge("e1", "");
    cluster.apply().await;
    cluster.pays("e1").await;
    // No configuration file names the fourth member, and its own names no other.
    cluster.issue("central", "c4", DAY).await;
    cluster.start_central(4, |_ip| String::new());
    let new = json!({"id": 4, "name": "c4", "region": "eu", "mesh": "c4:7000", "replaces": 3});
    cluster.post("/v1/members", new).await.unwrap();
    cluster.until("addresses are stored", async || cluster.has_current_addresses().await).await;
    world.sleep(SECOND).await;

    // Without c2, the majority includes the added member.
    for gone in ["c2", "c3"] {
        cluster.pod(gone).crash();
    }
    cluster.start_central(1, |_ip| members.clone());
    cluster.start_central(4, |_ip| String::new());
    cluster.start_edge("e1", "");
    cluster
        .until("a leader is elected", async || {
            cluster.status().await.is_some_and(|status| status.leader.is_some())
        })
        .await;
    cluster.start_central(2, |_ip| members.clone());
    cluster.until("addresses are corrected", async || cluster.has_current_addresses().await).await;
    cluster.pays("e1").await;
}

/// Unless `is_configured`, the member list keeps the old address, and only the edge's seed leads to the new one.
async fn one_moves(world: World, is_configured: bool) {
    let cluster = Cluster::single(&world, wire::LEVEL, DAY).await;
    cluster.issue("edge", "e1", DAY).await;
    cluster.start_edge("e1", "");
    cluster.pays("e1").await;
    let old = cluster.pod("c1").address();
    cluster.start_central(1, |new| member(1, &if is_configured { new } else { old }.to_string()));
    cluster.pays("e1").await;
    if is_configured {
        cluster.until("the address is corrected", async || cluster.has_current_addresses().await).await;
    }
}

#[expect(
    clippy::cognitive_complexity,
    reason = "one sequence of steps, in which each assertion counts as a branch"
)]
async fn renewed_and_revoked(world: World) {
    let cluster = Cluster::single(&world, 4, 15 * SECOND).await;
    let issuer = json!({"authorities": cluster.ca.certificate, "key": cluster.ca.key, "validity_s": 20});
    cluster.post("/v1/issuer", issuer).await.unwrap();
    let token = cluster.token().await;
    for edge in ["e1", "e2"] {
        cluster.join(&token, edge).await.unwrap();
        cluster.start_edge(edge, "");
        cluster.pays(edge).await;
    }
    assert!(cluster.join(&token, "e1").await.unwrap_err().contains("belongs to another node"));
    let first = cluster.credentials("e1").await.expires();
    world.sleep(25 * SECOND).await;
    // Every first certificate has expired, so these handshakes use renewed ones.
    assert!(cluster.host.wall() > first);
    cluster.start_edge("e2", "");
    cluster.pays("e2").await;
    let stolen = cluster.credentials("e1").await;
    let host = cluster.host.clone();
    let bound = async move { MeshEndpoint::bind(&host, ([0, 0, 0, 0], 0).into(), stolen).unwrap() };
    let thief = cluster.host.spawn("bind", bound).await.unwrap();
    let dial = async |node: &str, role| {
        let thief = thief.clone();
        let at = cluster.pod(node).at(MESH_PORT);
        let connected =
            async move { thief.connect(at, &ExpectedPeer::role(role), ConnectionPurpose::Calls).await };
        cluster.host.spawn("dial", connected).await.unwrap()
    };
    let open = dial("e2", base::Role::Edge).await.unwrap();

    cluster.post("/v1/nodes/e1/revoke", json!({})).await.unwrap();
    assert!(cluster.ended("e1").await.unwrap_err().contains("is revoked"));
    assert!(open.closed().await.to_string().contains("revoked certificate"));
    assert!(dial("c1", base::Role::Central).await.unwrap_err().is_revocation());
    assert!(cluster.join(&token, "e1").await.unwrap_err().contains("revoked after this token"));
    // The name is free for a new key, and the old certificate stays refused, also after a restart without central.
    cluster.join(&cluster.token().await, "e1").await.unwrap();
    cluster.start_edge("e1", "");
    cluster.pays("e1").await;
    cluster.pod("c1").crash();
    cluster.start_edge("e2", "");
    world.sleep(SECOND).await;
    assert!(dial("e2", base::Role::Edge).await.unwrap_err().is_revocation());
}

async fn scaled_away(world: World, cut_after: Duration) {
    let cluster = Cluster::with_paid_calls(&world, "deregister = true").await;
    cluster.stop("e1");
    world.sleep(cut_after).await;
    world.partition(&[cluster.pod("e1")], &[cluster.pod("c1")], CutMode::Drop);
    world.sleep(6 * SECOND).await;
    world.heal();
    cluster.ended("e1").await.unwrap();
    cluster.check_nothing_is_left().await;
}

async fn stranded(world: World) {
    let settings = "deregister = true\nderegister_timeout_ms = 2000";
    let cluster = Cluster::with_paid_calls(&world, settings).await;
    world.partition(&[cluster.pod("e1")], &[cluster.pod("c1")], CutMode::Drop);
    cluster.stop("e1");
    assert!(cluster.ended("e1").await.unwrap_err().contains("keep the data directory"));
    let removed = cluster.operator.ask::<Value>("c1", Method::DELETE, "/v1/nodes/e1", &()).await;
    assert!(format!("{removed:?}").contains("may still hold credit"), "{removed:?}");
    world.heal();
    cluster.start_edge("e1", settings);
    cluster.stop("e1");
    cluster.ended("e1").await.unwrap();
    cluster.check_nothing_is_left().await;
}

fn member(id: u64, host: &str) -> String {
    format!("[[members]]\nid = {id}\nname = \"c{id}\"\nregion = \"eu\"\nmesh = \"{host}:{MESH_PORT}\"\n")
}

fn central_config(id: u64, members: &str) -> central::config::CentralConfig {
    let text = format!(
        "data = \"/data\"\nid = {id}\nseal_keys = \"/credentials/seal.keys\"\n\
         [mesh]\nlisten = \"0.0.0.0:{MESH_PORT}\"\ncredentials = \"/credentials\"\n[admin]\nlisten = \"0.0.0.0:7443\"\n{members}"
    );
    central::config::CentralConfig::parse("central.toml", &text).unwrap()
}

fn edge_config(node: &str, settings: &str) -> edge::config::Config {
    let text = format!(
        "data = \"/data\"\ncentral = [\"c1:{MESH_PORT}\"]\n{settings}\n\
         [mesh]\nlisten = \"0.0.0.0:{MESH_PORT}\"\nadvertise = \"{node}:{MESH_PORT}\"\ncredentials = \"/credentials\"\n\
         [[ingress]]\nlisten = \"0.0.0.0:8080\"\n"
    );
    edge::config::Config::parse("edge.toml", &text).unwrap()
}

/// The result of each node's last process that has ended.
type Outcomes = Arc<Lock<BTreeMap<String, Result<(), String>>>>;

struct Cluster {
    world: World,
    /// The host of the operator and the client.
    host: Host,
    level: u16,
    ca: IssuedCertificate,
    operator: SimOperator,
    /// A machine per node that only holds its disk.
    volumes: Lock<BTreeMap<String, Machine>>,
    pods: Lock<BTreeMap<String, (Machine, StopHandle)>>,
    outcomes: Outcomes,
}

impl Cluster {
    async fn new(world: &World, level: u16) -> Self {
        world.default_link(Link { delay: 10 * MS, ..Link::default() });
        let machine = world.machine("operator");
        let host = machine.start();
        let ca = pki::create_authority(&host, &"test".parse().unwrap(), 2 * DAY).unwrap();
        let identity = "portolan://test/operator/eu/alice".parse().unwrap();
        store(&machine, &pki::issue(&host, &ca, &identity, 2 * DAY).unwrap(), &ca.certificate).await;
        let operator = SimOperator::new(host.clone(), Path::new("/credentials"), 7443).await.unwrap();
        let provider = world.machine("provider").start();
        let options = demo::DemoOptions {
            listen: ([0, 0, 0, 0], 8000).into(),
            name: "provider".to_owned(),
            region: "eu".to_owned(),
            key: None,
            first_token: MS,
            tokens_per_s: 10_000,
        };
        drop(provider.clone().spawn("provider", async move {
            let (_running, stop) = StopHandle::new();
            demo::run(&provider, options, stop).await.unwrap();
        }));
        let volumes = Lock::default();
        let pods = Lock::default();
        let outcomes = Arc::default();
        Self { world: world.clone(), host, level, ca, operator, volumes, pods, outcomes }
    }

    /// One central node, listed by its IP address, whose certificate lasts for `validity`.
    async fn single(world: &World, level: u16, validity: Duration) -> Self {
        let cluster = Self::new(world, level).await;
        cluster.issue("central", "c1", validity).await;
        cluster.start_central(1, |ip| member(1, &ip.to_string()));
        cluster.apply().await;
        cluster
    }

    /// One central node and an edge that has just served three calls.
    async fn with_paid_calls(world: &World, settings: &str) -> Self {
        let cluster = Self::single(world, 4, DAY).await;
        cluster.issue("edge", "e1", DAY).await;
        cluster.start_edge("e1", settings);
        for _call in 0..3 {
            cluster.pays("e1").await;
        }
        cluster
    }

    /// The invariant of a final stop: each call has its receipt, no credit is leased or charged, and the edge is unlisted.
    async fn check_nothing_is_left(&self) {
        let ledger = self.operator.ledger("c1").await.unwrap();
        let row = &ledger.rows[0];
        assert!(ledger.balanced, "{ledger:?}");
        assert_eq!(row.receipts, Amount(3 * CENT), "{row:?}");
        assert_eq!([row.outstanding, row.settling, row.crash, row.written_off], [Amount(0); 4], "{row:?}");
        assert_eq!(self.status().await.unwrap().edges, []);
    }

    async fn apply(&self) {
        let catalog = format!(
            "tenants: [{{name: acme}}]\napps: [{{tenant: acme, name: web}}]\n\
             keys: [{{name: key, tenant: acme, app: web, secret: {KEY}}}]\n\
             budgets: [{{name: all, tenant: acme, unit: usd, window: total, limit: 50}}]\n\
             providers: [{{name: vendor, base_url: \"http://provider:8000\", credential: sk-of-the-provider}}]\n\
             models: [{{name: cent, provider: vendor, price: {{input: 0, output: 0, call: 0.01}}, context: 8192, output_cap: 64}}]\n"
        );
        self.operator.apply_when_led("c1", &catalog).await.unwrap();
    }

    fn volume(&self, node: &str) -> Machine {
        self.volumes
            .lock()
            .entry(node.to_owned())
            .or_insert_with(|| self.world.machine(&format!("{node}-volume")))
            .clone()
    }

    fn pod(&self, node: &str) -> Machine {
        self.pods.lock()[node].0.clone()
    }

    async fn issue(&self, role: &str, node: &str, validity: Duration) {
        let identity = format!("portolan://test/{role}/eu/{node}").parse().unwrap();
        let issued = pki::issue(&self.host, &self.ca, &identity, validity).unwrap();
        store(&self.volume(node), &issued, &self.ca.certificate).await;
    }

    async fn token(&self) -> JoinToken {
        let created =
            self.post("/v1/tokens", json!({"role": "edge", "region": "eu", "ttl_s": 3600})).await.unwrap();
        serde_json::from_value::<CreatedToken>(created).unwrap().token.parse().unwrap()
    }

    async fn join(&self, token: &JoinToken, node: &str) -> Result<(), String> {
        let key = pki::generate_key(&self.host).unwrap();
        let public_key = pki::public_key(&key).unwrap();
        let request = JoinRequest {
            name: node.parse().unwrap(),
            secret: token.secret().to_vec(),
            public_key,
            machine: None,
        };
        // The handshake draws entropy, which only a host's task may do.
        let host = self.host.clone();
        let token = token.clone();
        let at = self.pod("c1").at(MESH_PORT);
        let redeemed = self.host.spawn("join", async move { token.redeem(&host, at, &request).await });
        match redeemed.await.unwrap().unwrap() {
            JoinResponse::Granted { certificate, authorities } => {
                store(&self.volume(node), &IssuedCertificate { certificate, key }, &authorities).await;
                Ok(())
            }
            JoinResponse::Machine(grant) => panic!("{grant:?}"),
            JoinResponse::Refused(why) | JoinResponse::Unavailable(why) => Err(why),
        }
    }

    /// A copy of the credentials on a node's disk.
    async fn credentials(&self, node: &str) -> NodeCredentials {
        let host =
            Host::from_parts(HostParts { disk: self.volume(node).disk(), ..self.host.parts().clone() });
        NodeCredentials::load(&host, Path::new("/credentials")).await.unwrap()
    }

    fn start_central(&self, id: u64, members: impl Fn(IpAddr) -> String) {
        self.start(&format!("c{id}"), |ip, host, stop| {
            let config = central_config(id, &members(ip));
            Box::pin(async move {
                central::node::run(host, config, stop).await.map_err(|error| error.to_string())
            })
        });
    }

    fn start_edge(&self, node: &str, settings: &str) {
        let config = edge_config(node, settings);
        self.start(node, |_ip, host, stop| {
            Box::pin(
                async move { edge::node::run(host, config, stop).await.map_err(|error| error.to_string()) },
            )
        });
    }

    fn start(
        &self,
        node: &str,
        process: impl FnOnce(IpAddr, Host, runtime::StopToken) -> runtime::BoxFuture<'static, Result<(), String>>,
    ) {
        if let Some((old, _stopper)) = self.pods.lock().get(node) {
            old.crash();
        }
        let disk = Arc::clone(self.volume(node).start().disk());
        let pod = self.world.machine(&format!("{node}-{}", self.world.machines().len()));
        self.world.alias(node, &pod);
        let host = Host::from_parts(HostParts { disk, ..pod.start().parts().clone() }).supporting(self.level);
        let (stopper, stop) = StopHandle::new();
        let running = process(pod.address(), host.clone(), stop);
        let outcomes = Arc::clone(&self.outcomes);
        let name = node.to_owned();
        outcomes.lock().remove(node);
        drop(host.spawn("node", async move {
            let outcome = running.await;
            outcomes.lock().insert(name, outcome);
        }));
        self.pods.lock().insert(node.to_owned(), (pod, stopper));
    }

    fn stop(&self, node: &str) {
        self.pods.lock()[node].1.stop();
    }

    async fn ended(&self, node: &str) -> Result<(), String> {
        self.until("the node ends", async || self.outcomes.lock().contains_key(node)).await;
        self.outcomes.lock()[node].clone()
    }

    /// Waits until an edge serves one call under the budget, through central's relay.
    async fn pays(&self, edge: &str) {
        let client = SimClient::new(self.host.clone(), KEY);
        let is_served =
            async || client.chat(edge, "cent", false).await.is_ok_and(|response| response.status == 200);
        self.until("a call is served", is_served).await;
    }

    async fn post(&self, path: &str, body: Value) -> Result<Value, String> {
        self.operator.ask("c1", Method::POST, path, &body).await.map_err(|error| format!("{error:?}"))
    }

    async fn status(&self) -> Option<StatusResponse> {
        self.operator.status("c1").await.ok()
    }

    async fn has_current_addresses(&self) -> bool {
        let is_at = |node: &str, at: SocketAddr| self.pod(node).at(MESH_PORT) == at;
        self.status().await.is_some_and(|status| {
            status.members.iter().all(|member| member.reachable && is_at(member.name.as_str(), member.mesh))
                && status
                    .edges
                    .iter()
                    .all(|edge| edge.attached_to.is_some() && is_at(edge.name.as_str(), edge.mesh))
        })
    }

    async fn until(&self, what: &str, holds: impl AsyncFn() -> bool) {
        let began = self.world.now();
        while !holds().await {
            assert!(self.world.now().since(began) < 20 * SECOND, "never: {what}\n{:#?}", self.world.log());
            self.world.sleep(100 * MS).await;
        }
    }
}

async fn store(machine: &Machine, issued: &IssuedCertificate, authorities: &str) {
    let disk = machine.disk();
    let dir = Path::new("/credentials");
    let seal = format!("1 {:064x}\n", 7);
    disk.create_dir_all(dir).await.unwrap();
    let files = [
        (CERTIFICATE_FILE, issued.certificate.as_str()),
        (KEY_FILE, issued.key.as_str()),
        (CA_FILE, authorities),
        ("seal.keys", seal.as_str()),
    ];
    for (name, text) in files {
        write_atomic(&*disk, &dir.join(name), text.to_owned().into()).await.unwrap();
    }
}
