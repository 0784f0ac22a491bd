//! Parses a query, including EDNS (RFC 6891) and the client subnet (RFC 7871).
//!
//! The query is decoded with hickory part by part rather than as one `Message`, so that a malformed query can be
//! answered with the parts that were readable, and options are validated against their standards. The contents of other
//! records are never parsed.

use std::net::IpAddr;

use hickory_proto::op::{Edns, Header, HeaderCounts, MessageType, Metadata, Query as Question};
use hickory_proto::rr::rdata::opt::{ClientSubnet, EdnsCode, EdnsOption};
use hickory_proto::rr::{DNSClass, Name, Record, RecordType};
use hickory_proto::serialize::binary::{BinDecodable as _, BinDecoder};

/// Maximum records in a query; only three have a use. Each name may be a long chain of compression pointers.
const MAX_RECORDS: u32 = 8;

/// A client subnet without family or address, as some versions of `dig` send it.
const NO_FAMILY: [u8; 4] = [0; 4];

/// A query, as far as it could be parsed.
#[derive(Debug)]
pub(crate) struct DnsQuery {
    pub(crate) metadata: Metadata,
    /// In the sender's letter case, which resolvers verify.
    pub(crate) question: Option<Question>,
    /// The EDNS record without its options.
    pub(crate) extensions: Option<Edns>,
    pub(crate) subnet: Option<EdnsOption>,
    /// Whether the whole query is well-formed.
    pub(crate) is_well_formed: bool,
}

impl DnsQuery {
    /// Returns `None` for messages that must not be answered: those shorter than a header, and responses.
    pub(crate) fn read(bytes: &[u8]) -> Option<Self> {
        let mut rest = BinDecoder::new(bytes);
        let Header { metadata, counts } = Header::read(&mut rest).ok()?;
        require(metadata.message_type == MessageType::Query)?;
        let mut query =
            Self { metadata, question: None, extensions: None, subnet: None, is_well_formed: false };
        query.is_well_formed = query.sections(counts, &mut rest).is_some();
        Some(query)
    }

    /// The client subnet's address, unless it is absent or the client opted out.
    pub(crate) fn client(&self) -> Option<IpAddr> {
        let Some(EdnsOption::Subnet(subnet)) = self.subnet else { return None };
        (subnet.source_prefix() > 0).then(|| subnet.addr())
    }

    fn sections(&mut self, counts: HeaderCounts, rest: &mut BinDecoder<'_>) -> Option<()> {
        require(counts.queries == 1)?;
        self.question = Some(question(rest)?);
        let before = u32::from(counts.answers) + u32::from(counts.authorities);
        let all = before + u32::from(counts.additionals);
        require(all <= MAX_RECORDS)?;
        for at in 0..all {
            let owner = Name::read(rest).ok()?;
            let kind = RecordType::read(rest).ok()?;
            let class = u16::read(rest).ok()?;
            let ttl = u32::read(rest).ok()?;
            let contents = length_prefixed(rest)?;
            if kind == RecordType::OPT {
                let mut record = Record::update0(owner, ttl, kind);
                record.dns_class = DNSClass::for_opt(class);
                let earlier = self.extensions.replace(Edns::from(&record));
                require(earlier.is_none() && record.name.is_root() && at >= before)?;
                self.options(&mut BinDecoder::new(contents))?;
            }
        }
        require(rest.is_empty())
    }

    /// Options of an unknown EDNS version are not parsed.
    fn options(&mut self, rest: &mut BinDecoder<'_>) -> Option<()> {
        while self.extensions.as_ref()?.version() == 0 && !rest.is_empty() {
            if let (EdnsCode::Subnet, option) = (u16::read(rest).ok()?.into(), length_prefixed(rest)?) {
                require(self.subnet.replace(subnet(option)?).is_none())?;
            }
        }
        Some(())
    }
}

/// The name must not point into the header, or its echo would be longer than the query.
fn question(rest: &mut BinDecoder<'_>) -> Option<Question> {
    let start = rest.index();
    let question = Question::read(rest).ok()?;
    let name = question.name.iter().map(|label| 1 + label.len()).sum::<usize>() + 1;
    (rest.index() - start == name + size_of::<[u16; 2]>()).then_some(question)
}

/// Validates a client subnet (RFC 7871, 6): no scope, no surplus bytes, and no bits set beyond the prefix.
fn subnet(option: &[u8]) -> Option<EdnsOption> {
    if option == NO_FAMILY {
        return Some(EdnsOption::Unknown(EdnsCode::Subnet.into(), option.to_vec()));
    }
    let subnet = ClientSubnet::try_from(option).ok()?;
    require(subnet.scope_prefix() == 0 && usize::from(subnet.len()) == option.len())?;
    let last_bits = subnet.source_prefix() % 8;
    (last_bits == 0 || option.last()? << last_bits == 0).then_some(EdnsOption::Subnet(subnet))
}

/// Reads length-prefixed bytes.
fn length_prefixed<'a>(rest: &mut BinDecoder<'a>) -> Option<&'a [u8]> {
    let len = u16::read(rest).ok()?;
    Some(rest.read_slice(len.into()).ok()?.unverified())
}

fn require(condition: bool) -> Option<()> {
    condition.then_some(())
}
