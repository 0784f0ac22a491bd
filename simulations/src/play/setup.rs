//! Sets up a run: machines, links, the mesh, model servers, the initial configuration, and a first successful call at
//! every edge.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use runtime::Host;

use super::PlayError;
use crate::actors::{
    CallerActor, CallerSetup, CentralMembers, ConcurrentOperators, ConfigOperator, EdgeResolver,
    HEARTBEAT_TIMEOUT, LiveChangeOperator, ModelServer, Registrant,
};
use crate::backend::{Backend, SimulatedBackend};
use crate::deployment::{Deployment, DeploymentPlan, MODELS, NodeLocation, PROVIDER_KEY};
use crate::engine::{DiskFaults, Link, World};
use crate::faults::{FaultInjector, MachineInfo, MachineKind};
use crate::history::{CallOutcome, HistoryRecorder, ObservedCall};
use crate::operator::SimOperator;
use crate::scenario::{
    AccountKey, CountRange, LoadSpec, Probability, Scenario, ServerSpec, Topology, dollars,
};
use crate::schedule::{CallerPlan, Schedule, ScheduledLink, successor};

/// Lets both tenants set timeouts. It is apart from the first configuration, which must apply at level 1.
const APPS_WITH_TIMEOUTS: &str = "apps:
- {tenant: strict, name: web, overrides: [first_byte_timeout, idle_timeout, total_timeout]}
- {tenant: free, name: web, overrides: [first_byte_timeout, idle_timeout, total_timeout]}
";
/// The key of the tenant that a strict budget pays for.
pub(super) const STRICT: &str = "sk-of-the-strict-tenant-0123456789abcdef0123456789abcdef";
/// The key of the tenant that no budget binds.
pub(super) const FREE: &str = "sk-of-the-free-tenant-0123456789abcdef0123456789abcdef";
/// A key of the free tenant that is revoked in the middle of the run.
pub(super) const REVOKED: &str = "sk-of-a-former-colleague-0123456789abcdef0123456789abcdef";
/// Where edges keep call records.
pub(super) const RECORDS: &str = "/records";

/// A mesh without faults answers within this.
const SERVES_WITHIN: Duration = Duration::from_secs(20);
const AGAIN: Duration = Duration::from_millis(100);

/// A serving mesh and its actors.
#[derive(Debug)]
pub(crate) struct RunEnvironment {
    pub(super) field: FaultInjector,
    pub(super) recorder: HistoryRecorder,
    pub(super) operations: ConfigOperator,
    pub(super) rivals: ConcurrentOperators,
    pub(super) steward: LiveChangeOperator,
    pub(super) dns: EdgeResolver,
    /// Callers' hosts by region.
    pub(super) hosts: BTreeMap<String, Host>,
}

impl RunEnvironment {
    /// Sets it in a simulated world.
    pub(super) async fn simulated(
        world: &World,
        scenario: &Scenario,
        schedule: &Schedule,
        recorder: &HistoryRecorder,
    ) -> Result<Self, PlayError> {
        world.default_link(usual_link(schedule));
        let releases_behind = if schedule.seed.is_multiple_of(2) { 1 } else { 2 };
        let earlier_level = scenario.next_level.then_some(wire::LEVEL - releases_behind);
        let plan = DeploymentPlan { earlier_level, ..plan(scenario, schedule) };
        let mesh = Deployment::planned(world, &plan).await?;
        for name in actors(&scenario.topology) {
            let _found_by_name = world.machine(&name);
        }
        let ground: Arc<dyn Backend> = Arc::new(SimulatedBackend::new(world, &mesh));
        Self::set(&ground, mesh.operator(), scenario, schedule, recorder).await
    }

    /// Sets it on `ground`, on which central and edges have been started.
    pub(crate) async fn set(
        ground: &Arc<dyn Backend>,
        operator: &SimOperator,
        scenario: &Scenario,
        schedule: &Schedule,
        recorder: &HistoryRecorder,
    ) -> Result<Self, PlayError> {
        let topology = &scenario.topology;
        let mut servers = BTreeMap::new();
        for spec in &topology.server {
            let server = ModelServer::new(ground, spec.clone(), recorder.clone());
            server.start();
            servers.insert(spec.name.clone(), server);
        }
        let mut hosts = BTreeMap::new();
        for region in topology.edges.keys() {
            hosts.extend(ground.boot(&callers_of(region)).map(|host| (region.clone(), host)));
        }
        let (least, most) = schedule.sync_us;
        let disk = DiskFaults {
            sync_takes: Duration::from_micros(least),
            sync_jitter: Duration::from_micros(most.saturating_sub(least)),
            ..DiskFaults::default()
        };
        let field = FaultInjector::new(ground, places(topology, schedule), servers.clone(), disk);
        field.set_absent(absent(topology, schedule));
        lay_links(&field, schedule);
        let operations = ConfigOperator {
            operator: operator.clone(),
            centrals: CentralMembers::new(topology.centrals()),
            recorder: recorder.clone(),
        };
        let distances =
            schedule.links.iter().map(|wire| (wire.one.clone(), wire.other.clone(), wire.delay_us));
        let dns = EdgeResolver::new(topology.edge_spots(), distances.collect(), scenario.load.balance);
        let model = topology.models().first().cloned().unwrap_or_default();
        let centrals = operations.centrals.clone();
        let rivals = ConcurrentOperators::new(operator.clone(), centrals.clone(), recorder.clone(), &model);
        let steward =
            LiveChangeOperator::new(operator.clone(), centrals, recorder.clone(), topology, &**ground);
        let stage = Self { field, recorder: recorder.clone(), operations, rivals, steward, dns, hosts };
        let first = stage.operations.centrals.names().first().cloned().unwrap_or_default();
        // The first answers show that the models are in force at every edge, and so is all that was applied before them.
        stage.create_tenants(scenario, &first).await?;
        let text = catalog(topology, &**ground);
        operator.apply_when_led(&first, &text).await.map_err(PlayError::Apply)?;
        if scenario.load.timeouts.is_some() {
            operator.apply_when_led(&first, APPS_WITH_TIMEOUTS).await.map_err(PlayError::Apply)?;
        }
        if scenario.load.issuer_every_ms.is_some() {
            let issuer = crate::actors::callers_issuer();
            operator.apply_when_led(&first, &issuer).await.map_err(PlayError::Apply)?;
        }
        stage.configure_agents(scenario, &first).await?;
        let optional = [
            (scenario.load.embedders > 0).then(|| crate::actors::embeddings_model(topology, &**ground)),
            (scenario.load.rivals > 0).then(|| stage.rivals.first()),
            scenario.load.adjust_every.is_some().then(|| stage.steward.first()),
        ];
        for text in optional.into_iter().flatten() {
            operator.apply_when_led(&first, &text).await.map_err(PlayError::Apply)?;
        }
        for crowd in &scenario.crowd {
            let applied = operator.apply_when_led(&first, &crowd.catalog()).await;
            applied.map_err(PlayError::Apply)?;
        }
        for (spec, server) in topology
            .server
            .iter()
            .filter(|spec| spec.registers)
            .filter_map(|spec| Some((spec, servers.get(&spec.name)?)))
        {
            let issuing =
                Registrant::issue((operator, &first), topology, (spec, ground.address(&spec.name)), recorder);
            server.start_registering(issuing.await.map_err(PlayError::Apply)?);
        }
        stage.first_answers(scenario).await?;
        Ok(stage)
    }

    /// Asks at every edge until each has answered both tenants.
    async fn first_answers(&self, scenario: &Scenario) -> Result<(), PlayError> {
        let ground = self.field.ground();
        let began = ground.now();
        for edge in self.field.names(MachineKind::Edge) {
            for strict in [true, false] {
                loop {
                    let call = self.ask(&edge, strict, scenario, "first").await;
                    if call.outcome == CallOutcome::Complete {
                        break;
                    }
                    if ground.now().since(began) > SERVES_WITHIN {
                        return Err(PlayError::NeverServed(format!("{call:?}")));
                    }
                    ground.sleep(AGAIN).await;
                }
            }
        }
        Ok(())
    }

    /// One call at `edge` by an ordinary caller of the region nearest to it, in the history as any other.
    pub(super) async fn ask(&self, edge: &str, strict: bool, scenario: &Scenario, why: &str) -> ObservedCall {
        self.ask_as(self.callers(scenario), edge, strict, why).await
    }

    /// The same with other keys or for other models.
    pub(super) async fn ask_as(
        &self,
        setup: CallerSetup,
        edge: &str,
        strict: bool,
        why: &str,
    ) -> ObservedCall {
        let region = self.field.places().get(edge).map(|place| place.region.clone()).unwrap_or_default();
        let plan = CallerPlan {
            name: format!("{why}-{edge}"),
            region: region.clone(),
            strict,
            at_once: 0,
            crowd: None,
        };
        let load =
            LoadSpec { streamed: Probability(0), max_tokens: CountRange::exactly(8), ..LoadSpec::default() };
        let setup = CallerSetup { load, revoked: setup.keys.contains(&REVOKED), ..setup };
        let number = self.recorder.write(|history| history.calls.len());
        let random = self.field.ground().random(&format!("{why} at {edge} {number}"));
        let Some(host) = self.hosts.get(&region).cloned() else { return lost() };
        let mut caller = CallerActor::new(host.clone(), plan, setup, random);
        let edge = edge.to_owned();
        let asking = host.spawn("ask", async move { caller.call(Some(&edge), None).await });
        asking.await.unwrap_or_else(|_gone| lost())
    }
}

/// A call that was never made.
fn lost() -> ObservedCall {
    ObservedCall {
        id: u64::MAX,
        retry_of: None,
        caller: String::new(),
        region: String::new(),
        strict: false,
        revoked: false,
        bound: false,
        crowd: None,
        batch: false,
        edge: String::new(),
        skipped: Vec::new(),
        model: String::new(),
        stream: false,
        started: base::Mono::ZERO,
        sent: None,
        head: None,
        first_byte: None,
        ended: None,
        outcome: CallOutcome::Abandoned,
        status: None,
        code: None,
        request: None,
    }
}

/// What stands where, of the nodes.
pub(crate) fn plan(scenario: &Scenario, schedule: &Schedule) -> DeploymentPlan {
    let topology = &scenario.topology;
    DeploymentPlan {
        clickhouse: scenario.clickhouse.is_some(),
        webhook: !scenario.expect.webhooks.is_empty(),
        earlier_level: None,
        centrals: topology.centrals(),
        spares: spares(topology, schedule),
        edges: all_edges(topology, schedule),
        later: schedule.added_edges(topology).into_iter().map(|spot| spot.name).collect(),
        round_trip: Duration::from_millis(schedule.round_trip),
        records: Some(RECORDS),
    }
}

/// The initial edges, and those that are added later.
fn all_edges(topology: &Topology, schedule: &Schedule) -> Vec<NodeLocation> {
    [topology.edge_spots(), schedule.added_edges(topology)].concat()
}

/// The nodes that do not run at the start.
fn absent(topology: &Topology, schedule: &Schedule) -> BTreeSet<String> {
    spares(topology, schedule)
        .into_iter()
        .chain(schedule.added_edges(topology))
        .map(|spot| spot.name)
        .collect()
}

/// Machines that stand ready to take the places of central nodes.
fn spares(topology: &Topology, schedule: &Schedule) -> Vec<NodeLocation> {
    let spare = |spot: NodeLocation| NodeLocation { name: successor(&spot.name), region: spot.region };
    topology.centrals().into_iter().filter(|_| schedule.replaces()).map(spare).collect()
}

/// The machines of all who are no nodes and no operators.
pub(crate) fn actors(topology: &Topology) -> Vec<String> {
    let servers = topology.server.iter().map(|server| server.name.clone());
    servers.chain(topology.edges.keys().map(|region| callers_of(region))).collect()
}

/// The machine of a region's callers.
fn callers_of(region: &str) -> String {
    format!("callers-{region}")
}

/// All machines, by name.
fn places(topology: &Topology, schedule: &Schedule) -> BTreeMap<String, MachineInfo> {
    let place = |region: &str, kind| MachineInfo { region: region.to_owned(), kind };
    let mut places = BTreeMap::new();
    let centrals = topology.centrals().into_iter().chain(spares(topology, schedule)).collect();
    for (spots, kind) in
        [(centrals, MachineKind::Central), (all_edges(topology, schedule), MachineKind::Edge)]
    {
        places.extend(spots.into_iter().map(|spot| (spot.name, place(&spot.region, kind))));
    }
    let servers = topology.server.iter();
    places.extend(servers.map(|server| (server.name.clone(), place(&server.region, MachineKind::Model))));
    let regions = topology.edges.keys();
    places.extend(regions.map(|region| (callers_of(region), place(region, MachineKind::Callers))));
    places.insert("operator".to_owned(), place("", MachineKind::Outside));
    places
}

fn usual_link(schedule: &Schedule) -> Link {
    let between = schedule.links.iter().filter(|wire| wire.one != wire.other);
    let delay = between.map(|wire| wire.delay_us).min().unwrap_or(1_000);
    Link { delay: Duration::from_micros(delay), ..Link::default() }
}

fn lay_links(field: &FaultInjector, schedule: &Schedule) {
    let joins = |wire: &ScheduledLink, one: &str, other: &str| {
        (wire.one == one && wire.other == other) || (wire.one == other && wire.other == one)
    };
    let usual = usual_link(schedule);
    for (from, one) in field.places() {
        for (to, other) in field.places().iter().filter(|(to, _)| *to != from) {
            let wire = schedule.links.iter().find(|wire| joins(wire, &one.region, &other.region));
            let link = wire.map_or_else(
                || usual.clone(),
                |wire| Link {
                    delay: Duration::from_micros(wire.delay_us),
                    jitter: Duration::from_millis(wire.jitter_ms),
                    loss: wire.loss,
                    ..Link::default()
                },
            );
            field.set_link(from, to, link);
        }
    }
}

/// Two tenants, one of them under a strict budget, and the models that the servers serve.
fn catalog(topology: &Topology, ground: &dyn Backend) -> String {
    let window = topology.window.name();
    let horizon = topology.horizon_ms.map_or_else(String::new, |ms| format!(", horizon_ms: {ms}"));
    let levels: String = topology.level.iter().map(|level| format!(", {}", level.text(&horizon))).collect();
    let stale = topology.max_stale_s.map_or_else(String::new, |s| format!(", max_stale_s: {s}"));
    let substitutes = substitutes(topology);
    let consent = if topology.shadow.is_empty() { "" } else { ", allow_shadow: true" };
    let mut text = format!(
        "tenants: [{{name: strict{stale}{consent}{substitutes}}}, {{name: free{stale}{substitutes}}}]\n\
         apps: [{{tenant: strict, name: web}}, {{tenant: free, name: web}}]\n\
         keys: [{{name: strict-key, tenant: strict, app: web, secret: {STRICT}}}, {{name: free-key, tenant: free, app: web, secret: {FREE}}}, \
           {{name: former-key, tenant: free, app: web, secret: {REVOKED}}}]\n\
         budgets: [{{name: all, tenant: strict, unit: usd, window: {window}, limit: {}{horizon}}}{levels}]\n\
         providers:\n",
        dollars(topology.budget),
    );
    // Writing to a string cannot fail.
    for server in topology.server.iter().filter(|server| server.provider) {
        let (name, at) = (&server.name, ground.address(&server.name));
        let _infallible =
            writeln!(text, "- {{name: {name}, base_url: \"http://{at}:{MODELS}\", {}}}", account(server));
    }
    let text = text.trim_end_matches("providers:\n").to_owned();
    let mut text = if topology.server.iter().any(|server| server.provider) {
        text
    } else {
        text.trim_end().to_owned() + "\n"
    };
    text += "models:\n";
    for model in topology.models() {
        let serving = topology.server.iter().filter(|server| server.serves.contains(&model));
        let (providers, replicas): (Vec<_>, Vec<_>) = serving.partition(|server| server.provider);
        let (registering, replicas): (Vec<_>, Vec<_>) =
            replicas.into_iter().partition(|server| server.registers);
        let replica = |server: &&ServerSpec| {
            let (name, region, at) = (&server.name, &server.region, ground.address(&server.name));
            let room = server.concurrency.map_or_else(String::new, |most| format!(", concurrency: {most}"));
            format!("{{name: {name}, region: {region}, url: \"http://{at}:{MODELS}\"{room}}}")
        };
        let _infallible = write!(
            text,
            "- {{name: {model}, price: {}, context: {}, output_cap: {}, \
             timeouts: {{connect_ms: 1000, first_byte_ms: 4000, idle_ms: 4000, total_ms: 20000}}",
            price(topology, &model),
            topology.model.context,
            topology.model.output_cap,
        );
        if model.ends_with('*') {
            text += ", flat_price: true";
        }
        if let Some(provider) = providers.first() {
            let _infallible = write!(text, ", provider: {}", provider.name);
        }
        if !registering.is_empty() {
            let _infallible = write!(text, ", registration: {{timeout_s: {}}}", HEARTBEAT_TIMEOUT.as_secs());
        }
        if !replicas.is_empty() {
            let replicas: Vec<String> = replicas.iter().map(replica).collect();
            let _infallible = write!(text, ", replicas: [{}]", replicas.join(", "));
        }
        let settings = [
            ("serving", &topology.serving),
            ("continuation", &topology.continuation),
            ("shadow", &topology.shadow),
            ("verify", &topology.verify),
        ];
        text.extend(
            settings.iter().filter_map(|(name, all)| Some(format!(", {name}: {}", all.get(&model)?))),
        );
        if let Some(limits) = topology.limits.get(&model) {
            let _infallible = write!(text, ", limits: {}", limits.text());
        }
        text += "}\n";
    }
    text + &routes(topology)
}

/// The list `routes`; empty if the topology has none.
fn routes(topology: &Topology) -> String {
    let entry = |(route, targets): (&String, &Vec<String>)| {
        let rules = topology.rules.get(route).map_or_else(String::new, |rules| format!(", rules: {rules}"));
        format!("- {{name: {route}, strategy: ordered, targets: [{}]{rules}}}\n", targets.join(", "))
    };
    let entries: Vec<_> = topology.routes.iter().map(entry).collect();
    if entries.is_empty() { String::new() } else { format!("routes:\n{}", entries.concat()) }
}

/// A tenant's field `substitutes`, after a comma; empty if the topology has none.
fn substitutes(topology: &Topology) -> String {
    let entry =
        |(model, with): (&String, &Vec<String>)| format!("{{model: {model}, with: [{}]}}", with.join(", "));
    let entries: Vec<_> = topology.substitutes.iter().map(entry).collect();
    if entries.is_empty() { String::new() } else { format!(", substitutes: [{}]", entries.join(", ")) }
}

/// A provider's credential, or its keys, and its limit.
fn account(server: &ServerSpec) -> String {
    let key =
        |key: &AccountKey| format!("{{name: {}, credential: {}}}", key.name, key.credential(&server.name));
    let keys: Vec<_> = server.keys.iter().map(key).collect();
    let keys = if keys.is_empty() {
        format!("credential: {PROVIDER_KEY}")
    } else {
        format!("keys: [{}]", keys.join(", "))
    };
    let limit = server.requests_per_min;
    let limit = limit.map_or_else(String::new, |most| format!(", limits: {{requests_per_min: {most}}}"));
    let direct =
        if server.direct.is_empty() { String::new() } else { format!(", direct: {:?}", server.direct) };
    keys + &limit + &direct
}

/// A model's price, tokens by the million.
fn price(topology: &Topology, model: &str) -> String {
    let times = topology.dear.get(model).copied().unwrap_or(1) * topology.model.rates_above_cost.unwrap_or(1);
    let reported = if topology.model.rates_above_cost.is_some() { ", reported_cost: true" } else { "" };
    let (input, output) = (topology.model.input_price * times, topology.model.output_price * times);
    format!("{{input: {input}, output: {output}, call: {}{reported}}}", dollars(topology.call_price * times))
}

/// The change that revokes [`REVOKED`].
pub(super) fn revocation() -> String {
    format!("keys: [{{name: former-key, tenant: free, app: web, secret: {REVOKED}, revoked: true}}]\n")
}
