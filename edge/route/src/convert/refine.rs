//! Tightens the bound on a call's input, which costs work that only a short budget justifies.
//!
//! Text is bounded by the model's own count of the conversation's last turn plus the bytes that are new, or else by the
//! tokenizer that its name implies. Images, files, MP3 and video are read. The provider counts what the request does not show.

mod operations;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use base::{ModelName, Name, Tokens};
use bytes::Bytes;
use dialect::count::CountEndpoint;
use dialect::measure::{MeasuredRequest, MediaPart};
use dialect::openai::CountedInput;
use dialect::view::MediaType;
use dialect::view::prefix::{self, PrefixSink, Remainder};
use edge_core::bound::CostBound;
use edge_core::plan::ModelCandidate;
use edge_front::identity::Caller;
use edge_front::reuse::{Fingerprints, ResultKey};
use edge_front::tokenize::media::MS_PER_AUDIO_TOKEN;
use edge_front::tokenize::{CallInput, Sampling};
use runtime::Host;
use tokens::Tokenizer;
use wire::catalog::{Dialect, Model, Operation};

use super::repair::HistoryRepair;
use super::{ParsedCall, large, media};
use crate::context::NodeContext;

/// The last turns of a request at which an earlier one may have ended.
const MAX_PREFIXES: usize = 128;
/// The starts of the names of OpenAI's models that use `o200k_base`.
const O200K_MODELS: [&str; 6] = ["gpt-4o", "gpt-4.1", "gpt-5", "o1", "o3", "o4"];
/// The same for `cl100k_base`.
const CL100K_MODELS: [&str; 3] = ["text-embedding-3-", "text-embedding-ada-002", "gpt-3.5-turbo-instruct"];
/// No codec takes under 6 kbit/s.
const MIN_AUDIO_KBPS: u32 = 6;
/// Anthropic says that a bill may differ from its count by a small amount, so one part in this many is added.
const MARGIN_DIVISOR: u64 = 32;
/// These tokens are added too, for a short input.
const MARGIN: Tokens = Tokens(256);

/// The tighter input bounds and the limit on tool uses of a call under a short budget.
#[derive(Clone, Debug, Default)]
pub struct Refinement {
    /// The bound on the input that the request shows; `None` if a part cannot be read, or the provider adds to it.
    inputs: BTreeMap<ModelName, Option<Tokens>>,
    /// The bound from each provider that was asked to count; `None` if it gave no count.
    counts: BTreeMap<ModelName, Option<Tokens>>,
    pub tool_limit: Option<ToolLimit>,
    pub conversation: Option<Arc<Conversation>>,
    is_tokenized: bool,
}

/// A budget's limit on the uses of each hosted tool.
#[derive(Clone, Debug)]
pub struct ToolLimit {
    /// With 0, the tools are left out.
    pub uses: u32,
    pub budget: Name,
}

/// Identifies a request's conversation, so that its next turn can use the model's count of it.
#[derive(Debug)]
pub struct Conversation {
    fingerprints: Fingerprints,
    digest: blake3::Hash,
}

/// The hashes of a conversation's prefixes, longest first.
#[derive(Default)]
struct Prefixes {
    hasher: Box<blake3::Hasher>,
    all: VecDeque<(blake3::Hash, Remainder)>,
}

impl PrefixSink for Prefixes {
    fn write(&mut self, bytes: &[u8]) {
        self.hasher.update(bytes);
    }

    fn end_turn(&mut self, remainder: Remainder) {
        self.all.truncate(MAX_PREFIXES - 1);
        self.all.push_front((self.hasher.finalize(), remainder));
    }
}

fn count_key(fingerprints: &Fingerprints, candidate: &ModelCandidate, digest: &blake3::Hash) -> ResultKey {
    let model = &candidate.model;
    let names = [model.name.as_str(), model.upstream_name()].map(str::as_bytes);
    fingerprints.key(&[names[0], names[1], &[model.dialect as u8], digest.as_bytes()])
}

impl Conversation {
    /// Keeps the `input` that a model has reported, unless it may have left out a part, such as cached or truncated turns.
    pub fn record(&self, node: &NodeContext, candidate: &ModelCandidate, bound: &CostBound, input: Tokens) {
        let key = count_key(&self.fingerprints, candidate, &self.digest);
        // Providers report cached input, and some model servers do not.
        let least_percent = if candidate.model.provider.is_some() { 33 } else { 80 };
        if candidate.model.dialect != Dialect::Ollama && input.0 >= bound.likely.0 / 100 * least_percent {
            node.token_counter.counts().insert(&self.fingerprints, key, input, 0);
        }
    }
}

impl Refinement {
    /// The refined bound on a call's input at `model`.
    pub(super) fn input(&self, model: &Model) -> Option<Tokens> {
        [&self.inputs, &self.counts].into_iter().filter_map(|bounds| *bounds.get(&model.name)?).min()
    }
}

impl ParsedCall {
    pub fn refinement(&self) -> Option<&Refinement> {
        self.refinement.as_deref()
    }

    /// See [`edge_core::bound::CallSize::max_tool_uses`].
    pub(super) fn max_tool_uses(&self) -> Option<u32> {
        Some(self.refinement()?.tool_limit.as_ref()?.uses)
    }

    pub fn set_tool_limit(&mut self, limit: Option<ToolLimit>) {
        self.update_refinement(|refinement| {
            // Anthropic counts no request that has a hosted tool.
            if limit.as_ref().is_some_and(|limit| limit.uses == 0) {
                refinement.counts.retain(|_model, count| count.is_some());
            }
            refinement.tool_limit = limit;
        });
    }

    fn update_refinement(&mut self, change: impl FnOnce(&mut Refinement)) {
        change(self.refinement.get_or_insert_default());
        self.update_variants();
    }

    /// Refines the bound at each of the `models`. An implied tokenizer is used only if the call `may_tokenize`.
    pub async fn refine(
        &mut self,
        node: &NodeContext,
        caller: &Caller,
        mut models: Vec<Arc<ModelCandidate>>,
        may_tokenize: bool,
    ) -> Option<()> {
        let done = self.refinement().filter(|done| done.is_tokenized || !may_tokenize);
        models.retain(|one| {
            one.model.dialect != Dialect::Mapped
                && !done.is_some_and(|done| done.inputs.contains_key(&one.model.name))
        });
        models.first()?;
        if self.operation != Operation::Chat {
            for candidate in models {
                let tokens = Box::pin(self.operation_input(node, &candidate.model, may_tokenize)).await;
                self.update_refinement(|refinement| {
                    refinement.inputs.insert(candidate.model.name.clone(), tokens);
                    refinement.is_tokenized |= may_tokenize;
                });
            }
            return Some(());
        }
        let api = self.form.api;
        let fingerprints = self.fingerprints(node, caller);
        let (whole, prefixes) = large::read_with(&node.host, &self.json, move |json| {
            let mut prefixes = Prefixes::default();
            prefix::write_prefixes(api, json, &mut prefixes);
            Ok((MeasuredRequest::of(api, json), prefixes.all))
        })
        .await
        .ok()?;
        let counter = &node.token_counter;
        let read =
            counter.measure_media(&node.host, &self.json, whole.media.clone(), fingerprints.clone()).await;
        let read = BTreeMap::from_iter(read);
        for candidate in models {
            let model = &candidate.model;
            let earlier = prefixes.iter().find_map(|(digest, remainder)| {
                let request = fingerprints.as_deref()?;
                Some((
                    counter.counts().get(request, count_key(request, &candidate, digest))?,
                    remainder.clone(),
                ))
            });
            let is_mostly_new = earlier.as_ref().is_none_or(|(_count, rest)| rest.bytes > self.len() / 2);
            let mut counted = self.input_tokens.counted(model);
            if may_tokenize
                && is_mostly_new
                && let Some(tokenizer) = implied_tokenizer(node, model)
            {
                counted = self.count_by(node, tokenizer, fingerprints.clone()).await.unwrap_or_default();
            }
            let mut input = self.refined_input(&whole, counted, &read, model);
            // An address may have other content by now.
            let has_address = whole.media.iter().any(|part| is_by_address(part, model));
            if let Some((tokens, remainder)) = earlier.filter(|_earlier| !has_address) {
                let measure = move |json: &_| Ok(MeasuredRequest::of_remainder(api, json, &remainder));
                let rest = large::read_with(&node.host, &self.json, measure).await.ok()?;
                let continued =
                    self.refined_input(&rest, CountedInput { bytes: 0, tokens, ..counted }, &read, model);
                input = input.into_iter().chain(continued).min();
            }
            self.refinement.get_or_insert_default().inputs.insert(model.name.clone(), input);
        }
        let conversation = fingerprints.zip(prefixes.front()).map(|(request, (digest, _rest))| {
            Arc::new(Conversation { fingerprints: request.without_body(), digest: *digest })
        });
        self.update_refinement(|refinement| {
            refinement.conversation = conversation;
            refinement.is_tokenized |= may_tokenize;
        });
        Some(())
    }

    async fn count_by(
        &self,
        node: &NodeContext,
        tokenizer: Tokenizer,
        fingerprints: Option<Arc<Fingerprints>>,
    ) -> Option<CountedInput> {
        let tokenizers = vec![(String::new(), tokenizer)];
        let input = CallInput {
            sampling: Sampling::Adaptive,
            tokenizers,
            fingerprints,
            counts_results: true,
            ..self.input()
        };
        node.token_counter.count_input(&node.host, input).await.0.first_count()
    }

    /// `read` has the bounds of media by the position of their data.
    fn refined_input(
        &self,
        measured: &MeasuredRequest,
        counted: CountedInput,
        read: &BTreeMap<usize, Tokens>,
        model: &Model,
    ) -> Option<Tokens> {
        let size = &measured.size;
        let is_expanded = measured.is_opaque || self.priced().has_stored_input();
        if measured.has_unknown
            || measured.media.iter().any(|part| is_by_address(part, model))
            || (is_expanded && self.can_pass_through(model))
        {
            return None;
        }
        let bound_of = |part: &MediaPart| read.get(&part.data.as_ref()?.start).copied();
        let of_part = |part: &MediaPart| {
            let found = bound_of(part);
            match part.kind {
                MediaType::Image => {
                    found.filter(|_| counts_pixels(model)).into_iter().chain([model.image_bound()]).min()
                }
                MediaType::File => model.file_tokens.or(found),
                MediaType::Audio => Some(Tokens(0)),
                MediaType::Video => found.filter(|_| model.dialect == Dialect::Gemini),
            }
        };
        let audio = measured.media.iter().any(|part| part.kind == MediaType::Audio).then(|| {
            let recordings = measured.media.iter().filter(|part| part.kind == MediaType::Audio);
            let by_frames: Option<u64> = recordings.map(|part| Some(bound_of(part)?.0)).sum();
            let by_size =
                size.audio.max_duration_ms(Some(MIN_AUDIO_KBPS)).map(|ms| ms.div_ceil(MS_PER_AUDIO_TOKEN));
            let at_provider = by_frames.or(by_size).filter(|_tokens| model.replicas.is_empty());
            media::token_bounds(size, model).audio.or_else(|| at_provider.map(Tokens))
        });
        let earlier = Tokens((measured.reasoning_bytes + measured.picture_bytes) as u64);
        let text = size.text_bound(counted).saturating_add(earlier);
        measured
            .media
            .iter()
            .map(of_part)
            .chain(audio)
            .try_fold(text, |sum, part| Some(sum.saturating_add(part?)))
    }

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

/// Whether the request has only the part's address, and the model has no bound for such a part.
fn is_by_address(part: &MediaPart, model: &Model) -> bool {
    part.data.is_none()
        && part.kind != MediaType::Image
        && (part.kind != MediaType::File || model.file_tokens.is_none())
}

fn implied_tokenizer(node: &NodeContext, model: &Model) -> Option<Tokenizer> {
    let name = model.upstream_name().trim_start_matches("openai/");
    let is_among = |starts: &[&str]| starts.iter().any(|start| name.starts_with(start));
    let tokenizer = if is_among(&O200K_MODELS) {
        Tokenizer::O200kBase
    } else {
        is_among(&CL100K_MODELS).then_some(Tokenizer::Cl100kBase)?
    };
    let is_implied = model.tokenizer.is_none()
        && model.replicas.is_empty()
        && !node.token_counter.calibration(&model.name).has_other_tokenizer;
    is_implied.then_some(tokenizer)
}

/// Whether the model counts an image by its pixels, and never scales it up.
fn counts_pixels(model: &Model) -> bool {
    let name = model.upstream_name();
    model.image_tokens.is_none()
        && (name.contains("claude") || (name.contains("gpt-") && !name.contains("gpt-4o-mini")))
}
