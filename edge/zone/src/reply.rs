//! What an answer holds, for hickory to write: the question as it came, records, and the extensions of those who sent some.

use hickory_proto::ProtoError;
use hickory_proto::op::{Edns, Metadata, ResponseCode, emit_message_parts};
use hickory_proto::rr::Record;
use hickory_proto::rr::rdata::opt::EdnsOption;
use hickory_proto::serialize::binary::BinEncoder;

use crate::query::DnsQuery;

/// Bytes of a datagram that no path needs to fragment (DNS flag day 2020).
pub(crate) const MAX_UDP_PAYLOAD: u16 = 1_232;

/// What became of a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueryOutcome {
    /// It got records.
    Answered,
    /// The name has none of that type.
    NoData,
    /// The zone has no such name.
    NoName,
    /// It is not about the zone, or asks for all of it.
    Refused,
    /// It cannot be read.
    Malformed,
    /// It is another request than a query.
    NotImplemented,
    /// Its extensions are of an unknown version.
    BadVersion,
    /// It was told to come again over TCP.
    Truncated,
    /// It got no answer.
    Dropped,
}

impl QueryOutcome {
    /// The word for each in metrics, by its number.
    pub const LABELS: [&str; 9] =
        ["answered", "nodata", "nxdomain", "refused", "formerr", "notimp", "badvers", "truncated", "dropped"];

    const fn code(self) -> ResponseCode {
        match self {
            Self::Answered | Self::NoData | Self::Truncated | Self::Dropped => ResponseCode::NoError,
            Self::NoName => ResponseCode::NXDomain,
            Self::Malformed => ResponseCode::FormErr,
            Self::NotImplemented => ResponseCode::NotImp,
            Self::Refused => ResponseCode::Refused,
            Self::BadVersion => ResponseCode::BADVERS,
        }
    }
}

/// An answer before it is written.
pub(crate) struct DnsReply {
    pub(crate) outcome: QueryOutcome,
    pub(crate) answers: Vec<Record>,
    pub(crate) authorities: Vec<Record>,
    /// Bits of the client's subnet that the answer depends on.
    pub(crate) scope: u8,
}

impl DnsReply {
    /// One without records.
    pub(crate) const fn bare(outcome: QueryOutcome) -> Self {
        Self { outcome, answers: Vec::new(), authorities: Vec::new(), scope: 0 }
    }

    /// Writes it over `out`; without records if it would be longer than `room`.
    pub(crate) fn write(&self, query: &DnsQuery, max_len: u16, out: &mut Vec<u8>) -> QueryOutcome {
        let is_bare = self.answers.is_empty() && self.authorities.is_empty();
        match self.emit(query, out) {
            Ok(()) if is_bare || out.len() <= usize::from(max_len) => self.outcome,
            Ok(()) => Self::bare(QueryOutcome::Truncated).write(query, max_len, out),
            Err(_unwritable) => QueryOutcome::Dropped,
        }
    }

    fn emit(&self, query: &DnsQuery, out: &mut Vec<u8>) -> Result<(), ProtoError> {
        let mut metadata = Metadata::response_from_request(&query.metadata);
        metadata.response_code = self.outcome.code();
        metadata.authoritative =
            matches!(metadata.response_code, ResponseCode::NoError | ResponseCode::NXDomain);
        metadata.truncation = self.outcome == QueryOutcome::Truncated;
        // Extensions that are given apart are copied and written twice, which only a code beyond the header's needs.
        let mut additional = self.extensions(query);
        let separate = additional.take_if(|_| metadata.response_code.high() > 0);
        out.clear();
        emit_message_parts(
            &metadata,
            &mut query.question.iter(),
            &mut self.answers.iter(),
            &mut self.authorities.iter(),
            &mut additional.iter(),
            separate.as_ref(),
            None,
            &mut BinEncoder::new(out),
        )?;
        Ok(())
    }

    fn extensions(&self, query: &DnsQuery) -> Option<Edns> {
        let mut extensions = Edns::new();
        // Echoed also by a server that signs nothing (RFC 3225, 3).
        extensions
            .set_dnssec_ok(query.extensions.as_ref()?.flags().dnssec_ok)
            .set_max_payload(MAX_UDP_PAYLOAD);
        if let Some(mut option) = query.subnet.clone() {
            if let EdnsOption::Subnet(subnet) = &mut option {
                subnet.set_scope_prefix(self.scope);
            }
            extensions.options_mut().insert(option);
        }
        Some(extensions)
    }
}
