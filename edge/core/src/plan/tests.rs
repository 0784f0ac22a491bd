//! Tests of failover order, with hand-built catalogs.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{ModelName, Role};
use proptest::prelude::*;
use wire::catalog::{
    Catalog, Dialect, Limits, Model, ModelGroup, Operation, Replica, Route, RouteStrategy, RouteTarget,
    Timeouts,
};
use wire::control::NodeAddr;

use super::*;

#[test]
fn a_model_is_tried_here_then_at_the_nearest_region_then_through_central() {
    let offers = offers();
    let links = links();
    let mut plan = FailoverPlan::new(Arc::clone(offers.find("big").unwrap()), Operation::Chat, 0);
    let mut walked = Vec::new();
    while let Some(attempt) = plan.next(&links, |_| true) {
        walked.push(label(&attempt));
        plan.record_failure(&attempt, FailureCause::Upstream);
    }
    assert_eq!(walked, ["big local", "big peer near", "big peer far", "big central c2"]);
}

#[test]
fn the_next_model_is_that_of_the_next_attempt_and_the_leading_one_is_first_in_order() {
    let offers = offers();
    let links = links();
    for (name, random) in offers.names().flat_map(|name| (0..8).map(move |random| (name, random))) {
        let route = offers.find(name.as_str()).unwrap();
        let first = route.in_order(random).next().unwrap().index;
        assert!(route.leading_model().is_none_or(|model| model.index == first), "{name}");
        for unusable in [first, usize::MAX] {
            let usable = |model: &ModelCandidate| model.index != unusable;
            let mut plan = FailoverPlan::new(Arc::clone(route), Operation::Chat, random);
            while let Some(attempt) = plan.next(&links, usable) {
                assert_eq!(
                    plan.next_model(&links, &usable).unwrap().index,
                    attempt.candidate.index,
                    "{name}"
                );
                plan.record_failure(&attempt, FailureCause::Upstream);
            }
            assert!(plan.next_model(&links, &usable).is_none(), "{name}");
        }
    }
}

#[test]
fn an_unreachable_node_is_skipped_for_every_model_and_its_twin_is_asked() {
    let offers = offers();
    let links = links();
    let mut plan = FailoverPlan::new(Arc::clone(offers.find("relayed").unwrap()), Operation::Chat, 0);
    let first = plan.next(&links, |_| true).unwrap();
    plan.record_failure(&first, FailureCause::Node);
    assert_eq!(label(&first), "relayed central c2");
    assert_eq!(label(&plan.next(&links, |_| true).unwrap()), "relayed central c1");
}

#[test]
fn a_node_that_does_not_know_a_model_yet_leaves_it_to_its_twin_and_is_asked_for_others() {
    let offers = offers();
    let links = links();
    let mut plan = FailoverPlan::new(Arc::clone(offers.find("relayed").unwrap()), Operation::Chat, 0);
    let first = plan.next(&links, |_| true).unwrap();
    plan.record_failure(&first, FailureCause::Configuration);
    assert_eq!(label(&first), "relayed central c2");
    assert_eq!(label(&plan.next(&links, |_| true).unwrap()), "relayed central c1");
    let big = offers.find("big").unwrap().candidates().next().unwrap();
    assert!(plan.paths(big, &links, false).contains(&first.path));
}

#[test]
fn central_nodes_beyond_two_that_were_out_of_reach_come_after_every_other_target() {
    let offers = offers();
    let nodes = ["c1", "c2", "c3", "c4"].map(|name| node(name, Role::Central, "north"));
    let links = NodeLinks::new(&nodes, &"own".parse().unwrap(), &"here".parse().unwrap(), &[]);
    let mut plan = FailoverPlan::new(Arc::clone(offers.find("relayed-first").unwrap()), Operation::Chat, 0);
    let mut walked = Vec::new();
    while let Some(attempt) = plan.next(&links, |_| true) {
        walked.push(label(&attempt));
        plan.record_failure(&attempt, FailureCause::Node);
    }
    assert_eq!(
        walked,
        [
            "relayed central c1",
            "relayed central c2",
            "small local",
            "relayed central c3",
            "relayed central c4"
        ]
    );
}

#[test]
fn a_group_falls_to_its_next_model_and_an_alias_means_its_route() {
    let offers = offers();
    let mut plan = FailoverPlan::new(Arc::clone(offers.find("smart-alias").unwrap()), Operation::Chat, 7);
    let nowhere = NodeLinks::default();
    let first = plan.next(&nowhere, |_| true).unwrap();
    plan.record_failure(&first, FailureCause::Upstream);
    assert_eq!(label(&first), "big local");
    assert_eq!(label(&plan.next(&nowhere, |_| true).unwrap()), "small local");
    assert!(offers.find("absent").is_none());
}

#[test]
fn what_a_model_cannot_do_or_a_budget_cannot_bound_is_no_target() {
    let offers = offers();
    let links = links();
    let embed = FailoverPlan::new(Arc::clone(offers.find("big").unwrap()), Operation::Embeddings, 0);
    assert!(embed.next(&links, |_| true).is_none());
    let chat = FailoverPlan::new(Arc::clone(offers.find("both").unwrap()), Operation::Chat, 0);
    let bounded = chat.next(&links, |candidate| candidate.model.name.as_str() != "big").unwrap();
    assert_eq!(label(&bounded), "small local");
}

#[test]
fn a_detour_comes_after_open_links_and_before_the_link_that_it_replaces() {
    let links = links().with_detours(&nodes(), &detours(&[("near", "c2", 60), ("near", "far", 40)]));
    assert_eq!(
        walk(plan("big"), &links, FailureCause::Node),
        [
            "big local",
            "big peer far",
            "big peer near via c2",
            "big peer near",
            "big central c2",
            "big central c1"
        ],
        "the detour through `far` is skipped once `far` has failed"
    );
}

#[test]
fn a_failed_link_leaves_its_detours_and_a_failed_upstream_does_not() {
    let around = links().with_detours(&nodes(), &detours(&[("c2", "far", 90), ("c2", "near", 40)]));
    let mut relayed = plan("relayed");
    relayed.record_failure(&relayed.next(&links(), |_| true).unwrap(), FailureCause::Node);
    assert_eq!(
        walk(relayed, &around, FailureCause::Node),
        ["relayed central c2 via near", "relayed central c2 via far", "relayed central c1"]
    );
    assert_eq!(walk(plan("relayed"), &around, FailureCause::Upstream), ["relayed central c2 via near"]);
}

#[test]
fn a_detour_stays_within_the_residency() {
    let links = links().with_detours(&nodes(), &detours(&[("near", "far", 40), ("near", "twin", 60)]));
    let bound =
        plan("big").within(["here", "north"].into_iter().map(|region| region.parse().unwrap()).collect());
    assert_eq!(
        walk(bound, &links, FailureCause::Node),
        ["big local", "big peer near via twin", "big peer near"]
    );
}

#[test]
fn a_direct_call_falls_back_to_an_open_relay_unless_the_provider_itself_failed() {
    let links = links().with_direct(Arc::new(["acme".parse().unwrap()].into()));
    assert_eq!(walk(plan("relayed"), &links, FailureCause::Node), ["relayed direct", "relayed central c2"]);
    assert_eq!(walk(plan("relayed"), &links, FailureCause::Upstream), ["relayed direct"]);
    let bound = plan("relayed").within(std::iter::once("here".parse().unwrap()).collect());
    assert_eq!(walk(bound, &links, FailureCause::Node), [""; 0], "the provider names no region");
}

proptest! {
    #[test]
    fn weights_are_kept_and_a_weightless_target_is_only_a_fallback(seed in any::<u64>()) {
        let offers = offers();
        let offer = offers.find("weighted").unwrap();
        let rounds = 2_000u64;
        let mut firsts: BTreeMap<String, u64> = BTreeMap::new();
        for round in 0..rounds {
            let random = seed.wrapping_add(round.wrapping_mul(0x9e37_79b9_7f4a_7c15));
            let order: Vec<_> = offer.in_order(random).map(|candidate| candidate.model.name.to_string()).collect();
            prop_assert_eq!(order.len(), 3);
            *firsts.entry(order[0].clone()).or_default() += 1;
        }
        prop_assert_eq!(firsts.get("relayed"), None);
        let big = firsts.get("big").copied().unwrap_or_default();
        prop_assert!((1_350..1_650).contains(&big), "{big} of {rounds}");
    }
}

fn plan(name: &str) -> FailoverPlan {
    FailoverPlan::new(Arc::clone(offers().find(name).unwrap()), Operation::Chat, 0)
}

/// All attempts of a plan, if each one fails with the same cause.
fn walk(mut plan: FailoverPlan, links: &NodeLinks, cause: FailureCause) -> Vec<String> {
    let mut walked = Vec::new();
    while let Some(attempt) = plan.next(links, |_| true) {
        let via = attempt.path.node().and_then(|link| link.via.as_ref());
        walked.push(label(&attempt) + &via.map_or_else(String::new, |via| format!(" via {}", via.name)));
        plan.record_failure(&attempt, cause);
    }
    walked
}

fn detours(all: &[(&str, &str, u64)]) -> Detours {
    let detour = |to: &str, via: &str| Detour { to: to.parse().unwrap(), via: via.parse().unwrap() };
    all.iter().map(|(to, via, ms)| (detour(to, via), Duration::from_millis(*ms))).collect()
}

/// REQ RTE-14, PLC-9
#[test]
fn tags_exclude_regions_and_providers_and_standby_regions_come_after_the_others() {
    let gpu: ReplicaTags = [("gpu".to_owned(), "h100".to_owned())].into();
    let walk = |standby: [bool; 3], tagged: [bool; 3], required: &ReplicaTags| {
        let mut catalog = Catalog::default();
        let mut big = model("big", &["here", "north", "south"], true);
        for (at, replica) in big.replicas.iter_mut().enumerate() {
            let policy = Arc::make_mut(&mut replica.policy);
            policy.standby = standby[at];
            policy.tags.extend(gpu.clone().into_iter().filter(|_| tagged[at]));
        }
        catalog.models.insert(big.name.clone(), big);
        let offers = RouteTable::compile(&catalog, &"here".parse().unwrap());
        let mut plan = FailoverPlan::new(Arc::clone(offers.find("big").unwrap()), Operation::Chat, 0)
            .with_tags(required.clone());
        let mut walked = Vec::new();
        while let Some(attempt) = plan.next(&links(), |_| true) {
            walked.push(label(&attempt));
            plan.record_failure(&attempt, FailureCause::Upstream);
        }
        walked
    };
    assert_eq!(walk([false; 3], [false, false, true], &gpu), ["big peer far"]);
    assert_eq!(walk([true, false, false], [true, false, true], &gpu), ["big peer far", "big local"]);
    assert_eq!(
        walk([true, false, false], [false; 3], &ReplicaTags::new()),
        ["big peer near", "big peer far", "big local", "big central c2"]
    );
}

fn label(attempt: &TargetAttempt) -> String {
    let node = attempt.path.node().map_or(String::new(), |link| format!(" {}", link.node));
    format!("{} {}{node}", attempt.candidate.model.name, attempt.path.as_str())
}

fn node(name: &str, role: Role, region: &str) -> NodeAddr {
    NodeAddr {
        name: name.parse().unwrap(),
        role,
        region: region.parse().unwrap(),
        mesh: ([127, 0, 0, 1], 1).into(),
    }
}

fn nodes() -> [NodeAddr; 6] {
    [
        node("own", Role::Edge, "here"),
        node("twin", Role::Edge, "here"),
        node("far", Role::Edge, "south"),
        node("near", Role::Edge, "north"),
        node("c1", Role::Central, "here"),
        node("c2", Role::Central, "north"),
    ]
}

fn links() -> NodeLinks {
    let nodes = nodes();
    let standing = [("far", 80), ("near", 20), ("c2", 20)]
        .map(|(name, ms)| (name.parse().unwrap(), Duration::from_millis(ms)));
    NodeLinks::new(&nodes, &"own".parse().unwrap(), &"here".parse().unwrap(), &standing)
}

fn offers() -> RouteTable {
    let mut catalog = Catalog::default();
    for model in [model("big", &["here", "north", "south"], true), model("small", &["here"], false)] {
        catalog.models.insert(model.name.clone(), model);
    }
    catalog.models.insert(name("relayed"), model("relayed", &[], true));
    let both = ModelGroup {
        name: name("both"),
        models: vec![name("big"), name("small")],
        scoring: None,
        policy: Default::default(),
    };
    catalog.groups.insert(both.name.clone(), both);
    let smart = route("smart", &["smart-alias"], RouteStrategy::Ordered, &[("both", 1)]);
    let relayed = route("relayed-first", &[], RouteStrategy::Ordered, &[("relayed", 1), ("small", 1)]);
    let weighted =
        route("weighted", &[], RouteStrategy::Weighted, &[("big", 3), ("relayed", 0), ("small", 1)]);
    for route in [smart, relayed, weighted] {
        catalog.routes.insert(route.name.clone(), route);
    }
    RouteTable::compile(&catalog, &"here".parse().unwrap())
}

fn name(text: &str) -> ModelName {
    text.parse().unwrap()
}

fn route(title: &str, aliases: &[&str], strategy: RouteStrategy, targets: &[(&str, u32)]) -> Route {
    Route {
        name: name(title),
        aliases: aliases.iter().map(|alias| name(alias)).collect(),
        strategy,
        targets: targets.iter().map(|&(model, weight)| RouteTarget { model: name(model), weight }).collect(),
        stale_if_error_s: None,
        last_resort: None,
        policy: Default::default(),
    }
}

fn model(title: &str, regions: &[&str], provider: bool) -> Model {
    let replica = |region: &&str| Replica {
        name: format!("{title}-{region}").parse().unwrap(),
        region: region.parse().unwrap(),
        url: "http://127.0.0.1:1".to_owned(),
        concurrency: None,
        requests_per_s: None,
        requests_per_min: None,
        tokens_per_min: None,
        authenticated: false,
        policy: Default::default(),
    };
    Model {
        name: name(title),
        upstream_model: None,
        dialect: Dialect::Openai,
        request: Box::default(),
        mapping: None,
        schema: Arc::default(),
        operations: vec![Operation::Chat],
        price: None,
        context: None,
        output_cap: None,
        tokenizer: None,
        image_tokens: None,
        audio: None,
        file_tokens: None,
        replicas: regions.iter().map(replica).collect(),
        provider: provider.then(|| "acme".parse().unwrap()),
        timeouts: Timeouts::default(),
        limits: Limits::default(),
        serving: Arc::default(),
        profile: Default::default(),
        policy: Default::default(),
    }
}
