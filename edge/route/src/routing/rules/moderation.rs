//! Keeps a call from moderation models at providers, if a rule denies it or keeps it at the operator's own models.
//!
//! Guardrails run before the call's rule is chosen, so the rules are evaluated once more, on the unmasked request.

use std::collections::BTreeMap;

use base::{ModelName, Name};
use edge_front::rejection::Rejection;
use wire::catalog::Catalog;
use wire::catalog::policy::rule::RuleException;
use wire::responses::Confinement;

use super::RuleRefusal;
use crate::convert::ParsedCall;
use crate::request::CallRequest;
use crate::routing::Router;

/// A rule under which only models without a provider may moderate a call.
#[derive(Debug)]
pub struct ModerationRestriction {
    rule: Name,
    refusal: RuleRefusal,
}

impl ModerationRestriction {
    /// The restriction by the call's rule, or by the `stored` confinements of its earlier turns.
    pub async fn find(
        router: &Router,
        request: &CallRequest,
        call: &ParsedCall,
        stored: &[Confinement],
    ) -> Option<Self> {
        let verdicts = super::evaluate_large(router, request, call).await;
        let CallRequest { arrival, caller, .. } = request;
        let applied = super::choose(router, arrival, caller, call, None, verdicts.as_deref())
            .and_then(|outcome| outcome.applied);
        if let Some((rule, targets)) = applied {
            let is_in_house = !rule.allows(RuleException::Moderation)
                && targets.candidates().all(|target| target.model.provider.is_none());
            if is_in_house || rule.deny.is_some() {
                let refusal = rule
                    .deny
                    .clone()
                    .map_or(RuleRefusal::Moderation, |message| RuleRefusal::Denied(message, None));
                return Some(Self { rule: rule.name.clone(), refusal });
            }
        }
        let models = caller.snapshot().all_routes();
        let is_own =
            |name: &ModelName| models.model(name.as_str()).is_none_or(|one| one.model.provider.is_none());
        let name = caller.routes().resolve(call.model());
        let route = caller.rules().find(caller.routes().pattern_of(name).map_or(name, ModelName::as_str));
        let is_excepted = |rule: &Name| {
            let mut rules = route.iter().flat_map(|route| route.rules.iter());
            rules
                .any(|one| one.rule.name == *rule && one.rule.exceptions.contains(&RuleException::Moderation))
        };
        let kept = stored.iter().find(|one| {
            one.models.as_ref().is_some_and(|names| names.iter().all(is_own)) && !is_excepted(&one.rule)
        })?;
        Some(Self { rule: kept.rule.clone(), refusal: RuleRefusal::Moderation })
    }

    /// The confinement of a moderation model's call.
    pub fn confinement(&self, catalog: &Catalog) -> Confinement {
        let own = catalog.models.values().filter(|model| model.provider.is_none());
        Confinement {
            rule: self.rule.clone(),
            models: Some(own.map(|model| model.name.clone()).collect()),
            replica_tags: BTreeMap::new(),
            attributes: None,
        }
    }

    /// The client's error if no such model is left.
    pub fn rejection(&self) -> Rejection {
        self.refusal.clone().into_rejection(&self.rule)
    }
}
