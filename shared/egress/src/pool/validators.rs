//! The validators of an instance's requests and responses.

use schema::SchemaValidator;

use crate::Upstream;

/// The compiled JSON Schemas of the model. Central rejects schemas that do not compile.
#[derive(Debug)]
pub(crate) struct SchemaValidators {
    pub(crate) request: Option<SchemaValidator>,
    pub(crate) response: Option<SchemaValidator>,
}

impl SchemaValidators {
    pub(super) fn of(spec: &Upstream) -> Self {
        let [request, response] = [&spec.schema.request, &spec.schema.response]
            .map(|text| SchemaValidator::new(text.as_ref()?).ok());
        Self { request, response }
    }
}
