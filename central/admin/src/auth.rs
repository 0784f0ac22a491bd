//! Authentication of admin API requests, and the tenant filter on their results.

pub(super) mod actor;
pub(super) mod bearer;
pub(super) mod tenant_filter;
