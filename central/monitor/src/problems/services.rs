//! Problems of what the mesh uses beside models: configuration files, Vault, ClickHouse, buckets and DNS.

use std::collections::BTreeSet;
use std::time::Duration;

use base::{Name, RegionName};
use central_api::AttentionKind;
use central_services::config_health::ConfigProblems;
use wire::stored::BucketStatus;

use super::finding::{Component, Finding, joined};
use super::nodes::{RESTART_TIME, is_drained};
use crate::live::MeshSnapshot;

pub(super) fn find(mesh: &MeshSnapshot) -> Vec<Finding> {
    let members = || mesh.checks.members.iter().flat_map(|check| &check.findings);
    let mut findings = configuration(&mesh.node, &mesh.config_problems);
    for (member, found) in members().filter(|(member, _found)| **member != mesh.node) {
        findings.extend(configuration(member, &found.configuration));
    }
    let export_failure = members().find_map(|(_member, found)| found.export_failure.as_ref());
    findings.extend(mesh.usage_failure.as_ref().or(export_failure).map(|why| {
        Finding::new(
            AttentionKind::UsageNotPublished,
            &mesh.mesh,
            "Usage cannot be written to ClickHouse.",
            "Requests are served. Their receipts wait, so ClickHouse lacks the latest usage.",
            "Check ClickHouse, and central's settings for it; see docs/operate/clickhouse.md#failures.",
        )
        .evidence(why)
        .depends_on([Component::Majority])
    }));
    for region in mesh.region_names() {
        findings.extend(bucket(mesh, region));
        findings.extend(missing_from_dns(mesh, region));
    }
    findings.extend(dns_advice(mesh));
    findings
}

fn configuration(node: &Name, problems: &ConfigProblems) -> Vec<Finding> {
    let rows = [
        (
            AttentionKind::FilesNotApplied,
            &problems.files,
            "The configuration files are not applied.".to_owned(),
            "The last configuration serves.",
            "Correct the files and reload, or remove the cause; the gateway then applies them within a minute.",
        ),
        (
            AttentionKind::VaultFailing,
            &problems.vault,
            "Credentials cannot be read from Vault.".to_owned(),
            "Their last versions stay in use.",
            "Check Vault, and the [vault] settings of central.",
        ),
        (
            AttentionKind::IntegrationUnusable,
            &problems.integrations,
            format!("Central node {node} cannot use an integration."),
            "The integration pauses while that node leads.",
            "Correct the integration, or the node's central.toml.",
        ),
    ];
    let findings = rows.into_iter().filter_map(|(kind, why, cause, effect, fix)| {
        let finding = Finding::new(kind, node, cause, effect, fix).evidence(why.as_ref()?);
        Some(finding.critical_if(kind == AttentionKind::FilesNotApplied).open_after(Duration::ZERO))
    });
    findings.collect()
}

fn bucket(mesh: &MeshSnapshot, region: &RegionName) -> Option<Finding> {
    let errors = mesh.edges_in(region).into_iter().filter_map(|edge| {
        let bucket = mesh.current(edge)?.latest.bucket.as_ref()?;
        Some(format!("{edge} cannot use the bucket {}: {}", bucket.url, bucket.error.as_ref()?))
    });
    let evidence = joined(errors, "\n");
    (!evidence.is_empty()).then(|| {
        let cause = format!("In {region}, the bucket is unavailable.");
        let effect = "Requests there that use files, batches or stored responses may fail.";
        Finding::new(AttentionKind::Bucket, region, cause, effect, BucketStatus::FIX).evidence(evidence)
    })
}

fn missing_from_dns(mesh: &MeshSnapshot, region: &RegionName) -> Option<Finding> {
    let edges = mesh.edges_in(region);
    let mut evidence = BTreeSet::new();
    for (server, report) in mesh.checks.dns.iter() {
        if report.answers.as_ref().is_some_and(|up| edges.iter().all(|edge| !up.contains(*edge))) {
            evidence.insert(format!("The name server {server} answers with no edge of {region}."));
        }
    }
    // No edge is in the answers before the zone has its certificate.
    let is_zone = |name: &Name| mesh.catalog.dns_zones.values().any(|zone| zone.name == *name);
    let is_new = mesh.certificates.iter().any(|row| row.expires.is_none() && is_zone(&row.name));
    if evidence.is_empty() || is_new || edges.is_empty() || is_drained(mesh, region) {
        return None;
    }
    let mut fix = "check that its edges are ready, and have a public address and TLS";
    for (reporter, report) in mesh.checks.dns.iter() {
        for problem in &report.problems {
            if edges.iter().any(|edge| *edge == reporter || problem.message.starts_with(&format!("{edge} ")))
            {
                evidence.insert(problem.message.clone());
                fix = &problem.fix;
            }
        }
    }
    let finding = Finding::new(
        AttentionKind::Dns,
        region,
        format!("Region {region} serves, but is missing from DNS."),
        "Its clients are sent to other regions.",
        format!("To bring an edge back, {fix}."),
    );
    let finding = finding
        .evidence(joined(&evidence, "\n"))
        .explains(evidence.into_iter().map(Component::Dns))
        .command("dns status")
        .open_after(RESTART_TIME);
    let nodes = edges.into_iter().cloned().map(Component::Node);
    Some(finding.depends_on(nodes).depends_on([
        Component::Majority,
        Component::Link(region.clone()),
        Component::Region(region.clone()),
    ]))
}

/// The edges' DNS notices, unless they are the evidence of a missing region.
fn dns_advice(mesh: &MeshSnapshot) -> impl Iterator<Item = Finding> {
    let problems = mesh.checks.dns.values().flat_map(|report| &report.problems);
    problems.map(|problem| {
        let cause = format!("GeoDNS: {}.", problem.message);
        let effect = "Clients may not reach their nearest edge.";
        let finding = Finding::new(
            AttentionKind::Dns,
            &mesh.mesh,
            cause,
            effect,
            format!("To correct it, {}.", problem.fix),
        );
        finding.instance(&problem.message).notice().depends_on([Component::Dns(problem.message.clone())])
    })
}
