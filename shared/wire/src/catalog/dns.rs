//! The DNS zone that the mesh's edges serve.

use base::Name;
use serde::{Deserialize, Serialize};

/// A domain that is delegated to the edges.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManagedZone {
    /// Also the name of the zone's certificate.
    pub name: Name,
    /// In lower case and without a final dot.
    pub domain: String,
    pub dns_port: u16,
    pub https_port: u16,
    /// TTL in seconds of answers that contain edges.
    pub ttl_s: u32,
    /// The URL of a GeoIP database.
    pub geo_database: Option<String>,
}

impl ManagedZone {
    /// The name of a mesh's only zone.
    pub const NAME: &'static str = "dns";

    /// The name that resolves to the nearest edge. Each region has a name below it.
    pub fn api_name(&self) -> String {
        format!("api.{}", self.domain)
    }

    /// The names that central orders a certificate for, if it has ACME settings.
    pub fn certificate_domains(&self) -> Vec<String> {
        vec![self.api_name(), format!("*.{}", self.api_name())]
    }
}
