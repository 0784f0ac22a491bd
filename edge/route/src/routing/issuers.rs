//! Returns encrypted items to the provider account that issued them.
//!
//! Where a route has several accounts, responses get an [`AccountTag`], and the account that a request's tag names is
//! tried first. Other accounts remain its fallbacks, because two keys may belong to one. If they reject reasoning, a
//! repair removes it. A compaction cannot be removed, so the call goes on to the accounts that have not rejected it,
//! which also finds the issuer of one without a tag.

use base::Name;
use dialect::history::AccountTag;
use edge_core::bound::CostBound;
use edge_core::plan::{ModelCandidate, ResolvedRoute};
use edge_front::identity::Caller;
use wire::catalog::DEFAULT_KEY;

use super::affinity::provider_keys;
use super::{CallRoute, RoutingContext, bound_at};
use crate::convert::ParsedCall;

/// Most attempts of one call at accounts that reject its compaction.
const MAX_REFUSALS: usize = 16;

/// What a call knows about the issuer of its encrypted items.
#[derive(Debug, Default)]
pub(super) struct IssuerState {
    /// Whether any model of the route shares its signatures with another account.
    has_several_accounts: bool,
    issuer: Option<AccountTag>,
    /// The index of each model and the key that has rejected the call's compaction.
    refusals: Vec<(usize, Option<Name>)>,
}

impl IssuerState {
    pub(super) fn of(
        route: &ResolvedRoute,
        RoutingContext { caller, call, .. }: &RoutingContext<'_>,
    ) -> Self {
        if !route.candidates().any(|candidate| has_other_accounts(route, caller, call, candidate)) {
            return Self::default();
        }
        Self {
            has_several_accounts: true,
            issuer: AccountTag::latest(call.client_body()),
            refusals: Vec::new(),
        }
    }

    /// Makes the first attempt avoid other deployments than the issuer's. If the route's first choice is a different
    /// model, it stays: a conversation returns from a fallback when its own model has recovered. Returns whether the
    /// call goes to the issuer.
    pub(super) fn demote_others(
        &self,
        ranked: &ResolvedRoute,
        bounds: &[(usize, CostBound)],
        demoted: &mut Vec<usize>,
        RoutingContext { caller, call, trace, drawn, .. }: &RoutingContext<'_>,
    ) -> bool {
        let usable: Vec<_> = ranked
            .in_order(*drawn)
            .filter(|one| bound_at(bounds, one).is_some() && !demoted.contains(&one.index))
            .collect();
        let has_issued = |candidate: &ModelCandidate| {
            let keys = provider_keys(caller, candidate).iter().map(|key| key.name.as_str());
            keys.chain([DEFAULT_KEY]).any(|key| self.is_issuer(candidate, key))
        };
        let Some((first, issuer)) = usable.first().zip(usable.iter().find(|one| has_issued(one))) else {
            return false;
        };
        let families =
            first.model.profile.traits.family.as_ref().zip(issuer.model.profile.traits.family.as_ref());
        if families.is_some_and(|(one, other)| one != other)
            || call.signature_family(&first.model) != call.signature_family(&issuer.model)
        {
            return false;
        }
        trace.step("account", || {
            format!("An account of {} issued the request's encrypted items.", issuer.model.name)
        });
        for other in usable.iter().take_while(|one| one.index != issuer.index) {
            demoted.push(other.index);
            trace.candidate(other, |report| {
                report.demoted = Some("did not issue the request's encrypted items".to_owned());
            });
        }
        true
    }

    pub(super) const fn has_issuer(&self) -> bool {
        self.issuer.is_some()
    }

    pub(super) fn is_issuer(&self, candidate: &ModelCandidate, key: &str) -> bool {
        self.issuer.is_some() && self.issuer == tag(candidate, key)
    }

    pub(super) fn refusing_keys(&self, candidate: &ModelCandidate) -> Vec<Name> {
        self.refusals
            .iter()
            .filter(|(model, _key)| *model == candidate.index)
            .filter_map(|(_model, key)| key.clone())
            .collect()
    }
}

impl CallRoute {
    /// The tag for a response of the model's provider with `key`, if a later turn could reach another account.
    pub fn account_tag(
        &self,
        caller: &Caller,
        call: &ParsedCall,
        candidate: &ModelCandidate,
        key: Option<&Name>,
    ) -> Option<AccountTag> {
        let is_needed = self.issuers.has_several_accounts
            && has_other_accounts(&self.resolved_route, caller, call, candidate);
        is_needed.then(|| tag(candidate, key.map_or(DEFAULT_KEY, Name::as_str))).flatten()
    }

    /// Notes that an account has rejected the call's compaction. Returns whether the model has another key to try, or
    /// `None` if no other account can do better.
    pub fn exclude_account(
        &mut self,
        caller: &Caller,
        candidate: &ModelCandidate,
        key: Option<&Name>,
    ) -> Option<bool> {
        let issuers = &mut self.issuers;
        let refusal = (candidate.index, key.cloned());
        if !issuers.has_several_accounts
            || issuers.is_issuer(candidate, key.map_or(DEFAULT_KEY, Name::as_str))
            || issuers.refusals.len() >= MAX_REFUSALS
        {
            return None;
        }
        issuers.refusals.push(refusal);
        let refusing = issuers.refusing_keys(candidate);
        Some(provider_keys(caller, candidate).iter().any(|key| !refusing.contains(&key.name)))
    }

    /// Allows all keys again, after a repair has changed the request.
    pub fn forget_refusals(&mut self) {
        self.issuers.refusals.clear();
    }
}

/// Whether another key or provider of the route would be sent the encrypted items of `candidate`.
fn has_other_accounts(
    route: &ResolvedRoute,
    caller: &Caller,
    call: &ParsedCall,
    candidate: &ModelCandidate,
) -> bool {
    let provider = &candidate.model.provider;
    let family = call.signature_family(&candidate.model);
    let mut others = route.candidates().filter(|other| other.relayed && other.model.provider != *provider);
    provider.is_some()
        && family.is_some()
        && (provider_keys(caller, candidate).len() > 1
            || others.any(|other| call.signature_family(&other.model) == family))
}

fn tag(candidate: &ModelCandidate, key: &str) -> Option<AccountTag> {
    Some(AccountTag::of(candidate.model.provider.as_ref()?.as_str(), key))
}
