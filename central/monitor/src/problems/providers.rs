//! Problems of providers and their keys.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{Code, ModelName, Name};
use central_api::{AttentionKind, KeyRow};
use upstream::TripReason;
use wire::regions::{FailureSample, OutcomeSubject, SilentModel};

use super::changes::is_changed_since;
use super::failures::{FailingName, describe, failing_names, list};
use super::{Component, Finding};
use crate::live::MeshSnapshot;

/// A shorter silence of a hosted model is no problem.
const MIN_SILENCE: Duration = Duration::from_secs(15);
/// Failures in a row that show a model to be missing. A single request can also name a missing endpoint.
const MIN_MISSES: u32 = 3;
/// Empty answers in a row that are a problem. Fewer are legal, whatever their share.
const MIN_EMPTY_ANSWERS: u32 = 5;
/// Words with which providers reject the key of an account without credit.
const CREDIT_WORDS: [&str; 5] = ["credit", "balance", "billing", "usage limit", "key limit"];
const NO_FAILURES: &str = "No requests fail now: failover hides it, or none arrive.";

pub(super) fn find(mesh: &MeshSnapshot) -> Vec<Finding> {
    let failing = failing_names(mesh);
    let mut findings = keys(mesh, &failing);
    let mut faults: BTreeMap<&Name, Vec<(&ModelName, &FailureSample)>> = BTreeMap::new();
    for (subject, episode) in mesh.reports.outcomes.episodes() {
        let OutcomeSubject::Hosted { provider, model } = subject else { continue };
        let sample = &episode.sample;
        let Some(upstream) = sample.upstream.as_ref().filter(|upstream| !upstream.is_of_key) else {
            continue;
        };
        if episode.failed_percent().is_none()
            || (is_empty_answer(sample) && episode.failures_in_a_row < MIN_EMPTY_ANSWERS)
            || is_changed_since(mesh, provider, Some(model), episode.failed_at)
        {
            continue;
        }
        // Clients can send a wildcard any name, and their own accounts may lack any model.
        let is_own_account = mesh.catalog.providers.get(provider).is_some_and(|one| !one.auth.is_client());
        let is_known = || episode.answers_before.is_some() || is_configured(mesh, model);
        if sample.code != Code::UpstreamError || !matches!(upstream.status, Some(400..=404 | 410)) {
            faults.entry(provider).or_default().push((model, sample));
        } else if episode.failures_in_a_row >= MIN_MISSES && is_own_account && is_known() {
            findings.push(retired(provider, model, sample).with_failures(&failing, &[model]));
        }
    }
    for (provider, silent) in silent_models(mesh).into_iter().filter(|(name, _)| !faults.contains_key(name)) {
        let models: Vec<_> = silent.iter().map(|one| &one.model).collect();
        let stuck: Vec<_> =
            silent.iter().filter(|one| !one.has_failover).map(|one| one.model.clone()).collect();
        let seconds = silent.iter().map(|one| one.silent_s).max().unwrap_or_default();
        let mut finding =
            outage(provider, &models, Code::UpstreamTimeout).evidence(format!("No answer for {seconds} s."));
        finding.item.effect = match stuck.is_empty() {
            true => "Failover sends new requests to other targets.".to_owned(),
            false => format!("Requests for {} wait until they time out.", list(&stuck)),
        };
        findings.push(finding.critical_if(!stuck.is_empty()).harms(stuck));
    }
    for (provider, faults) in faults {
        let models: Vec<_> = faults.iter().map(|(model, _sample)| *model).collect();
        findings.extend(faults.first().map(|(_model, sample)| {
            let mut finding = outage(provider, &models, sample.code).evidence(describe(sample));
            if is_empty_answer(sample) {
                finding.item.effect =
                    "Requests that have no other target get answers without content.".to_owned();
            }
            finding.with_failures(&failing, &models)
        }));
    }
    findings
}

fn is_empty_answer(sample: &FailureSample) -> bool {
    sample.upstream.as_ref().is_some_and(|upstream| upstream.message == TripReason::Empty.as_str())
}

fn is_configured(mesh: &MeshSnapshot, model: &ModelName) -> bool {
    mesh.catalog.models.contains_key(model) || mesh.catalog.wildcard_targets().contains(model)
}

/// The models from which no edge has had an answer since one of them noticed the silence, by provider.
fn silent_models(mesh: &MeshSnapshot) -> BTreeMap<&Name, Vec<&SilentModel>> {
    let mut all: BTreeMap<_, Vec<_>> = BTreeMap::new();
    let reports = mesh.edges.keys().filter_map(|edge| mesh.current(edge)?.latest.targets.as_ref());
    for silent in reports.flat_map(|report| &report.silent) {
        let subject =
            OutcomeSubject::Hosted { provider: silent.provider.clone(), model: silent.model.clone() };
        let silence = Duration::from_secs(silent.silent_s);
        let last_answer = mesh.reports.outcomes.last_answer(&subject);
        // An answer counts at its end, so that of an earlier request can fall into the silence.
        let is_answered = last_answer.is_some_and(|at| mesh.now.since(at) + MIN_SILENCE < silence);
        if silence >= MIN_SILENCE && !is_answered && mesh.catalog.providers.contains_key(&silent.provider) {
            all.entry(&silent.provider).or_default().push(silent);
        }
    }
    all
}

pub(super) fn outage(provider: &Name, models: &[&ModelName], code: Code) -> Finding {
    const WAIT: &str =
        "Check the provider's status page. A route with a second target keeps requests served.";
    let (fault, fix) = match code {
        Code::UpstreamRateLimited => (
            "rate-limits",
            "Raise the account's rate limits, add a key of another account, or give the route a second target.",
        ),
        Code::UpstreamUnreachable => (
            "cannot be reached by",
            "Check its `base_url` and status page, and DNS, the firewall and the proxy of the nodes that call it.",
        ),
        Code::UpstreamTimeout => ("does not answer", WAIT),
        _other => ("fails", WAIT),
    };
    let cause = format!("Provider {provider} {fault} requests for {}.", list(models));
    let models = models.iter().copied().cloned();
    // A change of one model does not explain the failures of several.
    let only = models.clone().take(usize::from(models.len() == 1));
    Finding::new(AttentionKind::ProviderFailing, provider, cause, NO_FAILURES, fix)
        .requests(format!("provider:{provider}"))
        .depends_on(only.map(Component::Servers).chain([Component::Provider(provider.clone())]))
        .explains(models.map(Component::Model))
        .explains((code == Code::UpstreamUnreachable).then(|| Component::Provider(provider.clone())))
}

fn retired(provider: &Name, model: &ModelName, sample: &FailureSample) -> Finding {
    let cause = format!(
        "Provider {provider} does not have the model {model}: it is retired, misnamed, or closed to this account."
    );
    let fix = "Move its routes and clients to a current model, or correct its `upstream_model` or the provider's `base_url`.";
    Finding::new(AttentionKind::ModelRetired, model, cause, NO_FAILURES, fix)
        .evidence(describe(sample))
        .depends_on([Component::Provider(provider.clone()), Component::Servers(model.clone())])
        .explains([Component::Model(model.clone())])
}

/// One finding per key. Edges know the provider's message, and central nodes what stays suspended without requests.
fn keys(mesh: &MeshSnapshot, failing: &[FailingName<'_>]) -> Vec<Finding> {
    let suspended = || mesh.checks.members.iter().flat_map(|check| &check.suspended_keys);
    let mut rejected = BTreeMap::new();
    let mut findings = Vec::new();
    for row in suspended() {
        // A member that relays no more requests never learns that a key works again.
        let subject = OutcomeSubject::Key { provider: row.provider.clone(), key: row.key.clone() };
        if row.suspended_ms.is_some() && mesh.reports.outcomes.last_answer(&subject).is_none() {
            rejected.insert((&row.provider, &row.key), None);
        } else if row.suspended_ms.is_some_and(|ms| ms > 0) && serves_elsewhere(mesh, &row.provider, &row.key)
        {
            findings.push(refused_machine(row));
        }
        let denied = row.models.iter().filter(|one| one.suspended_ms.is_some_and(|ms| ms > 0));
        for model in denied.map(|one| &one.model).filter(|model| is_configured(mesh, model)) {
            let cause = format!("Provider {} rejects the key {} for {model}.", row.provider, row.key);
            let fix = "Give the key access to the model at the provider.";
            let finding = Finding::new(AttentionKind::KeySuspended, &row.provider, cause, NO_FAILURES, fix);
            findings.push(
                finding
                    .instance(&format!("{} {model}", row.key))
                    .with_failures(failing, &[model])
                    .depends_on([Component::Model(model.clone())]),
            );
        }
    }
    for (subject, episode) in mesh.reports.outcomes.episodes() {
        if let OutcomeSubject::Key { provider, key } = subject
            && episode.answers_in_a_row == 0
            && !serves_elsewhere(mesh, provider, key)
            && (!is_changed_since(mesh, provider, None, episode.failed_at)
                || suspended()
                    .any(|row| row.provider == *provider && row.key == *key && row.suspended_ms.is_some()))
        {
            rejected.insert((provider, key), Some(&episode.sample));
        }
    }
    rejected.retain(|(provider, _key), _sample| mesh.catalog.providers.contains_key(*provider));
    for ((provider, key), sample) in rejected {
        let hosted = mesh.catalog.models.values().filter(|model| model.provider.as_ref() == Some(provider));
        let models: Vec<_> = hosted.map(|model| &model.name).collect();
        let finding = rejected_key(provider, key, sample).with_failures(failing, &models);
        findings.push(finding.explains(models.into_iter().cloned().map(Component::Model)));
    }
    findings
}

/// Whether only some members have suspended a key, and it has answered since it last failed.
fn serves_elsewhere(mesh: &MeshSnapshot, provider: &Name, key: &Name) -> bool {
    let subject = OutcomeSubject::Key { provider: provider.clone(), key: key.clone() };
    let outcomes = &mesh.reports.outcomes;
    let failed_at = outcomes
        .episodes()
        .find(|(known, _episode)| **known == subject)
        .map(|(_, episode)| episode.failed_at);
    let is_partial = mesh.checks.members.as_ref().is_some_and(|check| {
        let rows = check.suspended_keys.iter().filter(|row| (&row.provider, &row.key) == (provider, key));
        (1..check.reachable.len()).contains(&rows.filter(|row| row.suspended_ms.is_some()).count())
    });
    is_partial && outcomes.last_answer(&subject).is_some_and(|at| failed_at.is_none_or(|failed| at >= failed))
}

fn refused_machine(KeyRow { provider, node, .. }: &KeyRow) -> Finding {
    let cause = format!(
        "Provider {provider} refuses the requests of {node}, and accepts the same key from other machines."
    );
    let fix = "Allow that machine's address or country at the provider, or give the provider a `proxy`.";
    Finding::new(AttentionKind::KeySuspended, provider, cause, "Other machines relay its requests.", fix)
        .instance(node)
        .depends_on([Component::Provider(provider.clone())])
}

fn rejected_key(provider: &Name, key: &Name, sample: Option<&FailureSample>) -> Finding {
    let (cause, fix) = if sample.is_some_and(lacks_credit) {
        (
            format!("The account of the key {key} at provider {provider} has no credit or quota left."),
            "Add credit, or raise the account's limit, at the provider. The key then returns by itself."
                .to_owned(),
        )
    } else {
        (
            format!("Provider {provider} rejects the key {key}."),
            format!(
                "Create a new key at the provider, and set it with `portolan providers edit {provider} --key-env VARIABLE`."
            ),
        )
    };
    let mut finding = Finding::new(AttentionKind::KeySuspended, provider, cause, NO_FAILURES, fix);
    finding.item.detail = sample.map(describe);
    finding.instance(key).depends_on([Component::Provider(provider.clone())])
}

fn lacks_credit(sample: &FailureSample) -> bool {
    sample.code == Code::UpstreamRateLimited
        || sample.upstream.as_ref().is_some_and(|upstream| {
            let message = upstream.message.to_lowercase();
            upstream.status == Some(402) || CREDIT_WORDS.iter().any(|word| message.contains(word))
        })
}
