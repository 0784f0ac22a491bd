//! Problems of model servers, and failing requests that nothing else explains.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{Blame, Code, ModelName, Name, RegionName};
use central_api::AttentionKind;
use upstream::TripReason;
use wire::regions::{ReplicaProblemKind, SiteName};

use super::failures::{FailingName, describe, failed_requests, failing_names, list, with_members};
use super::providers::outage;
use super::{Component, Finding, shell_word};
use crate::live::MeshSnapshot;
use crate::live::models::has_no_ready_replica;

/// A queue is a problem once it has not been empty for this long.
const STANDING_QUEUE: Duration = Duration::from_secs(30);

/// A fault of a replica. Each hides the later ones at the same replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum ReplicaFault {
    Check(ReplicaProblemKind),
    Silent,
    Ejected,
    Slow,
    /// The replica still serves its model.
    Auxiliary(ReplicaProblemKind),
}

/// The faulty replicas of each model in each region, with their evidence.
type ReplicaFaults<'a> =
    BTreeMap<(&'a ModelName, &'a RegionName), BTreeMap<&'a Name, (ReplicaFault, String)>>;

pub(super) fn find(mesh: &MeshSnapshot) -> Vec<Finding> {
    let failing = failing_names(mesh);
    let mut findings = replicas(mesh, &failing);
    findings.extend(latches(mesh, &failing));
    findings.extend(overloaded(mesh, &failing));
    findings.extend(failing.iter().filter_map(|one| unexplained(mesh, one)));
    // A placed model may have no replica by design.
    for model in mesh.catalog.models.values().filter(|model| model.serving.placement.is_none()) {
        let name = &model.name;
        if mesh.has_listened() && has_no_ready_replica(mesh, model) {
            let cause = format!("No server of {name} is ready.");
            let finding = Finding::new(
                AttentionKind::ModelDown,
                name,
                cause,
                unserved(name),
                "Start its server, or correct its address.",
            );
            findings.push(
                finding.critical_if(true).harms([name.clone()]).depends_on([Component::Model(name.clone())]),
            );
        }
    }
    findings
}

fn unserved(model: &ModelName) -> String {
    format!("Requests for {model} fail, unless failover finds another model.")
}

fn replica_faults(mesh: &MeshSnapshot) -> ReplicaFaults<'_> {
    let mut all = ReplicaFaults::new();
    for (name, edge) in &mesh.edges {
        let Some(report) = mesh.current(name).map(|reports| &reports.latest) else { continue };
        let checks = report.problems.iter().map(|one| {
            let fault = match one.kind {
                ReplicaProblemKind::Dns | ReplicaProblemKind::Probe => ReplicaFault::Check(one.kind),
                ReplicaProblemKind::Adapter | ReplicaProblemKind::Metrics => {
                    ReplicaFault::Auxiliary(one.kind)
                }
            };
            (&one.model, &one.replica, (fault, one.message.clone()))
        });
        let outages = report.outages.iter().map(|one| {
            let reason = one.reason.as_deref().unwrap_or("it keeps failing");
            let is_slow = [TripReason::Slow, TripReason::Outlier].map(TripReason::as_str).contains(&reason);
            (
                &one.model,
                &one.replica,
                (if is_slow { ReplicaFault::Slow } else { ReplicaFault::Ejected }, reason.to_owned()),
            )
        });
        let delays = report.targets.iter().flat_map(|targets| &targets.delays).map(|one| {
            let seconds = f64::from(one.delay_ms) / 1_000.0;
            let found = match one.is_silent {
                true => (ReplicaFault::Silent, format!("No answer for {seconds:.0} s.")),
                false => (ReplicaFault::Slow, format!("Its last answer took {seconds:.1} s.")),
            };
            (&one.model, &one.replica, found)
        });
        for (model, replica, found) in checks.chain(outages).chain(delays) {
            let replicas = all.entry((model, &edge.region)).or_default();
            if replicas.get(replica).is_none_or(|known| found < *known) {
                replicas.insert(replica, found);
            }
        }
    }
    all
}

/// One finding for each model and region, on the gravest fault there.
fn replicas(mesh: &MeshSnapshot, failing: &[FailingName<'_>]) -> Vec<Finding> {
    let faults = replica_faults(mesh);
    let mut findings = Vec::new();
    for (&(name, region), replicas) in &faults {
        let Some((model, (fault, evidence))) = mesh.catalog.models.get(name).zip(replicas.values().min())
        else {
            continue;
        };
        let (kind, predicate, fix) = fault.describe();
        let names = list(replicas.iter().filter(|(_, found)| found.0 == *fault).map(|(replica, _)| replica));
        let cause = format!("In {region}, replica {names} of {name} {predicate}.");
        let is_slow = *fault == ReplicaFault::Slow;
        let better = upstream::planned_replicas(model).filter(|one| {
            let found = faults.get(&(name, &one.region)).and_then(|all| all.get(&one.name));
            found.is_none_or(|found| found.0 > ReplicaFault::Ejected.max(*fault))
                && !mesh.current_in(&one.region).is_empty()
        });
        let others = list(
            better.map(|one| one.region.to_string()).chain(model.provider.as_ref().map(Name::to_string)),
        );
        let effect = match fault {
            ReplicaFault::Auxiliary(ReplicaProblemKind::Adapter) => {
                "The replica gets no requests for that adapter.".to_owned()
            }
            ReplicaFault::Auxiliary(_) => {
                "Requests are served, and balanced without the server's load.".to_owned()
            }
            _ if !others.is_empty() => format!(
                "Failover sends its requests to other servers in {others}, where their residency allows."
            ),
            ReplicaFault::Slow => format!("Requests for {name} take longer."),
            _out => unserved(name),
        };
        let (subject, instance) =
            if is_slow { (name.as_str(), region.as_str()) } else { (region.as_str(), name.as_str()) };
        let mut finding = Finding::new(kind, subject, cause, effect, fix)
            .instance(instance)
            .evidence(evidence)
            .requests(format!("model:{name}"))
            .depends_on([Component::Servers(name.clone())]);
        if !matches!(fault, ReplicaFault::Auxiliary(_)) {
            finding = finding
                .critical_if(others.is_empty() && !is_slow)
                .harms(others.is_empty().then(|| name.clone()))
                .with_failures(failing, &[name])
                .explains([Component::Model(name.clone())]);
        }
        findings.push(finding);
    }
    findings
}

impl ReplicaFault {
    /// The kind of problem, a predicate of the replica, and the fix.
    const fn describe(self) -> (AttentionKind, &'static str, &'static str) {
        match self {
            Self::Check(kind) | Self::Auxiliary(kind) => {
                (AttentionKind::Replica, kind.describe(), kind.fix())
            }
            Self::Silent => (
                AttentionKind::Replica,
                "accepts requests and does not answer",
                "Check the server's log and queue, and restart it if it hangs.",
            ),
            Self::Ejected => (
                AttentionKind::Replica,
                "is ejected",
                "Check the server's log. It returns by itself once it answers.",
            ),
            Self::Slow => (
                AttentionKind::ModelSlow,
                "is slow",
                "Check the server's GPUs and load. If this speed is normal, raise the model's `serving.slow_ms`.",
            ),
        }
    }
}

fn latches(mesh: &MeshSnapshot, failing: &[FailingName<'_>]) -> Vec<Finding> {
    let findings = mesh.agreed.latches.iter().map(|(latch, (cause, _since))| {
        let cause = format!("A cordon ({}) keeps {latch} out of service.", cause.as_str());
        let region = if let SiteName::Region(region) = &latch.site { Some(region.clone()) } else { None };
        Finding::new(
            AttentionKind::Latch,
            &latch.site,
            cause,
            "Only other targets get its requests.",
            "Correct the cause, then return it to service.",
        )
        .instance(latch)
        .open_after(Duration::ZERO)
        .command(format!("regions resume {} --model {}", latch.site, shell_word(&latch.model)))
        .with_failures(failing, &[&latch.model])
        .explains([Component::Model(latch.model.clone())])
        .depends_on(region.map(Component::Region))
    });
    findings.collect()
}

fn is_overload(failing: &FailingName<'_>) -> bool {
    matches!(failing.episode.code, Code::ModelOverloaded | Code::QueueFull | Code::UpstreamRateLimited)
}

/// The models that refuse requests for lack of capacity, or have a standing queue.
fn overloaded(mesh: &MeshSnapshot, failing: &[FailingName<'_>]) -> Vec<Finding> {
    let finding = |model: &ModelName, evidence: String| {
        let cause = format!("Model {model} is overloaded.");
        let fix = if sole_provider(mesh, model).is_some() {
            "Raise the limits of the model or its provider's keys, add a second target, or limit the busiest tenant."
        } else {
            "Add replicas, raise their `concurrency` if the servers have room, or limit the busiest tenant."
        };
        Finding::new(AttentionKind::ModelOverloaded, model, cause, "Its requests wait for a free slot.", fix)
            .evidence(evidence)
            .requests(format!("model:{model}"))
            .harms([model.clone()])
            .depends_on(dependencies(mesh, model))
    };
    let mut all = BTreeMap::new();
    for edge in mesh.edges.keys() {
        let report = mesh.current(edge).and_then(|reports| reports.latest.targets.as_ref());
        for (model, queued) in report.into_iter().flat_map(|report| &report.queued) {
            all.insert(
                model,
                finding(model, format!("{queued} requests are queued at {edge}.")).open_after(STANDING_QUEUE),
            );
        }
    }
    for one in failing.iter().filter(|one| is_overload(one) && one.episode.failed_percent().is_some()) {
        let sample = &one.episode.sample;
        let model = sample.model.as_ref().unwrap_or(one.name);
        // A provider's own refusal is one problem, whether requests or attempts show it.
        let is_of_upstream = sample.upstream.as_ref().is_some_and(|upstream| !upstream.is_of_key);
        let found = match sole_provider(mesh, model) {
            Some(provider) if is_of_upstream => {
                outage(provider, &[model], sample.code).evidence(describe(sample))
            }
            _own_limit => finding(model, describe(sample)),
        };
        let found = found.with_failures(failing, &[model]);
        all.insert(model, found.depends_on(one.targets.iter().cloned().map(Component::Model)));
    }
    all.into_values().collect()
}

/// The provider of a model, or of its wildcard, that has no replicas.
fn sole_provider<'a>(mesh: &'a MeshSnapshot, name: &ModelName) -> Option<&'a Name> {
    let models = &mesh.catalog.models;
    let names = with_members(&mesh.catalog, [name]);
    let wildcard = names.iter().find(|one| one.wildcard_prefix().is_some());
    let model = models.get(name).or_else(|| models.get(wildcard?))?;
    model.provider.as_ref().filter(|_provider| model.replicas.is_empty())
}

fn unexplained(mesh: &MeshSnapshot, failing: &FailingName<'_>) -> Option<Finding> {
    let FailingName { name, episode, .. } = *failing;
    // Clients can send a wildcard any name.
    let is_known = episode.answers_before.is_some()
        || failing.route.is_some()
        || mesh.catalog.models.contains_key(name)
        || mesh.catalog.groups.contains_key(name);
    let percent = episode.failed_percent().filter(|_| is_known && !is_overload(failing))?;
    let mut causes: Vec<_> = failing.targets.iter().flat_map(|model| dependencies(mesh, model)).collect();
    if episode.sample.upstream.is_none() || episode.code.blame() != Blame::Upstream {
        causes.extend([Component::Majority, Component::Node(episode.edge.clone())]);
        causes.extend(mesh.edges.get(&episode.edge).map(|edge| Component::Link(edge.region.clone())));
    }
    let cause = format!("Requests for {name} fail.");
    let effect = format!("{percent:.0} % of its recent requests got an error.");
    let query = failed_requests(name);
    let terms: Vec<_> = query.split(' ').map(shell_word).collect();
    let finding = Finding::new(
        AttentionKind::ModelFailing,
        name,
        cause,
        effect,
        "Open a failed request to see the cause.",
    )
    .evidence(describe(&episode.sample))
    .command(format!("requests list {}", terms.join(" ")));
    Some(finding.requests(query).harms([name.clone()]).depends_on(causes))
}

/// The components that the requests for a model need.
fn dependencies(mesh: &MeshSnapshot, name: &ModelName) -> Vec<Component> {
    let model = mesh.catalog.models.get(name);
    let regions =
        model.into_iter().flat_map(|model| &model.replicas).map(|one| Component::Region(one.region.clone()));
    let provider = model.and_then(|model| model.provider.clone()).map(Component::Provider);
    regions.chain(provider).chain([Component::Model(name.clone())]).collect()
}
