//! The settings of replicas, queues and registration in configuration files.

use central_core::yaml;
use wire::catalog::Catalog;
use wire::codec::required_level;

use crate::files::{applied, faults};

const TEXT: &str = "providers:
  - {name: vendor, base_url: 'http://p', keys: [{name: team-a, credential: sk-1, requests_per_s: 2, streams: 3, tokens_per_day: 4}]}
models:
  - {name: plain, replicas: [{name: a, region: eu, url: 'http://a', weight: 1, standby: false}]}
  - name: m
    queue: {depth: 5, tenant_depth: 2, timeout_ms: 700}
    registration: {timeout_s: 30}
    serving: {balance: round_robin}
    replicas: [{name: a, region: eu, url: 'http://a', weight: 3, standby: true, tags: {gpu: h100}, streams: 6, tokens_per_day: 7}]";

#[test]
fn the_settings_are_read_and_exported() {
    let catalog = applied(&Catalog::default(), TEXT);
    assert_eq!(applied(&catalog, &yaml::export(&catalog).to_string()), catalog);
    let model = &catalog.models["m"];
    let key = catalog.providers["vendor"].keys[0].extra_limits;
    assert_eq!((key.requests_per_s, key.streams, key.tokens_per_day), (Some(2), Some(3), Some(4)));
    let replica = &model.replicas[0].policy;
    let queue = model.policy.queue;
    assert_eq!(
        (replica.weight, replica.standby, replica.streams, replica.tokens_per_day),
        (3, true, Some(6), Some(7))
    );
    assert_eq!((queue.depth, queue.tenant_depth, queue.timeout_ms), (Some(5), Some(2), Some(700)));
    assert_eq!((replica.tags["gpu"].as_str(), model.serving.balance.as_str()), ("h100", "round_robin"));
    assert_eq!(required_level(model), Ok(3));
}

#[test]
fn unnamed_replicas_at_one_port_get_different_names_and_keep_them() {
    let file = |paths: &[&str]| {
        let replicas: Vec<_> =
            paths.iter().map(|path| format!("{{region: eu, url: 'http://h:1/{path}'}}")).collect();
        format!("models: [{{name: m, replicas: [{}]}}]", replicas.join(", "))
    };
    let mut catalog = Catalog::default();
    let mut apply = |paths: &[&str]| -> Vec<String> {
        catalog = applied(&catalog, &file(paths));
        catalog.models["m"].replicas.iter().map(|one| one.name.to_string()).collect()
    };
    assert_eq!(apply(&["old"]), ["h-1"]);
    assert_eq!(apply(&["a/v1"]), ["h-1"]);
    assert_eq!(apply(&["b", "a/v1"]), ["h-1-1806b16f", "h-1"]);
    assert_eq!(apply(&["b"]), ["h-1-1806b16f"]);
    assert_eq!(apply(&["c", "b"]), ["h-1-6c0cc4dd", "h-1-1806b16f"]);
    assert!(faults(&catalog, &file(&["c", "c/v1"])).concat().contains("has this name already"));
}

#[test]
fn values_out_of_range_are_refused_with_their_field() {
    for (right, wrong, told) in [
        ("weight: 3", "weight: 0", "weight: must be from 1 to 1000"),
        ("{gpu: h100}", "{gpu: 'h 100'}", "tags.gpu"),
        ("{gpu: h100}", "[gpu]", "tags"),
        ("streams: 6", "streams: 0", "streams"),
        ("tenant_depth: 2", "tenant_depth: 6", "exceeds `depth`"),
        ("timeout_ms: 700", "timeout_ms: 0", "timeout_ms: must be from 1"),
        ("timeout_s: 30", "timeout_s: 1", "timeout_s: must be from 3"),
    ] {
        let faults = faults(&Catalog::default(), &TEXT.replace(right, wrong)).concat();
        assert!(faults.contains(told), "{wrong}: {faults}");
    }
}
