//! The console as browsers address it: its URL, and the checks of `Host` and `Origin` and the cookies that follow from it.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use base::AddressRange;
use central_api::{ConsoleUrl, is_loopback};
use http::header::{COOKIE, HOST, ORIGIN, SET_COOKIE};
use http::uri::Authority;
use http::{HeaderMap, HeaderValue};

/// Maximum number of entries of `X-Forwarded-For` that are read.
const MAX_PROXY_HOPS: usize = 16;

/// The settings of a bound console that its requests need.
#[derive(Debug)]
pub struct ConsoleSite {
    pub url: ConsoleUrl,
    pub bound: SocketAddr,
    /// Whether the listener is reachable from other machines, under names that are not configured.
    pub(crate) serves_any_host: bool,
    pub(crate) session: Duration,
    pub(crate) key_sign_in: bool,
    pub(crate) gateway_url: Option<String>,
    pub(crate) trusted_proxies: Vec<AddressRange>,
}

impl ConsoleSite {
    /// The URL under which a request sees the console; `None` if the request must be refused.
    ///
    /// Behind a port mapping or an ingress, it follows from the request. A forged header then affects only its sender's
    /// response, and a page under a foreign name has no session, because cookies belong to host names.
    pub(crate) fn url_of(&self, headers: &HeaderMap) -> Option<ConsoleUrl> {
        let host = headers.get(HOST).and_then(|host| host.to_str().ok());
        if !self.serves_any_host {
            return self.url_for(host);
        }
        let origin = first_item(headers, ORIGIN.as_str());
        let stated = origin.and_then(|origin| origin.split_once("://"));
        // The browser's own statement holds even if a proxy has replaced `Host`.
        let own = stated.filter(|_parts| first_item(headers, "sec-fetch-site") == Some("same-origin"));
        let forwarded = first_item(headers, "x-forwarded-host");
        let name = own.map(|(_scheme, name)| name).or(forwarded).or(host)?;
        let authority = name.parse::<Authority>().ok().filter(|_authority| !name.contains('@'))?;
        let is_secure = first_item(headers, "x-forwarded-proto") == Some("https")
            || stated.is_some_and(|(scheme, _name)| scheme == "https");
        let (scheme, default_port) = if is_secure { ("https", ":443") } else { ("http", ":80") };
        let name = authority.as_str().trim_end_matches(default_port).to_ascii_lowercase();
        Some(ConsoleUrl { origin: format!("{scheme}://{name}"), prefix: String::new() })
    }

    /// Marks a response's cookies as `Secure` if only the request has shown that the browser uses HTTPS.
    pub(crate) fn secure_cookies(&self, seen: &ConsoleUrl, headers: &mut HeaderMap) {
        if !self.serves_any_host || !seen.is_secure() {
            return;
        }
        for (name, value) in headers {
            if *name == SET_COOKIE
                && let Ok(secured) =
                    HeaderValue::from_bytes(&[value.as_bytes(), "; Secure".as_bytes()].concat())
            {
                *value = secured;
            }
        }
    }

    /// The URL under which a request with this `Host` sees the console; `None` if the request must be refused.
    ///
    /// With HTTPS, the browser has checked the name, and a proxy may have replaced it. In cleartext, only loopback names
    /// pass, which defeats DNS rebinding. The port may be that of a tunnel.
    fn url_for(&self, host: Option<&str>) -> Option<ConsoleUrl> {
        if self.url.is_secure() {
            return Some(self.url.clone());
        }
        let authority = host?.parse::<Authority>().ok().filter(is_loopback)?;
        Some(ConsoleUrl { origin: format!("http://{authority}"), prefix: self.url.prefix.clone() })
    }

    /// Whether `origin` is that of the console's own pages. `seen` comes from [`Self::url_of`].
    pub(crate) fn is_own_origin(&self, seen: &ConsoleUrl, origin: &[u8]) -> bool {
        origin == seen.origin.as_bytes() || (!self.serves_any_host && origin == self.url.origin.as_bytes())
    }

    /// The client of a request from `peer`. Each proxy appends its own peer to `X-Forwarded-For`, so this is the last
    /// address that is no trusted proxy; `None` if that entry is no address.
    pub(crate) fn client_address(&self, peer: IpAddr, headers: &HeaderMap) -> Option<IpAddr> {
        let lines = headers.get_all("x-forwarded-for").iter().rev();
        let mut client = peer;
        for entry in lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b',')).take(MAX_PROXY_HOPS)
        {
            if !self.trusted_proxies.iter().any(|range| range.contains(client)) {
                break;
            }
            let entry = str::from_utf8(entry.trim_ascii()).ok()?;
            let with_port = || entry.parse::<SocketAddr>().ok().map(|address| address.ip());
            client = entry.parse::<IpAddr>().ok().or_else(with_port)?;
        }
        Some(client)
    }

    /// The rest of a path or target after the URL's prefix, if a proxy has left that in place.
    pub(crate) fn strip_prefix<'a>(&self, target: &'a str) -> Option<&'a str> {
        let rest = target.strip_prefix(&self.url.prefix).filter(|_rest| !self.url.prefix.is_empty())?;
        (rest.is_empty() || rest.starts_with('/')).then_some(rest)
    }

    /// The value of a cookie. Two of the same name count as none, because another site has set one of them.
    pub(crate) fn cookie<'a>(&self, headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
        let start = format!("{}=", self.cookie_name(name));
        let pairs = headers
            .get_all(COOKIE)
            .into_iter()
            .flat_map(|value| value.as_bytes().split(|byte| *byte == b';'));
        let mut values = pairs.filter_map(|pair| pair.trim_ascii().strip_prefix(start.as_bytes()));
        let only = values.next().filter(|_first| values.next().is_none())?;
        str::from_utf8(only).ok()
    }

    /// The value of a `Set-Cookie` header. A zero `lifetime` deletes the cookie.
    pub(crate) fn set_cookie(&self, name: &str, value: &str, lifetime: Duration) -> String {
        // Not all browsers keep a `Secure` cookie of a loopback address.
        let secure = if self.url.is_secure() { "; Secure" } else { "" };
        let name = self.cookie_name(name);
        let seconds = lifetime.as_secs();
        format!("{name}={value}; Max-Age={seconds}; Path=/; HttpOnly; SameSite=Lax{secure}")
    }

    /// With the prefix `__Host-`, no other host of the domain can set the cookie.
    fn cookie_name(&self, name: &str) -> String {
        format!("{}portolan-{name}", if self.url.is_secure() { "__Host-" } else { "" })
    }
}

/// The first item of a header's list, which the proxy next to the browser has set.
fn first_item<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()?.split(',').next().map(str::trim)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn site(url: &str) -> ConsoleSite {
        let bound = "127.0.0.1:1".parse().unwrap();
        ConsoleSite {
            url: url.parse().unwrap(),
            bound,
            serves_any_host: false,
            session: Duration::ZERO,
            key_sign_in: true,
            gateway_url: None,
            trusted_proxies: vec!["10.0.0.0/8".parse().unwrap()],
        }
    }

    #[test]
    fn a_url_is_written_as_browsers_write_it() {
        for (given, shown) in [
            ("https://Example.com:443", "https://example.com/"),
            ("https://example.com:8443/a/b", "https://example.com:8443/a/b/"),
            ("http://[::1]:8080/", "http://[::1]:8080/"),
        ] {
            assert_eq!(site(given).url.to_string(), shown);
        }
        for bad in
            ["", "example.com", "/a", "ftp://localhost", "http://example.com", "https://a@b", "https://a/?b"]
        {
            assert!(bad.parse::<ConsoleUrl>().is_err(), "{bad}");
        }
    }

    #[test]
    fn cleartext_is_served_only_under_loopback_names() {
        let local = site("http://127.0.0.1:7401");
        for good in ["127.0.0.1:7401", "localhost:9000", "[::1]:7401"] {
            let seen = local.url_for(Some(good)).unwrap();
            assert!(local.is_own_origin(&seen, format!("http://{good}").as_bytes()), "{good}");
            assert!(!local.is_own_origin(&seen, b"http://127.0.0.1:1"), "{good}");
        }
        for bad in [None, Some("example.com"), Some("127.0.0.1.example.com"), Some("a@localhost"), Some("")] {
            assert_eq!(local.url_for(bad), None, "{bad:?}");
        }
        let public = site("https://example.com/a");
        assert_eq!(public.url_for(Some("upstream:80")), Some(public.url));
    }

    #[test]
    fn without_a_url_a_public_listener_follows_port_mappings_and_ingresses() {
        let url = ConsoleUrl::local("0.0.0.0:8081".parse().unwrap());
        assert_eq!(url.to_string(), "http://127.0.0.1:8081/");
        let public = ConsoleSite { url, serves_any_host: true, ..site("http://localhost") };
        for (lines, expected, is_own) in [
            ("host=Box:9000 origin=http://box:9000", "http://box:9000/", true),
            ("host=box:9000 origin=http://box:9001", "http://box:9000/", false),
            ("host=box origin=http://127.0.0.1:8081", "http://box/", false),
            ("host=a.test origin=https://a.test", "https://a.test/", true),
            (
                "host=pod x-forwarded-host=a.test:443,b x-forwarded-proto=https origin=http://a.test",
                "https://a.test/",
                false,
            ),
            ("host=pod origin=https://a.test:8443 sec-fetch-site=same-origin", "https://a.test:8443/", true),
            ("host=a.test origin=https://b.test sec-fetch-site=cross-site", "https://a.test/", false),
        ] {
            let mut headers = HeaderMap::new();
            for (name, value) in lines.split(' ').filter_map(|line| line.split_once('=')) {
                headers.insert(name, HeaderValue::from_static(value));
            }
            let seen = public.url_of(&headers).unwrap();
            assert_eq!(seen.to_string(), expected, "{lines}");
            assert_eq!(public.is_own_origin(&seen, headers[ORIGIN].as_bytes()), is_own, "{lines}");
            headers.insert(SET_COOKIE, HeaderValue::from_static("a=b"));
            public.secure_cookies(&seen, &mut headers);
            assert_eq!(headers[SET_COOKIE], if seen.is_secure() { "a=b; Secure" } else { "a=b" }, "{lines}");
        }
    }

    #[test]
    fn only_a_trusted_proxy_states_the_clients_address() {
        let client = |peer: &str, lines: &[&str]| {
            let mut headers = HeaderMap::new();
            for line in lines {
                headers.append("x-forwarded-for", HeaderValue::from_bytes(line.as_bytes()).unwrap());
            }
            let address = site("https://h/").client_address(peer.parse().unwrap(), &headers);
            address.map_or_else(String::new, |address| address.to_string())
        };
        assert_eq!(client("192.0.2.9", &["192.0.2.1"]), "192.0.2.9");
        assert_eq!(client("10.0.0.1", &[]), "10.0.0.1");
        assert_eq!(client("10.0.0.1", &["junk, 192.0.2.1, 198.51.100.7:443", "10.0.0.2"]), "198.51.100.7");
        assert_eq!(client("10.0.0.1", &["192.0.2.1, junk"]), "");
    }

    #[test]
    fn a_prefix_is_whole_segments() {
        let stripped =
            ["/a/b/v1/me?x", "/a/b", "/a/bc", "/v1/me"].map(|path| site("https://h/a/b/").strip_prefix(path));
        assert_eq!(stripped, [Some("/v1/me?x"), Some(""), None, None]);
        assert_eq!(site("https://h/").strip_prefix("/v1/me"), None);
    }

    #[test]
    fn a_cookie_counts_only_under_its_own_name_and_once() {
        let public = site("https://example.com");
        let read = |values: &[&str]| {
            let headers: HeaderMap =
                values.iter().map(|value| (COOKIE, value.as_bytes().try_into().unwrap())).collect();
            public.cookie(&headers, "session").map(str::to_owned)
        };
        assert_eq!(read(&["a=é", "b=2; __Host-portolan-session=s"]).as_deref(), Some("s"));
        assert_eq!(read(&["portolan-session=s"]), None);
        assert_eq!(read(&["__Host-portolan-session=s; __Host-portolan-session=t"]), None);
        assert_eq!(
            public.set_cookie("session", "s", Duration::from_secs(9)),
            "__Host-portolan-session=s; Max-Age=9; Path=/; HttpOnly; SameSite=Lax; Secure"
        );
    }

    #[test]
    fn mutated_headers_yield_no_foreign_host_and_no_second_cookie() {
        let local = site("http://localhost");
        fuzzing::check(
            &["localhost:80", "[::1]:1", "a=b; portolan-session=abc", "192.0.2.1:1, 10.0.0.2"],
            |given| {
                let Ok(value) = HeaderValue::from_bytes(given) else { return };
                if let Some(seen) = local.url_for(value.to_str().ok()) {
                    assert!(seen.to_string().parse::<ConsoleUrl>().is_ok(), "{seen}");
                }
                let forwarded =
                    HeaderMap::from_iter([(http::HeaderName::from_static("x-forwarded-for"), value.clone())]);
                let untrusted = IpAddr::from([192, 0, 2, 1]);
                assert_eq!(local.client_address(untrusted, &forwarded), Some(untrusted));
                let stated = local.client_address(IpAddr::from([10, 0, 0, 1]), &forwarded);
                assert!(stated.is_none() || given.contains(&b'.') || given.contains(&b':'));
                let headers = HeaderMap::from_iter([(COOKIE, value)]);
                assert!(local.cookie(&headers, "session").is_none_or(|cookie| !cookie.contains(';')));
            },
        );
    }
}
