//! What the bytes of a query ask (RFC 1035), with its extensions (RFC 6891) and its client subnet (RFC 7871).
//!
//! Read in one pass that follows no pointer, so that the work is bounded by the length.

use std::net::IpAddr;

use crate::domain::{LONGEST, LONGEST_LABEL};
use crate::records::OPT;

/// The option of a client subnet.
pub(crate) const SUBNET: u16 = 8;

/// The flag of a response.
pub(crate) const RESPONSE: u16 = 0x8000;

/// A query, as far as it could be read.
#[derive(Debug, Default)]
pub(crate) struct Query<'a> {
    pub(crate) id: u16,
    pub(crate) flags: u16,
    pub(crate) question: Option<Question<'a>>,
    pub(crate) extensions: Option<Extensions>,
    pub(crate) subnet: Option<Subnet<'a>>,
    /// Whether all of it is well-formed.
    pub(crate) is_sound: bool,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Question<'a> {
    /// In the asker's own case, which resolvers check.
    pub(crate) name: &'a [u8],
    pub(crate) kind: u16,
    pub(crate) class: u16,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Extensions {
    /// Bytes of a datagram that the asker takes.
    pub(crate) room: u16,
    pub(crate) version: u8,
    pub(crate) flags: u16,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Subnet<'a> {
    pub(crate) family: u16,
    pub(crate) bits: u8,
    pub(crate) bytes: &'a [u8],
    /// `None` when the client wants none told.
    pub(crate) address: Option<IpAddr>,
}

impl<'a> Query<'a> {
    /// `None` for what must get no answer: less than a header, or itself an answer.
    pub(crate) fn read(bytes: &'a [u8]) -> Option<Self> {
        let mut rest = Cursor(bytes);
        let mut query = Self { id: rest.word()?, flags: rest.word()?, ..Self::default() };
        let counts = [rest.word()?, rest.word()?, rest.word()?, rest.word()?];
        query.is_sound = query.sections(counts, rest).is_some();
        (query.flags & RESPONSE == 0).then_some(query)
    }

    fn sections(&mut self, counts: [u16; 4], mut rest: Cursor<'a>) -> Option<()> {
        let [1, answers, authorities, additions] = counts.map(u32::from) else { return None };
        let (name, is_whole) = rest.name()?;
        require(is_whole)?;
        self.question = Some(Question { name, kind: rest.word()?, class: rest.word()? });
        for at in 0..answers + authorities + additions {
            let (owner, kind, room) = (rest.name()?.0, rest.word()?, rest.word()?);
            let (_code, version, flags, options) =
                (rest.byte()?, rest.byte()?, rest.word()?, rest.counted()?);
            if kind == OPT {
                let earlier = self.extensions.replace(Extensions { room, version, flags });
                require(earlier.is_none() && owner == [0] && at >= answers + authorities)?;
                if version == 0 {
                    self.options(Cursor(options))?;
                }
            }
        }
        require(rest.0.is_empty())
    }

    fn options(&mut self, mut rest: Cursor<'a>) -> Option<()> {
        while !rest.0.is_empty() {
            if let (SUBNET, option) = (rest.word()?, rest.counted()?) {
                require(self.subnet.replace(Subnet::read(Cursor(option))?).is_none())?;
            }
        }
        Some(())
    }
}

impl<'a> Subnet<'a> {
    /// RFC 7871, 6: no scope, no more bytes than the length needs, no bits beyond it.
    fn read(mut rest: Cursor<'a>) -> Option<Self> {
        let (family, bits, scope, bytes) = (rest.word()?, rest.byte()?, rest.byte()?, rest.0);
        require(scope == 0 && bytes.len() == usize::from(bits.div_ceil(8)))?;
        let mut whole = [0; 16];
        whole.get_mut(..bytes.len())?.copy_from_slice(bytes);
        require(u128::from_be_bytes(whole).unbounded_shl(bits.into()) == 0)?;
        let address = match (family, bits) {
            // Some releases of dig name no family with no address.
            (0..=2, 0) => None,
            (1, ..=32) => Some(IpAddr::from(*whole.first_chunk::<4>()?)),
            (2, _) => Some(IpAddr::from(whole)),
            _ => return None,
        };
        Some(Self { family, bits, bytes, address })
    }
}

/// What is left to read.
pub(crate) struct Cursor<'a>(pub(crate) &'a [u8]);

impl<'a> Cursor<'a> {
    pub(crate) fn byte(&mut self) -> Option<u8> {
        self.0.split_off_first().copied()
    }

    pub(crate) fn word(&mut self) -> Option<u16> {
        Some(u16::from_be_bytes([self.byte()?, self.byte()?]))
    }

    /// Bytes after their count.
    pub(crate) fn counted(&mut self) -> Option<&'a [u8]> {
        let len = usize::from(self.word()?);
        self.0.split_off(..len)
    }

    /// A name, and whether it ends in the root and not in a pointer.
    pub(crate) fn name(&mut self) -> Option<(&'a [u8], bool)> {
        let mut at = 0;
        while at < LONGEST {
            match *self.0.get(at)? {
                0 => return Some((self.0.split_off(..=at)?, true)),
                len @ 1..=LONGEST_LABEL => at += usize::from(len) + 1,
                0xc0.. => return Some((self.0.split_off(..at + 2)?, false)),
                _ => return None,
            }
        }
        None
    }
}

fn require(holds: bool) -> Option<()> {
    holds.then_some(())
}
