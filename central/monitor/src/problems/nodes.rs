//! Problems of silence: a lost majority, region or node, and cut links.
//!
//! Every node says whom it does not hear. A node that some other hears is running, so its silence is a cut link.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base::{Name, RegionName};
use central_api::AttentionKind;
use wire::control::NodeAddr;

use super::finding::{Component, Finding, joined};
use crate::live::snapshot::is_lost;
use crate::live::{MeshSnapshot, topology};

/// The time that a node has for a restart.
pub(super) const RESTART_TIME: Duration = Duration::from_secs(30);
/// The time that an election has, after the seconds that it takes to miss the majority.
pub(super) const ELECTION_TIME: Duration = Duration::from_secs(5);
/// The time in which all nodes notice a loss or a return.
const NOTICE_TIME: Duration = Duration::from_secs(15);
/// A report that is missing for less may be late because its edge is busy.
const MAX_REPORT_DELAY: Duration = Duration::from_secs(10);

/// The nodes that this one hears, each with those that it does not hear.
struct Witnesses<'a> {
    mesh: &'a MeshSnapshot,
    silent: BTreeMap<&'a Name, &'a BTreeSet<Name>>,
}

pub(super) fn find(mesh: &MeshSnapshot) -> Vec<Finding> {
    let mut findings: Vec<_> = mesh.awaited_edges.iter().map(awaited_edge).collect();
    if !mesh.has_listened() {
        return findings;
    }
    let witnesses = Witnesses::of(mesh);
    findings.extend(majority(mesh));
    findings.extend(mesh.region_names().into_iter().filter_map(|region| witnesses.lost_region(region)));
    findings.extend(witnesses.cut_links());
    for NodeAddr { name, region, mesh: address, .. } in unreachable_members(mesh) {
        let finding = Finding::new(
            AttentionKind::MemberUnreachable,
            name,
            format!("Central node {name} does not answer."),
            "Clients notice nothing, but central tolerates one failure less.",
            format!(
                "Start it, and open UDP {address} to the other nodes. If it is lost for good, run `portolan nodes replace {name}`."
            ),
        );
        findings.push(witnesses.silence(finding.command("nodes members list"), name, region));
    }
    for (name, edge) in &mesh.edges {
        findings.extend(lagging_edge(mesh, name, &edge.region));
        if mesh.is_overdue(name) && !(witnesses.is_running(name) && witnesses.has_reported(name)) {
            let finding = Finding::new(
                AttentionKind::EdgeSilent,
                name,
                format!("Edge {name} in {} does not report.", edge.region),
                "Its clients must use another edge.",
                "Start it. If it runs, open UDP between it and central.",
            );
            findings.push(witnesses.silence(finding, name, &edge.region));
        }
    }
    findings
}

/// Whether neither this node nor any member that answers it has a majority.
pub(super) fn is_majority_lost(mesh: &MeshSnapshot) -> bool {
    let mut members = mesh.checks.members.iter().flat_map(|check| &check.findings);
    !mesh.has_majority && members.all(|(name, found)| *name == mesh.node || found.is_unconfirmed)
}

/// Whether enough voters to form a majority answer, or at least acknowledge packets.
pub(super) fn do_most_voters_answer(mesh: &MeshSnapshot) -> bool {
    let silent =
        mesh.checks.members.as_ref().and_then(|check| check.findings.get(&mesh.node)?.silent.as_ref());
    let voters = mesh.members.iter().filter(|member| member.is_voter);
    let heard =
        voters.clone().filter(|member| silent.is_none_or(|silent| !silent.contains(&member.node.name)));
    heard.count() * 2 > voters.count()
}

pub(super) fn is_drained(mesh: &MeshSnapshot, region: &RegionName) -> bool {
    mesh.agreed
        .ids
        .region(region)
        .is_some_and(|site| mesh.agreed.orders.in_force(mesh.at).contains_key(&site))
}

fn answers(mesh: &MeshSnapshot, member: &Name) -> Option<bool> {
    mesh.checks.members.as_ref()?.reachable.get(member).copied()
}

fn unreachable_members(mesh: &MeshSnapshot) -> impl Iterator<Item = &NodeAddr> {
    mesh.members.iter().map(|member| &member.node).filter(|node| answers(mesh, &node.name) == Some(false))
}

fn majority(mesh: &MeshSnapshot) -> Option<Finding> {
    if !is_majority_lost(mesh) {
        return None;
    }
    let witnesses = Witnesses::of(mesh);
    let do_most_run = do_most_voters_answer(mesh);
    let fix = if do_most_run {
        "Most central nodes answer, so check their logs, load and disks. Leave the edges running."
    } else if unreachable_members(mesh).any(|node| witnesses.is_running(&node.name)) {
        "Other nodes still hear the missing ones, so open UDP between the central nodes. Leave the edges running."
    } else {
        "Start or reconnect the other central nodes, and leave the edges running. Only if those nodes are lost for good, run `portolan recover`."
    };
    let members =
        unreachable_members(mesh).map(|node| format!("{} in {} does not answer.", node.name, node.region));
    let edges = mesh.silent_edges().into_iter().map(|edge| format!("Edge {edge} does not report."));
    let finding = Finding::new(
        AttentionKind::NoMajority,
        &mesh.node,
        format!("{} has no contact with a majority of central.", mesh.node),
        "It refuses changes. Edges keep serving, but without a majority strict budgets run out of credit.",
        fix,
    );
    let finding = finding.evidence(joined(members.chain(edges), "\n")).command("nodes members list");
    Some(
        finding
            .critical_if(true)
            .open_after(if do_most_run { RESTART_TIME } else { ELECTION_TIME })
            .explains([Component::Majority])
            .depends_on([Component::Log]),
    )
}

fn awaited_edge(edge: &Name) -> Finding {
    Finding::new(
        AttentionKind::EdgeSilent,
        edge,
        format!("Edge {edge} has not reported its spending to the restored central."),
        "Strict budgets refuse requests until it does.",
        format!("Start it. If it is gone for good, run `portolan budgets leases lost {edge} --reason WHY`."),
    )
    .instance("awaited")
    .critical_if(true)
    .explains([Component::Node(edge.clone())])
    .depends_on([Component::Majority])
}

fn lagging_edge(mesh: &MeshSnapshot, name: &Name, region: &RegionName) -> Option<Finding> {
    let epoch = mesh.current(name)?.latest.epoch;
    (epoch < mesh.due_epoch?).then(|| {
        Finding::new(
            AttentionKind::EdgeLagging,
            name,
            format!(
                "Edge {name} uses version {epoch} of the configuration; the current one is {}.",
                mesh.catalog.epoch
            ),
            "Its clients do not get the latest changes, such as new or revoked keys.",
            "Check its log and its session with central.",
        )
        .depends_on([
            Component::Majority,
            Component::Link(region.clone()),
            Component::Node(name.clone()),
        ])
    })
}

impl<'a> Witnesses<'a> {
    fn of(mesh: &'a MeshSnapshot) -> Self {
        let members = mesh.checks.members.iter().flat_map(|check| &check.findings);
        let members = members.filter_map(|(name, found)| Some((name, found.silent.as_ref()?)));
        let edges =
            mesh.edges.keys().filter_map(|name| Some((name, &mesh.current(name)?.latest.silent_nodes)));
        Self { mesh, silent: members.chain(edges).collect() }
    }

    fn is_running(&self, node: &Name) -> bool {
        self.mesh.current(node).is_some()
            || (self.mesh.nodes.contains_key(node)
                && self.silent.values().any(|silent| !silent.contains(node)))
    }

    fn has_reported(&self, edge: &Name) -> bool {
        self.mesh.reports.get(edge).is_some_and(|last| self.mesh.now.since(last.at) < MAX_REPORT_DELAY)
    }

    /// Whether `far`, which `near` does not hear, runs and has not contradicted that. A busy node is merely late.
    fn is_cut(&self, near: &Name, far: &Name) -> bool {
        let last = self.mesh.reports.get(far).filter(|_last| self.has_reported(far));
        let silent = self.silent.get(far).copied().or_else(|| last.map(|last| &last.latest.silent_nodes));
        self.is_running(far) && silent.is_none_or(|silent| silent.contains(near))
    }

    /// Completes the finding about a node that this one does not hear.
    fn silence(&self, finding: Finding, node: &Name, region: &RegionName) -> Finding {
        finding
            .open_after(RESTART_TIME)
            .depends_on([
                Component::Majority,
                Component::Region(region.clone()),
                Component::Node(node.clone()),
            ])
            .depends_on(self.is_running(node).then(|| Component::Link(region.clone())))
    }

    fn lost_region(&self, region: &RegionName) -> Option<Finding> {
        let mesh = self.mesh;
        let edges = mesh.edges_in(region);
        let site = mesh.agreed.ids.region(region);
        let is_drained = is_drained(mesh, region);
        // Edges that shut down are unlisted, but the plan still misses their region's servers.
        let is_stopped =
            edges.is_empty() && !is_drained && site.is_some_and(|site| mesh.agreed.plan.down.contains(site));
        if !(is_stopped || is_lost(mesh.state(region))) || edges.iter().any(|edge| self.is_running(edge)) {
            return None;
        }
        let members = unreachable_members(mesh).filter(|node| node.region == *region).map(|node| &node.name);
        let silent = edges.into_iter().chain(members).map(|node| format!("{node} is silent."));
        let effect = if mesh.edges.keys().any(|edge| mesh.current(edge).is_some()) {
            "Its clients must use another region, and requests for its models fail over where they can."
        } else {
            "No other edge reports, so clients may get no answer at all."
        };
        let finding = Finding::new(
            AttentionKind::RegionDown,
            region,
            format!("Region {region} is down: no node hears its edges."),
            effect,
            "Start its machines. If they run, open UDP between them and the other regions, in both directions.",
        );
        let finding = finding.evidence(joined(silent, "\n")).command("regions list").critical_if(!is_drained);
        Some(
            finding
                .open_after(RESTART_TIME)
                .explains([Component::Region(region.clone())])
                .depends_on([Component::Majority]),
        )
    }

    /// One finding per pair of regions. QUIC needs both directions, so a block of one looks like a block of both.
    fn cut_links(&self) -> Vec<Finding> {
        let mesh = self.mesh;
        let mut cuts: BTreeMap<[RegionName; 2], Vec<String>> = BTreeMap::new();
        for link in topology::links(mesh).into_iter().filter(|link| link.cut) {
            if [&link.from, &link.to].into_iter().all(|region| !mesh.current_in(region).is_empty()) {
                cuts.entry([link.from, link.to]).or_default();
            }
        }
        for (witness, silent) in &self.silent {
            let Some(near) = mesh.nodes.get(*witness) else { continue };
            for far in silent
                .iter()
                .filter(|node| self.is_cut(witness, node))
                .filter_map(|node| mesh.nodes.get(node))
            {
                let mut regions = [near.region.clone(), far.region.clone()];
                regions.sort();
                cuts.entry(regions)
                    .or_default()
                    .push(format!("{witness} does not hear {} at {}.", far.name, far.mesh));
            }
        }
        let findings = cuts.into_iter().map(|([from, to], evidence)| {
            let place =
                if from == to { format!("within {from}") } else { format!("between {from} and {to}") };
            Finding::new(
                AttentionKind::LinkCut,
                &from,
                format!("The link {place} is cut: the nodes run, but UDP does not pass."),
                "Requests take a detour where they can.",
                "Open UDP between the nodes' mesh addresses, in both directions.",
            )
            .instance(&to)
            .evidence(evidence.join("\n"))
            .open_after(NOTICE_TIME)
            .depends_on([Component::Majority, Component::Region(from.clone()), Component::Region(to.clone())])
            .explains([Component::Link(from), Component::Link(to)])
        });
        findings.collect()
    }
}
