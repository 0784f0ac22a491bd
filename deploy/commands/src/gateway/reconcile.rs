//! Makes the mesh's configuration follow the files of `portolan serve`.
//!
//! The files own the objects that they define. An object that they defined last time and no longer define is removed, so
//! that deleting a key from a file ends it. Objects that only `portolan config apply` made are left alone. Changes and removals
//! are one epoch.

use std::collections::BTreeSet;
use std::path::PathBuf;

use base::Epoch;
use central_api::{
    ApplyRequest, CatalogResponse, ChangeResponse, RevocationsRequest, WIDER_ACCESS_NOTE, routes,
};
use central_core::plan::{BUDGET_RESTART_WARNING, PlanAction, PlanStep};
use central_core::yaml::{self, ResolvedSecrets, SourceFile};
use serde_json::Value;
use settings::{SecretReference, SettingError, SettingValue, ValueKind};

use super::directory::{ServeDirectory, read_json, write_json};
use crate::admin::catalog;
use crate::client::AdminClient;
use crate::failure::{CliError, CliResult, ExitReason};
use crate::sources;

/// Attempts while other changes intervene.
const MAX_ATTEMPTS: usize = 5;
/// Removed objects that the log names.
const MAX_LOGGED_NAMES: usize = 20;

/// The note of the epochs that apply the files.
pub(crate) const EPOCH_NOTE: &str = "portolan serve";

const NO_OBJECTS: &str = "the configuration files define nothing";

/// Objects, named as plans name them: `key ci`, `app acme/chat`.
pub(crate) type ObjectNames = BTreeSet<String>;

/// The content of the configuration files.
pub struct ConfigFiles {
    /// `None` without `-f`.
    request: Option<ApplyRequest>,
    /// The references to variables and files that have no value. A secrets agent may not have written its file yet.
    unresolved: Vec<SettingError>,
}

impl ConfigFiles {
    pub fn read(paths: &[PathBuf]) -> Result<Self, CliError> {
        let files = catalog::read_sources(paths)?;
        let note = EPOCH_NOTE.to_owned();
        let request =
            ApplyRequest { files, prune: false, note, base: None, secrets: ResolvedSecrets::default() };
        let mut config = Self { request: (!paths.is_empty()).then_some(request), unresolved: Vec::new() };
        config.read_secrets();
        Ok(config)
    }

    pub fn read_secrets(&mut self) {
        if let Some(request) = &mut self.request {
            (request.secrets, self.unresolved) = sources::resolve_secrets(&request.files, &sources::variable);
        }
    }

    /// The request with all its secrets; `None` without `-f`.
    fn resolved(&self) -> Result<Option<&ApplyRequest>, CliError> {
        if self.unresolved.is_empty() {
            Ok(self.request.as_ref())
        } else {
            Err(sources::invalid(&self.unresolved))
        }
    }

    /// Validates the files for a mesh that has no configuration yet.
    pub fn check_alone(&self) -> CliResult {
        let Some(request) = self.resolved()? else { return Ok(()) };
        let faults = crate::validate::check(request);
        if faults.is_empty() { Ok(()) } else { Err(invalid(&faults)) }
    }

    /// Whether `failure` names an error that the files have by themselves, whatever is stored and whatever their
    /// references resolve to.
    pub fn is_cause_of(&self, failure: &CliError) -> bool {
        let Some(request) = &self.request else { return false };
        let faults =
            crate::validate::check(&ApplyRequest { secrets: ResolvedSecrets::default(), ..request.clone() });
        failure.message() == NO_OBJECTS
            || faults.iter().any(|fault| failure.message().contains(&fault.to_string()))
    }

    pub fn refers_to_vault(&self) -> bool {
        let mut references =
            self.request.iter().flat_map(|request| &request.files).flat_map(yaml::references);
        references.any(|found| matches!(found.reference, SecretReference::Vault(_)))
    }

    /// Applies only what the files revoke, and returns the epoch that is then in force.
    pub async fn apply_revocations(
        &self,
        admin: &AdminClient,
        dir: &ServeDirectory,
    ) -> Result<Epoch, CliError> {
        let Some(ApplyRequest { files, secrets, .. }) = self.request.clone() else {
            return current_epoch(admin).await;
        };
        // `apply` has reported a damaged list.
        let previous = read_json(&dir.applied()).ok().flatten().unwrap_or_default();
        let request = RevocationsRequest { files, secrets, previous };
        let done = admin.send(routes::APPLY_REVOCATIONS, &request).await?;
        if done.changed {
            tracing::warn!(epoch = %done.epoch, "applied only the revocations of the files: {}", done.text.trim_end());
        }
        Ok(done.epoch)
    }

    /// Whether a plan finds no error. Unlike a refused change, it leaves no audit record.
    pub async fn may_apply(&self, admin: &AdminClient, dir: &ServeDirectory) -> Result<bool, CliError> {
        let Some(request) = self.resolved()? else { return Ok(true) };
        let owned = read_json(&dir.applied())?.unwrap_or_default();
        let Some(change) = FileChange::plan(admin, request, &owned).await? else { return Ok(true) };
        Ok(admin.send(routes::PLAN_FILES, &change.request).await?.faults.is_empty())
    }

    /// Applies the files. Returns the epoch that is then in force, and the text of the changes.
    pub async fn apply(
        &self,
        admin: &AdminClient,
        dir: &ServeDirectory,
    ) -> Result<(Epoch, String), CliError> {
        let Some(request) = self.resolved()? else { return Ok((current_epoch(admin).await?, String::new())) };
        let owned: ObjectNames = read_json(&dir.applied())?.unwrap_or_default();
        for _attempt in 0..MAX_ATTEMPTS {
            let Some(change) = FileChange::plan(admin, request, &owned).await? else { continue };
            // If the process dies now, the next start must know both the old objects and the new ones.
            write_json(&dir.applied(), &owned.union(&change.defined).collect::<Vec<_>>())?;
            match admin.send(routes::APPLY_FILES, &change.request).await {
                Ok(done) => {
                    write_json(&dir.applied(), &change.defined)?;
                    change.log(&done);
                    return Ok((done.epoch, done.text));
                }
                Err(failure) if failure.has_reason(ExitReason::Invalid) => {
                    return write_json(&dir.applied(), &owned).and(Err(failure));
                }
                Err(failure) => {
                    let now = current_epoch(admin).await?;
                    if change.request.base.is_none_or(|base| base == now) {
                        return Err(failure);
                    }
                }
            }
        }
        Err(too_many_changes())
    }
}

/// The objects among `owned` that a reload with `files` would remove. Changes nothing.
pub(crate) async fn removals(
    admin: &AdminClient,
    files: &ApplyRequest,
    owned: &ObjectNames,
) -> Result<ObjectNames, CliError> {
    for _attempt in 0..MAX_ATTEMPTS {
        if let Some(change) = FileChange::plan(admin, files, owned).await? {
            return Ok(change.removed);
        }
    }
    Err(too_many_changes())
}

fn too_many_changes() -> CliError {
    CliError::new(ExitReason::Refused, "other changes of the configuration kept intervening")
        .hint("try again")
}

fn invalid(faults: &[SettingError]) -> CliError {
    CliError::new(
        ExitReason::Invalid,
        format!("the configuration is invalid:\n{}", settings::list_faults(faults)),
    )
}

/// The epoch in force; 0 in a mesh that was never configured.
pub async fn current_epoch(admin: &AdminClient) -> Result<Epoch, CliError> {
    let epochs = admin.call(routes::LIST_EPOCHS).await?;
    Ok(epochs.first().map_or(Epoch(0), |newest| newest.epoch))
}

/// One attempt to apply the files.
struct FileChange {
    request: ApplyRequest,
    /// The objects that the files define.
    defined: ObjectNames,
    removed: ObjectNames,
}

impl FileChange {
    /// Returns `None` if the configuration changed meanwhile.
    async fn plan(
        admin: &AdminClient,
        files: &ApplyRequest,
        owned: &ObjectNames,
    ) -> Result<Option<Self>, CliError> {
        let CatalogResponse { epoch, mut catalog, .. } = admin.call(routes::GET_CATALOG).await?;
        // A pruning plan names exactly the objects that the files do not define.
        let mut request = ApplyRequest { prune: true, ..files.clone() };
        let planned = admin.send(routes::PLAN_FILES, &request).await?;
        if planned.text.is_empty() {
            return Err(invalid(&planned.faults));
        }
        if planned.plan.base != epoch {
            return Ok(None);
        }
        let named = |action: PlanAction| -> ObjectNames {
            planned
                .plan
                .steps
                .iter()
                .filter(|step| step.action == action)
                .map(|step| step.object.clone())
                .collect()
        };
        let undefined = named(PlanAction::Remove);
        let mut defined = named(PlanAction::Add);
        defined.extend(
            planned.plan.steps.iter().filter(|step| is_takeover(step)).map(|step| step.object.clone()),
        );
        let mut removed = ObjectNames::new();
        retain(&mut catalog, |name| {
            let names = match (undefined.contains(&name), owned.contains(&name)) {
                (true, false) => return true,
                (true, true) => &mut removed,
                (false, _) => &mut defined,
            };
            names.insert(name);
            false
        });
        if defined.is_empty() && !files.files.iter().any(has_objects) {
            return Err(CliError::new(ExitReason::Invalid, NO_OBJECTS)
                .hint("check that they are complete; to run without files, omit -f"));
        }
        if removed.is_empty() {
            request.prune = false;
        } else {
            request.base = Some(epoch);
            if catalog.as_object().is_some_and(|lists| !lists.is_empty()) {
                let text = serde_saphyr::to_string(&catalog).map_err(CliError::local)?;
                request.files.push(SourceFile {
                    name: "(objects made with `portolan config apply`)".to_owned(),
                    text,
                });
            }
        }
        Ok(Some(Self { request, defined, removed }))
    }

    fn log(&self, done: &ChangeResponse) {
        if !self.removed.is_empty() {
            let names: Vec<_> = self.removed.iter().take(MAX_LOGGED_NAMES).map(String::as_str).collect();
            let count = self.removed.len();
            let names = names.join(", ");
            tracing::info!(count, names, "removed the objects that the files no longer define");
        }
        for step in done.text.split("~ ").filter(|step| step.contains(BUDGET_RESTART_WARNING)) {
            tracing::warn!("{} {BUDGET_RESTART_WARNING}", step.lines().next().unwrap_or_default());
        }
        if let Some(settings) = widened_settings(&done.text) {
            tracing::warn!(settings, "the files widened access; to keep a restriction, add it to them");
        }
        tracing::info!(epoch = %done.epoch, changed = done.changed, "the configuration files are in force");
    }
}

/// Whether a valid file defines an object, even one that the API owns.
fn has_objects(file: &SourceFile) -> bool {
    let is_filled = |list: &SettingValue| matches!(&list.kind, ValueKind::List(items) if !items.is_empty());
    settings::yaml_documents(&file.text).iter().flatten().any(|root| {
        matches!(&root.kind, ValueKind::Map(lists) if lists.iter().any(|(_kind, list)| is_filled(list)))
    })
}

/// Whether the step passes an object from the API to the files.
fn is_takeover(step: &PlanStep) -> bool {
    step.fields.iter().any(|one| one.field == "owner" && one.after.as_deref() == Some("files"))
}

/// The restrictions that an `apply` lifted, according to the text of its response.
fn widened_settings(text: &str) -> Option<&str> {
    text.lines().find_map(|line| line.strip_prefix("! ")?.strip_prefix(WIDER_ACCESS_NOTE))
}

/// Keeps the objects of an exported configuration whose names `keep` accepts, and the lists that then have any.
/// Objects of the API are dropped unasked: pruning keeps them, and they are not the files'.
fn retain(catalog: &mut Value, mut keep: impl FnMut(String) -> bool) {
    let Some(lists) = catalog.as_object_mut() else { return };
    lists.retain(|list, objects| {
        let (kind, Some(objects)) = (list.trim_suffix('s'), objects.as_array_mut()) else {
            return true;
        };
        objects.retain(|object| object.get("owner").is_none());
        objects.retain(|object| {
            let field = |name: &str| object.get(name).and_then(Value::as_str).unwrap_or_default();
            keep(match kind {
                "app" => format!("app {}/{}", field("tenant"), field("name")),
                _other => format!("{kind} {}", field("name")),
            })
        });
        !objects.is_empty()
    });
}

#[cfg(test)]
mod tests {
    use central_core::plan::ChangePlan;

    use super::*;

    #[test]
    fn wider_access_is_found_among_the_notes_of_a_change() {
        let mut plan = ChangePlan { notes: vec!["a rollout runs".to_owned()], ..ChangePlan::default() };
        assert_eq!(widened_settings(&plan.to_string()), None);
        plan.notes.push(format!("{WIDER_ACCESS_NOTE}`tenants` of model m"));
        assert_eq!(widened_settings(&plan.to_string()), Some("`tenants` of model m"));
    }
}
