//! The route of a message for an MCP server. There is one model and no rule, so only the path remains to be chosen.

use std::sync::Arc;

use base::Tokens;
use edge_core::bound::{CallSize, CostBound};
use edge_core::plan::{FailoverPlan, ModelCandidate, ResolvedRoute, TargetAttempt, UpstreamPath};
use edge_front::snapshot::budgets::PayingBudget;
use edge_link::regions::SteeringContext;
use wire::call::SessionOwner;
use wire::catalog::{Operation, Residency};

use super::CallRoute;
use super::downgrade::DowngradeKinds;
use crate::context::NodeContext;
use crate::convert::ParsedCall;
use crate::destination::{Destination, PermittedModels};
use crate::route_trace::RouteTrace;

impl CallRoute {
    /// The paths within `residency` to the `server`.
    pub fn to_mcp_server(
        node: &NodeContext,
        server: Destination<'_>,
        residency: &Residency,
        payers: Vec<PayingBudget>,
    ) -> Self {
        Self::to_server(node, server, Operation::Mcp, residency, payers)
    }

    /// Allows only the paths that `region` serves, if the client has named one.
    pub fn pin_to(&mut self, region: Option<base::RegionName>) {
        self.pin = region;
    }

    /// The paths within `residency` to the `server` of an operation without tokens.
    pub fn to_server(
        node: &NodeContext,
        server: Destination<'_>,
        operation: Operation,
        residency: &Residency,
        payers: Vec<PayingBudget>,
    ) -> Self {
        let size = CallSize { input: Some(Tokens(0)), ..CallSize::default() };
        let at = node.host.wall();
        let resolved_route = &Arc::new(ResolvedRoute::of_model(Arc::clone(server.model())));
        let bound = CostBound::of(&size, operation, &server.model().model, true, at);
        Self {
            plan: FailoverPlan::new(Arc::clone(resolved_route), operation, 0).within(residency.clone()),
            steering_context: SteeringContext::within(residency.clone()),
            bounds: PermittedModels::new(&[(server, bound)]),
            has_choice: false,
            demoted: Vec::new(),
            in_outage: Vec::new(),
            gate: resolved_route.substitute_gate(),
            attempted: Vec::new(),
            is_measured: false,
            payers,
            resolved_route: Arc::clone(resolved_route),
            stream: false,
            is_downgraded: false,
            downgrade: DowngradeKinds::default(),
            is_last_resort: false,
            skips_hung: false,
            doubted: Vec::new(),
            learning: None,
            region: node.region.clone(),
            at,
            pin: None,
            trace: RouteTrace::default(),
            rollouts: Vec::new(),
            failed_canaries: Vec::new(),
            failed_keys: Vec::new(),
            issuers: super::issuers::IssuerState::default(),
        }
    }

    /// The paths to one `model` of this route, for a request that no budget pays for.
    pub fn to_own_model(&self, node: &NodeContext, model: &Arc<ModelCandidate>) -> Option<Self> {
        let residency = &self.steering_context.residency;
        let route =
            Self::to_server(node, self.bounds.destination(model)?, Operation::Chat, residency, Vec::new());
        Some(Self { pin: self.pin.clone(), ..route })
    }

    /// The paths to one `model` of this route for a `probe`, which only the provider's budgets pay for.
    pub fn for_probe(
        &self,
        node: &NodeContext,
        model: &Arc<ModelCandidate>,
        probe: &ParsedCall,
    ) -> Option<Self> {
        let payers = self.payers.iter().filter(|payer| payer.is_of_provider() && payer.pays_for(model.index));
        let server = self.bounds.destination(model)?;
        let residency = &self.steering_context.residency;
        let mut route =
            Self::to_server(node, server, probe.operation(), residency, payers.cloned().collect());
        route.recompute_bounds(probe, None);
        // A probe is no demand.
        route.steering_context.is_dry_run = true;
        Some(route)
    }

    /// Forgets all failures, and leaves only the paths to `owner`. `None` if that replica is no longer configured.
    pub fn restrict_to(&mut self, owner: &SessionOwner) -> Option<()> {
        let candidate = Arc::clone(self.resolved_route.candidates().next()?);
        let (path, pin) = match owner {
            SessionOwner::Replica(name) => {
                let replica = candidate.model.replicas.iter().find(|replica| replica.includes(name))?;
                (UpstreamPath::Local, Some(replica.region.clone()))
            }
            SessionOwner::Provider(_key) => (UpstreamPath::Direct, None),
        };
        self.pin = pin;
        self.plan.restart_like(&TargetAttempt { candidate, path });
        Some(())
    }
}
