//! Problems of models and their servers.

// The rules `replicas`, `models`, `latches`, `keys` and `budgets` were in `git show 1eaf887b:central/src/live/attention.rs`.
use super::Finding;
use crate::live::MeshSnapshot;

pub(super) fn find(_mesh: &MeshSnapshot) -> Vec<Finding> {
    Vec::new()
}
