//! Asks a guard with LiteLLM's generic guardrail API, which gives one verdict on all that it is sent.
//!
//! It is sent the tools, the newest part of a conversation, and whatever else it has not yet seen for this caller.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use content::{ListedCall, ListedImage, Listing, Origin, Place, Text, TextKind};
use edge_front::snapshot::guardrails::CompiledGuardrail;
use guardrails::external::litellm::{self, GuardRequest, GuardResponse, InputType, ToolCall};
use http::HeaderMap;
use serde_json::{Value, json};
use telemetry::record::GuardrailStage;
use wire::catalog::guardrail::GuardApi;

use super::verdicts::{ItemVerdict, VerdictKey};
use super::{GuardCheck, GuardError, Verdict};

/// The most calls that search a blocked request for the texts that caused the block.
const MAX_SEARCH_CALLS: usize = 48;
/// Any other header may hold a credential or personal data.
const SHOWN_HEADERS: [&str; 6] =
    ["accept", "anthropic-beta", "anthropic-version", "content-type", "host", "user-agent"];

/// The content of one call of the guard.
#[derive(Default)]
struct Selection<'a> {
    /// Each with its position in the listing.
    texts: Vec<(usize, &'a Text, &'a Origin)>,
    calls: Vec<&'a ListedCall>,
    images: Vec<&'a ListedImage>,
    tools: &'a [Value],
}

/// The headers of a request that its guards are sent.
pub(crate) fn shown_headers(
    guardrails: &[Arc<CompiledGuardrail>],
    headers: &HeaderMap,
) -> BTreeMap<String, String> {
    let names = guardrails.iter().any(|one| one.is_external()).then_some(SHOWN_HEADERS).into_iter().flatten();
    names.filter_map(|name| Some((name.to_owned(), headers.get(name)?.to_str().ok()?.to_owned()))).collect()
}

impl GuardCheck<'_> {
    pub(super) async fn ask_litellm(&self, listing: &Listing) -> Result<Verdict, GuardError> {
        let (new, mut verdict) = self.select_new(listing);
        if !verdict.blocked.is_empty() {
            return Ok(Verdict { blocked: verdict.blocked, ..Verdict::default() });
        }
        if new.places().is_empty() && new.tools.is_empty() {
            return Ok(verdict);
        }
        let response = self.send(&new).await?;
        verdict.holdback_chars = response.holdback_chars.into_iter().max().unwrap_or(0);
        match response.verdict {
            litellm::Verdict::Pass => {}
            // The reason may quote the texts, and the messages of refusals are logged.
            litellm::Verdict::Block(_reason) => {
                let places = new.places();
                let place = places.first().filter(|_only| places.len() == 1 && new.tools.is_empty());
                let suspects = new.texts.iter().map(|(at, ..)| *at).collect();
                return Ok(Verdict {
                    blocked_at: Some(place.copied().unwrap_or_default()),
                    suspects,
                    ..Verdict::default()
                });
            }
            litellm::Verdict::Rewrite(texts) => {
                let changed =
                    new.texts.iter().zip(texts).filter(|((_at, old, _origin), new)| old.text != *new);
                verdict.rewritten.extend(changed.map(|((at, ..), new)| (*at, new)));
            }
        }
        if self.stage == GuardrailStage::Request {
            for (at, text, _origin) in &new.texts {
                let rewritten =
                    verdict.rewritten.get(at).map(|new| ItemVerdict::Rewritten(new.as_str().into()));
                self.remember(self.text_key(text), rewritten.unwrap_or(ItemVerdict::Passed));
            }
            let calls = new.calls.iter().map(|call| self.call_key(call));
            calls
                .chain(new.images.iter().map(|image| self.image_key(image)))
                .for_each(|key| self.remember(key, ItemVerdict::Passed));
        }
        Ok(verdict)
    }

    /// Bisects the suspects of a block in a conversation, so that the error can name the cause or a notice can replace
    /// it. The block stands as it is if no text is blocked alone, or the guard fails.
    pub(super) async fn find_blocked(&self, verdict: &mut Verdict, listing: &Listing) {
        let entry = |at: &usize| Some((*at, listing.texts.get(*at)?, listing.origins.get(*at)?));
        let suspects: Vec<_> = verdict.suspects.iter().filter_map(entry).collect();
        if !self.guardrail.is_enforced() || !suspects.iter().any(|(.., origin)| origin.is_history) {
            return;
        }
        let mut groups = vec![suspects.as_slice()];
        for _call in 0..MAX_SEARCH_CALLS {
            let Some(group) = groups.pop() else { return };
            let selection = Selection { texts: group.to_vec(), ..Selection::default() };
            let Ok(response) = self.in_time(Box::pin(self.send(&selection))).await else { return };
            match (response.verdict, group) {
                (litellm::Verdict::Pass | litellm::Verdict::Rewrite(_), _) => {}
                (litellm::Verdict::Block(_), [(at, text, origin)]) => {
                    verdict.blocked.push(*at);
                    verdict.blocked_at = None;
                    if !origin.is_history || !self.guardrail.options().replaces_blocked_history {
                        return;
                    }
                    self.remember(self.text_key(text), ItemVerdict::Blocked(BTreeSet::new()));
                }
                // The newer half is searched first.
                (litellm::Verdict::Block(_), _) => groups.extend(group.chunks(group.len().div_ceil(2))),
            }
        }
    }

    /// The content that the guard must be sent, and its earlier verdict on the rest.
    fn select_new<'a>(&self, listing: &'a Listing) -> (Selection<'a>, Verdict) {
        // Only a conversation repeats content.
        let is_new = |place: Place, key| place.index.is_none() || self.recall(&key).is_none();
        let mut new = Selection {
            texts: Vec::new(),
            calls: listing.calls.iter().filter(|call| is_new(call.place, self.call_key(call))).collect(),
            images: listing
                .images
                .iter()
                .filter(|image| is_new(image.place, self.image_key(image)))
                .collect(),
            tools: &listing.tools,
        };
        let mut known = Verdict::default();
        let new_places = new.places();
        for (at, (text, origin)) in listing.texts.iter().zip(&listing.origins).enumerate() {
            let is_repeated =
                origin.is_history || matches!(text.kind, TextKind::System | TextKind::ToolDefinition);
            let may_reuse = is_repeated && self.stage == GuardrailStage::Request;
            match may_reuse.then(|| self.recall(&self.text_key(text))).flatten() {
                Some(ItemVerdict::Blocked(_)) => known.blocked.push(at),
                _any if new_places.contains(&origin.place) => new.texts.push((at, text, origin)),
                Some(ItemVerdict::Passed) => {}
                Some(ItemVerdict::Rewritten(changed)) => {
                    known.rewritten.insert(at, changed.as_ref().to_owned());
                }
                Some(ItemVerdict::Analyzed(_) | ItemVerdict::Unread) | None => {
                    new.texts.push((at, text, origin));
                }
            }
        }
        (new, known)
    }

    async fn send(&self, selection: &Selection<'_>) -> Result<GuardResponse, GuardError> {
        let origin = &self.policy.origin;
        let principal = self.policy.caller.principal();
        let call_id = origin.request.to_string();
        let trace_id = base::Hex128(origin.trace.trace).to_string();
        let user = origin.attribution.named_user().map(|user| user.to_string());
        let parameters = match &self.guard.api {
            GuardApi::Litellm { parameters } => serde_json::from_str(parameters).ok(),
            GuardApi::Presidio { .. } | GuardApi::Moderation { .. } => None,
        };
        let (input_type, messages) = match self.stage {
            GuardrailStage::Request => (InputType::Request, selection.messages()),
            GuardrailStage::Response => (InputType::Response, Vec::new()),
        };
        let texts: Vec<_> = selection.texts.iter().map(|(_at, one, _origin)| one.text.as_str()).collect();
        let images: Vec<_> = selection.images.iter().map(|image| image.url.as_str()).collect();
        let calls: Vec<_> = selection.calls.iter().copied().map(tool_call).collect();
        let request = GuardRequest {
            input_type,
            texts: &texts,
            images: &images,
            tool_calls: &calls,
            tools: selection.tools,
            messages: &messages,
            headers: Some(&origin.headers),
            model: Some(&origin.model),
            call_id: Some(&call_id),
            trace_id: Some(&trace_id),
            key_name: Some(principal.key.as_str()),
            tenant: Some(principal.tenant.as_str()),
            end_user: user.as_deref(),
            parameters: parameters.as_ref(),
        };
        let response = self.post(litellm::PATH, request.body().into()).await?;
        Ok(request.parse_response(&response)?)
    }

    fn text_key(&self, text: &Text) -> VerdictKey {
        self.caller_key(&[text.kind.as_str(), &text.text])
    }

    fn call_key(&self, call: &ListedCall) -> VerdictKey {
        self.caller_key(&["call", &call.name, &call.arguments])
    }

    fn image_key(&self, image: &ListedImage) -> VerdictKey {
        self.caller_key(&["image", &image.url])
    }

    /// The guard is told the key, the user and the model, and may judge by them.
    fn caller_key(&self, item: &[&str]) -> VerdictKey {
        let origin = &self.policy.origin;
        let key = self.policy.caller.principal().key.as_str();
        let user = origin.attribution.named_user().map(|user| user.to_string()).unwrap_or_default();
        self.key(&[&[key, &user, &origin.model], item].concat())
    }
}

impl Selection<'_> {
    fn places(&self) -> BTreeSet<Place> {
        let others =
            self.calls.iter().map(|call| call.place).chain(self.images.iter().map(|image| image.place));
        self.texts.iter().map(|(.., origin)| origin.place).chain(others).collect()
    }

    /// A message for each text, image and call, in the order of the conversation.
    fn messages(&self) -> Vec<Value> {
        let texts = self.texts.iter().filter_map(|(_at, Text { kind, text }, origin)| {
            let message = match kind {
                TextKind::System | TextKind::User | TextKind::Assistant => {
                    json!({"role": kind.as_str(), "content": text})
                }
                TextKind::ToolResult => {
                    json!({"role": "tool", "tool_call_id": &*origin.call_id, "content": text})
                }
                TextKind::Reasoning
                | TextKind::ToolArguments
                | TextKind::ToolDefinition
                | TextKind::Other => return None,
            };
            Some((origin.place, message))
        });
        let images = self.images.iter().map(|ListedImage { place, url }| {
            (*place, json!({"role": "user", "content": [{"type": "image_url", "image_url": {"url": url}}]}))
        });
        let calls = self.calls.iter().map(|call| {
            (
                call.place,
                json!({"role": "assistant", "content": null, "tool_calls": [tool_call(call).to_json()]}),
            )
        });
        let mut all: Vec<_> = images.chain(texts).chain(calls).collect();
        all.sort_by_key(|(place, _message)| (place.field != "system", place.index));
        all.into_iter().map(|(_place, message)| message).collect()
    }
}

fn tool_call(ListedCall { id, name, arguments, .. }: &ListedCall) -> ToolCall<'_> {
    ToolCall { id, name, arguments }
}
