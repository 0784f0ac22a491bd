//! The hosts that configuration may name: `allowed_hosts` in `central.toml`.
//!
//! The check reads text only. It trusts the owner of a listed domain with the addresses that its names resolve to.

use central_core::catalog::CatalogProblem;
use central_core::yaml::export_object;
use serde_json::Value;
use settings::{FieldReader, SettingValue, text};
use upstream::registration::{AddressRange, check_host, parse_domain};
use wire::catalog::{Catalog, CatalogObject};

/// Maximum number of entries.
const MAX_ENTRIES: usize = 1_024;

/// Fields whose content is sent to an upstream or has names that the operator chose. No node connects to a URL in them.
const OPAQUE_FIELDS: [&str; 10] =
    ["request", "apis", "mapping", "schema", "params", "claims", "headers", "tags", "parameters", "rules"];

/// A list of domains and address ranges. The default has none, and allows every host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AllowedHosts {
    networks: Vec<String>,
    domains: Vec<String>,
}

impl AllowedHosts {
    /// Creates a list from domains, each of which covers the names below it, and from addresses and ranges.
    ///
    /// # Errors
    /// A message for the first invalid entry.
    pub fn new<'a>(entries: impl IntoIterator<Item = &'a str>) -> Result<Self, String> {
        let mut hosts = Self::default();
        for entry in entries {
            let address = entry.split('/').next().unwrap_or_default();
            if address.parse::<std::net::IpAddr>().is_ok() {
                hosts.networks.push(entry.parse::<AddressRange>()?.to_string());
            } else {
                hosts.domains.push(parse_domain(entry)?);
            }
        }
        Ok(hosts)
    }

    /// Reads the field `allowed_hosts`.
    pub fn read(fields: &mut FieldReader<'_, '_>) -> Option<Self> {
        let entry = |value: &SettingValue| {
            text(value).and_then(|entry| Self::new([entry.as_str()]).map(|_valid| entry))
        };
        let Some(entries) = fields.list("allowed_hosts", entry)? else { return Some(Self::default()) };
        if !(1..=MAX_ENTRIES).contains(&entries.len()) {
            let message = format!("must have 1 to {MAX_ENTRIES} entries; leave it out to allow every host");
            fields.invalid("allowed_hosts", message);
            return None;
        }
        Self::new(entries.iter().map(String::as_str)).ok()
    }

    const fn allows_all(&self) -> bool {
        self.networks.is_empty() && self.domains.is_empty()
    }

    /// Checks the host of a URL.
    ///
    /// # Errors
    /// A message with a hint. It does not repeat the URL, which may hold a secret.
    pub fn check_url(&self, url: &str) -> Result<(), String> {
        let is_listed = |host| check_host(host, &self.networks, &self.domains).is_ok();
        if self.allows_all() || host_of(url).is_some_and(is_listed) {
            return Ok(());
        }
        Err("names a host outside `allowed_hosts` of central.toml; use a listed host, or add it on every central node"
            .to_owned())
    }

    /// The URLs outside the list in those of `objects` that differ from `current`.
    pub fn problems(&self, objects: &[CatalogObject], current: &Catalog) -> Vec<CatalogProblem> {
        let has_urls = |object: &&CatalogObject| {
            matches!(
                object,
                CatalogObject::Provider(_)
                    | CatalogObject::Model(_)
                    | CatalogObject::Issuer(_)
                    | CatalogObject::Guardrail(_)
                    | CatalogObject::DnsZone(_)
                    | CatalogObject::Integration(_)
            )
        };
        let mut problems = Vec::new();
        for object in objects.iter().filter(|object| !self.allows_all() && has_urls(object)) {
            let id = object.id();
            let form = export_object(object);
            if current.object(&id).is_some_and(|now| export_object(&now) == form) {
                continue;
            }
            let mut urls = Vec::new();
            collect_urls(String::new(), &form, &mut urls);
            problems.extend(urls.into_iter().filter_map(|(field, url)| {
                self.check_url(&url).err().map(|message| CatalogProblem {
                    object: id.clone(),
                    field,
                    message,
                })
            }));
        }
        problems
    }
}

/// `None` for a URL with user information, whose host parsers disagree on.
fn host_of(url: &str) -> Option<&str> {
    let authority = url.split_once("://")?.1.split(['/', '?', '#']).next()?;
    if authority.contains(['@', '\\']) {
        return None;
    }
    match authority.strip_prefix('[') {
        Some(bracketed) => bracketed.split(']').next(),
        None => authority.split(':').next(),
    }
}

/// Finds URLs in an exported object by the names of their fields, so that a new field such as `jwks_url` is covered.
fn collect_urls(path: String, value: &Value, urls: &mut Vec<(String, String)>) {
    match value {
        Value::Object(fields) => {
            for (name, value) in
                fields.iter().filter(|(name, _value)| !OPAQUE_FIELDS.contains(&name.as_str()))
            {
                collect_urls(
                    if path.is_empty() { name.clone() } else { format!("{path}.{name}") },
                    value,
                    urls,
                );
            }
        }
        Value::Array(items) => {
            for (at, item) in items.iter().enumerate() {
                collect_urls(format!("{path}[{at}]"), item, urls);
            }
        }
        Value::String(text) => {
            let last_word = path.rsplit(['.', '_']).next().unwrap_or_default();
            let is_url = ["url", "uri", "proxy", "issuer", "origin", "directory", "database"]
                .contains(&last_word)
                && text.contains("://");
            // Model servers download an adapter from such a path.
            let is_download =
                path == "lora.path" && text.contains("://") && text.to_ascii_lowercase().starts_with("http");
            if is_url || is_download {
                urls.push((path, text.clone()));
            } else if path.starts_with("kafka.brokers[") {
                urls.push((path, format!("tcp://{text}")));
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use base::KeyHash;
    use central_core::yaml::{self, SourceFile};
    use wire::catalog::Change;

    use super::*;

    const FILE: &str = "
providers:
  - name: p
    base_url: https://HOST
    auth: {scheme: oauth2, token_url: 'https://HOST/token', params: {resource_uri: 'https://other.test'}}
    network: {proxy: 'http://HOST:3128'}
    status_feed: {url: 'https://HOST/status.json'}
models:
  - {name: m, replicas: [{name: r, region: eu, url: 'grpc://HOST:8001'}]}
  - {name: a, lora: {base: m, path: 'https://HOST/a'}}
";

    fn objects(host: &str) -> Vec<CatalogObject> {
        let file = SourceFile { name: "mesh.yaml".to_owned(), text: FILE.replace("HOST", host) };
        let revoked = BTreeSet::<KeyHash>::new();
        yaml::read(&[file], &Catalog::default(), &revoked, &|_secret| KeyHash([0; 32])).unwrap().objects
    }

    #[test]
    fn every_url_of_a_changed_object_must_name_a_listed_host() {
        let hosts = AllowedHosts::new(["example.com"]).unwrap();
        let fields = |objects: &[CatalogObject], current: &Catalog| -> BTreeSet<String> {
            hosts.problems(objects, current).into_iter().map(|problem| problem.field).collect()
        };
        let outside = objects("api.example.org");
        let mut current = Catalog::default();
        let expected = [
            "auth.token_url",
            "base_url",
            "lora.path",
            "network.proxy",
            "replicas[0].url",
            "status_feed.url",
        ];
        assert_eq!(fields(&outside, &current), BTreeSet::from(expected.map(str::to_owned)));
        assert_eq!(fields(&objects("api.example.com"), &current), BTreeSet::new());
        assert_eq!(AllowedHosts::default().problems(&outside, &current), []);
        outside.iter().cloned().for_each(|object| current.apply(Change::Put(object)));
        assert_eq!(fields(&outside, &current), BTreeSet::new(), "unchanged objects block no other change");
    }

    #[test]
    fn a_host_is_compared_as_a_client_would_read_it() {
        let hosts = AllowedHosts::new(["Example.com", "10.0.0.0/8", "fd12::/64"]).unwrap();
        for listed in
            ["https://example.com", "https://a.EXAMPLE.com.:8443/x", "tcp://10.1.2.3:9", "http://[fd12::1]"]
        {
            assert_eq!(hosts.check_url(listed), Ok(()), "{listed}");
        }
        for other in [
            "https://badexample.com",
            "https://example.com.other.test",
            "https://example.com:80@other.test",
            "https://other.test/example.com",
            "https://other.test?.example.com",
            "http://192.0.2.1",
            "http://167772161",
            "http://127.0.0.1",
            "example.com",
        ] {
            assert!(hosts.check_url(other).is_err(), "{other}");
        }
        for invalid in ["*.example.com", "https://example.com", "example.com:443", "10.0.0.1/8", ""] {
            assert!(AllowedHosts::new([invalid]).is_err(), "{invalid}");
        }
    }

    #[test]
    fn a_mutated_url_is_allowed_only_if_the_host_that_is_dialled_is_listed() {
        let hosts = AllowedHosts::new(["models.example", "10.0.0.0/8", "fd12::/64"]).unwrap();
        let samples = ["https://a.models.example:8443/v1", "http://10.1.2.3/x", "http://[fd12::1]:80"];
        fuzzing::check_text(&samples, |url| {
            let (Ok(()), Ok(origin)) = (hosts.check_url(url), url.parse::<egress::Origin>()) else { return };
            assert_eq!(check_host(origin.host(), &hosts.networks, &hosts.domains), Ok(()));
        });
    }
}
