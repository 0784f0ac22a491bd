//! Tests of private items that need no running edge. Those of a whole edge are in `edge/tests/it`.

mod certificates;
mod golden;
mod resolutions;
mod snapshots;
