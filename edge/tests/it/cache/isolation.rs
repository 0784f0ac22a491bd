//! A property of random requests and configuration changes: a hit is the response to an identical request of the same
//! tenant and scope, under the same model, guardrail, prompt and purge generation.

use std::collections::BTreeMap;
use std::sync::Arc;

use proptest::prelude::*;
use proptest::strategy::ValueTree as _;
use proptest::test_runner::TestRunner;
use test_kit::fixtures;
use wire::catalog::Key;

use super::*;
use crate::stage::until;
use crate::world::skip_to_next_sweep;

/// Two keys of one tenant, and one of another.
const KEYS: [&str; 3] = ["sk-test", "sk-second", "sk-other"];

#[tokio::test]
async fn no_response_crosses_tenants_scopes_models_guardrails_prompts_or_purges() {
    let mut runner = TestRunner::default();
    for scope in ["tenant", "key", "user"] {
        let (world, server) = start(CACHE, Behaviour::Complete).await;
        let mut versions = [0; 6];
        let mut origins = BTreeMap::new();
        let mut hits = 0;
        for revision in 2..9 {
            versions[revision % 6] += 1;
            world.install(revision as u64, versioned(&server, scope, versions)).await;
            let requests = prop::collection::vec((0..KEYS.len(), 0..2, 0..2, prop::bool::weighted(0.1)), 24);
            for (key, user, text, is_beta) in requests.new_tree(&mut runner).unwrap().current() {
                // The texts differ only far from their start.
                let messages = [json!({"role": "user", "content": format!("{text:>900}")})];
                let caller = world.caller().with_key(KEYS[key]);
                let request = caller.post(
                    PATH,
                    json!({"model": "r", "user": format!("u{user}"), "messages": messages}).to_string(),
                );
                let response =
                    caller.over(Transport::Plain1, with(request, "openai-beta", &is_beta.to_string())).await;
                let owner = (key / 2, (scope == "key").then_some(key), (scope == "user").then_some(user));
                let identity = (versions, owner, text, is_beta);
                assert_eq!(
                    response.headers.get("x-portolan-original-request"),
                    origins.get(&identity),
                    "{scope}: {identity:?}"
                );
                hits += usize::from(status(&response) == "hit");
                origins.entry(identity).or_insert_with(|| response.headers["x-request-id"].clone());
            }
        }
        assert!(hits > 50 && server.requests().len() == origins.len(), "{hits} hits");
    }
}

#[tokio::test]
async fn the_sweep_frees_the_entries_of_a_purged_tenant_only() {
    let (world, server) = start(CACHE, Behaviour::Complete).await;
    let other = world.caller().with_key("sk-other");
    tokio::join!(other.chat(CHAT), async { world.caller().chat(CHAT).await });
    let mut purged = catalog(&server, CACHE, "", "");
    Arc::make_mut(&mut purged.tenants.get_mut("acme").unwrap().policy).cache_generation += 1;
    world.install(2, purged).await;
    skip_to_next_sweep().await;
    until(async || (counts(&world).await.entries < 2).then_some(())).await;
    assert_eq!((counts(&world).await.entries, status(&other.chat(CHAT).await)), (1, "hit"));
}

fn versioned(
    server: &MockServer,
    scope: &str,
    [upstream, build, guardrail, prompt, of_route, of_tenants]: [u64; 6],
) -> Catalog {
    let mut all = catalog(
        server,
        &format!("cache: {{ttl_s: 600, scope: {scope}}}, guardrails: [g], prompts: [p]"),
        &format!("upstream_model: m{upstream}, build_version: b{build}"),
        &format!(
            "guardrails: [{{name: g, rules: [{{name: w, words: [w{guardrail}], action: mask}}]}}]
prompts: [{{name: p, current: 1, versions: {{1: p{prompt}}}}}]"
        ),
    );
    let second = Key {
        name: "second".parse().unwrap(),
        hash: fixtures::hash(KEYS[1]),
        ..all.keys.get("k1").unwrap().clone()
    };
    all.keys.insert(second.name.clone(), second);
    Arc::make_mut(&mut all.routes.get_mut("r").unwrap().policy).cache.as_mut().unwrap().generation = of_route;
    for tenant in ["acme", "other"] {
        Arc::make_mut(&mut all.tenants.get_mut(tenant).unwrap().policy).cache_generation = of_tenants;
    }
    all
}
