//! The directives of `Cache-Control` (RFC 9111, section 5.2). Unknown ones are ignored.

use std::time::Duration;

use http::HeaderMap;
use http::header::CACHE_CONTROL;

/// The directives of one request or response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Directives {
    pub no_store: bool,
    pub(crate) no_cache: bool,
    pub only_if_cached: bool,
    max_age: Option<Duration>,
    min_fresh: Duration,
}

impl Directives {
    /// The strictest of repeated directives applies, and an invalid number accepts no cached response.
    pub fn read(headers: &HeaderMap) -> Self {
        let mut read = Self::default();
        for value in headers.get_all(CACHE_CONTROL) {
            for directive in String::from_utf8_lossy(value.as_bytes()).to_ascii_lowercase().split(',') {
                let (name, argument) = directive.split_once('=').unwrap_or((directive, ""));
                let time = argument.trim().trim_matches('"').parse().map(Duration::from_secs);
                match name.trim() {
                    "no-store" => read.no_store = true,
                    "no-cache" => read.no_cache = true,
                    "only-if-cached" => read.only_if_cached = true,
                    "max-age" => {
                        read.max_age = read.max_age.into_iter().chain([time.unwrap_or_default()]).min();
                    }
                    "min-fresh" => read.min_fresh = read.min_fresh.max(time.unwrap_or(Duration::MAX)),
                    _unknown => {}
                }
            }
        }
        read
    }

    /// Whether the client accepts a response of this `age` from a cache with this `ttl`.
    pub fn accepts(self, age: Duration, ttl: Duration) -> bool {
        !self.no_cache
            && self.max_age.is_none_or(|most| age < most)
            && age.saturating_add(self.min_fresh) < ttl
    }

    /// Whether it accepts such a response instead of an error, even if that has expired. A `ttl` of zero stands for a
    /// route without `cache`, where only `no-cache` counts.
    pub fn accepts_on_error(self, age: Duration, ttl: Duration) -> bool {
        if ttl.is_zero() {
            return !self.no_cache;
        }
        self.accepts(age, if self.min_fresh.is_zero() { Duration::MAX } else { ttl })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_strictest_directive_decides() {
        let accepts = |value: &str| {
            let headers = HeaderMap::from_iter([(CACHE_CONTROL, value.parse().unwrap())]);
            Directives::read(&headers).accepts(Duration::from_secs(10), Duration::from_secs(60))
        };
        for value in ["", "max-age=11", "Max-Age=\"11\", x=y", "min-fresh=49", "only-if-cached"] {
            assert!(accepts(value), "{value}");
        }
        for value in
            ["No-Cache", "max-age=0", "max-age=9, max-age=99", "max-age=soon", "min-fresh=50", "min-fresh"]
        {
            assert!(!accepts(value), "{value}");
        }
    }
}
