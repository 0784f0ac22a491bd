//! Bounds by its provider's count the input that a request does not show, such as a file by address.

use std::sync::Arc;

use base::Tokens;
use bytes::Bytes;
use dialect::count::CountEndpoint;
use edge_core::bound::CostBound;
use edge_core::plan::ModelCandidate;
use runtime::Host;
use wire::catalog::{Model, Operation};

use crate::convert::ParsedCall;
use crate::convert::repair::HistoryRepair;

/// Anthropic says that a bill may differ from its count by a small amount, so one part in this many is added.
const MARGIN_DIVISOR: u64 = 32;
/// These tokens are added too, for a short input.
const MARGIN: Tokens = Tokens(256);

impl ParsedCall {
    /// The endpoint to ask, if only the context bounds the input at `model` and its provider has not been asked yet.
    pub fn count_endpoint(&self, model: &Model) -> Option<CountEndpoint> {
        let was_asked = self.refinement().is_some_and(|done| done.counts.contains_key(&model.name));
        let is_due = self.operation == Operation::Chat && !was_asked && self.size(model).input.is_none();
        CountEndpoint::of(model).filter(|_endpoint| is_due)
    }

    /// The request that counts the call as the `candidate` would get it.
    pub async fn write_count(
        &self,
        host: &Host,
        endpoint: CountEndpoint,
        candidate: &Arc<ModelCandidate>,
        bound: &CostBound,
    ) -> Option<Bytes> {
        let call = self.variant_at(&candidate.model).unwrap_or(self);
        let writing = call.convert_with(host, candidate, bound, move |call, target| {
            let body = call.serialize_repaired(target, HistoryRepair::default()).ok()?.body;
            let body = dialect::apply_overrides(body.as_bytes()?, &target.model.request);
            endpoint.write(&body, target.model.upstream_name())
        });
        writing.await?
    }

    /// Keeps the answer of the provider of `model`, or that it gave none.
    pub fn set_count(&mut self, model: &Model, count: Option<Tokens>) {
        let with_margin =
            |count: Tokens| count.saturating_add(Tokens(count.0 / MARGIN_DIVISOR)).saturating_add(MARGIN);
        self.update_refinement(|refinement| {
            refinement.counts.insert(model.name.clone(), count.map(with_margin));
        });
    }
}
