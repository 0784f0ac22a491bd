//! The routing service: what this edge knows about models and regions, and the two stages that use it.

use std::sync::Arc;

use edge_core::plan::ModelRole;
use edge_front::rejection::Rejection;
use edge_front::tokenize::Sampling;
use edge_link::budget::Budgets;
use edge_link::regions::RegionSteering;
use edge_link::regions::reachability::LinkView;
use wire::catalog::policy::ProviderTool;

use crate::context::NodeContext;
use crate::convert::ParsedCall;
use crate::destination;
use crate::request::CallRequest;
use crate::routing::scores::ModelScores;
use crate::routing::standing::ModelStandings;
use crate::routing::{CallRoute, RoutingContext, last_resort, rollouts, rules, substitutes};

/// The measurements and services from which routes are computed.
#[derive(Debug)]
pub struct Router {
    pub(super) node: Arc<NodeContext>,
    pub view: LinkView,
    pub regions: Arc<RegionSteering>,
    pub scores: ModelScores,
    pub standings: ModelStandings,
    /// Rules may test how much of a budget remains.
    pub(super) budgets: Budgets,
}

impl Router {
    pub fn new(node: &Arc<NodeContext>, budgets: &Budgets, prefixes: &egress::SharedPrefixes) -> Self {
        let host = &node.host;
        Self {
            node: Arc::clone(node),
            view: LinkView::default(),
            regions: Arc::new(RegionSteering::new(
                host,
                node.region.clone(),
                prefixes.clone(),
                node.metrics.steering.clone(),
            )),
            scores: ModelScores::new(host),
            standings: ModelStandings::new(host),
            budgets: budgets.clone(),
        }
    }

    /// Applies the routing rule that matches the call, and resolves the name of its model.
    pub async fn apply_rules(
        &self,
        request: &mut CallRequest,
        mut call: Box<ParsedCall>,
    ) -> Result<Box<ParsedCall>, Rejection> {
        call.measure_audio(&self.node, request.caller.snapshot().catalog()).await?;
        // Agents offer web search unasked and work without it, so it is removed where another tool would be refused.
        if !destination::may_use_tool(&request.caller, ProviderTool::Web)
            && call.content().has(ProviderTool::Web)
        {
            call = call.without_tools(&self.node, request, ProviderTool::Web).await?;
        }
        let mut call = rules::apply(self, request, call).await?;
        let CallRequest { caller, details, .. } = request;
        details.rule = call.rule().cloned();
        if let Some(parsing) = call.prepare_conversion(&self.node.host, caller.routes()) {
            parsing.await;
        }
        call.resolve(caller.routes(), rollouts::with_canaries)?;
        (details.requested_model, details.stream) = (call.model().parse().ok(), call.stream());
        Ok(call)
    }

    /// Finds the call's candidate models and the worst-case cost at each.
    pub async fn route(
        &self,
        CallRequest { arrival, caller, details }: &mut CallRequest,
        call: &mut ParsedCall,
    ) -> Result<Box<CallRoute>, Rejection> {
        // Tokens are counted where the model's tokenizer is known, and estimated elsewhere.
        let extended = substitutes::extended_route(caller, call)
            .inspect(|resolved_route| call.add_issuers(resolved_route));
        if let Some(resolved_route) = extended.or_else(|| call.resolved_route(caller).cloned()) {
            let with_canaries = rollouts::with_canaries(&resolved_route, caller.routes()).map(Box::new);
            with_canaries.iter().for_each(|resolved_route| call.add_issuers(resolved_route));
            let (counted, _role) = last_resort::or_own(
                with_canaries.as_deref().unwrap_or(&resolved_route),
                ModelRole::Target,
                caller,
            );
            call.detect_apis(
                &self.node,
                counted,
                caller.principal().priority.max(arrival.attribution.priority),
            );
            call.read_context_option(&arrival.headers);
            call.count_tokens(&self.node, caller, counted, Sampling::Adaptive).await;
            call.describe_on_pool(&self.node, arrival, caller, counted).await;
        }
        let route = super::route(&RoutingContext::new(self, arrival, caller, call, &details.route_trace))
            .inspect_err(|no_route| details.budget = no_route.budget().cloned())?;
        arrival.tap().map_or(Ok(()), |tap| tap.authorize(route.bounds()))?;
        Ok(route)
    }
}
