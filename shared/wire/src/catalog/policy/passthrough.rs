//! Passthrough routes: the methods and paths of an upstream that clients may call.
//!
//! Servers differ in how they normalize a path, so a path matches only if no server would change it. It has no dot
//! segment, repeated slash, escape, backslash or parameter.

use base::{Name, NanoUsd};
use serde::{Deserialize, Serialize};

/// The methods that a route can list.
pub const METHODS: [&str; 5] = ["GET", "POST", "PUT", "PATCH", "DELETE"];

/// The longest path or pattern, in bytes.
const MAX_PATH_BYTES: usize = 1_024;

/// The settings of a model whose requests and responses are forwarded unread.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PassthroughRoute {
    /// The allowed requests. The first match applies.
    pub paths: Vec<PassthroughPath>,
    /// The provider key of every request; `None` for the provider's first.
    pub key: Option<Name>,
    /// Whether several tenants may use the route, and so see each other's objects.
    pub is_shared: bool,
}

/// An entry of a route's list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PassthroughPath {
    /// Members of [`METHODS`].
    pub methods: Vec<String>,
    /// A pattern for which [`is_pattern`] holds.
    pub path: String,
    /// The price of one call.
    pub price: NanoUsd,
}

impl PassthroughRoute {
    /// The entry that allows a request. `path` is percent-decoded, and the upstream must get it in this form.
    pub fn find(&self, method: &str, path: &str) -> Option<&PassthroughPath> {
        let mut listed = self.paths.iter().filter(|one| one.methods.iter().any(|own| own == method));
        is_normal(path).then(|| listed.find(|one| matches(&one.path, path)))?
    }
}

/// Whether `text` is a path whose segments may be `*` or `*:verb`, and whose last segment may be `**`.
pub fn is_pattern(text: &str) -> bool {
    let single = text.strip_suffix("/**").map_or_else(|| text.to_owned(), |start| format!("{start}/*"));
    let filled = single.split('/').map(|segment| match segment.strip_prefix('*') {
        Some("") => "x",
        Some(verb) if verb.starts_with(':') => verb,
        Some(_) | None => segment,
    });
    is_normal(&filled.collect::<Vec<_>>().join("/"))
}

fn is_normal(path: &str) -> bool {
    path.starts_with('/')
        && path.len() <= MAX_PATH_BYTES
        && path.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/-._~:@=,".contains(&byte))
        && !path.contains("//")
        // Some servers strip a segment's final dots.
        && !path.split('/').any(|segment| segment.ends_with('.'))
}

/// A wildcard takes no colon, because Google's APIs name another operation after one.
fn matches(pattern: &str, path: &str) -> bool {
    let is_name = |segment: &str| !segment.is_empty() && !segment.contains(':');
    let mut segments = path.split('/');
    for wanted in pattern.split('/') {
        let Some(segment) = segments.next() else { return false };
        match wanted.strip_prefix('*') {
            Some("*") => return is_name(segment) && segments.all(is_name),
            Some(verb) if segment.strip_suffix(verb).is_some_and(is_name) => {}
            None if wanted == segment => {}
            Some(_) | None => return false,
        }
    }
    segments.next().is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_stands_for_whole_segments_without_a_verb() {
        for (pattern, allowed, refused) in [
            ("/a", "/a", ["/a/", "/ab", "/A"]),
            ("/a/", "/a/", ["/a", "/a//", "/a/b"]),
            ("/a/*", "/a/b.mp4", ["/a/", "/a/b/c", "/a/b:delete"]),
            ("/a/*:run", "/a/b:run", ["/a/b", "/a/:run", "/a/b:delete:run"]),
            ("/a/**", "/a/b/c", ["/a", "/a/b/../../c", "/a/b/c:delete"]),
        ] {
            let path =
                PassthroughPath { methods: vec!["GET".into()], path: pattern.into(), price: NanoUsd(0) };
            let route = PassthroughRoute { paths: vec![path], ..PassthroughRoute::default() };
            assert!(is_pattern(pattern) && route.find("GET", allowed).is_some(), "{pattern}");
            assert_eq!(route.find("DELETE", allowed), None);
            assert_eq!(refused.map(|path| route.find("GET", path)), [None; 3], "{pattern}");
        }
        for invalid in ["", "a", "/a*", "/*a", "/**/a", "/a/../b", "/a?b", "/a/{id}", "/a%2Fb"] {
            assert!(!is_pattern(invalid), "{invalid}");
        }
    }
}
