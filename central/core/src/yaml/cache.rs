//! Parsing and export of the `cache` of a route.

use settings::scalar::between;
use settings::shape::Shape::OneOf;
use wire::catalog::policy::{CacheScope, RouteCache};

use super::values::variant;

/// One week, as for `stale_if_error_s`.
const MAX_TTL_S: u32 = 604_800;

section! {
    pub(super) fn read(fields) -> RouteCache as "route_cache";
    { fields.reject_blank(&["scope"]); }
    /// Seconds for which a response is served.
    ttl_s: required(range!(u32, 1, MAX_TTL_S, between, ""));
    /// The callers that share responses.
    scope: or_shown(OneOf(&["tenant", "key", "user"]).parsed_by(variant::<CacheScope>), CacheScope::default());
    generation: computed(Some(0));
}
