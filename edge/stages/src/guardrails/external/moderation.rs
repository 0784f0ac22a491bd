//! Asks a moderation model, by a call through the whole pipeline. The client's budgets pay for it and its residency
//! binds it; it has a request id and a receipt of its own, in the client's trace.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{ModelName, RequestId};
use bytes::Bytes;
use content::Listing;
use edge_front::ingress::{CallKind, CallTarget, RequestBody};
use edge_front::rejection::HandlerResult;
use edge_route::arrival::origin::CallOrigin;
use edge_route::arrival::{Arrival, RequestHead};
use guardrails::external::moderation::ModerationRequest;
use http::{HeaderMap, HeaderValue};
use wire::catalog::Operation;

use super::verdicts::ItemVerdict;
use super::{GuardCheck, GuardError, Verdict, in_parallel, score};
use crate::guardrails::CallPolicy;

/// Servers limit the number of inputs in one call.
const TEXTS_PER_CALL: usize = 32;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Input {
    Text,
    Image,
}

impl Input {
    const fn as_str(self) -> &'static str {
        match self {
            Self::Text => "text",
            Self::Image => "image",
        }
    }
}

impl GuardCheck<'_> {
    pub(super) async fn ask_model(
        &self,
        listing: &Listing,
        model: &ModelName,
        thresholds: &BTreeMap<String, u16>,
    ) -> Result<Verdict, GuardError> {
        let thresholds = &thresholds.iter().map(|(name, least)| (name.clone(), score(*least))).collect();
        let settings = ModerationRequest { model: model.as_str(), texts: &[], thresholds };
        let texts: Vec<_> = listing.texts.iter().map(|one| one.text.as_str()).collect();
        let urls: Vec<_> = listing.images.iter().map(|one| one.url.as_str()).collect();
        let (of_texts, of_images) = futures_util::future::try_join(
            self.moderate_new(model, ModerationRequest { texts: &texts, ..settings }, Input::Text),
            self.moderate_new(model, ModerationRequest { texts: &urls, ..settings }, Input::Image),
        )
        .await?;
        let mut verdict = Verdict::default();
        for (at, item) in of_texts.into_iter().chain(of_images).enumerate() {
            let image =
                at.checked_sub(texts.len()).and_then(|at| listing.images.get(at)).map(|image| image.place);
            if let ItemVerdict::Blocked(categories) = item {
                categories
                    .into_iter()
                    .for_each(|category| *verdict.matches.entry(category).or_default() += 1);
                verdict.blocked.extend(image.is_none().then_some(at));
                verdict.blocked_at = verdict.blocked_at.or(image);
            } else if matches!(item, ItemVerdict::Unread) {
                verdict.unread.extend(image);
            }
        }
        Ok(verdict)
    }

    /// The verdict on each input of `all`. The model is asked only about those that have none yet.
    async fn moderate_new(
        &self,
        model: &ModelName,
        all: ModerationRequest<'_>,
        input: Input,
    ) -> Result<Vec<ItemVerdict>, GuardError> {
        let known: Vec<_> =
            all.texts.iter().map(|text| self.recall(&self.key(&[input.as_str(), text]))).collect();
        let new: Vec<_> = all
            .texts
            .iter()
            .zip(&known)
            .filter(|(_text, known)| known.is_none())
            .map(|(text, _none)| *text)
            .collect();
        let per_call = if input == Input::Image { 1 } else { TEXTS_PER_CALL };
        let calls = new.chunks(per_call).map(|texts| ModerationRequest { texts, ..all }).collect();
        let given = in_parallel(calls, |call| self.moderate(model, call, input)).await?;
        let mut given = given.into_iter().flatten();
        Ok(known.into_iter().filter_map(|known| known.or_else(|| given.next())).collect())
    }

    async fn moderate(
        &self,
        model: &ModelName,
        call: ModerationRequest<'_>,
        input: Input,
    ) -> Result<Vec<ItemVerdict>, GuardError> {
        let _slot = self.acquire_slot().await?;
        let request = if input == Input::Image { call.image_body() } else { call.body() };
        let verdicts = match self.call_model(model, request.into()).await {
            // Many moderation models read only text.
            Err(rejection)
                if input == Input::Image && matches!(rejection.status(), 400 | 413 | 415 | 422) =>
            {
                vec![ItemVerdict::Unread]
            }
            Err(rejection) => return Err(GuardError::Model(Box::new(rejection))),
            Ok(response) => {
                let memory =
                    self.policy.services.node.body_memory.for_tenant(&self.policy.caller.principal().tenant);
                let body = response
                    .into_body()
                    .read_to_end(&memory)
                    .await
                    .map_err(|_aborted| GuardError::Unreachable)?;
                let results = call.parse_response(&body)?.into_iter();
                results
                    .map(|categories| {
                        if categories.is_empty() {
                            ItemVerdict::Passed
                        } else {
                            ItemVerdict::Blocked(categories)
                        }
                    })
                    .collect()
            }
        };
        for (text, verdict) in call.texts.iter().zip(&verdicts) {
            self.remember(self.key(&[input.as_str(), text]), verdict.clone());
        }
        Ok(verdicts)
    }

    async fn call_model(&self, model: &ModelName, body: Bytes) -> HandlerResult {
        let CallPolicy { services, run_call, origin, caller, .. } = self.policy;
        let node = &services.node;
        let mut headers = HeaderMap::new();
        if let Ok(parent) = HeaderValue::try_from(origin.trace.to_string()) {
            headers.insert("traceparent", parent);
        }
        if origin.no_store {
            headers.insert(http::header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
        }
        let head = RequestHead {
            request: RequestId::new(node.host.wall(), node.rng.next_u128()),
            key: origin.key,
            target: CallTarget { verb: CallKind::Other(Operation::Moderations), ..CallTarget::default() },
            connection: Arc::clone(&origin.connection),
            headers,
        };
        let mut guard = Box::new(caller.replaced_by(caller.principal().for_guard(model)));
        if let Some(restriction) = self.policy.moderation.get() {
            guard.confine(vec![restriction.confinement(caller.snapshot().catalog())]);
        }
        let mut arrival = Arrival::new(node, head, CallOrigin::Guardrail(guard))?;
        arrival.attribution = origin.attribution.clone();
        run_call(arrival, RequestBody::Buffered(Some(body))).await
    }
}
