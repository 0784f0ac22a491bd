//! For tests: a small zone, queries, and answers taken apart.

#![expect(clippy::unwrap_used, reason = "its failure is a test's")]

use std::net::IpAddr;

use crate::Domain;
use crate::config::{self, Config};
use crate::query::{Cursor, SUBNET};
use crate::records::{self, A, AAAA, INTERNET, OPT};
use crate::reply::{counted, keyed, words};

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
/// When they are at fault.
#[must_use]
pub fn config(more: &str) -> Config {
    config::parse("edge.toml", &format!("{ZONE}{more}"), |fields| fields.mapping("dns", config::dns)?)
        .unwrap()
}

/// A query for records of type `kind`, for the /24 or /56 of a `client`.
///
/// # Panics
/// When the name or the address is none.
#[must_use]
pub fn query(name: &str, kind: u16, client: &str) -> Vec<u8> {
    let (family, address) = records::address(client.parse().unwrap());
    let (head, len) = if family == A { ([0, 1, 24, 0], 3) } else { ([0, 2, 56, 0], 7) };
    with_subnet(name, kind, &head.into_iter().chain(address.into_iter().take(len)).collect::<Vec<_>>())
}

pub(crate) fn with_subnet(name: &str, kind: u16, option: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    words(&mut out, [7, 0, 1, 0, 0, 1]);
    out.extend(Domain::new(name).unwrap().bytes());
    words(&mut out, [kind, INTERNET]);
    out.push(0);
    words(&mut out, [OPT, 4_096, 0, 0]);
    counted(&mut out, |out| keyed(out, SUBNET, |out| out.extend(option)));
    out
}

/// An answer taken apart.
#[derive(Debug, Default)]
pub struct Told {
    /// Of the header, with the response code.
    pub flags: u16,
    /// Type, lifetime and bytes of each record.
    pub records: Vec<(u16, u32, Vec<u8>)>,
    /// The addresses among them.
    pub addresses: Vec<String>,
    /// Of the client subnet.
    pub scope: Option<u8>,
}

impl Told {
    /// `None` unless `answer` is one well-formed message.
    #[must_use]
    pub fn read(answer: &[u8]) -> Option<Self> {
        let mut rest = Cursor(answer.get(2..)?);
        let mut told = Self { flags: rest.word()?, ..Self::default() };
        let (questions, records) = (rest.word()?, rest.word()? + rest.word()? + rest.word()?);
        for _ in 0..questions {
            let _question = (rest.name()?, rest.word()?, rest.word()?);
        }
        for _ in 0..records {
            let (_owner, kind, _class) = (rest.name()?, rest.word()?, rest.word()?);
            let (ttl, bytes) = ((u32::from(rest.word()?) << 16) | u32::from(rest.word()?), rest.counted()?);
            match kind {
                A => told.addresses.push(IpAddr::from(*bytes.first_chunk::<4>()?).to_string()),
                AAAA => told.addresses.push(IpAddr::from(*bytes.first_chunk::<16>()?).to_string()),
                OPT => told.scope = bytes.get(7).copied(),
                _ => {}
            }
            told.records.push((kind, ttl, bytes.to_vec()));
        }
        rest.0.is_empty().then_some(told)
    }
}
