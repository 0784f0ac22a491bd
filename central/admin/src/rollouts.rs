//! Admin handlers of canary rollouts. Each responds with the rollout's status after the change.

use axum::Extension;
use axum::extract::State;
use base::{Name, WallMs};
use canary::Findings;
use central_api as api;
use central_api::{RolloutStatus, routes};
use central_consensus::Consensus;
use central_core::access::Permission;
use central_core::rollouts::{
    RolloutChange, RolloutCommand, RolloutPhase, RolloutRecord, RolloutSpec, catalog, percent,
};
use central_core::{CatalogChange, Command, CommandRejection, CommandReply, ReplicatedState};
use central_services::rollouts::{Verdict, findings, hold_reason, verdict};
use wire::catalog::rollout::{CheckSettings, FULL_SHARE, RolloutCheck};

use super::http::error::AdminError;
use super::http::extract::{JsonBody, OptionalJsonBody, PathParams};
use super::http::routes::RouteTable;
use super::members::audit;
use super::propose::ChangeStep;
use super::{Actor, ActorExtension, AdminState, ApiResult, Json, SharedState};

const DEFAULT_STEPS: [f64; 3] = [5.0, 25.0, 50.0];
const DEFAULT_DWELL_S: u64 = 600;
const DEFAULT_MIN_CALLS: u32 = 200;
/// In percentage points.
const DEFAULT_MAX_HARM: f64 = 2.0;
/// A change that shares its log entry with another epoch is refused, and proposed again.
const MAX_PROPOSALS: usize = 8;

pub(super) fn routes(table: &mut RouteTable) {
    table.add(routes::LIST_ROLLOUTS, list, Permission::ReadMesh);
    table.add(routes::START_ROLLOUT, start, Permission::Operate);
    table.add(routes::GET_ROLLOUT, show, Permission::ReadMesh);
    table.add(routes::SET_ROLLOUT_SHARE, set_share, Permission::Operate);
    table.add(routes::RESUME_ROLLOUT, resume, Permission::Operate);
    table.add(routes::PROMOTE_ROLLOUT, promote, Permission::Operate);
    table.add(routes::ABORT_ROLLOUT, abort, Permission::Operate);
}

async fn list(State(admin): SharedState) -> ApiResult<api::RolloutsResponse> {
    admin.consensus.read_index().await?;
    let now = admin.consensus.wall();
    let mut rollouts: Vec<_> = admin
        .consensus
        .read(|state| state.rollouts().values().map(|record| status(record, state, now)).collect());
    rollouts.sort_by_key(|rollout| std::cmp::Reverse(rollout.started));
    Ok(Json(api::RolloutsResponse { rollouts }))
}

async fn show(State(admin): SharedState, PathParams(name): PathParams<Name>) -> ApiResult<RolloutStatus> {
    admin.consensus.read_index().await?;
    rollout_status(&admin.consensus, &name)
}

async fn start(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    JsonBody(request): JsonBody<api::StartRolloutRequest>,
) -> ApiResult<RolloutStatus> {
    let name = request.name.clone();
    let starting = async {
        let spec = spec_of(request, admin.host.random_u64()).map_err(AdminError::unprocessable)?;
        store_rollout_models(&admin, &by, &spec).await?;
        commit_rollout(&admin.consensus, RolloutCommand::Start { spec, by: by.name.clone() }).await
    };
    let done = starting.await;
    audit(&by, "start rollout", name.as_str(), &done);
    done.and_then(|()| rollout_status(&admin.consensus, &name))
}

async fn set_share(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    PathParams(name): PathParams<Name>,
    JsonBody(request): JsonBody<api::RolloutShareRequest>,
) -> ApiResult<RolloutStatus> {
    let api::RolloutShareRequest { share } = request;
    let share = hundredths("share", share).map_err(AdminError::unprocessable)?;
    let note = format!("paused at {}", percent(share));
    let change = |record: &RolloutRecord| {
        Ok(RolloutChange { share, ..record.change_to(RolloutPhase::Paused, &by.name, note) })
    };
    change_rollout(&admin.consensus, &by, "set rollout share", &name, change).await
}

async fn resume(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    PathParams(name): PathParams<Name>,
) -> ApiResult<RolloutStatus> {
    let change = |record: &RolloutRecord| match record.phase {
        RolloutPhase::Promoted => {
            Err(AdminError::conflict(format!("rollout {name} is promoted, not paused")))
        }
        _other => Ok(record.change_to(
            RolloutPhase::Running,
            &by.name,
            format!("resumed at {}", percent(record.share)),
        )),
    };
    change_rollout(&admin.consensus, &by, "resume rollout", &name, change).await
}

async fn promote(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    PathParams(name): PathParams<Name>,
    OptionalJsonBody(request): OptionalJsonBody<api::PromoteRolloutRequest>,
) -> ApiResult<RolloutStatus> {
    let api::PromoteRolloutRequest { force } = request;
    let change = |record: &RolloutRecord| {
        let note = match hold_reason(record, &findings(record)).filter(|_| record.phase.is_judged()) {
            None => "promoted".to_owned(),
            Some(reason) if force => format!("promoted by force, although {reason}"),
            Some(reason) => {
                let message = format!("rollout {name} is not ready: {reason}; wait, or promote with --force");
                return Err(AdminError::conflict(message));
            }
        };
        Ok(record.change_to(RolloutPhase::Promoted, &by.name, note))
    };
    change_rollout(&admin.consensus, &by, "promote rollout", &name, change).await
}

async fn abort(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    PathParams(name): PathParams<Name>,
) -> ApiResult<RolloutStatus> {
    let change = |record: &RolloutRecord| {
        let change = record.change_to(RolloutPhase::Aborted, &by.name, "aborted by an operator".to_owned());
        Ok(RolloutChange { base: None, ..change })
    };
    change_rollout(&admin.consensus, &by, "abort rollout", &name, change).await
}

/// Stores the baseline and the canary, if only a wildcard serves them and the rollout can then start.
async fn store_rollout_models(admin: &AdminState, by: &Actor, spec: &RolloutSpec) -> Result<(), AdminError> {
    let storing = admin.changes.commit(by, |current| async move {
        let changes = central_core::plan::stored_copies(&current, &[&spec.baseline, &spec.canary]);
        if changes.is_empty() {
            return Ok(ChangeStep::Unchanged(String::new()));
        }
        if let Some(why) = catalog::start_error(&central_core::keys::applied(&current, &changes), spec) {
            return Err(AdminError::conflict(why));
        }
        let note = format!("store the models of rollout {}", spec.name);
        let change = CatalogChange {
            base: current.epoch,
            changes,
            credentials: Vec::new(),
            by: by.name.clone(),
            note,
        };
        Ok(ChangeStep::Propose(Command::ChangeCatalog(change), String::new()))
    });
    storing.await.map(drop)
}

async fn change_rollout(
    consensus: &Consensus,
    by: &Actor,
    action: &str,
    name: &Name,
    change: impl FnOnce(&RolloutRecord) -> Result<RolloutChange, AdminError>,
) -> ApiResult<RolloutStatus> {
    let changing = async {
        consensus.read_index_for_change().await?;
        let record = consensus.read(|state| state.rollouts().get(name).cloned());
        let change = change(record.as_deref().ok_or_else(|| no_rollout(name))?)?;
        commit_rollout(consensus, RolloutCommand::Change(change)).await
    };
    let done = changing.await;
    audit(by, action, name.as_str(), &done);
    done.and_then(|()| rollout_status(consensus, name))
}

/// Commits a command, and waits until this node has applied it.
async fn commit_rollout(consensus: &Consensus, command: RolloutCommand) -> Result<(), AdminError> {
    for _try in 0..MAX_PROPOSALS {
        match consensus.propose(Command::Rollout(Box::new(command.clone()))).await? {
            CommandReply::Refused(CommandRejection::Conflict { .. }) => {}
            CommandReply::Refused(refusal) => return Err(refusal.into()),
            _committed => {
                let read = consensus.read_index().await.map(drop);
                return read.map_err(|error| AdminError::unknown(&error.to_string()));
            }
        }
    }
    Err(AdminError::unavailable("the change repeatedly conflicted with other changes; try again"))
}

fn rollout_status(consensus: &Consensus, name: &Name) -> ApiResult<RolloutStatus> {
    let now = consensus.wall();
    let found = consensus.read(|state| Some(status(state.rollouts().get(name)?, state, now)));
    found.map(Json).ok_or_else(|| no_rollout(name))
}

fn no_rollout(name: &Name) -> AdminError {
    AdminError::not_found(format!("there is no rollout {name}; `portolan routes rollout list` shows them"))
}

/// Fills in the defaults. A rollout to listed tenants stays with them until an operator says otherwise.
fn spec_of(request: api::StartRolloutRequest, seed: u64) -> Result<RolloutSpec, String> {
    let api::StartRolloutRequest { name, baseline, canary, on: scope, mut tenants, mut ignore, .. } = request;
    tenants.sort_unstable();
    tenants.dedup();
    ignore.sort_unstable();
    ignore.dedup();
    let steps =
        request.steps.unwrap_or_else(|| if tenants.is_empty() { DEFAULT_STEPS.into() } else { vec![0.0] });
    let steps: Vec<u16> =
        steps.into_iter().map(|share| hundredths("steps", share)).collect::<Result<_, _>>()?;
    let defaults = CheckSettings::default();
    let tolerance =
        |field, given: Option<f64>, default| given.map_or(Ok(default), |times| hundredths(field, times));
    let spec = RolloutSpec {
        name,
        seed,
        baseline,
        canary,
        scope,
        tenants,
        is_manual: request.manual || request.observe_only || steps == [0],
        steps,
        dwell_s: request.dwell_s.unwrap_or(DEFAULT_DWELL_S).try_into().unwrap_or(u32::MAX),
        min_calls: request.min_calls.unwrap_or(DEFAULT_MIN_CALLS),
        max_harm: hundredths("max_harm", request.max_harm.unwrap_or(DEFAULT_MAX_HARM))?,
        checks: CheckSettings {
            is_observe_only: request.observe_only,
            ignored: ignore,
            max_latency_percent: tolerance("max_latency", request.max_latency, defaults.max_latency_percent)?,
            max_cost_percent: tolerance("max_cost", request.max_cost, defaults.max_cost_percent)?,
        },
    };
    spec.setting_error().map_or(Ok(spec), Err)
}

/// A number with at most two decimals, times 100.
#[expect(
    clippy::cast_possible_truncation,
    reason = "the cast saturates, and the conversion checks the range"
)]
fn hundredths<T: TryFrom<i64>>(field: &str, value: f64) -> Result<T, String> {
    let scaled = Some((value * 100.0).round()).filter(|scaled| (scaled - value * 100.0).abs() < 1e-6);
    let scaled = scaled.ok_or_else(|| format!("{field}: {value} has more than two decimals"))?;
    T::try_from(scaled as i64).map_err(|_range| format!("{field}: {value} is out of range"))
}

fn status(record: &RolloutRecord, state: &ReplicatedState, now: WallMs) -> RolloutStatus {
    let findings = findings(record);
    let spec = record.spec.clone();
    let (share, next) = match record.phase {
        RolloutPhase::Running | RolloutPhase::Paused => {
            match verdict(record, state.catalog(), state.era(), now) {
                Verdict::Wait(reason) => (record.share, Some(reason)),
                Verdict::Change(change) => (record.share, Some(format!("about to be {}", change.note))),
            }
        }
        RolloutPhase::Promoted => (FULL_SHARE, Some(catalog::finishing(&spec.baseline, &record.published()))),
        RolloutPhase::Finished => (FULL_SHARE, None),
        RolloutPhase::Aborted => (0, None),
    };
    let in_percent = |share: u16| f64::from(share) / 100.0;
    RolloutStatus {
        checks: RolloutCheck::ALL.map(|check| check_row(check, &findings, &spec.checks)).into(),
        name: spec.name,
        phase: record.phase,
        baseline: spec.baseline,
        canary: spec.canary,
        on: spec.scope,
        tenants: spec.tenants,
        share: in_percent(share),
        steps: spec.steps.into_iter().map(in_percent).collect(),
        dwell_s: spec.dwell_s,
        started: record.started,
        since: record.since,
        by: record.by.clone(),
        note: record.note.clone(),
        next,
        epoch: state.epoch(),
        baseline_users: findings.total.baseline.users,
        canary_users: findings.total.canary.users,
    }
}

fn check_row(check: RolloutCheck, findings: &Findings, settings: &CheckSettings) -> api::RolloutCheckRow {
    let [baseline, canary] = findings.counts(check);
    api::RolloutCheckRow {
        check,
        baseline_calls: baseline.attempts,
        baseline_events: baseline.events,
        canary_calls: canary.attempts,
        canary_events: canary.events,
        evidence: findings.evidence(check),
        limit: (!settings.is_observe_only && !settings.ignored.contains(&check))
            .then(|| Findings::limit(check)),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn spec(settings: &serde_json::Value) -> Result<RolloutSpec, String> {
        let mut request = json!({"name": "next", "baseline": "old", "canary": "new"});
        request.as_object_mut().unwrap().extend(settings.as_object().unwrap().clone());
        spec_of(serde_json::from_value(request).map_err(|error| error.to_string())?, 7)
    }

    #[test]
    fn a_rollout_to_tenants_stays_with_them_and_one_by_share_promotes_itself() {
        let by_share = spec(&json!({})).unwrap();
        assert_eq!(
            (by_share.steps, by_share.is_manual, by_share.max_harm),
            (vec![500, 2_500, 5_000], false, 200)
        );
        let piloted = spec(&json!({"tenants": ["b", "a", "b"], "max_cost": 2.3})).unwrap();
        assert_eq!((piloted.steps, piloted.is_manual, piloted.checks.max_cost_percent), (vec![0], true, 230));
        assert_eq!(piloted.tenants, ["a", "b"].map(|name| name.parse::<base::TenantName>().unwrap()));
    }

    #[test]
    fn a_setting_out_of_range_is_named() {
        for (settings, expected) in [
            (json!({"steps": []}), "steps: give 1 to 10"),
            (json!({"steps": [25, 5]}), "ascending"),
            (json!({"steps": [5, 100]}), "below 100"),
            (json!({"steps": [0, 5]}), "list a tenant"),
            (json!({"steps": [-1]}), "steps: -1 is out of range"),
            (json!({"steps": [0.001]}), "two decimals"),
            (json!({"dwell_s": 1_u64 << 40}), "dwell:"),
            (json!({"min_calls": 0}), "min_calls:"),
            (json!({"max_harm": 101}), "max_harm:"),
            (json!({"max_cost": 0.5}), "max_cost:"),
            (json!({"max_latency": 1e30}), "max_latency:"),
            (json!({"ignore": ["colour"]}), "unknown variant `colour`"),
        ] {
            let error = spec(&settings).unwrap_err();
            assert!(error.contains(expected), "{settings}: {error}");
        }
    }
}
