//! Populations: many similar tenants, each with its own key and budgets, that call without `max_tokens`.

use serde::Deserialize;
use serde_json::{Value, json};

use super::{CountRange, DurationRange, LoadSpec, Probability, Topology, dollars};

/// One `[[population]]` of a file.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Population {
    /// The prefix of its tenants' names.
    pub name: String,
    /// Tenants per region at the start.
    pub tenants: u64,
    /// Regions that its tenants call from; absent: all that have edges.
    #[serde(default)]
    regions: Vec<String>,
    /// The monthly limit of each budget, in nano-dollars.
    pub budget: u64,
    /// Strict budgets per key; all of them pay for each call.
    #[serde(default = "one")]
    pub budgets: u64,
    /// Time until a tenant's first call; absent: up to the longest `pause`.
    first: Option<DurationRange>,
    /// Time between a tenant's calls.
    pub pause: DurationRange,
    /// Calls that a tenant makes at once.
    #[serde(default = "single")]
    pub at_once: CountRange,
    /// Time between two changes that each add a tenant with its key and budgets; absent: none is added.
    pub added_every: Option<DurationRange>,
}

/// One tenant of a population.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PopulationTenant {
    /// The name of the tenant and of its key.
    pub name: String,
    /// The region that it calls from.
    pub region: String,
}

const fn one() -> u64 {
    1
}

const fn single() -> CountRange {
    CountRange::exactly(1)
}

impl Population {
    /// Regions that its tenants call from.
    pub fn regions(&self, topology: &Topology) -> Vec<String> {
        if self.regions.is_empty() { topology.edges.keys().cloned().collect() } else { self.regions.clone() }
    }

    /// The tenant numbered `number` in `region`.
    pub fn tenant(&self, region: &str, number: u64) -> PopulationTenant {
        PopulationTenant { name: format!("{}-{region}-{number}", self.name), region: region.to_owned() }
    }

    /// The tenants that exist at the start.
    pub fn initial(&self, topology: &Topology) -> Vec<PopulationTenant> {
        let regions = self.regions(topology);
        let of_number = |number| regions.iter().map(move |region| self.tenant(region, number));
        (0..self.tenants).flat_map(of_number).collect()
    }

    /// The names of a tenant's budgets.
    pub fn budgets_of<'a>(&self, tenant: &'a PopulationTenant) -> impl Iterator<Item = String> + use<'a> {
        (0..self.budgets).map(|number| format!("{}-b{number}", tenant.name))
    }

    /// Time until a tenant's first call.
    pub fn first(&self) -> DurationRange {
        self.first.unwrap_or(DurationRange { least: std::time::Duration::ZERO, most: self.pause.most })
    }

    /// The objects of `tenants` in the form that `apply` reads.
    pub fn catalog(&self, tenants: &[PopulationTenant]) -> String {
        let each = |object: fn(&PopulationTenant) -> Value| tenants.iter().map(object).collect::<Value>();
        let limit = dollars(self.budget);
        let budgets = tenants.iter().flat_map(|tenant| {
            let key = &tenant.name;
            let limit = &limit;
            let budget =
                move |name| format!("{{name: {name}, key: {key}, unit: usd, window: month, limit: {limit}}}");
            self.budgets_of(tenant).map(budget)
        });
        format!(
            "tenants: {}\napps: {}\nkeys: {}\nbudgets: [{}]\n",
            each(|tenant| json!({"name": tenant.name})),
            each(|tenant| json!({"tenant": tenant.name, "name": "web"})),
            each(|tenant| {
                json!({"name": tenant.name, "tenant": tenant.name, "app": "web", "secret": tenant.secret()})
            }),
            budgets.collect::<Vec<_>>().join(", "),
        )
    }

    /// The behaviour of its callers, where other callers follow `load`. They never retry, so that no refusal is hidden.
    pub fn load(&self, load: &LoadSpec) -> LoadSpec {
        LoadSpec { pause: self.pause, timeouts: None, retries: 0, idempotent: Probability(0), ..load.clone() }
    }

    pub(super) fn check(&self, topology: &Topology) -> Result<(), String> {
        let name = &self.name;
        if let Some(region) = self.regions.iter().find(|region| !topology.edges.contains_key(*region)) {
            return Err(format!("population {name:?}: {region:?} has no edges; name regions that have some"));
        }
        if self.budgets == 0 || self.at_once.least == 0 || self.pause.least.is_zero() {
            return Err(format!("population {name:?}: budgets, at_once and pause must be above 0"));
        }
        Ok(())
    }
}

impl PopulationTenant {
    /// The secret of its key.
    pub fn secret(&self) -> String {
        format!("sk-of-{}-0123456789abcdef0123456789abcdef", self.name)
    }
}

#[cfg(test)]
mod tests {
    use crate::scenario::Scenario;

    const TEXT: &str = r#"
        name = "x"
        about = "x"
        topology = {central = ["eu"], edges = {eu = 1, us = 1}}
        [[population]]
        name = "shop"
        tenants = 2
        budget = 5_000_000_000
        budgets = 2
        pause = "1s"
    "#;

    #[test]
    fn each_region_has_its_tenants_and_each_key_its_budgets() {
        let scenario = Scenario::parse("x.toml", TEXT).unwrap();
        let population = &scenario.population[0];
        let tenants = population.initial(&scenario.topology);
        let names: Vec<_> = tenants.iter().map(|tenant| tenant.name.as_str()).collect();
        assert_eq!(names, ["shop-eu-0", "shop-us-0", "shop-eu-1", "shop-us-1"]);
        assert_eq!(population.catalog(&tenants).matches("key: shop-us-1, unit: usd").count(), 2);
    }

    #[test]
    fn a_region_without_edges_is_refused() {
        let wrong = Scenario::parse("x.toml", &format!("{TEXT}regions = [\"ap\"]")).unwrap_err();
        assert!(wrong.to_string().contains("\"ap\" has no edges"), "{wrong}");
    }
}
