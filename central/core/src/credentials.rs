//! The sealed credentials that a configuration uses.
//!
//! A replica's credential is stored under the replica's origin. A replica that moves to another origin therefore has no credential
//! until one is given, and a rollback finds the one that was given for the earlier origin. The placed replicas of a model
//! share one credential without an origin, because only a region's driver chooses their addresses.

use base::{ModelName, Name};
use serde::{Deserialize, Serialize};
use wire::catalog::issuer::Issuer;
use wire::catalog::{Auth, Catalog, Model, ObjectId, Replica};

use crate::CredentialId;
use crate::catalog::CatalogProblem;
use crate::plan::credentials::origin;

/// The model and origin that a replica's credential was given for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ReplicaOrigin {
    /// The replica's model.
    pub model: ModelName,
    /// Scheme, host and port of the replica's URL, in lower case; empty for placed replicas.
    pub origin: String,
}

impl CredentialId {
    /// Names a key of a provider.
    pub const fn of_provider(provider: Name, key: Name) -> Self {
        Self { provider, key, replica: None, issuer_url: None, integration: None }
    }

    /// Names the credential of a replica at its present origin.
    pub fn of_replica(model: &ModelName, replica: &Replica) -> Self {
        let at = ReplicaOrigin { model: model.clone(), origin: origin(&replica.url) };
        Self { replica: Some(at), ..Self::of_provider(Name::mesh(), replica.name.clone()) }
    }

    /// Names the credential that the placed replicas of a model share.
    pub fn of_placement(model: &ModelName) -> Self {
        let at = ReplicaOrigin { model: model.clone(), origin: String::new() };
        Self { replica: Some(at), ..Self::of_provider(Name::mesh(), Name::mesh()) }
    }

    /// Names the client secret of an issuer at `url`. An issuer that moves has no secret until one is given.
    pub fn of_issuer(name: &Name, url: &str) -> Self {
        Self { issuer_url: Some(url.to_owned()), ..Self::of_provider(Name::mesh(), name.clone()) }
    }

    /// The client secret that `issuer` uses, if any.
    pub fn used_by_issuer(issuer: &Issuer) -> Option<Self> {
        issuer.sign_in.as_ref()?.is_confidential.then(|| Self::of_issuer(&issuer.name, &issuer.url))
    }

    /// Whether `catalog` has the provider's key, the replica or the client that this names.
    pub fn is_used_in(&self, catalog: &Catalog) -> bool {
        match &self.replica {
            Some(at) => catalog.models.get(&at.model).is_some_and(|model| self.is_used_by(model)),
            None if self.integration.is_some() => {
                catalog.integrations.get(&self.key).is_some_and(|one| self.is_used_by_integration(one))
            }
            None if self.issuer_url.is_some() => {
                catalog.issuers.get(&self.key).and_then(Self::used_by_issuer).as_ref() == Some(self)
            }
            None => catalog.providers.get(&self.provider).is_some_and(|provider| provider.has_key(&self.key)),
        }
    }

    /// Checks a secret against the authentication scheme that `catalog` has for this credential.
    ///
    /// # Errors
    /// A description of the expected format.
    pub fn check_format(&self, catalog: &Catalog, secret: &str) -> Result<(), String> {
        if let Some(used) = &self.integration {
            return used.check(secret);
        }
        let provider = catalog.providers.get(&self.provider).filter(|_provider| self.replica.is_none());
        let default = Auth::Dialect;
        signing::check(provider.map_or(&default, |provider| &provider.auth), secret)
            .map_err(|bad| bad.to_string())
    }

    /// Whether a replica of `model` is called with this credential.
    pub(crate) fn is_used_by(&self, model: &Model) -> bool {
        let uses =
            |replica: &Replica| replica.authenticated && Self::of_replica(&model.name, replica) == *self;
        self.replica.as_ref().is_some_and(|at| at.model == model.name)
            && (model.replicas.iter().any(uses) || Self::used_by_placement(model).as_ref() == Some(self))
    }

    /// The credential that the placed replicas of `model` use, if any.
    pub fn used_by_placement(model: &Model) -> Option<Self> {
        model.replica_template()?.authenticated.then(|| Self::of_placement(&model.name))
    }
}

/// Reports the replicas of `model` that need a credential and, according to `sealed`, have none for their origin.
pub(crate) fn replicas_without_credential(
    model: &Model,
    sealed: impl Fn(&CredentialId) -> bool,
) -> impl Iterator<Item = CatalogProblem> {
    let placed =
        CredentialId::used_by_placement(model).filter(|id| !sealed(id)).map(|_missing| CatalogProblem {
            object: ObjectId::Model(model.name.clone()),
            field: "serving.placement.credential".to_owned(),
            message: "is not stored; give it, or `authenticated: false`".to_owned(),
        });
    let missing = model.replicas.iter().enumerate().filter(move |(_, replica)| {
        replica.authenticated
            && !replica.is_placed()
            && !sealed(&CredentialId::of_replica(&model.name, replica))
    });
    let configured = missing.map(|(at, replica)| CatalogProblem {
        object: ObjectId::Model(model.name.clone()),
        field: format!("replicas[{at}].credential"),
        message: format!(
            "replica {} has no credential for this URL's scheme, host and port; give it one, or `authenticated: false`",
            replica.name
        ),
    });
    configured.chain(placed)
}

/// Reports an issuer that needs a client secret and, according to `sealed`, has none for its URL.
pub(crate) fn missing_client_secret(
    issuer: &Issuer,
    sealed: impl Fn(&CredentialId) -> bool,
) -> Option<CatalogProblem> {
    CredentialId::used_by_issuer(issuer).filter(|id| !sealed(id)).map(|_missing| CatalogProblem {
        object: ObjectId::Issuer(issuer.name.clone()),
        field: "sign_in.client_secret".to_owned(),
        message: "is not stored for this `url`; give it, or `confidential: false`".to_owned(),
    })
}
