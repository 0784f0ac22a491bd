//! Identifiers. Names are validated when they are parsed, so later code can rely on them being well formed.

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use utoipa::openapi::{ObjectBuilder, RefOr, Schema, Type};

/// The reason why a string is not a valid identifier.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IdError {
    /// Empty, or longer than the limit.
    #[error("must have 1 to {max} characters, this has {got}")]
    Length { max: usize, got: usize },
    /// A character outside the alphabet.
    #[error("may not contain {found:?}; use only {allowed}")]
    Character {
        /// The first offending character.
        found: char,
        /// A description of the alphabet.
        allowed: &'static str,
    },
    /// Not one of the expected values.
    #[error("is not one of {expected}")]
    Word { expected: &'static str },
    /// Not of the expected form.
    #[error("must be {expected}")]
    Form { expected: &'static str },
}

macro_rules! name {
    ($(#[$doc:meta])* $type:ident, $max:literal, $pattern:literal, $allowed:literal, $check:expr $(, $wildcard:expr)?) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $type(Arc<str>);

        impl<'de> Deserialize<'de> for $type {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                read_name(deserializer)?.parse().map_err(serde::de::Error::custom)
            }
        }

        impl Serialize for $type {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                // The first release cannot read a pattern.
                $(if self.0.ends_with($wildcard) {
                    return crate::Only::<2>::serialize(self.as_str(), serializer);
                })?
                serializer.serialize_str(&self.0)
            }
        }

        impl utoipa::PartialSchema for $type {
            fn schema() -> RefOr<Schema> {
                name_schema($max, $pattern)
            }
        }

        impl utoipa::ToSchema for $type {}

        impl $type {
            /// The reserved name `_mesh`, used on receipts that are charged to no caller.
            pub fn mesh() -> Self {
                Self("_mesh".into())
            }

            /// The name as a string.
            #[inline]
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl FromStr for $type {
            type Err = IdError;

            fn from_str(text: &str) -> Result<Self, IdError> {
                let got = text.chars().count();
                if got == 0 || got > $max {
                    return Err(IdError::Length { max: $max, got });
                }
                let allowed: fn(char) -> bool = $check;
                let checked = text $(.strip_suffix($wildcard).unwrap_or(text))?;
                match checked.chars().find(|c| !allowed(*c)) {
                    Some(found) => Err(IdError::Character { found, allowed: $allowed }),
                    None => Ok(Self(text.into())),
                }
            }
        }

        impl TryFrom<String> for $type {
            type Error = IdError;

            fn try_from(text: String) -> Result<Self, IdError> {
                text.parse()
            }
        }

        impl From<$type> for String {
            fn from(name: $type) -> Self {
                name.0.as_ref().to_owned()
            }
        }

        impl std::borrow::Borrow<str> for $type {
            #[inline]
            fn borrow(&self) -> &str {
                &self.0
            }
        }

        impl fmt::Display for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl fmt::Debug for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{:?}", &*self.0)
            }
        }
    };
}

/// Reads the text of a name, without a copy if the format is binary. A receipt has six or more.
fn read_name<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Cow<'de, str>, D::Error> {
    #[derive(Deserialize)]
    #[serde(transparent)]
    struct Borrowed<'a>(#[serde(borrow)] Cow<'a, str>);

    if deserializer.is_human_readable() {
        String::deserialize(deserializer).map(Cow::Owned)
    } else {
        Borrowed::deserialize(deserializer).map(|text| text.0)
    }
}

/// The JSON Schema of a name, for the admin API's description.
fn name_schema(max_chars: usize, pattern: &str) -> RefOr<Schema> {
    let text = ObjectBuilder::new().schema_type(Type::String).pattern(Some(pattern));
    text.min_length(Some(1)).max_length(Some(max_chars)).into()
}

const PLAIN: fn(char) -> bool = |c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');

name!(
    /// A name an operator gave to an app, provider, group, budget or node.
    Name,
    63,
    "^[A-Za-z0-9._-]+$",
    "ASCII letters, digits, '-', '_' and '.'",
    PLAIN
);
name!(
    /// A tenant's name. After the tenant's deletion, another may take it.
    TenantName,
    63,
    "^[A-Za-z0-9._-]+$",
    "ASCII letters, digits, '-', '_' and '.'",
    PLAIN
);
name!(
    /// A region's name, as in node certificates.
    RegionName,
    31,
    "^[A-Za-z0-9._-]+$",
    "ASCII letters, digits, '-', '_' and '.'",
    PLAIN
);
name!(
    /// A name that clients can request: a physical model, an alias, a route or a capability group. A name that ends
    /// with `*` is a pattern; see [`crate::wildcard`].
    ModelName,
    127,
    "^[A-Za-z0-9._:/@+-]*[*]?$",
    "ASCII letters, digits and any of -_.:/@+",
    |c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.' | ':' | '/' | '@' | '+'),
    crate::wildcard::WILDCARD
);

macro_rules! number {
    ($($(#[$doc:meta])* $type:ident($inner:ty);)*) => { $(
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, utoipa::ToSchema)]
        #[serde(transparent)]
        pub struct $type(pub $inner);

        impl fmt::Display for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}", self.0)
            }
        }
    )* };
}

number! {
    /// A central node's ID in the Raft group. Never reused.
    NodeId(u64);
    /// A budget's ID, assigned by central and never reused. For a per-user budget it can also identify one end user's
    /// account.
    BudgetId(u128);
    /// One generation of an edge's journal, under which the edge leases credit. Strictly increasing per edge, committed
    /// before use, and never 0.
    Incarnation(u32);
    /// Version of the configuration, incremented by each change.
    Epoch(u64);
    /// Generation of the cluster, incremented by a restore from backup.
    Era(u32);
    /// Index of the log entry that produced a state.
    Revision(u64);
    /// Start of a budget's window in milliseconds since 1970 UTC; 0 for the window of a total.
    WindowId(u64);
}

impl WindowId {
    /// The window that is open when central applies the charge. Used by an edge that does not know the current window.
    pub const OPEN: Self = Self(u64::MAX);
}

/// A log position that orders everything central publishes. An edge ignores anything older than what it has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Stamp {
    pub era: Era,
    pub revision: Revision,
}

/// SHA-256 of an API key. Keys carry 256 random bits, so that a fast hash is enough.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct KeyHash(pub [u8; 32]);

impl KeyHash {
    /// From a key's SHA-256.
    pub fn of_digest(sha256: &[u8]) -> Self {
        Self(sha256.first_chunk().copied().unwrap_or_default())
    }
}

impl fmt::Debug for KeyHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [a, b, c, ..] = self.0;
        write!(f, "KeyHash({a:02x}{b:02x}{c:02x}..)")
    }
}

/// A pseudonym of an end user: 63 bits of the SHA-256 of the name that the application sent. Never 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct UserHash(pub u64);

impl UserHash {
    /// Maximum length of an end user's name.
    pub const MAX_NAME_BYTES: usize = 256;

    /// From the first bytes of a name's SHA-256, the highest bit set.
    pub fn of_digest(sha256: &[u8]) -> Self {
        let first = sha256.first_chunk::<8>().copied().unwrap_or_default();
        Self(u64::from_be_bytes(first) | (1 << 63))
    }

    /// From the SHA-256 of a person's issuer and subject. Its highest bits are 01, so no name that a client sends has it.
    pub fn of_person(sha256: &[u8]) -> Self {
        Self(Self::of_digest(sha256).0 >> 1)
    }
}

impl fmt::Display for UserHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// A call's identity across every node it touches: 128 bits, the first 48 its start in wall milliseconds, the rest random.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RequestId(pub u128);

impl RequestId {
    /// An identifier for a call that started at `wall`, made unique by `random`.
    pub const fn new(wall: super::WallMs, random: u128) -> Self {
        Self(((wall.as_millis() as u128) << 80) | (random >> 48))
    }

    /// The identifier as it is displayed.
    pub fn to_ascii(self) -> [u8; 36] {
        let mut text = *b"req_00000000000000000000000000000000";
        let [_, _, _, _, digits @ ..] = &mut text;
        digits.copy_from_slice(crate::Hex128(self.0).digits().as_slice());
        text
    }
}

impl fmt::Display for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(str::from_utf8(&self.to_ascii()).map_err(|_ascii| fmt::Error)?)
    }
}

impl FromStr for RequestId {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, IdError> {
        const EXPECTED: IdError = IdError::Form { expected: "\"req_\" and 32 hexadecimal digits" };
        let digits = text.strip_prefix("req_").filter(|rest| rest.len() == 32).ok_or(EXPECTED)?;
        u128::from_str_radix(digits, 16).map(Self).map_err(|_bad_digit| EXPECTED)
    }
}

/// The role of a mesh identity, carried in its certificate.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    utoipa::ToSchema,
    strum::IntoStaticStr,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum Role {
    /// A node of the Raft group.
    Central,
    /// A regional data-plane node.
    Edge,
    /// A person or script that administers the mesh.
    Operator,
}

impl Role {
    /// The role as certificates spell it.
    pub const fn as_str(self) -> &'static str {
        self.into_str()
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for Role {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, IdError> {
        match text {
            "central" => Ok(Self::Central),
            "edge" => Ok(Self::Edge),
            "operator" => Ok(Self::Operator),
            _other => Err(IdError::Word { expected: "central, edge, operator" }),
        }
    }
}

impl BudgetId {
    /// The account of the end user with this non-zero hash.
    pub fn of_user(self, user: u64) -> Self {
        Self(u128::from(user) << 64 | self.budget().0)
    }

    /// The budget that this account belongs to.
    pub const fn budget(self) -> Self {
        Self(self.0 & ((1 << 64) - 1))
    }

    /// The hash of the account's end user; 0 unless the budget is per user.
    pub fn user(self) -> u64 {
        u64::try_from(self.0 >> 64).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::WallMs;

    #[test]
    fn names_are_checked_where_they_enter() {
        assert_eq!("acme".parse::<TenantName>().unwrap().as_str(), "acme");
        assert_eq!("".parse::<Name>(), Err(IdError::Length { max: 63, got: 0 }));
        let slash = "a/b".parse::<Name>().unwrap_err();
        assert!(slash.to_string().starts_with("may not contain '/'"), "{slash}");
        assert!("meta/llama-3:8b".parse::<ModelName>().is_ok());
    }

    #[test]
    fn a_request_id_reads_back_and_sorts_by_time() {
        let early = RequestId::new(WallMs::from_millis(1_000), u128::MAX);
        let late = RequestId::new(WallMs::from_millis(1_001), 0);
        assert!(early < late);
        assert_eq!(early.to_string().parse(), Ok(early));
        assert!("req_".parse::<RequestId>().is_err());
    }
}
