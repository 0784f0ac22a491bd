//! The prefix index, and the order that it gives targets without a queue.

use std::time::Duration;

use base::{Mono, Tokens};
use upstream::{AffinityId, PrefixIndex};
use wire::prompt::{PrefixHash, PromptChain, Speaker};

use crate::workloads::Prompt;

const SCOPE: AffinityId = AffinityId(1);
const NOW: Mono = Mono::ZERO;

fn send(index: &mut PrefixIndex, chain: &PromptChain, weights: &[u32], random: u64) -> usize {
    let matches = index.lookup(SCOPE, chain, NOW);
    let target = (0..weights.len())
        .min_by_key(|at| matches.rank(AffinityId(*at as u64), weights[*at], random))
        .unwrap();
    index.record(SCOPE, AffinityId(target as u64), chain, NOW);
    target
}

#[test]
fn weights_divide_conversations_that_share_a_long_prefix_an_opening_or_a_cache_key() {
    let system = Prompt::system(0, 30);
    let examples = system.clone().then(Speaker::User, 0, 1).reply(0, 1);
    for (start, session) in [(&system, None), (&examples, None), (&system, Some(7))] {
        let mut index = PrefixIndex::default();
        let mut counts = [0_u32; 2];
        for id in 1..=400 {
            let mut send = |prompt: &Prompt, random| {
                send(&mut index, &PromptChain { session, ..prompt.chain() }, &[1, 3], random)
            };
            let prompt = start.clone().then(Speaker::User, id, 1);
            let first = send(&prompt, id);
            assert_eq!(send(&prompt.reply(id, 100), !id), first);
            counts[first] += 1;
        }
        assert!(counts[0].abs_diff(100) < 30, "{counts:?}");
    }
}

#[test]
fn weights_divide_conversations_that_share_a_short_opening_and_nodes_agree() {
    let greeting = Prompt::system(0, 0).then(Speaker::User, 0, 1);
    let [mut one, mut other] = [(); 2].map(|()| PrefixIndex::default());
    let mut counts = [0_u32; 2];
    for id in 1..=400 {
        let prompt = greeting.clone().reply(id, 2);
        let first = send(&mut one, &prompt.chain(), &[1, 3], id);
        assert_eq!(send(&mut other, &prompt.reply(id, 20).chain(), &[1, 3], !id), first);
        counts[first] += 1;
    }
    assert!(counts[0].abs_diff(100) < 30, "{counts:?}");
}

#[test]
fn a_long_conversation_stays_where_a_failover_took_it() {
    for session in [None, Some(7)] {
        let mut index = PrefixIndex::default();
        let mut prompt = Prompt::system(0, 4).then(Speaker::User, 0, 1);
        for weights in [[1_000, 0], [0, 1]] {
            send(&mut index, &PromptChain { session, ..prompt.chain() }, &weights, 0);
        }
        for turn in 0..100 {
            prompt = prompt.reply(turn, 1);
            assert_eq!(send(&mut index, &PromptChain { session, ..prompt.chain() }, &[1_000, 1], turn), 1);
        }
    }
}

#[test]
fn nodes_agree_without_notes_and_a_new_target_takes_only_its_share() {
    let [mut one, mut other] = [(); 2].map(|()| PrefixIndex::default());
    let moved = (0..500).filter(|id| {
        let prompt = Prompt::system(0, 4).then(Speaker::User, *id, 6);
        let before = send(&mut one, &prompt.chain(), &[1; 4], *id);
        let after = send(&mut other, &prompt.reply(*id, 2).chain(), &[1; 5], !id);
        assert!(after == before || after == 4);
        after != before
    });
    assert!(moved.count().abs_diff(100) < 25);
}

#[test]
fn a_note_gives_another_edge_the_match_in_its_scope_for_an_hour() {
    let document = Prompt::system(0, 99);
    let target = AffinityId(3);
    let mut sibling = PrefixIndex::default();
    let [first, second] = [1, 2].map(|id| document.clone().then(Speaker::User, id, 1).chain());
    sibling.apply(&PrefixIndex::default().record(SCOPE, target, &first, NOW).unwrap(), NOW);
    let cached = |scope, seconds| {
        sibling.lookup(scope, &second, NOW + Duration::from_secs(seconds)).cached(target, Tokens(100)).0
    };
    assert_eq!([cached(SCOPE, 3_599), cached(SCOPE, 3_600), cached(AffinityId(2), 0)], [99, 0, 0]);
}

#[test]
fn a_full_index_still_finds_nearly_all_of_100_000_conversations() {
    let chain = |id: u64| PromptChain {
        prefixes: (1..=12).map(|n| PrefixHash { hash: id << 8 | u64::from(n), bytes: n * 1_024 }).collect(),
        ..PromptChain::default()
    };
    let mut index = PrefixIndex::default();
    (0..100_000).for_each(|id| drop(index.record(SCOPE, AffinityId(id % 6), &chain(id), NOW)));
    let found = (0..100_000)
        .step_by(100)
        .filter(|id| index.lookup(SCOPE, &chain(*id), NOW).holds(AffinityId(id % 6)));
    assert!(found.count() >= 950);
}
