//! Asks a provider to count a call's input. Such a request is free, and has no receipt.

use base::{Name, Tokens};
use edge_core::plan::TargetAttempt;
use edge_route::convert::mcp::McpSender;
use runtime::BoxFuture;
use wire::call::{CallHead, CallPurpose, RequestLine};
use wire::catalog::{Operation, Timeouts};

use super::Dispatcher;
use crate::admission::counting::{InputCounter, InputQuery};

/// The provider has to fetch and read the files.
const TIMEOUT_MS: u32 = 10_000;
/// A response has one number, and at Gemini its parts by modality.
const MAX_RESPONSE_BYTES: usize = 64 << 10;

impl InputCounter for Dispatcher {
    fn count<'a>(&'a self, query: InputQuery<'a>) -> BoxFuture<'a, Option<Tokens>> {
        Box::pin(self.count_input(query))
    }
}

impl Dispatcher {
    async fn count_input(&self, query: InputQuery<'_>) -> Option<Tokens> {
        let InputQuery { arrival, caller, candidate, endpoint, body, mut route } = query;
        let model = &candidate.model;
        let catalog = caller.snapshot().catalog();
        let overrides = model.request.merged_over(&catalog.providers.get(model.provider.as_ref()?)?.request);
        let path = endpoint.path(overrides.chat_path.as_deref())?;
        let target = base::template::fill(&path, |_model| signing::percent_encode(model.upstream_name()));
        let line = RequestLine { method: "POST".to_owned(), target, replica: None };
        // An upstream takes an unread body only in its main dialect.
        let dialect = caller.routes().model(candidate.pool_name().as_str())?.model.dialect;
        let principal = caller.principal();
        let sender = McpSender {
            caller: None,
            request: arrival.request,
            tenant: principal.tenant.clone(),
            // The failure of the mesh's own request says nothing about the provider's health.
            key: Name::mesh(),
            priority: principal.priority,
            weight: principal.weight,
            residency: caller.residency().clone(),
        };
        let mut headers = egress::call::headers::for_upstream(&arrival.headers);
        headers.retain(|(name, _value)| name != "content-type" && name != "accept");
        headers.push(("content-type".to_owned(), b"application/json".to_vec()));
        let timeouts = Timeouts { total_ms: TIMEOUT_MS, ..model.timeouts };
        let head = |attempt: &TargetAttempt, elapsed, queue_timeout| {
            Some(CallHead {
                model: candidate.pool_name().clone(),
                operation: Operation::Passthrough,
                dialect,
                headers: headers.clone(),
                credential: caller.credential_at(candidate),
                purpose: CallPurpose::Passthrough(Box::new(line.clone())),
                ..sender.head(attempt, timeouts, elapsed, queue_timeout)?
            })
        };
        let (mut response, _path) = self.dispatch_unread(&head, body, false, &mut route, None).await.ok()?;
        let mut answer = Vec::new();
        while let Some(chunk) = response.body.next().await
            && answer.len() < MAX_RESPONSE_BYTES
        {
            answer.extend_from_slice(&chunk);
        }
        endpoint.read(&answer).filter(|_count| response.status == 200)
    }
}
