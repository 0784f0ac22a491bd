//! `portolan doctor`: prints central's list of problems, and checks this machine: a node's file or the directory of
//! `portolan serve`, the clock, and the way to upstreams. It changes nothing.

mod cluster;
mod findings;
mod machine;
mod targets;

use std::sync::Arc;

use central_oidc::IssuerClient;
use commands::args::Doctor;
use commands::failure::{CliError, CliResult, ExitReason};
use commands::gateway::directory::ServeDirectory;
use commands::{files, process};
use egress::HttpClient;
use futures_util::future::join_all;
use runtime::Host;
use serde_json::Value;

use findings::{Area, Findings};

pub(crate) fn run(arguments: &Doctor) -> CliResult {
    let findings = process::block_on(Box::pin(examine(arguments)))?;
    findings.print(arguments.report.json)?;
    match findings.problems() {
        0 => Ok(()),
        1 => Err(CliError::new(ExitReason::CheckFailed, "found 1 problem")),
        count => Err(CliError::new(ExitReason::CheckFailed, format!("found {count} problems"))),
    }
}

async fn examine(arguments: &Doctor) -> Result<Findings, CliError> {
    let host = commands::environment::node_host();
    let reach = &arguments.report.reach;
    let mut findings = Findings::default();
    if let Some(file) = &arguments.config {
        targets::node_file(&host, file, &mut findings).await;
    }
    // With --config, only a flag adds a mesh to the check.
    let has_flag = reach.mesh.is_some() || !reach.admin.is_empty() || reach.context.is_some();
    let checks_mesh = arguments.data.is_none() && (arguments.config.is_none() || has_flag);
    let mesh = if checks_mesh { commands::context::mesh_directory(reach)? } else { None };
    let served = match (&arguments.data, &mesh) {
        (Some(data), _) => Some(ServeDirectory::at(data)?),
        (None, Some(mesh)) => Some(ServeDirectory::at(mesh)?).filter(|dir| files::exists(&dir.state())),
        (None, None) => None,
    };
    if let Some(dir) = served {
        targets::serve_directory(&host, &dir, arguments.data.is_none(), &mut findings).await;
    } else if checks_mesh {
        let access = commands::context::resolve(reach).map_err(|failure| {
            failure.hint(
                "name what to check: --data DIR, --config FILE, --mesh DIR, or --admin and --credentials",
            )
        })?;
        cluster::check(&host, access, None, &mut findings).await;
    }
    Ok(findings)
}

async fn check_issuers(host: &Host, catalog: &Value, findings: &mut Findings) {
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
