//! Checks that each issuer's discovery document can be read and names that issuer.

use std::sync::Arc;

use central_oidc::IssuerClient;
use egress::HttpClient;
use futures_util::future::join_all;
use runtime::Host;
use serde_json::Value;

use super::findings::{Area, Findings};

pub(super) async fn check(host: &Host, catalog: &Value, findings: &mut Findings) {
    let all = catalog.get("issuers").and_then(Value::as_array).into_iter().flatten();
    let issuers: Vec<_> = all
        .filter(|one| {
            one.get("sign_in").is_some() || (one.get("jwks").is_none() && one.get("jwks_url").is_none())
        })
        .filter_map(|one| Some((one.get("name")?.as_str()?, one.get("url")?.as_str()?)))
        .collect();
    let client = IssuerClient {
        http: HttpClient::system(host).direct_if_internal(),
        allows_http: true,
        allowed_hosts: Arc::default(),
    };
    let results = join_all(issuers.iter().map(|(_name, url)| client.discover(url, None))).await;
    for ((name, url), result) in issuers.iter().zip(results) {
        match result {
            Ok(_discovery) => findings.ok(Area::Reachability, format!("issuer {name} responds at {url}")),
            Err(why) => findings.warning(
                Area::Reachability,
                format!("this machine cannot use issuer {name}: {why}"),
                "check its `url`, and on central nodes HTTPS_PROXY, `upstream_authorities` and `issuer_credentials`",
            ),
        }
    }
}
