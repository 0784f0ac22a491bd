//! The configuration of the cache, guardrails, prompts, the content log and MCP servers.

use central_core::access::{self, Reach, WiderAccess};
use central_core::catalog::{self, IndexedCatalog};
use central_core::objects::{self, PageQuery};
use central_core::plan::{PlanContext, resolve};
use central_core::yaml;
use serde_json::json;
use wire::catalog::guardrail::{GuardStreaming, OnGuardError};
use wire::catalog::{Catalog, Change, ObjectId, ObjectKind, Operation};

use crate::files::{applied, faults, read, resolved, source};

pub(crate) const MESH: &str = include_str!("../files/content.yaml");

fn mesh() -> Catalog {
    applied(&Catalog::default(), MESH)
}

/// Applies each case, put into `template` at its `…`, and expects an error that has the case's second part.
fn assert_refused(template: &str, cases: &[(&str, &str)]) {
    let current = mesh();
    for (part, expected) in cases {
        let errors = faults(&current, &template.replace('…', part)).join("\n");
        assert!(errors.contains(expected), "{part}: {errors}");
    }
}

#[test]
fn every_object_survives_an_export_and_the_codec() {
    let catalog = mesh();
    let guard = catalog.guardrails.get("names").unwrap().external().unwrap();
    assert_eq!(
        (guard.on_error, guard.stream),
        (OnGuardError::Block, GuardStreaming::Window { chars: 512, overlap: 128 })
    );
    assert_eq!(catalog.prompts.get("house").unwrap().current, 10);
    assert_eq!(catalog.models.get("github").unwrap().operations, [Operation::Mcp]);
    let exported = yaml::export(&catalog).to_string();
    assert!(!exported.contains("generation"));
    assert_eq!(applied(&Catalog::default(), &exported), catalog);
    assert!(resolved(&catalog, &exported, true).plan.is_empty());
    assert_eq!(wire::codec::decode::<Catalog>(&wire::codec::encode(&catalog).unwrap()).unwrap(), catalog);
}

#[test]
fn a_rule_that_does_not_compile_is_refused_at_its_place() {
    assert_refused(
        "guardrails:\n- {name: g, rules: [{name: r, action: mask, …}]}",
        &[
            ("pattern: 'a+'", ":2:54: guardrails[0].rules[0].pattern: rule `r` has an unbounded pattern"),
            ("pattern: '('", "has an invalid pattern"),
            ("pattern: '[a-z]{200}'}, {name: s, action: mask, pattern: '[0-9]{200}'", "rules[1].pattern"),
            ("words: []", "rules[0].words: rule `r` has no words"),
            ("detect: email, replacement: '\"'", "rules[0].replacement"),
            ("detect: email, words: [a]", "exactly one of"),
            ("detect: ssn", "expected one of `email`"),
        ],
    );
}

#[test]
fn an_external_guard_that_cannot_work_is_refused_with_the_fix() {
    assert_refused(
        "guardrails: [{name: g, external: {api: …}}]",
        &[
            ("presidio", "url: is required, or `provider`"),
            ("presidio, url: 'http://g/analyze'", "the gateway adds itself"),
            ("presidio, url: 'http://u:p@g'", "name a `provider`"),
            ("presidio, url: 'http://g', threshold: 70", "such as 0.7"),
            ("presidio, url: 'http://g', stream: window, overlap_chars: 512", "less than `window_chars`"),
            ("litellm, url: 'http://g', language: en", "does not apply to this `api`"),
            ("litellm, url: 'http://g', timeout_ms: 0", "between 1 and 60000"),
            ("litellm, provider: vendor", "needs `direct`"),
            ("litellm, provider: none", "no provider"),
            ("moderation, model: chat", "does not moderate"),
        ],
    );
}

#[test]
fn references_must_exist_and_stay_within_residency() {
    assert_refused(
        "tenants: [{name: t, …}]",
        &[
            ("guardrails: [pii, none]", "guardrails[1]: no guardrail"),
            ("guardrails: [pii, pii]", "guardrails[1]: is in the list already"),
            ("guardrails: [names], residency: [us]", "no endpoint within the residency of tenant t (us)"),
            ("prompts: [house@3]", "has no version 3"),
            ("prompts: [Answer briefly]", "NAME@VERSION"),
            ("content_log: {}", "regions: is required"),
            ("content_log: {regions: [us]}, residency: [eu]", "us is outside"),
            ("content_log: {regions: [eu], redact: [names]}", "is external"),
            ("mcp: {tools: [github/a, search]}", "mcp.tools[1]: a pattern is SERVER/NAME"),
        ],
    );
    assert_refused("tenants:\n- name: t\n  …:\n", &[("guardrails", "no value"), ("mcp", "no value")]);
}

#[test]
fn a_change_that_breaks_an_unchanged_object_is_found_by_the_incremental_check() {
    let indexed = IndexedCatalog::default().successor(mesh());
    let edits = [
        ("tenants: [{name: acme, residency: [us]}]", "app acme/web"),
        ("guardrails: [{name: names, external: {api: presidio, url: 'http://g'}}]", "app acme/web"),
        ("providers: [{name: guard, base_url: 'https://guard.test'}]", "guardrail vendor"),
        ("models: [{name: moderator, provider: vendor}]", "guardrail harm"),
        ("prompts: [{name: house, versions: {11: a}}]", "route chat"),
    ];
    let removal = vec![Change::Remove(ObjectId::Guardrail("harm".parse().unwrap()))];
    let edits = edits.map(|(text, broken)| (resolved(&indexed, text, false).changes, broken));
    for (changes, broken) in edits.into_iter().chain([(removal, "route chat")]) {
        let mut next = Catalog::clone(&indexed);
        changes.into_iter().for_each(|change| next.apply(change));
        let problems = catalog::check(&next);
        assert_eq!(problems.iter().map(|problem| problem.object.to_string()).collect::<Vec<_>>(), [broken]);
        assert_eq!(indexed.successor(next).problems(), problems);
    }
}

#[test]
fn a_published_version_of_a_prompt_keeps_its_text() {
    assert_refused(
        "prompts: [{name: house, …}]",
        &[
            ("versions: {2: Other., 11: a}", "versions.2: versions up to 10 are published"),
            ("versions: {1: New., 2: Answer briefly., 11: a}", "add the text as version 11"),
            ("current: 3, versions: {2: a}", "there is no version 3"),
            ("versions: {v1: a}", "a whole number"),
        ],
    );
    let next = applied(&mesh(), "prompts: [{name: house, versions: {2: Answer briefly., 11: New.}}]");
    assert_eq!(next.prompts.get("house").unwrap().current, 11);
    let reverted = applied(&next, "prompts: [{name: house, versions: {2: Answer briefly.}}]");
    let prompt = reverted.prompts.get("house").unwrap();
    assert_eq!((prompt.current, Vec::from_iter(prompt.versions.keys().copied())), (2, vec![2, 11]));
}

#[test]
fn an_older_file_keeps_the_later_versions_of_a_prompt() {
    let numbers =
        |catalog: &Catalog| Vec::from_iter(catalog.prompts.get("p").unwrap().versions.keys().copied());
    let older = "prompts: [{name: p, versions: {1: A}}]";
    let newer = "prompts: [{name: p, versions: {1: A, 2: B, 3: C}}]";
    let reverted = applied(&applied(&mesh(), newer), older);
    assert_eq!(numbers(&reverted), [1, 2, 3]);
    assert_eq!(applied(&reverted, newer).prompts.get("p").unwrap().current, 3);
}

#[test]
fn a_rollback_keeps_the_later_versions_of_a_prompt_within_its_limits() {
    let large = "x".repeat(300_000);
    let mut restored = applied(&mesh(), &format!("prompts: [{{name: p, versions: {{1: {large}}}}}]"));
    let current =
        applied(&restored, &format!("prompts: [{{name: p, versions: {{2: {large}, 3: C, 4: D}}}}]"));
    access::keep_withdrawn(&mut restored, &current, &Default::default());
    let prompt = restored.prompts.get("p").unwrap();
    assert_eq!((prompt.current, Vec::from_iter(prompt.versions.keys().copied())), (1, vec![1, 3, 4]));
}

#[test]
fn a_rollback_of_a_full_prompt_drops_its_oldest_unused_version() {
    let file = |last: u32| {
        let versions: String = (1..64).chain([last]).map(|number| format!("{number}: A, ")).collect();
        format!(
            "prompts: [{{name: p, current: 1, versions: {{{versions}}}}}]
tenants: [{{name: t, prompts: [p@2]}}]
models: [{{name: m, replicas: [{{name: a, region: eu, url: 'http://h:1'}}]}}]
routes: [{{name: r, targets: [m], prompts: [p@3]}}]"
        )
    };
    let mut restored = applied(&mesh(), &file(64));
    let current = applied(&restored, &file(65));
    access::keep_withdrawn(&mut restored, &current, &Default::default());
    let numbers = Vec::from_iter(restored.prompts.get("p").unwrap().versions.keys().copied());
    assert_eq!(numbers, Vec::from_iter((1..=3).chain(5..=65)));
}

#[test]
fn an_mcp_server_is_no_target_and_has_no_settings_of_a_model() {
    assert_refused(
        "…",
        &[
            ("routes: [{name: r, targets: [github]}]", "is an MCP server"),
            ("routes: [{name: r, targets: [m], last_resort: github}]", "is an MCP server"),
            ("groups: [{name: g, models: [m, github]}]", "is an MCP server"),
            ("tenants: [{name: t, substitutes: [{model: m, with: [github]}]}]", "is an MCP server"),
            ("models: [{name: m, provider: vendor, mcp: {}}]", "must be `mcp`"),
        ],
    );
    assert_refused(
        "models: [{dialect: mcp, replicas: [{name: r, region: eu, url: 'http://s'}], name: …}]",
        &[
            ("My_Tools", "a lower-case letter"),
            ("s, price: {input: 1, output: 1}", "set `mcp.default_price`"),
            ("s, shadow: {model: m, share: 1}", "does not apply to an MCP server"),
            ("s, mcp: {prices: {'get_*': 1}}", "without `*`"),
            ("s, mcp: {approved: {a: abc}}", "64 hexadecimal digits"),
        ],
    );
}

#[test]
fn a_plan_warns_about_settings_that_would_refuse_requests() {
    for (text, expected) in [
        ("tenants: [{name: t, residency: [us]}]", "guardrail harm is outside a residency of tenant t"),
        ("tenants: [{name: acme}]", "edges in eu delete its content log"),
        (
            "guardrails: [{name: g, external: {api: moderation, model: moderator}}]",
            "moderator has no `price`",
        ),
        (
            "guardrails: [{name: g, external: {api: moderation, model: moderator, thresholds: {violance: 1}}}]",
            "names violance",
        ),
        (
            "guardrails: [{name: g, external: {api: litellm, provider: guard}}]",
            "region eu cannot call guardrail g",
        ),
        ("tenants: [{name: t, content_log: {regions: [europe]}}]", "europe, where no edge runs"),
        ("tenants: [{name: t, mcp: {tools: [gitlab/a]}}]", "unknown server gitlab"),
        ("apps: [{tenant: globex, name: a, mcp: {tools: [github/a]}}]", "tenant globex has no `mcp`"),
        (
            "models: [{name: s, dialect: mcp, replicas: [{name: r, region: eu, url: 'http://s'}]}]",
            "no tool is approved",
        ),
        (
            "models: [{name: s, dialect: mcp, mcp: {prices: {serch: 1}, approved: {search: abababababababababababababababababababababababababababababababab}}, replicas: [{name: r, region: eu, url: 'http://s'}]}]",
            "unapproved tool serch",
        ),
    ] {
        let context = PlanContext { regions: ["eu".parse().unwrap()].into(), ..PlanContext::default() };
        let plan =
            resolve(&mesh(), read(&mesh(), &[source(text)]).unwrap(), false, &context).plan.to_string();
        assert!(plan.contains(expected), "{plan}");
    }
}

#[test]
fn a_tenant_sees_no_guardrail_or_prompt_and_only_the_prices_of_its_tools() {
    let view = |tenant: &str| {
        yaml::export(&access::view(&Reach::Tenants([tenant.parse().unwrap()].into()), &mesh()))
    };
    let own = view("acme");
    assert_eq!((own.get("guardrails"), own.get("prompts")), (None, None));
    assert_eq!(own["models"][0]["mcp"]["prices"], json!({"get_issue": "0.01"}));
    assert!(!view("globex").to_string().contains("github"));
}

#[test]
fn fewer_guardrails_and_more_tools_count_as_wider_access() {
    let current = mesh();
    let wider =
        |from: &str, to: &str| WiderAccess::of_change(&current, &applied(&current, &MESH.replace(from, to)));
    assert_eq!(wider("[pii, harm]", "[pii]"), ["`guardrails` of route chat"]);
    assert_eq!(wider("[names]", "[]"), ["`guardrails` of app acme/web"]);
    assert_eq!(wider("github/get_*", "*/get_*"), ["`mcp` of tenant acme"]);
    assert_eq!(wider(", mcp: {}", ""), ["`mcp` of app acme/closed"]);
    assert_eq!(wider("abab", "cdcd"), ["`mcp` of model github"]);
    assert_eq!(wider("github/get_*", "github/get_issue"), [""; 0]);
}

#[test]
fn lists_are_filtered_by_the_settings_that_the_caller_sees() {
    let catalog = IndexedCatalog::default().successor(mesh());
    let names = |reach: &Reach, uses: &str| -> Vec<_> {
        let query = PageQuery { uses: Some(uses.parse().unwrap()), limit: 9, ..PageQuery::default() };
        let items =
            ObjectKind::ALL.into_iter().flat_map(|kind| objects::page(&catalog, reach, kind, &query).items);
        items.map(|item| item["name"].clone()).collect()
    };
    for (uses, expected) in [
        ("guardrail:names", "web"),
        ("guardrail:pii", "chat"),
        ("mcp:github", "acme"),
        ("cache", "chat"),
        ("content_log", "acme"),
    ] {
        assert_eq!(names(&Reach::Mesh, uses), [expected], "{uses}");
    }
    assert_eq!(names(&Reach::Mesh, "prompt:house"), ["acme", "chat"]);
    assert_eq!(names(&Reach::Tenants(["acme".parse().unwrap()].into()), "prompt:house"), ["acme"]);
}
