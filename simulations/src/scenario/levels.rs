//! Budgets in addition to the strict tenant's own, with other levels, windows and units, strict or soft. Also defines
//! the keys and limits of a provider's account, which are budgets too.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

use serde::Deserialize;

/// A budget at any level.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BudgetSpec {
    /// Its name.
    pub name: String,
    /// Which calls it pays for.
    pub of: BudgetOwner,
    /// In what it counts.
    pub unit: BudgetUnit,
    /// As configurations say it: `total`, `minute`, `rolling 20s`.
    #[serde(default = "total")]
    pub window: String,
    /// The most, in its unit; money in nano-dollars.
    pub limit: u64,
    /// The callers who have another limit in a budget of each user.
    #[serde(default)]
    pub user_limits: BTreeMap<String, u64>,
    /// Calls go on without credit.
    #[serde(default)]
    pub soft: bool,
    /// The most that a soft one bears at an edge without central, in its unit.
    #[serde(default)]
    pub overdraft: u64,
    /// What it does to calls before it is exhausted.
    #[serde(default)]
    pub threshold: Vec<ThresholdSpec>,
}

/// Selects the calls that a budget covers. All but the last three variants belong to the strict tenant, whose calls all
/// name the same scenario and give the client's name as the user.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BudgetOwner {
    /// The tenant's.
    Tenant,
    /// Those of the tenants with the label [`LABEL`], which only this one has.
    Label,
    /// Its application's.
    App,
    /// Its key's.
    Key,
    /// Those that say [`SCENARIO`].
    Scenario,
    /// Each user's, who has the whole limit.
    User,
    /// Those that a model answers.
    Model(String),
    /// Attempts that a provider may bill, whoever calls.
    Provider(String),
    /// Those of them that gave no answer.
    Overhead(String),
    /// The shadow copies that a model gets.
    Shadow(String),
}

/// The unit of a budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BudgetUnit {
    /// Nano-dollars.
    Usd,
    /// Input and output.
    Tokens,
    /// Calls.
    Requests,
}

/// A budget threshold and its effect.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ThresholdSpec {
    /// From so many thousandths of the limit on.
    pub at_per_mille: u64,
    /// `warn`, `downgrade` or `refuse`.
    #[serde(rename = "do")]
    pub does: String,
    /// Most output tokens of a call.
    pub output_cap: Option<u64>,
    /// What calls go without.
    #[serde(default)]
    pub features_off: Vec<String>,
    /// Whether the strict tenant's key is exempt.
    #[serde(default)]
    pub exempt: bool,
}

/// A key of a provider's account.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AccountKey {
    /// Its name.
    pub name: String,
    /// From so many seconds after the run's begin on it is refused with 401; absent: never.
    pub revoked_after_s: Option<u64>,
    /// Calls that it may make in [`AccountKey::per_s`]; absent: any number. One more gets 429 with `Retry-After`.
    pub requests: Option<u64>,
    /// A span of its calls, in seconds.
    #[serde(default = "some_seconds")]
    pub per_s: u64,
}

/// What callers of the strict tenant say that they work on.
pub const SCENARIO: &str = "trial";
/// The label of the tenant that a budget of [`BudgetOwner::Label`] binds, in YAML.
pub const LABEL: &str = "{department: research}";

fn total() -> String {
    "total".to_owned()
}

const fn some_seconds() -> u64 {
    6
}

impl BudgetSpec {
    /// The budget that limits the calls a minute of `provider`'s account.
    pub fn account(provider: &str, limit: u64) -> Self {
        Self {
            name: format!("{provider}.requests_per_min"),
            of: BudgetOwner::Provider(provider.to_owned()),
            unit: BudgetUnit::Requests,
            window: "rolling 60s".to_owned(),
            limit,
            user_limits: BTreeMap::new(),
            soft: false,
            overdraft: 0,
            threshold: Vec::new(),
        }
    }

    /// No calls within so long cost more together than the limit: for ever, where it never begins anew. `None`: it begins anew
    /// at moments that callers do not see.
    pub fn span(&self) -> Option<Duration> {
        match self.window.strip_prefix("rolling ") {
            Some(span) => {
                let seconds = span.strip_suffix('s')?.parse().ok()?;
                Some(Duration::from_secs(seconds))
            }
            None => (self.window == "total").then_some(Duration::MAX),
        }
    }

    /// In the form that `apply` reads.
    pub fn text(&self, horizon: &str) -> String {
        let Self { name, window, .. } = self;
        let of = match &self.of {
            BudgetOwner::Tenant => "tenant: strict".to_owned(),
            BudgetOwner::Label => format!("tenant_label: {LABEL}"),
            BudgetOwner::App => "tenant: strict, app: web".to_owned(),
            BudgetOwner::Key => "key: strict-key".to_owned(),
            BudgetOwner::Scenario => format!("tenant: strict, scenario: {SCENARIO}"),
            BudgetOwner::User => "tenant: strict, each: user".to_owned(),
            BudgetOwner::Model(model) => format!("tenant: strict, model: {model}"),
            BudgetOwner::Provider(provider) => format!("provider: {provider}"),
            BudgetOwner::Overhead(provider) => format!("provider: {provider}, overhead: true"),
            BudgetOwner::Shadow(model) => format!("model: {model}, shadow: true"),
        };
        let (unit, limit, overdraft) = match self.unit {
            BudgetUnit::Usd => ("usd", dollars(self.limit), dollars(self.overdraft)),
            BudgetUnit::Tokens => ("tokens", self.limit.to_string(), self.overdraft.to_string()),
            BudgetUnit::Requests => ("requests", self.limit.to_string(), self.overdraft.to_string()),
        };
        let mut text =
            format!("{{name: {name}, {of}, unit: {unit}, window: {window}, limit: {limit}{horizon}");
        if self.soft {
            // Writing to a string cannot fail.
            let _infallible = write!(text, ", mode: soft, overdraft: {overdraft}");
        }
        if !self.user_limits.is_empty() {
            let entry = |(caller, limit): (&String, &u64)| {
                let digest = ring::digest::digest(&ring::digest::SHA256, caller.as_bytes());
                let limit = if self.unit == BudgetUnit::Usd { dollars(*limit) } else { limit.to_string() };
                format!("\"{}\": {limit}", base::UserHash::of_digest(digest.as_ref()))
            };
            let entries: Vec<_> = self.user_limits.iter().map(entry).collect();
            let _infallible = write!(text, ", user_limits: {{{}}}", entries.join(", "));
        }
        if !self.threshold.is_empty() {
            let steps: Vec<_> = self.threshold.iter().map(ThresholdSpec::text).collect();
            let _infallible = write!(text, ", thresholds: [{}]", steps.join(", "));
        }
        text + "}"
    }

    pub(super) fn check(&self) -> Result<(), String> {
        let is_rolling = self.window.starts_with("rolling ") && self.span().is_some();
        if is_rolling || ["total", "minute"].contains(&self.window.as_str()) {
            return Ok(());
        }
        let window = &self.window;
        Err(format!("topology.level.{}: no window {window:?}; say total, minute or rolling 20s", self.name))
    }
}

impl ThresholdSpec {
    fn text(&self) -> String {
        let at = self.at_per_mille;
        let does = &self.does;
        let mut text = format!("{{at: {}.{:03}, do: {does}", at / 1_000, at % 1_000);
        if let Some(cap) = self.output_cap {
            // Writing to a string cannot fail.
            let _infallible = write!(text, ", output_cap: {cap}");
        }
        if !self.features_off.is_empty() {
            let _infallible = write!(text, ", features_off: [{}]", self.features_off.join(", "));
        }
        if self.exempt {
            text += ", except_keys: [strict-key]";
        }
        text + "}"
    }
}

impl AccountKey {
    /// What the provider knows it by.
    pub fn credential(&self, provider: &str) -> String {
        format!("sk-{}-of-{provider}", self.name)
    }
}

/// Money as configurations say it.
pub(crate) fn dollars(nano: u64) -> String {
    format!("\"{}.{:09}\"", nano / 1_000_000_000, nano % 1_000_000_000)
}
