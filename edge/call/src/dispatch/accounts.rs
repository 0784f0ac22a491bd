//! The part of dispatch that concerns provider accounts: an attempt's keys, the tag of its response, and the search
//! for an account that can read a compaction.

use base::Name;
use edge_core::plan::{FailureCause, TargetAttempt};
use edge_link::regions::PlannedAttempt;
use edge_route::convert::ParsedCall;
use edge_route::convert::response::ResponseTranslator;
use edge_route::routing::CallRoute;
use egress::CallError;
use wire::call::{CallHead, CallPurpose};

use super::Dispatcher;
use crate::settle::CallState;

/// The account that an attempt is expected to reach.
pub(super) struct ExpectedAccount {
    key: Option<Name>,
    /// Whether the response is the start of what a client gets.
    is_for_client: bool,
}

/// The next step after an account has rejected a compaction that it did not issue.
pub(super) enum IssuerSearch {
    Next(Box<PlannedAttempt>),
    Exhausted,
}

impl Dispatcher {
    /// Sets an attempt's keys. Its target is recorded at once, because calls with the same prefix may not wait for it.
    pub(super) fn choose_account(
        &self,
        head: &mut CallHead,
        attempt: &TargetAttempt,
        call: &ParsedCall,
        route: &mut CallRoute,
        state: &CallState,
    ) -> ExpectedAccount {
        if let Some(open) = state.view() {
            head.keys = route.choose_keys(&self.router, &open.caller, call, attempt);
        }
        let key = head.keys.preferred.first().cloned();
        route.record_arms(&self.router);
        route.record_model(&self.router, &attempt.candidate);
        key.iter().for_each(|key| route.record_key(&self.router, &attempt.candidate, key));
        ExpectedAccount {
            key,
            is_for_client: matches!(
                head.purpose,
                CallPurpose::Request | CallPurpose::Background(_) | CallPurpose::Resumption(_)
            ),
        }
    }

    /// Moves the conversation to the key that has responded, if that was not the expected one.
    pub(super) fn confirm_account(
        &self,
        expected: &ExpectedAccount,
        key: Option<&Name>,
        attempt: &TargetAttempt,
        route: &CallRoute,
    ) {
        if let Some((_expected, key)) =
            expected.key.as_ref().zip(key).filter(|(expected, key)| expected != key)
        {
            route.record_key(&self.router, &attempt.candidate, key);
        }
    }

    /// Looks for another account; `None` if the attempt has `failed` for another reason.
    pub(super) fn search_issuer(
        &self,
        planned: &PlannedAttempt,
        failed: &CallError,
        call: &ParsedCall,
        route: &mut CallRoute,
        state: &CallState,
    ) -> Option<IssuerSearch> {
        let attempt = &planned.attempt;
        if !attempt.path.is_provider() || !call.has_rejected_compaction(&failed.failure) {
            return None;
        }
        let key = failed.tail.hops.last()?.key.as_ref();
        let has_other_key = route.exclude_account(&state.view()?.caller, &attempt.candidate, key)?;
        route.trace_failure(failed.failure.code);
        if has_other_key {
            return Some(IssuerSearch::Next(Box::new(planned.clone())));
        }
        route.failed(attempt, FailureCause::Upstream);
        let family = call.signature_family(&attempt.candidate.model);
        let next = self
            .next_after_failure(route)
            .filter(|next| call.signature_family(&next.attempt.candidate.model) == family);
        Some(next.map_or(IssuerSearch::Exhausted, |next| IssuerSearch::Next(Box::new(next))))
    }
}

impl ExpectedAccount {
    /// Makes `translation` tag the encrypted items of the attempt's response, if the route needs that.
    pub(super) fn tag_response(
        &self,
        translation: &mut Option<ResponseTranslator>,
        attempt: &TargetAttempt,
        call: &ParsedCall,
        route: &CallRoute,
        state: &CallState,
    ) {
        if let Some(open) = state.view().filter(|_open| self.is_for_client && attempt.path.is_provider())
            && let Some(tag) =
                route.account_tag(&open.caller, call, &attempt.candidate, open.attempts.provider_key.as_ref())
        {
            let target = egress::target_of(attempt.candidate.model.dialect);
            let translator = translation
                .take()
                .unwrap_or_else(|| ResponseTranslator::verbatim(target, &open.arrival, call));
            *translation = Some(translator.with_account(tag));
        }
    }
}

/// Makes retries prefer other keys than those of a `failed` attempt.
pub(super) fn demote_keys(
    attempt: &TargetAttempt,
    failed: &CallError,
    route: &mut CallRoute,
    state: &CallState,
) {
    // A response that breaks before its first content has named its key, but may report no hops.
    let responded = state.view().and_then(|open| open.attempts.provider_key.clone());
    for key in responded.iter().chain(failed.tail.hops.iter().filter_map(|hop| hop.key.as_ref())) {
        route.demote_key(&attempt.candidate, key);
    }
}
