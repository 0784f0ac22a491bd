//! The leader's part of canary rollouts: it judges the replicated counts, and proposes each step, promotion and abort.
//!
//! The leader keeps nothing in memory, so its successor goes on where it stopped.

use std::sync::Arc;
use std::time::Duration;

use base::{Era, WallMs};
use canary::{Findings, Gate, HoldReason};
use central_consensus::Consensus;
use central_core::rollouts::{RolloutChange, RolloutCommand, RolloutPhase, RolloutRecord, percent};
use central_core::{Command, CommandReply};
use prometheus_client::metrics::counter::Counter;
use runtime::Host;
use wire::catalog::Catalog;
use wire::catalog::rollout::RolloutCheck;
use wire::rollout::CanaryFault;

/// Interval between judgements while a rollout is running, and otherwise.
const INTERVAL: Duration = Duration::from_millis(250);
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// The author of automatic changes in the list of epochs.
const AUTHOR: &str = "rollout";

/// The next step of a rollout that is being judged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    Change(RolloutChange),
    /// The rollout stays as it is, for this reason.
    Wait(String),
}

/// Judges the rollouts whenever this node is the leader. `aborts` counts the automatic aborts.
pub async fn run(host: Host, consensus: Consensus, aborts: Counter) {
    loop {
        let (judged, catalog, era) = consensus.read(|state| {
            let judged = state.rollouts().values().filter(|record| record.phase.is_judged());
            (judged.map(Arc::clone).collect::<Vec<_>>(), state.shared_catalog(), state.era())
        });
        for record in judged.iter().filter(|_| consensus.is_leader()) {
            let Verdict::Change(change) = verdict(record, &catalog, era, consensus.wall()) else { continue };
            let name = change.name.clone();
            let note = change.note.clone();
            let is_abort = change.phase == RolloutPhase::Aborted;
            match consensus.propose(Command::Rollout(Box::new(RolloutCommand::Change(change)))).await {
                Ok(CommandReply::Changed(epoch)) if is_abort => {
                    aborts.inc();
                    tracing::warn!(rollout = %name, %epoch, why = note, "a rollout is aborted");
                }
                Ok(CommandReply::Changed(epoch)) => {
                    tracing::info!(rollout = %name, %epoch, note, "a rollout advances");
                }
                other => {
                    tracing::debug!(rollout = %name, result = ?other, "a rollout's change did not commit");
                }
            }
        }
        drop(catalog);
        host.sleep(if judged.is_empty() { IDLE_INTERVAL } else { INTERVAL }).await;
    }
}

/// The comparison of the arms in a rollout's last period.
pub fn findings(record: &RolloutRecord) -> Findings {
    Findings::of(record.share, record.counts.values().map(|(region, counts)| (region, &**counts)))
}

/// The evidence that the present step lacks.
pub fn hold_reason(record: &RolloutRecord, findings: &Findings) -> Option<HoldReason> {
    let spec = &record.spec;
    Gate { min_calls: spec.min_calls, max_harm: spec.max_harm }.check(findings, &spec.checks)
}

/// Decides the next step of a running or paused rollout.
pub fn verdict(record: &RolloutRecord, catalog: &Catalog, era: Era, now: WallMs) -> Verdict {
    let findings = findings(record);
    let name = &record.spec.name;
    if let Some(why) = abort_reason(record, &findings, catalog, era) {
        return Verdict::Change(record.change_to(RolloutPhase::Aborted, AUTHOR, format!("aborted: {why}")));
    }
    if record.phase == RolloutPhase::Paused {
        return Verdict::Wait(format!("paused until `portolan routes rollout resume {name}`"));
    }
    if let Some(reason) = hold_reason(record, &findings) {
        return Verdict::Wait(format!("held: {reason}"));
    }
    let spent_s = now.as_millis().saturating_sub(record.since.as_millis()) / 1_000;
    if let left_s @ 1.. = u64::from(record.spec.dwell_s).saturating_sub(spent_s) {
        return Verdict::Wait(format!("the step lasts {left_s} s more"));
    }
    match record.next_share() {
        Some(share) => {
            let note = format!("advanced to {}", percent(share));
            Verdict::Change(RolloutChange { share, ..record.change_to(RolloutPhase::Running, AUTHOR, note) })
        }
        None if record.spec.is_manual => {
            Verdict::Wait(format!("ready for `portolan routes rollout promote {name}`"))
        }
        None => Verdict::Change(record.change_to(RolloutPhase::Promoted, AUTHOR, "promoted".to_owned())),
    }
}

fn abort_reason(record: &RolloutRecord, findings: &Findings, catalog: &Catalog, era: Era) -> Option<String> {
    let spec = &record.spec;
    let canary = &record.spec.canary;
    if record.era != era {
        return Some("central's state was restored, and may lack a later abort".to_owned());
    }
    if let Some(why) = catalog.models.get(canary).and_then(wire::catalog::Model::not_live) {
        return Some(format!("{canary} {}", why.describe()));
    }
    match &record.fault {
        Some((edge, CanaryFault::Unavailable)) => Some(format!(
            "{canary} failed or was unreachable in more than a third of its recent calls at {edge}"
        )),
        Some((edge, CanaryFault::Worse(check))) => Some(format!(
            "{edge} found {canary} worse in {} while it was cut off from central",
            check.as_str()
        )),
        None if spec.checks.is_observe_only => None,
        None => findings.failed_check(&spec.checks).map(|check| comparison(record, findings, check)),
    }
}

fn comparison(record: &RolloutRecord, findings: &Findings, check: RolloutCheck) -> String {
    let [baseline, canary] =
        findings.counts(check).map(|counts| format!("{} of {}", counts.events, counts.attempts));
    let spec = &record.spec;
    format!(
        "{} is worse in {}: {canary} calls, against {baseline} at {}",
        spec.canary,
        check.as_str(),
        spec.baseline
    )
}

#[cfg(test)]
mod tests;
