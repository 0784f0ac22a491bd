//! The `Mcp-Param-*` headers of the stateless revision, which repeat the arguments that a tool's input schema marks with
//! `x-mcp-header`. The gateway checks a client's headers against the body, and writes a server's from the body.

use std::collections::{BTreeMap, BTreeSet};

use super::error::McpError;
use super::headers::{self, MAX_PARAM_HEADERS, PARAM_PREFIX, RequestHeaders};
use super::value::Json;

const ANNOTATION: &str = "x-mcp-header";

/// Levels of `properties` that are searched for annotations.
const MAX_LEVELS: usize = 8;

/// Maximum length of an annotation, in bytes.
const MAX_TOKEN_BYTES: usize = 64;

/// Maximum length of a repeated argument's JSON text, in bytes.
const MAX_VALUE_BYTES: usize = 4096;

/// The annotated properties of a schema. Empty for most tools, whose arguments are then not parsed.
#[derive(Debug, Default)]
pub(super) struct ParamHeaders(Vec<(String, Property)>);

#[derive(Debug)]
enum Property {
    /// The header's full name, in lower case.
    Header(String),
    Nested(ParamHeaders),
}

/// A declared header and the argument that it repeats.
#[derive(Clone)]
pub(super) struct ParamValue<'h> {
    pub(super) header: &'h str,
    /// `None` if the argument is absent or not a scalar, in which case the header must be absent.
    pub(super) text: Option<String>,
    is_number: bool,
}

impl ParamHeaders {
    /// Reads an input schema. `None` if an annotation is invalid or repeated, or there are too many.
    pub(super) fn of_schema(schema: &str) -> Option<Self> {
        if !schema.contains(ANNOTATION) {
            return Some(Self::default());
        }
        Self::of_properties(&members(Some(schema)), MAX_LEVELS, &mut BTreeSet::new())
    }

    fn of_properties(schema: &Members<'_>, levels: usize, seen: &mut BTreeSet<String>) -> Option<Self> {
        let mut found = Vec::new();
        for (name, property) in members(schema.get("properties").copied()) {
            let property = members(Some(property));
            if property.contains_key(ANNOTATION) {
                let header = header_name(&property)?;
                (seen.insert(header.clone()) && seen.len() <= MAX_PARAM_HEADERS).then_some(())?;
                found.push((name, Property::Header(header)));
            } else if levels > 1 {
                let nested = Self::of_properties(&property, levels - 1, seen)?;
                found.extend((!nested.0.is_empty()).then_some((name, Property::Nested(nested))));
            }
        }
        Some(Self(found))
    }

    /// The value of each declared header for a call with these `arguments`.
    pub(super) fn values(&self, arguments: Option<&str>) -> Result<Vec<ParamValue<'_>>, McpError> {
        let mut values = Vec::new();
        let arguments = members(arguments.filter(|_arguments| !self.0.is_empty()));
        for (name, property) in &self.0 {
            let argument = arguments.get(name).copied();
            match property {
                Property::Header(header) => values.push(ParamValue::new(header, argument)?),
                Property::Nested(nested) => values.extend(nested.values(argument)?),
            }
        }
        Ok(values)
    }
}

impl<'h> ParamValue<'h> {
    fn new(header: &'h str, argument: Option<&str>) -> Result<Self, McpError> {
        let scalar = argument.filter(|raw| !raw.starts_with(['{', '[', 'n']));
        if scalar.is_some_and(|raw| raw.len() > MAX_VALUE_BYTES) {
            let message = format!("The argument for the {header} header exceeds {MAX_VALUE_BYTES} bytes.");
            return Err(McpError::invalid_params(message));
        }
        let is_number = scalar.is_some_and(|raw| !raw.starts_with(['"', 't', 'f']));
        let text = scalar.map(|raw| match Json::Raw(raw).as_str() {
            Some(text) => text.into_owned(),
            None => without_zero_fraction(raw).to_owned(),
        });
        Ok(Self { header, text, is_number })
    }

    /// Checks the client's header. Only a stateless client has to send it.
    pub(super) fn check(&self, headers: &RequestHeaders<'_>, is_required: bool) -> Result<(), McpError> {
        let agrees = match (headers.param(self.header), &self.text) {
            (None, text) => text.is_none() || !is_required,
            (Some(_sent), None) => false,
            (Some(sent), Some(text)) => headers::decode_value(sent).is_some_and(|sent| {
                str::from_utf8(&sent)
                    .is_ok_and(|sent| text == if self.is_number { without_zero_fraction(sent) } else { sent })
            }),
        };
        if agrees { Ok(()) } else { Err(McpError::header_mismatch(self.header)) }
    }
}

type Members<'a> = BTreeMap<String, &'a str>;

/// The members of an object of any size; none for another value.
fn members(value: Option<&str>) -> Members<'_> {
    let mut members = Members::new();
    let read = json::for_each_member(value.unwrap_or_default(), |key, value| {
        members.extend(json::string::decode(key).map(|name| (name.into_owned(), value)));
    });
    if read.is_some() { members } else { Members::new() }
}

/// The header of an annotated property, which must be a string, an integer or a boolean.
fn header_name(property: &Members<'_>) -> Option<String> {
    let text = |name: &str| Json::Raw(property.get(name)?).as_str();
    let token = text(ANNOTATION)?;
    // The characters of a token, from RFC 9110 §5.6.2.
    let is_token =
        token.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte));
    let is_scalar = matches!(&*text("type")?, "string" | "integer" | "boolean");
    (is_token && is_scalar && (1..=MAX_TOKEN_BYTES).contains(&token.len()))
        .then(|| [PARAM_PREFIX, &token.to_ascii_lowercase()].concat())
}

/// Makes `42.0` equal to `42`.
fn without_zero_fraction(number: &str) -> &str {
    match number.split_once('.') {
        Some((whole, fraction)) if !fraction.is_empty() && fraction.bytes().all(|digit| digit == b'0') => {
            whole
        }
        Some(_) | None => number,
    }
}
