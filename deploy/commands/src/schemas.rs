//! JSON Schemas of the configuration files, for editors. Tests generate them from the declarations of the settings.

use crate::args::SchemaKind;

pub const fn text(kind: SchemaKind) -> &'static str {
    match kind {
        SchemaKind::Config => include_str!("../../schemas/config.schema.json"),
        SchemaKind::Edge => include_str!("../../schemas/edge.schema.json"),
        SchemaKind::Central => include_str!("../../schemas/central.schema.json"),
    }
}
