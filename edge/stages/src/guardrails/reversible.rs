//! Reversible masks. A request's values are kept in memory only while its call lasts.
//!
//! Restoring is the last stage of a response, so its guardrails, the cache and the content log see only placeholders.

use std::mem;
use std::sync::Arc;

use base::Code;
use bytes::Bytes;
use content::{BodyKind, ContentError, StreamRestorer};
use dialect::gemini::ResponseFraming;
use edge_front::ingress::event_stream::is_event_stream;
use edge_front::ingress::{BodyEnd, BodySender, ResponseBody, headers};
use edge_front::rejection::{HandlerResult, Rejection};
use edge_front::snapshot::guardrails::CompiledGuardrail;
use guardrails::{PlaceholderSource, Placeholders};
use http::Response;
use http::header::CONTENT_LENGTH;
use json::IndexedJson;
use runtime::Lock;
use telemetry::record::GuardrailStage::Request;
use wire::catalog::Model;

use super::{CallPolicy, response, results};

const KEY_PURPOSE: &str = "portolan placeholders 1";
const TOO_MANY_VALUES: ContentError =
    ContentError::Uninspectable("it has more than 100,000 distinct values to mask reversibly");

/// The placeholders of a request while its guardrails run.
#[derive(Clone)]
pub(super) struct Masking {
    pub(super) placeholders: Arc<Lock<Placeholders>>,
    /// Errors name this one of the reversible guardrails.
    first: [Arc<CompiledGuardrail>; 1],
}

impl Masking {
    /// The source of a guardrail's masks, if they are reversible.
    pub(super) fn source(&self, guardrail: &CompiledGuardrail) -> Option<PlaceholderSource> {
        let placeholders = guardrail.options().reversible.then(|| Arc::clone(&self.placeholders))?;
        Some(Arc::new(move |label: &str, value: &str| placeholders.lock().add(label, value)))
    }
}

impl CallPolicy {
    /// `None` unless the body is a request with a reversible guardrail.
    pub(super) async fn begin_masking(&self, kind: BodyKind) -> Result<Option<Masking>, Rejection> {
        let first = self.at(Request).find(|one| one.options().reversible);
        let (Some(first), BodyKind::Request(_)) = (first, kind) else { return Ok(None) };
        let node = &self.services.node;
        node.masking_keys.wait_for_delivery(&node.host).await;
        let Some(key) =
            node.masking_keys.derive(KEY_PURPOSE, &self.caller.principal().tenant_id).first().copied()
        else {
            self.record_error((first, Request), "credentials");
            return Err(results::unavailable(
                (first, Request),
                "this edge has no key for placeholders, for which central needs `seal_keys`",
            ));
        };
        Ok(Some(Masking {
            placeholders: Arc::new(Lock::new(Placeholders::new(key))),
            first: [Arc::clone(first)],
        }))
    }

    /// Masks the remaining occurrences of the values that have just been `masked`.
    pub(super) async fn mask_known(
        &self,
        masking: Option<&Masking>,
        kind: BodyKind,
        masked: Option<IndexedJson>,
    ) -> Result<Option<IndexedJson>, Rejection> {
        let Some((masking, json)) = masking.zip(masked.clone()) else { return Ok(masked) };
        let placeholders = Arc::clone(&masking.placeholders);
        let apply = self.editor(kind, &json);
        let searching = self.compute(json.body().len(), move || {
            let placeholders = placeholders.lock();
            if placeholders.has_overflowed() {
                Err(TOO_MANY_VALUES)
            } else {
                content::mask_known_values(kind, &json, &placeholders).map(apply)
            }
        });
        match searching.await? {
            Ok(changed) => Ok(changed?.or(masked)),
            Err(error) => self.record_content_error((&masking.first, Request), error).map(|()| masked),
        }
    }

    /// Keeps the request's values for its response.
    pub(super) fn end_masking(&self, masking: Option<Masking>) {
        let placeholders = masking.map(|masking| mem::take(&mut *masking.placeholders.lock()));
        if let Some(placeholders) = placeholders.filter(|all| !all.is_empty()) {
            self.placeholders.get_or_init(|| Arc::new(placeholders));
        }
    }

    /// Returns a whole response with the request's values, or `None` if it has no placeholder.
    pub async fn restore_body(&self, body: &Bytes) -> Result<Option<Bytes>, Rejection> {
        self.restore(BodyKind::Response(self.origin.operation), body).await
    }

    /// Restores the values in the `masked` input of a tool at an MCP `server`, which would act on a placeholder.
    ///
    /// # Errors
    /// `guardrail_blocked` if there is a placeholder, and the server is outside the operator's network.
    pub async fn restore_for_tool(&self, server: &str, masked: Bytes) -> Result<Bytes, Rejection> {
        match self.restore(BodyKind::Request(self.origin.operation), &masked).await? {
            None => Ok(masked),
            Some(restored) if self.caller.snapshot().catalog().models.get(server).is_some_and(is_private) => {
                Ok(restored)
            }
            Some(_restored) => Err(Rejection::new(
                Code::GuardrailBlocked,
                format!(
                    "The input has a value that a guardrail keeps from outside services such as {server}. Call the tool without it."
                ),
            )),
        }
    }

    async fn restore(&self, kind: BodyKind, body: &Bytes) -> Result<Option<Bytes>, Rejection> {
        let Some(placeholders) = self.placeholders.get().cloned() else { return Ok(None) };
        let body = body.clone();
        match self.compute(body.len(), move || content::restore_body(kind, &body, &placeholders)).await? {
            Ok(restored) => restored.map(|restored| self.hold(restored)).transpose(),
            Err(error) => Err(Rejection::new(
                Code::GuardrailBlocked,
                format!("Masked values cannot be restored, because {error}."),
            )),
        }
    }

    /// Restores the request's values in the client's response, in a stream as it is sent.
    pub async fn restore_response(&self, result: HandlerResult) -> HandlerResult {
        let placeholders = self.placeholders.get().filter(|_all| response::has_text(self.origin.operation));
        let Some(placeholders) = placeholders else { return result };
        let node = &self.services.node;
        let form = self.origin.form;
        let (mut head, body) = result?.into_parts();
        head.headers.remove(CONTENT_LENGTH);
        if is_event_stream(&head.headers) || form.framing == ResponseFraming::Array {
            let restorer = Box::new(StreamRestorer::new(form, Arc::clone(placeholders)));
            let body =
                ResponseBody::streaming(&node.stall_monitor, |sender| restore_events(body, restorer, sender));
            return Ok(Response::from_parts(head, body));
        }
        let billed = |rejection: Rejection| rejection.without_retry(head.headers.get(headers::COST).cloned());
        let whole = body.read_to_end(&node.body_memory.for_tenant(&self.caller.principal().tenant)).await;
        let whole = whole.map_err(|_aborted| Rejection::truncated(Code::UpstreamCut))?;
        let restored = self.restore_body(&whole).await.map_err(billed)?.unwrap_or(whole);
        Ok(Response::from_parts(head, ResponseBody::buffered(restored)))
    }
}

/// Whether a server has only replicas at private hosts.
fn is_private(server: &Model) -> bool {
    let has_private_host = |url: &str| {
        url.parse::<http::Uri>()
            .is_ok_and(|uri| uri.host().is_some_and(|host| base::is_private_host(&host.to_ascii_lowercase())))
    };
    server.provider.is_none() && server.replicas.iter().all(|replica| has_private_host(&replica.url))
}

async fn restore_events(
    mut body: ResponseBody,
    mut restorer: Box<StreamRestorer>,
    sender: BodySender,
) -> BodyEnd {
    while let Ok(chunk) = body.next_chunk().await {
        let mut events = Vec::new();
        let is_last = restorer.push(chunk.as_ref(), &mut events).is_err() || chunk.is_none();
        sender.send(events.into()).await;
        if is_last {
            return BodyEnd::Complete;
        }
    }
    BodyEnd::Aborted
}
