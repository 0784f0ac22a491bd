//! Replicas from DNS: one configured replica stands for every address of its URL's host.
//!
//! Edges resolve the name, so the addresses are never stored. Each node expands its own copy of the catalog.

use std::net::SocketAddr;
use std::sync::Arc;

use base::{ModelName, Name};
use serde::{Deserialize, Serialize};

use super::ReplicaPolicy;
use crate::catalog::{Catalog, Replica};
use crate::regions::replica_key;

/// The DNS records that become replicas.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Serialize,
    Deserialize,
    strum::VariantArray,
    strum::IntoStaticStr,
)]
#[strum(serialize_all = "lowercase", const_into_str)]
pub enum DnsRecords {
    A,
    Aaaa,
    /// Both A and AAAA.
    Ip,
    Srv,
}

impl DnsRecords {
    /// All choices.
    pub const ALL: [Self; 4] = base::variants();

    /// The name in configuration files.
    pub const fn as_str(self) -> &'static str {
        self.into_str()
    }
}

/// A server that DNS names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct DnsEndpoint {
    pub address: SocketAddr,
    /// Whether other SRV records have priority.
    pub standby: bool,
    /// A factor of the configured weight; at least 1.
    pub weight: u32,
}

/// An edge's last answer for a replica with `discover`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiscoveredReplicas {
    pub model: ModelName,
    /// The configured replica.
    pub replica: Name,
    /// Sorted by address.
    pub endpoints: Vec<DnsEndpoint>,
}

impl Replica {
    /// The longest name of a replica with `discover`, which leaves room for an address.
    pub const MAX_DISCOVERING_NAME: usize = 40;

    /// Whether it stands for the servers of a DNS name.
    pub fn is_discovering(&self) -> bool {
        self.policy.discover.is_some()
    }

    /// Whether `name` is this replica, or one of those that it stands for.
    pub fn includes(&self, name: &Name) -> bool {
        let rest = name.as_str().strip_prefix(self.name.as_str());
        rest.is_some_and(|rest| rest.is_empty() || (self.is_discovering() && rest.starts_with('.')))
    }

    /// The replica at one endpoint. Its name depends only on the address, so all nodes agree on it.
    pub fn at_endpoint(&self, model: &ModelName, endpoint: &DnsEndpoint) -> Option<Self> {
        let address = format!("{}-{}", endpoint.address.ip(), endpoint.address.port()).replace(':', "_");
        let hashed =
            || format!("{}.{:016x}", self.name, replica_key(model, &address.parse().ok()?)).parse().ok();
        let policy = ReplicaPolicy {
            weight: self.policy.weight.saturating_mul(endpoint.weight).clamp(1, ReplicaPolicy::MAX_WEIGHT),
            standby: self.policy.standby || endpoint.standby,
            ..ReplicaPolicy::clone(&self.policy)
        };
        let name = format!("{}.{address}", self.name).parse().ok().or_else(hashed)?;
        Some(Self { name, policy: Arc::new(policy), ..self.clone() })
    }
}

impl Catalog {
    /// A copy in which the discovered replicas replace the configured ones, for counting them. The first answer with
    /// endpoints counts for each.
    pub fn with_discovered<'a>(&self, answers: impl Iterator<Item = &'a DiscoveredReplicas>) -> Self {
        let mut expanded = self.clone();
        for answer in answers.filter(|answer| !answer.endpoints.is_empty()) {
            let Some(model) = expanded.models.get_mut(&answer.model) else { continue };
            let is_answered = |one: &Replica| one.name == answer.replica && one.is_discovering();
            let Some(index) = model.replicas.iter().position(is_answered) else { continue };
            let configured = model.replicas.remove(index);
            model
                .replicas
                .extend(answer.endpoints.iter().filter_map(|at| configured.at_endpoint(&answer.model, at)));
        }
        expanded
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_address_gets_a_name_of_its_own_under_the_longest_configured_one() {
        let configured = Replica {
            name: "p".repeat(Replica::MAX_DISCOVERING_NAME).parse().unwrap(),
            region: "eu".parse().unwrap(),
            url: "http://pods".to_owned(),
            concurrency: None,
            requests_per_s: None,
            requests_per_min: None,
            tokens_per_min: None,
            authenticated: false,
            policy: Arc::new(ReplicaPolicy { discover: Some(DnsRecords::Ip), ..ReplicaPolicy::default() }),
        };
        let long = "[2001:db8:1111:2222:3333:4444:5555:6666]";
        let names =
            ["255.255.255.255:65535", "[::1]:80", &format!("{long}:1"), &format!("{long}:2")].map(|at| {
                let endpoint = DnsEndpoint { address: at.parse().unwrap(), standby: false, weight: 1 };
                configured.at_endpoint(&"m".parse().unwrap(), &endpoint).unwrap().name
            });
        assert!(names[0].as_str().ends_with("p.255.255.255.255-65535"));
        assert!(names.iter().all(|name| configured.includes(name)));
        assert_ne!(names[2], names[3]);
        assert!(!configured.includes(&format!("{}2", configured.name).parse().unwrap()));
    }
}
