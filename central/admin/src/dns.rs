//! The admin handler that collects the state of GeoDNS from the edges.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::extract::State;
use central_api::{DnsEdgeRow, DnsRecordRow, DnsResponse, routes};
use central_core::ReplicatedState;
use central_core::access::Permission::ReadMesh;
use central_services::acme;
use futures_util::StreamExt as _;
use http::StatusCode;
use wire::control::NodeAddr;
use wire::dns::DnsReport;
use wire::edge_query::EdgeQuery;
use wire::exchange::EDGE_QUERY;

use super::http::routes::RouteTable;
use super::{ApiResult, Json, SharedState};

/// An edge replies from memory.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

type Reports = BTreeMap<NodeAddr, DnsReport>;

pub(super) fn routes(table: &mut RouteTable) {
    table.add(routes::GET_DNS, status, ReadMesh).status(StatusCode::CONFLICT);
}

async fn status(State(admin): SharedState) -> ApiResult<DnsResponse> {
    let _permit = admin.queries.begin()?;
    let mut response = DnsResponse::default();
    let mut reports = Reports::new();
    let query = EdgeQuery::Dns;
    let mut replies = admin.queries.fan_out_unless_silent::<DnsReport>(
        admin.queries.edge_nodes(),
        &EDGE_QUERY,
        &query,
        QUERY_TIMEOUT,
    );
    while let Some((node, reply)) = replies.next().await {
        match reply {
            Some(report) => drop(reports.insert(node, report)),
            None => response.unresponsive.push(node.name),
        }
    }
    response.unresponsive.sort();
    response.edges = reports.iter().map(|(node, report)| edge_row(node, report, &reports)).collect();
    response.problems = reports.values().flat_map(|report| &report.problems).cloned().collect();
    let catalog = admin.consensus.read(ReplicatedState::shared_catalog);
    if let Some(zone) = catalog.dns_zones.values().next() {
        let port = if zone.https_port == 443 { String::new() } else { format!(":{}", zone.https_port) };
        let certificates =
            acme::status_rows(&admin.consensus.read(ReplicatedState::acme), admin.consensus.wall());
        response.domain = Some(zone.domain.clone());
        response.url = Some(format!("https://{}{port}", zone.api_name()));
        response.records = records(&zone.domain, &reports);
        response.certificate = certificates.into_iter().find(|row| row.name == zone.name);
    }
    let mut servers =
        reports.values().filter(|report| report.announcement.serves_dns).map(|report| &report.name_servers);
    let first = servers.next();
    response.settled = servers.all(|other| Some(other) == first)
        && reports.values().all(|report| report.domain == response.domain);
    Ok(Json(response))
}

fn edge_row(node: &NodeAddr, report: &DnsReport, all: &Reports) -> DnsEdgeRow {
    let servers =
        all.iter().filter(|(_, server)| server.answers.as_ref().is_some_and(|up| up.contains(&node.name)));
    DnsEdgeRow {
        edge: node.name.clone(),
        region: node.region.clone(),
        addresses: report.announcement.addresses().map(|address| address.to_string()).collect(),
        name_server: report.answers.is_some(),
        https: report.announcement.serves_https,
        answered_by: servers.map(|(server, _)| server.name.clone()).collect(),
    }
}

fn records(domain: &str, reports: &Reports) -> Vec<DnsRecordRow> {
    let current = reports.values().filter(|report| report.domain.as_deref() == Some(domain));
    let servers: BTreeMap<_, _> = current.flat_map(|report| &report.name_servers).collect();
    let row = |name: &str, kind: &str, value: &str| DnsRecordRow {
        name: name.to_owned(),
        kind: kind.to_owned(),
        value: value.to_owned(),
    };
    let mut rows: Vec<_> = servers.keys().map(|server| row(domain, "NS", server)).collect();
    for (server, addresses) in servers {
        for address in addresses {
            rows.push(row(server, if address.is_ipv4() { "A" } else { "AAAA" }, &address.to_string()));
        }
    }
    rows
}
