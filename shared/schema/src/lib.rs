//! JSON Schema validation, using draft 2020-12 unless `$schema` names another. Schemas must be self-contained: `$ref`
//! never loads a file or URL.

use std::fmt;

use boon::{Compiler, SchemaIndex, Schemas, SchemeUrlLoader};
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
    /// [`SchemaViolationError`] if the document violates the schema or is not JSON.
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
    fn no_file_is_read() {
        let file = concat!("file://", env!("CARGO_MANIFEST_DIR"), "/../tokens/fixtures/tiny.json");
        assert!(SchemaValidator::new(&format!(r#"{{"$ref":"{file}"}}"#)).is_err());
        assert!(SchemaValidator::new(r#"{"type":"text"}"#).is_err());
    }
}
