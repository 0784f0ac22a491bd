//! Admin handlers that change the configuration.

use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use axum::response::{IntoResponse as _, Response};
use base::KeyHash;
use bytes::Bytes;
use central_api::{self as api, routes};
use central_core::access::{Denial, Permission};
use central_core::catalog::limits::check_size;
use central_core::plan::{ChangePlan, PlanContext, ResolvedChange, resolve};
use central_core::yaml::{self, PlainCredential, ReadOptions};
use central_core::{CatalogChange, Command, CredentialId, SealedSecret};
use settings::{SettingError, redact};
use wire::catalog::{Catalog, CatalogObject, Change};

use super::http::error::AdminError;
use super::http::extract::{BufferedBody, JsonBody, PathParams};
use super::http::routes::RouteTable;
use super::propose::ChangeStep;
use super::{
    Actor, ActorExtension, AdminState, ApiResult, Json, MAX_FILES_BODY_BYTES, SharedState, parse_json,
};
use crate::access::{authority_of, authorize_change, visible_catalog};
use crate::rollback::commit_rollback;
use crate::secrets::with_vault_secrets;

/// Requests above this size, in bytes, are parsed one at a time.
const LARGE_BODY_BYTES: usize = 1024 * 1024;

pub(super) fn routes(table: &mut RouteTable) {
    table.add(routes::PLAN_FILES, plan, Permission::ChangeConfig).max_body(MAX_FILES_BODY_BYTES);
    table.add(routes::APPLY_FILES, apply, Permission::ChangeConfig).max_body(MAX_FILES_BODY_BYTES);
    table.add(routes::ROLL_BACK, roll_back, Permission::ChangeConfig);
    table.add(routes::REVOKE_KEY, revoke, Permission::ChangeConfig);
    table.add(routes::RAISE_LEVEL, raise_level, Permission::Administer);
}

async fn plan(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    BufferedBody(body): BufferedBody,
) -> Result<Response, AdminError> {
    let _guard = lock_if_large(&admin, &body).await;
    let request = parse_files(&admin, body).await?;
    let current = admin.changes.current().await?;
    let resolved = match with_vault_secrets(&admin, &by, request).await? {
        Ok(request) => resolve_files(&admin, &by, &request, &current, request.prune).await?,
        Err(faults) => Err(faults),
    };
    let (plan, faults, is_parsed) = match resolved {
        Ok(ResolvedChange { mut plan, credentials, faults, .. }) => {
            let new = new_credentials(&admin, &credentials)?;
            plan.credentials = new.into_iter().map(|credential| credential.of).collect();
            (plan, faults, true)
        }
        Err(faults) => (ChangePlan { base: current.epoch, ..ChangePlan::default() }, faults, false),
    };
    admin
        .compute(move || {
            let text = if is_parsed { plan.to_string() } else { String::new() };
            Json(api::PlanResponse { plan, text, faults }).into_response()
        })
        .await
}

async fn apply(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    BufferedBody(body): BufferedBody,
) -> ApiResult<api::ChangeResponse> {
    let _guard = lock_if_large(&admin, &body).await;
    let request = parse_files(&admin, body).await?;
    let names: Vec<_> = request.files.iter().map(|file| file.name.clone()).collect();
    let applied = apply_files(&admin, &by, request).await;
    audit(&by, "apply", &names.join(" "), &applied);
    applied.map(Json)
}

async fn roll_back(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    JsonBody(request): JsonBody<api::RollbackRequest>,
) -> ApiResult<api::ChangeResponse> {
    let done = Box::pin(commit_rollback(&admin, &by, &request)).await;
    let epoch = request.to.or(request.change).map(|epoch| epoch.to_string());
    let what: Vec<_> = request.object.into_iter().chain(epoch).collect();
    audit(&by, "rollback", &what.join(" "), &done);
    done.map(Json)
}

async fn revoke(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    PathParams(name): PathParams<String>,
) -> ApiResult<api::ChangeResponse> {
    let done = commit_key_revocation(&admin, &by, &name).await;
    audit(&by, "revoke key", &name, &done);
    done.map(Json)
}

async fn raise_level(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    JsonBody(api::LevelRequest { to }): JsonBody<api::LevelRequest>,
) -> ApiResult<api::ChangeResponse> {
    let done = commit_level(&admin, &by, to).await;
    audit(&by, "raise level", &to.to_string(), &done);
    done.map(Json)
}

/// Writes the audit line of a change, whether it succeeded or not.
pub(super) fn audit(by: &Actor, action: &str, what: &str, done: &Result<api::ChangeResponse, AdminError>) {
    let by = &by.name;
    match done {
        Ok(done) => {
            tracing::info!(target: "audit", by, action, what, epoch = %done.epoch, changed = done.changed, "done");
        }
        Err(error) => {
            tracing::warn!(target: "audit", by, action, what = redact(what), why = error.message(), "refused");
        }
    }
}

/// Files resolved against the current configuration, or their parse errors.
type ResolveResult = Result<ResolvedChange, Vec<SettingError>>;

async fn lock_if_large<'a>(admin: &'a AdminState, body: &Bytes) -> Option<tokio::sync::MutexGuard<'a, ()>> {
    if body.len() > LARGE_BODY_BYTES { Some(admin.changes.lock_large_files().await) } else { None }
}

async fn parse_files(admin: &AdminState, body: Bytes) -> Result<api::ApplyRequest, AdminError> {
    admin.compute(move || parse_json(&body)).await?
}

/// Parses, resolves and authorizes files on the compute pool, because they may be large.
pub(super) async fn resolve_change(
    admin: &AdminState,
    by: &Actor,
    request: &Arc<api::ApplyRequest>,
    current: &Arc<Catalog>,
) -> Result<ResolveResult, AdminError> {
    resolve_files(admin, by, request, current, false).await
}

/// As [`resolve_change`]. With `lists_conflicts`, a mesh admin's mistake in role bindings is one of the plan's faults
/// instead of an error, so that a pruning plan always names the objects that the files do not define.
async fn resolve_files(
    admin: &AdminState,
    by: &Actor,
    request: &Arc<api::ApplyRequest>,
    current: &Arc<Catalog>,
    lists_conflicts: bool,
) -> Result<ResolveResult, AdminError> {
    let authority = authority_of(&admin.consensus, by, current);
    let visible = visible_catalog(admin, by, current).await?;
    let request = Arc::clone(request);
    let current = Arc::clone(current);
    let hosts = Arc::clone(&admin.allowed_hosts);
    let (revoked, known) = admin.consensus.read(|state| (state.revoked(), known(state)));
    admin
        .compute(move || -> Result<ResolveResult, AdminError> {
            let options = ReadOptions { secrets: &request.secrets, allow_unresolved: false };
            let mut parsed = match yaml::read_with(options, &request.files, &visible, &revoked, &sha256) {
                Ok(parsed) => parsed,
                Err(faults) => return Ok(Err(faults)),
            };
            let written = authority.screen_files(&mut parsed, &visible, request.prune)?;
            let unlisted: Vec<_> = hosts
                .problems(&parsed.objects, &current)
                .iter()
                .map(|problem| parsed.locate(problem))
                .collect();
            let mut resolved = resolve(&current, parsed, request.prune, &known);
            match authority.review_files(&current, &mut resolved, written) {
                Err(Denial::Conflict(why)) if lists_conflicts && authority.grants.is_mesh_admin() => {
                    resolved.faults.push(SettingError::unplaced(why));
                }
                reviewed => reviewed?,
            }
            resolved.faults.extend(unlisted);
            let too_large = check_size(&known.indexed, &resolved.next).err();
            resolved.faults.extend(too_large.map(|error| SettingError::unplaced(error.to_string())));
            Ok(Ok(resolved))
        })
        .await?
}

async fn apply_files(
    admin: &AdminState,
    by: &Actor,
    request: api::ApplyRequest,
) -> Result<api::ChangeResponse, AdminError> {
    let request = with_vault_secrets(admin, by, request).await?;
    let request = &request.map_err(|faults| AdminError::invalid("nothing was changed:", faults))?;
    admin
        .changes
        .commit(by, |current| async move {
            let resolved = match resolve_change(admin, by, request, &current).await? {
                Ok(resolved) if resolved.faults.is_empty() => resolved,
                Ok(ResolvedChange { faults, .. }) | Err(faults) => {
                    return Err(AdminError::invalid("nothing was changed:", faults));
                }
            };
            let new = new_credentials(admin, &resolved.credentials)?;
            let mut plan = resolved.plan;
            plan.credentials = new.iter().map(|credential| credential.of.clone()).collect();
            if plan.is_empty() {
                return Ok(ChangeStep::Unchanged(plan.to_string()));
            }
            if let Some(base) = request.base.filter(|base| admin.changes.is_outdated(*base, current.epoch)) {
                let message = format!("planned on epoch {base}, but the current epoch is {}", current.epoch);
                return Err(AdminError::conflict(message));
            }
            let change = CatalogChange {
                base: current.epoch,
                changes: resolved.changes,
                credentials: seal_credentials(admin, &new)?,
                by: by.name.clone(),
                note: request.note.clone(),
            };
            let next = resolved.next;
            admin
                .compute(move || {
                    plan.notes.extend(super::rollback::wider_access_note(&current, &next));
                    Ok(ChangeStep::Propose(Command::ChangeCatalog(change), plan.to_string()))
                })
                .await?
        })
        .await
}

async fn commit_key_revocation(
    admin: &AdminState,
    by: &Actor,
    name: &str,
) -> Result<api::ChangeResponse, AdminError> {
    admin
        .changes
        .commit(by, |current| async move {
            let mut key = super::keys::changeable_key(by, &current, name)?.clone();
            if key.revoked {
                return Ok(ChangeStep::Unchanged(format!("key {name} is already revoked")));
            }
            key.revoked = true;
            let change = CatalogChange {
                base: current.epoch,
                changes: vec![Change::Put(CatalogObject::Key(key))],
                credentials: Vec::new(),
                by: by.name.clone(),
                note: format!("revoke key {name}"),
            };
            authorize_change(
                &admin.consensus,
                by,
                &current,
                &central_core::keys::applied(&current, &change.changes),
            )?;
            Ok(ChangeStep::Propose(Command::ChangeCatalog(change), format!("key {name} is revoked")))
        })
        .await
}

async fn commit_level(admin: &AdminState, by: &Actor, to: u16) -> Result<api::ChangeResponse, AdminError> {
    if let Some(obstacle) = admin.overview.level_blocker(to).await {
        return Err(AdminError::conflict(obstacle));
    }
    // Raising the level is idempotent.
    admin
        .changes
        .commit(by, |_current| async move {
            Ok(ChangeStep::Propose(Command::RaiseLevel { to }, format!("the mesh uses level {to}")))
        })
        .await
}

/// Returns the credentials that differ from the stored ones in value or source, or are stored under an older sealing key.
pub(super) fn new_credentials(
    admin: &AdminState,
    given: &[PlainCredential],
) -> Result<Vec<PlainCredential>, AdminError> {
    if given.is_empty() {
        return Ok(Vec::new());
    }
    let keys = admin.keys.as_ref().ok_or_else(|| {
        AdminError::unavailable("this node has no sealing keys (`seal_keys`), so it cannot store credentials")
    })?;
    let known = admin.consensus.read(|state| state.credentials().clone());
    let same = |credential: &PlainCredential| {
        let sealed = known
            .get(&credential.of)
            .filter(|sealed| keys.is_newest(sealed) && sealed.vault == credential.vault);
        let opened = sealed.and_then(|sealed| keys.open(&credential.of, sealed).ok());
        opened.as_ref() == Some(&credential.secret)
    };
    Ok(given.iter().filter(|credential| !same(credential)).cloned().collect())
}

pub(super) fn seal_credentials(
    admin: &AdminState,
    credentials: &[PlainCredential],
) -> Result<Vec<(CredentialId, SealedSecret)>, AdminError> {
    let Some(keys) = &admin.keys else { return Ok(Vec::new()) };
    let seal = |credential: &PlainCredential| {
        let sealed = keys.seal(&admin.host, &credential.of, &credential.secret)?;
        Ok((credential.of.clone(), SealedSecret { vault: credential.vault.clone(), ..sealed }))
    };
    credentials.iter().map(seal).collect()
}

pub(super) fn known(state: &central_core::ReplicatedState) -> PlanContext {
    let edges = state.registry().expected_edges().map(|(_name, edge)| edge);
    let nodes = state.nodes();
    let first = nodes.first().map(|node| node.region.clone());
    PlanContext {
        only_region: first.filter(|first| nodes.iter().all(|node| node.region == *first)),
        regions: edges.map(|edge| edge.region.clone()).collect(),
        sealed: state.credentials().keys().cloned().collect(),
        bindings: state.credential_bindings(),
        indexed: state.indexed_catalog().clone(),
        level: state.level(),
        renamed_regions: state.renamed_regions().clone(),
    }
}

pub(super) fn sha256(secret: &[u8]) -> KeyHash {
    KeyHash::of_digest(ring::digest::digest(&ring::digest::SHA256, secret).as_ref())
}
