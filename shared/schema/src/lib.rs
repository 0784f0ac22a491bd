//! JSON Schema, draft 2020-12 unless `$schema` names another. A schema stands alone: no `$ref` leads to a file or a server.

use std::fmt;

use boon::{Compiler, SchemaIndex, Schemas, SchemeUrlLoader};
use serde_json::Value;

const NAME: &str = "urn:portolan:schema";

/// A compiled schema.
pub struct SchemaValidator {
    schemas: Schemas,
    root: SchemaIndex,
}

/// A text that is no schema.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("is no JSON Schema that stands alone: {0}")]
pub struct InvalidSchemaError(String);

/// The first place at which a document breaks its schema.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("at {pointer:?}: {rule}")]
pub struct SchemaViolationError {
    /// A JSON Pointer.
    pub pointer: String,
    /// What is wanted there. It may quote the document, and so does not belong in logs.
    pub rule: String,
}

impl SchemaValidator {
    /// Compiles the text of a schema.
    ///
    /// # Errors
    /// [`InvalidSchemaError`] says what is wrong.
    pub fn new(text: &str) -> Result<Self, InvalidSchemaError> {
        let bad = |error: &dyn fmt::Display| InvalidSchemaError(format!("{error:#}").replace('\n', " "));
        let (mut schemas, mut compiler) = (Schemas::new(), Compiler::new());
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
    /// [`SchemaViolationError`], also when it is no JSON.
    pub fn check(&self, document: &[u8]) -> Result<(), SchemaViolationError> {
        let document: Value = serde_json::from_slice(document).map_err(|_no_json| SchemaViolationError {
            pointer: String::new(),
            rule: "want JSON".to_owned(),
        })?;
        self.schemas.validate(&document, self.root).map_err(|all| {
            let first =
                std::iter::successors(Some(&all), |error| error.causes.first()).last().unwrap_or(&all);
            let short = |text: String| text.chars().take(200).collect();
            SchemaViolationError {
                pointer: short(first.instance_location.to_string()),
                rule: short(first.kind.to_string()),
            }
        })
    }
}

impl fmt::Debug for SchemaValidator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Validator")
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
    fn no_file_is_read() {
        let file = concat!("file://", env!("CARGO_MANIFEST_DIR"), "/../tokens/fixtures/tiny.json");
        assert!(SchemaValidator::new(&format!(r#"{{"$ref":"{file}"}}"#)).is_err());
        assert!(SchemaValidator::new(r#"{"type":"text"}"#).is_err());
    }
}
