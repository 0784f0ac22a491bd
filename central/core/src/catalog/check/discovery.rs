//! Checks of replicas from DNS.

use std::net::Ipv4Addr;

use wire::catalog::policy::discovery::DnsRecords;
use wire::catalog::{Model, ObjectId, Replica};

use super::Checker;

impl Checker<'_> {
    pub(super) fn discovery(&mut self, id: &ObjectId, model: &Model) {
        for (at, replica) in model.replicas.iter().enumerate().filter(|(_at, one)| one.is_discovering()) {
            let (url, name) = (format!("replicas[{at}].url"), format!("replicas[{at}].name"));
            let authority = replica.url.split('/').nth(2).unwrap_or_default();
            let host = authority.split(':').next().unwrap_or_default();
            if host.starts_with('[') || host.parse::<Ipv4Addr>().is_ok() {
                self.add(id, url, "has an address, but `discover` needs a DNS name");
            } else if host.starts_with('_') && *replica.policy.discover != Some(DnsRecords::Srv) {
                self.add(id, url, "has the name of SRV records; set `discover: srv`");
            }
            let is_included = |other: &&Replica| other.name != replica.name && replica.includes(&other.name);
            let max = Replica::MAX_DISCOVERING_NAME;
            if replica.name.as_str().len() > max {
                self.add(
                    id,
                    name,
                    format!("must have at most {max} characters with `discover`, which appends an address"),
                );
            } else if let Some(other) = model.replicas.iter().find(is_included) {
                self.add(
                    id,
                    name,
                    format!("the names of its addresses could clash with replica {}; rename one", other.name),
                );
            }
        }
    }
}
