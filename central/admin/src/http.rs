//! The HTTP server of the admin API: its listener, route declarations, extractors, errors and OpenAPI document.

mod addresses;
pub(super) mod connections;
pub(super) mod error;
pub(super) mod extract;
pub(super) mod json;
pub(super) mod listener;
pub(super) mod openapi;
pub(super) mod paging;
pub(super) mod rate_limit;
pub(super) mod routes;
pub(super) mod signature;
