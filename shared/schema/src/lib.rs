//! JSON Schema validation, using draft 2020-12 unless `$schema` names another. Schemas must be self-contained: `$ref`
//! never loads a file or URL.

use std::fmt;

use boon::{Compiler, ErrorKind, SchemaIndex, Schemas, SchemeUrlLoader, ValidationError};
use serde_json::Value;

const NAME: &str = "urn:portolan:schema";

/// A compiled schema.
pub struct SchemaValidator {
    schemas: Schemas,
    root: SchemaIndex,
}

/// A text is not a valid, self-contained JSON Schema.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("is not a valid, self-contained JSON Schema: {0}")]
pub struct InvalidSchemaError(String);

/// The first location at which a document violates its schema.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("at {pointer:?}: {rule}")]
pub struct SchemaViolationError {
    /// A JSON Pointer.
    pub pointer: String,
    /// The violated rule. It may quote the document, so it must not be logged.
    pub rule: String,
}

impl SchemaValidator {
    /// Compiles the text of a schema.
    ///
    /// # Errors
    /// [`InvalidSchemaError`] describes the problem.
    pub fn new(text: &str) -> Result<Self, InvalidSchemaError> {
        let bad = |error: &dyn fmt::Display| InvalidSchemaError(format!("{error:#}").replace('\n', " "));
        let mut schemas = Schemas::new();
        let mut compiler = Compiler::new();
        compiler.use_loader(Box::new(SchemeUrlLoader::new()));
        compiler
            .add_resource(NAME, text.parse::<Value>().map_err(|error| bad(&error))?)
            .map_err(|error| bad(&error))?;
        let root = compiler.compile(NAME, &mut schemas).map_err(|error| bad(&error))?;
        Ok(Self { schemas, root })
    }

    /// Checks a document.
    ///
    /// # Errors
    /// [`SchemaViolationError`] if the document violates the schema or is not JSON.
    pub fn check(&self, document: &[u8]) -> Result<(), SchemaViolationError> {
        let document: Value = serde_json::from_slice(document).map_err(|_no_json| SchemaViolationError {
            pointer: String::new(),
            rule: "want JSON".to_owned(),
        })?;
        self.schemas.validate(&document, self.root).map_err(|all| violation(first_cause(&all)))
    }

    /// Checks the fields of a form as the members of an object. A field that is repeated, or named `NAME[]`, is an
    /// array. A text that is valid JSON counts as that value, unless the schema wants another type.
    ///
    /// # Errors
    /// [`SchemaViolationError`] if the fields violate the schema.
    pub fn check_form(&self, fields: &[(String, String)]) -> Result<(), SchemaViolationError> {
        let texts = form_object(fields, |text| text.into());
        let mut document = form_object(fields, |text| text.parse().unwrap_or_else(|_no_json| text.into()));
        loop {
            let (found, may_want_text) = match self.schemas.validate(&document, self.root) {
                Ok(()) => return Ok(()),
                Err(all) => {
                    let first = first_cause(&all);
                    let is_of_type = matches!(
                        first.kind,
                        ErrorKind::Type { .. } | ErrorKind::Enum { .. } | ErrorKind::Const { .. }
                    );
                    (violation(first), is_of_type)
                }
            };
            match (document.pointer_mut(&found.pointer), texts.pointer(&found.pointer)) {
                (Some(value), Some(text)) if may_want_text && *value != *text => value.clone_from(text),
                _final => return Err(found),
            }
        }
    }
}

fn form_object(fields: &[(String, String)], read: fn(&str) -> Value) -> Value {
    let member = |(name, text): &(String, String)| {
        let key = name.trim_end_matches("[]");
        let same = fields.iter().filter(|(other, _text)| other.trim_end_matches("[]") == key);
        let is_array = key != name || same.clone().count() > 1;
        (key.to_owned(), if is_array { same.map(|(_name, text)| read(text)).collect() } else { read(text) })
    };
    fields.iter().map(member).collect()
}

fn first_cause<'e, 's, 'v>(all: &'e ValidationError<'s, 'v>) -> &'e ValidationError<'s, 'v> {
    std::iter::successors(Some(all), |error| error.causes.first()).last().unwrap_or(all)
}

fn violation(error: &ValidationError<'_, '_>) -> SchemaViolationError {
    let short = |text: String| text.chars().take(200).collect();
    SchemaViolationError {
        pointer: short(error.instance_location.to_string()),
        rule: short(error.kind.to_string()),
    }
}

impl fmt::Debug for SchemaValidator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SchemaValidator")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_violation_names_its_place() {
        let validator = SchemaValidator::new(r#"{"properties":{"a":{"items":{"maximum":1}}}}"#).unwrap();
        assert_eq!(validator.check(br#"{"a":[1]}"#), Ok(()));
        assert_eq!(validator.check(br#"{"a":[1,2]}"#).unwrap_err().pointer, "/a/1");
    }

    #[test]
    fn a_forms_texts_take_the_types_of_the_schema() {
        let schema = r#"{"properties": {"language": {"enum": ["zh", "en"]}, "temperature": {"maximum": 1},
            "prompt": {"type": "string"}, "stream": {"type": "boolean"}, "units": {"items": {"const": "word"}}}}"#;
        let validator = SchemaValidator::new(schema).unwrap();
        for (form, place) in [
            ("language=en&temperature=0.5&prompt=42&stream=true&units[]=word", None),
            ("language=xx", Some("/language")),
            ("language=xx&language=en", Some("/language")),
            ("temperature=1.5", Some("/temperature")),
            ("stream=1", Some("/stream")),
            ("units[]=word&units[]=line", Some("/units/1")),
        ] {
            let pairs = form.split('&').map(|pair| pair.split_once('=').unwrap());
            let fields: Vec<_> = pairs.map(|(name, text)| (name.to_owned(), text.to_owned())).collect();
            assert_eq!(
                validator.check_form(&fields).err().map(|error| error.pointer).as_deref(),
                place,
                "{form}"
            );
        }
    }

    #[test]
    fn no_file_is_read() {
        let file = concat!("file://", env!("CARGO_MANIFEST_DIR"), "/../tokens/fixtures/tiny.json");
        assert!(SchemaValidator::new(&format!(r#"{{"$ref":"{file}"}}"#)).is_err());
        assert!(SchemaValidator::new(r#"{"type":"text"}"#).is_err());
    }
}
