//! Tests of private items that need no running edge. Those of a whole edge are in `edge/tests/it`.

mod certificates;
mod format_changes;
mod golden;
mod released_types;
mod resolutions;
mod snapshots;
