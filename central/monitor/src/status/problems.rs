//! A central node's local findings, which it sends to the others for the list of problems: disks that hang,
//! unreachable providers, wrong sealing keys, stalled joins, wrong clocks and silent nodes.

use std::collections::BTreeSet;

use base::Name;
use central_api::{AttentionKind, MemberProblem, MemberRow};
use central_consensus::ClockStatus;
use central_services::config_health::ConfigProblems;
use runtime::DISK_STALL_THRESHOLD;
use serde::{Deserialize, Serialize};
use wire::control::CertificateExpiries;

use super::{NodeView, StatusCollector};

/// A clock that is off by this many milliseconds is a problem.
const MAX_SKEW_MS: u64 = 60_000;
/// A member that lacks more entries lags, whatever it reports: ten seconds of a busy log.
const MAX_LAG: u64 = 1_000;
/// Maximum problems that one node reports.
const MAX_PROBLEMS: usize = 64;

/// A node's own findings. They travel as JSON, so that they need no format level.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct OwnFindings {
    /// Whether the node has failed to confirm that its state is current.
    pub(crate) is_unconfirmed: bool,
    pub problems: Vec<MemberProblem>,
    /// The nodes that it does not hear; `None` if it cannot tell.
    pub silent: Option<BTreeSet<Name>>,
    /// The milliseconds by which its clock is ahead of the mesh's time.
    pub(crate) skew_ms: i64,
    pub configuration: ConfigProblems,
    pub certificates: CertificateExpiries,
    /// Why its export of receipts to ClickHouse fails.
    pub(crate) export_failure: Option<String>,
}

impl StatusCollector {
    pub(super) fn own_findings(&self) -> OwnFindings {
        let node = self.name();
        let mut problems = clock_problems(&self.consensus.clock_status(), self.consensus.is_leader());
        let own_age_s = self.host.oldest_write_age().as_secs();
        problems.extend(disk_problem(
            &node,
            own_age_s,
            "The node does not count towards central's majority.",
        ));
        problems.extend(self.sessions.attached().iter().filter_map(|edge| {
            disk_problem(&edge.edge, edge.health.oldest_write_age_s, "The edge fails requests under budgets.")
        }));
        problems.extend(self.relay.unreadable_secret().map(|secret| MemberProblem {
            kind: AttentionKind::ProviderUnreachable,
            message: format!("{node} cannot decrypt {secret}, because it lacks the sealing key"),
            fix: format!("Copy the newest file of sealing keys to {node}, and restart it. If that key is lost, set the secret again."),
            about: None,
            effect: "The node relays no request that needs the secret.".to_owned(),
        }));
        problems.extend(self.consensus.stalled_joins().into_iter().map(|(member, why)| MemberProblem {
            kind: AttentionKind::MemberUnreachable,
            message: format!("{} has not completed its join: {why}", member.name),
            fix: format!(
                "Start it, and open UDP port {} of {} to the other machines. If it is gone, run `portolan nodes revoke {}`.",
                member.host.1, member.host.0, member.name
            ),
            about: Some(member.name),
            effect: "Clients notice nothing.".to_owned(),
        }));
        problems.extend(self.relay.egress().connect_errors().into_iter().map(|(provider, error)| {
            MemberProblem {
                kind: AttentionKind::ProviderUnreachable,
                message: format!("{node} cannot connect to provider {provider}: {error}"),
                fix: format!("Check DNS, the firewall and the proxy at {node}."),
                about: Some(provider),
                effect: "Other central nodes relay where they can.".to_owned(),
            }
        }));
        problems.truncate(MAX_PROBLEMS);
        let certificates = CertificateExpiries {
            node: Some(self.links.endpoint().credentials().expires()),
            listener: self.listener_certificates.first_expiry(),
        };
        OwnFindings {
            is_unconfirmed: !self.sessions.has_quorum(),
            problems,
            silent: self.silent_nodes.lock().clone(),
            skew_ms: self.consensus.clock_status().skews_ms.first().map_or(0, |(_own, ms)| *ms),
            configuration: self.config_health.problems(),
            certificates,
            export_failure: self.export.borrow().failing.clone(),
        }
    }
}

/// Adds a problem to each member that is behind the others.
pub(super) fn mark_lagging(rows: &mut [MemberRow], views: &[(Name, NodeView)]) {
    let newest = views.iter().map(|(_name, view)| view.applied.0).max().unwrap_or(0);
    for row in rows {
        let Some((name, view)) = views.iter().find(|(name, _view)| *name == row.name) else { continue };
        let lag = newest.saturating_sub(view.applied.0);
        if lag > MAX_LAG || (lag > 0 && view.findings.is_unconfirmed) {
            row.problems.push(MemberProblem {
                kind: AttentionKind::MemberLagging,
                message: format!("{name} lags: it has applied {} of {newest} log entries", view.applied.0),
                fix: "Check its log, its disk and its network.".to_owned(),
                about: None,
                effect: "Clients notice nothing, but central tolerates one failure less.".to_owned(),
            });
        }
    }
}

fn disk_problem(node: &Name, write_age_s: u64, effect: &str) -> Option<MemberProblem> {
    (write_age_s >= DISK_STALL_THRESHOLD.as_secs()).then(|| MemberProblem {
        kind: AttentionKind::Storage,
        message: format!("The disk of {node} has hung for {write_age_s} s"),
        about: Some(node.clone()),
        effect: effect.to_owned(),
        fix: format!(
            "Check the volume and the kernel's log at {node}, or replace the node. It recovers with its disk."
        ),
    })
}

/// Only the leader reports what concerns the whole mesh.
fn clock_problems(status: &ClockStatus, is_leader: bool) -> Vec<MemberProblem> {
    let mut problems = Vec::new();
    for (node, ms) in status.skews_ms.iter().filter(|(_node, ms)| ms.unsigned_abs() >= MAX_SKEW_MS) {
        problems.push(MemberProblem {
            kind: AttentionKind::Clock,
            message: format!("The clock of {node} differs from the mesh's time by {:+} s", ms / 1_000),
            fix: "Synchronize all nodes with NTP: `timedatectl set-ntp true`.".to_owned(),
            about: Some(node.clone()),
            effect: "Budgets follow the mesh's time, but checks of signatures and certificates may fail."
                .to_owned(),
        });
    }
    let ahead = status
        .ledger_ahead
        .map(|by| format!("The ledger is {} s ahead of the clocks, so budgets do not reset", by.as_secs()));
    let jump = status.jump_ms.map(|ms| format!("The clocks jumped by {:+} s", ms / 1_000));
    if let Some(message) = ahead.or(jump).filter(|_message| is_leader) {
        let fix =
            "Correct the clocks. If they are right, run `portolan budgets ledger accept-time`.".to_owned();
        let effect = "Budgets may reset at the wrong time.".to_owned();
        problems.push(MemberProblem { kind: AttentionKind::Clock, message, fix, about: None, effect });
    }
    problems
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_write_that_is_unfinished_for_two_seconds_is_a_problem_of_its_node() {
        let message = |age_s| Some(disk_problem(&"e1".parse().unwrap(), age_s, "it fails")?.message);
        assert_eq!(message(1), None);
        assert_eq!(message(2).unwrap(), "The disk of e1 has hung for 2 s");
    }

    #[test]
    fn a_wrong_clock_and_a_ledger_that_is_ahead_are_reported_with_their_commands() {
        let skews_ms = vec![("c1".parse().unwrap(), 900), ("e1".parse().unwrap(), -90_000)];
        let status = ClockStatus { skews_ms, jump_ms: None, ledger_ahead: Some(Duration::from_secs(300)) };
        let problems = clock_problems(&status, true);
        assert_eq!(problems[0].message, "The clock of e1 differs from the mesh's time by -90 s");
        assert!(problems[1].fix.ends_with("`portolan budgets ledger accept-time`."));
        assert_eq!(clock_problems(&status, false).len(), 1);
    }
}
