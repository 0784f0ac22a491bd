//! The parts of a request's head that are the same for most calls to an instance, and so are built once.

use std::sync::OnceLock;

use http::{HeaderMap, HeaderName, HeaderValue, Uri};
use wire::call::CallHead;
use wire::catalog::{Operation, RequestOverrides};

use crate::Upstream;
use crate::call::api;

/// The targets and the operator's headers of one upstream's main API. An inner `None` means that they are invalid.
#[derive(Debug, Default)]
pub(crate) struct PreparedHead {
    /// The targets of chat, by whether the call streams and then by whether the target is absolute.
    targets: [[OnceLock<Option<Uri>>; 2]; 2],
    headers: OnceLock<Option<Vec<(HeaderName, HeaderValue)>>>,
}

impl PreparedHead {
    /// The target of the call's operation; `None` if the upstream's API lacks it.
    pub(crate) fn target(&self, upstream: &Upstream, call: &CallHead, absolute: bool) -> Option<Uri> {
        let build = || upstream.origin.target(&api::path(call, upstream)?, absolute);
        let is_usual = call.operation == Operation::Chat
            && call.dialect == upstream.dialect
            && !call.is_compaction
            && !upstream.model.is_pattern();
        if !is_usual {
            return build();
        }
        self.targets.get(usize::from(call.stream))?.get(usize::from(absolute))?.get_or_init(build).clone()
    }

    /// Sets the operator's headers; `None` if one is invalid.
    pub(crate) fn set_headers(
        &self,
        upstream: &Upstream,
        call: &CallHead,
        headers: &mut HeaderMap,
    ) -> Option<()> {
        let of_other_api;
        let parsed = if call.dialect == upstream.dialect {
            self.headers.get_or_init(|| parse_headers(&upstream.request))
        } else {
            of_other_api = parse_headers(&upstream.request_for(call));
            &of_other_api
        };
        for (name, value) in parsed.as_ref()? {
            headers.insert(name.clone(), value.clone());
        }
        Some(())
    }
}

fn parse_headers(overrides: &RequestOverrides) -> Option<Vec<(HeaderName, HeaderValue)>> {
    overrides
        .headers
        .iter()
        .map(|(name, value)| Some((name.parse().ok()?, HeaderValue::from_bytes(value.as_bytes()).ok()?)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_configured_header_may_have_text_outside_ascii() {
        let headers = [("x-title".to_owned(), "Büro 東京".to_owned())].into();
        let parsed = parse_headers(&RequestOverrides { headers, ..RequestOverrides::default() }).unwrap();
        assert_eq!(parsed[0].1.as_bytes(), "Büro 東京".as_bytes());
    }
}
