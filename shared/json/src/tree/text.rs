//! A JSON value kept as text, for values that most conversions only copy, such as the schemas of tools.

use std::str::FromStr;

use serde_json::Value;

use super::{Json, parse_written};

/// A JSON value as compact text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JsonText(String);

impl JsonText {
    /// Returns the text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the value that was written.
    pub fn to_value(&self) -> Value {
        parse_written(&self.0).into()
    }
}

impl From<Json<'_>> for JsonText {
    fn from(value: Json<'_>) -> Self {
        Self(value.to_text())
    }
}

impl From<Value> for JsonText {
    fn from(value: Value) -> Self {
        Json::from(&value).into()
    }
}

impl FromStr for JsonText {
    type Err = serde_json::Error;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.parse::<Value>().map(Self::from)
    }
}
