//! Parsing and export of the `cache` of a route.

use serde_json::{Value, json};
use settings::FieldReader;
use wire::catalog::policy::cache::{CacheScope, RouteCache};

use super::values::{bounded, variant};

/// One week, as for `stale_if_error_s`.
const MAX_TTL_S: u32 = 604_800;

pub(super) fn read(fields: &mut FieldReader<'_, '_>) -> Option<RouteCache> {
    fields.reject_blank(&["scope"]);
    let ttl_s = fields.required("ttl_s", bounded::<1, MAX_TTL_S>);
    let scope = fields.or("scope", variant, CacheScope::default());
    Some(RouteCache { ttl_s: ttl_s?, scope: scope?, generation: 0 })
}

pub(super) fn to_json(cache: RouteCache) -> Value {
    json!({ "ttl_s": cache.ttl_s, "scope": cache.scope })
}
