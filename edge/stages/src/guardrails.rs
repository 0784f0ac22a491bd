//! Guardrails, system prompts and the content log.
//!
//! A [`CallPolicy`] holds those that apply to one call, and their results. A call to which none applies has no policy.
//!
//! | Module | Responsibility |
//! |---|---|
//! | [`request`] | Checks a request and adds its prompts, before anything is routed or stored. |
//! | [`response`], [`stream`] | Check a response in the client's API, before it is settled or stored. |
//! | [`check`] | Runs the rules and then the external guards over one body. |
//! | [`scans`] | Keeps the rules' findings for the texts that conversations repeat. |
//! | [`documents`] | Reads PDFs off the worker threads, and keeps their texts. |
//! | [`tags`] | Masks the tags and the scenario that records show. |
//! | [`external`] | Calls external guards. |
//! | [`reversible`] | Gives masked values placeholders, and restores them in the response. |
//! | [`results`] | Records results, and turns them into errors for clients. |
//! | [`log`] | Keeps redacted texts on disk. |

mod check;
mod documents;
mod external;
pub mod log;
mod request;
pub mod response;
mod results;
mod reversible;
mod scans;
pub mod stream;
pub mod tags;

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use base::{KeyHash, RequestId};
use edge_call::admission::Admission;
use edge_front::identity::{AuthError, Caller};
use edge_front::ingress::headers::Attribution;
use edge_front::ingress::{ConnectionInfo, RequestBody};
use edge_front::rejection::HandlerResult;
use edge_front::reuse::Retention;
use edge_front::snapshot::guardrails::CompiledGuardrail;
use edge_route::arrival::Arrival;
use edge_route::context::NodeContext;
use edge_route::destination::bindings;
use edge_route::request::PolicyReport;
use edge_route::routing::rules::moderation::ModerationRestriction;
use egress::Egress;
use ring::digest::{Context, SHA256};
use runtime::{BoxFuture, Lock, StopToken};
use telemetry::record::{GuardrailRecord, GuardrailStage};
use telemetry::trace::TraceContext;
use wire::catalog::{Operation, PromptRef};
use wire::credentials::CredentialSet;

use external::VerdictCache;
use log::{ContentLogger, LoggedCall};

/// A longer model name is cut before it is logged or sent to a guard.
const MAX_MODEL_CHARS: usize = 256;

/// Runs the call of a moderation model through the whole pipeline.
pub type CallRunner =
    Box<dyn Fn(Box<Arrival>, RequestBody) -> BoxFuture<'static, HandlerResult> + Send + Sync>;

/// The node-wide state of guardrails and the content log.
#[derive(Debug)]
pub struct Guardrails {
    node: Arc<NodeContext>,
    admission: Arc<Admission>,
    /// Connects to external guards.
    providers: Egress,

    /// The credentials of the providers that external guards refer to.
    pub credentials: ArcSwap<CredentialSet>,
    pub log: ContentLogger,
    verdicts: VerdictCache,
    scans: scans::ScanTable,
    documents: documents::DocumentCache,
}

/// The guardrails, prompts and content log of one call. Dropping it emits the metrics and the log entry.
pub struct CallPolicy {
    services: Arc<Guardrails>,
    run_call: CallRunner,
    caller: Caller,
    origin: CheckedRequest,
    /// Those of the tenant, the app, the key, the route and its models, in that order, each once.
    guardrails: Vec<Arc<CompiledGuardrail>>,
    /// Each with its version.
    prompts: Vec<PromptRef>,
    /// The prompts' texts, joined.
    prompt_text: Option<Arc<str>>,
    results: Lock<Vec<GuardrailRecord>>,
    logged: Lock<Option<LoggedCall>>,
    /// Set once the request has passed, if it has reversibly masked values.
    placeholders: OnceLock<Arc<guardrails::Placeholders>>,
    /// The number of stored items that precede the request's own `input`.
    stored_items: OnceLock<usize>,
    /// Set if a routing rule restricts the moderation models.
    moderation: OnceLock<ModerationRestriction>,
}

/// The facts of a call that its guards and its log entry need.
struct CheckedRequest {
    request: RequestId,
    model: String,
    key: Result<KeyHash, AuthError>,
    connection: Arc<ConnectionInfo>,
    attribution: Attribution,
    trace: TraceContext,
    is_dry_run: bool,
    /// Findings and verdicts can contain parts of the text, so none are kept for such a request.
    no_store: bool,
    operation: Operation,
    form: dialect::ClientFormat,
    /// The headers that external guards may see.
    headers: BTreeMap<String, String>,
}

impl Guardrails {
    pub fn start(
        node: &Arc<NodeContext>,
        admission: &Arc<Admission>,
        providers: &Egress,
        data: &Path,
        stop: &StopToken,
    ) -> Self {
        let NodeContext { host, snapshots, metrics, .. } = &**node;
        Self {
            node: Arc::clone(node),
            admission: Arc::clone(admission),
            providers: providers.clone(),
            credentials: ArcSwap::default(),
            log: ContentLogger::start(host, data.join("content"), snapshots, &metrics.guardrails, stop),
            verdicts: VerdictCache::default(),
            scans: scans::new_table(),
            documents: documents::DocumentCache::new(),
        }
    }

    /// Removes the verdicts, scans and texts that may no longer be kept.
    pub fn sweep(&self, retention: &Retention<'_>) {
        self.verdicts.sweep(retention);
        self.scans.sweep(retention);
        self.documents.texts.sweep(retention);
    }
}

impl CallPolicy {
    /// The policy of a call to the name `model`; `None` if nothing applies.
    pub fn of(
        services: &Arc<Guardrails>,
        arrival: &Arrival,
        caller: &Caller,
        model: &str,
        runner: impl FnOnce() -> CallRunner,
    ) -> Option<Arc<Self>> {
        if !may_apply(caller) {
            return None;
        }
        let guardrails = bindings::guardrails(caller, (arrival.operation != Operation::Mcp).then_some(model));
        let takes_prompts = matches!(arrival.operation, Operation::Chat | Operation::Completions);
        let (prompts, texts) =
            if takes_prompts { bindings::prompts(caller, model) } else { Default::default() };
        if guardrails.is_empty()
            && prompts.is_empty()
            && caller.principal().tenant_policy.content_log.is_none()
        {
            return None;
        }
        let origin = CheckedRequest {
            request: arrival.request,
            model: model.chars().take(MAX_MODEL_CHARS).collect(),
            key: arrival.key,
            connection: Arc::clone(&arrival.connection),
            attribution: arrival.attribution.clone(),
            trace: arrival.trace,
            is_dry_run: arrival.is_dry_run(),
            no_store: arrival.has_no_store(),
            operation: arrival.operation,
            form: arrival.target.form,
            headers: external::shown_headers(&guardrails, &arrival.headers),
        };
        Some(Arc::new(Self {
            services: Arc::clone(services),
            run_call: runner(),
            caller: caller.clone(),
            origin,
            guardrails,
            prompts,
            prompt_text: texts.into_iter().reduce(|all, next| format!("{all}\n\n{next}").into()),
            results: Lock::default(),
            logged: Lock::default(),
            placeholders: OnceLock::new(),
            stored_items: OnceLock::new(),
            moderation: OnceLock::new(),
        }))
    }

    /// The guardrails that run at `stage`.
    fn at(&self, stage: GuardrailStage) -> impl Iterator<Item = &Arc<CompiledGuardrail>> + Clone {
        self.guardrails.iter().filter(move |guardrail| match stage {
            GuardrailStage::Request => guardrail.definition.request,
            GuardrailStage::Response => guardrail.definition.response,
        })
    }

    /// The guardrails with compiled rules at `stage`.
    fn built_in(&self, stage: GuardrailStage) -> Vec<Arc<CompiledGuardrail>> {
        self.at(stage).filter(|guardrail| guardrail.rules.is_some()).cloned().collect()
    }

    /// The external guards at `stage`. A dry run calls none.
    fn external(&self, stage: GuardrailStage) -> Vec<Arc<CompiledGuardrail>> {
        self.at(stage)
            .filter(|guardrail| guardrail.is_external() && !self.origin.is_dry_run)
            .cloned()
            .collect()
    }
}

impl PolicyReport for CallPolicy {
    fn guardrail_records(&self) -> Vec<GuardrailRecord> {
        self.results.lock().clone()
    }

    fn prompt_versions(&self) -> Vec<String> {
        self.prompts.iter().map(PromptRef::to_string).collect()
    }
}

impl Drop for CallPolicy {
    fn drop(&mut self) {
        if !self.origin.is_dry_run {
            self.results
                .lock()
                .iter()
                .for_each(|result| self.services.node.metrics.guardrails.record(result));
            self.submit_log_entry();
        }
    }
}

impl fmt::Debug for CallPolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CallPolicy").field("results", &self.results).finish_non_exhaustive()
    }
}

/// Whether a call of `caller` can have a policy. The call of a moderation model has none, so guards do not recurse.
fn may_apply(caller: &Caller) -> bool {
    let catalog = caller.snapshot().catalog();
    let principal = caller.principal();
    let is_configured = !catalog.guardrails.is_empty() || !catalog.prompts.is_empty();
    (is_configured || principal.tenant_policy.content_log.is_some()) && principal.guard_model.is_none()
}

/// A hash of the definitions of the call's guardrails and of its prompts' texts; zeros if it has neither.
pub(crate) fn policy_digest(policy: Option<&CallPolicy>) -> [u8; 32] {
    let policy = policy.filter(|one| !one.guardrails.is_empty() || !one.prompts.is_empty());
    let Some(policy) = policy else { return [0; 32] };
    let mut hash = Context::new(&SHA256);
    hash.update(&(policy.guardrails.len() as u64).to_be_bytes());
    policy.guardrails.iter().for_each(|guardrail| hash.update(guardrail.digest.as_ref()));
    hash.update(&policy.placeholders.get().map(|one| one.key_digest()).unwrap_or_default());
    hash.update(policy.prompt_text.as_deref().unwrap_or_default().as_bytes());
    hash.finish().as_ref().first_chunk().copied().unwrap_or_default()
}
