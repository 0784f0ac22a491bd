//! Replaces the `previous_response_id` and the item references of a Responses API request with the stored items, so
//! that cost bounds, routing and failover see the whole conversation.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::{Code, ModelName, Tokens};
use bytes::Bytes;
use dialect::canon::ConversionError;
use dialect::view::items::{INPUT_FIELD, InputItem, is_unambiguous};
use edge_front::identity::Caller;
use edge_front::ingress::BodyError;
use edge_front::rejection::{BUCKET_UNAVAILABLE, Rejection};
use edge_route::context::NodeContext;
use json::index::Value;
use json::{IndexedJson, RawObject};
use serde_json::json;
use wire::call::{BackgroundMode, CallFailure};
use wire::catalog::Residency;
use wire::responses::{Confinement, StoreRecord, StoredTurn};

use crate::store::lookup::{Lookup, LookupError};
use crate::store::{MAX_ID_BYTES, ResponseStore};

pub(super) const PREVIOUS: &str = "previous_response_id";
pub(super) const STORE: &str = "store";

/// Most items that one request may give by id.
const MAX_REFERENCES: usize = 8_192;

/// A response is continued at its provider only for this long, since the provider's retention is not known.
const PROVIDER_RETENTION: Duration = Duration::from_secs(86_400);

/// Marks the ids that conversion gives to responses and items. No provider stores anything under them.
pub(super) const GATEWAY_MARK: &str = "_gw";

/// A request's body, with its input items.
#[derive(Debug)]
pub(super) struct Request {
    json: IndexedJson,
    /// `None` if `input` is of the wrong type, which the parser reports.
    items: Option<Vec<InputItem>>,
}

/// The result of expanding a request's references.
#[derive(Debug)]
pub(super) struct Expansion {
    /// The request's `store`.
    pub(super) store: bool,
    pub(super) is_store_explicit: bool,
    /// Whether it refers to stored items.
    pub(super) has_references: bool,
    /// The responses that it continues, the oldest first.
    pub(super) chain: Vec<Arc<StoreRecord>>,
    /// The number of items in `chain`.
    pub(super) history_len: usize,
    /// The request's own input items, with references resolved.
    pub(super) input: Vec<Bytes>,
    /// The regions that all stored items must stay in.
    pub(super) residency: Residency,
    /// Those of all stored items, and later that of the request's own rule.
    pub(super) confinements: Vec<Confinement>,
    /// The request's reversibly masked values.
    pub(super) placeholders: Option<Arc<guardrails::Placeholders>>,
    pub(super) losses: Vec<(String, &'static str)>,
    /// The model whose upstream has the previous response, a bound on the tokens stored there, and the body to send it.
    pub(super) unexpanded: Option<(ModelName, Tokens, Bytes)>,
}

impl Request {
    /// `None` if the body, or an object in its `input`, is not an object with distinct keys.
    pub(super) fn read(json: &IndexedJson) -> Option<Self> {
        json.root().filter(|root| is_unambiguous(*root))?;
        let items = match member(json, INPUT_FIELD) {
            None => Some(Vec::new()),
            Some(text) if text.is_string() => Some(vec![InputItem::of_text(text)]),
            Some(list) if list.is_array() => {
                Some(list.elements().map(|item| InputItem::read(item, json.body())).collect::<Option<_>>()?)
            }
            Some(_other) => None,
        };
        Some(Self { json: json.clone(), items })
    }

    /// Set if the request has `background: true`.
    pub(super) fn background(&self) -> Option<BackgroundMode> {
        let is_set = |name| self.json.get(name).is_some_and(Value::is_true);
        is_set("background")
            .then(|| if is_set("stream") { BackgroundMode::Streamed } else { BackgroundMode::Polled })
    }

    /// Whether an upstream may store the response. A lenient one takes any other value than `false` for true.
    pub(super) fn is_stored(&self) -> bool {
        member(&self.json, STORE).is_none_or(|store| store.raw() != "false")
    }

    /// Whether the request asks for its response to be stored, continues a stored one, or will be polled.
    pub(super) fn needs_store(&self) -> bool {
        [STORE, PREVIOUS].into_iter().any(|name| member(&self.json, name).is_some())
            || self.background().is_some()
    }

    /// The body without `background`, as a stream if it `streams`, and with `store: false` if it `is_unstored`.
    pub(super) fn rewrite(&self, streams: bool, is_unstored: bool) -> Result<Bytes, Rejection> {
        let mut members = RawObject::parse_unique(self.json.body()).ok_or_else(malformed)?;
        if self.background().is_some() {
            members.remove("background");
        }
        if streams {
            members.set("stream", "true");
        }
        if is_unstored {
            members.set(STORE, "false");
        }
        Ok(members.write())
    }

    /// Returns the body with the stored items in its `input`. A body without references is returned unchanged.
    pub(super) async fn expand(
        self,
        store: &ResponseStore,
        caller: &Caller,
    ) -> Result<(IndexedJson, Expansion), Rejection> {
        let Self { json, items } = self;
        let items =
            items.ok_or_else(|| ConversionError::new(INPUT_FIELD, "must be a string or a list of items"))?;
        let mut lookup = Lookup::new(store, caller);
        let previous = member(&json, PREVIOUS).map(|id| id.string().map(String::from));
        let chain = match previous {
            None => Vec::new(),
            Some(None) => return Err(ConversionError::new(PREVIOUS, "must be a string").into()),
            Some(Some(id)) if id.len() > MAX_ID_BYTES => return Err(no_previous(LookupError::NotFound)),
            Some(Some(id)) => {
                let chain = lookup.chain(&id).await;
                if matches!(chain, Err(LookupError::NotFound)) {
                    store.confirm_missing(caller, &id).map_err(no_previous)?;
                }
                chain.map_err(no_previous)?
            }
        };
        let mut expansion = Expansion {
            store: member(&json, STORE).is_none_or(|store| store.raw() != "false"),
            is_store_explicit: json.get(STORE).is_some_and(Value::is_true),
            residency: chain.iter().fold(Residency::default(), |all, one| all.intersect(&one.residency)),
            // A turn holds those of its predecessors too.
            confinements: chain.last().map(|last| last.confinements.clone()).unwrap_or_default(),
            has_references: items.iter().any(|item| item.is_bare),
            chain,
            history_len: 0,
            input: Vec::with_capacity(items.len()),
            placeholders: None,
            losses: Vec::new(),
            unexpanded: None,
        };
        let is_changed =
            expansion.resolve(&mut lookup, items, caller.shares_providers() || caller.is_end_user()).await?;
        if !is_changed && expansion.chain.is_empty() {
            return Ok((json, expansion));
        }
        let size = json.body().len() + expansion.input_bytes() + stored_bytes(&expansion.chain);
        let node = Arc::clone(&store.node);
        let caller = caller.clone();
        let writing = store.node.host.compute_if_large(size, move || {
            let expanded = expansion.write(&node, &caller, json.body(), is_changed);
            expanded.map(|expanded| (IndexedJson::new(expanded), expansion))
        });
        writing.await?
    }
}

impl Expansion {
    /// Writes `body` with the history and the resolved `input`, which differs from its own if it `is_changed`.
    fn write(
        &mut self,
        node: &NodeContext,
        caller: &Caller,
        body: &Bytes,
        is_changed: bool,
    ) -> Result<Bytes, Rejection> {
        let mut members = RawObject::parse_unique(body).ok_or_else(malformed)?;
        if let Some((model, tokens)) = self.holder(node) {
            let own = if is_changed {
                with_input(node, caller, members.clone(), self.input.iter())?
            } else {
                body.clone()
            };
            self.unexpanded = Some((model, tokens, own));
        }
        match self.provider_root() {
            Some(id) => members.set(PREVIOUS, json::quoted(id)),
            None => members.remove(PREVIOUS),
        }
        let history = history(&self.chain);
        self.history_len = history.len();
        with_input(node, caller, members, history.iter().chain(&self.input))
    }

    pub(super) fn input_bytes(&self) -> usize {
        self.input.iter().map(Bytes::len).sum()
    }

    /// The id of the response that the request continues.
    pub(super) fn previous(&self) -> Option<&String> {
        self.chain.last()?.ids.first()
    }

    /// The id of the chain's first response, if only the provider has stored it.
    pub(super) fn provider_root(&self) -> Option<&String> {
        self.chain.first().filter(|root| root.turn.is_none())?.ids.first()
    }

    /// Replaces `input` by the last items of `edited`.
    pub(super) fn replace_input(&mut self, edited: Request) -> Option<()> {
        let items = edited.items?;
        let history = items.len().checked_sub(self.input.len())?;
        self.input = items.into_iter().skip(history).map(|item| item.json).collect();
        Some(())
    }

    pub(super) async fn without_history(
        &self,
        node: &Arc<NodeContext>,
        caller: &Caller,
        edited: &Bytes,
    ) -> Result<Bytes, Rejection> {
        let previous = json::quoted(self.previous().ok_or_else(malformed)?);
        let own = Arc::clone(node);
        let caller = caller.clone();
        let body = edited.clone();
        let input = self.input.clone();
        let writing = node.host.compute_if_large(edited.len(), move || {
            let mut members = RawObject::parse_unique(&body).ok_or_else(malformed)?;
            members.set(PREVIOUS, previous);
            with_input(&own, &caller, members, input.iter())
        });
        writing.await?
    }

    /// The model whose upstream has the previous response. Every token stored there was the input or output of some
    /// turn, so the sum of the chain's usage bounds them.
    fn holder(&self, node: &NodeContext) -> Option<(ModelName, Tokens)> {
        let last =
            self.chain.last().filter(|last| node.host.wall().since(last.created) < PROVIDER_RETENTION)?;
        let model = last.turn.as_ref()?.held_by.clone()?;
        let tokens = self.chain.iter().try_fold(0_u64, |sum, record| {
            let usage = RawObject::parse_unique(
                RawObject::parse_unique(&record.turn.as_ref()?.response)?.get("usage")?,
            )?;
            let count = |name| serde_json::from_slice::<u64>(usage.get(name)?).ok();
            Some(sum.saturating_add(count("input_tokens")?).saturating_add(count("output_tokens")?))
        })?;
        Some((model, Tokens(tokens)))
    }

    /// Fills `input`. Returns whether it differs from `items`. Where others share the providers, an id that is
    /// not the caller's is removed even from an item with content.
    async fn resolve(
        &mut self,
        lookup: &mut Lookup<'_>,
        mut items: Vec<InputItem>,
        is_shared: bool,
    ) -> Result<bool, Rejection> {
        for item in items.iter_mut().filter(|item| !item.is_bare) {
            item.id.take_if(|id| !is_shared || id.contains(GATEWAY_MARK));
        }
        let ids: Vec<_> =
            items.iter().filter_map(|item| item.id.clone()).filter(|id| id.len() <= MAX_ID_BYTES).collect();
        if ids.len() > MAX_REFERENCES {
            return Err(ConversionError::new(
                INPUT_FIELD,
                format!("may refer to at most {MAX_REFERENCES} stored items"),
            )
            .into());
        }
        if !ids.is_empty() {
            lookup.find(ids).await?;
        }
        for id in
            items.iter().filter(|item| item.is_bare).filter_map(|item| item.id.as_ref()).collect::<Vec<_>>()
        {
            lookup.read(id).await?;
        }
        let mut is_changed = false;
        let mut outputs = BTreeMap::new();
        for (index, InputItem { json, id, is_bare }) in items.into_iter().enumerate() {
            let resolved = match id.as_ref().map(|id| (id, lookup.get(id))) {
                None => Some(json.clone()),
                Some((id, Some(record))) => {
                    self.residency = self.residency.intersect(&record.residency);
                    for confinement in &record.confinements {
                        confinement.add_to(&mut self.confinements);
                    }
                    match record.turn.as_ref().filter(|_turn| is_bare) {
                        Some(turn) => {
                            outputs.entry(record.ids.first()).or_insert_with(|| by_id(turn)).get(id).cloned()
                        }
                        None => Some(json.clone()),
                    }
                }
                Some((_id, None)) if is_bare && lookup.missing() != LookupError::NotFound => {
                    return Err(lookup.missing().into());
                }
                // Conversion and passthrough drop and report the gateway's own reasoning, so later items keep their positions.
                Some((id, None)) if id.starts_with("rs_gw") => Some(json.clone()),
                Some((_id, None)) if is_bare => None,
                Some((_id, None)) => {
                    self.losses.push((format!("input[{index}].id"), "no such item is stored"));
                    RawObject::parse_unique(&json).map(|mut item| {
                        item.remove("id");
                        item.write()
                    })
                }
            };
            if resolved.is_none() {
                self.losses.push((format!("input[{index}]"), "no such item is stored"));
            }
            is_changed |= id.is_some() && resolved.as_ref() != Some(&json);
            self.input.extend(resolved);
        }
        Ok(is_changed)
    }
}

fn member<'a>(object: &'a IndexedJson, name: &str) -> Option<Value<'a>> {
    object.get(name).filter(|value| !value.is_null())
}

/// An output item's id, if it will be checked when the client sends the item back.
pub(super) fn checked_id(item: &[u8]) -> Option<String> {
    let json = IndexedJson::from(item.to_vec());
    InputItem::read(json.first_value()?, json.body())?.id.filter(|id| id.len() <= MAX_ID_BYTES)
}

/// Whether this edge stores the caller's responses.
pub(super) fn stores_responses(store: &ResponseStore, caller: &Caller) -> bool {
    store.config.store && caller.storage().is_some_and(|storage| !storage.discards_responses)
}

/// The input and output items of a chain, in order.
pub fn history(chain: &[Arc<StoreRecord>]) -> Vec<Bytes> {
    let turns = chain.iter().filter_map(|record| record.turn.as_ref());
    turns.flat_map(|turn| turn.input.iter().cloned().chain(output(turn))).collect()
}

/// The size of a chain's inputs and responses.
pub fn stored_bytes(chain: &[Arc<StoreRecord>]) -> usize {
    let turns = chain.iter().filter_map(|record| record.turn.as_ref());
    turns.flat_map(|turn| turn.input.iter().chain([&turn.response])).map(Bytes::len).sum()
}

fn output(turn: &StoredTurn) -> Vec<Bytes> {
    let items = RawObject::parse_unique(&turn.response).and_then(|response| response.elements("output"));
    items.into_iter().flatten().map(|item| turn.response.slice_ref(item)).collect()
}

fn by_id(turn: &StoredTurn) -> BTreeMap<String, Bytes> {
    let id = |item: &Bytes| RawObject::parse_unique(item)?.string("id");
    output(turn).into_iter().filter_map(|item| Some((id(&item)?, item))).collect()
}

/// Writes a request with another `input`, within the limits on a body's size and on the tenant's memory.
fn with_input<'a>(
    node: &NodeContext,
    caller: &Caller,
    mut members: RawObject<'_>,
    items: impl Iterator<Item = &'a Bytes> + Clone,
) -> Result<Bytes, Rejection> {
    members.set(INPUT_FIELD, "");
    let size =
        items.clone().fold(members.write().len() + 1, |size, item| size.saturating_add(item.len() + 1));
    let limit = node.limits.body_bytes;
    if size > limit {
        let why = format!(
            "With its stored items the request exceeds the limit of {limit} bytes. Start a new conversation from a summary."
        );
        return Err(Rejection::new(Code::BodyTooLarge, why));
    }
    let memory = node.body_memory.for_tenant(&caller.principal().tenant);
    let mut body = memory.reserve(size).map_err(BodyError::MemoryExhausted)?;
    members.set(INPUT_FIELD, json::array(items));
    body.push(members.write()).map_err(BodyError::MemoryExhausted)?;
    Ok(body.finish())
}

/// The error for a body that the parser accepts although [`Request::read`] does not.
pub(super) fn malformed() -> Rejection {
    ConversionError::new("", "The body and its input items must be JSON objects with distinct, valid keys.")
        .into()
}

/// An unknown, an expired and another tenant's response all get the same error, with OpenAI's code.
fn no_previous(error: LookupError) -> Rejection {
    let message = "Previous response not found. It may have expired or been deleted; send the whole conversation in `input`.";
    match error {
        // The body is the one that OpenAI would send. Records and metrics keep the gateway's code.
        LookupError::NotFound => {
            let code = "previous_response_not_found";
            let kind = "invalid_request_error";
            let body = json!({"error": {"message": message, "type": kind, "param": PREVIOUS, "code": code}});
            let failure = Rejection::new(Code::InvalidRequest, message).into_failure();
            CallFailure { upstream_status: Some(400), body: Some(body.to_string().into()), ..failure }.into()
        }
        LookupError::Unreachable
        | LookupError::BucketUnavailable
        | LookupError::DiskFailed
        | LookupError::TooLarge
        | LookupError::TooLong(_)
        | LookupError::RateLimited(_) => Rejection::from(error).with_param(PREVIOUS),
    }
}

impl From<LookupError> for Rejection {
    fn from(error: LookupError) -> Self {
        match error {
            LookupError::NotFound => Self::new(
                Code::NotFound,
                "Your application has no such response; it may have expired or been deleted.",
            ),
            LookupError::Unreachable => Self::new(
                Code::MeshUnreachable,
                "A node that may store this object is unreachable. Retry shortly.",
            ),
            LookupError::BucketUnavailable => std::io::Error::from(BUCKET_UNAVAILABLE).into(),
            LookupError::DiskFailed => std::io::Error::other(error).into(),
            LookupError::TooLarge => Self::new(
                Code::BodyTooLarge,
                "The stored responses that the request refers to are too large. Start a new conversation from a summary.",
            ),
            LookupError::RateLimited(wait) => Self::new(
                Code::RateLimited,
                "Your tenant has sent too many ids that this node does not store. Retry shortly, and leave out ids that have expired.",
            ).retry_after(wait),
            LookupError::TooLong(limit) => Self::new(
                Code::InvalidRequest,
                format!(
                    "The conversation has more than {limit} responses. Send its items in `input`, or start a new one."
                ),
            ),
        }
    }
}
