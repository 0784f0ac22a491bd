//! Tests of summaries and the history, on snapshots of a mesh of two regions.

use base::{Epoch, KeyHash, NodeId, Role, Stamp};
use central_api::{AttentionKind, LiveMarkKind, LiveModelHealth, LiveRegionState};
use central_consensus::MemberStatus;
use central_core::EpochRecord;
use central_core::regions::{LatchCause, RegionsState};
use central_core::yaml::{self, SourceFile};
use central_services::regions::EdgeReports;
use wire::catalog::{Catalog, Change, Coordinates};
use wire::control::NodeAddr;
use wire::regions::{EdgeObservations, Latch, PoolLoadReport, PoolObservations, SiteSet};
use wire::traffic::{LatencyHistogram, TrafficCounts, TrafficKey, TrafficReport};

use super::checks::{CheckResults, MemberCheck};
use super::*;

const FILE: &str = "
regions: [{name: eu, at: [50.1, 8.7]}]
tenants: [{name: acme}, {name: bank, residency: [eu]}]
providers: [{name: vendor, base_url: 'http://127.0.0.1:9', region: us}]
models:
  - {name: large, provider: vendor}
  - name: small
    replicas:
      - {name: a, region: eu, url: 'http://127.0.0.1:9', concurrency: 10}
      - {name: b, region: eu, url: 'http://127.0.0.1:9', concurrency: 10}
";
const EDGES: [(&str, &str); 3] = [("eu-1", "eu"), ("eu-2", "eu"), ("us-1", "us")];
const SECOND: Duration = Duration::from_secs(1);

#[test]
fn rates_and_flows_sum_the_edges_and_follow_the_filters() {
    let mesh = running_mesh();
    let all = summarize(&mesh, &LiveFilter::default());
    let totals = all.totals.unwrap();
    assert_eq!(format!("{} {} {}", totals.rate, totals.failure_rate, totals.tokens_per_s), "26 1 260");
    assert!((98.0..115.0).contains(&totals.first_byte_p50_ms.unwrap()), "{totals:?}");
    assert_eq!(flows(&all.flows), ["eu>eu 20", "us>eu 4", "us>provider:vendor 2"]);
    assert_eq!((all.regions[0].served_rate, all.regions[1].served_rate), (Some(24.0), Some(0.0)));
    assert_eq!((all.regions[0].load, all.regions[1].load), (Some(0.25), None));
    assert_eq!(all.tenants.iter().map(|tenant| tenant.name.as_str()).collect::<Vec<_>>(), ["bank", "acme"]);
    assert!(all.missing_edges.is_empty() && problems(&mesh).is_empty(), "{all:?}");

    let bank = summarize(&mesh, &LiveFilter { model: None, tenant: Some(name("bank")) });
    assert_eq!(flows(&bank.flows), ["eu>eu 20"]);
    let allowed = [bank.regions[0].allowed, bank.regions[1].allowed, bank.providers[0].allowed];
    assert_eq!(allowed, [true, false, false]);

    let large = summarize(&mesh, &LiveFilter { model: Some(name("large")), tenant: None });
    assert_eq!(flows(&large.flows), ["us>provider:vendor 2"]);
    assert_eq!((large.models.len(), large.regions[0].load), (1, None));
}

#[test]
fn a_silent_region_is_unreachable_after_two_seconds_and_its_figures_are_unknown() {
    let mut mesh = running_mesh();
    pass(&mut mesh, 1, &["us-1"]);
    assert_eq!(mesh.state(&name("eu")), LiveRegionState::Up);
    pass(&mut mesh, 1, &["us-1"]);
    let summary = summarize(&mesh, &LiveFilter::default());
    let eu = &summary.regions[0];
    assert_eq!(
        (eu.state, eu.traffic, eu.load, eu.age_ms),
        (LiveRegionState::Unreachable, None, None, Some(2_000))
    );
    assert_eq!(summary.missing_edges, [name::<Name>("eu-1"), name("eu-2")]);
    assert_eq!(flows(&summary.flows), ["us>eu 4", "us>provider:vendor 2"]);
    assert_eq!(summary.models[1].regions[0].health, LiveModelHealth::Down);
    assert_eq!(problems(&mesh), [(AttentionKind::RegionDown, "eu".to_owned())]);

    pass(&mut mesh, 1, &["eu-2", "us-1"]);
    assert_eq!(mesh.state(&name("eu")), LiveRegionState::Degraded);
    assert_eq!(problems(&mesh), [(AttentionKind::EdgeSilent, "eu-1".to_owned())]);
    assert_eq!(mesh.silent_edges(), BTreeSet::from([name::<Name>("eu-1")]));
}

#[test]
fn a_node_that_has_just_started_blames_nobody_and_shows_no_zero() {
    let mesh = MeshSnapshot { listening: SECOND, has_majority: false, ..silent_mesh() };
    let summary = summarize(&mesh, &LiveFilter::default());
    assert!(summary.regions.iter().all(|region| region.state == LiveRegionState::Unknown));
    assert_eq!((summary.totals, summary.providers[0].traffic, summary.links[0].age_ms), (None, None, None));
    assert_eq!(summary.models[0].regions[0].health, LiveModelHealth::Unknown);
    assert_eq!(problems(&mesh), []);
    assert_eq!(mesh.silent_edges(), BTreeSet::new());
}

#[test]
fn no_flow_goes_to_a_lost_region_that_the_edge_does_not_hear() {
    let mut mesh = running_mesh();
    let silent = SiteSet::only(mesh.agreed.ids.region(&name("eu")).unwrap());
    let cut_link = |mesh: &mut MeshSnapshot| {
        let mut deaf = EdgeObservations { silent, ..report(mesh, "us-1") };
        mesh.reports.record(&name("us-1"), &mut deaf, mesh.now);
        summarize(mesh, &LiveFilter::default())
    };
    // While the region is up, requests can reach it by a detour.
    assert_eq!(flows(&cut_link(&mut mesh).flows), ["eu>eu 20", "us>eu 4", "us>provider:vendor 2"]);

    pass(&mut mesh, 2, &["us-1"]);
    let summary = cut_link(&mut mesh);
    assert_eq!(flows(&summary.flows), ["us>provider:vendor 2"]);
    assert_eq!(
        (summary.totals.map(|totals| totals.rate), summary.regions[0].served_rate),
        (Some(6.0), Some(0.0))
    );
}

#[test]
fn an_edge_without_a_traffic_report_is_up_and_named_as_missing() {
    let mut mesh = silent_mesh();
    mesh.reports.record(&name("us-1"), &mut EdgeObservations::default(), mesh.now);
    let summary = summarize(&mesh, &LiveFilter::default());
    assert_eq!((summary.regions[1].state, summary.totals), (LiveRegionState::Up, None));
    assert_eq!(summary.missing_edges.len(), 3);
}

#[test]
fn the_leaders_verdict_counts_only_while_it_can_be_revoked() {
    let mut mesh = running_mesh();
    let us = mesh.agreed.ids.region(&name("us")).unwrap();
    Arc::make_mut(&mut Arc::make_mut(&mut mesh.agreed).plan).down = SiteSet::only(us);
    assert_eq!(mesh.state(&name("us")), LiveRegionState::Down);
    mesh.has_majority = false;
    let summary = summarize(&mesh, &LiveFilter::default());
    assert_eq!((summary.regions[1].state, summary.leader), (LiveRegionState::Up, None));
    assert!(summary.totals.is_some());
    assert_eq!(problems(&mesh), [(AttentionKind::NoMajority, "c1".to_owned())]);
}

#[test]
fn a_link_is_cut_when_a_region_hears_nothing_of_the_other() {
    let mut mesh = running_mesh();
    let link = |mesh: &MeshSnapshot| topology::links(mesh).remove(0);
    assert_eq!((link(&mesh).rtt_ms, link(&mesh).cut), (Some(90.0), false));
    let silent = SiteSet::only(mesh.agreed.ids.region(&name("us")).unwrap());
    for (edge, is_cut) in [("eu-1", false), ("eu-2", true)] {
        let mut deaf = EdgeObservations { silent, ..report(&mesh, edge) };
        mesh.reports.record(&name(edge), &mut deaf, mesh.now);
        assert_eq!(link(&mesh).cut, is_cut, "{edge}");
    }
    assert_eq!(problems(&mesh), [(AttentionKind::LinkCut, "eu".to_owned())]);
}

#[test]
fn configured_coordinates_take_precedence_over_those_of_edges() {
    let mut mesh = running_mesh();
    let latitudes = |mesh: &MeshSnapshot| -> Vec<_> {
        let regions = summarize(mesh, &LiveFilter::default()).regions;
        regions.iter().map(|region| region.coordinates.map(|at| at.latitude)).collect()
    };
    assert_eq!(latitudes(&mesh), [Some(50.1), None]);
    let mut with_dns = report(&mesh, "eu-1");
    with_dns.coordinates =
        ["eu", "us"].map(|region| (name(region), Coordinates::new(39.0, -77.0).unwrap())).into();
    mesh.reports.record(&name("eu-1"), &mut with_dns, mesh.now);
    assert_eq!(latitudes(&mesh), [Some(50.1), Some(39.0)]);
}

#[test]
fn a_summary_has_the_first_of_the_open_problems() {
    let mut mesh = running_mesh();
    mesh.due_epoch = Some(Epoch(1));
    for edge in ["eu-1", "eu-2"] {
        let mut updated = EdgeObservations { epoch: Epoch(1), ..report(&mesh, edge) };
        mesh.reports.record(&name(edge), &mut updated, mesh.now);
    }
    let latch = Latch { site: name("eu"), model: name("small"), replica: None };
    Arc::make_mut(&mut mesh.agreed).latches.insert(latch, (LatchCause::Operator, mesh.at));
    let reachable = [(name("c2"), false)].into();
    mesh.checks.members = Some(Arc::new(MemberCheck { reachable, ..MemberCheck::default() }));
    mesh.problems = crate::problems::tests::lasting(&mesh).into();
    let summary = summarize(&mesh, &LiveFilter::default());
    let kinds: BTreeSet<_> = summary.attention.iter().map(|item| item.kind).collect();
    assert_eq!(
        kinds,
        [AttentionKind::MemberUnreachable, AttentionKind::EdgeLagging, AttentionKind::Latch].into()
    );
    assert_eq!(summary.models[1].regions[0].health, LiveModelHealth::Latched);

    mesh.problems = vec![summary.attention[0].clone(); MAX_PROBLEMS + 4].into();
    assert_eq!(summarize(&mesh, &LiveFilter::default()).attention_omitted, 4);
}

#[test]
fn the_history_keeps_an_hour_of_flows_and_averages_minutes() {
    let mut mesh = running_mesh();
    let mut history = History::default();
    for point in 0..366 {
        pass(&mut mesh, 10, if point % 2 == 0 { &["eu-1", "eu-2", "us-1"][..] } else { &["us-1"][..] });
        history.add(history::sample(&mesh));
    }
    let (hour, _marks) = history.read(SeriesRange::Hour, WallMs::default(), mesh.at);
    assert_eq!((hour.len(), hour[359].at), (360, mesh.at));
    assert_eq!(flows(&hour[358].flows), ["eu>eu 20", "us>eu 4", "us>provider:vendor 2"]);
    assert_eq!((hour[359].regions[0].state, hour[359].regions[0].rate), (LiveRegionState::Unreachable, None));
    assert_eq!(history.read(SeriesRange::Hour, hour[357].at, mesh.at).0, hour[358..]);

    let (day, _marks) = history.read(SeriesRange::Day, WallMs::default(), mesh.at);
    assert_eq!((day.len(), day[60].totals.map(|totals| totals.rate)), (61, Some(16.0)));
    assert_eq!((day[60].regions[0].rate, day[60].flows.len()), (Some(20.0), 0));
    let later = mesh.at.plus(SECOND * 3_601);
    assert_eq!(history.read(SeriesRange::Hour, WallMs::default(), later).0, []);
}

#[test]
fn epochs_failovers_and_new_leaders_are_marked_once() {
    let mut mesh = running_mesh();
    let mut history = History::default();
    let epoch = EpochRecord {
        epoch: Epoch(1),
        stamp: Stamp::default(),
        at: mesh.at,
        by: "ann".to_owned(),
        note: "launch".to_owned(),
        forward: Arc::default(),
        back: Vec::new(),
        kind: Default::default(),
        replaced_urls: Default::default(),
    };
    for (edges, leader) in [(3, 1), (2, 1), (2, 2), (3, 2), (3, 2)] {
        pass(&mut mesh, 3, &["eu-1", "eu-2", "us-1"][..edges]);
        mesh.leader = Some(NodeId(leader));
        history.mark_epochs([&epoch].into_iter());
        history.mark_changes(&mesh);
    }
    let (_points, marks) = history.read(SeriesRange::Hour, WallMs::default(), mesh.at);
    let told: Vec<_> = marks.iter().map(|mark| (mark.kind, mark.message.as_str())).collect();
    let expected = [
        (LiveMarkKind::Epoch, "Epoch 1 by ann: launch"),
        (LiveMarkKind::RegionDown, "Region us went down"),
        (LiveMarkKind::Leader, "c2 became the leader"),
        (LiveMarkKind::RegionUp, "Region us is back"),
    ];
    assert_eq!(told, expected);
}

pub(crate) fn name<T: std::str::FromStr<Err = base::IdError>>(text: &str) -> T {
    text.parse().unwrap()
}

fn summarize(mesh: &MeshSnapshot, filter: &LiveFilter) -> api::LiveSummary {
    build_summary(mesh, filter, None)
}

fn flows(flows: &[api::LiveFlow]) -> Vec<String> {
    flows.iter().map(|flow| format!("{}>{} {}", flow.from, flow.to, flow.rate)).collect()
}

pub(crate) fn problems(mesh: &MeshSnapshot) -> Vec<(AttentionKind, String)> {
    let items = crate::problems::tests::lasting(mesh);
    items.into_iter().map(|item| (item.kind, item.subject)).collect()
}

/// The mesh of [`FILE`] and [`EDGES`], before any report.
pub(crate) fn silent_mesh() -> MeshSnapshot {
    let mut catalog = Catalog { epoch: Epoch(1), ..Catalog::default() };
    let files = [SourceFile { name: String::new(), text: FILE.to_owned() }];
    let parsed = yaml::read(&files, &catalog, &BTreeSet::<KeyHash>::new(), &|_secret| KeyHash([0; 32]));
    for object in parsed.unwrap().objects {
        catalog.apply(Change::Put(object));
    }
    let mut agreed = RegionsState::default();
    agreed.ids.reassign(&catalog, [name("eu"), name("us")].iter(), wire::LEVEL);
    let member = |(id, region): (u64, &str)| MemberStatus {
        id: NodeId(id),
        node: NodeAddr {
            name: name(&format!("c{id}")),
            role: Role::Central,
            region: name(region),
            mesh: ([127, 0, 0, 1], 9).into(),
        },
        is_voter: true,
        matched: None,
    };
    let edge = |(edge, region): (&str, &str)| {
        (name(edge), RunningEdge { region: name(region), registered: WallMs::default() })
    };
    MeshSnapshot {
        problems: Arc::default(),
        nodes: [].into(),
        awaited_edges: Vec::new(),
        certificates: Vec::new(),
        node_validity: None,
        usage_failure: None,
        now: Mono::ZERO,
        at: WallMs::from_millis(1_000_000),
        mesh: name("test"),
        setup: snapshot::MeshSetup::default(),
        node: name("c1"),
        has_majority: true,
        leader: Some(NodeId(1)),
        members: [(1, "eu"), (2, "us")].map(member).into(),
        catalog: Arc::new(catalog),
        agreed: Arc::new(agreed),
        due_epoch: None,
        spend: Arc::default(),
        edges: EDGES.map(edge).into(),
        reports: EdgeReports::default(),
        listening: SECOND * 60,
        placed: Arc::default(),
        edits: Vec::new(),
        config_problems: central_services::config_health::ConfigProblems::default(),
        checks: CheckResults::default(),
    }
}

pub(crate) fn running_mesh() -> MeshSnapshot {
    let mut mesh = silent_mesh();
    pass(&mut mesh, 20, &EDGES.map(|(edge, _region)| edge));
    mesh
}

/// Lets time pass, in which `edges` report each second.
pub(crate) fn pass(mesh: &mut MeshSnapshot, seconds: u32, edges: &[&str]) {
    for _second in 0..seconds {
        (mesh.now, mesh.at) = (mesh.now + SECOND, mesh.at.plus(SECOND));
        for edge in edges {
            let mut report = report(mesh, edge);
            mesh.reports.record(&name(edge), &mut report, mesh.now);
        }
    }
}

/// An edge's report on one second. Each request has ten tokens, and its first byte after 100 ms.
pub(crate) fn report(mesh: &MeshSnapshot, edge: &str) -> EdgeObservations {
    let row = |tenant: &str, model: &str, site: &str, requests: u32, failures: u32| {
        let key = TrafficKey { tenant: Some(name(tenant)), model: Some(name(model)), site: Some(name(site)) };
        let first_byte = LatencyHistogram([(LatencyHistogram::bucket(SECOND / 10), requests)].into());
        (key, TrafficCounts { requests, failures, refusals: 0, tokens: u64::from(requests) * 10, first_byte })
    };
    let (rows, load, other) = if edge.starts_with("eu") {
        let load = PoolLoadReport { replicas: 2, calls: 5, ..PoolLoadReport::default() };
        (vec![row("bank", "small", "eu", 10, 0)], Some(load), "us")
    } else {
        (vec![row("acme", "small", "eu", 4, 0), row("acme", "large", "provider:vendor", 2, 1)], None, "eu")
    };
    let ids = &mesh.agreed.ids;
    EdgeObservations {
        rtts_us: [(ids.region(&name(other)).unwrap(), 90_000)].into(),
        pools: [(
            ids.pool(&name("small")).unwrap(),
            PoolObservations { load, ..PoolObservations::default() },
        )]
        .into(),
        targets: Some(wire::regions::TargetReport::default()),
        traffic: Some(TrafficReport { span_ms: 1_000, rows, is_truncated: false }),
        ..EdgeObservations::default()
    }
}
