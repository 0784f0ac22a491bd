//! Deploys a whole mesh in a simulated world. Central nodes, edges, model servers and an operator each get a machine.
//! Nodes run the production code from ordinary configuration files.

pub(crate) mod configs;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use central::api::ChangeResponse;
use runtime::{Host, Lock, StopHandle, StopToken, Task, write_atomic};
use thiserror::Error;

use crate::authority::{EnrolError, SimCa};
use crate::engine::{Machine, World};
use crate::http::ExchangeError;
use crate::operator::SimOperator;

/// Where mesh endpoints listen.
pub const MESH: u16 = 7000;
/// Where the admin API listens.
pub(crate) const ADMIN: u16 = 7443;
/// Where callers reach edges.
pub const CALLS: u16 = 8080;
/// Where model servers listen.
pub const MODELS: u16 = 8000;
/// The port of ClickHouse.
pub(crate) const CLICKHOUSE: u16 = 8123;
/// The port of the webhook's receiver.
pub(crate) const WEBHOOKS: u16 = 9500;
/// The key that signs the webhook's requests.
pub(crate) const WEBHOOK_KEY: [u8; 24] = [0; 24];
/// What the provider's model server demands of central.
pub const PROVIDER_KEY: &str = "sk-of-the-provider";
/// What it takes as well, for those who change it.
pub const NEXT_PROVIDER_KEY: &str = "sk-of-the-provider-renewed";

const CREDENTIALS: &str = configs::CREDENTIALS;
const DATA: &str = configs::DATA;
const SEAL_KEYS: &str = configs::SEAL_KEYS;

/// The nodes and model servers of a mesh, and their regions.
#[derive(Clone, Debug, Default)]
pub struct MeshLayout {
    /// Regions with a central node, called `central-REGION`.
    pub centrals: Vec<&'static str>,
    /// Regions with an edge, called `edge-REGION`.
    pub edges: Vec<&'static str>,
    /// Regions with a model server, called `model-REGION`; one called `provider` demands [`PROVIDER_KEY`].
    pub models: Vec<&'static str>,
    /// Regions with an edge for which a second machine stands ready, called `twin-REGION`, with the edge's identity.
    pub twins: Vec<&'static str>,
    /// Region with a central node that stands ready to take the place of the last of `centrals`; the number after its.
    pub spare: Option<&'static str>,
}

/// A node's name and region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeLocation {
    /// Its name, also its machine's.
    pub name: String,
    /// Its region.
    pub region: String,
}

/// Any number of nodes and their regions. Model servers are actors and are not included.
#[derive(Clone, Debug, Default)]
pub struct DeploymentPlan {
    /// Central nodes, numbered from 1.
    pub centrals: Vec<NodeLocation>,
    /// Central nodes that stand ready, numbered on; they are not started.
    pub spares: Vec<NodeLocation>,
    /// Edges.
    pub edges: Vec<NodeLocation>,
    /// The names of those edges that are not started, because an autoscaler adds them later.
    pub later: Vec<String>,
    /// Where edges keep a record of every call; nowhere when absent.
    pub records: Option<&'static str>,
    /// The newest format level of the earlier release as which nodes start, if they do.
    pub earlier_level: Option<u16>,
    /// Whether central nodes send events to a webhook on the operator's machine.
    pub webhook: bool,
    /// Whether they keep usage in ClickHouse there.
    pub clickhouse: bool,
}

/// Deploying a mesh failed.
#[derive(Debug, Error)]
pub enum DeployError {
    /// A node got no certificate.
    #[error("no certificate")]
    Enrol(#[from] EnrolError),
    /// A machine's disk.
    #[error("a machine's disk")]
    Disk(#[from] std::io::Error),
    /// The operator cannot work.
    #[error("the operator")]
    Operator(#[from] ExchangeError),
    /// The operator's process ended.
    #[error("the operator's process ended")]
    Gone,
}

/// A running simulated mesh. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Deployment {
    nodes: Arc<BTreeMap<String, DeployedNode>>,
    processes: Arc<Lock<BTreeMap<String, NodeProcess>>>,
    ended: Arc<Lock<Vec<String>>>,
    operator: SimOperator,
    authority: Arc<SimCa>,
}

/// A node's machine and kind.
#[derive(Debug)]
struct DeployedNode {
    machine: Machine,
    kind: DeployedKind,
}

/// The process of a node that was started last.
#[derive(Debug)]
struct NodeProcess {
    stopper: StopHandle,
    main: Task<()>,
}

#[derive(Debug)]
enum DeployedKind {
    Central(String),
    Edge(String),
    Model(demo::DemoOptions),
}

impl Deployment {
    /// Adds the machines of `layout` to `world`, enrols them and starts every node.
    ///
    /// # Errors
    /// [`DeployError`] says what could not be set up.
    pub async fn new(world: &World, layout: &MeshLayout) -> Result<Self, DeployError> {
        let authority = SimCa::new(world).await?;
        let mut nodes = BTreeMap::new();
        let centrals: Vec<(&str, Machine)> = layout
            .centrals
            .iter()
            .map(|region| (*region, world.machine(&format!("central-{region}"))))
            .collect();
        let members = members(&centrals);
        for member in &members {
            let node = central(&authority, member, &members).await?;
            nodes.insert(node.machine.name().to_owned(), node);
        }
        for region in &layout.edges {
            let machine = world.machine(&format!("edge-{region}"));
            let node = edge(&authority, machine, (region, &format!("edge-{region}")), &centrals).await?;
            nodes.insert(node.machine.name().to_owned(), node);
        }
        for region in &layout.models {
            let machine = world.machine(&format!("model-{region}"));
            let kind = DeployedKind::Model(model_options(region));
            nodes.insert(machine.name().to_owned(), DeployedNode { machine, kind });
        }
        let first: Vec<String> = nodes.keys().cloned().collect();
        for region in &layout.twins {
            let machine = world.machine(&format!("twin-{region}"));
            let node = edge(&authority, machine, (region, &format!("edge-{region}")), &centrals).await?;
            nodes.insert(node.machine.name().to_owned(), node);
        }
        if let Some(region) = layout.spare {
            let machine = world.machine(&format!("central-{region}"));
            let spare = (members.len() as u64 + 1, region, &machine);
            let staying = members.iter().take(members.len().saturating_sub(1)).copied();
            let members: Vec<CentralMachine<'_>> = staying.chain([spare]).collect();
            let node = central(&authority, &spare, &members).await?;
            nodes.insert(node.machine.name().to_owned(), node);
        }
        let operator = operator(world, &authority, "operator").await?;
        let authority = Arc::new(authority);
        let deployment = Self {
            nodes: Arc::new(nodes),
            processes: Arc::default(),
            ended: Arc::default(),
            operator,
            authority,
        };
        for name in first {
            deployment.start(&name);
        }
        Ok(deployment)
    }

    /// Adds the machines of `plan` to `world`, enrols them and starts every node.
    ///
    /// # Errors
    /// [`DeployError`] says what could not be set up.
    pub async fn planned(world: &World, plan: &DeploymentPlan) -> Result<Self, DeployError> {
        let authority = SimCa::new(world).await?;
        let mut nodes = BTreeMap::new();
        let centrals: Vec<(&str, Machine)> =
            plan.centrals.iter().map(|spot| (spot.region.as_str(), world.machine(&spot.name))).collect();
        let members = members(&centrals);
        for member in &members {
            let node = central(&authority, member, &members).await?;
            nodes.insert(node.machine.name().to_owned(), node);
        }
        for spot in &plan.edges {
            let machine = world.machine(&spot.name);
            let mut node = edge(&authority, machine, (&spot.region, &spot.name), &centrals).await?;
            if let (DeployedKind::Edge(text), Some(directory)) = (&mut node.kind, plan.records) {
                *text += &configs::records(directory);
            }
            nodes.insert(spot.name.clone(), node);
        }
        if let Some(level) = plan.earlier_level {
            nodes.values().for_each(|node| node.machine.install_earlier_release(level));
        }
        let first: Vec<String> = nodes.keys().filter(|name| !plan.later.contains(name)).cloned().collect();
        for (id, spot) in (members.len() as u64 + 1..).zip(&plan.spares) {
            let machine = world.machine(&spot.name);
            // Without a list of members it waits until somebody adds it.
            let node = central(&authority, &(id, &spot.region, &machine), &[]).await?;
            nodes.insert(spot.name.clone(), node);
        }
        for node in nodes.values_mut().filter(|_node| plan.clickhouse) {
            if let DeployedKind::Central(text) = &mut node.kind {
                *text += &configs::clickhouse("operator");
            }
        }
        for node in nodes.values_mut().filter(|_node| plan.webhook) {
            if let DeployedKind::Central(text) = &mut node.kind {
                *text += &configs::webhook("", "operator");
                let secret = Bytes::from(configs::webhook_secret());
                write_atomic(&*node.machine.disk(), Path::new(configs::WEBHOOK_SECRET), secret).await?;
            }
        }
        let operator = operator(world, &authority, "operator").await?;
        let authority = Arc::new(authority);
        let deployment = Self {
            nodes: Arc::new(nodes),
            processes: Arc::default(),
            ended: Arc::default(),
            operator,
            authority,
        };
        for name in first {
            deployment.start(&name);
        }
        Ok(deployment)
    }

    /// The machine of the node called `name`.
    pub fn machine(&self, name: &str) -> Option<&Machine> {
        self.nodes.get(name).map(|node| &node.machine)
    }

    /// The operator.
    pub const fn operator(&self) -> &SimOperator {
        &self.operator
    }

    /// Adds an operator whose machine and certificate are called `name`.
    ///
    /// # Errors
    /// [`DeployError`] says what could not be set up.
    pub async fn add_operator(&self, world: &World, name: &str) -> Result<SimOperator, DeployError> {
        operator(world, &self.authority, name).await
    }

    /// Adds a machine with the certificate of an edge, on which no node runs.
    ///
    /// # Errors
    /// [`DeployError`] says what could not be set up.
    pub async fn add_edge_identity(&self, world: &World, name: &str) -> Result<Machine, DeployError> {
        let machine = world.machine(name);
        enrol(&self.authority, &machine, &format!("edge/eu/{name}")).await?;
        Ok(machine)
    }

    /// Applies a configuration through the node called `node`, as soon as there is a leader, within fifteen seconds.
    ///
    /// # Errors
    /// [`ExchangeError`]: the last refusal.
    pub async fn apply(&self, node: &str, text: &str) -> Result<ChangeResponse, ExchangeError> {
        self.operator.apply_when_led(node, text).await
    }

    /// Starts the node called `name`, after killing its process if one runs.
    pub fn start(&self, name: &str) {
        if let Some(node) = self.nodes.get(name) {
            self.start_node(name, node);
        }
    }

    /// Starts an edge with further `tables` in its file.
    pub fn start_edge_with(&self, name: &str, tables: &str) {
        self.start_edge_with_keys(name, ("", tables));
    }

    /// Starts an edge with further top-level `keys` and `tables` in its file.
    pub fn start_edge_with_keys(&self, name: &str, (keys, tables): (&str, &str)) {
        if let Some(DeployedNode { machine, kind: DeployedKind::Edge(text) }) = self.nodes.get(name) {
            let kind = DeployedKind::Edge(format!("{keys}{text}{tables}"));
            self.start_node(name, &DeployedNode { machine: machine.clone(), kind });
        }
    }

    fn start_node(&self, name: &str, node: &DeployedNode) {
        let host = node.machine.start();
        let (stopper, stop) = StopHandle::new();
        let running = node.run(host.clone(), stop.clone());
        let ended = Arc::clone(&self.ended);
        let node = name.to_owned();
        let main = host.spawn("node", async move {
            let why = match running.await {
                Err(why) => why,
                Ok(()) if stop.is_requested() => return,
                Ok(()) => "ended by itself".to_owned(),
            };
            tracing::error!(node, why, "a node ended");
            ended.lock().push(format!("{node}: {why}"));
        });
        self.processes.lock().insert(name.to_owned(), NodeProcess { stopper, main });
    }

    /// Asks the node called `name` to stop in good order.
    pub fn stop(&self, name: &str) {
        if let Some(process) = self.processes.lock().get(name) {
            process.stopper.stop();
        }
    }

    /// Whether the node called `name` has returned. A real process exits then, without waiting for other tasks.
    pub fn has_exited(&self, name: &str) -> bool {
        self.processes.lock().get(name).is_some_and(|process| process.main.is_finished())
    }

    /// Nodes that ended without being asked or killed, and why.
    pub fn ended(&self) -> Vec<String> {
        self.ended.lock().clone()
    }
}

impl DeployedNode {
    fn run(&self, host: Host, stop: StopToken) -> impl Future<Output = Result<(), String>> + Send + use<> {
        let work: runtime::BoxFuture<'static, Result<(), String>> = match &self.kind {
            DeployedKind::Central(text) => {
                let config = central::config::CentralConfig::parse("central.toml", text);
                Box::pin(async move {
                    let config = config.map_err(|error| chain(&error))?;
                    central::node::run(host, config, stop).await.map_err(|error| chain(&error))
                })
            }
            DeployedKind::Edge(text) => {
                let config = edge::config::Config::parse("edge.toml", text);
                Box::pin(async move {
                    let config = config.map_err(|error| chain(&error))?;
                    edge::node::run(host, config, stop).await.map_err(|error| chain(&error))
                })
            }
            DeployedKind::Model(options) => {
                let options = options.clone();
                Box::pin(async move { demo::run(&host, options, stop).await.map_err(|error| chain(&error)) })
            }
        };
        work
    }
}

/// An error and what caused it, in one line.
pub(crate) fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        // Writing to a string cannot fail.
        let _infallible = write!(text, ": {cause}");
        source = cause.source();
    }
    text
}

/// A central node's number, region and machine.
type CentralMachine<'a> = (u64, &'a str, &'a Machine);

fn members<'a>(centrals: &'a [(&'a str, Machine)]) -> Vec<CentralMachine<'a>> {
    (1..).zip(centrals).map(|(id, (region, machine))| (id, *region, machine)).collect()
}

async fn central(
    authority: &SimCa,
    (id, region, machine): &CentralMachine<'_>,
    members: &[CentralMachine<'_>],
) -> Result<DeployedNode, DeployError> {
    enrol(authority, machine, &format!("central/{region}/{}", machine.name())).await?;
    write_atomic(&*machine.disk(), Path::new(SEAL_KEYS), Bytes::from(configs::seal_keys())).await?;
    let listed = members.iter().map(|(id, region, machine)| configs::MemberConfig {
        id: *id,
        name: machine.name().to_owned(),
        region: (*region).to_owned(),
        mesh: machine.at(MESH),
    });
    let listed: Vec<_> = listed.collect();
    let kind = DeployedKind::Central(configs::central("", Ipv4Addr::UNSPECIFIED, *id, &listed));
    Ok(DeployedNode { machine: Machine::clone(machine), kind })
}

async fn edge(
    authority: &SimCa,
    machine: Machine,
    (region, name): (&str, &str),
    centrals: &[(&str, Machine)],
) -> Result<DeployedNode, DeployError> {
    enrol(authority, &machine, &format!("edge/{region}/{name}")).await?;
    // A region's third edge knows central by one name with several addresses.
    let seeds: Vec<_> = if name.ends_with("-3") {
        vec![format!("central-all:{MESH}")]
    } else {
        centrals.iter().map(|(_, machine)| format!("{}:{MESH}", machine.name())).collect()
    };
    let kind = DeployedKind::Edge(configs::edge("", Ipv4Addr::UNSPECIFIED, machine.at(MESH), &seeds));
    Ok(DeployedNode { machine, kind })
}

async fn enrol(authority: &SimCa, machine: &Machine, who: &str) -> Result<(), DeployError> {
    authority.enrol(machine, who, Path::new(CREDENTIALS)).await?;
    machine.disk().create_dir_all(Path::new(DATA)).await?;
    Ok(())
}

async fn operator(world: &World, authority: &SimCa, name: &str) -> Result<SimOperator, DeployError> {
    let machine = world.machine(name);
    enrol(authority, &machine, &format!("operator/eu/{name}")).await?;
    let host = machine.start();
    let making = async move { SimOperator::new(host, Path::new(CREDENTIALS), ADMIN).await };
    let made = machine.run("operator", making).await;
    Ok(made.map_err(|_gone| DeployError::Gone)??)
}

fn model_options(region: &str) -> demo::DemoOptions {
    demo::DemoOptions {
        listen: ([0, 0, 0, 0], MODELS).into(),
        name: format!("model-{region}"),
        region: region.to_owned(),
        key: (region == "provider").then(|| PROVIDER_KEY.to_owned()),
        first_token: Duration::from_millis(50),
        tokens_per_s: 100,
    }
}
