//! The request target that the upstream of a passthrough route gets.

use base::Code;
use edge_front::ingress;
use edge_front::rejection::Rejection;
use http::Uri;
use percent_encoding::percent_decode_str;

/// Query parameters that can hold the client's key, or replace the gateway's, by the letters of their names.
const CREDENTIALS: [&str; 4] = ["key", "apikey", "accesstoken", "subscriptionkey"];

/// The route's name, and the decoded path below it.
pub(super) fn split(uri: &Uri) -> Option<(String, String)> {
    let decoded = percent_decode_str(uri.path()).decode_utf8_lossy();
    let (name, path) = decoded.strip_prefix("/passthrough/")?.split_once('/')?;
    Some((name.to_owned(), format!("/{path}")))
}

/// Appends the client's query, without credentials.
///
/// # Errors
/// [`Rejection`] if a server could read a parameter as the request's method.
pub(super) fn with_query(mut path: String, uri: &Uri) -> Result<String, Rejection> {
    let mut separator = '?';
    for pair in ingress::query(uri).filter(|pair| !pair.is_empty()) {
        let name = pair.split('=').next().unwrap_or_default();
        let name = percent_decode_str(name).decode_utf8_lossy().to_ascii_lowercase();
        let letters: String = name.chars().filter(char::is_ascii_alphabetic).collect();
        if (letters == "method" && name != letters)
            || letters.contains("httpmethod")
            || letters.contains("methodoverride")
        {
            return Err(Rejection::new(
                Code::Forbidden,
                "The query may not override the method. Use the method itself.",
            ));
        }
        if !CREDENTIALS.contains(&letters.as_str()) {
            path.push(std::mem::replace(&mut separator, '&'));
            // Some servers separate parameters at semicolons too.
            path.push_str(&pair.replace(';', "%3B"));
        }
    }
    Ok(path)
}

#[cfg(test)]
mod tests {
    use base::NanoUsd;
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::select;
    use wire::catalog::policy::passthrough::{PassthroughPath, PassthroughRoute};

    use super::*;

    const PIECES: &str =
        r"/ / / / a a a b admin . .. %2e %2E%2e %252e %2f %252F %5c \ ; ..; %3b %3f %23 %00 %20 + : @ %c0%ae";

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(4_000))]

        #[test]
        fn no_path_escapes_the_list(
            start in select(vec!["/one/", "/all/", "/"]),
            pieces in vec(select(PIECES.split(' ').collect::<Vec<_>>()), 1..6),
        ) {
            if let Some(sent) = forwarded(&[start, &pieces.concat()].concat()) {
                let segments = as_a_lenient_server_reads(&sent);
                let is_listed = matches!((segments[0].as_str(), segments.len()), ("one", 2) | ("all", 2..));
                prop_assert!(is_listed, "{} is read as {:?}", sent, segments);
                prop_assert_eq!(format!("/{}", segments.join("/")), sent);
            }
        }
    }

    #[test]
    fn a_query_passes_without_credentials_and_cannot_change_the_method() {
        let sent = forwarded("/one/%61?key=sk&limit=2&Api-Key=sk&method=ocr;_method=PUT");
        assert_eq!(sent.unwrap(), "/one/a?limit=2&method=ocr%3B_method=PUT");
        for name in ["_method", "%5Fmethod", ".method", "$httpMethod", "X-HTTP-Method-Override"] {
            assert_eq!(forwarded(&format!("/one/a?{name}=DELETE")), None, "{name}");
        }
    }

    fn forwarded(target: &str) -> Option<String> {
        let entry = |path: &str| PassthroughPath {
            methods: vec!["GET".into()],
            path: path.into(),
            price: NanoUsd(0),
        };
        let route = PassthroughRoute {
            paths: vec![entry("/one/*"), entry("/all/**")],
            ..PassthroughRoute::default()
        };
        let uri: Uri = format!("/passthrough/r{target}").parse().ok()?;
        let (_name, path) = split(&uri)?;
        route.find("GET", &path)?;
        with_query(path, &uri).ok()
    }

    /// Decodes twice, takes backslashes for slashes, strips parameters and verbs, and resolves dot segments.
    fn as_a_lenient_server_reads(target: &str) -> Vec<String> {
        let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().replace('+', " ");
        let path = decode(&decode(target));
        let mut segments = Vec::new();
        for segment in path.split(['?', '#', '\0']).next().unwrap().split(['/', '\\']) {
            match segment.split([';', ':']).next().unwrap().trim() {
                "" | "." => {}
                ".." => drop(segments.pop()),
                name => segments.push(name.trim_end_matches('.').to_owned()),
            }
        }
        segments
    }
}
