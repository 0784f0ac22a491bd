//! Encodes a response with hickory: the original question, the records, and EDNS if the query used it.

use hickory_proto::ProtoError;
use hickory_proto::op::{Edns, Metadata, ResponseCode, emit_message_parts};
use hickory_proto::rr::Record;
use hickory_proto::rr::rdata::opt::EdnsOption;
use hickory_proto::serialize::binary::BinEncoder;

use crate::query::DnsQuery;

/// The UDP payload size that no path needs to fragment (DNS flag day 2020).
pub(crate) const MAX_UDP_PAYLOAD: u16 = 1_232;

/// The outcome of a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueryOutcome {
    /// Answered with records.
    Answered,
    /// The name has no records of that type.
    NoData,
    /// The name does not exist in the zone.
    NoName,
    /// The query is outside the zone or requests a zone transfer.
    Refused,
    /// The query cannot be parsed.
    Malformed,
    /// The opcode is not QUERY.
    NotImplemented,
    /// The EDNS version is unknown.
    BadVersion,
    /// The response was truncated, so the client must retry over TCP.
    Truncated,
    /// No response was sent.
    Dropped,
}

impl QueryOutcome {
    /// The metric label of each outcome, indexed by discriminant.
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

/// A response before encoding.
pub(crate) struct DnsReply {
    pub(crate) outcome: QueryOutcome,
    pub(crate) answers: Vec<Record>,
    pub(crate) authorities: Vec<Record>,
    /// The prefix length of the client subnet that the answer depends on.
    pub(crate) scope: u8,
}

impl DnsReply {
    /// A response without records.
    pub(crate) const fn bare(outcome: QueryOutcome) -> Self {
        Self { outcome, answers: Vec::new(), authorities: Vec::new(), scope: 0 }
    }

    /// Encodes the response into `out`; truncated and without records if it would exceed `max_len`.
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
        // hickory copies and writes twice an EDNS record that is passed separately. Only an extended response code
        // needs that.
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
        // The DO bit is echoed even by a server that does not sign (RFC 3225, 3).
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
