//! The one list of problems (`docs/design/diagnostics.md`).
//!
//! Pure rules turn a snapshot of the mesh into findings, and the pure `tracker` turns those that last into problems.
//! Every member runs both in `list`. The leader keeps `records` in the log, for webhooks and the history. The inputs of
//! the rules belong to `crate::live`, which does not import this module.

mod changes;
mod failures;
mod finding;
mod list;
mod machines;
mod models;
mod nodes;
mod notices;
mod placement;
mod providers;
mod records;
mod services;
mod spend;
#[cfg(test)]
pub mod tests;
mod tracker;

use crate::live::MeshSnapshot;
use finding::{Component, Finding, shell_word};
pub use list::ProblemList;
pub use notices::count_unscoped;

/// Everything that is wrong at one instant, symptoms included.
fn find(mesh: &MeshSnapshot) -> Vec<Finding> {
    let rules = [
        nodes::find,
        machines::find,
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
