//! The dimensions of labels and tags, whose values are items of a stored set, and the text form of every dimension.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use utoipa::openapi::{ObjectBuilder, RefOr, Schema, Type};

use crate::Dimension;

const MAX_NAME_BYTES: usize = 64;

/// The name of a label or tag in a query. It is padded with zeros and stored inline, so that a [`Dimension`] is `Copy`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct AttributeName([u8; MAX_NAME_BYTES]);

impl AttributeName {
    pub fn as_str(&self) -> &str {
        let bytes = self.0.split(|byte| *byte == 0).next().unwrap_or_default();
        str::from_utf8(bytes).unwrap_or_default()
    }
}

impl FromStr for AttributeName {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut bytes = [0; MAX_NAME_BYTES];
        let is_valid =
            !text.is_empty() && !text.contains(|one: char| one.is_control() || ",:=".contains(one));
        let Some(start) = bytes.get_mut(..text.len()).filter(|_fits| is_valid) else {
            return Err(format!(
                "the name of a label or tag has 1 to {MAX_NAME_BYTES} bytes, and no `,`, `:` or `=`"
            ));
        };
        start.copy_from_slice(text.as_bytes());
        Ok(Self(bytes))
    }
}

impl fmt::Debug for AttributeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl Dimension {
    /// Whether the dimension's column holds a set, with one item on each line.
    pub const fn is_in_set(self) -> bool {
        matches!(self, Self::Tag | Self::NamedTag(_) | Self::Label(_))
    }

    /// Whether the dimension's values come from the request's tags.
    pub const fn is_tag(self) -> bool {
        matches!(self, Self::Tag | Self::NamedTag(_))
    }

    /// The stored column that has the dimension's value.
    pub const fn column(self) -> &'static str {
        match self {
            Self::Tag | Self::NamedTag(_) => "tags",
            Self::Label(_) => "labels",
            other => other.as_str(),
        }
    }

    /// The start of the item that has the value of a label or a named tag.
    pub fn item_prefix(self) -> Option<String> {
        self.name_and_separator().map(|(name, separator)| format!("{name}{separator}"))
    }

    /// The dimension's values in the text of its column. Only [`Dimension::Tag`] has several. An absent value is empty.
    pub fn values_in(self, stored: &str) -> impl Iterator<Item = &str> {
        let named = self.name_and_separator().map(|(name, separator)| {
            let found = stored.split('\n').find_map(|item| item.strip_prefix(name)?.strip_prefix(separator));
            found.unwrap_or_default()
        });
        named.unwrap_or(stored).splitn(if self == Self::Tag { usize::MAX } else { 1 }, '\n')
    }

    fn name_and_separator(&self) -> Option<(&str, char)> {
        match self {
            Self::Label(name) => Some((name.as_str(), '=')),
            Self::NamedTag(name) => Some((name.as_str(), ':')),
            _fixed => None,
        }
    }
}

impl fmt::Display for Dimension {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())?;
        self.name_and_separator().map_or(Ok(()), |(name, _separator)| write!(f, ":{name}"))
    }
}

impl FromStr for Dimension {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.split_once(':') {
            Some(("label", name)) => name.parse().map(Self::Label),
            Some(("tag", name)) => name.parse().map(Self::NamedTag),
            _fixed => Self::ALL.iter().copied().find(|one| one.as_str() == text).ok_or_else(|| {
                format!(
                    "there is no dimension {text:?}; there are {}, tag:NAME, label:NAME",
                    fixed_names(", ")
                )
            }),
        }
    }
}

impl Serialize for Dimension {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.to_string())
    }
}

impl<'de> Deserialize<'de> for Dimension {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(de::Error::custom)
    }
}

impl utoipa::PartialSchema for Dimension {
    fn schema() -> RefOr<Schema> {
        ObjectBuilder::new()
            .schema_type(Type::String)
            .description(Some("A dimension that totals can be grouped by."))
            .pattern(Some(format!("^({}|(label|tag):[^,:=]+)$", fixed_names("|"))))
            .into()
    }
}

impl utoipa::ToSchema for Dimension {}

fn fixed_names(separator: &str) -> String {
    Dimension::ALL.iter().map(|one| one.as_str()).collect::<Vec<_>>().join(separator)
}
