//! The admin handler that applies only the revocations in files, for files that cannot be applied whole.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::extract::State;
use central_api::{ChangeResponse, RevocationsRequest, routes};
use central_core::access::{self, Permission, RevocationContext};
use central_core::yaml::{self, ReadOptions, ResolvedSecrets};
use central_core::{CatalogChange, Command};
use wire::catalog::Catalog;

use super::catalog::{audit, sha256};
use super::http::error::AdminError;
use super::http::extract::BufferedBody;
use super::http::routes::RouteTable;
use super::propose::ChangeStep;
use super::secrets::vault_references;
use super::{
    Actor, ActorExtension, AdminState, ApiResult, Json, MAX_FILES_BODY_BYTES, SharedState, parse_json,
};
use crate::access::authority_of;

/// The time that Vault has for all new secrets of keys. The other revocations then proceed without them.
const VAULT_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of objects that the response names.
const MAX_NAMED: usize = 20;

pub(super) fn routes(table: &mut RouteTable) {
    table.add(routes::APPLY_REVOCATIONS, apply, Permission::Administer).max_body(MAX_FILES_BODY_BYTES);
}

async fn apply(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    BufferedBody(body): BufferedBody,
) -> ApiResult<ChangeResponse> {
    let _turn = admin.changes.lock_large_files().await;
    let parse = move || {
        parse_json(&body).map(|request: RevocationsRequest| (vault_references(&request.files), request))
    };
    let (found, mut request) = admin.compute(parse).await??;
    if let Some(vault) = admin.integrations.vault() {
        let reading = Box::pin(vault.read(found.iter().map(|(_reference, field)| field.clone()).collect()));
        let values = admin.host.timeout(VAULT_TIMEOUT, reading).await.unwrap_or_default();
        for (reference, field) in &found {
            if let Some(Ok(value)) = values.get(field) {
                request.secrets.insert(reference, value.clone());
            }
        }
    }
    let request = Arc::new(request);
    let done = admin
        .changes
        .commit(&by, |current| revocation_step(&admin, &by, Arc::clone(&request), current))
        .await;
    let names: Vec<_> = request.files.iter().map(|file| file.name.as_str()).collect();
    audit(&by, "apply revocations", &names.join(" "), &done);
    done.map(Json)
}

async fn revocation_step(
    admin: &AdminState,
    by: &Actor,
    request: Arc<RevocationsRequest>,
    current: Arc<Catalog>,
) -> Result<ChangeStep, AdminError> {
    let authority = authority_of(&admin.consensus, by, &current);
    let by = by.name.clone();
    let now = admin.consensus.wall();
    let (revoked, level) = admin.consensus.read(|state| (state.revoked(), state.level()));
    let machines = admin.consensus.read(|state| state.sources().machines.clone());
    let hosts = Arc::clone(&admin.allowed_hosts);
    admin
        .compute(move || {
            // Neither a secret that was revoked since nor a malformed one may hide the other objects.
            let read = |secrets: &ResolvedSecrets| {
                let options = ReadOptions { secrets, allow_unresolved: true };
                yaml::read_with(options, &request.files, &current, &BTreeSet::new(), &sha256)
            };
            let parsed = read(&request.secrets).or_else(|_faults| read(&ResolvedSecrets::default()));
            let parsed = parsed.map_err(|faults| AdminError::invalid("nothing was changed:", faults))?;
            let context = RevocationContext {
                current: &authority.indexed.successor(Catalog::clone(&current)),
                previous: &request.previous.iter().cloned().collect(),
                author: &authority.principal,
                machines: &machines,
                level,
                now,
            };
            let is_allowed = |object: &_| hosts.problems(std::slice::from_ref(object), &current).is_empty();
            let changes = access::revocations(context, parsed, &revoked, &is_allowed);
            if changes.is_empty() {
                return Ok(ChangeStep::Unchanged("the files revoke nothing".to_owned()));
            }
            let mut named: Vec<_> = changes.iter().take(MAX_NAMED).map(|one| one.id().to_string()).collect();
            named.extend(
                (changes.len() > MAX_NAMED).then(|| format!("and {} more", changes.len() - MAX_NAMED)),
            );
            let note = "revocations of files that are not applied".to_owned();
            let change = CatalogChange { base: current.epoch, changes, credentials: Vec::new(), by, note };
            Ok(ChangeStep::Propose(
                Command::ChangeCatalog(change),
                format!("restricted {}", named.join(", ")),
            ))
        })
        .await?
}
