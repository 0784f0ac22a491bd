//! Resolves the references to Vault in the files of a request.

use std::collections::BTreeSet;
use std::sync::Arc;

use central_api::ApplyRequest;
use central_core::yaml::{self, FoundReference};
use central_services::vault::VaultError;
use futures_util::future::BoxFuture;
use settings::{SecretReference, SettingError, VaultField};

use super::http::error::AdminError;
use super::{Actor, AdminState};

/// Maximum number of Vault fields in one request. They are read one after the other.
const MAX_VAULT_FIELDS: usize = 1_000;

const NO_VAULT: &str = "refers to Vault, but this central node has no [vault] in central.toml, and no [vault_login] for \
                        an integration `vault` that is already applied";

/// A request with its secrets, or the references that cannot be resolved.
type ResolvedRequest = Result<Arc<ApplyRequest>, Vec<SettingError>>;

/// Adds the values from Vault to `request`.
pub(super) fn with_vault_secrets<'a>(
    admin: &'a AdminState,
    by: &'a Actor,
    request: ApplyRequest,
) -> BoxFuture<'a, Result<ResolvedRequest, AdminError>> {
    Box::pin(async move {
        let (mut request, found) = admin
            .compute(move || {
                let found = vault_references(&request.files);
                (request, found)
            })
            .await?;
        // Central reads Vault with its own token, which reaches every tenant's and provider's secrets.
        if !found.is_empty() && !by.grants.is_mesh_admin() {
            return Err(AdminError::forbidden("only an admin of the mesh may refer to a secret in Vault"));
        }
        let fields: BTreeSet<_> = found.iter().map(|(_found, field)| field.clone()).collect();
        if fields.len() > MAX_VAULT_FIELDS {
            let message = format!(
                "the files refer to more than {MAX_VAULT_FIELDS} fields in Vault; apply them in parts"
            );
            return Err(AdminError::invalid(message, Vec::new()));
        }
        if !fields.is_empty() {
            admin.integrations.refresh();
        }
        let values = match admin.integrations.vault() {
            Some(vault) => vault.read(fields).await,
            None => std::collections::BTreeMap::new(),
        };
        let mut faults = Vec::new();
        for (found, field) in found {
            let value = match values.get(&field) {
                Some(Ok(value)) => Ok(value.clone()),
                Some(Err(error @ VaultError::OutsidePrefix(_))) => Err(error.to_string()),
                Some(Err(error)) => last_sealed(admin, &field).ok_or_else(|| error.to_string()),
                None => Err(NO_VAULT.to_owned()),
            };
            match value {
                Ok(value) => request.secrets.insert(&found, value),
                Err(message) => faults.push(found.error(&message)),
            }
        }
        Ok(if faults.is_empty() { Ok(Arc::new(request)) } else { Err(faults) })
    })
}

/// The last version of a field that a configured upstream uses, so that no state of Vault blocks another change.
fn last_sealed(admin: &AdminState, field: &VaultField) -> Option<String> {
    let keys = admin.keys.as_ref()?;
    let source = Some(field.to_string());
    admin.consensus.read(|state| {
        let mut all = state.credentials().iter();
        let (of, sealed) =
            all.find(|(of, sealed)| sealed.vault == source && of.is_used_in(state.catalog()))?;
        keys.open(of, sealed).ok()
    })
}

pub(super) fn vault_references(files: &[yaml::SourceFile]) -> Vec<(FoundReference, VaultField)> {
    let with_field = |found: FoundReference| match found.reference.clone() {
        SecretReference::Vault(field) => Some((found, field)),
        SecretReference::Variables(_) | SecretReference::File(_) => None,
    };
    files.iter().flat_map(yaml::references).filter_map(with_field).collect()
}
