//! Reads a client's address from `X-Forwarded-For` or `Forwarded`.
//!
//! Each proxy appends its peer, so only the end of the list can be believed. The list is read from there, and nothing
//! before the first address that is no trusted proxy is parsed.

use std::net::{IpAddr, SocketAddr};

use ::http::header::FORWARDED;
use ::http::{HeaderMap, HeaderName};

use crate::config::{AddressSource, ClientSettings};

const X_FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");

/// Most trusted proxies in a row.
const MAX_HOPS: usize = 16;

/// The client of a request that came from the trusted `proxy`; `None` if the entry for it is no address.
pub(super) fn client_address(
    settings: &ClientSettings,
    proxy: IpAddr,
    headers: &HeaderMap,
) -> Option<IpAddr> {
    let is_standard = settings.address_source == AddressSource::Forwarded;
    let lines = headers.get_all(if is_standard { FORWARDED } else { X_FORWARDED_FOR }).iter();
    let mut client = proxy;
    for (hop, entry) in lines.rev().flat_map(|line| split_from_end(line.as_bytes(), b',')).enumerate() {
        let node = if is_standard { for_parameter(entry)? } else { entry };
        client = address(node).filter(|_address| hop < MAX_HOPS)?;
        if !settings.trusts(client) {
            break;
        }
    }
    Some(client)
}

/// Splits outside quotes, the last part first.
fn split_from_end(text: &[u8], separator: u8) -> impl Iterator<Item = &[u8]> {
    let mut is_quoted = false;
    let parts = text.rsplit(move |byte| {
        is_quoted ^= *byte == b'"';
        *byte == separator && !is_quoted
    });
    parts.map(<[u8]>::trim_ascii)
}

/// The only `for` of an element. An escape or an odd quote can come only from a value that a client supplied, and could
/// hide the proxy's own parameter.
fn for_parameter(element: &[u8]) -> Option<&[u8]> {
    if element.contains(&b'\\') || memchr::memchr_iter(b'"', element).count() % 2 == 1 {
        return None;
    }
    let mut values = split_from_end(element, b';').filter_map(|pair| {
        pair.split_at_checked(4)
            .filter(|(name, _value)| name.eq_ignore_ascii_case(b"for="))
            .map(|pair| pair.1)
    });
    let value = values.next().filter(|_first| values.next().is_none())?;
    Some(value.strip_circumfix(b"\"", b"\"").unwrap_or(value))
}

/// Parses an address that may have brackets and a port.
fn address(node: &[u8]) -> Option<IpAddr> {
    let node = std::str::from_utf8(node).ok()?;
    let bare = node.strip_circumfix('[', ']').unwrap_or(node);
    let address = bare.parse::<IpAddr>().or_else(|_has_port| node.parse::<SocketAddr>().map(|at| at.ip()));
    address.ok().map(|address| address.to_canonical())
}

#[cfg(test)]
mod tests {
    use ::http::HeaderValue;
    use proptest::prelude::*;

    use super::*;

    fn client(address_source: AddressSource, name: &'static str, lines: &[&str]) -> String {
        let trusted_proxies = vec!["10.0.0.0/8".parse().unwrap()];
        let settings = ClientSettings { certificates: false, trusted_proxies, address_source };
        let mut headers = HeaderMap::new();
        for line in lines {
            headers.append(name, HeaderValue::from_bytes(line.as_bytes()).unwrap());
        }
        let address = client_address(&settings, IpAddr::from([10, 0, 0, 1]), &headers);
        address.map_or_else(|| "unknown".to_owned(), |address| address.to_string())
    }

    #[test]
    fn the_client_is_the_last_address_that_is_no_trusted_proxy() {
        let of = |lines: &[&str]| client(AddressSource::XForwardedFor, "x-forwarded-for", lines);
        assert_eq!(of(&["192.0.2.1, 198.51.100.7:443", "10.0.0.2"]), "198.51.100.7");
        assert_eq!(of(&["[2001:db8::1]:80,::ffff:10.0.0.2"]), "2001:db8::1");
        assert_eq!([of(&[]), of(&["10.0.0.3, 10.0.0.2"])], ["10.0.0.1", "10.0.0.3"]);
        assert_eq!([of(&["192.0.2.1, nobody"]), of(&["192.0.2.1,"]), of(&["10.0.0.2"; 17])], ["unknown"; 3]);
        assert_eq!(client(AddressSource::XForwardedFor, "forwarded", &["for=192.0.2.1"]), "10.0.0.1");
    }

    #[test]
    fn a_quoted_value_in_forwarded_supplies_no_address() {
        let of = |line: &str| client(AddressSource::Forwarded, "forwarded", &[line]);
        assert_eq!(of(r#"for=192.0.2.1, For="[2001:db8::1]:4711";proto=https, for=10.0.0.2"#), "2001:db8::1");
        assert_eq!(of(r#"for=198.51.100.7;host="x,for=192.0.2.1;y=""#), "198.51.100.7");
        for line in
            ["for=192.0.2.1, for=_hidden", "for=192.0.2.1, proto=http", "for=198.51.100.7;for=192.0.2.1"]
        {
            assert_eq!(of(line), "unknown", "{line}");
        }
        assert_eq!(of(r#"for=198.51.100.7;host="\",for=192.0.2.1;y=\"""#), "unknown");
    }

    proptest! {
        #[test]
        fn nothing_that_a_client_sends_changes_the_address_that_the_proxy_appends(
            forged in r#"(for=|192\.0\.2\.1|10\.0\.0\.2|[",;\\ é\[\]:=a]){0,12}"#,
        ) {
            let plain = format!("{forged}, 198.51.100.7");
            prop_assert_eq!(client(AddressSource::XForwardedFor, "x-forwarded-for", &[&plain]), "198.51.100.7");
            let standard = format!("{forged}, for=198.51.100.7");
            prop_assert_eq!(client(AddressSource::Forwarded, "forwarded", &[&standard]), "198.51.100.7");
        }
    }
}
