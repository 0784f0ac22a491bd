//! Admin handlers for operators' credit decisions: lost edges, corrections and crash refunds.
//!
//! A decision is proposed under its id until a reply arrives. The ledger applies each id once, so retries are safe.

use axum::Extension;
use axum::extract::State;
use base::{Amount, Incarnation, Name, UserHash};
use central_api::{self as api, routes};
use central_consensus::ProposeError;
use central_core::access::Permission;
use central_core::ledger::{self, Decision, DecisionKind, IncarnationId, Ledger};
use central_core::{Command, CommandReply};
use wire::catalog::{BudgetScope, PERSONAL_APP};

use super::http::error::AdminError;
use super::http::extract::{JsonBody, PathParams};
use super::http::routes::RouteTable;
use super::{Actor, ActorExtension, AdminState, ApiResult, Json, SharedState};

/// Maximum number of proposals while the outcome is unknown.
const MAX_ATTEMPTS: usize = 4;

/// Maximum lengths of an id and of a reason, in bytes.
const MAX_LENGTHS: (usize, usize) = (64, 1_024);

/// Maximum number of accounts in one audit line. The stored decision has them all.
const MAX_AUDITED_ROWS: usize = 100;

/// The operator's record of a decision about credit.
pub(super) struct Justification {
    /// Makes a repeated request idempotent. A random one is used if absent.
    pub(super) id: Option<String>,
    pub(super) reason: String,
}

pub(super) fn routes(table: &mut RouteTable) {
    table.add(routes::CORRECT_BUDGET, correct, Permission::CorrectLedger);
    table.add(routes::DECLARE_EDGE_LOST, declare_lost, Permission::CorrectLedger);
    table.add(routes::LIST_CRASHES, crashes, Permission::ReadMesh);
    table.add(routes::REFUND_CRASH, refund_crash, Permission::CorrectLedger);
    table.add(routes::LIST_DECISIONS, decisions, Permission::ReadMesh);
}

async fn declare_lost(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    PathParams(edge): PathParams<Name>,
    JsonBody(request): JsonBody<api::LostEdgeRequest>,
) -> ApiResult<api::DecisionResponse> {
    let api::LostEdgeRequest { reason, refund, life, id } = request;
    let done =
        decide_lost(&admin, &by, edge.clone(), life, refund, Justification { id, reason: reason.clone() })
            .await;
    audit(&by, if refund { "refund lost edge" } else { "declare edge lost" }, &edge, &reason, &done);
    done.map(Json)
}

async fn correct(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    PathParams(budget): PathParams<Name>,
    JsonBody(request): JsonBody<api::CorrectionRequest>,
) -> ApiResult<api::DecisionResponse> {
    let api::CorrectionRequest { reason, user, window, charge, credit, id } = request;
    let (amount, is_credit) = match (charge, credit) {
        (Some(amount), None) => (amount, false),
        (None, Some(amount)) => (amount, true),
        (Some(_), Some(_)) | (None, None) => {
            return Err(AdminError::bad_request("specify either charge or credit, in the budget's unit"));
        }
    };
    if amount == Amount::ZERO {
        return Err(AdminError::bad_request("the amount of a correction must not be zero"));
    }
    let catalog = admin.changes.current().await?;
    let user = match (user.as_deref(), catalog.budgets.get(&budget).map(|known| &known.scope)) {
        (Some(name), Some(BudgetScope::EachUser(tenant, Some(app)))) if app.as_str() == PERSONAL_APP => {
            Ok(Some(super::people::named_person(&catalog, tenant, name)?.user))
        }
        (name, _other) => name.map(super::usage::user).transpose(),
    };
    let of = budget.clone();
    let credit = is_credit;
    let what = match user.map_err(|why| AdminError::bad_request(format!("user: {why}")))? {
        Some(user) => DecisionKind::CorrectUser { budget: of, user, window, amount, credit },
        None => DecisionKind::Correct { budget: of, window, amount, credit },
    };
    let done = commit_decision(&admin, &by, what, Justification { id, reason: reason.clone() }).await;
    audit(&by, "correct budget", &budget, &reason, &done);
    done.map(Json)
}

async fn crashes(State(admin): SharedState) -> ApiResult<api::CrashesResponse> {
    admin.consensus.read_index().await?;
    let row = |crash: &ledger::CrashRecord| api::CrashRow {
        edge: crash.of.edge.clone(),
        life: crash.of.incarnation,
        at: crash.at,
        receipts: crash.receipts,
        cost: crash.cost,
        accounts: crash.accounts() as u64,
        refunded: crash.refunded,
    };
    let crashes = admin.consensus.read(|state| state.ledger().crashes().rev().map(row).collect());
    Ok(Json(api::CrashesResponse { crashes }))
}

async fn refund_crash(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    PathParams((edge, life)): PathParams<(Name, u32)>,
    JsonBody(request): JsonBody<api::CrashRefundRequest>,
) -> ApiResult<api::DecisionResponse> {
    let api::CrashRefundRequest { reason, id } = request;
    let of = IncarnationId { edge: edge.clone(), incarnation: Incarnation(life) };
    let done = decide_refund(&admin, &by, of, Justification { id, reason: reason.clone() }).await;
    audit(&by, &format!("refund crash of life {life}"), &edge, &reason, &done);
    done.map(Json)
}

async fn decisions(State(admin): SharedState) -> ApiResult<api::DecisionsResponse> {
    admin.consensus.read_index().await?;
    let decisions = admin.consensus.read(|state| {
        let ledger = state.ledger();
        ledger.decisions().rev().map(|decided| to_response(ledger, decided)).collect()
    });
    Ok(Json(api::DecisionsResponse { decisions }))
}

/// Names a budget, or one end user's account of it.
fn account_label(row: &api::DecisionRow) -> String {
    row.user.as_ref().map_or_else(|| row.budget.to_string(), |user| format!("{} of {user}", row.budget))
}

/// Writes the audit line of a decision, whether it succeeded or not.
fn audit(by: &Actor, action: &str, what: &Name, why: &str, done: &Result<api::DecisionResponse, AdminError>) {
    let by = &by.name;
    let why: String = why.chars().take(MAX_LENGTHS.1).collect();
    match done {
        Ok(done) => {
            let listed = done.rows.iter().take(MAX_AUDITED_ROWS);
            let mut rows: Vec<String> =
                listed.map(|row| format!("{}: {}", account_label(row), row.amount.0)).collect();
            if done.rows.len() > MAX_AUDITED_ROWS {
                rows.push(format!("and {} more", done.rows.len() - MAX_AUDITED_ROWS));
            }
            tracing::info!(target: "audit", by, action, %what, why, id = done.id, rows = rows.join(", "), "done");
        }
        Err(error) => {
            tracing::warn!(target: "audit", by, action, %what, why, because = error.message(), "refused");
        }
    }
}

/// Declares an edge lost. Fails for an attached edge, which is still spending its credit.
async fn decide_lost(
    admin: &AdminState,
    by: &Actor,
    edge: Name,
    incarnation: Option<Incarnation>,
    refund: bool,
    id_and_reason: Justification,
) -> Result<api::DecisionResponse, AdminError> {
    admin.consensus.read_index().await?;
    let current = admin.consensus.read(|state| {
        let node = state.registry().edges.get(&edge)?;
        Some(node.incarnation)
    });
    if incarnation.is_none() || incarnation == current {
        let status = admin.overview.status(&central_services::regions::EdgeReports::default()).await;
        let at = status.edges.iter().find(|row| row.name == edge).and_then(|row| row.attached_to.as_ref());
        if let Some(central) = at {
            return Err(AdminError::conflict(format!(
                "{edge} is attached to {central} and is still using its credit: stop it first, or name an earlier incarnation of \
                 it with --life (see `portolan budgets leases`)"
            )));
        }
    }
    let kind = if !refund && admin.consensus.read(|state| state.supports(base::Feature::Statements)) {
        DecisionKind::Reserve((edge, incarnation))
    } else {
        DecisionKind::Lost { edge, incarnation, refund }
    };
    commit_decision(admin, by, kind, id_and_reason).await
}

async fn decide_refund(
    admin: &AdminState,
    by: &Actor,
    of: IncarnationId,
    id_and_reason: Justification,
) -> Result<api::DecisionResponse, AdminError> {
    admin.consensus.read_index().await?;
    if !admin.consensus.read(|state| state.ledger().crashes().any(|crash| crash.of == of)) {
        return Err(AdminError::not_found(format!(
            "no crash of {} in incarnation {} is recorded; see `portolan budgets ledger crashes`. A crash from before \
             `portolan nodes level` reached 2 is refunded with `portolan budgets correct`",
            of.edge, of.incarnation.0
        )));
    }
    commit_decision(admin, by, DecisionKind::RefundCrash(of), id_and_reason).await
}

pub(super) async fn commit_decision(
    admin: &AdminState,
    by: &Actor,
    kind: DecisionKind,
    Justification { id, reason }: Justification,
) -> Result<api::DecisionResponse, AdminError> {
    let (max_id_len, max_reason_len) = MAX_LENGTHS;
    if reason.trim().is_empty() || reason.len() > max_reason_len || reason.chars().any(char::is_control) {
        let why = format!(
            "reason: must be one non-empty line of at most {max_reason_len} bytes without control characters"
        );
        return Err(AdminError::bad_request(why));
    }
    let id = id.unwrap_or_else(|| format!("{:032x}", admin.host.random_u128()));
    if id.is_empty() || id.len() > max_id_len || id.chars().any(char::is_control) {
        let why = format!("id: must have 1 to {max_id_len} bytes without control characters");
        return Err(AdminError::bad_request(why));
    }
    let decision = Decision { id, by: by.name.clone(), reason, kind };
    let mut tried = None;
    for _try in 0..MAX_ATTEMPTS {
        match admin.consensus.propose(Command::Decide(decision.clone())).await {
            Ok(CommandReply::Decided(decided))
                if (&decided.decision.kind, &decided.decision.reason)
                    == (&decision.kind.recorded(), &decision.reason) =>
            {
                return Ok(admin.consensus.read(|state| to_response(state.ledger(), &decided)));
            }
            Ok(CommandReply::Decided(_other)) => {
                return Err(AdminError::conflict(format!(
                    "id {} was already used for a different decision or reason",
                    decision.id
                )));
            }
            Ok(CommandReply::Refused(refusal)) => return Err(refusal.into()),
            Ok(_another) => {
                return Err(AdminError::internal("the log returned a reply of an unexpected type"));
            }
            Err(error @ ProposeError::Unknown(_)) => tried = Some(error),
            Err(error) => return Err(tried.unwrap_or(error).into()),
        }
    }
    let why = format!("the outcome is unknown; retry with id {}", decision.id);
    Err(AdminError::unknown(&why))
}

fn to_response(ledger: &Ledger, decided: &ledger::DecisionRecord) -> api::DecisionResponse {
    let ledger::DecisionRecord { at, decision, rows } = decided;
    let (action, edge) = match &decision.kind {
        DecisionKind::Lost { edge, refund: false, .. } => (api::DecisionAction::WriteOff, Some(edge.clone())),
        DecisionKind::Lost { edge, refund: true, .. } => (api::DecisionAction::Refund, Some(edge.clone())),
        DecisionKind::Reserve((edge, _)) => (api::DecisionAction::Reserve, Some(edge.clone())),
        DecisionKind::Reprice(_) => (api::DecisionAction::Reprice, None),
        DecisionKind::RefundCrash(of) => (api::DecisionAction::RefundCrash, Some(of.edge.clone())),
        DecisionKind::Correct { credit: false, .. } | DecisionKind::CorrectUser { credit: false, .. } => {
            (api::DecisionAction::Charge, None)
        }
        DecisionKind::Correct { credit: true, .. } | DecisionKind::CorrectUser { credit: true, .. } => {
            (api::DecisionAction::Credit, None)
        }
    };
    let row = |row: &ledger::DecisionEntry| {
        let budget = ledger.budget(row.budget)?;
        let name = budget.name.clone();
        let unit = budget.unit;
        let user = Some(UserHash(row.budget.user())).filter(|user| user.0 != 0).map(|user| user.to_string());
        let window = row.window;
        let life = row.incarnation;
        let amount = row.amount;
        Some(api::DecisionRow { budget: name, user, unit, window, life, amount })
    };
    api::DecisionResponse {
        id: decision.id.clone(),
        at: *at,
        by: decision.by.clone(),
        reason: decision.reason.clone(),
        action,
        edge,
        rows: rows.iter().filter_map(row).collect(),
    }
}
