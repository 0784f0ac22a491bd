//! Changes of the configuration after which requests fail.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base::{Blame, ModelName, Mono, Name};
use central_api::AttentionKind;
use central_core::EpochRecord;
use wire::catalog::{Catalog, CatalogObject, Change, Model, ObjectId};

use super::failures::{FailingName, describe, failed_requests, failing_names, list, with_members};
use super::{Component, Finding};
use crate::live::MeshSnapshot;

/// The time for a change to reach the edges, and for their reports on earlier requests to arrive.
const PROPAGATION: Duration = Duration::from_secs(3);

pub(super) fn find(mesh: &MeshSnapshot) -> Vec<Finding> {
    let mut blamed = BTreeMap::new();
    for failing in failing_names(mesh) {
        if let Some(record) = mesh.edits.iter().find(|record| is_cause(mesh, record, &failing)) {
            blamed.entry(record.epoch).or_insert_with(|| (record, Vec::new())).1.push(failing);
        }
    }
    blamed.into_values().filter_map(|(record, failing)| finding(record, &failing)).collect()
}

/// Whether requests were served until the change and fail since, and it concerns them and is still in force.
fn is_cause(mesh: &MeshSnapshot, record: &EpochRecord, failing: &FailingName<'_>) -> bool {
    let episode = failing.episode;
    let age = mesh.at.since(record.at);
    let is_between = episode.answers_before.is_some_and(|answers| {
        mesh.now.since(answers.first) > age
            && mesh.now.since(answers.last) + PROPAGATION >= age
            && mesh.now.since(episode.since) <= age
    });
    if !is_between || matches!(episode.code.blame(), Blame::Mesh | Blame::Node) {
        return false;
    }
    let providers: BTreeSet<_> =
        failing.targets.iter().filter_map(|name| mesh.catalog.models.get(name)?.provider.as_ref()).collect();
    let concerns = |change: &&Change| match (change, change.id()) {
        (Change::SetOwner(_), _) => false,
        (Change::Put(CatalogObject::Route(route)), _) if route.aliases.contains(failing.name) => true,
        (_, ObjectId::Model(name) | ObjectId::Group(name) | ObjectId::Route(name)) => {
            failing.targets.contains(&name)
        }
        (_, ObjectId::Provider(name)) => providers.contains(&name),
        (_, ObjectId::Tenant(name)) => {
            episode.sample.upstream.is_none() && episode.sample.tenant == Some(name)
        }
        _other => false,
    };
    let is_undone = |change: &Change| match change {
        Change::Put(object) => mesh.catalog.object(&object.id()).as_ref() == Some(object),
        Change::Remove(_) | Change::SetOwner(_) => mesh.catalog.object(&change.id()).is_none(),
    };
    // Many settings can make a request invalid. Few can make an upstream fail valid ones.
    let upstream = episode.sample.upstream.as_ref();
    let is_outage = upstream.is_some_and(|failure| !matches!(failure.status, Some(400 | 413 | 422)));
    let mut in_force = record.back.iter().filter(concerns).filter(|change| !is_undone(change));
    in_force.any(|change| !is_outage || alters_attempts(&mesh.catalog, change))
}

/// Whether `undo` would change where or how requests are sent. Prices and limits, for example, do not.
fn alters_attempts(catalog: &Catalog, undo: &Change) -> bool {
    match (undo, catalog.object(&undo.id())) {
        (Change::Put(CatalogObject::Model(old)), Some(CatalogObject::Model(new))) => {
            old.upstream_name() != new.upstream_name() || !is_called_alike(old, &new)
        }
        (Change::Remove(_), Some(CatalogObject::Model(added))) => !catalog
            .models
            .values()
            .any(|wildcard| wildcard.is_refined_by(&added) && is_called_alike(wildcard, &added)),
        (Change::Put(CatalogObject::Provider(old)), Some(CatalogObject::Provider(mut new))) => {
            new.default_prices.clone_from(&old.default_prices);
            *old != new
        }
        _other => true,
    }
}

fn is_called_alike(old: &Model, new: &Model) -> bool {
    old.provider == new.provider
        && old.replicas == new.replicas
        && old.dialect == new.dialect
        && old.profile == new.profile
        && old.mapping == new.mapping
        && old.request == new.request
        && old.timeouts == new.timeouts
}

fn finding(record: &EpochRecord, failing: &[FailingName<'_>]) -> Option<Finding> {
    let EpochRecord { epoch, by, .. } = record;
    let first = failing.first()?;
    let names = || failing.iter().map(|one| one.name.clone());
    let objects = || record.forward.iter().map(Change::id);
    let targets = || failing.iter().flat_map(|one| &one.targets).cloned();
    let providers =
        objects().filter_map(|id| if let ObjectId::Provider(name) = id { Some(name) } else { None });
    let finding = Finding::new(
        AttentionKind::ConfigChange,
        epoch,
        format!(
            "Requests began to fail with version {epoch} of the configuration, in which {by} changed {}.",
            list(objects())
        ),
        format!("Requests for {} fail.", list(names())),
        "Undo that change, unless this is intended. If it came from files, correct those instead.",
    )
    .critical_if(true)
    .since(record.at)
    .evidence(describe(&first.episode.sample))
    .command(format!("config rollback --change {epoch}"))
    .requests(failed_requests(first.name))
    .harms(names());
    Some(
        finding
            .explains(targets().map(Component::Model))
            .explains(targets().map(Component::Servers))
            .explains(providers.map(Component::Provider)),
    )
}

/// Whether a provider, its model or a route to that has changed since `failed_at`, which makes the failure obsolete.
pub(super) fn is_changed_since(
    mesh: &MeshSnapshot,
    provider: &Name,
    model: Option<&ModelName>,
    failed_at: Mono,
) -> bool {
    let models = with_members(&mesh.catalog, model);
    let later = mesh
        .edits
        .iter()
        .filter(|record| mesh.at.since(record.at) <= mesh.now.since(failed_at) + PROPAGATION);
    // Only its note shows that a change replaced a credential.
    let names_credential = |note: &str| {
        note.contains("credential") && note.split([' ', ',', ';']).any(|word| word == provider.as_str())
    };
    if model.is_none() && later.clone().any(|record| names_credential(&record.note)) {
        return true;
    }
    later.flat_map(|record| &record.back).any(|change| match change {
        Change::Put(CatalogObject::Provider(old)) => old.name == *provider,
        Change::Put(CatalogObject::Model(old)) => models.contains(&old.name),
        Change::Put(CatalogObject::Group(old)) => old.models.iter().any(|name| models.contains(name)),
        Change::Put(CatalogObject::Route(old)) => {
            old.targets.iter().any(|target| models.contains(&target.model))
        }
        Change::Remove(ObjectId::Model(added) | ObjectId::Route(added)) => models.contains(added),
        _other => false,
    })
}
