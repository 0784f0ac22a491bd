//! The failures in the edges' reports, for the rules on providers, models and changes.

use std::collections::BTreeSet;

use base::{Code, ModelName};
use central_services::regions::FailureEpisode;
use wire::catalog::{Catalog, Route};
use wire::regions::{FailureSample, OutcomeSubject};

use super::Finding;
use crate::live::MeshSnapshot;

/// Maximum names in a sentence.
const MAX_NAMES: usize = 3;

/// A name for which many requests of clients now fail or are refused.
pub(super) struct FailingName<'a> {
    pub(super) name: &'a ModelName,
    pub(super) episode: &'a FailureEpisode,
    pub(super) route: Option<&'a Route>,
    /// The name itself, and the groups and models that it leads to.
    pub(super) targets: BTreeSet<ModelName>,
}

pub(super) fn failing_names(mesh: &MeshSnapshot) -> Vec<FailingName<'_>> {
    let catalog = &mesh.catalog;
    let mut names = Vec::new();
    for (subject, episode) in mesh.reports.outcomes.episodes() {
        let OutcomeSubject::Requested(name) = subject else { continue };
        if episode.unserved_percent().is_none() || !episode.is_ongoing(mesh.now) {
            continue;
        }
        let route = catalog
            .routes
            .get(name)
            .or_else(|| catalog.routes.values().find(|route| route.aliases.contains(name)));
        let of_route = route.into_iter().flat_map(|route| &route.targets).map(|target| &target.model);
        let targets = with_members(catalog, of_route.chain([name]).chain(&episode.sample.model));
        names.push(FailingName { name, episode, route, targets });
    }
    names
}

/// The names, the models of the groups among them, and the wildcards and base models that serve any of those.
pub(super) fn with_members<'a>(
    catalog: &Catalog,
    names: impl IntoIterator<Item = &'a ModelName>,
) -> BTreeSet<ModelName> {
    let mut all = BTreeSet::new();
    for name in names {
        all.insert(name.clone());
        all.extend(catalog.groups.get(name).into_iter().flat_map(|group| &group.models).cloned());
    }
    for name in all.clone() {
        let matches = |wildcard: &&ModelName| {
            wildcard.wildcard_prefix().is_some_and(|prefix| name.as_str().starts_with(prefix))
        };
        match catalog.models.get(&name) {
            Some(model) => all.extend(model.policy.lora.iter().map(|lora| lora.base.clone())),
            None if catalog.routes.contains_key(&name) || catalog.groups.contains_key(&name) => {}
            None => all
                .extend(catalog.models.keys().filter(matches).max_by_key(|one| one.as_str().len()).cloned()),
        }
    }
    all
}

impl Finding {
    /// Replaces the effect, and makes the finding critical, if requests of clients fail at one of `models`.
    pub(super) fn with_failures(mut self, failing: &[FailingName<'_>], models: &[&ModelName]) -> Self {
        let is_harmed = |one: &&FailingName<'_>| {
            let is_missing = one.episode.code == Code::ModelNotFound && one.episode.sample.upstream.is_some();
            (is_missing || one.episode.failed_percent().is_some())
                && models.iter().any(|model| one.targets.contains(*model))
        };
        let names: Vec<_> = failing.iter().filter(is_harmed).map(|one| one.name).collect();
        let Some(first) = names.first() else { return self };
        self.item.effect = format!("Requests for {} fail.", list(&names));
        self.requests(failed_requests(first)).critical_if(true).harms(names.iter().copied().cloned())
    }
}

/// The query for the requests that were not served.
pub(super) fn failed_requests(model: &ModelName) -> String {
    format!("model:{model} outcome:failed,refused,cut")
}

pub(super) fn describe(sample: &FailureSample) -> String {
    let code = sample.code.as_str();
    let upstream = sample.upstream.clone().unwrap_or_default();
    let status = upstream.status.map(|status| format!(" (status {status})")).unwrap_or_default();
    let separator = if upstream.message.is_empty() { "" } else { ": " };
    format!("{code}{status}{separator}{}", upstream.message)
}

/// The first names, and the number of the others.
pub(super) fn list(names: impl IntoIterator<Item = impl ToString>) -> String {
    let names: BTreeSet<_> = names.into_iter().map(|name| name.to_string()).collect();
    let first = names.iter().take(MAX_NAMES).cloned().collect::<Vec<_>>().join(", ");
    match names.len().saturating_sub(MAX_NAMES) {
        0 => first,
        others => format!("{first} and {others} more"),
    }
}

#[cfg(test)]
mod tests;
