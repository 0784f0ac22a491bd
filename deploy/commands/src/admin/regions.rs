//! `portolan regions`: their state, the traffic plan, and orders that move traffic.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::IpAddr;

use central_api::{
    AttentionItem, AttentionKind, AttentionSeverity, LatchRow, RegionsResponse, SiteLatchRequest,
    SiteOrderRequest, SiteReturnRequest, routes,
};
use mesh::join::JoinToken;
use serde::Serialize;
use wire::regions::SiteName;

use super::identities::{JoinLine, JoinTerms, join_line};
use super::{placement, print_json, problems};
use crate::args::ReportArgs;
use crate::args::regions::{AddRegionsArgs, EvacuateArgs, RegionsCommand};
use crate::failure::CliResult;
use crate::out::{self, Table, utc};

const NO_PLAN: &str =
    "no traffic plan yet: models with replicas are planned within ten seconds of their first few requests";

pub fn run(command: RegionsCommand) -> CliResult {
    let evacuate = |route: routes::Route<_, _>, EvacuateArgs { region, seconds, force, report }| {
        send_order(route.at(region), &SiteOrderRequest { for_s: Some(seconds), force }, &report)
    };
    match command {
        RegionsCommand::List(report) => list(&report),
        RegionsCommand::Plan(report) => plan(&report),
        RegionsCommand::Add(options) => add_regions(&options),
        RegionsCommand::Drain(options) => evacuate(routes::DRAIN_SITE, options),
        RegionsCommand::Evacuate(options) => evacuate(routes::SHIFT_SITE, options),
        RegionsCommand::Remove(options) => super::removal::remove_region(&options),
        RegionsCommand::Cordon { region, model, replica, report } => {
            send_order(routes::LATCH_MODEL.at(region), &SiteLatchRequest { model, replica }, &report)
        }
        RegionsCommand::Resume { region, model, report } => {
            return_to_service(&region, &SiteReturnRequest { model }, &report)
        }
    }
}

fn list(report: &ReportArgs) -> CliResult {
    report.run(async |admin| {
        let mut regions = admin.call(routes::GET_REGIONS).await?;
        if report.json {
            return print_json(&regions);
        }
        let mut open = problems::fetch(admin, false).await.map(|list| list.problems).unwrap_or_default();
        open.retain(|item| item.severity != AttentionSeverity::Notice && item.tenant.is_none());
        for (site, row) in regions.sites.iter_mut().filter(|(_site, row)| row.state == "up") {
            if let Some(state) = open.iter().find_map(|item| impaired_state(site, item)) {
                state.clone_into(&mut row.state);
            }
        }
        show(&regions, &[sites_table(&regions), load_table(&regions), headroom_table(&regions)], false)?;
        if let Ok(now) = admin.call(routes::GET_PLACEMENT).await
            && let Some(models) = placement::status::describe_models(&now, placement::status::MAX_ROWS)
        {
            out::raw(&format!("\n{models}"));
        }
        for item in &open {
            out::line("");
            problems::print(item);
        }
        Ok(())
    })
}

/// The state that a problem gives to a site which is in service.
fn impaired_state(site: &SiteName, item: &AttentionItem) -> Option<&'static str> {
    let (name, state) = match (site, item.kind) {
        (SiteName::Provider(name), AttentionKind::ProviderFailing) => (name.as_str(), "failing"),
        (SiteName::Provider(name), AttentionKind::KeySuspended) => (name.as_str(), "degraded"),
        (SiteName::Region(name), AttentionKind::RegionDown) => (name.as_str(), "down"),
        (SiteName::Region(name), AttentionKind::Replica | AttentionKind::Bucket) => {
            (name.as_str(), "degraded")
        }
        _unrelated => return None,
    };
    (item.subject == name).then_some(state)
}

fn plan(report: &ReportArgs) -> CliResult {
    report.run(async |admin| {
        let plan = admin.call(routes::GET_TRAFFIC_PLAN).await?;
        out::report(report.json, &plan, || {
            let shares = |weights: &BTreeMap<SiteName, u16>| {
                join_or_dash(
                    weights.iter().map(|(site, weight)| format!("{site} {}%", f64::from(*weight) / 10.0)),
                )
            };
            let table = Table::of(&plan.rows)
                .column("MODEL", |row| &row.model)
                .column("RESIDENCY", |row| &row.residency)
                .column("FROM", |row| &row.from)
                .column("TO", |row| shares(&row.weights))
                .column("BACKUPS", |row| {
                    let backups: Vec<_> = row
                        .backups
                        .iter()
                        .filter(|(lost, _)| row.weights.contains_key(*lost))
                        .map(|(lost, backup)| format!("without {lost}: {}", shares(backup)))
                        .collect();
                    backups.join("; ")
                })
                .build();
            if table.is_empty() {
                out::line(NO_PLAN);
            } else {
                out::line(format!(
                    "{}\ncomputed {} s ago; edges deviate from the plan when load or health requires it",
                    table.text(0),
                    plan.age_s
                ));
            }
        })
    })
}

fn send_order<Q: Serialize + Sync>(
    route: routes::Route<Q, RegionsResponse>,
    body: &Q,
    report: &ReportArgs,
) -> CliResult {
    report.run(async |admin| {
        let regions = admin.send(route, body).await?;
        show(&regions, &[sites_table(&regions)], report.json)
    })
}

fn return_to_service(site: &SiteName, request: &SiteReturnRequest, report: &ReportArgs) -> CliResult {
    send_order(routes::RETURN_SITE.at(site), request, report)?;
    if let Some(model) = request.model.as_ref().filter(|_| !report.json) {
        out::line(format!(
            "released {model} at {site}; traffic returns gradually, and it is cordoned again if the cause persists"
        ));
    }
    Ok(())
}

fn show(regions: &RegionsResponse, tables: &[Table], as_json: bool) -> CliResult {
    out::report(as_json, regions, || {
        out::raw(
            &tables
                .iter()
                .filter(|table| !table.is_empty())
                .map(|table| table.text(0))
                .collect::<Vec<_>>()
                .join("\n"),
        );
        for (site, outage) in
            regions.sites.iter().flat_map(|(site, row)| row.outages.iter().map(move |outage| (site, outage)))
        {
            out::line(format!(
                "ejected: replica {} of {} at {site}: {}",
                outage.replica,
                outage.model,
                outage.reason.as_deref().unwrap_or("has been failing for a long time")
            ));
        }
        for (site, row) in &regions.sites {
            for found in row.discovered.iter().filter(|found| !found.addresses.is_empty()) {
                out::line(format!(
                    "from DNS: replica {} of {} at {site}: {}",
                    found.replica,
                    found.model,
                    found.addresses.join(", ")
                ));
            }
            row.problems.iter().for_each(|problem| out::line(format!("problem at {site}: {problem}")));
        }
        for LatchRow { latch, cause, since } in &regions.latches {
            out::line(format!(
                "cordoned: {latch} ({cause}, {}), until `portolan regions resume {} --model {}`",
                utc(*since),
                latch.site,
                latch.model
            ));
        }
    })
}

fn sites_table(regions: &RegionsResponse) -> Table {
    Table::of(&regions.sites)
        .column("REGION", |(site, _)| site)
        .column("STATE", |(_, row)| &row.state)
        .column("ORDER ENDS", |(_, row)| {
            let ends = row.order_ends_s.map(|s| format!("in {}:{:02}:{:02}", s / 3_600, s / 60 % 60, s % 60));
            join_or_dash(ends)
        })
        .column("EDGES", |(_, row)| join_or_dash(&row.edges))
        .column("UNREACHABLE FROM", |(_, row)| join_or_dash(&row.silent_at))
        .column("ROUND TRIPS", |(_, row)| {
            let rtts = row.rtts_us.iter().map(|(to, us)| format!("{to} {} ms", us.div_ceil(1_000)));
            join_or_dash(rtts)
        })
        .build()
}

fn load_table(regions: &RegionsResponse) -> Table {
    Table::of(
        regions.models.iter().flat_map(|(model, pool)| pool.regions.iter().map(move |one| (model, one))),
    )
    .column("MODEL", |(model, (_, _))| model)
    .column("REGION", |(_, (region, _))| region)
    .column("READY", |(_, (_, row))| format!("{}/{}", join_or_dash(row.ready), row.replicas))
    .column("CALLS", |(_, (_, row))| join_or_dash(row.calls))
    .column("WAIT MS", |(_, (_, row))| join_or_dash(row.wait_ms))
    .column("MEMORY %", |(_, (_, row))| join_or_dash(row.memory_percent))
    .column("CAPACITY", |(_, (_, row))| join_or_dash(row.capacity))
    .column("SUSPECTED BY", |(_, (_, row))| {
        let doubts = row.doubts.iter().map(|(edge, status)| format!("{edge} ({})", status.as_str()));
        join_or_dash(doubts)
    })
    .build()
}

fn headroom_table(regions: &RegionsResponse) -> Table {
    let spare = |spare: Option<i64>| {
        join_or_dash(
            spare.map(|spare| if spare < 0 { format!("{spare} DEFICIT") } else { spare.to_string() }),
        )
    };
    Table::of(regions.models.iter().filter(|(_, row)| row.demand.is_some()))
        .column("MODEL", |(model, _)| model)
        .column("DEMAND (TOKENS/S)", |(_, row)| join_or_dash(row.demand))
        .column("HEADROOM", |(_, row)| spare(row.headroom))
        .column("N-1 HEADROOM", |(_, row)| spare(row.headroom_after_loss))
        .column("WORST LOSS", |(_, row)| join_or_dash(&row.worst_loss))
        .build()
}

/// Joins items into one cell; a dash if there are none.
pub(crate) fn join_or_dash(items: impl IntoIterator<Item = impl Display>) -> String {
    items
        .into_iter()
        .map(|item| item.to_string())
        .reduce(|all, one| format!("{all}, {one}"))
        .unwrap_or_else(|| "-".to_owned())
}

fn add_regions(options: &AddRegionsArgs) -> CliResult {
    let terms = JoinTerms { edge_only: options.edge_only, uses: options.uses, ttl_s: options.ttl };
    options.report.run(async |admin| {
        let mut lines = Vec::new();
        for region in &options.regions {
            lines.push(join_line(admin, region, terms).await?);
        }
        if lines.iter().any(has_only_loopback) {
            out::stderr_line(
                "warning: the mesh has only a loopback address, which other machines cannot reach; start \
                 `portolan serve` again with --advertise ADDRESS, and repeat this command",
            );
        }
        out::report(options.report.json, &lines, || {
            for JoinLine { region, command, expires, .. } in &lines {
                out::stderr_line(format_args!(
                    "Run this on the machine in {region} before {}:",
                    utc(*expires)
                ));
                out::line(command);
            }
            if !options.edge_only {
                out::stderr_line("A token works once, and gives full control of the mesh. Keep it secret.");
            }
        })
    })
}

fn has_only_loopback(line: &JoinLine) -> bool {
    let is_loopback =
        |host: &str| host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    let token = line.token.parse::<JoinToken>().ok();
    let invitation = token.as_ref().and_then(JoinToken::machine);
    invitation.is_some_and(|invitation| invitation.members.iter().all(|(host, _port)| is_loopback(host)))
}
