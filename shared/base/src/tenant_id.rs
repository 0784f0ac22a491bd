//! The identity of a tenant, which a later tenant of the same name does not share.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize, Serializer};

use crate::{IdError, TenantName};

/// A tenant's unique id. It is written as `NAME@GENERATION`, and as `NAME` for generation 0, so a name that an earlier
/// release stored reads as the id of the name's first tenant.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
#[serde(try_from = "String")]
pub struct TenantId {
    pub name: TenantName,
    /// 0 for the first tenant of a name. For a later one, the Unix time in milliseconds at which its predecessor was
    /// deleted; it rises even if the clock does not.
    pub generation: u64,
}

impl TenantId {
    /// Makes a hash differ between the tenants of one name. Generation 0 leaves it unchanged.
    pub fn scope<const N: usize>(&self, mut hash: [u8; N]) -> [u8; N] {
        hash.iter_mut().zip(self.generation.to_le_bytes()).for_each(|(byte, mask)| *byte ^= mask);
        hash
    }
}

impl From<TenantName> for TenantId {
    /// The first tenant of this name.
    fn from(name: TenantName) -> Self {
        Self { name, generation: 0 }
    }
}

impl fmt::Display for TenantId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.generation {
            0 => write!(f, "{}", self.name),
            generation => write!(f, "{}@{generation}", self.name),
        }
    }
}

impl FromStr for TenantId {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, IdError> {
        let (name, generation) = text.split_once('@').unwrap_or((text, "0"));
        let generation =
            generation.parse().map_err(|_bad| IdError::Form { expected: "NAME or NAME@NUMBER" })?;
        Ok(Self { name: name.parse()?, generation })
    }
}

impl TryFrom<String> for TenantId {
    type Error = IdError;

    fn try_from(text: String) -> Result<Self, IdError> {
        text.parse()
    }
}

impl Serialize for TenantId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.generation {
            0 => self.name.serialize(serializer),
            _later => serializer.serialize_str(&self.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plain_name_is_the_id_of_its_first_tenant() {
        let [first, later] = ["acme", "acme@7"].map(|text| text.parse::<TenantId>().unwrap());
        assert_eq!((first.generation, later.generation, &first.name), (0, 7, &later.name));
        assert_eq!([first.to_string(), later.to_string()], ["acme", "acme@7"]);
        assert_eq!([first.scope([1, 2]), later.scope([1, 2])], [[1, 2], [6, 2]]);
        assert!(["@7", "acme@", "acme@7@8"].iter().all(|text| text.parse::<TenantId>().is_err()));
    }
}
