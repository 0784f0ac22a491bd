//! Cache generations and tool approvals, which central maintains across files and rollbacks.

use central_core::cache_purge::{CachePurge, PurgeScope};
use central_core::tool_approvals::ApprovalChange;

use super::*;
use crate::content::MESH;

fn started() -> Log {
    let mut log = Log::new();
    log.apply(Command::RaiseLevel { to: 2 });
    assert_eq!(apply(&mut log, MESH), CommandReply::Changed(Epoch(1)));
    log
}

fn apply(log: &mut Log, text: &str) -> CommandReply {
    log.change(crate::files::resolved(log.state.catalog(), text, true).changes).reply
}

fn roll_back(log: &mut Log, to: u64) {
    let reply =
        log.apply(Command::Rollback { base: log.state.epoch(), to: Epoch(to), by: "ops".into() }).reply;
    assert!(matches!(reply, CommandReply::Changed(_)), "{reply:?}");
}

fn purge(log: &mut Log, scope: PurgeScope) -> CommandReply {
    log.apply(Command::PurgeCache(Box::new(CachePurge { scope, by: "ops".into() }))).reply
}

fn approve(log: &mut Log, tool: &str, digest: Option<u8>) -> CommandReply {
    let tools = [(tool.to_owned(), digest.map(|byte| [byte; 32]))].into();
    let change = ApprovalChange { server: "github".parse().unwrap(), tools, by: "ops".into() };
    log.apply(Command::ApproveTools(Box::new(change))).reply
}

/// The generations of route `chat` and tenant `globex`.
fn generations(log: &Log) -> (u64, u64) {
    let catalog = log.state.catalog();
    let cache = catalog.routes.get("chat").unwrap().policy.cache.unwrap();
    (cache.generation, catalog.tenants.get("globex").unwrap().policy.cache_generation)
}

fn approved(log: &Log) -> Vec<(&str, u8)> {
    let server = log.state.catalog().models.get("github").unwrap().policy.mcp.as_ref().unwrap();
    server.approved_digests().map(|(tool, digest)| (tool.as_str(), digest[0])).collect()
}

#[test]
fn neither_a_file_nor_a_rollback_nor_a_new_object_of_the_same_name_lowers_a_generation() {
    let mut log = started();
    purge(&mut log, PurgeScope::Route("chat".parse().unwrap()));
    purge(&mut log, PurgeScope::Tenant("globex".parse().unwrap()));
    assert_eq!(generations(&log), (2, 3));
    assert_eq!(apply(&mut log, MESH), CommandReply::Unchanged(Epoch(3)));
    apply(&mut log, &MESH.replace("ttl_s: 300", "ttl_s: 9").replace("globex", "globex, weight: 2"));
    assert_eq!(generations(&log), (2, 3));
    roll_back(&mut log, 1);
    assert_eq!(generations(&log), (2, 3));
    apply(&mut log, &MESH.replace("name: chat", "name: other").replace("globex", "other"));
    roll_back(&mut log, 1);
    assert_eq!(generations(&log), (7, 7));
    assert!(matches!(purge(&mut log, PurgeScope::Route("m".parse().unwrap())), CommandReply::Refused(_)));
}

#[test]
fn a_purge_of_every_route_covers_one_that_only_has_stale_if_error() {
    let mut log = started();
    purge(&mut log, PurgeScope::All);
    assert_eq!(generations(&log), (2, 0));
    let route = "routes: [{name: stale, targets: [m], stale_if_error_s: 60}]";
    log.change(crate::files::resolved(log.state.catalog(), route, false).changes);
    purge(&mut log, PurgeScope::All);
    assert_eq!(generations(&log), (4, 4));
    assert!(log.state.history().is_unedited_since(Epoch(3)));
    let error =
        PurgeScope::Route("stale".parse().unwrap()).apply(&mut log.state.catalog().clone()).unwrap_err();
    assert!(error.contains("purge a tenant or every route"), "{error}");
}

#[test]
fn purges_push_no_epoch_of_an_operator_out_of_the_history() {
    let mut log = started();
    apply(&mut log, &MESH.replace("ttl_s: 300", "ttl_s: 9"));
    for _purge in 0..100 {
        purge(&mut log, PurgeScope::All);
    }
    assert!(log.state.history().is_unedited_since(Epoch(2)));
    roll_back(&mut log, 1);
    let cache = log.state.catalog().routes.get("chat").unwrap().policy.cache.unwrap();
    assert_eq!((cache.ttl_s, cache.generation), (300, 102));
}

#[test]
fn an_approval_lasts_until_it_is_revoked_or_the_file_decides_anew() {
    let mut log = started();
    approve(&mut log, "merge", Some(1));
    approve(&mut log, "get_issue", Some(2));
    assert_eq!(apply(&mut log, MESH), CommandReply::Unchanged(Epoch(3)));
    apply(&mut log, &MESH.replace("merge: 0.5", "merge: 1"));
    assert_eq!(approved(&log), [("get_issue", 2), ("merge", 1)]);
    approve(&mut log, "merge", None);
    roll_back(&mut log, 2);
    assert_eq!(approved(&log), [("get_issue", 2)]);
    apply(&mut log, &MESH.replace("abab", "0303"));
    assert_eq!(approved(&log), [("get_issue", 3)]);
    assert!(matches!(approve(&mut log, "get_issue", None), CommandReply::Refused(_)));
}

#[test]
fn a_rollback_that_deletes_a_content_log_needs_a_confirmation() {
    let mut log = started();
    apply(&mut log, &MESH.replace("globex", "globex, content_log: {regions: [us]}"));
    assert_eq!(to_confirm(&log), ["unlogged requests of tenant globex (edges in us delete its content log)"]);
}

#[test]
fn a_rollback_that_shortens_a_log_or_removes_its_tenant_needs_a_confirmation() {
    for (from, to) in [
        ("redact: [pii]", "redact: [pii], retention_s: 7776000"),
        ("{name: globex}", "{name: globex}\n  - {name: initech, content_log: {regions: [eu]}}"),
    ] {
        let mut log = started();
        assert_eq!(apply(&mut log, &MESH.replace(from, to)), CommandReply::Changed(Epoch(2)));
        assert!(to_confirm(&log).concat().contains("content log"), "{to}");
    }
}

#[test]
fn a_rollback_that_removes_the_guarded_route_of_a_model_needs_a_confirmation() {
    for (name, expected) in [("m", "`guardrails` of route m"), ("other", "")] {
        let mut log = started();
        let route = format!("routes:\n  - {{name: {name}, targets: [m], guardrails: [pii]}}\n");
        assert_eq!(apply(&mut log, &MESH.replace("routes:\n", &route)), CommandReply::Changed(Epoch(2)));
        assert_eq!(to_confirm(&log).concat(), expected);
    }
}

#[test]
fn a_rollback_that_weakens_a_guardrail_or_a_redaction_needs_a_confirmation() {
    for (from, to, expected) in [
        ("mode: observe", "mode: enforce", "`mode` of guardrail names"),
        (
            "stages: [response]\n    mode: observe",
            "mode: enforce",
            "`mode` of guardrail names`stages` of guardrail names",
        ),
        ("stages: [response]", "stages: [request, response]", ""),
        ("on_error: allow", "on_error: block", "`on_error` of guardrail vendor"),
        (", redact: [pii]", "", "`content_log.redact` of tenant acme"),
    ] {
        let mut log = started();
        assert_eq!(apply(&mut log, &MESH.replace(from, to)), CommandReply::Changed(Epoch(2)));
        assert_eq!(to_confirm(&log).concat(), expected);
    }
}

/// The settings that a rollback to the first epoch must confirm.
fn to_confirm(log: &Log) -> Vec<String> {
    let current = log.state.catalog();
    let history = log.state.history();
    let first = history.content(current, Epoch(1)).unwrap();
    central_core::access::WiderAccess::of_rollback(current, &first, history)
}
