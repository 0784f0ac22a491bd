//! `portolan cache`: shows and purges the edges' response caches.

use base::Unit;
use central_api::{CacheResponse, PurgeCacheRequest, routes};

use super::edit::print_change;
use super::requests::warn_of_gaps;
use super::status::amount;
use super::{print_json, with_admin};
use crate::args::cache::CacheCommand;
use crate::confirm::confirm;
use crate::failure::CliResult;
use crate::out::{self, Table};

pub fn run(command: &CacheCommand) -> CliResult {
    match command {
        CacheCommand::Status(report) => with_admin(&report.reach, |admin| async move {
            let response = admin.call(routes::GET_CACHE).await?;
            warn_of_gaps(&response.unresponsive, &[]);
            if report.json {
                return print_json(&response);
            }
            print_status(&response);
            Ok(())
        }),
        CacheCommand::Purge { route, tenant, confirm: ask, report } => {
            with_admin(&report.reach, |admin| async move {
                if route.is_none() && tenant.is_none() {
                    confirm(&format!("Purge every cache of the mesh at {}?", admin.address()), ask.yes)?;
                }
                let request = PurgeCacheRequest { route: route.clone(), tenant: tenant.clone() };
                print_change(&admin.send(routes::PURGE_CACHE, &request).await?, report.json)
            })
        }
    }
}

fn print_status(response: &CacheResponse) {
    if response.routes.is_empty() {
        out::line("no route has a cache; add one with `portolan config edit route NAME cache.ttl_s=300`");
        return;
    }
    let mut routes = Table::new(&["route", "hits", "misses", "bypassed", "saved"]).text_columns(1);
    for row in &response.routes {
        let [hits, misses, bypassed] = [row.hits, row.misses, row.bypassed].map(|count| count.to_string());
        routes.row(vec![
            row.route.to_string(),
            hits,
            misses,
            bypassed,
            amount(Unit::NanoUsd, row.saved.0.into()),
        ]);
    }
    routes.print(0);
    out::line("");
    let mut edges = Table::new(&["edge", "region", "entries", "bytes", "limit"]).text_columns(2);
    for row in &response.edges {
        let [entries, bytes, limit] = [row.entries, row.bytes, row.max_bytes].map(|count| count.to_string());
        edges.row(vec![row.edge.to_string(), row.region.to_string(), entries, bytes, limit]);
    }
    edges.print(0);
}
