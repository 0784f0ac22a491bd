//! Adds a running mesh's problems to the report, and checks this machine against the mesh: its clock, and its way to the
//! upstreams.

use std::collections::BTreeMap;
use std::net::IpAddr;

use base::RegionName;
use bytes::Bytes;
use central_api::{AttentionItem, AttentionKind, AttentionSeverity, CatalogResponse, StatusResponse, routes};
use commands::admin::problems;
use commands::client::AdminClient;
use commands::context::{Identity, MeshAccess};
use commands::exact_json::{items, text};
use commands::failure::CliResult;
use egress::{FetchError, FetchErrorKind, HttpClient, Origin};
use futures_util::future::join_all;
use runtime::Host;
use serde_json::Value;
use wire::catalog::ProxyChoice;

use super::findings::{Area, Findings, Severity};
use super::machine::{self, DIAL_TIMEOUT};

/// A larger difference between two clocks, in milliseconds, is a warning: records and budget windows disagree.
const SKEW_WARNING_MS: u64 = 2_000;
/// A larger difference is a problem: cloud providers begin to reject signed requests at five minutes.
const SKEW_PROBLEM_MS: u64 = 60_000;
/// Upstream servers that are dialled.
const MAX_UPSTREAMS: usize = 64;

/// A provider or a replica that this machine dials.
struct UpstreamServer {
    /// Such as `provider openai`.
    name: String,
    origin: Origin,
}

/// Checks the mesh of `access`. `region` is that of this machine's gateway, if it runs one.
pub(super) async fn check(
    host: &Host,
    access: MeshAccess,
    region: Option<&RegionName>,
    findings: &mut Findings,
) {
    let admin = match access.identity {
        Identity::Certificate(dir) => {
            let renew = "issue another with `portolan nodes pki issue --role operator`";
            let Some(credentials) = machine::credentials(host, (dir.as_path(), None), renew, findings).await
            else {
                return;
            };
            AdminClient::new(host, &access.admin, &credentials)
        }
        Identity::Bearer(bearer, ca) => {
            AdminClient::without_certificate(host, &access.admin, ca.as_deref(), bearer)
        }
    };
    let checked: CliResult = async {
        let admin = admin?.learning(access.members);
        let status = admin.call(routes::GET_STATUS).await?;
        let has_majority = list(&admin, findings).await;
        clock(host, &admin, &status, findings).await;
        // The configuration can be read only with a majority, and the list may already say why there is none.
        if !has_majority && findings.listed.iter().any(|item| item.severity != AttentionSeverity::Notice) {
            return Ok(());
        }
        if status.leader.is_none() {
            findings.problem(Area::Reachability, "central has no leader", "start a majority of its members");
            return Ok(());
        }
        let CatalogResponse { catalog, .. } = admin.call(routes::GET_CATALOG).await?;
        upstreams(host, &catalog, region, findings).await;
        super::check_issuers(host, &catalog, findings).await;
        Ok(())
    }
    .await;
    if let Err(failure) = checked {
        let fix =
            "check that central runs, that its admin port is open, and that the credentials are from its CA";
        findings.problem(Area::Reachability, failure.message(), fix);
    }
}

/// Adds central's list. Returns whether its node is known to have a majority.
async fn list(admin: &AdminClient, findings: &mut Findings) -> bool {
    match problems::fetch(admin, false).await {
        Ok(list) => {
            if list.problems.is_empty() && list.has_majority {
                findings.ok(Area::Reachability, format!("{} lists no problem of the mesh", list.node));
            }
            if list.omitted > 0 {
                let message = format!("{} more problems are not listed", list.omitted);
                findings.warning(Area::Reachability, message, "resolve those above first");
            }
            findings.prepend(list.problems);
            list.has_majority
        }
        Err(failure) => {
            let message = format!("cannot read central's list of problems: {}", failure.message());
            findings.warning(
                Area::Reachability,
                message,
                "use the same release for central and this command",
            );
            false
        }
    }
}

async fn clock(host: &Host, admin: &AdminClient, status: &StatusResponse, findings: &mut Findings) {
    let before = host.wall().as_millis();
    let Ok(clocks) = admin.call(routes::GET_CLOCKS).await else {
        return findings.warning(Area::Clocks, "central does not report its clocks", "upgrade it");
    };
    // Central read its clock at some time during the request.
    let theirs = clocks.now.as_millis();
    let skew_ms = before.saturating_sub(theirs).max(theirs.saturating_sub(host.wall().as_millis()));
    let severity = match skew_ms {
        ..SKEW_WARNING_MS => Severity::Ok,
        SKEW_PROBLEM_MS.. if !findings.lists(AttentionKind::Clock) => Severity::Problem,
        _small_or_listed => Severity::Warning,
    };
    let message = format!("the clocks of this machine and {} differ by {skew_ms} ms", status.node);
    let fix = "synchronize both with NTP, for example `timedatectl set-ntp true`";
    findings.add(severity, Area::Clocks, message, fix);
}

async fn upstreams(host: &Host, catalog: &Value, region: Option<&RegionName>, findings: &mut Findings) {
    let http = HttpClient::system(host);
    let servers = servers(catalog, region, &findings.listed);
    if servers.len() > MAX_UPSTREAMS {
        let message = format!("only {MAX_UPSTREAMS} of {} upstream servers are dialled", servers.len());
        findings.warning(Area::Reachability, message, "see `portolan regions` for the health of the others");
    }
    let dialled =
        join_all(servers.values().take(MAX_UPSTREAMS).map(|server| dial(&http, &server.origin))).await;
    for ((address, UpstreamServer { name, .. }), result) in servers.iter().zip(dialled) {
        let Err(error) = result else {
            findings.ok(Area::Reachability, format!("{name} responds at {address}"));
            continue;
        };
        // Nodes may trust further CAs, and may reach networks that an operator's machine does not.
        let is_certain = region.is_some() && !matches!(error.kind, FetchErrorKind::Tls(_));
        findings.add(
            if is_certain { Severity::Problem } else { Severity::Warning },
            Area::Reachability,
            format!("this machine cannot reach {name} at {error}"),
            "check its URL, DNS, firewall, HTTPS_PROXY and CA on the nodes that call it; see docs/operate/production.md#outbound-proxies",
        );
    }
}

/// The servers that this machine should reach, by `host:port`. Those with a `listed` problem need no second verdict.
fn servers(
    catalog: &Value,
    region: Option<&RegionName>,
    listed: &[AttentionItem],
) -> BTreeMap<String, UpstreamServer> {
    let is_listed = |name: Option<&str>| {
        listed
            .iter()
            .any(|item| item.severity != AttentionSeverity::Notice && Some(item.subject.as_str()) == name)
    };
    let unlisted = |kind: &str| {
        items(catalog.get(kind)).iter().filter(|one| !is_listed(text(one, "name"))).collect::<Vec<_>>()
    };
    let origin = |object: &Value, field: &str| text(object, field)?.parse::<Origin>().ok();
    let mut found = Vec::new();
    // A provider's own proxy is known only to the nodes.
    for provider in unlisted("providers").into_iter().filter(|one| one.get("network").is_none()) {
        found.extend(origin(provider, "base_url").map(|origin| ("provider", provider, origin)));
    }
    let replicas = unlisted("models").into_iter().flat_map(|model| items(model.get("replicas")));
    // The edges report on the names that they resolve.
    for replica in replicas.filter(|one| one.get("discover").is_none() && !is_listed(text(one, "region"))) {
        // Only the edges of its own region call a replica.
        let reachable = origin(replica, "url").filter(|origin| match region {
            Some(own) => text(replica, "region") == Some(own.as_str()),
            None => !is_loopback(origin.host()),
        });
        found.extend(reachable.map(|origin| ("replica", replica, origin.with_proxy(ProxyChoice::Direct))));
    }
    let servers = found.into_iter().filter_map(|(kind, object, origin)| {
        let name = format!("{kind} {}", text(object, "name")?);
        Some((format!("{}:{}", origin.host(), origin.port()), UpstreamServer { name, origin }))
    });
    servers.collect()
}

fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.parse().is_ok_and(|address: IpAddr| address.is_loopback())
}

/// Sends `GET /` without credentials. Any reaction after the handshake shows that the server is there.
async fn dial(http: &HttpClient, origin: &Origin) -> Result<(), FetchError> {
    match http.request(origin, http::Request::new(Bytes::new())).timeout(DIAL_TIMEOUT).send().await {
        Ok(_) | Err(FetchError { kind: FetchErrorKind::Broken | FetchErrorKind::TooLong(_), .. }) => Ok(()),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_dials_neither_the_replicas_of_other_regions_nor_what_is_listed() {
        let catalog = serde_json::json!({
            "providers": [{"name": "p", "base_url": "https://p.test"}],
            "models": [{"name": "m", "replicas": [
                {"name": "first", "region": "eu", "url": "http://127.0.0.1:8000"},
                {"name": "second", "region": "us", "url": "http://gpu.test:8000"},
            ]}],
        });
        let dialled = |region: &str, listed: &[AttentionItem]| {
            let region: Option<RegionName> = region.parse().ok();
            servers(&catalog, region.as_ref(), listed)
                .into_values()
                .map(|server| server.name)
                .collect::<Vec<_>>()
        };
        assert_eq!(dialled("eu", &[]), ["replica first", "provider p"]);
        assert_eq!(dialled("us", &[]), ["replica second", "provider p"]);
        assert_eq!(
            dialled("", &[super::super::findings::tests::item("critical", "provider_failing")]),
            ["replica second"]
        );
    }
}
