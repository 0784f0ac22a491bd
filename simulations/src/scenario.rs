//! The scenario file format: topology, client and operator load, faults and expectations.
//!
//! The same file runs in the simulator and against real processes. Ranges are sampled separately for each seed (see
//! [`crate::schedule`]). Unknown fields are rejected with their location in the file.

mod autoscaler;
mod clickhouse;
mod crowd;
mod expectations;
mod fault;
mod levels;
mod listed;
mod load;
mod population;
mod range;
mod rollout;
mod rtt;
mod topology;
mod tuning;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::Deserialize;
use thiserror::Error;
use toml::Spanned;

pub use autoscaler::Autoscaler;
pub use clickhouse::ClickHouseSpec;
pub use crowd::{Crowd, LimitsSpec, SteadyState};
pub use expectations::{ExpectedDiversion, ExpectedLogLine, ExpectedShare};
pub use fault::{FaultClass, FaultSpec, Swarm};
pub(crate) use levels::dollars;
pub use levels::{AccountKey, BudgetOwner, BudgetSpec, BudgetUnit, LABEL, SCENARIO, ThresholdSpec};
pub use listed::ListedModel;
pub(crate) use listed::PRESET;
pub use load::{Balance, DisconnectRates, LoadSpec};
pub use population::{Population, PopulationTenant};
pub use range::{CountRange, DurationRange, Probability};
pub use rollout::RolloutPlan;
pub use rtt::RoundTrips;
pub(crate) use topology::DEFAULT_BUDGET;
pub use topology::{BudgetWindow, LinkSpec, ModelSpec, ServerBehaviour, ServerSpec, Topology};
pub use tuning::TimeoutsSpec;

/// One scenario.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Scenario {
    /// Its name, which is the file's.
    pub name: String,
    /// What it shows, for people.
    pub about: String,
    /// A file whose tables count as written at this one's end, relative to this one.
    pub include: Option<PathBuf>,
    /// Whether nodes start as an earlier release, so that they can be upgraded: one format level behind for an even seed,
    /// and two for an odd one.
    #[serde(default)]
    pub next_level: bool,
    /// Whether a seed takes long in an unoptimised build; `sweep --light` leaves it out.
    #[serde(default)]
    pub heavy: bool,
    /// What stands where.
    pub topology: Topology,
    /// Links by pair of regions ("eu-us"), `inside` a region, and `between` all other pairs.
    #[serde(default)]
    pub links: BTreeMap<String, LinkSpec>,
    /// What callers and operators do.
    #[serde(default)]
    pub load: LoadSpec,
    /// Tenants that wait for one another, with callers of their own.
    #[serde(default)]
    pub crowd: Vec<Crowd>,
    /// Many tenants with a key and budgets each.
    #[serde(default)]
    pub population: Vec<Population>,
    /// What goes wrong.
    #[serde(default)]
    pub fault: Vec<Spanned<FaultSpec>>,
    /// Faults drawn beside them.
    pub swarm: Option<Swarm>,
    /// Adds and ends edges. A scenario without `topology.edges` has one by default.
    pub autoscaler: Option<Autoscaler>,
    /// Makes ClickHouse the usage store.
    pub clickhouse: Option<ClickHouseSpec>,
    /// How long each part of a run takes.
    #[serde(default)]
    pub phases: Phases,
    /// What must hold beyond the invariants.
    #[serde(default)]
    pub expect: Expectations,
}

/// Durations of the phases of a run.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Phases {
    /// From the first answer at every edge until time counts for faults.
    pub settle: DurationRange,
    /// In which faults strike.
    pub chaos: DurationRange,
    /// In which the healed mesh serves on before it is judged.
    pub serve: DurationRange,
}

impl Default for Phases {
    fn default() -> Self {
        Self {
            settle: DurationRange::ms(2_000, 3_000),
            chaos: DurationRange::ms(15_000, 15_000),
            serve: DurationRange::ms(3_000, 3_000),
        }
    }
}

/// Conditions that must hold in addition to the invariants.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Expectations {
    /// Regions whose callers must notice nothing: of their calls [`Expectations::success`] end well.
    pub sustained: Vec<String>,
    /// Of their calls only those for these models count; absent: all.
    pub models: Vec<String>,
    /// The share of their calls that must end well.
    pub success: Probability,
    /// Of their calls 99 in a hundred have a first byte within this, over all runs.
    pub first_byte_within: Option<DurationRange>,
    /// Callers of other regions are served again this long after the first fault.
    pub recover_within: Option<DurationRange>,
    /// After a loss of central's leader half of the next changes are acknowledged within the least of this, and 99 in a
    /// hundred within the most, over all runs.
    pub written_within: Option<DurationRange>,
    /// The healed mesh is whole again within this.
    pub converge_within: DurationRange,
    /// Every call of a sustained region gets the first byte of an answer within this. One that a node may have
    /// received before it fell silent has 4.5 s more.
    pub answered_within: Option<DurationRange>,
    /// Every call of a sustained region ends within this, with or without an answer. For one that was in progress at the
    /// first fault, the time counts from there.
    pub ended_within: Option<DurationRange>,
    /// Whether no call may reach a model server twice, except one that was on its way when a link was cut.
    pub sent_once: bool,
    /// Codes that some call must be refused with.
    pub refused: Vec<String>,
    /// Codes that no call may be refused with after the first fault. [`Self::success`] ignores those of budgets.
    pub never_refused: Vec<String>,
    /// What nodes must say, or must not.
    pub logged: Vec<ExpectedLogLine>,
    /// Where calls must go.
    pub share: Vec<ExpectedShare>,
    /// How calls must leave an upstream that hangs.
    pub diverted: Option<ExpectedDiversion>,
    /// Whether the audit log of every central node is exported and checked at the end.
    pub audit: bool,
    /// Whether the usage report of every central node is checked at the end.
    pub usage: bool,
    /// Whether every call must succeed, except those in progress at an edge that is destroyed.
    pub unnoticed_scaling: bool,
    /// Whether limits must hold for all edges together. Needs one region, whose edges stay connected.
    pub shared_limits: bool,
    /// Types of events that a webhook must receive; with none, central has no webhook.
    pub webhooks: Vec<String>,
}

impl Default for Expectations {
    fn default() -> Self {
        Self {
            sustained: Vec::new(),
            models: Vec::new(),
            success: Probability(999_900),
            first_byte_within: None,
            recover_within: None,
            written_within: None,
            answered_within: None,
            ended_within: None,
            sent_once: false,
            never_refused: Vec::new(),
            refused: Vec::new(),
            logged: Vec::new(),
            share: Vec::new(),
            diverted: None,
            audit: false,
            usage: false,
            unnoticed_scaling: false,
            shared_limits: false,
            webhooks: Vec::new(),
            converge_within: DurationRange::exactly(Duration::from_secs(20)),
        }
    }
}

/// A scenario file is unreadable or invalid.
#[derive(Debug, Error)]
pub enum ScenarioError {
    /// It cannot be read.
    #[error("{file} cannot be read")]
    Read {
        /// The file.
        file: String,
        /// Why.
        source: std::io::Error,
    },
    /// Something in it is wrong.
    #[error("{file}:{line}: {what}")]
    Wrong {
        /// The file.
        file: String,
        /// The line, from 1.
        line: usize,
        /// What is wrong and the mend.
        what: String,
    },
}

impl Scenario {
    /// Reads the file at `path`.
    ///
    /// # Errors
    /// [`ScenarioError`] says where it is wrong.
    pub fn load(path: &Path) -> Result<Self, ScenarioError> {
        let file = path.display().to_string();
        let text = read(path)?;
        let table = toml::from_str::<toml::Table>(&text).unwrap_or_default();
        let scenario = match table.get("include").and_then(toml::Value::as_str) {
            Some(part) => Self::parse_with(&file, &text, &path.with_file_name(part))?,
            None => Self::parse(&file, &text)?,
        };
        if path.file_stem().and_then(|stem| stem.to_str()) == Some(&scenario.name) {
            return Ok(scenario);
        }
        let what = format!("the scenario is called {:?}; name the file so, or the scenario", scenario.name);
        Err(ScenarioError::Wrong { file, line: 1, what })
    }

    /// Reads a scenario's text; `file` names it in errors.
    ///
    /// # Errors
    /// [`ScenarioError::Wrong`].
    pub fn parse(file: &str, text: &str) -> Result<Self, ScenarioError> {
        let line = |offset: usize| {
            text.get(..offset).unwrap_or(text).bytes().filter(|byte| *byte == b'\n').count() + 1
        };
        let wrong = |line, what| ScenarioError::Wrong { file: file.to_owned(), line, what };
        let scenario: Self = toml::from_str(text).map_err(|error| {
            wrong(line(error.span().map_or(0, |span| span.start)), error.message().to_owned())
        })?;
        let scenario = scenario.with_default_fleet();
        for spec in &scenario.fault {
            let checked = spec.get_ref().check(&scenario);
            checked.map_err(|what| wrong(line(spec.span().start), what))?;
        }
        scenario.check().map_err(|what| wrong(1, what))?;
        Ok(scenario)
    }

    /// Reads a scenario's text followed by that of `part`; a mistake is placed in the file that has it.
    fn parse_with(file: &str, text: &str, part: &Path) -> Result<Self, ScenarioError> {
        let own = text.split('\n').count();
        Self::parse(file, &format!("{text}\n{}", read(part)?)).map_err(|error| match error {
            ScenarioError::Wrong { line, what, .. } if line > own => {
                ScenarioError::Wrong { file: part.display().to_string(), line: line - own, what }
            }
            other => other,
        })
    }

    /// All regions in which something stands.
    pub fn regions(&self) -> Vec<String> {
        let topology = &self.topology;
        let mut regions: Vec<String> = topology.central.clone();
        regions.extend(topology.edges.keys().cloned());
        regions.extend(topology.server.iter().map(|server| server.region.clone()));
        regions.sort();
        regions.dedup();
        regions
    }

    /// The crowd called `tenant`.
    pub fn crowd(&self, tenant: &str) -> Option<&Crowd> {
        self.crowd.iter().find(|crowd| crowd.tenant == tenant)
    }

    fn check_crowds(&self) -> Result<(), String> {
        for (at, crowd) in self.crowd.iter().enumerate() {
            let tenant = &crowd.tenant;
            let is_taken = |other: &Crowd| other.tenant == *tenant;
            if ["strict", "free"].contains(&tenant.as_str()) || self.crowd.iter().take(at).any(is_taken) {
                return Err(format!("crowd: there is a tenant {tenant:?} already; give it another name"));
            }
        }
        Ok(())
    }

    fn check_populations(&self) -> Result<(), String> {
        for (at, population) in self.population.iter().enumerate() {
            population.check(&self.topology)?;
            if self.population.iter().take(at).any(|other| other.name == population.name) {
                return Err(format!(
                    "population: {:?} is there twice; give it another name",
                    population.name
                ));
            }
        }
        Ok(())
    }

    fn check(&self) -> Result<(), String> {
        self.topology.check()?;
        self.check_crowds()?;
        self.check_populations()?;
        let regions = self.regions();
        for name in self.links.keys().filter(|name| !matches!(name.as_str(), "inside" | "between")) {
            let known = name.split_once('-').is_some_and(|(one, other)| {
                [one, other].iter().all(|region| regions.iter().any(|known| known == region))
            });
            if !known {
                return Err(format!("links.{name} joins no two regions; known are {}", regions.join(", ")));
            }
        }
        for region in &self.expect.sustained {
            if !self.topology.edges.contains_key(region) {
                return Err(format!("expect.sustained: {region:?} has no edges, so no callers"));
            }
        }
        Ok(())
    }
}

fn read(path: &Path) -> Result<String, ScenarioError> {
    crate::files::read(path)
        .map_err(|source| ScenarioError::Read { file: path.display().to_string(), source })
}

#[cfg(test)]
mod tests {
    use super::*;

    const SMALL: &str = "name = \"small\"\nabout = \"x\"\n[topology]\ncentral = [\"eu\"]\nedges = {eu = 1}\n";

    #[test]
    fn an_unknown_field_is_refused_at_its_line() {
        let wrong = Scenario::parse("small.toml", &format!("{SMALL}nodes = 3\n")).unwrap_err().to_string();
        assert!(wrong.starts_with("small.toml:6: unknown field `nodes`, expected"), "{wrong}");
    }

    #[test]
    fn a_fault_without_what_it_needs_is_refused_at_its_line() {
        let text = format!("{SMALL}\n[[fault]]\nat = \"1s\"\ndo = \"lose_region\"\n");
        let wrong = Scenario::parse("small.toml", &text).unwrap_err().to_string();
        assert!(wrong.starts_with("small.toml:7: ") && wrong.contains("region"), "{wrong}");
        let text = format!("{SMALL}\n[[fault]]\nat = \"1s\"\ndo = \"crash\"\ntarget = \"edge-us\"\n");
        let wrong = Scenario::parse("small.toml", &text).unwrap_err().to_string();
        assert!(wrong.contains("edge-us"), "{wrong}");
    }

    #[test]
    fn only_model_servers_hang() {
        let text = format!("{SMALL}\n[[fault]]\nat = \"1s\"\ndo = \"hang\"\ntarget = \"edge-eu\"\n");
        let wrong = Scenario::parse("small.toml", &text).unwrap_err().to_string();
        assert!(wrong.starts_with("small.toml:7: edge-eu is not only model servers"), "{wrong}");
    }

    #[test]
    fn every_shipped_scenario_is_one() {
        let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios");
        let files = crate::files::list(&directory, "toml").unwrap();
        let read: Vec<_> = files.iter().map(|file| Scenario::load(file).unwrap().name).collect();
        assert!(read.len() >= 6, "{read:?}");
    }
}
