//! Domain names from the configuration, normalized to lower case.

use std::fmt;

use hickory_proto::rr::Name;

/// A fully qualified domain name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DomainName(Name);

impl DomainName {
    /// Returns `None` unless `text` consists of dot-separated labels of letters, digits, `-` and `_` within the DNS
    /// length limits.
    pub fn new(text: &str) -> Option<Self> {
        let is_plain = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
        let labels = text.trim_suffix('.').split('.').map(str::as_bytes);
        Name::from_labels(labels).ok().filter(|_| is_plain).map(|name| Self(name.to_lowercase()))
    }

    pub(crate) const fn name(&self) -> &Name {
        &self.0
    }

    /// Whether `name` is this domain or a subdomain of it.
    pub(crate) fn contains(&self, name: &Name) -> bool {
        self.0.zone_of(name)
    }
}

impl fmt::Display for DomainName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.iter().map(String::from_utf8_lossy).collect::<Vec<_>>().join("."))
    }
}
