//! Writes MaxMind DB files for tests.

#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "test support: a panic fails the test")]

use std::net::IpAddr;

/// One child of a node in the database's binary search tree: nothing, another node or a data record.
#[derive(Clone, Copy)]
enum Branch {
    Empty,
    Node(usize),
    Record(usize),
}

/// Builds a database from non-overlapping networks, such as `11.0.0.0/8`, and their records.
///
/// # Panics
/// If a network is not in CIDR notation.
pub fn database(networks: &[(impl AsRef<str>, Vec<u8>)]) -> Vec<u8> {
    let mut nodes = vec![[Branch::Empty; 2]];
    let mut records = Vec::new();
    for (network, record) in networks {
        let (address, bits) = network.as_ref().split_once('/').unwrap();
        let (address, above) = match address.parse().unwrap() {
            IpAddr::V4(address) => (u128::from(address.to_bits()), 96),
            IpAddr::V6(address) => (address.to_bits(), 0),
        };
        let last = above + bits.parse::<u32>().unwrap() - 1;
        let side = |depth: u32| usize::from((address >> (127 - depth)) & 1 == 1);
        let mut at = 0;
        for side in (0..last).map(side) {
            if let Branch::Node(next) = nodes[at][side] {
                at = next;
            } else {
                nodes[at][side] = Branch::Node(nodes.len());
                at = nodes.len();
                nodes.push([Branch::Empty; 2]);
            }
        }
        nodes[at][side(last)] = Branch::Record(records.len());
        records.extend(record);
    }
    let number = |branch| match branch {
        Branch::Empty => nodes.len(),
        Branch::Node(at) => at,
        Branch::Record(at) => nodes.len() + 16 + at,
    };
    file(&nodes.iter().map(|node| node.map(number)).collect::<Vec<_>>(), &records)
}

/// A record as in MaxMind's city databases.
pub fn city(code: &str, latitude: f64, longitude: f64) -> Vec<u8> {
    let double = |degrees: f64| value(3, &degrees.to_be_bytes());
    let location = map(&[("latitude", double(latitude)), ("longitude", double(longitude))]);
    map(&[("country", map(&[("iso_code", text(code))])), ("location", location)])
}

/// A record as in ip-location-db's city databases.
pub fn flat_city(code: &str, latitude: f32, longitude: f32) -> Vec<u8> {
    let float = |degrees: f32| value(15, &degrees.to_be_bytes());
    map(&[("country_code", text(code)), ("latitude", float(latitude)), ("longitude", float(longitude))])
}

/// A record as in ip-location-db's country databases.
pub fn country(code: &str) -> Vec<u8> {
    map(&[("country_code", text(code))])
}

/// A record as in ASN databases.
pub fn asn(number: u32) -> Vec<u8> {
    map(&[("autonomous_system_number", value(6, &number.to_be_bytes()))])
}

pub(crate) fn file(nodes: &[[usize; 2]], records: &[u8]) -> Vec<u8> {
    let word = |number: usize| u32::try_from(number).unwrap().to_be_bytes();
    let tree: Vec<u8> = nodes.iter().flatten().copied().flat_map(word).collect();
    let about = map(&[
        ("binary_format_major_version", value(5, &[2])),
        ("binary_format_minor_version", value(5, &[])),
        ("build_epoch", value(9, &[1])),
        ("database_type", text("Sample")),
        ("description", map(&[("en", text("Sample"))])),
        ("ip_version", value(5, &[6])),
        ("languages", head(11, 0)),
        ("node_count", value(6, &word(nodes.len()))),
        ("record_size", value(5, &[32])),
    ]);
    [tree.as_slice(), &[0; 16], records, b"\xab\xcd\xefMaxMind.com", &about].concat()
}

fn map(fields: &[(&str, Vec<u8>)]) -> Vec<u8> {
    let written = fields.iter().flat_map(|(name, value)| [text(name), value.clone()].concat());
    head(7, fields.len()).into_iter().chain(written).collect()
}

fn text(text: &str) -> Vec<u8> {
    value(2, text.as_bytes())
}

fn value(kind: u8, bytes: &[u8]) -> Vec<u8> {
    [&head(kind, bytes.len()), bytes].concat()
}

/// Encodes a field header. Supports only sizes below 29.
fn head(kind: u8, size: usize) -> Vec<u8> {
    let size = u8::try_from(size).unwrap();
    if kind < 8 { vec![(kind << 5) | size] } else { vec![size, kind - 7] }
}
