//! Test helpers: a small zone, query builders and a response parser.

#![expect(clippy::unwrap_used, reason = "test helpers panic on failure")]

use std::net::IpAddr;

use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query};
use hickory_proto::rr::RecordType;
use hickory_proto::rr::rdata::opt::{ClientSubnet, EdnsCode, EdnsOption};
use hickory_proto::serialize::binary::{BinDecodable as _, BinDecoder, BinEncodable as _};

use crate::DomainName;
use crate::config::{self, DnsConfig};

/// The zone `mesh.test`, with an edge in each of three regions.
pub const ZONE: &str = r#"
[dns]
listen = ["127.0.0.1:0"]
zone = "mesh.test"
name_servers = ["ns.mesh.test"]
[[dns.regions]]
name = "eu"
at = [50.1, 8.7]
edges = [{ name = "edge-eu", addresses = ["192.0.2.1", "2001:db8::1"] }]
[[dns.regions]]
name = "us"
at = [39, -77.5]
edges = [{ name = "edge-us", addresses = ["192.0.2.2", "2001:db8::2"] }]
[[dns.regions]]
name = "ap"
at = [35.7, 139.7]
edges = [{ name = "edge-ap", addresses = ["192.0.2.3"] }]
[[dns.names]]
name = "api.mesh.test"
second = "always"
[[dns.names]]
name = "api.us.mesh.test"
regions = ["us"]
[[dns.records]]
name = "ns.mesh.test"
addresses = ["192.0.2.53"]
"#;

/// [`ZONE`] with `more` tables.
///
/// # Panics
/// If the tables are invalid.
pub fn config(more: &str) -> DnsConfig {
    settings::read_toml("edge.toml", &format!("{ZONE}{more}"), |fields| fields.mapping("dns", config::dns)?)
        .unwrap()
}

/// Builds a query for records of type `kind`, with the /24 or /56 of `client` as the client subnet.
///
/// # Panics
/// If the name or the address is invalid.
pub fn query(name: &str, kind: u16, client: &str) -> Vec<u8> {
    let client: IpAddr = client.parse().unwrap();
    let subnet = ClientSubnet::new(client, if client.is_ipv4() { 24 } else { 56 }, 0);
    with_subnet(name, kind.into(), &subnet.to_bytes().unwrap())
}

pub(crate) fn with_subnet(name: &str, kind: RecordType, option: &[u8]) -> Vec<u8> {
    let mut query = Message::new(7, MessageType::Query, OpCode::Query);
    let mut extensions = Edns::new();
    let option = EdnsOption::Unknown(EdnsCode::Subnet.into(), option.to_vec());
    extensions.set_max_payload(4_096).options_mut().insert(option);
    query.add_query(Query::query(DomainName::new(name).unwrap().name().clone(), kind)).set_edns(extensions);
    // Copy to drop the spare capacity that hickory leaves.
    query.to_vec().unwrap().as_slice().into()
}

/// A parsed response.
#[derive(Debug, Default)]
pub struct ParsedDnsResponse {
    /// The header flags, including the response code.
    pub flags: u16,
    /// The type, TTL and data of each record.
    pub records: Vec<(RecordType, u32, Vec<u8>)>,
    /// The addresses in the records.
    pub addresses: Vec<String>,
    /// The scope prefix length of the client subnet.
    pub scope: Option<u8>,
}

impl ParsedDnsResponse {
    /// Returns `None` unless `answer` is exactly one well-formed message.
    pub fn read(answer: &[u8]) -> Option<Self> {
        let mut rest = BinDecoder::new(answer);
        let message = Message::read(&mut rest).ok()?;
        let mut parsed = Self { flags: u16::from_bytes(answer.get(2..)?).ok()?, ..Self::default() };
        for record in message.all_sections() {
            parsed.addresses.extend(record.data.ip_addr().map(|address| address.to_string()));
            parsed.records.push((record.record_type(), record.ttl, record.data.to_bytes().ok()?));
        }
        if let Some(EdnsOption::Subnet(subnet)) = message.edns.unwrap_or_default().option(EdnsCode::Subnet) {
            parsed.scope = Some(subnet.scope_prefix());
        }
        rest.is_empty().then_some(parsed)
    }
}
