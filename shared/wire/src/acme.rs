//! ACME challenges and listener certificates, which central sends to the edges that subscribe to them.
//!
//! An edge opens the stream with an [`AcmeSubscription`], and answers each [`AcmeUpdate`] with an [`AcmeAck`].

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use base::{Name, WallMs};
use serde::{Deserialize, Serialize};

/// The certificates that an edge needs, and the challenges that it can answer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcmeSubscription {
    /// The certificates that its listeners name.
    pub certificates: BTreeSet<Name>,
    /// The zone for which it is a name server, in lower case and without a final dot.
    pub zone: Option<String>,
    /// Whether it has a listener for HTTP-01.
    pub answers_http: bool,
}

impl AcmeSubscription {
    /// Whether the edge answers challenges at `location`.
    pub fn answers(&self, location: &ChallengeLocation) -> bool {
        match location {
            ChallengeLocation::Dns(name) => self
                .zone
                .as_deref()
                .and_then(|zone| name.strip_suffix(zone))
                .is_some_and(|below| below.ends_with('.')),
            ChallengeLocation::Http => self.answers_http,
        }
    }
}

/// The place where a CA looks for the response to a challenge.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ChallengeLocation {
    /// The TXT records of this name, which is in lower case and has no final dot (DNS-01).
    Dns(String),
    /// `/.well-known/acme-challenge/TOKEN` on port 80 (HTTP-01).
    Http,
}

/// The response to one challenge. It is public.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ChallengeResponse {
    pub location: ChallengeLocation,
    pub token: String,
    /// The text of the TXT record, or the body of the HTTP response.
    pub value: String,
}

/// Everything that one central node has for a subscription. It replaces that node's previous update.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcmeUpdate {
    /// The version of central's ACME state that the update was read from.
    pub version: u64,
    /// The challenges that the edge must answer.
    pub challenges: Vec<ChallengeResponse>,
    /// The issued certificates that the edge asked for and may have.
    pub certificates: BTreeMap<Name, ListenerKeyPair>,
}

/// Confirms that the edge answers the challenges of an update.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcmeAck {
    /// The update's version.
    pub version: u64,
}

/// A certificate chain with its private key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListenerKeyPair {
    /// The time at which central stored it. Of two certificates with one name, the later one is served.
    pub obtained: WallMs,
    /// The end of its validity.
    pub expires: WallMs,
    /// PEM, the leaf first.
    pub chain: String,
    /// PEM.
    pub key: String,
}

impl fmt::Debug for ListenerKeyPair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ListenerKeyPair").field("expires", &self.expires).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_server_answers_only_below_its_zone() {
        let edge = AcmeSubscription { zone: Some("mesh.test".to_owned()), ..AcmeSubscription::default() };
        let answers = |name: &str| edge.answers(&ChallengeLocation::Dns(name.to_owned()));
        assert!(answers("_acme-challenge.mesh.test") && answers("_acme-challenge.api.mesh.test"));
        assert!(!answers("_acme-challenge.other-mesh.test") && !answers("_acme-challenge.test"));
        assert!(!edge.answers(&ChallengeLocation::Http));
    }

    #[test]
    fn a_key_is_never_printed() {
        let at = WallMs::default();
        let key = "canary".to_owned();
        let pair = ListenerKeyPair { obtained: at, expires: at, chain: String::new(), key };
        assert!(!format!("{pair:?}").contains("canary"));
    }
}
