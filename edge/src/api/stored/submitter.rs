//! What a batch keeps of the request that created it, so that its lines are attributed and routed as that request would be.

use http::request::Parts;
use http::{HeaderName, HeaderValue, Request};
use percent_encoding::percent_decode_str;
use rules::MapVariable;

use crate::api::EndpointRequest;
use crate::identity::Caller;
use crate::ingress::idempotency_key::IDEMPOTENCY_KEY;
use crate::ingress::{self, ClientLocation, headers};

/// No header can have these names.
const QUERY: &str = ":query";
const COUNTRY: &str = ":country";

/// The client's country, its headers that attribute usage, and the headers and query parameters that rules read. Others
/// may hold secrets, and are not stored.
pub(crate) fn describe(
    EndpointRequest { head, connection, .. }: &EndpointRequest,
    caller: &Caller,
) -> Vec<(String, Vec<u8>)> {
    let is_read = |map, key: &str| caller.rules().reads_entry(map, key);
    let kept = head.headers.iter().filter(|(name, _value)| {
        [headers::USER, headers::SCENARIO].contains(&name.as_str())
            || (**name != IDEMPOTENCY_KEY && is_read(MapVariable::Headers, name.as_str()))
    });
    let mut fields: Vec<_> =
        kept.map(|(name, value)| (name.to_string(), value.as_bytes().to_vec())).collect();
    let pairs = ingress::query(&head.uri).filter(|pair| {
        let name = pair.split('=').next().unwrap_or_default().replace('+', " ");
        is_read(MapVariable::Query, &percent_decode_str(&name).decode_utf8_lossy())
    });
    let query = pairs.collect::<Vec<_>>().join("&");
    fields.extend((!query.is_empty()).then(|| (QUERY.to_owned(), query.into_bytes())));
    if let ClientLocation::Country(country) = connection.location {
        fields.push((COUNTRY.to_owned(), country.as_str().into()));
    }
    fields
}

/// The head and the location of a line's request to `path`, from the `fields` of [`describe`].
pub(super) fn restore(path: &str, fields: &[(String, Vec<u8>)]) -> (Parts, ClientLocation) {
    let field = |wanted: &str| str::from_utf8(&fields.iter().find(|(name, _value)| name == wanted)?.1).ok();
    let (mut head, ()) = Request::new(()).into_parts();
    head.uri = field(QUERY)
        .map_or_else(|| path.parse(), |query| format!("{path}?{query}").parse())
        .unwrap_or_default();
    let header = |(name, value): &(String, Vec<u8>)| {
        name.parse::<HeaderName>().ok().zip(HeaderValue::from_bytes(value).ok())
    };
    head.headers.extend(fields.iter().filter_map(header));
    head.headers.insert(headers::PRIORITY, HeaderValue::from_static("batch"));
    (
        head,
        field(COUNTRY).and_then(geo::Country::new).map_or(ClientLocation::Stored, ClientLocation::StoredFrom),
    )
}
