//! Admin API types for GeoDNS.

use std::collections::BTreeSet;

use base::{Name, RegionName};
use serde::{Deserialize, Serialize};
use wire::dns::DnsProblem;

use super::CertificateRow;

/// Response body of `GET /v1/dns`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct DnsResponse {
    /// The domain of the managed zone; `None` if the mesh has none.
    pub domain: Option<String>,
    /// The URL for clients.
    pub url: Option<String>,
    /// The NS and glue records for the parent zone.
    pub records: Vec<DnsRecordRow>,
    /// Whether every edge that responded has acted on the zone, and the name servers agree on `records`.
    pub settled: bool,
    pub edges: Vec<DnsEdgeRow>,
    /// The zone's certificate.
    pub certificate: Option<CertificateRow>,
    pub problems: BTreeSet<DnsProblem>,
    /// The edges that did not respond.
    pub unresponsive: Vec<Name>,
}

/// A record for the parent zone. Names have no final dot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct DnsRecordRow {
    pub name: String,
    /// `NS`, `A` or `AAAA`.
    #[serde(rename = "type")]
    pub kind: String,
    pub value: String,
}

/// An edge's part in GeoDNS.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct DnsEdgeRow {
    pub edge: Name,
    pub region: RegionName,
    /// The addresses that it announces.
    pub addresses: Vec<String>,
    /// Whether it answers queries.
    pub name_server: bool,
    /// Whether it serves the managed zone's names with their certificate.
    pub https: bool,
    /// The name servers that have it in their answers.
    pub answered_by: Vec<Name>,
}
