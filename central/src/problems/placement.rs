//! Problems of placed models.

use super::Finding;
use crate::live::MeshSnapshot;

pub(super) fn find(_mesh: &MeshSnapshot) -> Vec<Finding> {
    Vec::new()
}
