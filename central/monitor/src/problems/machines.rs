//! Problems of running nodes: disks, clocks, certificates, and whatever else a member finds by itself.

use std::time::Duration;

use base::{Name, WallMs};
use central_api::{AttentionKind, CertificateRow, MemberProblem};
use wire::control::CertificateExpiries;

use super::finding::{Component, Finding};
use super::nodes::{ELECTION_TIME, RESTART_TIME, do_most_voters_answer, is_majority_lost};
use crate::live::MeshSnapshot;

/// A certificate that expires sooner is a warning.
const EXPIRY_WARNING: Duration = Duration::from_secs(14 * 86_400);
/// A certificate that expires sooner is critical.
const EXPIRY_CRITICAL: Duration = Duration::from_secs(2 * 86_400);

pub(super) fn find(mesh: &MeshSnapshot) -> Vec<Finding> {
    let mut findings: Vec<_> =
        mesh.certificates.iter().filter_map(|row| ordered_certificate(row, mesh.at)).collect();
    let Some(check) = &mesh.checks.members else { return findings };
    for (member, store) in &check.stores {
        let Some(why) = &store.refusal else { continue };
        let is_full = store.disk.is_some_and(|disk| disk.full_in_s == Some(0));
        let state = if is_full { "is full" } else { "fails" };
        let finding = Finding::new(
            AttentionKind::Storage,
            member,
            format!("The disk of {member} {state}, so its usage store takes no receipts."),
            "Receipts wait at the edges until a majority of the stores takes them.",
            "Add or free disk space, or lower `max_mib` in [usage].",
        );
        findings.push(of_disk(mesh, member, finding.evidence(why).command("nodes storage show")));
    }
    for (edge, health) in &check.edges {
        findings.extend(certificates(mesh, edge, &health.certificates));
        if health.disk.is_some_and(|disk| disk.full_in_s == Some(0)) {
            let cause = format!("The disk of {edge} is full.");
            let effect = "The edge refuses requests under strict budgets once it cannot write.";
            let finding =
                Finding::new(AttentionKind::Storage, edge, cause, effect, "Add or free disk space.");
            findings.push(of_disk(mesh, edge, finding.command("nodes storage show")));
        }
    }
    for (member, found) in &check.findings {
        findings.extend(certificates(mesh, member, &found.certificates));
        findings.extend(found.problems.iter().map(|problem| reported(mesh, member, problem)));
    }
    if check.has_lost_receipts {
        let finding = Finding::new(
            AttentionKind::Storage,
            &mesh.mesh,
            "Some receipts are lost.",
            "Reports of their period fail.",
            "Look at the gaps, then run `portolan nodes storage accept-gaps`.",
        );
        findings.push(finding.instance("gaps").command("nodes storage show"));
    }
    findings
}

fn reported(mesh: &MeshSnapshot, member: &Name, problem: &MemberProblem) -> Finding {
    let MemberProblem { kind, message, fix, about, effect } = problem;
    let finding = |subject: &Name| Finding::new(*kind, subject, format!("{message}."), effect, fix);
    match (kind, about) {
        (AttentionKind::Storage, Some(node)) => of_disk(mesh, node, finding(node)),
        (AttentionKind::Clock, Some(node)) => once_per_machine(mesh, node, finding(node)),
        (AttentionKind::Clock, None) => finding(&mesh.mesh).instance("ledger"),
        (AttentionKind::MemberUnreachable, Some(node)) => {
            finding(node).instance("join").explains([Component::Node(node.clone())])
        }
        (AttentionKind::ProviderUnreachable, Some(provider)) => {
            finding(member).instance(provider).depends_on([Component::Provider(provider.clone())])
        }
        (AttentionKind::MemberLagging, _) => finding(member)
            .open_after(RESTART_TIME)
            .depends_on([Component::Majority, Component::Node(member.clone())])
            .depends_on(mesh.nodes.get(member).map(|node| Component::Link(node.region.clone()))),
        _other => finding(member).instance(fix),
    }
}

fn of_disk(mesh: &MeshSnapshot, node: &Name, finding: Finding) -> Finding {
    let mut finding = once_per_machine(mesh, node, finding).explains([Component::Node(node.clone())]);
    if mesh.edges.contains_key(node) {
        return finding.critical_if(true);
    }
    if !is_majority_lost(mesh) || !do_most_voters_answer(mesh) {
        return finding;
    }
    "Central has no majority without it, so changes are refused and strict budgets run out of credit."
        .clone_into(&mut finding.item.effect);
    finding.critical_if(true).open_after(ELECTION_TIME).explains([Component::Log, Component::Majority])
}

/// The member and the edge of one machine report the same fault.
fn once_per_machine(mesh: &MeshSnapshot, node: &Name, finding: Finding) -> Finding {
    let shared_as = mesh.nodes.get(node).map(|node| format!("{} {}", node.region, node.mesh.ip()));
    Finding { shared_as, ..finding }
}

fn certificates(mesh: &MeshSnapshot, node: &Name, expiries: &CertificateExpiries) -> Vec<Finding> {
    let expiring = |what: &str, expires: WallMs, effect: &str, fix: &str| {
        let cause = format!("The {what} of {node} {}.", expiry(expires, mesh.at));
        let finding = Finding::new(AttentionKind::Certificate, node, cause, effect, fix);
        finding.instance(what).critical_if(expires.since(mesh.at) < EXPIRY_CRITICAL)
    };
    let (warning, fix) = match mesh.node_validity {
        // Nodes renew at half of the validity.
        Some(validity) => (
            EXPIRY_WARNING.min(validity / 4),
            "See the node's log for why it is not renewed. No certificate outlasts its CA.",
        ),
        None => {
            (EXPIRY_WARNING, "Issue another with `portolan nodes pki issue`, and replace the node's files.")
        }
    };
    let mut findings = Vec::new();
    if let Some(expires) = expiries.node.filter(|expires| expires.since(mesh.at) < warning) {
        findings.push(expiring(
            "certificate",
            expires,
            "After its expiry, other nodes refuse this one.",
            fix,
        ));
    }
    if let Some((expires, file)) = &expiries.listener
        && expires.since(mesh.at) < EXPIRY_WARNING
    {
        let fix = format!("Renew {file}. The node reads it again without a restart.");
        findings.push(expiring(
            "listener certificate",
            *expires,
            "After its expiry, clients refuse to connect.",
            &fix,
        ));
    }
    findings
}

fn ordered_certificate(row: &CertificateRow, now: WallMs) -> Option<Finding> {
    if matches!(row.state.as_str(), "valid" | "ordering") {
        return None;
    }
    let state = row.expires.map_or_else(
        || "cannot be issued".to_owned(),
        |expires| format!("is not renewed, and {}", expiry(expires, now)),
    );
    let finding = Finding::new(
        AttentionKind::Certificate,
        &row.name,
        format!("The listener certificate {} {state}.", row.name),
        format!("Without it, clients cannot connect to {}.", row.domains.join(", ")),
        "Check that the CA can validate its domains; see docs/operate/certificates.md#renewal-and-failures.",
    );
    let is_urgent = row.expires.is_none_or(|expires| expires.since(now) < EXPIRY_CRITICAL);
    Some(finding.evidence(row.error.clone().unwrap_or_default()).critical_if(is_urgent))
}

fn expiry(expires: WallMs, now: WallMs) -> String {
    match expires.since(now).as_secs().div_ceil(3_600) {
        0 => "has expired".to_owned(),
        hours @ 1..=48 => format!("expires within {hours} h"),
        hours => format!("expires within {} days", hours.div_ceil(24)),
    }
}
