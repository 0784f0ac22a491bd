//! Creates the tenants of populations, starts their callers, and adds more of them under load.

use std::sync::Arc;
use std::time::Duration;

use runtime::{Host, StopToken, Task};
use simulation_hooks::Random;

use super::{PlayError, RunEnvironment};
use crate::actors::{CallerActor, CallerSetup};
use crate::history::HistoryRecorder;
use crate::scenario::{DurationRange, Population, PopulationTenant, Scenario};
use crate::schedule::CallerPlan;

/// A new key is first used this long after its change was acknowledged: the time in which a change must be in force.
const IN_FORCE: Duration = Duration::from_secs(3);

impl RunEnvironment {
    /// Applies the initial tenants of all populations through the node called `node`.
    pub(super) async fn create_tenants(&self, scenario: &Scenario, node: &str) -> Result<(), PlayError> {
        for population in scenario.population.iter().filter(|population| population.tenants > 0) {
            let tenants = population.initial(&scenario.topology);
            for tenant in &tenants {
                note_budgets(&self.recorder, population, tenant);
            }
            let applied = self.operations.operator.apply_when_led(node, &population.catalog(&tenants)).await;
            applied.map_err(PlayError::Apply)?;
        }
        Ok(())
    }

    /// Starts a caller for each tenant, and the operators who add tenants. The tasks end after `stop` with their last calls.
    pub(super) fn start_tenants(
        &self,
        scenario: &Scenario,
        usual: &CallerSetup,
        stop: &StopToken,
    ) -> Vec<Task<()>> {
        let mut tasks = Vec::new();
        for population in &scenario.population {
            let setup = CallerSetup { load: population.load(&usual.load), ..usual.clone() };
            for tenant in population.initial(&scenario.topology) {
                let Some(host) = self.hosts.get(&tenant.region) else { continue };
                let random = self.field.ground().random(&tenant.name);
                let caller = caller(host, population, tenant, &setup, random);
                tasks.push(caller.start_after(population.first(), stop.clone()));
            }
            if let Some(every) = population.added_every {
                tasks.push(self.start_adding(scenario, population.clone(), every, setup, stop.clone()));
            }
        }
        tasks
    }

    /// Adds a tenant `every` so often, in each region in turn. A tenant whose change was not acknowledged never calls.
    fn start_adding(
        &self,
        scenario: &Scenario,
        population: Population,
        every: DurationRange,
        setup: CallerSetup,
        stop: StopToken,
    ) -> Task<()> {
        let operations = self.operations.clone();
        let hosts = self.hosts.clone();
        let regions = population.regions(&scenario.topology);
        let mut random = self.field.ground().random(&format!("operator adds to {}", population.name));
        self.operations.operator.host().spawn("operator adds tenants", async move {
            let mut callers = Vec::new();
            for (number, region) in (population.tenants..).zip(regions.iter().cycle()) {
                operations.operator.host().sleep(every.draw(&mut random)).await;
                let Some(host) = hosts.get(region).filter(|_| !stop.is_requested()) else { break };
                let tenant = population.tenant(region, number);
                note_budgets(&operations.recorder, &population, &tenant);
                let text = population.catalog(std::slice::from_ref(&tenant));
                if operations.operator.apply(&operations.centrals.any(&mut random), &text).await.is_ok() {
                    let caller = caller(host, &population, tenant, &setup, Random::new(random.draw()));
                    callers.push(caller.start_after(DurationRange::exactly(IN_FORCE), stop.clone()));
                }
            }
            for caller in callers {
                // A caller's machine never ends.
                let _gone = caller.await;
            }
        })
    }
}

fn caller(
    host: &Host,
    population: &Population,
    tenant: PopulationTenant,
    setup: &CallerSetup,
    mut random: Random,
) -> CallerActor {
    let plan = CallerPlan {
        name: tenant.name.clone(),
        region: tenant.region.clone(),
        strict: false,
        at_once: population.at_once.draw(&mut random),
        crowd: None,
    };
    CallerActor::new(
        host.clone(),
        plan,
        CallerSetup { tenant: Some(Arc::new(tenant)), ..setup.clone() },
        random,
    )
}

fn note_budgets(recorder: &HistoryRecorder, population: &Population, tenant: &PopulationTenant) {
    let budgets = population.budgets_of(tenant).map(|budget| (budget, tenant.name.clone()));
    recorder.write(|history| history.tenant_budgets.extend(budgets));
}
