//! Everything known about a finished run: the actors' observations and the machines' disks and logs. It is the only
//! input of the invariants.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base::Mono;
use central::api::{LedgerResponse, LedgerRow};

use crate::engine::LogLine;
use crate::faults::MachineKind;
use crate::history::{History, InjectedFault};
use crate::scenario::{BudgetSpec, Crowd, Expectations, LimitsSpec, ListedModel};

/// Everything known about a finished run.
#[derive(Clone, Debug, Default)]
pub struct Evidence {
    /// What the scenario says.
    pub facts: ScenarioFacts,
    /// What actors saw.
    pub history: History,
    /// The edges' call records.
    pub records: Vec<EdgeRecord>,
    /// The books at the end.
    pub ledger: Option<LedgerResponse>,
    /// The books after the last call, before limits were lowered to recall standing credit.
    pub idle: Option<LedgerResponse>,
    /// Serials that a last read of the configuration showed; `None`: nobody answered it.
    pub serials: Option<BTreeSet<u64>>,
    /// Nodes that ended without being asked or killed, and why.
    pub ended: Vec<String>,
    /// What machines logged.
    pub log: Vec<LogLine>,
    /// Configurations that edges put in force.
    pub epochs: Vec<AppliedConfig>,
    /// How long the healed mesh took to be whole again; `None`: it never was.
    pub converged: Option<Duration>,
    /// What was tried on the healed mesh: what, and what was wrong with it when something was.
    pub fresh: Vec<(String, Option<String>)>,
    /// Tasks of each node before load and faults, and at the end.
    pub tasks: BTreeMap<String, (usize, usize)>,
    /// Open byte streams before load and faults, and at the end.
    pub streams: (usize, usize),
    /// Each central node's export of the audit log at the end, or why it gave none; empty unless the scenario asks.
    pub audit: BTreeMap<String, Result<String, String>>,
    /// The cost in each central node's usage report at the end, if it gave one; empty unless the scenario asks.
    pub reported: BTreeMap<String, Option<u64>>,
}

/// The scenario's settings that invariants need.
#[derive(Clone, Debug, Default)]
pub struct ScenarioFacts {
    /// The strict budget's limit, in nano-dollars.
    pub budget: u64,
    /// Budgets beside the strict tenant's own.
    pub levels: Vec<BudgetSpec>,
    /// A call's price beside its tokens, in nano-dollars.
    pub call_price: u64,
    /// An input token's price, in nano-dollars.
    pub input_price: u64,
    /// An output token's price, in nano-dollars.
    pub output_price: u64,
    /// The multiple of these prices that a call without a reported cost is charged.
    pub rates_above_cost: Option<u64>,
    /// The largest output cap of calls without `max_tokens`.
    pub output_cap: u64,
    /// Models that have the catalogue's prices instead of these.
    pub listed: BTreeMap<String, ListedModel>,
    /// The time after which an edge ends any call.
    pub deadline: Duration,
    /// The time without a heartbeat after which a registered server is removed.
    pub registration_timeout: Duration,
    /// Models that cost so many times the prices above.
    pub dear: BTreeMap<String, u64>,
    /// The own targets of each route, without those of its rules.
    pub routes: BTreeMap<String, Vec<String>>,
    /// Crowds by their tenants.
    pub crowds: BTreeMap<String, Crowd>,
    /// Limits of models at one edge.
    pub limits: BTreeMap<String, LimitsSpec>,
    /// The model servers for which calls may queue, each with its `concurrency` unless the limit is learned.
    pub rooms: BTreeMap<String, Option<u32>>,
    /// How old the configuration may be that calls are served from; absent: longer than any run.
    pub max_stale: Option<Duration>,
    /// What each machine is.
    pub machines: BTreeMap<String, MachineKind>,
    /// Machines that no heal reaches.
    pub broken: BTreeSet<String>,
    /// Within which the healed mesh must be whole.
    pub converge_within: Duration,
    /// The region of each machine.
    pub regions: BTreeMap<String, String>,
    /// The `verify` settings of the configuration, by model.
    pub verified: BTreeMap<String, serde_json::Value>,
    /// Models whose late calls get a second copy.
    pub hedged: BTreeSet<String>,
    /// The region of each edge.
    pub edges: BTreeMap<String, String>,
    /// The models that each model server serves.
    pub servers: BTreeMap<String, Vec<String>>,
    /// What the scenario expects beyond the invariants.
    pub expect: Expectations,
}

/// An edge's record of one call.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EdgeRecord {
    /// The edge.
    pub edge: String,
    /// Its name for the call.
    pub request: String,
    /// Whose call.
    pub tenant: Option<String>,
    /// How it ended.
    pub outcome: String,
    /// What it cost, in nano-dollars.
    pub cost: u64,
    /// What paid, and for what.
    pub paid: RecordedCharge,
}

/// The budget charges in an edge's record of a call.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecordedCharge {
    /// The model of the last attempt.
    pub model: Option<String>,
    /// The provider of the last attempt.
    pub provider: Option<String>,
    /// The budget that refused it.
    pub budget: Option<String>,
    /// Input and output tokens.
    pub tokens: u64,
    /// The output tokens among them.
    pub output: u64,
    /// Whether the tokens are marked as an estimate.
    pub estimated: bool,
    /// The number of the call in the history.
    pub call: Option<u64>,
    /// The call's duration at the edge.
    pub took: Duration,
    /// What its thresholds turned off.
    pub features_off: Vec<String>,
    /// Its failed attempts that providers' budgets paid for.
    pub overhead: Vec<OverheadCharge>,
    /// The hash of its idempotency key.
    pub idempotency_key: Option<String>,
}

/// The charge to a provider's budgets for a failed attempt.
#[derive(Clone, Debug, PartialEq, Eq, serde::Deserialize)]
pub struct OverheadCharge {
    /// Whose budgets.
    pub provider: String,
    /// Input and output tokens.
    pub tokens: u64,
    /// Nano-dollars.
    pub cost: u64,
    /// Whether it is the remaining risk of an attempt that its caller paid an estimate for, and no failed attempt.
    #[serde(default)]
    pub remainder: bool,
}

/// A configuration epoch that an edge applied, and when.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppliedConfig {
    /// The edge.
    pub edge: String,
    /// When.
    pub at: Mono,
    /// Which.
    pub epoch: u64,
}

impl Evidence {
    /// Faults of some kinds that struck a machine.
    pub fn struck<'a>(
        &'a self,
        machine: &'a str,
        kinds: &'a [&str],
    ) -> impl Iterator<Item = &'a InjectedFault> {
        let struck = self.history.struck.iter();
        struck.filter(move |struck| {
            kinds.contains(&struck.what) && struck.machines.iter().any(|name| name == machine)
        })
    }

    /// The level that a row of the ledger is of; `None`: the strict tenant's own budget, or one that operators share.
    pub fn level(&self, budget: &str) -> Option<&BudgetSpec> {
        self.facts.levels.iter().find(|level| level.name == budget)
    }

    /// Whether a row of the ledger is of the strict tenant's own budget, or of one that operators share.
    pub fn is_own(&self, row: &LedgerRow) -> bool {
        let name = row.budget.as_str();
        name != crate::history::SESSION_BUDGET
            && self.level(name).is_none()
            && !self.history.tenant_budgets.contains_key(name)
    }

    /// The rows of the final ledger that belong to populations, by tenant.
    pub fn tenant_rows(&self) -> BTreeMap<&str, Vec<&LedgerRow>> {
        let mut rows: BTreeMap<&str, Vec<&LedgerRow>> = BTreeMap::new();
        for row in self.ledger.iter().flat_map(|ledger| &ledger.rows) {
            if let Some(tenant) = self.history.tenant_budgets.get(row.budget.as_str()) {
                rows.entry(tenant).or_default().push(row);
            }
        }
        rows
    }

    /// Whether a fault struck a machine of a kind.
    pub fn hits(&self, struck: &InjectedFault, kind: MachineKind) -> bool {
        struck.machines.iter().any(|name| self.facts.machines.get(name) == Some(&kind))
    }

    /// What `input` and `output` tokens of a model cost, the call included.
    pub fn cost(&self, model: &str, (input, output): (u64, u64)) -> u64 {
        let facts = &self.facts;
        // Records name a wildcard's model with the provider's prefix.
        let unprefixed = model.split_once('/').map_or(model, |(_provider, name)| name);
        if let Some(listed) = facts.listed.get(unprefixed) {
            return input * listed.input_price + output * listed.output_price;
        }
        let times = facts.dear.get(model).copied().unwrap_or(1);
        times * (facts.call_price + input * facts.input_price + output * facts.output_price)
    }

    /// The cost of the tokens at the most expensive model, in nano-dollars.
    pub fn dearest_cost(&self, tokens: (u64, u64)) -> u64 {
        let models = self.facts.dear.keys().chain(self.facts.listed.keys());
        models.map(|model| self.cost(model, tokens)).fold(self.cost("", tokens), u64::max)
    }

    /// The charge for tokens whose cost no server reported.
    pub fn estimated_cost(&self, model: &str, tokens: (u64, u64)) -> u64 {
        self.cost(model, tokens) * self.facts.rates_above_cost.unwrap_or(1)
    }

    /// Machines of a kind that a heal reaches.
    pub fn whole(&self, kind: MachineKind) -> impl Iterator<Item = &str> {
        let machines = self.facts.machines.iter();
        machines
            .filter(move |(name, what)| **what == kind && !self.facts.broken.contains(*name))
            .map(|(name, _)| name.as_str())
    }
}
