//! `portolan status`: problems, nodes and links, epochs, models, budgets.

mod summary;

use std::collections::BTreeMap;

use base::{Amount, Name, NanoUsd, Unit, WallMs, WindowId};
use central_api::{
    AttentionItem, BudgetRow, CertificateRow, EdgeRow, KeyRow, LinkRow, MemberRow, ModelRow,
    RegisteredReplicaRow, SiteRow, StatusFeedRow, StatusResponse, VerificationRow, routes, status_name,
};
use serde::Serialize;
use wire::regions::SiteName;

use super::problems;
use crate::client::AdminClient;
use crate::failure::CliResult;
use crate::out::{self, Table, utc};
use summary::OmittedRows;

/// More domains than this are only counted.
const MAX_DOMAINS_SHOWN: usize = 3;

/// The output of `status --json`.
#[derive(Serialize)]
struct StatusReport<'a> {
    #[serde(flatten)]
    status: &'a StatusResponse,
    drains: Vec<Drain<'a>>,
    /// The past week's problems, with `--history`.
    #[serde(skip_serializing_if = "Option::is_none")]
    closed: Option<&'a [AttentionItem]>,
}

/// A site that an operator has taken out of service.
#[derive(Serialize)]
struct Drain<'a> {
    site: &'a SiteName,
    ends_in_s: u64,
}

pub async fn show(admin: &AdminClient, as_json: bool, all: bool, history: bool) -> CliResult {
    let mut status = admin.call(routes::GET_STATUS).await?;
    let sites = admin.call(routes::GET_REGIONS).await.map(|all| all.sites).unwrap_or_default();
    let list = problems::fetch(admin, history).await?;
    status.problems.clone_from(&list.problems);
    let closed = history.then_some(list.closed.as_slice());
    if as_json {
        return super::print_json(&StatusReport { status: &status, drains: drains(&sites), closed });
    }
    problems::print_open(&list);
    if closed.is_some_and(<[AttentionItem]>::is_empty) {
        out::line("no problem closed in the past week");
    }
    list.closed.iter().for_each(problems::print);
    out::line("");
    print_state(status, &sites, all);
    Ok(())
}

fn print_state(mut status: StatusResponse, sites: &BTreeMap<SiteName, SiteRow>, all: bool) {
    let leader = status.leader.as_ref().map_or("none", Name::as_str);
    // The nodes inside one healthy, upgraded `portolan serve` need no attention.
    let is_brief = !all
        && status.members.len() == 1
        && status.level == base::level::NEWEST_LEVEL
        && matches!(status.edges.as_slice(), [edge] if is_serving_alone(edge));
    if is_brief {
        out::line(format_args!("the gateway is serving version {} of its configuration", status.epoch));
    } else {
        out::line(format_args!(
            "mesh {}: epoch {}, leader {leader}, term {}, level {} (reported by {})",
            status.mesh, status.epoch, status.term, status.level, status.node
        ));
    }
    if !status.awaited_edges.is_empty() {
        let names: Vec<&str> = status.awaited_edges.iter().map(Name::as_str).collect();
        out::line(format_args!(
            "era {}: strict budgets grant no credit until these edges attach or are declared lost (`portolan budgets leases lost`): {}",
            status.era,
            names.join(", ")
        ));
    }
    for Drain { site, ends_in_s } in drains(sites) {
        let minutes = ends_in_s.div_ceil(60);
        out::line(format_args!(
            "{site} is drained for {minutes} min more, or until `portolan regions resume {site}`"
        ));
    }
    let summary = if all { OmittedRows::default() } else { OmittedRows::shorten(&mut status) };
    if !is_brief {
        section("central", &members_table(&status.members, status.leader.as_ref()));
        section("edges", &edges_table(&status.edges, sites));
    }
    section(
        "missing tokenizers (byte counts are used as upper bounds for their models)",
        &tokenizers_table(&status.edges),
    );
    if !is_brief && !summary.omits_links {
        section("links", &links_table(&status));
    }
    section("listener certificates", &certificates_table(&status.certificates));
    section("models", &models_table(&status.models));
    section("registered replicas", &registered_table(&status.registered_replicas));
    section("verification", &verification_table(&status.verifications));
    section("status feeds", &feeds_table(&status.status_feeds));
    let omitted: &[&str] = if is_brief { &super::budgets::LEASE_COLUMNS } else { &[] };
    section("budgets", &budgets_table(&status.budgets).without(omitted));
    section("provider keys", &keys_table(&status.keys, &status.problems));
    section("provider keys, per model", &key_models_table(&status.keys));
    out::raw(&summary.text());
}

fn drains(sites: &BTreeMap<SiteName, SiteRow>) -> Vec<Drain<'_>> {
    let drained = sites.iter().filter(|(_site, row)| matches!(row.state.as_str(), "draining" | "out"));
    drained.filter_map(|(site, row)| Some(Drain { site, ends_in_s: row.order_ends_s? })).collect()
}

fn is_serving_alone(edge: &EdgeRow) -> bool {
    let is_of_serve =
        crate::gateway::directory::node_name(base::Role::Edge).is_ok_and(|name| name == edge.name);
    is_of_serve && edge.attached_to.is_some() && !edge.left && !edge.draining
}

fn section(name: &str, table: &Table) {
    if !table.is_empty() {
        out::line("");
        out::styled_line(out::style::HEADING, name);
        table.print(2);
    }
}

pub(crate) fn members_table(members: &[MemberRow], leader: Option<&Name>) -> Table {
    Table::of(members)
        .column("id", |member| &member.id)
        .column("node", |member| &member.name)
        .column("region", |member| &member.region)
        .column("address", |member| &member.mesh)
        .column("role", |member| match (Some(&member.name) == leader, member.voter) {
            (true, _voter) => "leader",
            (false, true) => "voter",
            (false, false) => "learner",
        })
        .column("reachable", |member| yes_no(member.reachable))
        .column("epoch", |member| or_dash(member.epoch))
        .column("applied", |member| or_dash(member.applied))
        .column("edges", |member| or_dash(member.sessions))
        .build()
}

fn edges_table(edges: &[EdgeRow], sites: &BTreeMap<SiteName, SiteRow>) -> Table {
    Table::of(edges)
        .column("node", |edge| &edge.name)
        .column("region", |edge| &edge.region)
        .column("address", |edge| &edge.mesh)
        .column("state", |edge| {
            // An edge serves and reports without a session, as when central has no majority.
            let is_reporting = sites.values().any(|row| row.edges.contains(&edge.name));
            match (edge.left, &edge.attached_to, edge.draining) {
                (true, _attached, _draining) => "left",
                (false, None, _draining) if edge.expired => "expired",
                (false, None, _draining) if is_reporting => "running",
                (false, None, _draining) => "unavailable",
                (false, Some(_central), true) => "draining",
                (false, Some(_central), false) => "serving",
            }
        })
        .column("attached to", |edge| or_dash(edge.attached_to.as_ref()))
        .column("epoch", |edge| or_dash(edge.epoch))
        .column("requests", |edge| or_dash(edge.in_flight))
        .column("build", |edge| &edge.build)
        .build()
}

fn tokenizers_table(edges: &[EdgeRow]) -> Table {
    let missing = edges.iter().flat_map(|edge| edge.missing_tokenizers.iter().map(move |of| (edge, of)));
    Table::of(missing)
        .column("tokenizer", |(_, of)| &of.name)
        .column("edge", |(edge, _)| &edge.name)
        .column("error", |(_, of)| &of.why)
        .column("hint", |(_, of)| &of.mend)
        .build()
}

/// Round-trip times, with one row per measuring node and one column per peer.
fn links_table(status: &StatusResponse) -> Table {
    let members = status.members.iter().map(|member| (&member.name, &member.links));
    let edges = status.edges.iter().map(|edge| (&edge.name, &edge.links));
    let all: Vec<(&Name, &Vec<LinkRow>)> = members.chain(edges).collect();
    let mut to: Vec<&Name> =
        all.iter().flat_map(|(_from, links)| links.iter().map(|link| &link.to)).collect();
    to.sort_unstable();
    to.dedup();
    let heading: Vec<&str> = ["from"].into_iter().chain(to.iter().map(|name| name.as_str())).collect();
    let mut table = Table::new(&heading);
    for (from, links) in all.into_iter().filter(|(_from, links)| !links.is_empty()) {
        let rtt = |name: &Name| {
            let link = links.iter().find(|link| link.to == *name);
            link.map_or_else(String::new, |link| format!("{:.1} ms", f64::from(link.rtt_us) / 1_000.0))
        };
        let row = [from.to_string()].into_iter().chain(to.iter().map(|name| rtt(name)));
        table.row(row.collect());
    }
    table
}

fn models_table(models: &[ModelRow]) -> Table {
    Table::of(models)
        .column("model", |model| &model.name)
        .column("replicas", |model| {
            let replicas = model.replicas.iter().map(|(region, count)| format!("{region} {count}"));
            let replicas =
                replicas.chain((model.placed && model.replicas.is_empty()).then(|| "0 (placed)".to_owned()));
            replicas.collect::<Vec<_>>().join(", ")
        })
        .column("provider", |model| or_dash(model.provider.as_ref()))
        .column("context", |model| or_dash(model.context.map(|tokens| tokens.0)))
        .column("priced", |model| yes_no(model.priced))
        .build()
}

/// One row per key and central node: each node knows a key's state only from its own calls.
fn keys_table(keys: &[KeyRow], open: &[AttentionItem]) -> Table {
    let mut rows: Vec<_> = keys.iter().collect();
    rows.sort_by_key(|row| (&row.provider, &row.key, &row.node));
    Table::of(rows)
        .column("provider", |row| &row.provider)
        .column("key", |row| &row.key)
        .column("node", |row| &row.node)
        .column("weight", |row| &row.weight)
        .column("requests", |row| &row.outstanding)
        .column("state", |row| {
            let is_failing =
                row.suspended_ms.or(row.paced_ms).is_none() && problems::is_failing(open, &row.provider);
            if is_failing { "failing".to_owned() } else { key_state(row.suspended_ms, row.paced_ms, "paced") }
        })
        .build()
}

/// Per-model state of provider keys: suspension for that model, and remaining rate limits.
fn key_models_table(keys: &[KeyRow]) -> Table {
    let mut rows: Vec<_> = keys.iter().flat_map(|key| key.models.iter().map(move |of| (key, of))).collect();
    rows.sort_by_key(|(key, of)| (&key.provider, &key.key, &of.model, &key.node));
    Table::of(rows)
        .column("provider", |(key, _)| &key.provider)
        .column("key", |(key, _)| &key.key)
        .column("node", |(key, _)| &key.node)
        .column("model", |(_, of)| &of.model)
        .column("requests left", |(_, of)| or_dash(of.requests_left))
        .column("tokens left", |(_, of)| or_dash(of.tokens_left))
        .column("state", |(_, of)| key_state(of.suspended_ms, of.spent_ms, "rate limited"))
        .build()
}

fn key_state(suspended_ms: Option<u64>, waits_ms: Option<u64>, label: &str) -> String {
    let seconds = |ms: u64| format!("{} s", ms.div_ceil(1_000));
    match (suspended_ms, waits_ms) {
        (Some(0), _waits) => "suspended; the next request probes it".to_owned(),
        (Some(ms), _waits) => format!("suspended for {}", seconds(ms)),
        (None, Some(ms)) => format!("{label} for {}", seconds(ms)),
        (None, None) => "serving".to_owned(),
    }
}

/// A budget's window, as configuration files spell it.
fn window_name(window: wire::catalog::Window) -> String {
    if let wire::catalog::Window::Rolling { seconds } = window {
        return format!("rolling {seconds}s");
    }
    format!("{window:?}").to_lowercase()
}

fn budgets_table(budgets: &[BudgetRow]) -> Table {
    Table::of(budgets)
        .column("budget", |budget| &budget.name)
        .column("scope", |budget| &budget.scope)
        .column("window", |budget| window_name(budget.window))
        .column("limit", |budget| {
            budget.total_limit.map_or_else(
                || rounded_amount(budget.unit, budget.limit),
                |total| format!("{} in all", rounded_amount(budget.unit, total)),
            )
        })
        .column("spent", |budget| rounded_amount(budget.unit, budget.spent))
        .column("at edges", |budget| rounded_amount(budget.unit, budget.held.saturating_sub(budget.reserved)))
        .column("remaining", |budget| rounded_amount(budget.unit, budget.unspent.unwrap_or(budget.left)))
        .column("reserved", |budget| rounded_amount(budget.unit, budget.reserved))
        .build()
}

/// Formats an amount. Money is rounded to cents, or to two digits below ten cents.
fn rounded_amount(unit: Unit, value: Amount) -> String {
    let value = u128::from(value.0);
    const CENT_EXPONENT: u32 = 7;
    let exponent = value.checked_ilog10().unwrap_or(0).saturating_sub(1).min(CENT_EXPONENT);
    let step = if unit == Unit::NanoUsd { 10_u128.pow(exponent) } else { 1 };
    wide_amount(unit, (value + step / 2) / step * step)
}

/// Formats an amount exactly, with its unit.
pub fn amount(unit: Unit, value: Amount) -> String {
    wide_amount(unit, value.0.into())
}

/// Formats money exactly.
pub fn dollars(value: NanoUsd) -> String {
    wide_amount(Unit::NanoUsd, value.0.into())
}

/// As [`amount`], for a sum of amounts.
pub fn wide_amount(unit: Unit, value: u128) -> String {
    match unit {
        Unit::NanoUsd => {
            let nano = format!("{:09}", value % 1_000_000_000);
            let fraction = nano.trim_end_matches('0');
            format!("${}.{fraction:0<2}", value / 1_000_000_000)
        }
        Unit::Tokens => format!("{value} tokens"),
        Unit::InputTokens => format!("{value} input tokens"),
        Unit::OutputTokens => format!("{value} output tokens"),
        Unit::Requests => format!("{value} calls"),
    }
}

/// Formats a budget window by its start time.
pub fn window(window: WindowId) -> String {
    if window.0 == 0 { "total".to_owned() } else { format!("from {}", utc(WallMs::from_millis(window.0))) }
}

pub(crate) fn yes_no(value: bool) -> String {
    if value { "yes" } else { "no" }.to_owned()
}

fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

fn certificates_table(certificates: &[CertificateRow]) -> Table {
    let date = |at: Option<WallMs>| or_dash(at.map(utc));
    Table::of(certificates)
        .column("certificate", |row| &row.name)
        .column("domains", |row| {
            let mut domains: Vec<String> = row.domains.iter().take(MAX_DOMAINS_SHOWN).cloned().collect();
            if row.domains.len() > domains.len() {
                domains.push(format!("{} more", row.domains.len() - domains.len()));
            }
            domains.join(", ")
        })
        .column("state", |row| &row.state)
        .column("expires", |row| date(row.expires))
        .column("next order", |row| date(row.next_order))
        .column("error", |row| or_dash(row.error.as_ref()))
        .build()
}

fn registered_table(replicas: &[RegisteredReplicaRow]) -> Table {
    let or_dash = |text: String| if text.is_empty() { "-".to_owned() } else { text };
    let pairs = |all: &BTreeMap<String, String>| {
        or_dash(all.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(", "))
    };
    Table::of(replicas)
        .column("model", |replica| &replica.model)
        .column("replica", |replica| &replica.name)
        .column("region", |replica| &replica.region)
        .column("url", |replica| &replica.url)
        .column("version", |replica| or_dash(replica.version.clone()))
        .column("weight", |replica| {
            format!("{}{}", replica.weight, if replica.standby { ", standby" } else { "" })
        })
        .column("tags", |replica| pairs(&replica.tags))
        .column("resources", |replica| pairs(&replica.resources))
        .column("token", |replica| &replica.token)
        .column("since", |replica| utc(replica.since))
        .build()
}

fn verification_table(models: &[VerificationRow]) -> Table {
    Table::of(models)
        .column("model", |row| &row.model)
        .column("required", |row| yes_no(row.required))
        .column("blocked", |row| yes_no(row.blocked))
        .column("result", |row| or_dash(row.status.map(status_name)))
        .column("verified", |row| date(row.at))
        .column("next", |row| {
            let next = row.next.map(|at| if at == WallMs::default() { "now".to_owned() } else { utc(at) });
            or_dash(next)
        })
        .column("problem", |row| {
            or_dash(row.problems.first().map(|first| format!("{}: {}", first.check.as_str(), first.detail)))
        })
        .build()
}

fn feeds_table(feeds: &[StatusFeedRow]) -> Table {
    Table::of(feeds)
        .column("provider", |row| &row.provider)
        .column("outage", |row| {
            let none = if row.since.is_some() && row.error.is_none() { "none" } else { "unknown" };
            row.outage.clone().unwrap_or_else(|| none.to_owned())
        })
        .column("since", |row| date(row.since))
        .column("feed error", |row| or_dash(row.error.as_ref()))
        .build()
}

fn date(at: Option<WallMs>) -> String {
    or_dash(at.map(utc))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_are_exact() {
        assert_eq!(wide_amount(Unit::NanoUsd, 1_000_000_000), "$1.00");
        assert_eq!(wide_amount(Unit::NanoUsd, 12_500_000_001), "$12.500000001");
        assert_eq!(wide_amount(Unit::NanoUsd, 0), "$0.00");
        assert_eq!(wide_amount(Unit::Tokens, 7), "7 tokens");
    }

    #[test]
    fn only_money_is_rounded_and_never_to_zero() {
        let shown = [2_499_999_999, 3_149_000, 1, 0].map(|nano| rounded_amount(Unit::NanoUsd, Amount(nano)));
        assert_eq!(shown, ["$2.50", "$0.0031", "$0.000000001", "$0.00"]);
        assert_eq!(rounded_amount(Unit::Tokens, Amount(12_345)), "12345 tokens");
    }

    #[test]
    fn windows_are_spelled_as_in_files() {
        let windows = [wire::catalog::Window::Month, wire::catalog::Window::Rolling { seconds: 60 }];
        assert_eq!(windows.map(window_name), ["month", "rolling 60s"]);
    }

    #[test]
    fn instants_are_dates_in_utc() {
        assert_eq!(utc(WallMs::from_millis(1_796_012_710_788)), "2026-11-30 04:25:10Z");
        assert_eq!(window(WindowId(0)), "total");
    }
}
