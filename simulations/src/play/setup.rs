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
    LiveChangeOperator, ModelServer, Registrant,
};
use crate::backend::{Backend, SimulatedBackend};
use crate::deployment::{Deployment, DeploymentPlan, MODELS, NodeLocation, PROVIDER_KEY};
use crate::engine::{DiskFaults, Link, World};
use crate::faults::{FaultInjector, MachineInfo, MachineKind};
use crate::history::{CallOutcome, HistoryRecorder, ObservedCall};
use crate::operator::SimOperator;
use crate::scenario::{
    AccountKey, CountRange, LoadSpec, PRESET, Probability, Scenario, ServerSpec, TimeoutsSpec, Topology,
    dollars,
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
        let earlier_level = scenario.next_level.then_some(wire::LEVEL - 1);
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
            let server = ModelServer::new(ground, spec.clone(), topology.context_of(spec), recorder.clone());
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
        let text = catalog(scenario, &**ground, operator);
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
fn catalog(scenario: &Scenario, ground: &dyn Backend, operator: &SimOperator) -> String {
    let topology = &scenario.topology;
    let window = topology.window.name();
    let horizon = topology.horizon_ms.map_or_else(String::new, |ms| format!(", horizon_ms: {ms}"));
    let levels: String = topology.level.iter().map(|level| format!(", {}", level.text(&horizon))).collect();
    let stale = topology.max_stale_s.map_or_else(String::new, |s| format!(", max_stale_s: {s}"));
    let substitutes = substitutes(topology);
    let consent = if topology.shadow.is_empty() { "" } else { ", allow_shadow: true" };
    let is_labelled = topology.level.iter().any(|level| level.of == crate::scenario::BudgetOwner::Label);
    let labels = if is_labelled { format!(", labels: {}", crate::scenario::LABEL) } else { String::new() };
    let text = format!(
        "tenants: [{{name: strict{stale}{consent}{labels}{substitutes}}}, {{name: free{stale}{substitutes}}}]\n\
         apps: [{{tenant: strict, name: web}}, {{tenant: free, name: web}}]\n\
         keys: [{{name: strict-key, tenant: strict, app: web, secret: {STRICT}}}, {{name: free-key, tenant: free, app: web, secret: {FREE}}}, \
           {{name: former-key, tenant: free, app: web, secret: {REVOKED}}}]\n\
         budgets: [{{name: all, tenant: strict, unit: usd, window: {window}, limit: {}{horizon}}}{levels}]\n",
        dollars(topology.budget),
    );
    text + &providers(scenario, ground, operator) + &models(topology, ground) + &routes(topology)
}

/// The list `providers`; empty if the topology has none. Their keys are exported to the operator's environment.
fn providers(scenario: &Scenario, ground: &dyn Backend, operator: &SimOperator) -> String {
    let topology = &scenario.topology;
    let credential = |owner: &str, key: &str| {
        let variable =
            format!("KEY_OF_{}", owner.to_uppercase().replace(|c: char| !c.is_ascii_alphanumeric(), "_"));
        operator.export(&variable, key);
        format!("{{env: {variable}}}")
    };
    let entry = |server: &ServerSpec| {
        let preset = if topology.has_listed(server) { format!(", preset: {PRESET}") } else { String::new() };
        format!(
            "- {{name: {}{preset}, base_url: \"http://{}:{MODELS}\", {}}}\n",
            server.name,
            ground.address(&server.name),
            account(server, credential),
        )
    };
    let entries: String = topology.server.iter().filter(|server| server.provider).map(entry).collect();
    if entries.is_empty() { entries } else { format!("providers:\n{entries}") }
}

/// The list `models`. The first provider with listed models has a wildcard, as `portolan serve` writes it. Those of its
/// models that need no settings have no entry of their own.
fn models(topology: &Topology, ground: &dyn Backend) -> String {
    let listed = topology.listed();
    let wildcard = topology.server.iter().find(|server| topology.has_listed(server));
    let timeouts = if topology.timeouts == TimeoutsSpec::default() {
        String::new()
    } else {
        format!(", timeouts: {}", serde_json::json!(topology.timeouts))
    };
    let mut text = "models:\n".to_owned();
    // Writing to a string cannot fail.
    if let Some(ServerSpec { name, .. }) = wildcard {
        let _infallible =
            writeln!(text, "- {{name: \"{name}/*\", provider: {name}, short_names: true{timeouts}}}");
    }
    for model in topology.models() {
        let settings = settings(topology, &model);
        let is_listed = listed.contains_key(&model);
        if is_listed && settings.is_empty() && wildcard.is_some_and(|server| server.serves.contains(&model)) {
            continue;
        }
        let facts = if is_listed { String::new() } else { typed_facts(topology, &model) };
        let upstreams = upstreams(topology, &model, ground);
        let _infallible = writeln!(text, "- {{name: {model}{facts}{timeouts}{upstreams}{settings}}}");
    }
    text
}

/// The price and sizes of a model that is not listed, each after a comma.
fn typed_facts(topology: &Topology, model: &str) -> String {
    let typed = topology.typed();
    let context = typed.context.map_or_else(String::new, |tokens| format!(", context: {tokens}"));
    let flat = if model.ends_with('*') { ", flat_price: true" } else { "" };
    format!(", price: {}{context}, output_cap: {}{flat}", price(topology, model), typed.output_cap)
}

/// A model's provider, registration and replicas, each after a comma.
fn upstreams(topology: &Topology, model: &String, ground: &dyn Backend) -> String {
    let serving = topology.server.iter().filter(|server| server.serves.contains(model));
    let (providers, replicas): (Vec<_>, Vec<_>) = serving.partition(|server| server.provider);
    let (registering, replicas): (Vec<_>, Vec<_>) = replicas.into_iter().partition(|server| server.registers);
    let replica = |server: &&ServerSpec| {
        let ServerSpec { name, region, .. } = server;
        let at = ground.address(name);
        let concurrency =
            server.concurrency.map_or_else(String::new, |most| format!(", concurrency: {most}"));
        let standby = if server.standby { ", standby: true" } else { "" };
        format!("{{name: {name}, region: {region}, url: \"http://{at}:{MODELS}\"{concurrency}{standby}}}")
    };
    let mut text =
        providers.first().map_or_else(String::new, |server| format!(", provider: {}", server.name));
    // Writing to a string cannot fail.
    if !registering.is_empty() {
        let timeout = topology.registration_timeout_s.map_or_else(String::new, |s| format!("timeout_s: {s}"));
        let _infallible = write!(text, ", registration: {{{timeout}}}");
    }
    if !replicas.is_empty() {
        let replicas: Vec<String> = replicas.iter().map(replica).collect();
        let _infallible = write!(text, ", replicas: [{}]", replicas.join(", "));
    }
    text
}

/// The settings that the scenario names for a model, each after a comma.
fn settings(topology: &Topology, model: &str) -> String {
    let sections = [
        ("serving", &topology.serving),
        ("continuation", &topology.continuation),
        ("shadow", &topology.shadow),
        ("verify", &topology.verify),
    ];
    let sections = sections.iter().filter_map(|(name, all)| Some(format!(", {name}: {}", all.get(model)?)));
    let limits = topology.limits.get(model).map(|limits| format!(", limits: {}", limits.text()));
    sections.chain(limits).collect()
}

/// The list `routes`; empty if the topology has none.
fn routes(topology: &Topology) -> String {
    let entry = |(route, targets): (&String, &Vec<String>)| {
        let rules = topology.rules.get(route).map_or_else(String::new, |rules| format!(", rules: {rules}"));
        let last = topology
            .last_resorts
            .get(route)
            .map_or_else(String::new, |model| format!(", last_resort: {model}"));
        format!("- {{name: {route}, strategy: ordered, targets: [{}]{rules}{last}}}\n", targets.join(", "))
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

/// A provider's credential, or its keys, and its limit. `credential` writes a key, given a name for it.
fn account(server: &ServerSpec, credential: impl Fn(&str, &str) -> String) -> String {
    let key = |key: &AccountKey| {
        let written = credential(&format!("{}-{}", server.name, key.name), &key.credential(&server.name));
        format!("{{name: {}, credential: {written}}}", key.name)
    };
    let keys: Vec<_> = server.keys.iter().map(key).collect();
    let keys = if keys.is_empty() {
        format!("credential: {}", credential(&server.name, PROVIDER_KEY))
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
    let typed = topology.typed();
    let times = topology.dear.get(model).copied().unwrap_or(1) * typed.rates_above_cost.unwrap_or(1);
    let reported = if typed.rates_above_cost.is_some() { ", reported_cost: true" } else { "" };
    let input = typed.input_price * times;
    let output = typed.output_price * times;
    format!("{{input: {input}, output: {output}, call: {}{reported}}}", dollars(topology.call_price * times))
}

/// The change that revokes [`REVOKED`].
pub(super) fn revocation() -> String {
    format!("keys: [{{name: former-key, tenant: free, app: web, secret: {REVOKED}, revoked: true}}]\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::{EngineOptions, run};

    const UNTUNED: &str = r#"
        name = "x"
        about = "x"
        [topology]
        central = ["eu"]
        server = [
            { name = "own", region = "eu", serves = ["chat"], slots = 2 },
            { name = "hosted", region = "eu", serves = ["gpt-4o-mini"], provider = true },
        ]
    "#;

    #[test]
    fn a_scenario_that_names_no_tuning_gets_the_configuration_of_the_manual() {
        let report = run(&EngineOptions::seed(1), |world| async move {
            let mesh = Deployment::planned(&world, &DeploymentPlan::default()).await.unwrap();
            let scenario = Scenario::parse("x.toml", UNTUNED).unwrap();
            catalog(&scenario, &SimulatedBackend::new(&world, &mesh), mesh.operator())
        });
        let text = report.unwrap().value;
        let expected = [
            r#"budgets: [{name: all, tenant: strict, unit: usd, window: total, limit: "20.000000000"}]"#,
            "providers:",
            r#"- {name: hosted, preset: openai, base_url: "http://hosted:8000", credential: {env: KEY_OF_HOSTED}}"#,
            "models:",
            r#"- {name: "hosted/*", provider: hosted, short_names: true}"#,
            r#"- {name: chat, price: {input: 1, output: 2, call: "0.000000000"}, output_cap: 4096, replicas: [{name: own, region: eu, url: "http://own:8000"}]}"#,
        ];
        assert_eq!(text.lines().skip(3).collect::<Vec<_>>(), expected);
    }
}
