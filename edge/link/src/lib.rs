//! An edge's state that it shares with the rest of the mesh.
//!
//! | Modules | Responsibility |
//! |---|---|
//! | [`regions`] | The choice of a region. |
//! | [`control`] | The session with central, the control plane. |
//! | [`budget`] | Leased credit, its journal and the spool of receipts. |

pub mod budget;
pub mod control;
pub mod regions;
