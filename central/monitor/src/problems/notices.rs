//! Standing advice: settings that probably do not do what was intended, and resources that will run short.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::time::Duration;

use base::disk::DiskOutlook;
use base::{Name, RegionName};
use central_api::{AttentionKind, WebhookRow};
use central_core::usage_store::StorePhase;
use central_services::usage::members::StoreReport;
use wire::catalog::{Catalog, ProviderKey, Replica, Tenant};

use super::finding::{Component, Finding, joined};
use super::nodes::RESTART_TIME;
use crate::live::MeshSnapshot;
use crate::live::checks::MemberCheck;

/// A disk that fills within fewer days gets a notice.
const DISK_DAYS: f64 = 14.0;
/// How long that forecast must hold. A new node makes one from 30 s of writes.
const DISK_TREND_TIME: Duration = Duration::from_secs(120);
/// A lower limit of open files allows fewer than 8,192 streams.
const LOW_OPEN_FILES: u64 = 16_384;
/// The errors of a clock that get a notice. A larger one is a problem.
const SKEW_MS: std::ops::Range<u64> = 2_000..60_000;
/// Maximum number of tenants that get a notice about their content log.
const MAX_CONTENT_LOGS: usize = 10;

pub(super) fn find(mesh: &MeshSnapshot) -> Vec<Finding> {
    let served: BTreeSet<&RegionName> = mesh.edges.values().map(|edge| &edge.region).collect();
    let rules = [no_edge, even_voters, single_relay, limits_per_edge, reserved_credit, migration];
    let mut findings: Vec<_> = rules.into_iter().filter_map(|rule| rule(mesh)).collect();
    findings.extend(served.iter().filter_map(|region| unshared_objects(mesh, region)));
    let gaps = mesh.catalog.tenants.values().filter_map(|tenant| content_log_gap(tenant, &served));
    findings.extend(gaps.take(MAX_CONTENT_LOGS));
    findings.extend(mesh.setup.webhooks.iter().filter_map(webhook));
    if let Some(check) = &mesh.checks.members {
        findings.extend(edges(check));
        findings.extend(check.stores.iter().flat_map(|(member, report)| store(member, report)));
        findings.extend(check.findings.iter().filter_map(|(member, found)| clock(member, found.skew_ms)));
    }
    findings
}

/// The number of objects that have limits without a scope.
pub fn count_unscoped(catalog: &Catalog) -> u64 {
    let all = catalog
        .tenants
        .values()
        .map(|tenant| tenant.limits)
        .chain(catalog.apps.values().map(|app| app.limits))
        .chain(catalog.keys.values().map(|key| key.limits))
        .chain(catalog.models.values().map(|model| model.limits))
        .chain(catalog.models.values().flat_map(|model| &model.replicas).map(Replica::limits))
        .chain(catalog.providers.values().flat_map(|provider| &provider.keys).map(ProviderKey::limits));
    all.filter(|limits| limits.scope.is_none() && !limits.is_unlimited()).count() as u64
}

/// A notice about a setting. `topic` tells apart those of one subject.
fn advice(topic: &str, subject: &dyn Display, cause: impl Into<String>, effect: &str, fix: &str) -> Finding {
    Finding::new(AttentionKind::Configuration, subject, cause, effect, fix).instance(topic).notice()
}

fn no_edge(mesh: &MeshSnapshot) -> Option<Finding> {
    mesh.edges.is_empty().then(|| {
        let regions = mesh.region_names().into_iter().cloned().map(Component::Region);
        Finding::new(
            AttentionKind::EdgeSilent,
            &mesh.mesh,
            "No edge is running.",
            "Clients get no answer.",
            "Start an edge.",
        )
        .open_after(RESTART_TIME)
        .depends_on(regions.chain([Component::Majority]))
    })
}

fn even_voters(mesh: &MeshSnapshot) -> Option<Finding> {
    let voters = mesh.members.iter().filter(|member| member.is_voter).count();
    (voters > 0 && voters.is_multiple_of(2)).then(|| {
        let cause = format!("Central has {voters} voters.");
        let effect = "They tolerate no more failures than one fewer.";
        advice("voters", &mesh.mesh, cause, effect, "Add a member.").depends_on([Component::Majority])
    })
}

fn single_relay(mesh: &MeshSnapshot) -> Option<Finding> {
    if mesh.members.len() > 1 || mesh.edges.len() <= 1 {
        return None;
    }
    let providers = mesh.catalog.providers.values();
    let relayed = providers.filter(|one| mesh.edges.values().any(|edge| !one.direct.contains(&edge.region)));
    let names = joined(relayed.map(|provider| &provider.name), ", ");
    (!names.is_empty()).then(|| {
        let cause = format!("Edges reach these providers only through the one central node: {names}.");
        let fix = "Add two central nodes, or list the edges' regions in each provider's `direct`.";
        advice("relay", &mesh.mesh, cause, "Their requests fail whenever that node is down.", fix)
    })
}

fn limits_per_edge(mesh: &MeshSnapshot) -> Option<Finding> {
    if !mesh.setup.has_limits_per_edge || (mesh.members.len() <= 1 && mesh.edges.len() <= 1) {
        return None;
    }
    let unscoped = count_unscoped(&mesh.catalog);
    let cause = format!("Some limits count per edge; objects whose limits have no scope: {unscoped}.");
    let fix = "Give each limit a scope, or run `portolan nodes limits --default shared`.";
    (unscoped > 0).then(|| advice("limits", &mesh.mesh, cause, "Each further edge raises them.", fix))
}

fn reserved_credit(mesh: &MeshSnapshot) -> Option<Finding> {
    let budgets = &mesh.spend.reserved_budgets;
    let cause = format!(
        "Budgets with over 5 % reserved for lost edges: {}, such as {}.",
        budgets.len(),
        budgets.first()?
    );
    let fix = "For an edge that is destroyed, find its life, and run `portolan budgets leases lost EDGE --life LIFE --refund --reason WHY`.";
    let finding = advice("reserved", &mesh.mesh, cause, "Clients cannot spend that credit.", fix);
    Some(finding.command("budgets leases").depends_on([Component::Majority]))
}

fn migration(mesh: &MeshSnapshot) -> Option<Finding> {
    let (cause, fix) = match (mesh.setup.store_phase, mesh.setup.has_clickhouse_store) {
        (StorePhase::Embedded, true) => (
            "ClickHouse is configured as the store, but usage is still in SQLite.",
            "Run `portolan usage store migrate`.",
        ),
        (StorePhase::Requested | StorePhase::Migrating, false) => (
            "A migration to ClickHouse has begun, but this node is not set up for it.",
            "Set `store` in [usage] of every central.toml, or run `portolan usage store cancel`.",
        ),
        _consistent => return None,
    };
    Some(advice("store", &mesh.node, cause, "Reports come from SQLite.", fix))
}

fn unshared_objects(mesh: &MeshSnapshot, region: &RegionName) -> Option<Finding> {
    let reports = mesh.current_in(region);
    let buckets: BTreeSet<Option<&str>> =
        reports.iter().map(|edge| edge.latest.bucket.as_ref().map(|bucket| bucket.url.as_str())).collect();
    let cause = if buckets.len() > 1 {
        let list = joined(buckets.iter().map(|url| url.unwrap_or("none")), ", ");
        format!("The edges of {region} have different buckets: {list}.")
    } else if reports.len() > 1 && buckets.contains(&None) {
        format!("The {} edges of {region} have no bucket.", reports.len())
    } else {
        return None;
    };
    let effect = "Stored responses, files and batches can be lost with their edge.";
    let fix = "Give them all the same `[bucket]`; see docs/operate/stored-objects.md.";
    Some(advice("bucket", region, cause, effect, fix))
}

fn content_log_gap(tenant: &Tenant, served: &BTreeSet<&RegionName>) -> Option<Finding> {
    let logged = &tenant.policy.content_log.as_ref()?.regions;
    let mut missing = served.clone();
    missing.retain(|region| !logged.contains(region) && tenant.steering.residency.allows(*region));
    (!missing.is_empty()).then(|| {
        let name = &tenant.name;
        let cause = format!(
            "The content log of tenant {name} leaves out its requests in {}.",
            joined(&missing, ", ")
        );
        let all = joined(logged.iter().chain(missing.iter().copied()), ",");
        let fix = format!("To log them, run `portolan tenants edit {name} --log-content {all}`.");
        advice("content log", name, cause, "Those requests are served, but not logged.", &fix)
    })
}

/// A failure is more than advice, because its receiver learns of no other problem.
fn webhook(row: &WebhookRow) -> Option<Finding> {
    let WebhookRow { name, pending, lost, failure, .. } = row;
    if let (Some(why), Some(count @ 1..)) = (failure, *pending) {
        let cause = format!("Webhook {name} fails; pending events: {count}.");
        let effect = "Its events are retried for seven days.";
        let finding = Finding::new(
            AttentionKind::IntegrationUnusable,
            name,
            cause,
            effect,
            "Correct its settings or its receiver.",
        );
        return Some(finding.instance("webhook").evidence(why).command("config webhooks list"));
    }
    (*lost > 0).then(|| {
        let cause = format!("Events that expired before webhook {name} received them: {lost}.");
        advice("lost events", name, cause, "They are not sent again.", "See the last events.")
            .command("config webhooks list")
    })
}

fn edges(check: &MemberCheck) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut counters = BTreeMap::new();
    for (edge, health) in &check.edges {
        counters.extend(health.unknown_counters.iter().cloned());
        findings.extend(filling_disk(edge, health.disk, "Add or free space."));
        if let Some(limit) = health.open_files.filter(|limit| *limit < LOW_OPEN_FILES) {
            let cause = format!("{edge} has a hard limit of {limit} open files.");
            let effect = format!("That is enough for about {} streams.", limit / 2);
            let fix = "Raise it to 65536 or more: `LimitNOFILE=` in a systemd unit, or `--ulimit nofile=` for a container.";
            findings.push(advice("open files", edge, cause, &effect, fix));
        }
    }
    for (counter, model) in counters {
        let cause = format!("Model {model} reports the unknown usage counter `{counter}`.");
        let fix = "If the provider bills for it, cover it with the price's `call` fee or `reported_cost`, and look for a newer release.";
        findings.push(advice(&counter, &model, cause, "It has no rate, so costs may be too low.", fix));
    }
    for (edge, missing) in &check.missing_tokenizers {
        let cause = format!("{edge} lacks the tokenizer {}.", missing.name);
        let effect = "It counts bytes as an upper bound of tokens.";
        findings.push(advice(&missing.name, edge, cause, effect, &missing.hint).evidence(&missing.error));
    }
    findings
}

fn store(member: &Name, report: &StoreReport) -> Vec<Finding> {
    let used = report.disk.map_or(0, |disk| disk.size_bytes.saturating_sub(disk.free_bytes));
    let fix = if report.bytes.is_some_and(|bytes| bytes < used / 100) {
        "Add or free space: the usage store takes under 1 % of what is used."
    } else {
        "Add or free space, or lower `max_mib` in [usage]."
    };
    let mut findings = Vec::from_iter(filling_disk(member, report.disk, fix));
    let oversized = |state: &str, fix: &str| {
        storage(
            "size",
            member,
            format!("The usage store of {member} has {state}."),
            "It can fill the disk.",
            fix,
        )
    };
    match (report.bytes, report.limit) {
        (Some(_bytes), None) => findings.push(oversized(
            "no limit of size",
            "Set `max_mib` in [usage] to about 70 % of the disk; the totals of deleted receipts stay.",
        )),
        (Some(bytes), Some(limit)) if bytes > limit.saturating_add(limit / 10) => findings.push(oversized(
            &format!("{} MiB, above its limit of {}", bytes >> 20, limit >> 20),
            "Repair any export that is behind, or lower `keep_hours_days`: the limit deletes neither.",
        )),
        _within => {}
    }
    if report.gaps.iter().any(|gap| !gap.is_lost) {
        let cause = format!("{member} is fetching receipts that it lacks.");
        let fix = "If this lasts, start every central node.";
        findings.push(
            storage("gap", member, cause, "Its reports of their period are incomplete.", fix)
                .open_after(RESTART_TIME),
        );
    }
    findings
}

fn storage(topic: &str, node: &Name, cause: String, effect: &str, fix: &str) -> Finding {
    let finding = Finding::new(AttentionKind::Storage, node, cause, effect, fix).instance(topic).notice();
    finding.command("nodes storage show").depends_on([Component::Node(node.clone())])
}

/// A disk that is already full is a problem of `machines`.
fn filling_disk(node: &Name, disk: Option<DiskOutlook>, fix: &str) -> Option<Finding> {
    let disk = disk.filter(|disk| disk.full_in_s > Some(0) && disk.full_in_days() < DISK_DAYS)?;
    let when = match disk.full_in_s?.div_ceil(3_600) {
        hours @ ..=48 => format!("within {hours} h"),
        _longer => format!("in {:.1} days", disk.full_in_days()),
    };
    let free = disk.free_bytes >> 20;
    let cause = format!("The disk of {node} has {free} MiB free, and at this rate will be full {when}.");
    Some(
        storage("filling", node, cause, "Requests under strict budgets may then be refused.", fix)
            .open_after(DISK_TREND_TIME),
    )
}

fn clock(member: &Name, skew_ms: i64) -> Option<Finding> {
    SKEW_MS.contains(&skew_ms.unsigned_abs()).then(|| {
        let cause = format!("The clock of {member} differs from the mesh's time by {skew_ms:+} ms.");
        let finding = Finding::new(
            AttentionKind::Clock,
            member,
            cause,
            "The times in its log are off.",
            "Synchronize all nodes with NTP.",
        );
        finding.instance("small").notice().open_after(RESTART_TIME)
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use central_api::AttentionSeverity;
    use wire::catalog::policy::ContentLog;
    use wire::stored::BucketStatus;

    use super::*;
    use crate::live::tests::{name, report, running_mesh};

    #[test]
    fn several_edges_of_a_region_need_the_same_bucket() {
        let mut mesh = running_mesh();
        let said =
            |mesh: &MeshSnapshot, region: &str| Some(unshared_objects(mesh, &name(region))?.item.message);
        assert_eq!(said(&mesh, "eu").unwrap(), "The 2 edges of eu have no bucket.");
        assert_eq!(said(&mesh, "us"), None);
        for (edge, expected) in
            [("eu-1", Some("The edges of eu have different buckets: none, b.")), ("eu-2", None)]
        {
            let mut reported = report(&mesh, edge);
            reported.bucket = Some(Box::new(BucketStatus { url: "b".to_owned(), error: None }));
            mesh.reports.record(&name(edge), &mut reported, mesh.now);
            assert_eq!(said(&mesh, "eu").as_deref(), expected);
        }
    }

    #[test]
    fn one_member_is_a_single_relay_unless_every_region_calls_the_provider_directly() {
        let mut mesh = running_mesh();
        assert!(even_voters(&mesh).is_some() && single_relay(&mesh).is_none());
        mesh.members.truncate(1);
        assert!(even_voters(&mesh).is_none());
        for (direct, is_relayed) in [(vec![], true), (vec!["eu"], true), (vec!["eu", "us"], false)] {
            let mut provider = mesh.catalog.providers.values().next().unwrap().clone();
            provider.direct = direct.into_iter().map(name).collect();
            Arc::make_mut(&mut mesh.catalog).providers.insert(provider.name.clone(), provider);
            assert_eq!(single_relay(&mesh).is_some(), is_relayed);
        }
    }

    #[test]
    fn the_fix_of_a_content_log_keeps_its_regions_and_stays_within_the_residency() {
        let mesh = running_mesh();
        let served = mesh.region_names();
        let fixes = mesh.catalog.tenants.values().cloned().filter_map(|mut tenant| {
            assert!(content_log_gap(&tenant, &served).is_none());
            let log =
                ContentLog { regions: vec![name("eu")], retention_s: 1, redact: Vec::new(), max_bytes: 1 };
            Arc::make_mut(&mut tenant.policy).content_log = Some(Arc::new(log));
            Some(content_log_gap(&tenant, &served)?.item.fix)
        });
        assert_eq!(
            fixes.collect::<Vec<_>>(),
            ["To log them, run `portolan tenants edit acme --log-content eu,us`."]
        );
    }

    #[test]
    fn a_webhook_that_fails_with_pending_events_is_a_problem() {
        for (pending, failure, lost, expected) in [
            (3, Some("refused"), 0, Some(AttentionSeverity::Warning)),
            (3, None, 0, None),
            (0, Some("refused"), 0, None),
            (0, None, 1, Some(AttentionSeverity::Notice)),
        ] {
            let failure = failure.map(str::to_owned);
            let row = WebhookRow {
                name: name("billing"),
                events: Vec::new(),
                pending: Some(pending),
                lost,
                failure,
            };
            assert_eq!(webhook(&row).map(|finding| finding.item.severity), expected);
        }
    }

    #[test]
    fn a_short_forecast_must_last_and_is_given_in_hours() {
        let disk = DiskOutlook { size_bytes: 9, free_bytes: 1, full_in_s: Some(900) };
        let finding = filling_disk(&name("eu-1"), Some(disk), "").unwrap();
        assert!(finding.item.message.ends_with("full within 1 h."));
        assert_eq!(finding.open_after, DISK_TREND_TIME);
    }

    #[test]
    fn a_disk_that_fills_within_two_weeks_gets_a_notice() {
        for (days, expected) in [(None, false), (Some(20), false), (Some(5), true), (Some(0), false)] {
            let disk =
                DiskOutlook { size_bytes: 9, free_bytes: 1, full_in_s: days.map(|days: u64| days * 86_400) };
            assert_eq!(filling_disk(&name("eu-1"), Some(disk), "").is_some(), expected);
        }
    }
}
