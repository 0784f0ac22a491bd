//! The commands of self-registration (`docs/design/models.md`), and their effect on the configuration.

use std::sync::Arc;

use base::{Code, KeyHash, ModelName, Name, RegionName, WallMs};
use serde::{Deserialize, Serialize};
use wire::catalog::policy::registration::{RegistrationPolicy, RegistrationToken};
use wire::catalog::{Catalog, Model, Replica};
use wire::registration::{RegistrationId, RegistrationRefusal};

use crate::{CredentialId, SealedSecret};

/// Maximum tokens of one model.
pub const MAX_TOKENS: usize = 32;

/// A change of registration tokens or registered replicas. Applying one twice changes nothing more.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RegistrationCommand {
    /// Adds a token to a model that accepts registrations.
    IssueToken { model: ModelName, token: RegistrationToken },
    /// Removes a token, and the replicas that registered with it.
    RevokeToken {
        model: ModelName,
        token: KeyHash,
        /// The operator's name from the client certificate.
        by: String,
    },
    /// Adds a replica that passed its probe, or replaces its earlier registration.
    Add {
        model: ModelName,
        token: KeyHash,
        replica: Replica,
        /// Set if the replica is `authenticated`; sealed for [`CredentialId::of_replica`].
        credential: Option<SealedSecret>,
    },
    /// Removes registrations of one region. Later ones under the same names stay.
    Remove {
        region: RegionName,
        replicas: Vec<RegistrationId>,
        /// Whether their heartbeats stopped, rather than their servers asked for it.
        is_expired: bool,
    },
}

impl RegistrationCommand {
    /// The credential to store with the change.
    pub(crate) fn credential(&self) -> Option<(CredentialId, SealedSecret)> {
        let Self::Add { model, replica, credential, .. } = self else { return None };
        Some((CredentialId::of_replica(model, replica), credential.clone()?))
    }

    /// Changes `catalog`. Returns the author and the note of the epoch.
    pub(crate) fn apply(
        &self,
        catalog: &mut Catalog,
        at: WallMs,
    ) -> Result<(String, String), RegistrationRefusal> {
        const AUTHOR: &str = "registration";
        Ok(match self {
            Self::IssueToken { model, token } => {
                issue(catalog, model, token)?;
                (token.by.clone(), format!("issue registration token {} of {model}", token.name))
            }
            Self::RevokeToken { model, token, by } => {
                let name = revoke(catalog, model, token).map(String::from).unwrap_or_default();
                (by.clone(), format!("revoke registration token {name} of {model}"))
            }
            Self::Add { model, token, replica, .. } => {
                add(
                    catalog.models.get_mut(model).ok_or_else(RegistrationRefusal::unknown_token)?,
                    token,
                    replica,
                    at,
                )?;
                (AUTHOR.to_owned(), format!("add replica {} of {model} in {}", replica.name, replica.region))
            }
            Self::Remove { region, replicas, is_expired } => {
                replicas.iter().for_each(|one| remove(catalog, region, one));
                let what = match replicas.as_slice() {
                    [one] => format!("replica {} of {}", one.replica, one.model),
                    several => format!("{} replicas", several.len()),
                };
                let why = if *is_expired { "no heartbeat" } else { "deregistered" };
                (AUTHOR.to_owned(), format!("remove {what} in {region}: {why}"))
            }
        })
    }
}

fn terms(model: &mut Model) -> Option<&mut RegistrationPolicy> {
    Arc::make_mut(&mut model.policy).registration.as_mut()
}

pub(crate) fn token_mut<'a>(
    catalog: &'a mut Catalog,
    model: &ModelName,
    name: &Name,
) -> Option<&'a mut RegistrationToken> {
    terms(catalog.models.get_mut(model)?)?.tokens.iter_mut().find(|token| token.name == *name)
}

fn issue(
    catalog: &mut Catalog,
    model: &ModelName,
    token: &RegistrationToken,
) -> Result<(), RegistrationRefusal> {
    let conflict = |message: String| RegistrationRefusal::new(Code::RegistrationConflict, message);
    let tokens = &mut (catalog.models.get_mut(model).and_then(terms))
        .ok_or_else(|| {
            conflict(format!("model {model} accepts no registrations; add `registration: {{}}` to it"))
        })?
        .tokens;
    match tokens.iter().find(|other| other.name == token.name) {
        Some(same) if same.hash == token.hash => {}
        Some(_other) => {
            return Err(conflict(format!(
                "model {model} has a token {} already; choose another name",
                token.name
            )));
        }
        None if tokens.len() >= MAX_TOKENS => {
            return Err(conflict(format!("model {model} has {MAX_TOKENS} tokens, the maximum; revoke one")));
        }
        None => tokens.push(token.clone()),
    }
    Ok(())
}

/// Returns the token's name, if the model had it.
pub(crate) fn revoke(catalog: &mut Catalog, model: &ModelName, token: &KeyHash) -> Option<Name> {
    let model = catalog.models.get_mut(model)?;
    let name = model.registration_token(token)?.name.clone();
    terms(model)?.tokens.retain(|other| other.name != name);
    model
        .replicas
        .retain(|replica| replica.policy.registration.as_ref().is_none_or(|record| record.token != name));
    Some(name)
}

/// Removes every token, and with them every registered replica.
pub(crate) fn revoke_all(catalog: &mut Catalog) {
    let tokens = catalog.models.values().flat_map(|model| {
        let tokens = model.policy.registration.iter().flat_map(|terms| &terms.tokens);
        tokens.map(move |token| (model.name.clone(), token.hash))
    });
    for (model, token) in tokens.collect::<Vec<_>>() {
        revoke(catalog, &model, &token);
    }
}

fn add(model: &mut Model, token: &KeyHash, replica: &Replica, at: WallMs) -> Result<(), RegistrationRefusal> {
    let token = model.registration_token(token).ok_or_else(RegistrationRefusal::unknown_token)?;
    model.check_registration(token, replica)?;
    let mut replica = replica.clone();
    let record = Arc::make_mut(&mut replica.policy).registration.as_mut();
    let record =
        record.filter(|record| record.token == token.name).ok_or_else(RegistrationRefusal::unknown_token)?;
    record.since = at;
    let id = record.id;
    match model.replicas.iter_mut().find(|other| other.name == replica.name) {
        Some(repeated) if has_id(repeated, id) => {}
        Some(earlier) => *earlier = replica,
        None => model.replicas.push(replica),
    }
    Ok(())
}

fn remove(catalog: &mut Catalog, region: &RegionName, registration: &RegistrationId) {
    if let Some(model) = catalog.models.get_mut(&registration.model) {
        model.replicas.retain(|replica| !(replica.region == *region && has_id(replica, registration.id)));
    }
}

fn has_id(replica: &Replica, id: u64) -> bool {
    replica.policy.registration.as_ref().is_some_and(|record| record.id == id)
}
