//! Problems of spend: surges, budgets and missing prices.

use super::Finding;
use crate::live::MeshSnapshot;

pub(super) fn find(_mesh: &MeshSnapshot) -> Vec<Finding> {
    Vec::new()
}
