//! The command that records a fetch of an issuer's signing keys.

use base::{Name, WallMs};
use serde::{Deserialize, Serialize};
use wire::catalog::Catalog;
use wire::catalog::issuer::{Issuer, KeySource, PublicKey};

/// The keys that a central node fetched, with the state of the issuer when the fetch began.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeySetFetch {
    pub(crate) issuer: Name,
    url: String,
    source: KeySource,
    /// The time of the keys that these replace.
    replaces: Option<WallMs>,
    pub(crate) keys: Vec<PublicKey>,
}

impl KeySetFetch {
    /// `issuer` is the version for which the fetch began.
    pub fn new(issuer: &Issuer, keys: Vec<PublicKey>) -> Self {
        Self {
            issuer: issuer.name.clone(),
            url: issuer.url.clone(),
            source: issuer.key_source.clone(),
            replaces: issuer.fetched.as_ref().map(|fetched| fetched.at),
            keys,
        }
    }

    /// The issuer, unless its source has changed or another fetch was recorded since this one began. A slow fetch thus
    /// never brings back a withdrawn key.
    pub(crate) fn target<'a>(&self, catalog: &'a Catalog) -> Option<&'a Issuer> {
        catalog.issuers.get(&self.issuer).filter(|issuer| {
            issuer.url == self.url
                && issuer.key_source == self.source
                && issuer.fetched.as_ref().map(|fetched| fetched.at) == self.replaces
        })
    }

    /// Whether recording the fetch changes the issuer's keys, and not only their time.
    pub(crate) fn changes_keys(&self, catalog: &Catalog) -> bool {
        self.target(catalog).is_some_and(|issuer| issuer.keys() != self.keys.as_slice())
    }

    /// The IDs of the keys, for logs.
    pub fn key_ids(&self) -> String {
        format!("{:?}", self.keys.iter().filter_map(|key| key.id.as_deref()).collect::<Vec<_>>())
    }
}
