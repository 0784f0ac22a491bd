//! Rollbacks, the confirmation that they need before they give access back, and the account of wider access in responses.

use std::sync::Arc;

use base::Epoch;
use central_api as api;
use central_consensus::Consensus;
use central_core::access::{self, Permission, Reach, WiderAccess};
use central_core::catalog::limits::check_size;
use central_core::plan::revert::{self, RevertError, RollbackScope};
use central_core::plan::{CatalogDiff, PlanContext, credentials};
use central_core::{CatalogChange, Command, CredentialId, SealedSecret, yaml};
use settings::redact;
use wire::catalog::{Catalog, CatalogObject, Change, ObjectId, ObjectKind};

use super::catalog::known;
use super::http::error::AdminError;
use super::propose::ChangeStep;
use super::{Actor, AdminState};
use crate::access::authority_of;

/// Maximum number of settings that a message names.
const MAX_LISTED: usize = 20;

pub(super) async fn commit_rollback(
    admin: &AdminState,
    by: &Actor,
    request: &api::RollbackRequest,
) -> Result<api::ChangeResponse, AdminError> {
    let (scope, to) = rollback_scope(admin, by, request).await?;
    let scope = &scope;
    admin
        .changes
        .commit(by, |current| async move {
            let epoch = current.epoch;
            let step = match scope {
                Some(scope) => {
                    plan_revert(admin, by, current, (scope.clone(), to), request.restore_access).await?
                }
                None => plan_rollback(admin, by, current, to, request.restore_access).await?,
            };
            if matches!(step, ChangeStep::Propose(..))
                && let Some(base) = request.base.filter(|base| admin.changes.is_outdated(*base, epoch))
            {
                let message = format!("planned on epoch {base}, but the current epoch is {epoch}");
                return Err(AdminError::conflict(message));
            }
            Ok(step)
        })
        .await
}

/// The part to restore, unless it is everything, and its epoch. Both stay the same over repeated attempts.
async fn rollback_scope(
    admin: &AdminState,
    by: &Actor,
    request: &api::RollbackRequest,
) -> Result<(Option<RollbackScope>, Epoch), AdminError> {
    if let (Some(to), None, None) = (request.to, request.change, &request.object) {
        return Ok((None, to));
    }
    if request.change.is_some() == request.object.is_some() || request.change.and(request.to).is_some() {
        return Err(AdminError::bad_request("give `to`, or `change`, or `object` with or without `to`"));
    }
    // Conflicts name the objects of any tenant.
    if by.grants.reach(Permission::ReadConfig) != Reach::Mesh {
        return Err(AdminError::forbidden("a partial rollback needs a role in the whole mesh"));
    }
    let current = admin.changes.current().await?;
    let history = admin.consensus.read(|state| state.history().clone());
    let Some(object) = &request.object else {
        let before = request.change.and_then(|epoch| epoch.0.checked_sub(1));
        let before = before.ok_or_else(|| AdminError::not_found("the first change is epoch 1"))?;
        return Ok((Some(RollbackScope::Change), Epoch(before)));
    };
    let id = parse_object(object)?;
    let to = request.to;
    admin
        .compute(move || {
            let previous = revert::previous_epoch(&history, &current, &id);
            let before = previous.and_then(|epoch| history.content(&current, epoch));
            if to.is_none() && before.is_some_and(|before| before.object(&id).is_none()) {
                let message =
                    format!("{id} has no earlier version; to remove it, use `portolan config delete`");
                return Err(AdminError::conflict(message));
            }
            match to.filter(|_to| previous.is_some() || current.object(&id).is_some()).or(previous) {
                Some(to) => Ok((Some(RollbackScope::Object(id)), to)),
                None => Err(AdminError::not_found(redact(&format!("no retained epoch has changed {id}")))),
            }
        })
        .await?
}

async fn plan_rollback(
    admin: &AdminState,
    by: &Actor,
    current: Arc<Catalog>,
    to: Epoch,
    restore_access: bool,
) -> Result<ChangeStep, AdminError> {
    let command = Command::Rollback { base: current.epoch, to, by: by.name.clone() };
    // The state machine refuses an epoch that is not retained, and names those that are.
    let Some(content) = admin.changes.content(to).await? else {
        return Ok(ChangeStep::Propose(command, String::new()));
    };
    let (content, clauses) = authorize_content(admin, by, &current, content, restore_access).await?;
    let known = admin.consensus.read(known);
    let aborts = admin.consensus.read(|state| !state.rollouts_undone_by_rollback(to).is_empty());
    if aborts {
        by.require(Permission::Operate)?;
    }
    let urls = restored_urls(admin, by, None, to, &content)?;
    if !admin.compute(move || check_rollback(&current, content, &known)).await?? && !aborts && urls.is_empty()
    {
        refuse_replaced_secrets(&admin.consensus, |epoch| epoch > to)?;
        return Ok(ChangeStep::Unchanged(format!(
            "the configuration of epoch {to} is already in force{clauses}"
        )));
    }
    Ok(ChangeStep::Propose(command, format!("the configuration of epoch {to} is in force again{clauses}")))
}

async fn plan_revert(
    admin: &AdminState,
    by: &Actor,
    current: Arc<Catalog>,
    (scope, to): (RollbackScope, Epoch),
    restore_access: bool,
) -> Result<ChangeStep, AdminError> {
    let what = match &scope {
        RollbackScope::Change => format!("the change of epoch {}", to.0.saturating_add(1)),
        RollbackScope::Object(id) => format!("{id} to epoch {to}"),
    };
    let (history, context) = admin.consensus.read(|state| (state.history().clone(), known(state)));
    let now = Arc::clone(&current);
    let part = scope.clone();
    let content = admin.compute(move || revert::reverted(&history, &now, (&part, to), &context)).await?;
    let content = content.map_err(refusal)?;
    let (content, clauses) = authorize_content(admin, by, &current, content, restore_access).await?;
    let urls = restored_urls(admin, by, Some(&scope), to, &content)?;
    if scope == RollbackScope::Change {
        refuse_replaced_secrets(&admin.consensus, |epoch| epoch.0 == to.0.saturating_add(1))?;
    }
    let known = admin.consensus.read(known);
    let by = by.name.clone();
    admin.compute(move || -> Result<ChangeStep, AdminError> {
        if !check_rollback(&current, content.clone(), &known)? && urls.is_empty() {
            return Ok(ChangeStep::Unchanged(format!(
                "nothing to roll back; secrets, minted keys, issuers and role bindings always stay{clauses}"
            )));
        }
        let steps: String = CatalogDiff::between(&current, &content).steps.iter().map(ToString::to_string).collect();
        let change = CatalogChange {
            base: current.epoch,
            changes: current.changes_to(&content),
            credentials: urls,
            by,
            note: format!("rollback of {what}"),
        };
        let command = Command::Revert(Box::new((to, change)));
        Ok(ChangeStep::Propose(command, format!("{steps}rolled back {what}{clauses}")))
    })
    .await?
}

/// The earlier URLs that a rollback to `content` gives back to webhooks.
fn restored_urls(
    admin: &AdminState,
    by: &Actor,
    scope: Option<&RollbackScope>,
    to: Epoch,
    content: &Catalog,
) -> Result<Vec<(CredentialId, SealedSecret)>, AdminError> {
    let (history, earlier) =
        admin.consensus.read(|state| (state.history().clone(), state.earlier_urls(to, content)));
    let mut urls = Vec::new();
    for (of, sealed) in earlier {
        if !scope.map_or(Ok(true), |scope| scope.restores_url(&history, to, &of)).map_err(refusal)? {
            continue;
        }
        if !by.grants.is_mesh_admin() {
            return Err(AdminError::forbidden("the rollback would change objects beyond your roles"));
        }
        if admin.keys.as_ref().is_none_or(|keys| keys.open(&of, &sealed).is_err()) {
            return Err(AdminError::conflict(format!(
                "nothing was changed: this node lacks the sealing key of the URL that webhook {} had in epoch {to}; add \
                 that key again, or apply the earlier files",
                of.key
            )));
        }
        urls.push((of, sealed));
    }
    Ok(urls)
}

/// Refuses a rollback with nothing else to restore, if one of its epochs replaced a secret.
fn refuse_replaced_secrets(
    consensus: &Consensus,
    is_undone: impl Fn(Epoch) -> bool,
) -> Result<(), AdminError> {
    let replacing = consensus.read(|state| {
        let mut records = state.history().records();
        records
            .find(|record| is_undone(record.epoch) && record.replaced_only_secrets())
            .map(|record| record.epoch)
    });
    replacing.map_or(Ok(()), |epoch| {
        Err(AdminError::conflict(format!(
            "nothing was changed: epoch {epoch} replaced a secret, which no rollback restores; apply the earlier one again"
        )))
    })
}

/// The authorized result of a rollback, with the clauses that tell its effect on access.
async fn authorize_content(
    admin: &AdminState,
    by: &Actor,
    current: &Arc<Catalog>,
    mut content: Catalog,
    restore_access: bool,
) -> Result<(Catalog, String), AdminError> {
    let history = admin.consensus.read(|state| state.history().clone());
    let authority = authority_of(&admin.consensus, by, current);
    let hosts = Arc::clone(&admin.allowed_hosts);
    let current = Arc::clone(current);
    admin
        .compute(move || -> Result<(Catalog, String), AdminError> {
            let kept_tenants = access::keep_minted_owners(&mut content, &current);
            let mut replaced = access::keep_withdrawn(&mut content, &current, &history);
            authority.authorize_rollback(&current, &content)?;
            let restored = current.changes_to(&content).into_iter().filter_map(|change| match change {
                Change::Put(object) => Some(object),
                Change::Remove(_) | Change::SetOwner(_) => None,
            });
            if let Some(problem) = hosts.problems(&restored.collect::<Vec<_>>(), &current).first() {
                return Err(AdminError::invalid(format!("nothing was changed: {problem}"), Vec::new()));
            }
            let wider = WiderAccess::of_rollback(&current, &content, &history);
            let mut clauses = confirm_wider_access(&wider, restore_access)?;
            let reach = authority.reach();
            replaced.retain(|name| content.keys.get(name).is_some_and(|key| reach.includes(&key.tenant)));
            if let count @ 1.. = replaced.len() {
                clauses = format!("; replaced secrets stay invalid (keys affected: {count}){clauses}");
            }
            if let count @ 1.. =
                current.tenants.diff(&content.tenants).filter(|one| one.new.is_none()).count()
            {
                clauses = format!(
                    "; the content of the tenants that it lacks ({count}) becomes unreachable{clauses}"
                );
            }
            if kept_tenants > 0 && reach == Reach::Mesh {
                clauses = format!("; later tenants with minted keys stay ({kept_tenants}){clauses}");
            }
            Ok((content, clauses))
        })
        .await?
}

fn refusal(error: RevertError) -> AdminError {
    match error {
        RevertError::Conflict(why) => AdminError::conflict(format!("nothing was changed: {why}")),
        missing @ RevertError::NotRetained(_) => AdminError::not_found(missing.to_string()),
    }
}

/// Parses `KIND/NAME`. The kind is singular or plural.
fn parse_object(text: &str) -> Result<ObjectId, AdminError> {
    let (given, name) = text.split_once('/').unwrap_or_default();
    let kind = ObjectKind::ALL.into_iter().find(|kind| given == kind.as_str() || given == kind.list_name());
    let kind = kind.ok_or_else(|| {
        let kinds = ObjectKind::ALL.map(ObjectKind::as_str).join(", ");
        AdminError::bad_request(format!(
            "object: must be KIND/NAME, such as route/chat; the kinds are {kinds}"
        ))
    })?;
    kind.id(name).map_err(|why| AdminError::bad_request(format!("object: {why}")))
}

/// Validates a rollback to `content`, and returns whether it would change anything that files can express.
fn check_rollback(current: &Catalog, content: Catalog, known: &PlanContext) -> Result<bool, AdminError> {
    // Placed replicas and budget ids are not in the files.
    let differs = |change: &Change| match change {
        // Nor are the catalogue's entries, which a rollback does restore.
        Change::Put(CatalogObject::Model(model))
            if current
                .models
                .get(&model.name)
                .is_some_and(|now| now.stored_facts() != model.stored_facts()) =>
        {
            true
        }
        Change::Put(object) => current
            .object(&object.id())
            .is_none_or(|now| yaml::export_object(&now) != yaml::export_object(object)),
        Change::Remove(_) | Change::SetOwner(_) => true,
    };
    if !current.changes_to(&content).iter().any(differs) {
        return Ok(false);
    }
    if let Some(of) = credentials::misdirected(&known.bindings, &content).next() {
        return Err(AdminError::conflict(format!(
            "nothing was changed: in epoch {}, {of} has another origin or `auth` than its credential was stored for; apply \
             the provider as it was then, with its credential, and roll back again",
            content.epoch
        )));
    }
    check_size(&known.indexed, &known.indexed.successor(content))?;
    Ok(true)
}

/// The clause that ends the rollback's response; empty if it widens no access.
///
/// # Errors
/// A conflict if the rollback needs a confirmation that it lacks.
fn confirm_wider_access(wider: &[String], is_confirmed: bool) -> Result<String, AdminError> {
    if !is_confirmed && !wider.is_empty() {
        return Err(AdminError::conflict(format!(
            "nothing was changed: the rollback would give back access that was taken away: {}; to keep the restrictions, \
             apply the earlier files with them; to lift them, add --restore-access (`restore_access` in the API)",
            list(wider)
        )));
    }
    Ok(if wider.is_empty() { String::new() } else { format!("; it gives back access: {}", list(wider)) })
}

/// The note of a change that lifts restrictions.
pub(super) fn wider_access_note(current: &Catalog, next: &Catalog) -> Option<String> {
    let settings = WiderAccess::of_change(current, next);
    (!settings.is_empty()).then(|| format!("{}{}", api::WIDER_ACCESS_NOTE, list(&settings)))
}

fn list(settings: &[String]) -> String {
    let mut named: Vec<String> = settings.iter().take(MAX_LISTED).cloned().collect();
    let more = settings.len().saturating_sub(MAX_LISTED);
    named.extend((more > 0).then(|| format!("and {more} more")));
    named.join(", ")
}
