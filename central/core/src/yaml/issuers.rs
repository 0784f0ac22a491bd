//! Parsing and export of OpenID Connect issuers.

use base::Only;
use serde_json::{Value, json};
use settings::{FieldReader, word};
use wire::catalog::{CatalogObject, Issuer};

use super::ReadContext;

pub(super) fn read(
    fields: &mut FieldReader<'_, '_>,
    _context: &mut ReadContext<'_>,
) -> Option<CatalogObject> {
    let name = fields.required("name", word);
    Some(CatalogObject::Issuer(Only(Issuer { name: name? })))
}

pub(super) fn to_json(issuer: &Issuer) -> Value {
    json!({ "name": issuer.name })
}
