//! Credentials that central sends to the edges of one region, for the providers and replicas that those edges call themselves.

use std::collections::BTreeMap;
use std::fmt;

use base::{ModelName, Name, Stamp};
use serde::{Deserialize, Serialize};

use crate::catalog::Auth;

/// All credentials of one region. A newer set replaces an older one, so a credential is withdrawn by its absence.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CredentialSet {
    /// The log position that the set was read at.
    pub stamp: Stamp,
    /// The credentials, by upstream.
    pub upstreams: BTreeMap<UpstreamId, UpstreamCredentials>,
}

/// Names an upstream that can have credentials.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum UpstreamId {
    /// A provider.
    Provider(Name),
    /// A replica of a model.
    Replica(ModelName, Name),
    /// No upstream: the secrets with which edges seal MCP session ids and derive masking keys and cache salts.
    /// See [`CredentialSet::mcp_secrets`].
    McpSessions,
    /// All placed replicas of a model. Their credential has an empty URL, because the region's driver chooses the addresses.
    Placement(#[serde(with = "base::Only::<4>")] ModelName),
}

/// The credentials of one upstream. An edge uses them only while its own configuration has the same URL and scheme.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpstreamCredentials {
    /// The upstream's URL.
    pub url: String,
    /// The authentication scheme.
    pub auth: Auth,
    /// Secrets by key name; empty for a provider that is called without a credential.
    pub keys: BTreeMap<Name, KeySecret>,
}

/// The secret of one key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeySecret {
    /// The nonce of the secret's seal in central's log, which changes whenever the secret does.
    pub version: [u8; 12],
    /// `None` when the sending node lacks the sealing key that opens it.
    pub secret: Option<String>,
}

impl fmt::Debug for KeySecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("KeySecret(..)")
    }
}

impl CredentialSet {
    /// The newer of two sets. Secrets that it lacks are taken from the other set, if that has the same version of them.
    pub fn merge(&self, other: &Self) -> Self {
        let (newer, older) = if other.stamp > self.stamp { (other, self) } else { (self, other) };
        let mut merged = newer.clone();
        for (id, upstream) in &mut merged.upstreams {
            for (name, key) in upstream.keys.iter_mut().filter(|(_, key)| key.secret.is_none()) {
                let known = older.upstreams.get(id).and_then(|upstream| upstream.keys.get(name));
                key.secret =
                    known.filter(|known| known.version == key.version).and_then(|known| known.secret.clone());
            }
        }
        merged
    }

    /// The key material for MCP session ids and reversible masks, newest first. Every region has the same.
    pub fn mcp_secrets(&self) -> impl Iterator<Item = &str> {
        let issued = self.upstreams.get(&UpstreamId::McpSessions).into_iter();
        issued.flat_map(|issued| issued.keys.values()).filter_map(|key| key.secret.as_deref())
    }

    /// The credentials of an upstream, if they were issued for this URL and scheme.
    pub fn get(&self, id: &UpstreamId, url: &str, auth: &Auth) -> Option<&UpstreamCredentials> {
        self.upstreams.get(id).filter(|issued| issued.url == url && issued.auth == *auth)
    }
}

impl UpstreamCredentials {
    /// The secret of a key.
    pub fn secret(&self, key: &str) -> Option<&str> {
        self.keys.get(key)?.secret.as_deref()
    }
}

#[cfg(test)]
mod tests {
    use base::{Era, Revision};

    use super::*;

    #[test]
    fn the_newer_set_wins_in_either_order() {
        let old = set(1, 1, Some("old"));
        let rotated = set(2, 2, Some("new"));
        assert_eq!((old.merge(&rotated), rotated.merge(&old)), (rotated.clone(), rotated.clone()));
        let withdrawn = CredentialSet { stamp: stamp(3), ..CredentialSet::default() };
        assert_eq!((rotated.merge(&withdrawn), withdrawn.merge(&rotated)), (withdrawn.clone(), withdrawn));
    }

    #[test]
    fn a_node_without_the_sealing_key_neither_withdraws_a_secret_nor_keeps_a_replaced_one() {
        let held = set(1, 1, Some("old"));
        let unopened = set(2, 1, None);
        assert_eq!(held.merge(&unopened), set(2, 1, Some("old")));
        assert_eq!(unopened.merge(&held), set(2, 1, Some("old")));
        assert_eq!(held.merge(&set(2, 2, None)), set(2, 2, None));
    }

    #[test]
    fn a_secret_is_only_for_its_url_and_scheme_and_is_never_printed() {
        let held = set(1, 1, Some("sk-canary"));
        assert_eq!(
            held.get(&id(), "https://a", &Auth::Dialect).unwrap().secret("default"),
            Some("sk-canary")
        );
        assert_eq!(held.get(&id(), "https://b", &Auth::Dialect), None);
        assert_eq!(held.get(&id(), "https://a", &Auth::Bearer), None);
        assert!(!format!("{held:?}").contains("canary"));
    }

    fn id() -> UpstreamId {
        UpstreamId::Provider("vendor".parse().unwrap())
    }

    const fn stamp(revision: u64) -> Stamp {
        Stamp { era: Era(1), revision: Revision(revision) }
    }

    fn set(revision: u64, version: u8, secret: Option<&str>) -> CredentialSet {
        let key = KeySecret { version: [version; 12], secret: secret.map(str::to_owned) };
        let keys = BTreeMap::from([("default".parse().unwrap(), key)]);
        let upstream = UpstreamCredentials { url: "https://a".to_owned(), auth: Auth::Dialect, keys };
        CredentialSet { stamp: stamp(revision), upstreams: BTreeMap::from([(id(), upstream)]) }
    }
}
