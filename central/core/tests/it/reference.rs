//! Generates the JSON Schema of the mesh's files from the declarations, and the tables of the reference from the schemas.

#![expect(clippy::unwrap_used, reason = "test helpers panic on failure")]

mod tables;

use std::collections::BTreeSet;

use base::KeyHash;
use central_core::plan::{PlanContext, resolve};
use central_core::yaml::{self, ReadOptions, ResolvedSecrets};
use schema::SchemaValidator;
use wire::catalog::{Catalog, ObjectKind};

use crate::files::source;

const MESH_PAGE: &str = include_str!("../../../../docs/reference/mesh-config.md");
const NODE_PAGE: &str = include_str!("../../../../docs/reference/node-config.md");
const EDGE_SCHEMA: &str = include_str!("../../../../deploy/schemas/edge.schema.json");
const CENTRAL_SCHEMA: &str = include_str!("../../../../deploy/schemas/central.schema.json");

#[test]
fn generated_schema_is_current() {
    let text = settings::shape::schema_text(&yaml::json_schema());
    SchemaValidator::new(&text).unwrap();
    generated::check_file("deploy/schemas/config.schema.json", &text).unwrap();
}

#[test]
fn generated_mesh_reference_is_current() {
    let page = tables::fill(MESH_PAGE, "config", &yaml::json_schema());
    generated::check_file("docs/reference/mesh-config.md", &page).unwrap();
}

#[test]
fn generated_node_reference_is_current() {
    let page = tables::fill(NODE_PAGE, "edge", &EDGE_SCHEMA.parse().unwrap());
    let page = tables::fill(&page, "central", &CENTRAL_SCHEMA.parse().unwrap());
    generated::check_file("docs/reference/node-config.md", &page).unwrap();
}

#[test]
fn every_kind_has_a_table_and_an_example_and_the_examples_apply_together() {
    let text: String = MESH_PAGE.split("```").filter_map(|block| block.strip_prefix("yaml\n")).collect();
    let options = ReadOptions { secrets: &ResolvedSecrets::default(), allow_unresolved: true };
    let empty = Catalog::default();
    let parsed =
        yaml::read_with(options, &[source(&text)], &empty, &BTreeSet::new(), &|_secret| KeyHash([0; 32]))
            .unwrap();
    for kind in ObjectKind::ALL {
        assert!(MESH_PAGE.contains(&format!("<!-- generated: config {} -->", kind.list_name())), "{kind:?}");
        assert!(parsed.objects.iter().any(|object| object.kind() == kind), "{kind:?}");
    }
    assert_eq!(resolve(&empty, parsed, false, &PlanContext::default()).faults, []);
}
