//! Authorization at the admin API: the roles of a principal, and what they permit.

mod grants;

pub use grants::{Grant, Grants, Permission, Principal, Reach};
