//! Self-registration of model servers: a model's terms, its tokens, and the record of a registered replica.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Code, KeyHash, Name, RegionName, WallMs};
use serde::{Deserialize, Serialize};

use crate::catalog::{Catalog, Model, PLACED_PREFIX, Replica};
use crate::registration::RegistrationRefusal;

/// The terms on which servers may register as replicas of a model.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegistrationPolicy {
    /// Maximum registered replicas, over all regions.
    pub max_replicas: u32,
    /// Time without a heartbeat after which a replica is removed.
    pub timeout_s: u32,
    /// The valid tokens. Central maintains them, so files and old epochs do not set them.
    pub tokens: Vec<RegistrationToken>,
}

impl Default for RegistrationPolicy {
    fn default() -> Self {
        Self { max_replicas: 64, timeout_s: 10, tokens: Vec::new() }
    }
}

/// A token with which servers register as replicas of one model. Only the hash of its secret is stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegistrationToken {
    /// Unique within the model; safe to log.
    pub name: Name,
    /// SHA-256 of the secret.
    pub hash: KeyHash,
    /// The regions in which it is valid; all if empty.
    pub regions: Vec<RegionName>,
    /// The address ranges that a server's URL may name, in CIDR notation.
    pub networks: Vec<String>,
    /// The DNS domains that a server's URL may name, in lower case.
    pub domains: Vec<String>,
    /// The operator who issued it.
    pub by: String,
    /// Central's time of issue.
    pub issued: WallMs,
}

/// The record of a server's registration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaRegistration {
    /// A random number that distinguishes successive registrations under one name.
    pub id: u64,
    /// The name of the token that the server presented.
    pub token: Name,
    /// The version that the server announced; may be empty.
    pub version: String,
    /// The resources that the server announced, as values by name. They are shown to operators only.
    pub resources: BTreeMap<String, String>,
    /// Central's time of the registration.
    pub since: WallMs,
}

impl Model {
    /// The registration token with this hash.
    pub fn registration_token(&self, hash: &KeyHash) -> Option<&RegistrationToken> {
        self.policy.registration.as_ref()?.tokens.iter().find(|token| token.hash == *hash)
    }

    /// Checks that the holder of `token` may add `replica`, or replace the one that it registered under that name.
    ///
    /// # Errors
    /// The reason why it may not. The token's address ranges are not checked here.
    pub fn check_registration(
        &self,
        token: &RegistrationToken,
        replica: &Replica,
    ) -> Result<(), RegistrationRefusal> {
        let Replica { name, region, .. } = replica;
        if !token.regions.is_empty() && !token.regions.contains(region) {
            let message = format!(
                "The token is not valid in region {region}. Register at an edge of one of its regions."
            );
            return Err(RegistrationRefusal::new(Code::Forbidden, message));
        }
        if replica.is_placed() {
            let message = format!("The prefix {PLACED_PREFIX} is reserved. Choose another `name`.");
            return Err(RegistrationRefusal::new(Code::InvalidRequest, message));
        }
        let is_replaced = |other: &Replica| {
            (&other.name, &other.region) == (name, region)
                && other.policy.registration.as_ref().is_some_and(|before| before.token == token.name)
        };
        let others = || self.replicas.iter().filter(|other| !is_replaced(other));
        let has_same_url = |other: &&Replica| {
            other.region == *region && other.url.trim_end_matches('/') == replica.url.trim_end_matches('/')
        };
        let max = self.policy.registration.as_ref().map_or(0, |policy| policy.max_replicas);
        let message = if others().any(|other| other.includes(name)) {
            format!(
                "The name {name} belongs to a replica of the configuration, of another token or of another region. Choose another `name`."
            )
        } else if let Some(other) = others().find(has_same_url) {
            format!(
                "The URL belongs to replica {} already. Use that name, or wait until it is removed.",
                other.name
            )
        } else if others().filter(|other| other.is_registered()).count() >= max as usize {
            format!(
                "The model has its maximum of {max} registered replicas. Raise its `registration.max_replicas`."
            )
        } else {
            return Ok(());
        };
        Err(RegistrationRefusal::new(Code::RegistrationConflict, message))
    }
}

impl Catalog {
    /// Carries over tokens and registered replicas from `current` to the models that still accept registrations. A
    /// configured replica displaces a registered one of the same name.
    pub fn keep_registered(&mut self, current: &Self) {
        let changed = current.models.diff(&self.models).map(|model| model.key.clone());
        for name in changed.collect::<Vec<_>>() {
            let Some(model) = self.models.get_mut(&name) else { continue };
            model.replicas.retain(|replica| !replica.is_registered());
            if model.policy.registration.is_none() {
                continue;
            }
            let running = current.models.get(&name);
            if let Some(policy) = &mut Arc::make_mut(&mut model.policy).registration {
                let before = running.and_then(|running| running.policy.registration.as_ref());
                policy.tokens = before.map(|before| before.tokens.clone()).unwrap_or_default();
            }
            for replica in running.into_iter().flat_map(|running| &running.replicas) {
                if replica.is_registered() && model.replicas.iter().all(|other| other.name != replica.name) {
                    model.replicas.push(replica.clone());
                }
            }
        }
    }
}
