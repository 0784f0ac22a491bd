//! `portolan cache`: shows and purges the edges' response caches.

use central_api::{CacheResponse, PurgeCacheRequest, routes};

use super::edit::print_change;
use super::requests::warn_of_gaps;
use super::status::dollars;
use crate::args::CacheCommand;
use crate::confirm::confirm;
use crate::failure::CliResult;
use crate::out::{self, Table};

pub fn run(command: &CacheCommand) -> CliResult {
    match command {
        CacheCommand::Status(report) => report.run(async |admin| {
            let response = admin.call(routes::GET_CACHE).await?;
            warn_of_gaps(&response.unresponsive, &[]);
            out::report(report.json, &response, || print_status(&response))
        }),
        CacheCommand::Purge { route, tenant, confirm: ask, report } => report.run(async |admin| {
            if route.is_none() && tenant.is_none() {
                confirm(&format!("Purge every cache of the mesh at {}?", admin.address()), ask.yes)?;
            }
            let request = PurgeCacheRequest { route: route.clone(), tenant: tenant.clone() };
            print_change(&admin.send(routes::PURGE_CACHE, &request).await?, report.json)
        }),
    }
}

fn print_status(response: &CacheResponse) {
    if response.routes.is_empty() {
        out::line("no route has a cache; add one with `portolan config edit route NAME cache.ttl_s=300`");
        return;
    }
    Table::of(&response.routes)
        .column("route", |row| &row.route)
        .column("hits", |row| row.hits)
        .column("misses", |row| row.misses)
        .column("bypassed", |row| row.bypassed)
        .column("saved", |row| dollars(row.saved))
        .build()
        .print(0);
    out::line("");
    Table::of(&response.edges)
        .column("edge", |row| &row.edge)
        .column("region", |row| &row.region)
        .column("entries", |row| row.entries)
        .column("bytes", |row| row.bytes)
        .column("limit", |row| row.max_bytes)
        .build()
        .print(0);
}
