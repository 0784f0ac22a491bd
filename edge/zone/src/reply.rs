//! The bytes of an answer: the question as it came, records, and the extensions of those who sent some.

use crate::query::{Query, RESPONSE, SUBNET};
use crate::records::{INTERNET, OPT, Record};

/// Bytes of a datagram that no path needs to fragment (DNS flag day 2020).
pub(crate) const DATAGRAM: u16 = 1_232;

/// The flags that say what kind of request it is.
pub(crate) const OPCODE: u16 = 0x7800;

const HEADER: usize = 12;
const AUTHORITATIVE: u16 = 0x0400;
const TRUNCATED: u16 = 0x0200;
/// With recursion desired and checking disabled.
const ECHOED: u16 = OPCODE | 0x0110;
/// Echoed also by a server that signs nothing (RFC 3225, 3).
const DNSSEC_OK: u16 = 0x8000;
const POINTER: u16 = 0xc000;

/// What became of a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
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

impl Outcome {
    /// The word for each in metrics, by its number.
    pub const WORDS: [&str; 9] =
        ["answered", "nodata", "nxdomain", "refused", "formerr", "notimp", "badvers", "truncated", "dropped"];

    /// Flags and response code in the header.
    const fn flags(self) -> u16 {
        match self {
            Self::Answered | Self::NoData => AUTHORITATIVE,
            Self::NoName => AUTHORITATIVE | 3,
            Self::Truncated => AUTHORITATIVE | TRUNCATED,
            Self::Malformed => 1,
            Self::NotImplemented => 4,
            Self::Refused => 5,
            Self::BadVersion | Self::Dropped => 0,
        }
    }
}

/// An answer being written.
pub(crate) struct Reply<'a> {
    query: &'a Query<'a>,
    out: &'a mut Vec<u8>,
    pub(crate) answers: u16,
    authorities: u16,
    /// Bits of the client's subnet that the answer depends on.
    pub(crate) scope: u8,
}

impl<'a> Reply<'a> {
    pub(crate) fn to(query: &'a Query<'a>, out: &'a mut Vec<u8>) -> Self {
        out.clear();
        out.extend([0; HEADER]);
        if let Some(question) = query.question {
            out.extend(question.name);
            words(out, [question.kind, question.class]);
        }
        Self { query, out, answers: 0, authorities: 0, scope: 0 }
    }

    /// Adds a record of the name that was asked.
    pub(crate) fn answer(&mut self, kind: u16, ttl: u32, write: impl FnOnce(&mut Vec<u8>)) {
        self.answers = self.answers.saturating_add(1);
        self.record(0, kind, ttl, write);
    }

    /// Adds a record of the name that begins `at` bytes into the one that was asked.
    pub(crate) fn authority(&mut self, at: usize, record: &Record) {
        self.authorities += 1;
        self.record(at, record.kind, record.ttl, |out| out.extend(&record.bytes));
    }

    /// Ends it; without records if it would be longer than `room`.
    pub(crate) fn finish(mut self, outcome: Outcome, room: u16) -> Outcome {
        self.close(outcome);
        if self.out.len() <= usize::from(room) || (self.answers, self.authorities) == (0, 0) {
            return outcome;
        }
        Self::to(self.query, self.out).close(Outcome::Truncated);
        Outcome::Truncated
    }

    fn record(&mut self, at: usize, kind: u16, ttl: u32, write: impl FnOnce(&mut Vec<u8>)) {
        words(self.out, [POINTER | short(HEADER + at), kind, INTERNET]);
        self.out.extend(ttl.to_be_bytes());
        counted(self.out, write);
    }

    fn close(&mut self, outcome: Outcome) {
        let Query { id, flags, question, extensions, subnet, .. } = *self.query;
        let flags = RESPONSE | (flags & ECHOED) | outcome.flags();
        let header = [
            id,
            flags,
            question.is_some().into(),
            self.answers,
            self.authorities,
            extensions.is_some().into(),
        ];
        self.out
            .iter_mut()
            .zip(header.map(u16::to_be_bytes).as_flattened())
            .for_each(|(to, byte)| *to = *byte);
        let Some(extensions) = extensions else { return };
        let high_code = u16::from(outcome == Outcome::BadVersion) << 8;
        self.out.push(0);
        words(self.out, [OPT, DATAGRAM, high_code, extensions.flags & DNSSEC_OK]);
        counted(self.out, |out| {
            let Some(subnet) = subnet else { return };
            keyed(out, SUBNET, |out| {
                words(out, [subnet.family]);
                out.extend([subnet.bits, self.scope]);
                out.extend(subnet.bytes);
            });
        });
    }
}

pub(crate) fn words<const N: usize>(out: &mut Vec<u8>, words: [u16; N]) {
    out.extend(words.map(u16::to_be_bytes).as_flattened());
}

/// Writes an option or a parameter: its key, its length, its bytes.
pub(crate) fn keyed(out: &mut Vec<u8>, key: u16, write: impl FnOnce(&mut Vec<u8>)) {
    words(out, [key]);
    counted(out, write);
}

/// Writes bytes after their count.
pub(crate) fn counted(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    let at = out.len();
    words(out, [0]);
    write(out);
    if let Some((count, bytes)) = out.get_mut(at..).and_then(<[u8]>::split_first_chunk_mut) {
        *count = short(bytes.len()).to_be_bytes();
    }
}

fn short(len: usize) -> u16 {
    u16::try_from(len).unwrap_or(u16::MAX)
}
