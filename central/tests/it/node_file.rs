//! Tests of the tables `acme` and `console` of a central node's file.

use central::config::CentralConfig;
use central_core::acme::ValidationMethod;

const NODE: &str = "data = 'd'\nid = 1\n[mesh]\nlisten = '127.0.0.1:1'\ncredentials = 'c'\n\
                        [admin]\nlisten = '127.0.0.1:2'\n[acme]\n";

#[test]
fn the_spelling_and_order_of_domains_do_not_change_the_request() {
    let text = format!(
        "seal_keys = 's'\n{NODE}directory = 'https://ca.test/dir'\naccept_terms = true\ncontact = 'a@b.test'\n\
             [[acme.certificates]]\nname = 'api'\ndomains = ['B.test.', '*.a.test', 'b.test']\n"
    );
    let acme = CentralConfig::parse("central.toml", &text).unwrap().acme.unwrap();
    let spec = &acme.certificates["api"];
    assert_eq!(Vec::from_iter(&spec.request.domains), ["*.a.test", "b.test"]);
    assert_eq!((&spec.validation, &spec.regions), (&ValidationMethod::Dns { alias: None }, &None));
    assert_eq!(acme.contacts, ["mailto:a@b.test"]);
}

#[test]
fn every_mistake_has_its_place_and_fix() {
    let text = format!(
        "{NODE}directory = 'http://ca.test/dir'\ncontact = 'ops'\n\
             [[acme.certificates]]\nname = 'a'\ndomains = ['https://a.test', '10.0.0.1', 'bü.test', 'a.*.test']\n\
             [[acme.certificates]]\nname = 'b'\ndomains = ['*.a.test']\nchallenge = 'http-01'\nregions = []\n\
             [[acme.certificates]]\nname = 'c'\n"
    );
    let error = CentralConfig::parse("central.toml", &text).unwrap_err();
    for expected in [
        "central.toml:9:13: acme.directory: must be the https URL",
        "acme.accept_terms: is required",
        "acme.contact: must be one e-mail address",
        "without a scheme or port",
        "IP addresses are not supported",
        "Punycode",
        "acme.certificates[0].domains[3]:",
        "acme.certificates[1].challenge: must be \"dns-01\" for a wildcard",
        "acme.certificates[1].regions: would give",
        "acme.certificates[2].domains: must list 1 to 100",
        "acme: needs `seal_keys`",
    ] {
        assert!(error.to_string().contains(expected), "{expected} is not in\n{error}");
    }
    assert_eq!(error.0.len(), 11, "{error}");
}

fn errors(table: &str) -> String {
    let node = "data = 'd'\nid = 1\nmesh = {listen = '127.0.0.1:1', credentials = 'c'}\nadmin.listen = '127.0.0.1:2'";
    let parsed = CentralConfig::parse("f", &format!("{node}\n[console]\n{table}\n"));
    parsed.err().map(|error| error.to_string()).unwrap_or_default()
}

#[test]
fn only_a_loopback_url_may_be_in_cleartext() {
    const TLS: &str = "tls = {certificate = 'c', key = 'k'}";
    assert_eq!(errors("listen = '127.0.0.1:3'"), "");
    assert_eq!(errors("listen = '0.0.0.0:3'"), "");
    assert_eq!(errors("listen = '0.0.0.0:3'\nurl = 'https://example.com/a/b'"), "");
    for (table, expected) in [
        (format!("listen = '127.0.0.1:3'\n{TLS}"), "console.url: is required"),
        (
            format!("listen = '127.0.0.1:3'\n{TLS}\nurl = 'http://localhost'"),
            "because the listener has `tls`",
        ),
        ("listen = '0.0.0.0:3'\nurl = 'http://example.com'".to_owned(), "unless its host is loopback"),
        ("listen = '127.0.0.1:3'\nsession_s = 1".to_owned(), "console.session_s: must be between 60"),
        ("listen = '127.0.0.1:3'\ntrusted_proxies = ['::/0']".to_owned(), "list only your proxies"),
    ] {
        assert!(errors(&table).contains(expected), "{table}: {}", errors(&table));
    }
}
