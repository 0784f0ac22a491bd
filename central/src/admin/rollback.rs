//! Rollbacks, the confirmation that they need before they give access back, and the account of wider access in responses.

use std::sync::Arc;

use base::level::FIRST_LEVEL;
use base::{Epoch, Feature, Only};
use central_core::access::{self, Permission, Reach, WiderAccess};
use central_core::catalog::limits::check_size;
use central_core::plan::revert::{self, RevertError, RollbackScope};
use central_core::plan::{CatalogDiff, PlanContext, credentials};
use central_core::{CatalogChange, Command, yaml};
use settings::redact;
use wire::catalog::{Catalog, CatalogObject, Change, ObjectId, ObjectKind};

use super::catalog::known;
use super::http::error::AdminError;
use super::propose::ChangeStep;
use super::{Actor, AdminState};
use crate::api;

/// Maximum number of settings that a message names.
const MAX_LISTED: usize = 20;

impl AdminState {
    pub(super) async fn roll_back(
        &self,
        by: &Actor,
        request: &api::RollbackRequest,
    ) -> Result<api::ChangeResponse, AdminError> {
        let (scope, to) = self.rollback_scope(by, request).await?;
        let scope = &scope;
        self.commit_change(by, |current| async move {
            let epoch = current.epoch;
            let step = match scope {
                Some(scope) => {
                    self.plan_revert(by, current, (scope.clone(), to), request.restore_access).await?
                }
                None => self.plan_rollback(by, current, to, request.restore_access).await?,
            };
            if matches!(step, ChangeStep::Propose(..))
                && let Some(base) = request.base.filter(|base| self.is_outdated(*base, epoch))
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
        &self,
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
        let current = self.current().await?;
        let (history, level) = self.consensus.read(|state| (state.history().clone(), state.level()));
        if !Feature::PartialRollback.exists_at(level) {
            return Err(AdminError::conflict(Feature::PartialRollback.upgrade_message("a partial rollback")));
        }
        let Some(object) = &request.object else {
            let before = request.change.and_then(|epoch| epoch.0.checked_sub(1));
            let before = before.ok_or_else(|| AdminError::not_found("the first change is epoch 1"))?;
            return Ok((Some(RollbackScope::Change), Epoch(before)));
        };
        let id = parse_object(object)?;
        let to = request.to;
        self.compute(move || {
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
        &self,
        by: &Actor,
        current: Arc<Catalog>,
        to: Epoch,
        restore_access: bool,
    ) -> Result<ChangeStep, AdminError> {
        let command = Command::Rollback { base: current.epoch, to, by: by.name.clone() };
        // The state machine refuses an epoch that is not retained, and names those that are.
        let Some(content) = self.content(to).await? else {
            return Ok(ChangeStep::Propose(command, String::new()));
        };
        let (content, clauses) = self.authorize_content(by, &current, content, restore_access).await?;
        let known = self.consensus.read(known);
        let aborts = self.consensus.read(|state| !state.rollouts_undone_by_rollback(to).is_empty());
        if aborts {
            by.require(Permission::Operate)?;
        }
        if !self.compute(move || check_rollback(&current, content, &known)).await?? && !aborts {
            return Ok(ChangeStep::Unchanged(format!(
                "the configuration of epoch {to} is already in force{clauses}"
            )));
        }
        Ok(ChangeStep::Propose(
            command,
            format!("the configuration of epoch {to} is in force again{clauses}"),
        ))
    }

    async fn plan_revert(
        &self,
        by: &Actor,
        current: Arc<Catalog>,
        (scope, to): (RollbackScope, Epoch),
        restore_access: bool,
    ) -> Result<ChangeStep, AdminError> {
        let what = match &scope {
            RollbackScope::Change => format!("the change of epoch {}", to.0.saturating_add(1)),
            RollbackScope::Object(id) => format!("{id} to epoch {to}"),
        };
        let (history, context) = self.consensus.read(|state| (state.history().clone(), known(state)));
        let now = Arc::clone(&current);
        let content =
            match self.compute(move || revert::reverted(&history, &now, (&scope, to), &context)).await? {
                Ok(content) => content,
                Err(RevertError::Conflict(why)) => {
                    return Err(AdminError::conflict(format!("nothing was changed: {why}")));
                }
                Err(missing @ RevertError::NotRetained(_)) => {
                    return Err(AdminError::not_found(missing.to_string()));
                }
            };
        let (content, clauses) = self.authorize_content(by, &current, content, restore_access).await?;
        let known = self.consensus.read(known);
        let by = by.name.clone();
        self.compute(move || -> Result<ChangeStep, AdminError> {
            if !check_rollback(&current, content.clone(), &known)? {
                return Ok(ChangeStep::Unchanged(format!(
                    "nothing to roll back; secrets, minted keys, issuers and role bindings always stay{clauses}"
                )));
            }
            let steps: String = CatalogDiff::between(&current, &content).steps.iter().map(ToString::to_string).collect();
            let change = CatalogChange {
                base: current.epoch,
                changes: current.changes_to(&content),
                credentials: Vec::new(),
                by,
                note: format!("rollback of {what}"),
            };
            let command = Command::Revert(Only(Box::new((to, change))));
            Ok(ChangeStep::Propose(command, format!("{steps}rolled back {what}{clauses}")))
        })
        .await?
    }

    /// The authorized result of a rollback, with the clauses that tell its effect on access.
    async fn authorize_content(
        &self,
        by: &Actor,
        current: &Arc<Catalog>,
        mut content: Catalog,
        restore_access: bool,
    ) -> Result<(Catalog, String), AdminError> {
        let (history, level) = self.consensus.read(|state| (state.history().clone(), state.level()));
        let authority = self.authority(by, current);
        let hosts = Arc::clone(&self.allowed_hosts);
        let current = Arc::clone(current);
        self.compute(move || -> Result<(Catalog, String), AdminError> {
            let kept_tenants = access::keep_minted_owners(&mut content, &current, level);
            let mut replaced = access::keep_withdrawn(&mut content, &current, &history);
            authority.authorize_rollback(&current, &content)?;
            if let Some(key) = replaced.first().filter(|_key| level == FIRST_LEVEL) {
                return Err(AdminError::conflict(format!(
                    "nothing was changed: at format level 1 the rollback would make the replaced secret of key {key} valid \
                     again; apply the earlier files with the current secret, or upgrade every node and run `portolan nodes level 2`"
                )));
            }
            let restored = current.changes_to(&content).into_iter().filter_map(|change| match change {
                Change::Put(object) => Some(object),
                Change::Remove(_) | Change::SetOwner(_) => None,
            });
            if let Some(problem) = hosts.problems(&restored.collect::<Vec<_>>(), &current).first() {
                return Err(AdminError::invalid(format!("nothing was changed: {problem}"), Vec::new()));
            }
            let wider = WiderAccess::of_rollback(&current, &content, &history);
            let mut clauses = confirm_wider_access(wider, restore_access)?;
            let reach = authority.reach();
            replaced.retain(|name| content.keys.get(name).is_some_and(|key| reach.includes(&key.tenant)));
            if let count @ 1.. = replaced.len() {
                clauses = format!("; replaced secrets stay invalid (keys affected: {count}){clauses}");
            }
            if let count @ 1.. = current.tenants.diff(&content.tenants).filter(|one| one.new.is_none()).count() {
                clauses = format!("; the content of the tenants that it lacks ({count}) becomes unreachable{clauses}");
            }
            if kept_tenants > 0 && reach == Reach::Mesh {
                clauses = format!("; later tenants with minted keys stay ({kept_tenants}){clauses}");
            }
            Ok((content, clauses))
        })
        .await?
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
    check_size(&known.indexed, &known.indexed.successor(content), known.level)?;
    Ok(true)
}

/// The clause that ends the rollback's response; empty if it widens no access.
///
/// # Errors
/// A conflict if the rollback needs a confirmation that it lacks.
fn confirm_wider_access(wider: WiderAccess, is_confirmed: bool) -> Result<String, AdminError> {
    let WiderAccess { to_confirm, to_report } = wider;
    if !is_confirmed && !to_confirm.is_empty() {
        return Err(AdminError::conflict(format!(
            "nothing was changed: the rollback would give back access that was taken away: {}; to keep the restrictions, \
             apply the earlier files with them; to lift them, add --restore-access (`restore_access` in the API)",
            list(&to_confirm)
        )));
    }
    let all = [to_confirm, to_report].concat();
    Ok(if all.is_empty() { String::new() } else { format!("; it gives back access: {}", list(&all)) })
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
