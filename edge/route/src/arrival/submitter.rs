//! The stored fields of the request that created a batch or a suspended response, so that its calls are attributed and routed
//! as that request would be.

use base::UserHash;
use edge_front::identity::Caller;
use edge_front::ingress::idempotency_key::IDEMPOTENCY_KEY;
use edge_front::ingress::{self, ClientLocation, headers};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Uri};
use percent_encoding::percent_decode_str;
use rules::MapVariable;

/// No header can have these names.
const QUERY: &str = ":query";
const COUNTRY: &str = ":country";
const USER_HASH: &str = ":user";

/// The client's country, scenario and hashed end user, and the headers and query parameters that rules read. Others
/// may hold secrets, and are not stored.
pub fn describe(
    uri: &Uri,
    sent: &HeaderMap,
    location: ClientLocation,
    caller: &Caller,
) -> Vec<(String, Vec<u8>)> {
    let is_read = |map, key: &str| caller.rules().reads_entry(map, key);
    let kept = sent.iter().filter(|(name, _value)| {
        name.as_str() == headers::SCENARIO
            || (**name != IDEMPOTENCY_KEY && is_read(MapVariable::Headers, name.as_str()))
    });
    let mut fields: Vec<_> =
        kept.map(|(name, value)| (name.to_string(), value.as_bytes().to_vec())).collect();
    let pairs = ingress::query(uri).filter(|pair| {
        let name = pair.split('=').next().unwrap_or_default().replace('+', " ");
        is_read(MapVariable::Query, &percent_decode_str(&name).decode_utf8_lossy())
    });
    let query = pairs.collect::<Vec<_>>().join("&");
    fields.extend((!query.is_empty()).then(|| (QUERY.to_owned(), query.into_bytes())));
    if let ClientLocation::Country(country) = location {
        fields.push((COUNTRY.to_owned(), country.as_str().into()));
    }
    let user = sent.get(headers::USER).and_then(|name| headers::user_hash(name.as_bytes()));
    fields.extend(user.map(|user| (USER_HASH.to_owned(), user.0.to_be_bytes().to_vec())));
    fields
}

/// The end user among the `fields` of [`describe`].
pub fn user(fields: &[(String, Vec<u8>)]) -> Option<UserHash> {
    let (_name, hash) = fields.iter().find(|(name, _value)| name == USER_HASH)?;
    Some(UserHash(u64::from_be_bytes(*hash.first_chunk()?)))
}

/// The text of one of the `fields` of [`describe`].
pub fn field<'a>(fields: &'a [(String, Vec<u8>)], wanted: &str) -> Option<&'a str> {
    str::from_utf8(&fields.iter().find(|(name, _value)| name == wanted)?.1).ok()
}

/// The head and the location of a line's request to `path`, from the `fields` of [`describe`].
pub fn restore(path: &str, fields: &[(String, Vec<u8>)]) -> (Parts, ClientLocation) {
    let (mut head, ()) = Request::new(()).into_parts();
    head.uri = field(fields, QUERY)
        .map_or_else(|| path.parse(), |query| format!("{path}?{query}").parse())
        .unwrap_or_default();
    let header = |(name, value): &(String, Vec<u8>)| {
        name.parse::<HeaderName>().ok().zip(HeaderValue::from_bytes(value).ok())
    };
    head.headers.extend(fields.iter().filter_map(header));
    head.headers.insert(headers::PRIORITY, HeaderValue::from_static("batch"));
    (
        head,
        field(fields, COUNTRY)
            .and_then(geo::Country::new)
            .map_or(ClientLocation::Stored, ClientLocation::StoredFrom),
    )
}
