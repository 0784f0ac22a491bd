//! What a query asks, with its extensions (RFC 6891) and its client subnet (RFC 7871).
//!
//! hickory reads it part by part and not as one `Message`, so that a faulty query is answered with what could be read,
//! and options are held to their standards. The contents of other records are never looked at.

use std::net::IpAddr;

use hickory_proto::op::{Edns, Header, HeaderCounts, MessageType, Metadata, Query as Question};
use hickory_proto::rr::rdata::opt::{ClientSubnet, EdnsCode, EdnsOption};
use hickory_proto::rr::{DNSClass, Name, Record, RecordType};
use hickory_proto::serialize::binary::{BinDecodable as _, BinDecoder};

/// Records of a query at most; three have a use. The name of each may be a long chain of pointers.
const MAX_RECORDS: u32 = 8;

/// A client subnet of no family and no address, as some releases of dig send it.
const NO_FAMILY: [u8; 4] = [0; 4];

/// A query, as far as it could be read.
#[derive(Debug)]
pub(crate) struct DnsQuery {
    pub(crate) metadata: Metadata,
    /// In the asker's own case, which resolvers check.
    pub(crate) question: Option<Question>,
    /// Without their options.
    pub(crate) extensions: Option<Edns>,
    pub(crate) subnet: Option<EdnsOption>,
    /// Whether all of it is well-formed.
    pub(crate) is_well_formed: bool,
}

impl DnsQuery {
    /// `None` for what must get no answer: less than a header, or itself an answer.
    pub(crate) fn read(bytes: &[u8]) -> Option<Self> {
        let mut rest = BinDecoder::new(bytes);
        let Header { metadata, counts } = Header::read(&mut rest).ok()?;
        require(metadata.message_type == MessageType::Query)?;
        let mut query =
            Self { metadata, question: None, extensions: None, subnet: None, is_well_formed: false };
        query.is_well_formed = query.sections(counts, &mut rest).is_some();
        Some(query)
    }

    /// The client's address, unless it wants none told.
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
            let (owner, kind) = (Name::read(rest).ok()?, RecordType::read(rest).ok()?);
            let (class, ttl, contents) =
                (u16::read(rest).ok()?, u32::read(rest).ok()?, length_prefixed(rest)?);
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

    /// Those of an unknown version are left unread.
    fn options(&mut self, rest: &mut BinDecoder<'_>) -> Option<()> {
        while self.extensions.as_ref()?.version() == 0 && !rest.is_empty() {
            if let (EdnsCode::Subnet, option) = (u16::read(rest).ok()?.into(), length_prefixed(rest)?) {
                require(self.subnet.replace(subnet(option)?).is_none())?;
            }
        }
        Some(())
    }
}

/// Its name may not point into the header: the echo would be longer than the query.
fn question(rest: &mut BinDecoder<'_>) -> Option<Question> {
    let (start, question) = (rest.index(), Question::read(rest).ok()?);
    let name = question.name.iter().map(|label| 1 + label.len()).sum::<usize>() + 1;
    (rest.index() - start == name + size_of::<[u16; 2]>()).then_some(question)
}

/// RFC 7871, 6: no scope, no more bytes than the length needs, no bits beyond it.
fn subnet(option: &[u8]) -> Option<EdnsOption> {
    if option == NO_FAMILY {
        return Some(EdnsOption::Unknown(EdnsCode::Subnet.into(), option.to_vec()));
    }
    let subnet = ClientSubnet::try_from(option).ok()?;
    require(subnet.scope_prefix() == 0 && usize::from(subnet.len()) == option.len())?;
    let last_bits = subnet.source_prefix() % 8;
    (last_bits == 0 || option.last()? << last_bits == 0).then_some(EdnsOption::Subnet(subnet))
}

/// Bytes after their count.
fn length_prefixed<'a>(rest: &mut BinDecoder<'a>) -> Option<&'a [u8]> {
    let len = u16::read(rest).ok()?;
    Some(rest.read_slice(len.into()).ok()?.unverified())
}

fn require(condition: bool) -> Option<()> {
    condition.then_some(())
}
