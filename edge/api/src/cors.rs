//! Cross-origin resource sharing (CORS), which lets web pages call the API.
//!
//! Any origin is allowed by default: a key is sent in a header and never as a cookie, so a page can do nothing without
//! a key of its own. A browser adds a client certificate to any page's requests, so that counts only for listed origins.

use base::Code;
use dialect::ClientApi;
use edge_front::config::CorsOrigins;
use edge_front::ingress::ResponseBody;
use edge_front::rejection::Rejection;
use http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
    ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_HEADERS,
    ACCESS_CONTROL_REQUEST_METHOD, HOST, ORIGIN, VARY,
};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode};

const ANY: HeaderValue = HeaderValue::from_static("*");

/// Seconds for which a browser may cache a preflight response; Chromium allows no more.
const MAX_AGE_S: HeaderValue = HeaderValue::from_static("7200");

/// The value of `Access-Control-Allow-Origin`, if the request comes from a page that may call the API.
pub(super) fn allowed_origin(origins: &CorsOrigins, head: &Parts) -> Option<HeaderValue> {
    // Metrics need no key, so no page may read them.
    let origin = head.headers.get(ORIGIN).filter(|_origin| head.uri.path() != "/metrics")?;
    match origins {
        CorsOrigins::Any => Some(ANY),
        CorsOrigins::Listed(listed) => listed
            .iter()
            .any(|allowed| allowed.as_bytes().eq_ignore_ascii_case(origin.as_bytes()))
            .then(|| origin.clone()),
    }
}

/// Whether the request may rely on its connection's client certificate: it comes from no web page, from a listed origin,
/// or names the edge itself as its origin, as some WebSocket libraries do. A form or a socket has no preflight.
pub(super) fn may_use_certificate(origins: &CorsOrigins, head: &Parts) -> bool {
    let Some(origin) = head.headers.get(ORIGIN).map(HeaderValue::as_bytes) else { return true };
    let is_listed = matches!(origins, CorsOrigins::Listed(listed) if listed.iter().any(|one| one.as_bytes().eq_ignore_ascii_case(origin)));
    let authority = head.uri.authority().map(|authority| authority.as_str().as_bytes());
    let own = authority.or_else(|| head.headers.get(HOST).map(HeaderValue::as_bytes));
    is_listed
        || own.zip(origin.strip_prefix(b"https://")).is_some_and(|(own, page)| own.eq_ignore_ascii_case(page))
}

/// The response to a preflight request, which carries no key; `None` for any other request.
pub(super) fn preflight(head: &Parts, is_allowed: bool) -> Option<Response<ResponseBody>> {
    if head.method != Method::OPTIONS || !head.headers.contains_key(ACCESS_CONTROL_REQUEST_METHOD) {
        return None;
    }
    if !is_allowed {
        let message = "Pages of this origin may not call this path. Ask your operator to add the origin to `cors.origins`.";
        return Some(Rejection::new(Code::Forbidden, message).response(ClientApi::Openai));
    }
    let mut response = Response::new(ResponseBody::buffered(bytes::Bytes::new()));
    *response.status_mut() = StatusCode::NO_CONTENT;
    let headers = response.headers_mut();
    headers.insert(ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static("GET, POST, DELETE"));
    headers.insert(ACCESS_CONTROL_MAX_AGE, MAX_AGE_S);
    // A wildcard would not cover `Authorization`.
    for requested in head.headers.get_all(ACCESS_CONTROL_REQUEST_HEADERS) {
        headers.append(ACCESS_CONTROL_ALLOW_HEADERS, requested.clone());
    }
    Some(response)
}

/// Lets the page at `origin` read a response and its headers.
pub(super) fn allow(headers: &mut HeaderMap, origin: HeaderValue) {
    headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    headers.insert(ACCESS_CONTROL_EXPOSE_HEADERS, ANY);
    headers.append(VARY, HeaderValue::from_static("origin"));
}
