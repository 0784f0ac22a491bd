//! The one list of problems (`docs/design/diagnostics.md`).
//!
//! Pure rules turn a snapshot of the mesh into findings. The inputs of the rules belong to `crate::live`, which does
//! not import this module.

mod changes;
mod failures;
mod finding;
mod models;
mod nodes;
mod notices;
mod placement;
mod providers;
mod services;
mod spend;

use crate::live::MeshSnapshot;
use finding::{Component, Finding, shell_word};

/// Everything that is wrong at one instant, symptoms included.
fn find(mesh: &MeshSnapshot) -> Vec<Finding> {
    let rules = [
        nodes::find,
        services::find,
        changes::find,
        providers::find,
        placement::find,
        models::find,
        spend::find,
        notices::find,
    ];
    rules.into_iter().flat_map(|rule| rule(mesh)).collect()
}
