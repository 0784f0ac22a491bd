//! Reports what the edges know of their replicas: ejections, and failed health checks, scrapes, adapters and lookups.

use central::api::RegionsResponse;
use wire::regions::{ReplicaOutage, ReplicaProblem, ReplicaProblemKind};

use super::findings::{Area, Findings, Severity};

pub(super) fn check(regions: &RegionsResponse, findings: &mut Findings) {
    let explains = |problem: &ReplicaProblem, outage: &ReplicaOutage| {
        matches!(problem.kind, ReplicaProblemKind::Probe | ReplicaProblemKind::Dns)
            && (&problem.model, &problem.replica) == (&outage.model, &outage.replica)
    };
    for (site, row) in &regions.sites {
        for problem in &row.problems {
            let is_unserved = problem.kind == ReplicaProblemKind::Adapter
                || row.outages.iter().any(|outage| explains(problem, outage));
            let severity = if is_unserved { Severity::Problem } else { Severity::Warning };
            findings.add(severity, Area::Reachability, format!("in {site}, {problem}"), problem.kind.fix());
        }
        for outage in
            row.outages.iter().filter(|outage| !row.problems.iter().any(|one| explains(one, outage)))
        {
            let why = outage.reason.as_deref().unwrap_or("it keeps failing");
            let message =
                format!("in {site}, replica {} of {} is ejected: {why}", outage.replica, outage.model);
            findings.warning(
                Area::Reachability,
                message,
                "see the logs of the server and of the region's edges",
            );
        }
    }
}
