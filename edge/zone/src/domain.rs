//! A domain name as it goes on the wire, in lower case (RFC 1035, 3.1).

use std::{fmt, iter};

/// Bytes of a name at most.
pub(crate) const LONGEST: usize = 255;

/// Bytes of a label at most.
pub(crate) const LONGEST_LABEL: u8 = 63;

/// A whole domain name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Domain(Vec<u8>);

impl Domain {
    /// `None` unless `text` is labels of letters, digits, `-` and `_` between dots, within the lengths of DNS.
    #[must_use]
    pub fn new(text: &str) -> Option<Self> {
        let mut bytes = Vec::new();
        for label in text.strip_suffix('.').unwrap_or(text).split('.') {
            let is_plain = label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
            bytes.push(
                u8::try_from(label.len()).ok().filter(|len| is_plain && (1..=LONGEST_LABEL).contains(len))?,
            );
            bytes.extend(label.to_ascii_lowercase().bytes());
        }
        bytes.push(0);
        (bytes.len() <= LONGEST).then_some(Self(bytes))
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.0
    }

    /// Whether `name` is this one or below it.
    pub(crate) fn holds(&self, name: &[u8]) -> bool {
        lineage(name).any(|above| above == self.0)
    }
}

impl fmt::Display for Domain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let labels = lineage(&self.0).filter_map(|name| name.get(1..=usize::from(*name.first()?)));
        f.write_str(&labels.map(String::from_utf8_lossy).collect::<Vec<_>>().join("."))
    }
}

/// A name and those above it, without the root.
pub(crate) fn lineage(name: &[u8]) -> impl Iterator<Item = &[u8]> {
    iter::successors(Some(name), |name| name.get(usize::from(*name.first()?) + 1..))
        .take_while(|name| name.len() > 1)
}
