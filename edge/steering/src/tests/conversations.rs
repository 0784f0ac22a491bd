//! Tests of affinity across sites, and of the choice with learned speeds.

use upstream::{AffinityId, PrefixIndex};
use wire::prompt::{PrefixHash, PromptChain};

use super::*;

const INPUT: Tokens = Tokens(10_000);

#[test]
fn with_learned_speeds_every_call_stays_near_until_there_is_a_queue() {
    let mut edge = Edge::new();
    assert_eq!(edge.near_calls(0), 1_000);
    edge.queue(0, 300);
    assert_eq!(edge.near_calls(0), 0);
}

#[test]
fn a_far_slower_near_site_keeps_a_few_calls_to_learn_its_speed_again() {
    let near_calls = |times: u32| {
        let mut edge = Edge::new();
        let mut slow = profile(0);
        slow.speed.token_ns *= times;
        edge.router.configure(&[(site(0), slow), (site(1), profile(1))].into());
        edge.near_calls(0)
    };
    assert_eq!(near_calls(3), 1_000);
    assert!((25..75).contains(&near_calls(20)));
}

#[test]
fn a_provider_gets_calls_only_while_the_queue_is_worth_its_price() {
    let mut edge = Edge::new();
    let rates = Some(Rates { call: NanoUsd(10_000_000), ..Rates::default() });
    edge.router.configure(&[(site(0), profile(0)), (site(1), SiteProfile { rates, ..profile(1) })].into());
    assert_eq!(edge.near_calls(1), 0);
    edge.fail(0, BreakerOutcome::Unreachable);
    edge.pass(10);
    assert_eq!(edge.near_calls(1), 0, "a recovering region comes first");
    edge.queue(0, 500);
    assert_eq!(edge.near_calls(1), 0);
    edge.queue(0, 2_000);
    assert_eq!(edge.near_calls(1), 1_000);
}

#[test]
fn a_conversation_stays_at_a_distant_site_unless_its_queue_is_long() {
    let mut edge = Edge::new();
    (edge.call.input, edge.call.cached) = (INPUT, held_at(Some(site(2)), 1, INPUT));
    edge.queue(2, 1_500);
    assert_eq!((edge.near_calls(2), edge.percent(2)), (1_000, 100));
    edge.queue(2, 10_000);
    assert_eq!((edge.near_calls(2), edge.percent(2)), (0, 0));
}

#[test]
fn a_long_prefix_that_all_calls_share_does_not_keep_them_in_a_queue() {
    let mut edge = Edge::new();
    let mut index = PrefixIndex::default();
    let scope = AffinityId::default();
    let prompt = |question| PromptChain {
        prefixes: vec![PrefixHash { hash: 1, bytes: 39_000 }, PrefixHash { hash: question, bytes: 40_000 }],
        opening: Some(question),
        ..PromptChain::default()
    };
    for question in 2..100 {
        index.record(scope, CachedInput::target(site(0)), &prompt(question), edge.now);
    }
    let matches = index.lookup(scope, &prompt(100), edge.now);
    (edge.call.input, edge.call.cached) =
        (INPUT, CachedInput::new(&prompt(100), &matches, SiteSet::ALL, INPUT));
    edge.queue(0, 300);
    assert_eq!(edge.near_calls(0), 0);
}

#[test]
fn a_drain_moves_new_conversations_at_once_and_each_of_the_others_once() {
    let mut edge = Edge::new();
    let order =
        TrafficOrder { kind: OrderKind::Drain, from: WallMs::default(), until: WallMs::from_millis(600_000) };
    edge.publish(|table| table.orders = [(site(0), order)].into());
    let staying = |edge: &mut Edge, holder| -> Vec<u64> {
        let stays = |conversation: &u64| {
            edge.call.cached = held_at(holder, *conversation, edge.call.input);
            edge.decide().unwrap().site == site(0)
        };
        (1..=100).filter(stays).collect()
    };
    edge.pass(1);
    assert!(staying(&mut edge, None).is_empty());
    assert!(staying(&mut edge, Some(site(0))).len() > 90);
    edge.pass(14);
    let half = staying(&mut edge, Some(site(0)));
    assert!((35..65).contains(&half.len()));
    assert_eq!(staying(&mut edge, Some(site(0))), half);
    edge.pass(15);
    assert!(staying(&mut edge, Some(site(0))).is_empty());
}

#[test]
fn a_recovering_site_keeps_the_conversations_that_it_has_got() {
    let mut edge = Edge::new();
    edge.fail(0, BreakerOutcome::Unreachable);
    edge.pass(10);
    assert!(edge.percent(0) < 15);
    edge.call.cached = held_at(Some(site(0)), 1, edge.call.input);
    assert_eq!(edge.percent(0), 100);
}

#[test]
fn a_suspect_site_keeps_its_conversations_while_it_is_only_slow() {
    let mut edge = Edge::new();
    edge.call.cached = held_at(Some(site(0)), 1, edge.call.input);
    (0..100).for_each(|_| edge.fail(0, BreakerOutcome::Responded(Duration::from_secs(5))));
    assert_eq!((edge.router.status(site(0)), edge.percent(0)), (Some(SiteStatus::Suspect), 100));
    edge.router.record_probe(site(0), BreakerOutcome::Failed, edge.now, edge.now, 0);
    assert!(edge.percent(0) < 30);
}

/// A conversation whose whole input is cached at `holder`, if there is one.
pub(super) fn held_at(holder: Option<Site>, conversation: u64, input: Tokens) -> CachedInput {
    let mut index = PrefixIndex::default();
    let scope = AffinityId::default();
    let prompt = PromptChain::of_session(Some(conversation));
    if let Some(site) = holder {
        index.record(scope, CachedInput::target(site), &prompt, Mono::ZERO);
    }
    CachedInput::new(&prompt, &index.lookup(scope, &prompt, Mono::ZERO), SiteSet::ALL, input)
}

impl Edge {
    /// Of 1,000 calls that prefer the nearest site, those that go to site `index`.
    fn near_calls(&mut self, index: usize) -> usize {
        let Self { router, schedule, call, now, rng } = self;
        let mut decide = || router.decide_nearest_first((0..4).map(site), call, schedule, *now, rng.u128(..));
        (0..1_000).filter(|_| decide().unwrap().site == site(index)).count()
    }

    /// Reports a queue that is longer than the last.
    fn queue(&mut self, index: usize, ms: u32) {
        let load = PoolLoadReport {
            sequence: ms.into(),
            replicas: 4,
            waits_ms: [ms; 4],
            ..PoolLoadReport::default()
        };
        self.router.apply_load_report(site(index), load, self.now, 0);
    }
}
