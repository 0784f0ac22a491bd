//! Asks external guards about texts, each within its timeout, and applies their modes and `on_error`.

mod endpoint;
mod litellm;
mod moderation;
mod presidio;
mod verdicts;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::Code;
use content::{BLOCKED_NOTICE, Listing, Place, Text};
use edge_front::rejection::Rejection;
use edge_front::reuse::Fingerprints;
use edge_front::snapshot::guardrails::CompiledGuardrail;
use egress::{FairPermit, FairSemaphore, QueueRequest, ResourceId};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use guardrails::external::ResponseError;
use guardrails::external::presidio::AnalyzeRequest;
use runtime::Elapsed;
use telemetry::record::{GuardrailResult, GuardrailStage};
use wire::catalog::guardrail::{ExternalGuard, GuardApi, OnGuardError};

use super::reversible::Masking;
use super::{CallPolicy, results};
pub(super) use litellm::shown_headers;
pub(super) use verdicts::VerdictCache;

/// The most calls that one check has in progress, where its texts need several.
const PARALLEL_CALLS: usize = 8;

/// A check is repeated after notices have replaced the texts known to be blocked, and again for newly blocked ones.
const MAX_REPEATS: usize = 2;

/// The reason why a guard gave no verdict. Clients see the message.
#[derive(Debug, thiserror::Error)]
enum GuardError {
    #[error("it did not respond in time")]
    Timeout,
    #[error("it is unreachable")]
    Unreachable,
    #[error("it responded with status {0}")]
    Status(u16),
    #[error("{0}")]
    Invalid(#[from] ResponseError),
    #[error("its response is too large")]
    TooLarge,
    #[error("data residency allows none of its regions")]
    Residency,
    #[error("this edge has no usable credential for it")]
    Credentials,
    #[error("this edge has no memory left for the check")]
    Overloaded,
    #[error("the call of its model failed with {}", .0.code().as_str())]
    Model(Box<Rejection>),
}

/// A guard's decision about some texts.
#[derive(Default)]
struct Verdict {
    /// The positions of the blocked texts.
    blocked: Vec<usize>,
    /// The place of other blocked content; the default if that is unknown.
    blocked_at: Option<Place>,
    /// The texts that were blocked together, by a guard that does not say which is the cause.
    suspects: Vec<usize>,
    /// Replacements by the position of their text.
    rewritten: BTreeMap<usize, String>,
    /// The places of the images that the guard did not read.
    unread: Vec<Place>,
    /// Matches by entity type or category.
    matches: BTreeMap<String, u64>,
    holdback_chars: usize,
}

/// The result of guards that let texts pass.
pub(super) struct Approval {
    /// The listed texts and their replacements, one for one.
    pub(super) changed: Option<(Vec<Text>, Vec<String>)>,
    /// The characters at the end of a streamed text that a guard wants to see again.
    pub(super) holdback_chars: usize,
}

/// One check by an external guard.
struct GuardCheck<'a> {
    policy: &'a CallPolicy,
    guardrail: &'a CompiledGuardrail,
    guard: &'a ExternalGuard,
    stage: GuardrailStage,
    masking: Option<&'a Masking>,
    fingerprints: Option<Box<Fingerprints>>,
}

impl CallPolicy {
    /// Asks `guards` in order, each about the texts as the ones before have left them. `size` is that of the listed body.
    ///
    /// # Errors
    /// [`Rejection`] if an enforcing guard blocks a text, or fails closed.
    pub(super) async fn ask_guards(
        self: &Arc<Self>,
        (guards, stage): (&[Arc<CompiledGuardrail>], GuardrailStage),
        listing: Listing,
        size: usize,
        masking: Option<&Masking>,
    ) -> Result<Approval, Rejection> {
        if size <= runtime::MAX_INLINE_BYTES {
            return self.ask_in_order((guards, stage), listing, masking).await;
        }
        let policy = Arc::clone(self);
        let guards = guards.to_vec();
        let masking = masking.cloned();
        let asking = Box::pin(async move {
            policy.ask_in_order((guards.as_slice(), stage), listing, masking.as_ref()).await
        });
        self.services.node.host.compute_in_steps(asking).await.map_err(|_lost| results::interrupted())?
    }

    async fn ask_in_order(
        &self,
        (guards, stage): (&[Arc<CompiledGuardrail>], GuardrailStage),
        mut listing: Listing,
        masking: Option<&Masking>,
    ) -> Result<Approval, Rejection> {
        let mut listed = None;
        let mut holdback_chars = 0;
        for guardrail in guards {
            let Some(guard) = guardrail.definition.external() else { continue };
            let fingerprints = self.verdict_fingerprints(guardrail.options().rechecks_history);
            let check = GuardCheck { policy: self, guardrail, guard, stage, masking, fingerprints };
            for repeats in 0..=MAX_REPEATS {
                let mut verdict = match check.run(&listing).await {
                    Ok(verdict) => verdict,
                    Err(error) => {
                        check.fail(error)?;
                        break;
                    }
                };
                holdback_chars = verdict.holdback_chars.max(holdback_chars);
                // The block of a whole request says nothing about its other content.
                let is_partial = repeats < MAX_REPEATS
                    && check.replace_blocked_history(&mut verdict, &listing)
                    && matches!(guard.api, GuardApi::Litellm { .. });
                if let Some(changed) = check.apply(verdict, &listing)? {
                    listed.get_or_insert_with(|| listing.texts.clone());
                    listing.replace(changed);
                }
                if !is_partial {
                    break;
                }
            }
        }
        let changed = listed.map(|listed| (listed, listing.texts.into_iter().map(|one| one.text).collect()));
        Ok(Approval { changed, holdback_chars })
    }
}

impl GuardCheck<'_> {
    async fn run(&self, listing: &Listing) -> Result<Verdict, GuardError> {
        let Listing { texts, calls, images, tools, .. } = listing;
        let is_empty = texts.is_empty() && calls.is_empty() && images.is_empty() && tools.is_empty();
        if is_empty || (self.guardrail.options().blocks_unread && !listing.unread.is_empty()) {
            return Ok(Verdict::default());
        }
        let node = &self.policy.services.node;
        // The content, the guard's request and its response.
        let sizes = texts.iter().map(|one| one.text.len()).chain(images.iter().map(|one| one.url.len()));
        let memory = node.body_memory.for_tenant(&self.policy.caller.principal().tenant);
        let _held =
            memory.reserve(sizes.sum::<usize>().saturating_mul(3)).map_err(|_full| GuardError::Overloaded)?;
        let started = node.host.now();
        let mut verdict = self.in_time(Box::pin(self.ask(listing))).await;
        if let Ok(verdict) = &mut verdict {
            Box::pin(self.find_blocked(verdict, listing)).await;
        }
        node.metrics.guardrails.observe_duration(self.guardrail.name(), node.host.now().since(started));
        verdict
    }

    /// Waits until the guard has room for another call. Being shed counts as the timeout that it forestalls.
    async fn acquire_slot(&self) -> Result<FairPermit, GuardError> {
        let node = &self.policy.services.node;
        let principal = self.policy.caller.principal();
        let create =
            || FairSemaphore::new(&node.host, self.guard.concurrency as usize, node.metrics.queue("guard"));
        let waiter = QueueRequest {
            tenant: principal.tenant.clone(),
            weight: principal.weight,
            priority: principal.priority.max(self.policy.origin.attribution.priority),
            until: node.host.now() + Duration::from_millis(self.guard.timeout_ms.into()),
            resource: ResourceId::default(),
        };
        self.guardrail.slots.get_or_init(create).acquire(waiter).await.ok_or(GuardError::Timeout)
    }

    async fn in_time<T>(
        &self,
        asking: runtime::BoxFuture<'_, Result<T, GuardError>>,
    ) -> Result<T, GuardError> {
        let timeout = Duration::from_millis(self.guard.timeout_ms.into());
        self.policy
            .services
            .node
            .host
            .timeout(timeout, asking)
            .await
            .map_err(|Elapsed| GuardError::Timeout)?
    }

    /// Turns the blocks of history into notices, if the guardrail says so. Returns whether there were any.
    fn replace_blocked_history(&self, verdict: &mut Verdict, listing: &Listing) -> bool {
        let replaces = self.guardrail.options().replaces_blocked_history;
        let before = verdict.blocked.len();
        let is_replaced =
            |at: &mut usize| replaces && listing.origins.get(*at).is_some_and(|origin| origin.is_history);
        verdict
            .rewritten
            .extend(verdict.blocked.extract_if(.., is_replaced).map(|at| (at, BLOCKED_NOTICE.to_owned())));
        verdict.blocked.len() < before
    }

    /// Records a verdict, and returns the texts that replace the checked ones.
    fn apply(&self, verdict: Verdict, listing: &Listing) -> Result<Option<Vec<String>>, Rejection> {
        let Verdict { blocked, blocked_at, mut rewritten, mut unread, matches, .. } = verdict;
        let check = (self.guardrail, self.stage);
        let is_enforced = self.guardrail.is_enforced();
        let blocked_at = blocked
            .iter()
            .min()
            .and_then(|at| listing.origins.get(*at))
            .map(|origin| origin.place)
            .or(blocked_at);
        let result = match (blocked_at, rewritten.is_empty()) {
            (Some(_), _) if is_enforced => GuardrailResult::Blocked,
            (None, false) if is_enforced => GuardrailResult::Masked,
            (None, true) if matches.is_empty() => GuardrailResult::Passed,
            _counted => GuardrailResult::Observed,
        };
        self.policy.record(check, result, matches.iter().map(|(name, count)| (name.as_str(), *count)));
        if let Some(place) = blocked_at.filter(|_place| is_enforced) {
            return Err(self.policy.blocked(check, matches.keys().next().map(String::as_str), place));
        }
        unread.extend(&listing.unread);
        self.policy.record_unread(check, unread.len() as u64);
        if let Some(place) = unread.first().filter(|_place| self.guardrail.options().blocks_unread) {
            return Err(self.policy.refuse_unread(check, *place));
        }
        let changed = listing
            .texts
            .iter()
            .enumerate()
            .map(|(at, one)| rewritten.remove(&at).unwrap_or_else(|| one.text.clone()));
        Ok((result == GuardrailResult::Masked).then(|| changed.collect()))
    }

    fn fail(&self, error: GuardError) -> Result<(), Rejection> {
        let check = (self.guardrail, self.stage);
        tracing::debug!(guardrail = %self.guardrail.name(), %error, "an external guard gave no verdict");
        self.policy.record_error(check, error.reason());
        // With `on_error: allow`, a client could otherwise avoid the guard by matching the rule.
        if let Some(restriction) = self.policy.moderation.get().filter(|_| self.guardrail.is_enforced())
            && matches!(&error, GuardError::Model(rejection) if rejection.code() == Code::RuleDenied)
        {
            return Err(restriction.rejection());
        }
        match error {
            _any if !self.guardrail.is_enforced() => Ok(()),
            // The guard has not failed, and `on_error: allow` would exempt every request under this budget.
            GuardError::Model(rejection)
                if matches!(rejection.code(), Code::BudgetExceeded | Code::UnboundedCost) =>
            {
                Err(*rejection)
            }
            _any if self.guard.on_error == OnGuardError::Allow => Ok(()),
            error => Err(results::unavailable(check, error)),
        }
    }

    async fn ask(&self, listing: &Listing) -> Result<Verdict, GuardError> {
        match &self.guard.api {
            GuardApi::Litellm { .. } => self.ask_litellm(listing).await,
            GuardApi::Presidio { language, entities, threshold_per_mille, action } => {
                let score_threshold = threshold_per_mille.map(score);
                self.ask_presidio(
                    listing,
                    AnalyzeRequest { text: "", language, entities, score_threshold },
                    *action,
                )
                .await
            }
            GuardApi::Moderation { model, thresholds_per_mille } => {
                self.ask_model(listing, model, thresholds_per_mille).await
            }
        }
    }
}

impl GuardError {
    /// The name in records and metrics.
    const fn reason(&self) -> &'static str {
        match self {
            Self::Timeout => "timeout",
            Self::Unreachable => "unreachable",
            Self::Status(_) => "status",
            Self::Invalid(_) | Self::TooLarge => "invalid_response",
            Self::Residency => "residency",
            Self::Credentials => "credentials",
            Self::Overloaded => "overloaded",
            Self::Model(_) => "model",
        }
    }
}

/// Calls `call` for each of `inputs`, a few at a time, until one fails. The results keep their order.
fn in_parallel<'a, I: Send + 'a, T: Send + 'a, F: Future<Output = Result<T, GuardError>> + Send + 'a>(
    inputs: Vec<I>,
    call: impl FnMut(I) -> F + Send + 'a,
) -> runtime::BoxFuture<'a, Result<Vec<T>, GuardError>> {
    Box::pin(stream::iter(inputs).map(call).buffered(PARALLEL_CALLS).try_collect())
}

fn score(per_mille: u16) -> f64 {
    f64::from(per_mille) / 1_000.0
}
