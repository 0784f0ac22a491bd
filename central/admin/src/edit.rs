//! Admin handlers that delete objects or set single fields. Each attempt starts from the current configuration and
//! commits for that epoch only, so no concurrent change is overwritten.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use central_api::{ApplyRequest, ChangeResponse, EditRequest, routes};
use central_core::access::Permission;
use central_core::plan::ResolvedChange;
use central_core::plan::edit::{self, Assignment, LookupError};
use central_core::yaml::{ResolvedSecrets, SourceFile};
use central_core::{CatalogChange, Command};
use settings::SettingError;
use wire::catalog::{Catalog, ObjectId, Owner};

use super::catalog::audit;
use super::http::error::AdminError;
use super::http::extract::JsonBody;
use super::http::routes::RouteTable;
use super::propose::ChangeStep;
use super::{Actor, ActorExtension, AdminState, ApiResult, Json, SharedState};
use crate::access::{authorized_removal, impose, visible_catalog};
use crate::catalog::resolve_change;
use crate::erasure::finish_deletion;

/// Maximum number of names or fields in one request.
const MAX_ITEMS: usize = 10_000;
/// Maximum length, in characters, of the summary in the audit log and in the default note.
const MAX_SUMMARY_CHARS: usize = 200;

pub(super) fn routes(table: &mut RouteTable) {
    table.add(routes::DELETE_OBJECTS, delete, Permission::ChangeConfig);
    table.add(routes::SET_FIELDS, set, Permission::ChangeConfig);
}

async fn delete(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    JsonBody(mut request): JsonBody<EditRequest>,
) -> ApiResult<ChangeResponse> {
    let what = summary(&request, &[]);
    request.note.get_or_insert_with(|| format!("delete {what}"));
    let done = delete_objects(&admin, &by, &request).await;
    if !request.dry_run {
        audit(&by, "delete", &what, &done);
    }
    done.map(Json)
}

async fn set(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    JsonBody(mut request): JsonBody<EditRequest>,
) -> ApiResult<ChangeResponse> {
    if request.names.len() != 1 || !(1..=MAX_ITEMS).contains(&request.fields.len()) {
        return Err(AdminError::unprocessable(format!("give one name and 1 to {MAX_ITEMS} fields")));
    }
    let fields = request.fields.clone();
    let parsed: Result<Vec<Assignment>, String> =
        admin.compute(move || fields.iter().map(|field| field.parse()).collect()).await?;
    let what = summary(&request, parsed.as_deref().unwrap_or_default());
    request.note.get_or_insert_with(|| format!("set {what}"));
    let done = match parsed {
        Ok(assignments) => set_fields(&admin, &by, &request, &assignments).await,
        Err(why) => Err(AdminError::unprocessable(why)),
    };
    if !request.dry_run {
        audit(&by, "set", &what, &done);
    }
    done.map(Json)
}

/// The objects and the paths of a request, without values.
fn summary(request: &EditRequest, assignments: &[Assignment]) -> String {
    let names = [&request.kind].into_iter().chain(&request.names).map(String::as_str);
    let words: Vec<_> = names.chain(assignments.iter().map(Assignment::path)).collect();
    words.join(" ").chars().take(MAX_SUMMARY_CHARS).collect()
}

/// Warns that a change of an object of the files may not last.
fn ownership_note(catalog: &Catalog, id: &ObjectId) -> Option<String> {
    (catalog.owner(id) == Owner::Files).then(|| {
        format!(
            "files own {id}: change them too, or their next `apply`, or a reload or start of `portolan serve`, undoes this"
        )
    })
}

async fn delete_objects(
    admin: &AdminState,
    by: &Actor,
    request: &EditRequest,
) -> Result<ChangeResponse, AdminError> {
    if !request.fields.is_empty() || !(1..=MAX_ITEMS).contains(&request.names.len()) {
        return Err(AdminError::unprocessable(format!("give 1 to {MAX_ITEMS} names and no fields")));
    }
    // Edits take turns, so that they do not use up their attempts on conflicts with each other.
    let _turn = admin.changes.lock_large_files().await;
    let ids = &find_objects(admin, by, request).await?;
    let step = |current| async move {
        let removal = authorized_removal(admin, by, &current, ids).await?;
        if !removal.faults.is_empty() {
            let message = "nothing was deleted; delete or change the dependent objects first:";
            return Err(AdminError::invalid(message, removal.faults));
        }
        edit_step(admin, by, request, removal)
    };
    let done = admin.changes.commit(by, step).await?;
    finish_deletion(&admin.consensus, &Vec::from_iter(ids.iter().cloned()), done).await
}

async fn set_fields(
    admin: &AdminState,
    by: &Actor,
    request: &EditRequest,
    assignments: &[Assignment],
) -> Result<ChangeResponse, AdminError> {
    let _turn = admin.changes.lock_large_files().await;
    let ids = &find_objects(admin, by, request).await?;
    let step = |current: Arc<Catalog>| async move {
        let visible = visible_catalog(admin, by, &current).await?;
        let files: Result<Vec<_>, String> =
            ids.iter().map(|id| edit::edited_file(&visible, id, assignments)).collect();
        let files = files.map_err(AdminError::unprocessable)?;
        // Files that omit `paused` keep it.
        let is_kept = assignments.iter().all(|assignment| assignment.path() == "paused");
        let overwritten: Vec<_> = ids.iter().filter(|_id| !is_kept).cloned().collect();
        edited_step(admin, by, request, &current, files, &overwritten).await
    };
    let mut done = admin.changes.commit(by, step).await?;
    if let Some(id) = ids.first().filter(|_id| !request.dry_run) {
        let paths: Vec<_> = assignments.iter().map(Assignment::path).collect();
        done.text.insert_str(0, &impose(admin, by, id, &paths).await?.unwrap_or_default());
    }
    Ok(done)
}

/// Plans generated files, with a warning for those of the `overwritten` objects that the operator's files own.
pub(super) async fn edited_step(
    admin: &AdminState,
    by: &Actor,
    request: &EditRequest,
    current: &Arc<Catalog>,
    files: Vec<SourceFile>,
    overwritten: &[ObjectId],
) -> Result<ChangeStep, AdminError> {
    let secrets = ResolvedSecrets::default();
    let apply = Arc::new(ApplyRequest { files, prune: false, note: String::new(), base: None, secrets });
    match resolve_change(admin, by, &apply, current).await? {
        Ok(mut resolved) if resolved.faults.is_empty() => {
            resolved
                .plan
                .notes
                .extend(overwritten.iter().filter_map(|id| ownership_note(&resolved.next, id)));
            edit_step(admin, by, request, resolved)
        }
        Ok(ResolvedChange { faults, .. }) | Err(faults) => {
            let faults: Vec<SettingError> = faults.into_iter().map(edit::without_position).collect();
            Err(AdminError::invalid("nothing was changed:", faults))
        }
    }
}

async fn find_objects(
    admin: &AdminState,
    by: &Actor,
    request: &EditRequest,
) -> Result<BTreeSet<ObjectId>, AdminError> {
    let visible = visible_catalog(admin, by, &admin.changes.current().await?).await?;
    let kind = request.kind.clone();
    let names = request.names.clone();
    admin.compute(move || edit::find(&visible, &kind, &names)).await?.map_err(|error| match error {
        LookupError::Invalid(why) => AdminError::unprocessable(why),
        LookupError::NotFound(why) => AdminError::not_found(why),
    })
}

/// Turns a valid change into a proposal, unless it is empty or a dry run.
fn edit_step(
    admin: &AdminState,
    by: &Actor,
    request: &EditRequest,
    ResolvedChange { plan, changes, .. }: ResolvedChange,
) -> Result<ChangeStep, AdminError> {
    if plan.is_empty() {
        return Ok(ChangeStep::Unchanged(plan.to_string()));
    }
    if let Some(base) = request.base.filter(|base| admin.changes.is_outdated(*base, plan.base)) {
        let message = format!("planned on epoch {base}, but the current epoch is {}", plan.base);
        return Err(AdminError::conflict(message));
    }
    let note = request.note.clone().unwrap_or_default();
    let change =
        CatalogChange { base: plan.base, changes, credentials: Vec::new(), by: by.name.clone(), note };
    Ok(if request.dry_run {
        ChangeStep::Unchanged(plan.to_string())
    } else {
        ChangeStep::Propose(Command::ChangeCatalog(change), plan.to_string())
    })
}
