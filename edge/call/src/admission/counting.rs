//! Has a provider count the input of a call that only its model's context bounds.

use std::sync::Arc;

use base::Tokens;
use bytes::Bytes;
use dialect::count::CountEndpoint;
use edge_core::plan::ModelCandidate;
use edge_front::identity::Caller;
use edge_front::snapshot::budgets::PayingBudget;
use edge_route::arrival::Arrival;
use edge_route::convert::ParsedCall;
use edge_route::routing::CallRoute;
use runtime::BoxFuture;

use super::Admission;

/// Sends a query to a provider. Dispatch does that, which is a higher layer than admission.
pub trait InputCounter: std::fmt::Debug + Send + Sync {
    /// The provider's count; `None` after any failure.
    fn count<'a>(&'a self, query: InputQuery<'a>) -> BoxFuture<'a, Option<Tokens>>;
}

/// A request for the count of a call's input at one model.
pub struct InputQuery<'a> {
    pub arrival: &'a Arrival,
    pub caller: &'a Caller,
    pub candidate: &'a Arc<ModelCandidate>,
    pub endpoint: CountEndpoint,
    pub body: Bytes,
    pub route: CallRoute,
}

impl Admission {
    /// Asks the provider of the model that the call will try first, if `payer` pays for it. A fallback sees no request
    /// that it is not sent, and so keeps its context as its bound.
    pub(super) async fn count_input(
        &self,
        (arrival, caller): (&Arrival, &Caller),
        call: &mut ParsedCall,
        route: &CallRoute,
        payer: &PayingBudget,
    ) -> Option<()> {
        let first = route.first(&self.view.load(), &[]);
        let candidate = &first.filter(|first| payer.pays_for(first.index))?;
        let endpoint = call.count_endpoint(&candidate.model)?;
        let body = call.write_count(&self.node.host, endpoint, candidate, route.bound(candidate)?).await?;
        let route = route.to_own_model(&self.node, candidate)?;
        let count =
            self.counter.count(InputQuery { arrival, caller, candidate, endpoint, body, route }).await;
        call.set_count(&candidate.model, count);
        Some(())
    }
}
