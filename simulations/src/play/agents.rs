//! Configures and starts the agents of a scenario.

use runtime::{StopToken, Task};

use super::{PlayError, RunEnvironment};
use crate::actors::{AgentClient, AgentKind, KeyOperator, SessionClient, session_objects};
use crate::scenario::Scenario;

impl RunEnvironment {
    /// Applies the agents' objects through the central node `node`.
    pub(super) async fn configure_agents(&self, scenario: &Scenario, node: &str) -> Result<(), PlayError> {
        for (kind, _count) in AgentKind::of(&scenario.load) {
            let catalog = kind.catalog(&scenario.topology, self.field.ground());
            self.operations.operator.apply_when_led(node, &catalog).await.map_err(PlayError::Apply)?;
            let budgets = kind.tenants().into_iter().map(|(name, _limit)| (name.to_owned(), name.to_owned()));
            self.recorder.write(|history| history.tenant_budgets.extend(budgets));
        }
        if scenario.load.sessions > 0 {
            let catalog = session_objects(&scenario.topology, self.field.ground());
            self.operations.operator.apply_when_led(node, &catalog).await.map_err(PlayError::Apply)?;
        }
        Ok(())
    }

    /// Starts the agents of each edge, which take their kind's tenants in turn, and the operator who purges the cache.
    pub(super) fn start_agents(&self, scenario: &Scenario, stop: &StopToken) -> Vec<Task<()>> {
        if scenario.load.cache_agents > 0 {
            KeyOperator { operations: self.operations.clone(), edges: Vec::new(), stop: stop.clone() }
                .start_purging();
        }
        let mut tasks = self.start_sessions(scenario, stop);
        for (kind, count) in AgentKind::of(&scenario.load) {
            for edge in scenario.topology.edge_spots() {
                let Some(host) = self.hosts.get(&edge.region) else { continue };
                for (number, (tenant, _limit)) in (0..count).zip(kind.tenants().into_iter().cycle()) {
                    let random =
                        self.field.ground().random(&format!("{kind:?} agent {number} of {}", edge.name));
                    let edge = edge.name.clone();
                    let recorder = self.recorder.clone();
                    let agent = AgentClient { host: host.clone(), edge, kind, tenant, random, recorder };
                    tasks.push(host.spawn("agent", agent.run(stop.clone())));
                }
            }
        }
        tasks
    }

    fn start_sessions(&self, scenario: &Scenario, stop: &StopToken) -> Vec<Task<()>> {
        if scenario.load.sessions > 0 {
            self.operations.start_limiting_sessions(stop.clone());
        }
        let mut tasks = Vec::new();
        for edge in scenario.topology.edge_spots() {
            let Some(host) = self.hosts.get(&edge.region) else { continue };
            let client = || SessionClient { host: host.clone(), edge: edge.name.clone() };
            tasks.extend(
                (0..scenario.load.sessions).map(|_| host.spawn("session", client().run(stop.clone()))),
            );
        }
        tasks
    }
}
