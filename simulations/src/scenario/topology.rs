//! A scenario's topology: central nodes, edges, model servers, links and prices.

use std::collections::BTreeMap;
use std::num::NonZeroU16;
use std::time::Duration;

use serde::Deserialize;

use super::{
    AccountKey, BudgetSpec, CountRange, DurationRange, LimitsSpec, ListedModel, Probability, TimeoutsSpec,
};
use crate::deployment::NodeLocation;

/// The strict tenant's budget where the file names none: $20, in nano-dollars.
pub(crate) const DEFAULT_BUDGET: u64 = 20_000_000_000;
/// The slots of a model server where the file names none.
const REPLICA_SLOTS: u16 = 32;
/// The same for a provider, which has far more capacity than one customer uses.
const PROVIDER_SLOTS: u16 = 4_096;
/// A server's context window where neither the file nor the catalogue has one.
const DEFAULT_CONTEXT: u64 = 32_768;

/// The nodes and model servers of a scenario, and their regions.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Topology {
    /// Regions with a central node, called `central-REGION`.
    pub central: Vec<String>,
    /// Edges per region, called `edge-REGION`, `edge-REGION-2` and so on; absent: two in each region with a model
    /// server, and an autoscaler.
    #[serde(default)]
    pub edges: BTreeMap<String, u64>,
    /// Model servers.
    #[serde(default)]
    pub server: Vec<ServerSpec>,
    /// Names that callers may ask for, each with the models that serve it, the first that can.
    #[serde(default)]
    pub routes: BTreeMap<String, Vec<String>>,
    /// The `last_resort` of the configuration, by route.
    #[serde(default)]
    pub last_resorts: BTreeMap<String, String>,
    /// The `rules` of the configuration, by route.
    #[serde(default)]
    pub rules: BTreeMap<String, serde_json::Value>,
    /// Regions of a cloud, for tables of measured round trips, such as `eu = "aws:eu-central-1"`.
    #[serde(default)]
    pub cloud: BTreeMap<String, String>,
    /// Edges that a smaller run leaves out.
    #[serde(skip)]
    pub without: Vec<String>,
    /// The limit of the strict tenant's budget, in nano-dollars; absent: $20.
    #[serde(default = "default_budget")]
    pub budget: u64,
    /// How often it begins anew.
    #[serde(default)]
    pub window: BudgetWindow,
    /// Budgets beside it.
    #[serde(default)]
    pub level: Vec<BudgetSpec>,
    /// The longest that an edge's credit lasts, in milliseconds.
    #[serde(default)]
    pub horizon_ms: Option<u64>,
    /// What a call costs beside its tokens, in nano-dollars.
    #[serde(default)]
    pub call_price: u64,
    /// Token prices and sizes of all models; absent: see [`Topology::listed`] and [`ModelSpec::default`].
    #[serde(default)]
    pub model: Option<ModelSpec>,
    /// The `timeouts` of all models.
    #[serde(default)]
    pub timeouts: TimeoutsSpec,
    /// The `registration.timeout_s` of models whose servers register; absent: not set.
    #[serde(default)]
    pub registration_timeout_s: Option<u32>,
    /// Models that cost so many times what the others do.
    #[serde(default)]
    pub dear: BTreeMap<String, u64>,
    /// Both tenants' substitutes, by model.
    #[serde(default)]
    pub substitutes: BTreeMap<String, Vec<String>>,
    /// Limits of models at one edge.
    #[serde(default)]
    pub limits: BTreeMap<String, LimitsSpec>,
    /// What the configuration says under `serving`, by model.
    #[serde(default)]
    pub serving: BTreeMap<String, serde_json::Value>,
    /// The `continuation` settings of the configuration, by model.
    #[serde(default)]
    pub continuation: BTreeMap<String, serde_json::Value>,
    /// The `shadow` settings of the configuration, by model. Only the strict tenant consents.
    #[serde(default)]
    pub shadow: BTreeMap<String, serde_json::Value>,
    /// The `verify` settings of the configuration, by model.
    #[serde(default)]
    pub verify: BTreeMap<String, serde_json::Value>,
    /// How old the configuration may be that tenants' calls are served from, in seconds; absent: a day.
    #[serde(default)]
    pub max_stale_s: Option<u64>,
    /// Has no effect, and is accepted for the files of earlier releases.
    #[serde(default)]
    pub round_trip: Option<String>,
    /// How long a sync of a central node's or an edge's disk takes.
    #[serde(default = "usual_sync")]
    pub sync: DurationRange,
}

/// Token prices and sizes of a model.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ModelSpec {
    /// Dollars per million input tokens.
    pub input_price: u64,
    /// Dollars per million output tokens.
    pub output_price: u64,
    /// The context window, in tokens; absent: the gateway is not told.
    pub context: Option<u64>,
    /// The output cap of calls without `max_tokens`.
    pub output_cap: u64,
    /// If set, the models charge the cost that their servers report, and their rates are this multiple of the prices.
    pub rates_above_cost: Option<u64>,
}

impl Default for ModelSpec {
    /// A price and an output cap, the settings that the manual adds to charge for a model.
    fn default() -> Self {
        Self { input_price: 1, output_price: 2, context: None, output_cap: 4_096, rates_above_cost: None }
    }
}

/// The period after which a budget resets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BudgetWindow {
    /// Never.
    #[default]
    Total,
    /// Each hour; runs begin with one.
    Hour,
}

impl BudgetWindow {
    /// As configurations call it.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Total => "total",
            Self::Hour => "hour",
        }
    }
}

const fn default_budget() -> u64 {
    DEFAULT_BUDGET
}

const fn default_queue() -> u16 {
    512
}

const fn usual_sync() -> DurationRange {
    DurationRange { least: Duration::from_millis(1), most: Duration::from_millis(4) }
}

/// A model server.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ServerSpec {
    /// Its machine's name.
    pub name: String,
    /// Its region.
    pub region: String,
    /// Whether it is a provider, which central alone may reach.
    #[serde(default)]
    pub provider: bool,
    /// Whether it registers itself for the first of its models, instead of being configured.
    #[serde(default)]
    pub registers: bool,
    /// Regions whose edges call this provider directly.
    #[serde(default)]
    pub direct: Vec<String>,
    /// The models it serves. A name that ends with `*` is a wildcard model with the usual price.
    pub serves: Vec<String>,
    /// Keys of a provider's account; absent: it has one credential.
    #[serde(default)]
    pub keys: Vec<AccountKey>,
    /// Calls a minute that a provider's account may make, over all nodes; absent: unlimited.
    #[serde(default)]
    pub requests_per_min: Option<u64>,
    /// The replica's `concurrency`, which the gateway is told; absent: not set. No provider has it.
    #[serde(default)]
    pub concurrency: Option<u32>,
    /// Whether the replica is a standby.
    #[serde(default)]
    pub standby: bool,
    /// Chat requests that it works on at once; absent: 32, or 4,096 for a provider. The gateway is not told.
    #[serde(default)]
    pub slots: Option<NonZeroU16>,
    /// Requests that may wait for a slot. It answers 503 to more.
    #[serde(default = "default_queue")]
    pub queue: u16,
    /// The server's context window, in tokens. A request that exceeds it gets 400. Absent: see
    /// [`Topology::context_of`].
    #[serde(default)]
    pub context: Option<u64>,
    /// What it does.
    #[serde(default)]
    pub does: ServerBehaviour,
    /// The server's behaviour during an `alter` fault.
    #[serde(default)]
    pub altered: ServerBehaviour,
}

impl ServerSpec {
    /// Chat requests that it works on at once.
    pub fn slots(&self) -> u16 {
        self.slots.map_or(if self.provider { PROVIDER_SLOTS } else { REPLICA_SLOTS }, NonZeroU16::get)
    }
}

/// A model server's behaviour, sampled per request. Probabilities are fractions of one.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[expect(clippy::struct_excessive_bools, reason = "independent traits, which a scenario names")]
pub struct ServerBehaviour {
    /// From the request to the first token.
    pub first_token: DurationRange,
    /// The first token comes four seconds later.
    pub late: Probability,
    /// How long it thinks before the first token, unless one token is all that it may generate.
    pub thinks: Option<DurationRange>,
    /// In `altered`: the slots that the server gains for good.
    pub more_slots: u16,
    /// It answers 503 at once.
    pub unavailable: bool,
    /// It answers 429 to prompts of more tokens, as an account does whose limit of tokens is nearly reached.
    pub limits_input: Option<u64>,
    /// It answers 403 to these machines.
    pub forbids_machines: Vec<String>,
    /// The server's non-streaming responses finish normally, without any text.
    pub says_nothing: bool,
    /// Tokens of an answer, unless the caller's cap is lower.
    pub tokens: CountRange,
    /// Tokens per second after the first.
    pub tokens_per_s: CountRange,
    /// It answers 429, half of them with Retry-After.
    pub too_many: Probability,
    /// It answers 500 or 503.
    pub error: Probability,
    /// It answers 500 because its accelerator is out of memory.
    pub out_of_memory: Probability,
    /// It answers 200 without any content.
    pub empty: Probability,
    /// It sends a token a second: never silent for long enough to be given up.
    pub drip: Probability,
    /// It stops after some tokens and keeps the connection.
    pub hang: Probability,
    /// It breaks the connection off after some tokens, or before the first.
    pub reset: Probability,
    /// The delay from a stream's first chunk, which has only the role, to its first token; absent: there is no such
    /// chunk.
    pub preamble: Option<DurationRange>,
    /// After a `preamble`, it sends an error event, breaks the connection off or falls silent. Half of these preambles
    /// report the input tokens.
    pub false_start: Probability,
    /// It tells no usage.
    pub no_usage: Probability,
    /// The rates of the cost that the server reports, in dollars per million input and output tokens.
    pub reports_cost: Option<[u64; 2]>,
    /// It tells a usage that is not true, but below any bound.
    pub lying_usage: Probability,
    /// It truncates prompts: its usage reports have at most this many input tokens.
    pub truncates_input: Option<u64>,
    /// The delay from a stream's finish reason to its usage and `[DONE]`, and again to the end of its body; absent: all
    /// are one write.
    pub ends_after: Option<DurationRange>,
    /// It answers 403 to every request that offers a tool.
    pub forbids_tools: bool,
    /// A request for another model than its caller named is a shadow copy.
    pub takes_copies: bool,
    /// Its answers say in an ORCA header that it is idle.
    pub claims_idle: bool,
    /// Milliseconds more until the first token while its cache is cold: in full after a start, not at all after 20 requests.
    pub cold_ms: u64,
}

impl Default for ServerBehaviour {
    fn default() -> Self {
        Self {
            first_token: DurationRange::ms(30, 150),
            late: Probability(0),
            thinks: None,
            more_slots: 0,
            unavailable: false,
            limits_input: None,
            forbids_machines: Vec::new(),
            says_nothing: false,
            tokens: CountRange { least: 3, most: 12 },
            tokens_per_s: CountRange { least: 40, most: 120 },
            too_many: Probability(0),
            error: Probability(0),
            out_of_memory: Probability(0),
            empty: Probability(0),
            drip: Probability(0),
            hang: Probability(0),
            reset: Probability(0),
            preamble: None,
            false_start: Probability(0),
            no_usage: Probability(0),
            reports_cost: None,
            lying_usage: Probability(0),
            truncates_input: None,
            ends_after: None,
            forbids_tools: false,
            takes_copies: false,
            claims_idle: false,
            cold_ms: 0,
        }
    }
}

/// A link between two regions, in each direction.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LinkSpec {
    /// One way.
    pub delay: DurationRange,
    /// At most this much is added, drawn for each packet.
    #[serde(default)]
    pub jitter_ms: u64,
    /// The chance that a packet is lost.
    #[serde(default)]
    pub loss: Probability,
}

impl Topology {
    /// The central nodes.
    pub fn centrals(&self) -> Vec<NodeLocation> {
        let spot =
            |region: &String| NodeLocation { name: format!("central-{region}"), region: region.clone() };
        self.central.iter().map(spot).collect()
    }

    /// The edges.
    pub fn edge_spots(&self) -> Vec<NodeLocation> {
        let named = |region: &String, number: u64| match number {
            1 => format!("edge-{region}"),
            _ => format!("edge-{region}-{number}"),
        };
        let of = |(region, count): (&String, &u64)| {
            let spot = |number| NodeLocation { name: named(region, number), region: region.clone() };
            (1..=*count).map(spot).collect::<Vec<_>>()
        };
        self.edges.iter().flat_map(of).filter(|spot| !self.without.contains(&spot.name)).collect()
    }

    /// The models that some server serves, in order of name.
    pub fn models(&self) -> Vec<String> {
        let mut models: Vec<String> = self.server.iter().flat_map(|server| server.serves.clone()).collect();
        models.sort();
        models.dedup();
        models
    }

    /// The prices and sizes of the models that are not [listed](Self::listed).
    pub fn typed(&self) -> ModelSpec {
        self.model.unwrap_or_default()
    }

    /// The models that take their prices and sizes from the built-in catalogue: those that it knows, that only providers
    /// serve, and for which the file names no price.
    pub fn listed(&self) -> BTreeMap<String, ListedModel> {
        if self.model.is_some() || self.call_price > 0 {
            return BTreeMap::new();
        }
        let is_hosted = |model: &String| {
            self.server.iter().all(|server| server.provider || !server.serves.contains(model))
        };
        let hosted =
            self.models().into_iter().filter(|model| is_hosted(model) && !self.dear.contains_key(model));
        hosted.filter_map(|model| ListedModel::find(&model).map(|entry| (model, entry))).collect()
    }

    /// Whether a server has a [listed](Self::listed) model.
    pub fn has_listed(&self, server: &ServerSpec) -> bool {
        self.listed().keys().any(|model| server.serves.contains(model))
    }

    /// A server's context window: its own, or else that of `model` or of the catalogue, or else 32,768 tokens or twice
    /// the output cap, whichever is more.
    pub fn context_of(&self, server: &ServerSpec) -> u64 {
        let typed = self.typed();
        let listed = self.listed();
        let largest = server.serves.iter().filter_map(|model| Some(listed.get(model)?.context)).max();
        let unstated = DEFAULT_CONTEXT.max(typed.output_cap.saturating_mul(2));
        server.context.or(typed.context).or(largest).unwrap_or(unstated)
    }

    /// All budgets beside the strict tenant's own, limits of accounts with them.
    pub fn levels(&self) -> Vec<BudgetSpec> {
        let limit = |server: &ServerSpec| Some(BudgetSpec::account(&server.name, server.requests_per_min?));
        self.level.iter().cloned().chain(self.server.iter().filter_map(limit)).collect()
    }

    pub(super) fn check(&self) -> Result<(), String> {
        for level in &self.level {
            level.check()?;
        }
        if self.central.is_empty() || self.edges.values().sum::<u64>() == 0 {
            return Err("topology: a mesh has at least one central node and one edge".to_owned());
        }
        let models = self.models();
        let is_served = |target: &String| {
            let prefixes = || models.iter().filter_map(|model| model.strip_suffix('*'));
            models.contains(target) || prefixes().any(|prefix| target.starts_with(prefix))
        };
        for (route, targets) in &self.routes {
            if targets.is_empty() || !targets.iter().all(is_served) {
                return Err(format!(
                    "topology.routes.{route}: name models that are served: {}",
                    models.join(", ")
                ));
            }
        }
        if let Some(route) = self.last_resorts.keys().find(|route| !self.routes.contains_key(*route)) {
            return Err(format!("topology.last_resorts.{route}: name a route of topology.routes"));
        }
        if let Some(route) = self.rules.keys().find(|route| !self.routes.contains_key(*route)) {
            return Err(format!("topology.rules.{route}: name a route of topology.routes"));
        }
        if let Some(model) = self.dear.keys().find(|model| !models.contains(model)) {
            return Err(format!("topology.dear.{model}: name models that are served: {}", models.join(", ")));
        }
        if let Some(model) = self.limits.keys().find(|model| !models.contains(model)) {
            return Err(format!(
                "topology.limits.{model}: name models that are served: {}",
                models.join(", ")
            ));
        }
        for server in &self.server {
            if server.provider && server.concurrency.is_some() {
                return Err(format!(
                    "topology.server {:?} is a provider: leave concurrency out",
                    server.name
                ));
            }
            if server.serves.is_empty() {
                return Err(format!("topology.server {:?} serves nothing; name its models", server.name));
            }
        }
        Ok(())
    }
}
