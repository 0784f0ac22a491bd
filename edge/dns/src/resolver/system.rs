//! The machine's resolver settings: `/etc/resolv.conf`, `/etc/hosts`, and the variables that override them.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use hickory_proto::rr::Name;
use runtime::{Environment, Host};

const SERVERS_VARIABLE: &str = "PORTOLAN_NAMESERVERS";
const DNS_PORT: u16 = 53;

/// Where and how names are looked up.
#[derive(Debug)]
pub(super) struct ResolverConfig {
    pub(super) servers: Vec<SocketAddr>,
    search: Vec<String>,
    /// A name with fewer dots is tried in the search domains first.
    ndots: usize,
    hosts: String,
}

impl ResolverConfig {
    pub(super) async fn load(host: &Host) -> Result<Self, String> {
        Self::parse(&read(host, "/etc/resolv.conf").await, read(host, "/etc/hosts").await, host.environment())
    }

    pub(super) fn parse(resolv_conf: &str, hosts: String, environment: &Environment) -> Result<Self, String> {
        let mut config = Self { servers: Vec::new(), search: Vec::new(), ndots: 1, hosts };
        let overrides = [("search", "LOCALDOMAIN"), ("options", "RES_OPTIONS")]
            .map(|(keyword, variable)| Some(format!("{keyword} {}", environment.get(variable)?)));
        for mut line in resolv_conf.lines().chain(overrides.iter().flatten().map(String::as_str)).map(words) {
            match line.next() {
                Some("nameserver") => config.servers.extend(line.next().and_then(server)),
                Some("search" | "domain") => config.search = line.map(str::to_owned).collect(),
                Some("options") => {
                    let given = line.find_map(|option| option.strip_prefix("ndots:")?.parse().ok());
                    config.ndots = given.unwrap_or(config.ndots);
                }
                Some(_) | None => {}
            }
        }
        let invalid = |text| {
            format!("{SERVERS_VARIABLE} has {text:?}; expected addresses such as 10.0.0.2 or 127.0.0.1:8600")
        };
        let given = environment.list(SERVERS_VARIABLE).map(|text| server(text).ok_or_else(|| invalid(text)));
        let given: Vec<_> = given.collect::<Result<_, _>>()?;
        if !given.is_empty() {
            config.servers = given;
        }
        Ok(config)
    }

    /// The addresses of `name` in the hosts file.
    pub(super) fn static_addresses(&self, name: &str) -> Vec<IpAddr> {
        let found = self.hosts.lines().map(words).filter_map(|mut line| {
            let address = line.next()?.parse().ok()?;
            line.any(|alias| alias.eq_ignore_ascii_case(name)).then_some(address)
        });
        found.collect()
    }

    /// The absolute names to try, in order.
    pub(super) fn candidates(&self, name: &str) -> Vec<Name> {
        let domains = self.search.iter().filter(|_domain| !name.ends_with('.'));
        let mut names: Vec<_> = domains.map(|domain| format!("{name}.{domain}")).collect();
        names.insert(if name.matches('.').count() < self.ndots { names.len() } else { 0 }, name.to_owned());
        names
            .iter()
            .filter_map(|name| Name::from_ascii(format!("{}.", name.trim_end_matches('.'))).ok())
            .collect()
    }
}

/// A file that cannot be read counts as empty.
async fn read(host: &Host, path: &str) -> String {
    String::from_utf8_lossy(&runtime::read_text(host, Path::new(path)).await.unwrap_or_default()).into_owned()
}

fn words(line: &str) -> std::str::SplitWhitespace<'_> {
    line.split(['#', ';']).next().unwrap_or_default().split_whitespace()
}

fn server(text: &str) -> Option<SocketAddr> {
    text.parse().ok().or_else(|| Some(SocketAddr::new(text.parse().ok()?, DNS_PORT)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const POD: &str = "search ai.svc.cluster.local svc.cluster.local. # pod\r\nnameserver\t192.0.2.10\noptions edns0 ndots:5";

    fn config(variables: &[(&str, &str)]) -> Result<ResolverConfig, String> {
        let hosts = "192.0.2.1 a Pods\n# 192.0.2.2 pods\n::1 pods\n192.0.2.3 other".to_owned();
        ResolverConfig::parse(POD, hosts, &Environment::new(variables.iter().copied()))
    }

    fn candidates(config: &ResolverConfig, name: &str) -> Vec<String> {
        config.candidates(name).iter().map(Name::to_ascii).collect()
    }

    #[test]
    fn a_short_name_is_searched_as_in_a_pod() {
        let pod = config(&[]).unwrap();
        assert_eq!(pod.servers, ["192.0.2.10:53".parse().unwrap()]);
        assert_eq!(
            candidates(&pod, "x.ai"),
            ["x.ai.ai.svc.cluster.local.", "x.ai.svc.cluster.local.", "x.ai."]
        );
        assert_eq!(candidates(&pod, "_http._tcp.x."), ["_http._tcp.x."]);
        assert_eq!(pod.static_addresses("pods").len(), 2);
    }

    #[test]
    fn variables_override_the_file() {
        let own =
            config(&[("LOCALDOMAIN", "test"), ("RES_OPTIONS", "ndots:1"), (SERVERS_VARIABLE, "[::1]:8600")])
                .unwrap();
        assert_eq!(own.servers, ["[::1]:8600".parse().unwrap()]);
        assert_eq!(candidates(&own, "x.ai"), ["x.ai.", "x.ai.test."]);
        assert!(config(&[(SERVERS_VARIABLE, "consul")]).unwrap_err().contains("\"consul\""));
    }
}
