//! Placed models that lack replicas.

use central_api::{AttentionKind, PlacementReasonKind as Kind};

use super::failures::failed_requests;
use super::{Component, Finding};
use crate::live::MeshSnapshot;

pub(super) fn find(mesh: &MeshSnapshot) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (name, row) in mesh.placed.iter() {
        let Some(reason) = row.reason.as_ref().filter(|reason| reason.problem) else { continue };
        let Some(profile) = mesh.catalog.models.get(name).and_then(|model| model.serving.placement.as_ref())
        else {
            continue;
        };
        let is_unserved = row.ready == 0;
        let counts = format!(
            "{} of {} wanted replicas are ready, and {} requests wait.",
            row.ready, row.wanted, row.waiting
        );
        let (fault, evidence, fix) = match reason.kind {
            Kind::NoRoom | Kind::NoSuitableNode => ("has no room", &counts, reason.message.as_str()),
            Kind::NoRegion | Kind::NotApplied => ("is not placed", &counts, reason.message.as_str()),
            Kind::Stopping => {
                ("cannot stop a replica", &reason.message, "Check the replica at the region's driver.")
            }
            _starting => (
                "cannot start",
                &reason.message,
                "Check the server's log, and the model's `placement` settings.",
            ),
        };
        let effect = if is_unserved {
            "Its requests wait or fail, unless their route has another target."
        } else {
            "Its ready replicas take all requests."
        };
        // The loss of a region explains a lack of GPUs, and no failed start.
        let is_shortage = matches!(reason.kind, Kind::NoRoom | Kind::NoSuitableNode | Kind::NoRegion);
        let drivers = mesh
            .agreed
            .placement
            .goals
            .iter()
            .filter(|(region, _goal)| is_shortage && profile.may_run_in(region));
        findings.push(
            Finding::new(AttentionKind::Placement, name, format!("Model {name} {fault}."), effect, fix)
                .critical_if(is_unserved && row.wanted > 0)
                .evidence(evidence)
                .command("models placement status")
                .requests(failed_requests(name))
                .harms(is_unserved.then(|| name.clone()))
                .explains([Component::Model(name.clone())])
                .depends_on(drivers.map(|(region, _goal)| Component::Region(region.clone()))),
        );
    }
    findings
}
